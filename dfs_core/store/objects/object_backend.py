"""The chunk store in object storage (an S3 or Azure service, or a mounted directory), with one object per chunk.

    dfs-owner.json              the node that owns these chunks, and its cluster
    chunks/<3 hex>/<64 hex>     a chunk
    snapshots/<64 hex>          empty; its mtime is when the root of this catalog snapshot was uploaded
    quarantine/<64 hex>.<8 hex> a damaged copy
    probe                       exists only while the node tests suspect storage

An unreachable service raises StoreError, which implies nothing about any chunk. "Not found" may also be caused by a
deleted bucket, a wrong endpoint or an unmounted disk, so it is trusted only while `dfs-owner.json` can be read.

A local `ObjectIndex` lists the stored chunks. Writing, reading or deleting a chunk takes one request; `has`, `list` and
`usage` take none.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import os
import re
import secrets
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple, ParamSpec, Protocol, TypeVar

from dfs_core.clock import Clock, SystemClock
from dfs_core.crypto.recovery import ROOT_MARKER
from dfs_core.disk import presence
from dfs_core.disk.mounts import disk_id
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, ConfigError, StoreError, StoreFull
from dfs_core.limits import SEALED_BYTES_MAX
from dfs_core.model.ids import Address
from dfs_core.store.base import Buffer, ChunkStore, Durability, Usage, check_content, free_above_reserve, size_of
from dfs_core.store.blocking_io import AddressLocks, finish_in, finish_in_thread
from dfs_core.store.objects.object_directory_client import DirectoryClient
from dfs_core.store.objects.object_index import Entry, ObjectIndex
from dfs_core.store.objects.object_url import CONCURRENCY, SLOW_S, ListedObject, ObjectUrl
from dfs_core.store.read_retries import ReadRetries

P = ParamSpec("P")
T = TypeVar("T")

OWNER_NAME = "dfs-owner.json"
SNAPSHOTS = "snapshots"
_PROBE_NAME = "probe"
FORMAT = 1
_ROOT = re.compile(SNAPSHOTS + r"/([0-9a-f]{64})")
_CHUNK = re.compile(r"chunks/([0-9a-f]{3})/(\1[0-9a-f]{61})")
_HERE = "this node"
_EMPTY = Address.of(b"")  # any other chunk of size 0 is the remnant of a power cut
_CONCURRENT_UPLOADS_MIN = 2  # so that one hanging upload does not block all others
_log = logging.getLogger(__name__)


class ObjectClient(Protocol):
    """A minimal client for object storage. All methods do blocking I/O.

    They raise StoreError if the service is unreachable or rejects the request, which implies nothing about the object.
    """

    def begin(self) -> None:
        """Prepare the client for use. Called after this node's ownership is verified, before any chunk is accessed."""

    def get(self, name: str, limit_bytes: int) -> bytes | None:
        """Return an object's content, or None if it does not exist.

        Raises ValueError if it is larger than `limit_bytes` or cannot be read completely.
        """

    def get_range(self, name: str, start: int, length: int) -> bytes | None:
        """Return a byte range, which must lie within the object, or None if the object does not exist.

        Raises ValueError if the range cannot be read.
        """

    def size_of(self, name: str) -> int | None:
        """Return an object's size in bytes, or None if it does not exist."""

    def fsync(self, name: str) -> None:
        """Make an object durable that was written before the node's last restart. Newer objects are already durable."""

    def put(self, name: str, data: Buffer) -> None:
        """Create or replace an object atomically."""

    def put_new(self, name: str, data: Buffer) -> bool:
        """Create a small object, or return False if it exists. Not every service detects two concurrent creations."""

    def move(self, name: str, target: str) -> bool:
        """Move an object to the name `target`, or copy it if moving is not supported. Return False if it is missing."""

    def delete(self, name: str) -> None:
        """Delete an object. Does nothing if it does not exist."""

    def list(self, prefix: str) -> Iterator[list[ListedObject]]:
        """Yield pages of the objects below `prefix`, in any order."""


