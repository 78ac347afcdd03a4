"""Large chunks as files: `chunks/<3 hex>/<64 hex>`, one for each chunk, never changed once it has its name.

The folder is the index. A chunk is stored in these steps:

    write tmp/<address>.<n> · sync the file · rename it · sync the bucket's folder · return

After a crash before the rename, the next start removes the file in tmp/; after it, the chunk is complete. The name is
durable only after the last step, so `has` returns False until then. `put_unsynced` does only the first step, and
`settle` the others. One thread at a time changes an address; different addresses are written in parallel, since several
synced writes at once are faster. Syncing a folder once for several chunks gains nothing: with 4,096 buckets, concurrent
chunks rarely share one.

The numbers of chunks and bytes are kept in memory. A clean shutdown writes them to `chunks.count`, and the next start
removes that file before anything changes. Without it, the files are counted, and the disk is synced once, because names
found there may not be durable.

Damage is found by reading: a file that is too short, too long or does not match its name raises ChunkCorrupt. So does
what is no file any more; listings give it no size. A damaged file that cannot even be renamed, or that belongs to
another user, stays and counts as missing.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import re
import stat
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path

from dfs_core.disk.errors import content_of, is_damage, our_errors, pass_over, store_error
from dfs_core.disk.mounts import disk_of
from dfs_core.disk.safe_open import give_access, open_file
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, StoreError, StoreFull
from dfs_core.limits import SEALED_BYTES_MAX
from dfs_core.model.ids import Address
from dfs_core.store.base import (
    Buffer,
    Count,
    Durability,
    Usage,
    check_content,
    free_above_reserve,
    reserve_bytes,
    size_of,
)
from dfs_core.store.blocking_io import AddressLocks
from dfs_core.store.durable_io import Disk

_BUCKET = re.compile(r"[0-9a-f]{3}")
_CHUNK = re.compile(r"[0-9a-f]{64}")
_TEMPORARY = re.compile(r"[0-9a-f]{64}\.[0-9]+|chunks\.count|[0-9a-f]{16}\.index|deleted")
_HERE = "this node"
_RECOUNTS = 3  # attempts to count the files while nothing changes
_MARKER = b"dfsC1\n"
_NAME = "chunks.count"


class ChunkFiles:
    """The blocking implementation. Calls may run in many threads at once. Promises and errors as for `ChunkStore`."""

    def __init__(
        self,
        folder: Path,
        *,
        capacity_bytes: int | None,
        durability: Durability,
        disk: Disk,
        others: Callable[[], Count] = lambda: Count(0, 0),
    ) -> None:
        """`others`: chunks that are stored elsewhere in the folder, and count as well."""
        self._folder = str(folder)
        self._chunks = f"{folder}/chunks"
        self._tmp = f"{folder}/tmp"
        self._quarantined = f"{folder}/quarantine"
        self._capacity_bytes = capacity_bytes
        self._durable = durability == "durable"
        self._disk = disk
        self._serial = itertools.count()
        self._change = threading.Condition()  # guards the attributes below
        self._busy = AddressLocks(self._change)
        self._blocked: set[Address] = set()  # damaged files that cannot be moved away
        self._unsettled: set[Address] = set()  # renamed, but the name is not durable yet
        self._buckets: set[str] = set()  # folders whose names are durable
        self._held = Count(0, 0)
        self._others = others
        self._disk_id = ""
        self._changes = 0  # number of changes of the count
        self._writing_bytes = 0  # of chunks that are being written
        self._unsynced: dict[Address, tuple[str, int]] = {}  # the file in tmp/ and its size
        self._closed = False

    # -- opening and closing

    def open(self) -> None:
        with our_errors(self._folder):
            for folder in (self._chunks, self._tmp, self._quarantined):
                self._disk.ensure_folder(folder)
            for name in filter(_TEMPORARY.fullmatch, os.listdir(self._tmp)):  # a crash left it
                try:
                    self._disk.unlink(f"{self._tmp}/{name}")
                except OSError as error:
                    self._pass_over(f"{self._tmp}/{name}", error, deleting=True)
            self._disk_id = disk_of(Path(self._chunks))
            held = take_count(self._folder, self._disk)
            if held is None:
                held = count_files(self._chunks, self._pass_over)
                if held.chunks and self._durable:  # a crash may have come between a rename and its sync
                    self._disk.sync_below(self._chunks)
            self._held = held
            if self._durable:
                self._buckets = set(os.listdir(self._chunks))

    def close(self) -> None:
        if not self._closed:
            with contextlib.suppress(StoreError):  # nobody relies on an unsynced copy
                self.settle(list(self._unsynced))
        with self._change:
            settled = not self._busy.addresses and not self._closed and self._durable
            self._closed = True
        if settled:
            with our_errors(self._folder):
                save_count(self._folder, self._held, self._disk)

    # -- one address

    def _path(self, address: Address) -> str:
        text = str(address)
        return f"{self._chunks}/{text[:3]}/{text}"

    def _changing(self, address: Address) -> contextlib.AbstractContextManager[None]:
        """Lock an address against changes by other threads."""
        return self._busy.locked(address, self._check_open)

    def _check_open(self) -> None:
        if self._closed:
            raise ValueError("the chunk store is closed")

    def set_capacity(self, capacity_bytes: int) -> None:
        """As `ChunkStore.set_capacity`."""
        self._capacity_bytes = capacity_bytes

    @contextlib.contextmanager
    def room(self, size_bytes: int, *, waits: bool = True) -> Iterator[None]:
        """Reserve `size_bytes` for a chunk being written. StoreFull: there is not enough space.

        A chunk that is being written counts twice: what the disk has of it, and its reserved space. `waits`: if that
        may be why space is lacking, wait for its end. A thread that has reserved space already must not wait.
        """
        with self._change:
            while size_bytes > (usage := self.usage()).free_bytes:
                if not waits or size_bytes > usage.free_bytes + self._writing_bytes:
                    raise StoreFull(
                        f"{self._folder} is full: {usage.stored_bytes} of {usage.capacity_bytes} bytes are used, and "
                        f"{reserve_bytes(usage.capacity_bytes)} bytes of the disk stay reserved; free space or add a "
                        "node"
                    )
                self._change.wait()
            self._writing_bytes += size_bytes
        try:
            yield
        finally:
            with self._change:
                self._writing_bytes -= size_bytes
                self._change.notify_all()

    def _recount(self, chunks: int, size_bytes: int) -> None:
        with self._change:
            self._changes += 1
            self._held = Count(self._held.chunks + chunks, self._held.stored_bytes + size_bytes)

    def put(self, address: Address, data: Buffer, verify: bool, *, sync: bool = True) -> bool:
        size_bytes = size_of(data)
        if verify:
            check_content(address, data)
        with our_errors(self._folder), self._changing(address):
            if address in self._blocked:
                raise StoreError(f"{self._path(address)} is damaged and cannot be replaced")
            if sync and self._settle(address):
                return True
            try:
                self.get(address, verify=True)
                return False
            except ChunkNotFound:
                damaged = False
            except ChunkCorrupt:
                damaged = True
            with self.room(size_bytes):
                temporary = f"{self._tmp}/{address}.{next(self._serial)}"
                self._disk.write_new(temporary, data, sync=self._durable and sync)
                if sync:
                    self._give_name(address, temporary, damaged)
                    self._recount(1, size_bytes)
                else:
                    with self._change:
                        self._unsynced[address] = temporary, size_bytes
        return True

    def settle(self, addresses: Sequence[Address]) -> None:
        for address in addresses:
            with our_errors(self._folder), self._changing(address):
                self._settle(address)

    def _settle(self, address: Address) -> bool:
        """Sync an unsynced chunk and rename it. After an error it is deleted. False: there is none."""
        if address not in self._unsynced:
            return False
        temporary, size_bytes = self._unsynced[address]
        try:
            if self._durable:
                self._disk.sync_again(temporary)
            self._give_name(address, temporary, damaged=os.path.lexists(self._path(address)))
        except BaseException:
            self._forget_unsynced(address)
            raise
        with self._change:  # at once, or it counts twice for a moment
            self._forget_unsynced(address)
            self._recount(1, size_bytes)
        return True

    def _forget_unsynced(self, address: Address) -> str:
        """Remove the entry, and return the path of its file."""
        with self._change:
            return self._unsynced.pop(address)[0]

    def _give_name(self, address: Address, temporary: str, damaged: bool) -> None:
        """Rename a written file durably. After an error it is deleted."""
        path = self._path(address)
        bucket = os.path.dirname(path)
        try:
            self._ensure_bucket(bucket)
            if damaged:
                self._quarantine_file(address)
            self._unsettled.add(address)
            self._disk.rename(temporary, path)
        except BaseException:
            self._unsettled.discard(address)
            with contextlib.suppress(OSError):  # report the first error
                self._disk.unlink(temporary)
            raise
        try:
            self._sync_folder(bucket)
        except BaseException:  # the name may not be durable, so the chunk must not be reported as stored
            with contextlib.suppress(OSError):
                self._disk.unlink(path)
            raise
        finally:
            self._unsettled.discard(address)

    def _ensure_bucket(self, bucket: str) -> None:
        # Created when first needed: all 4,096 folders would take 16 MiB on each new node.
        name = os.path.basename(bucket)
        if name not in self._buckets:  # two threads may do this at once: each syncs before it continues
            self._disk.ensure_folder(bucket, sync=self._durable)
            self._buckets.add(name)

    def _sync_folder(self, folder: str) -> None:
        if self._durable:
            self._disk.sync_folder(folder)

    def _pass_over(self, path: str, error: OSError, *, deleting: bool = False) -> None:
        self._disk.pass_over(path, error, temporary=self._tmp, deleting=deleting)

    def get(self, address: Address, verify: bool) -> bytes:
        with self._opened(address) as file:
            size_bytes = os.fstat(file).st_size
            if size_bytes > SEALED_BYTES_MAX:  # before reading it into memory
                raise ChunkCorrupt(str(address), _HERE)
            data = self._read(file, address, size_bytes)
        if verify:
            check_content(address, data, _HERE)
        return data

    @contextlib.contextmanager
    def _opened(self, address: Address) -> Iterator[int]:
        path = self._path(address)
        unsynced = self._unsynced.get(address)
        places = (path,) if unsynced is None else (unsynced[0], path)  # it may be renamed between the two attempts
        with our_errors(path):
            for place in () if address in self._blocked else places:
                try:
                    file = open_file(place)
                    break
                except FileNotFoundError:
                    continue
                except OSError as error:
                    if _concerns_a_file(error) and self.size_of(address) is not None:  # it can be moved to quarantine
                        raise ChunkCorrupt(str(address), f"{_HERE} ({error.strerror})") from error
                    self._pass_over(place, error)
            else:
                self.check_mounted()
                raise ChunkNotFound(str(address), "this node has no copy")
        try:
            yield file
        finally:
            os.close(file)

    def _read(self, file: int, address: Address, length: int) -> bytes:
        try:
            return os.pread(file, length, 0)
        except OSError as error:
            if is_damage(error):  # a bad sector: this copy is lost
                raise ChunkCorrupt(str(address), f"{_HERE} ({error.strerror})") from error
            raise store_error(error, self._path(address)) from error

    def which(self, addresses: Sequence[Address]) -> list[bool]:
        held: list[bool] = []
        with our_errors(self._chunks):
            for address in addresses:
                found = self.size_of(address) is not None
                held.append(found and address not in self._unsettled)  # the file first: see `_give_name`
            if not all(held):
                self.check_mounted()
        return held

    def size_of(self, address: Address) -> int | None:
        """The size of a chunk's file. 0: it is none that can be read. None: it does not exist, or its inode is damaged.

        Other errors are raised.
        """
        path = self._path(address)
        if address in self._blocked:
            return None
        try:
            facts = os.lstat(path)
            return facts.st_size if _is_readable(facts.st_mode) else _size_behind(path)
        except FileNotFoundError:
            return None
        except OSError as error:
            self._pass_over(path, error)
            return None

    def is_blocked(self, address: Address) -> bool:
        """Whether a damaged file has the chunk's name, so that no other can get it."""
        path = self._path(address)
        try:
            os.lstat(path)
        except FileNotFoundError:
            return os.path.lexists(bucket := os.path.dirname(path)) and not os.path.isdir(bucket)
        except OSError as error:
            return _concerns_a_file(error)
        return address in self._blocked

    def check_mounted(self) -> None:
        """Raise StoreError if the folder is gone: an unmounted disk must not look like missing chunks."""
        try:
            os.stat(self._chunks)
        except FileNotFoundError:
            raise StoreError(f"{self._chunks} is gone: is its disk mounted? Mount it, then restart the node") from None

    def delete(self, address: Address) -> bool:
        path = self._path(address)
        with our_errors(path), self._changing(address):
            if address in self._unsynced:
                self._disk.unlink(self._forget_unsynced(address))
            size_bytes = self.size_of(address)
            if size_bytes is None:
                self.check_mounted()
                return False
            try:
                self._disk.unlink(path)
            except OSError as error:
                self._pass_over(path, error, deleting=True)
                return False
            self._recount(-1, -size_bytes)
            self._sync_folder(os.path.dirname(path))
        return True

    def examine(self, address: Address) -> bool | None:
        """Whether the copy is intact. A damaged one is moved to quarantine. None: there is none."""
        with our_errors(self._path(address)), self._changing(address):
            if address in self._unsynced:
                return None
            for _ in range(2):  # a disk that was away for a moment can read it now
                try:
                    self.get(address, verify=True)
                except ChunkNotFound:
                    return None
                except ChunkCorrupt:
                    continue
                return True
            with contextlib.suppress(_Blocked):
                self._quarantine_file(address)
        return False

    def _quarantine_file(self, address: Address) -> None:
        """Raises _Blocked, once, if the file must stay. Then it counts as missing, and `put` refuses its chunk."""
        path = self._path(address)
        size_bytes = os.lstat(path).st_size
        try:
            _check_access(path)  # another user's file may be sound: he can give access to it
            self._disk.rename(path, self._quarantine_path(address))
        except OSError as error:
            if not isinstance(error, PermissionError):
                raise
            self._pass_over(path, error)
            self._blocked.add(address)
            self._recount(-1, -size_bytes)
            raise _Blocked(*error.args) from error
        self._recount(-1, -size_bytes)
        self._sync_folder(self._quarantined)
        self._sync_folder(os.path.dirname(path))

    def keep_damaged(self, address: Address, data: bytes) -> None:
        """Write a damaged copy that is stored elsewhere to quarantine. Raises OSError."""
        self._disk.write_new(self._quarantine_path(address), data, sync=self._durable)
        self._sync_folder(self._quarantined)

    def _quarantine_path(self, address: Address) -> str:
        target = f"{self._quarantined}/{address}"
        while os.path.lexists(target):  # keep an earlier damaged copy, too
            target = f"{self._quarantined}/{address}.{next(self._serial)}"
        return target

    # -- all chunks

    def page(
        self, after: Address | None, limit: int, only: int | None = None, last: Address | None = None
    ) -> list[tuple[Address, int]]:
        """As `ChunkStore.list`. `only`: list this bucket only. `last`: list nothing behind it."""
        first = "" if after is None else str(after)
        end = "g" if last is None else str(last)
        page: list[tuple[Address, int]] = []
        with our_errors(self._chunks):
            buckets = os.listdir(self._chunks) if only is None else [f"{only:03x}"]
            for bucket in sorted(filter(_BUCKET.fullmatch, buckets)):
                if bucket < first[:3]:
                    continue
                if bucket > end[:3]:
                    break
                for name in self._names_in(bucket):
                    if not first < name <= end:
                        continue
                    address = Address.parse(name)
                    size_bytes = self.size_of(address)
                    if size_bytes is None or address in self._unsettled:  # deleted meanwhile, or not durable yet
                        continue
                    page.append((address, size_bytes))
                    if len(page) == limit:
                        return page
        return page

    def _names_in(self, bucket: str) -> list[str]:
        """The names of the chunks in a bucket's folder, in order. Other files are ignored."""
        folder = f"{self._chunks}/{bucket}"
        try:
            names = os.listdir(folder)
        except FileNotFoundError:
            self.check_mounted()
            return []
        except OSError as error:
            if isinstance(error, PermissionError) and give_access(folder):
                return self._names_in(bucket)
            self._pass_over(folder, error)
            return []
        return sorted(name for name in names if _CHUNK.fullmatch(name) and name.startswith(bucket))

    def recount(self) -> None:
        """Count the files again. The result is used if nothing changed meanwhile."""
        for _ in range(_RECOUNTS):
            with self._change:
                changes, quiet = self._changes, not self._busy.addresses
            with our_errors(self._chunks):
                held = count_files(self._chunks, self._pass_over)
            with self._change:
                if quiet and changes == self._changes and not self._busy.addresses:
                    self._held = held
                    return

    def usage(self) -> Usage:
        with self._change:  # before the disk is looked at: what is written meanwhile counts twice, not never
            (chunks, stored_bytes), writing_bytes = self._held, self._writing_bytes
            unsynced_bytes = sum(size_bytes for _, size_bytes in self._unsynced.values())
        with our_errors(self._chunks):
            disk = os.statvfs(self._chunks)
        whole_bytes = disk.f_blocks * disk.f_frsize
        capacity_bytes = whole_bytes if self._capacity_bytes is None else min(self._capacity_bytes, whole_bytes)
        others = self._others()
        held = Count(chunks + others.chunks, stored_bytes + others.stored_bytes)
        below_capacity = capacity_bytes - held.stored_bytes - unsynced_bytes - writing_bytes
        on_disk = max(0, free_above_reserve(disk, capacity_bytes) - writing_bytes)
        free_bytes = max(0, min(below_capacity, on_disk))
        return Usage(
            held.chunks, held.stored_bytes, capacity_bytes, free_bytes, disk=self._disk_id, disk_free_bytes=on_disk
        )