def open_client(url: ObjectUrl, *, synced: bool = True) -> ObjectClient:
    """Return a client for the object storage at `url`.

    Raises ConfigError if credentials are missing, or if a file:// directory does not exist.
    """
    if url.directory is None:
        from dfs_core.store.objects.object_storage_client import ServiceClient  # needs a library that few nodes have

        return ServiceClient(url)
    if not presence.is_dir(url.directory):
        raise ConfigError(f"{url.directory} is not a directory: is its disk mounted?")
    return DirectoryClient(url.directory, OWNER_NAME, synced=synced)


# -- ownership


class Owner(NamedTuple):
    """The node that owns a location in object storage, as recorded in `dfs-owner.json`.

    `cluster` is empty if the node claimed the location under an older release and has not started since.
    """

    node: str
    cluster: str = ""


def owner_of(objects: ObjectClient) -> Owner | None:
    """Return the owner of a location in object storage, or None if it has not been claimed.

    Raises StoreError if the owner file is damaged or from a newer dfs, or if the service is unreachable.
    """
    try:
        text = objects.get(OWNER_NAME, 4096)
        if text is None:
            return None
        fields = json.loads(text)
        owner, version = Owner(str(fields["node"]), str(fields.get("cluster", ""))), int(fields["format"])
    except (ValueError, TypeError, KeyError):
        raise StoreError(
            f"{OWNER_NAME} in the object storage is damaged: restore it, or delete it so that a new node can take over"
        ) from None
    if version > FORMAT:
        raise StoreError(f"{OWNER_NAME} was written by a newer dfs (format {version}): upgrade dfs")
    return owner


def _encode_owner(owner: Owner) -> bytes:
    named = {"cluster": owner.cluster} if owner.cluster else {}
    return json.dumps({"format": FORMAT, "node": owner.node, **named}).encode() + b"\n"


def check_owner(objects: ObjectClient, url: ObjectUrl, node: str) -> Owner:
    """Return the owner of the location. Raises StoreError unless that is `node`."""
    owner = owner_of(objects)
    if owner is None:
        raise StoreError(
            f"{url.text} has no {OWNER_NAME}, so this node's chunks are not there: check the URL, the bucket and"
            " the disk"
        )
    if owner.node != node:
        raise StoreError(f"{url.text} belongs to node {owner.node}: give each node its own prefix")
    return owner


def claim(url: ObjectUrl, node: str) -> bool:
    """Record `node` as the owner of a location in object storage. Return True if it had no owner before.

    Raises StoreError if another node owns the location or the service is unreachable.
    """
    objects = open_client(url)
    created = False
    if owner_of(objects) is None:
        # This returns False if another node won the race, or if the response was lost.
        created = objects.put_new(OWNER_NAME, _encode_owner(Owner(node)))
    owner = owner_of(objects) or Owner("")  # read it back, since not every service rejects a second writer
    if owner.node != node:
        raise StoreError(
            f"{url.text} belongs to node {owner.node}: choose another prefix. If that node is permanently gone,"
            f" delete {OWNER_NAME} there"
        )
    return created


def replace_owner(url: ObjectUrl, owner: Owner) -> None:
    """Give a location in object storage, with its chunks, to `owner`. Raises StoreError if it is unreachable."""
    open_client(url).put(OWNER_NAME, _encode_owner(owner))


def release_claim(url: ObjectUrl, node: str) -> None:
    """Give up the claim of `node` on a location in object storage, by deleting the owner file if it names `node`."""
    objects = open_client(url)
    owner = owner_of(objects)
    if owner is not None and owner.node == node:
        objects.delete(OWNER_NAME)


# -- the chunk store