class _Blocked(PermissionError):
    """A damaged file can be neither replaced nor moved away."""


def _concerns_a_file(error: OSError) -> bool:
    return is_damage(error) or isinstance(error, PermissionError)


def _check_access(path: str) -> None:
    """PermissionError: this user may not read the file."""
    try:
        os.close(open_file(path))
    except PermissionError:
        raise
    except OSError:  # damaged
        pass


def _is_readable(mode: int) -> bool:
    return stat.S_ISREG(mode) and bool(mode & stat.S_IRUSR)


def _size_behind(path: str) -> int:
    """The size of the file to which a link leads; 0: it leads to none, or is no link."""
    with contextlib.suppress(OSError):
        facts = os.stat(path)
        return facts.st_size if _is_readable(facts.st_mode) else 0
    return 0


def encode_count(held: Count) -> bytes:
    return _MARKER + json.dumps({"chunks": held.chunks, "bytes": held.stored_bytes}).encode() + b"\n"


def decode_count(data: bytes) -> Count | None:
    """Decode the content of `chunks.count`. None: it is invalid, so the files must be counted."""
    if not data.startswith(_MARKER):
        return None
    try:
        fields = json.loads(data[len(_MARKER) :])
        held = Count(fields["chunks"], fields["bytes"])
    except (ValueError, TypeError, KeyError):
        return None
    if type(held.chunks) is not int or type(held.stored_bytes) is not int or min(held) < 0:
        return None
    return held