class _UploadLimiter:
    """An adaptive limit on concurrent uploads.

    The limit shrinks while uploads are slow, so that each one finishes before the node that sent the chunk times out.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock, self._changed = clock, asyncio.Event()
        self._running, self._limit = 0, CONCURRENCY

    @contextlib.asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        while self._running >= self._limit:
            self._changed.clear()
            await self._changed.wait()
        self._running += 1
        began = self._clock.now()
        try:
            yield
        finally:
            slow = self._clock.now() - began > SLOW_S
            self._running -= 1
            self._limit = max(_CONCURRENT_UPLOADS_MIN, self._limit // 2) if slow else min(CONCURRENCY, self._limit + 1)
            self._changed.set()


class ObjectChunkStore(ChunkStore):
    """The async chunk store in object storage. It runs a `BlockingObjectStore` in threads. Create it with `open`."""

    def __init__(self, chunks: BlockingObjectStore) -> None:
        self._chunks = chunks
        self._threads = ThreadPoolExecutor(CONCURRENCY, "objects")
        # A separate pool, so that slow uploads do not delay other requests.
        self._uploads = ThreadPoolExecutor(CONCURRENCY, "uploads")
        self._upload_limiter = _UploadLimiter(SystemClock())

    @classmethod
    async def open(
        cls,
        url: ObjectUrl,
        *,
        index: Path,
        node: str,
        capacity_bytes: int,
        durability: Durability = "durable",
        cluster: str = "",
    ) -> ObjectChunkStore:
        """Open the chunk store of `node` at `url`.

        `index` is the path of the local index, which is rebuilt by listing the chunks if it is missing. Raises
        StoreError if `node` does not own the location, or if the service is unreachable and there is no index.
        """
        return cls(
            await finish_in_thread(
                BlockingObjectStore,
                url,
                index=index,
                owner=Owner(node, cluster),
                capacity_bytes=capacity_bytes,
                durability=durability,
            )
        )

    async def _in_thread(self, call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await finish_in(self._threads, call, *args, **kwargs)

    async def put(self, address: Address, data: Buffer, *, verify: bool = True) -> bool:
        async with self._upload_limiter.turn():
            return await finish_in(self._uploads, self._chunks.put, address, data, verify)

    async def get(self, address: Address, *, verify: bool = True) -> bytes:
        return await self._in_thread(self._chunks.get, address, verify)

    async def has(self, address: Address) -> bool:
        return (await self.which([address]))[0]

    async def which(self, addresses: Sequence[Address]) -> list[bool]:
        found = await finish_in_thread(self._chunks.find, addresses)
        return [entry is not None and await self._confirmed(entry) is not None for entry in found]

    async def _confirmed(self, entry: Entry) -> Entry | None:
        """Return an index entry, or None if its chunk is absent. An unconfirmed entry is checked with the service."""
        return entry if entry.confirmed else await self._in_thread(self._chunks.confirm, entry.address)

    async def delete(self, address: Address) -> bool:
        return await self._in_thread(self._chunks.delete, address)

    async def quarantine(self, address: Address) -> bool:
        return await self._in_thread(self._chunks.quarantine, address)

    async def list(self, after: Address | None, limit: int) -> list[tuple[Address, int]]:
        if limit < 1:
            raise ValueError(f"cannot list chunks: the argument 'limit' must be at least one chunk, not {limit}")
        while page := await finish_in_thread(self._chunks.page, after, limit):
            settled = [await self._confirmed(entry) for entry in page]
            held = [(entry.address, entry.size_bytes) for entry in settled if entry is not None]
            if held:
                return held
            after = page[-1].address
        return []

    def set_capacity(self, capacity_bytes: int) -> None:
        self._chunks.capacity_bytes = capacity_bytes

    async def usage(self) -> Usage:
        return await finish_in_thread(self._chunks.usage)

    async def recount(self) -> None:
        await self._in_thread(self._chunks.recount)

    async def lacking(self, addresses: Sequence[Address]) -> Sequence[Address]:
        return await self._in_thread(self._chunks.lacking, addresses)

    async def take_loss(self) -> bool:
        return await self._in_thread(self._chunks.take_loss, asyncio.get_running_loop().time())

    async def probe(self, data: bytes) -> None:
        await finish_in(self._uploads, self._chunks.probe, data)

    async def close(self) -> None:
        for threads in (self._threads, self._uploads):
            await finish_in_thread(threads.shutdown)
        await finish_in_thread(self._chunks.close)


def recorded_roots(objects: ObjectClient) -> dict[Address, float]:
    """Return the root chunks of the catalog snapshots in object storage, with their upload times.

    The times come from the service's clock.
    """
    listed = (each for page in objects.list(SNAPSHOTS) for each in page)
    return {Address.parse(found[1]): each.stored_s for each in listed if (found := _ROOT.fullmatch(each.name))}


class BlockingObjectStore:
    """The blocking part of the chunk store in object storage.

    Methods may be called from many threads concurrently. Guarantees and errors are those of `ChunkStore`.
    """

    def __init__(
        self, url: ObjectUrl, *, index: Path, owner: Owner, capacity_bytes: int, durability: Durability
    ) -> None:
        self._url, (self._node, self._cluster) = url, owner
        self.capacity_bytes = capacity_bytes
        synced = durability == "durable"
        self._objects = open_client(url, synced=synced)
        if not presence.exists(index):  # check first: an index marks the data directory as one that uses object storage
            check_owner(self._objects, url, owner.node)
        self._index = ObjectIndex(index, synced=synced)
        self._condition = threading.Condition()  # guards the attributes below
        self._locks = AddressLocks(self._condition)
        self._changed: set[Address] | None = None  # during a recount: the chunks changed since it began
        self._recounting = threading.Lock()
        self._unreadable: set[Address] = set()  # files of a file:// location; they count as missing
        self._retries = ReadRetries()
        self._has_returned = False  # one of them was read after all
        try:
            self._start()
        except BaseException:
            self._index.close()
            raise

    def _start(self) -> None:
        try:
            owner_of(self._objects)
        except StoreError as error:
            if not self._index.covers(self._url.location):
                raise
            _log.warning("object storage is unavailable, so the node starts without access to its chunks: %s", error)
            return
        owner = check_owner(self._objects, self._url, self._node)
        self._objects.begin()
        if self._cluster and not owner.cluster:  # lets recovery reject another cluster's recovery sheet immediately
            with contextlib.suppress(StoreError):
                self._objects.put(OWNER_NAME, _encode_owner(owner._replace(cluster=self._cluster)))
        if not self._index.covers(self._url.location):
            self.recount()

    def close(self) -> None:
        """Close the index. No other call may be in progress or follow."""
        self._index.close()

    def _changed_during_recount(self) -> list[Address]:
        with self._condition:
            return list(self._changed or ())

    def _changing(self, address: Address) -> contextlib.AbstractContextManager[None]:
        """Lock an address against changes by other threads."""

        def begin() -> None:
            if self._changed is not None:
                self._changed.add(address)

        return self._locks.locked(address, begin)

    # -- reading

    def get(self, address: Address, verify: bool) -> bytes:
        if self._index.find(address) is None or (address in self._unreadable and not self._retry(address)):
            raise _not_found(address)
        try:
            return self._read(address, verify)
        except ChunkNotFound:
            self.confirm(address, recheck=True)
            raise

    def _read(self, address: Address, verify: bool) -> bytes:
        try:
            data = self._objects.get(chunk_name(address), SEALED_BYTES_MAX)
        except ValueError as error:
            check_owner(self._objects, self._url, self._node)  # on an unplugged disk, every file is unreadable
            raise ChunkCorrupt(str(address), _HERE) from error.__cause__  # the OSError, if a read has failed
        if data is None:
            check_owner(self._objects, self._url, self._node)
            raise _not_found(address)
        if verify:
            check_content(address, data, _HERE)
        return data

    def find(self, addresses: Sequence[Address]) -> list[Entry | None]:
        """Return the index entry for each address, or None if the chunk is absent or is being written or deleted."""
        return [self._if_available(self._index.find(address)) for address in addresses]

    def page(self, after: Address | None, limit: int) -> list[Entry]:
        """Return up to `limit` index entries following `after`, omitting chunks that are being written or deleted.

        An empty page marks the end.
        """
        while page := self._index.page(after, limit):
            settled = [entry for entry in page if self._if_available(entry) is not None]
            if settled:
                return settled
            after = page[-1].address
        return []

    def _if_available(self, entry: Entry | None) -> Entry | None:
        if entry is None or entry.address in self._unreadable:
            return None
        if entry.confirmed:
            return entry
        with self._condition:
            return None if entry.address in self._locks.addresses else entry

    def confirm(self, address: Address, *, recheck: bool = False) -> Entry | None:
        """Return a chunk's index entry, or None if the chunk is absent.

        If the entry is unconfirmed or `recheck` is set, check with the service first and correct the index.
        """
        with self._changing(address):
            return self._confirm(address, recheck)

    def _confirm(self, address: Address, recheck: bool = False) -> Entry | None:
        entry = self._index.find(address)
        if entry is None or (entry.confirmed and not recheck):
            return entry
        size_bytes = self._objects.size_of(chunk_name(address))
        if size_bytes is None:
            check_owner(self._objects, self._url, self._node)
            self._index.remove(address)
            return None
        if size_bytes != entry.size_bytes:  # a power cut left a partial file
            self._quarantine(address)
            return None
        self._objects.fsync(chunk_name(address))
        entry = Entry(address, size_bytes, confirmed=True)
        self._index.put(entry)
        return entry

    # -- writing and deleting

    def put(self, address: Address, data: Buffer, verify: bool) -> bool:
        size_bytes = size_of(data)
        if verify:
            check_content(address, data)
        with self._changing(address):
            if self._index.find(address) is not None:
                try:
                    found = len(self._read(address, verify=True))
                except ChunkNotFound:
                    self._index.remove(address)
                except ChunkCorrupt as error:
                    self._take_out(address, error)
                else:
                    self._index.put(Entry(address, found, confirmed=True))
                    was_missing = address in self._unreadable
                    self._unreadable.discard(address)
                    return was_missing
            if not self._index.put(
                Entry(address, size_bytes, confirmed=False),
                capacity_bytes=self._effective_capacity(self._disk_free_bytes()),
            ):
                raise StoreFull(
                    f"{self._url.text} is full: this node's capacity is {self.capacity_bytes} bytes, and part of a"
                    " mounted disk stays reserved; free up space or add a node"
                )
            self._objects.put(chunk_name(address), data)
            self._unreadable.discard(address)
            if bytes(memoryview(data).cast("B")[: len(ROOT_MARKER)]) == ROOT_MARKER:
                self._objects.put(f"{SNAPSHOTS}/{address}", b"")
            self._index.put(Entry(address, size_bytes, confirmed=True))
        return True

    def delete(self, address: Address) -> bool:
        with self._changing(address):
            entry = self._confirm(address)
            if entry is None:
                return False
            self._delete(entry)
        return True

    def _delete(self, entry: Entry) -> None:
        self._index.put(entry._replace(confirmed=False))
        self._objects.delete(chunk_name(entry.address))
        self._index.remove(entry.address)

    def quarantine(self, address: Address) -> bool:
        with self._changing(address):
            return address not in self._unreadable and self._examine(address)

    def _examine(self, address: Address) -> bool:
        """Verify a chunk, and return whether it had to be taken out of use."""
        if self._index.find(address) is not None:
            try:
                self._read(address, verify=True)
            except ChunkNotFound:
                self._index.remove(address)
            except ChunkCorrupt as error:
                self._take_out(address, error)
                return True
        self._unreadable.discard(address)
        return False

    def _take_out(self, address: Address, error: ChunkCorrupt) -> None:
        """Quarantine a copy whose bytes are wrong. One that could not be read stays in place."""
        if not isinstance(error.__cause__, OSError):
            self._quarantine(address)
            self._unreadable.discard(address)
        elif address not in self._unreadable:
            self._unreadable.add(address)
            self._retries.hurry()

    def _retry(self, address: Address) -> bool:
        with self._changing(address):
            if not self._examine(address):
                self._has_returned = True
            return address not in self._unreadable

    def take_loss(self, now_s: float) -> bool:
        if self._retries.is_due(now_s):
            self._retries.run_round(now_s, self._unreadable.copy(), self._retry)
        if not self._has_returned:
            return False
        self._has_returned = False
        return True

    def _quarantine(self, address: Address) -> None:
        entry = self._index.find(address)
        assert entry is not None
        if self._objects.move(chunk_name(address), f"quarantine/{address}.{secrets.token_hex(4)}"):
            self._delete(entry)

    # -- all chunks

    def lacking(self, addresses: Sequence[Address]) -> Sequence[Address]:
        check_owner(self._objects, self._url, self._node)
        return [address for address in addresses if self._objects.size_of(chunk_name(address)) is None]

    def probe(self, data: bytes) -> None:
        check_owner(self._objects, self._url, self._node)
        self._objects.put(_PROBE_NAME, data)
        try:
            found = self._objects.get(_PROBE_NAME, len(data))
        except ValueError:
            found = None
        with contextlib.suppress(StoreError):  # a bucket that forbids deletions still keeps copies
            self._objects.delete(_PROBE_NAME)
        check_content(Address.of(data), found or b"", _HERE)

    def usage(self) -> Usage:
        totals = self._index.totals
        on_disk = self._disk_free_bytes()
        free_bytes = max(0, self._effective_capacity(on_disk) - totals.stored_bytes - totals.unconfirmed_bytes)
        usage = Usage(totals.chunks, totals.stored_bytes, self.capacity_bytes, free_bytes)
        if self._url.directory is None or on_disk is None:
            return usage
        try:
            return replace(usage, disk=disk_id(self._url.directory), disk_free_bytes=on_disk)
        except OSError:  # it was just unmounted
            return usage

    def _effective_capacity(self, on_disk: int | None) -> int:
        """Return how many bytes may be stored in total: the capacity, or less if other data fills the disk.

        `on_disk` is the result of `_disk_free_bytes`.
        """
        stored_bytes = self._index.totals.stored_bytes
        return self.capacity_bytes if on_disk is None else min(self.capacity_bytes, stored_bytes + on_disk)

    def _disk_free_bytes(self) -> int | None:
        """Return the free space for chunks on the disk of a file:// location, or None for a service or if unknown."""
        if self._url.directory is None:
            return None
        try:
            disk = os.statvfs(self._url.directory)
        except OSError:  # not mounted, so nothing can be stored now
            return None
        # Some file systems report no size.
        return max(0, free_above_reserve(disk, self.capacity_bytes)) if disk.f_blocks else None

    def recount(self) -> None:
        """List the chunks in object storage and correct the index.

        Takes one request per 1,000 chunks, plus one for each indexed chunk that the listing lacks.
        """
        with self._recounting:
            with self._condition:
                self._changed = set(self._locks.addresses)
            try:
                self._index.begin_listing()
                for page in self._objects.list("chunks"):
                    found = ((address_in(each.name), each.size_bytes) for each in page)
                    self._index.add_listed((one, size) for one, size in found if one and (size or one == _EMPTY))
                check_owner(self._objects, self._url, self._node)
                absent = self._index.end_listing(self._url.location, self._changed_during_recount)
            finally:
                with self._condition:
                    self._changed = None
        for address in absent:
            self.confirm(address)
        for address in recorded_roots(self._objects):
            if self._index.find(address) is None:
                self._objects.delete(f"{SNAPSHOTS}/{address}")


def chunk_name(address: Address) -> str:
    """Return the name of the object that holds this chunk."""
    text = str(address)
    return f"chunks/{text[:3]}/{text}"


def address_in(name: str) -> Address | None:
    """Return the chunk address in an object name, or None if the object is not a chunk."""
    found = _CHUNK.fullmatch(name)
    return Address.parse(found[2]) if found else None


def _not_found(address: Address) -> ChunkNotFound:
    return ChunkNotFound(str(address), "this node has no copy")