def save_count(folder: str, held: Count, disk: Disk) -> None:
    """Write `chunks.count`. Raises OSError.

    Not synced: if a crash loses or truncates it, `decode_count` notices, and the files are counted.
    """
    path, temporary = f"{folder}/{_NAME}", f"{folder}/tmp/{_NAME}"
    with contextlib.suppress(FileNotFoundError):
        disk.unlink(temporary)
    disk.write_new(temporary, encode_count(held), sync=False)
    disk.rename(temporary, path)


def take_count(folder: str, disk: Disk) -> Count | None:
    """Read `chunks.count` and delete it durably. None: it does not exist or is invalid. Raises OSError."""
    path = f"{folder}/{_NAME}"
    try:
        data = content_of(path)
    except FileNotFoundError:
        return None
    disk.unlink(path)
    disk.sync_folder(folder)
    return decode_count(data)


def count_files(chunks: str, pass_over: Callable[[str, OSError], None] = pass_over) -> Count:
    """Count all chunk files. Takes half a second of processor time for 100,000 of them. Raises OSError.

    `pass_over` decides whether an error concerns one file only, or raises it.
    """
    number = size_bytes = 0
    for bucket in filter(_BUCKET.fullmatch, os.listdir(chunks)):
        try:
            with os.scandir(f"{chunks}/{bucket}") as entries:
                chunk_files = (each for each in entries if len(each.name) == 64 and each.name.startswith(bucket))
                for size in _sizes(chunk_files, pass_over):
                    number += 1
                    size_bytes += size
        except OSError as error:
            pass_over(f"{chunks}/{bucket}", error)
    return Count(number, size_bytes)


def _sizes(entries: Iterable[os.DirEntry[str]], pass_over: Callable[[str, OSError], None]) -> Iterator[int]:
    for entry in entries:
        try:
            yield entry.stat(follow_symlinks=False).st_size
        except FileNotFoundError:  # deleted meanwhile
            continue
        except OSError as error:
            pass_over(entry.path, error)
