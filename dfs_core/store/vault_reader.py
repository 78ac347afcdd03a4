"""Read a vault's chunks offline, directly from its data directory or bucket, without its node or the cluster.

This also finds chunks that the cluster has deleted but that are still under the vault's deletion hold
(`deletion_hold.py`), since their bytes are still in place. Nothing is written or locked, so the vault may be running,
and a copy of its data directory works too.

`arrivals` lists the vault's catalog snapshots, each by its *root* (the chunk that lists its other chunks) and the time
at which the root arrived. Chunks are addressed by their hash, so nobody can have altered a snapshot after that time.
"""

from __future__ import annotations

import logging
import shutil
import tempfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Protocol, TypeVar

import msgspec

from dfs_core.clock import SystemClock
from dfs_core.crypto.recovery import ROOT_MARKER
from dfs_core.disk import presence
from dfs_core.disk.damage_tolerant_open import check_file_type
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, StoreError
from dfs_core.limits import SEALED_BYTES_MAX
from dfs_core.model.ids import Address
from dfs_core.model.receipt import Receipt
from dfs_core.store.base import check_content
from dfs_core.store.disks.disk_list import store_directories
from dfs_core.store.disks.disk_reader import DiskReader, read_snapshot_copy
from dfs_core.store.hold.deletion_hold_index import HELD_NAME, SnapshotRoot, read_roots
from dfs_core.store.hold.restore_point_index import read_receipts
from dfs_core.store.hold.snapshot_arrival_times import ArrivalFiles, ages_of
from dfs_core.store.objects.object_url import ObjectUrl

_log = logging.getLogger(__name__)

_CONCURRENT_REQUESTS = 16
_RECEIPTS_NAME = "restore-points"  # in a bucket
_SEE_EMPTIED = ". If a bucket with versioning was emptied, follow 'If the bucket was emptied' in vaults.md"

Record = TypeVar("Record")


class VaultReader(Protocol):
    """Read-only access to all chunks of one vault, including those under a deletion hold.

    All methods do blocking I/O, may be called from any thread, and raise StoreError if the storage is unusable.
    """

    def get(self, address: Address) -> bytes:
        """Return a chunk, verified against its address.

        Raises ChunkNotFound if the vault has no copy, and ChunkCorrupt if the copy is damaged.
        """
        ...

    def which(self, addresses: Sequence[Address]) -> list[bool]:
        """Return for each of `addresses` whether the vault has the chunk."""
        ...

    def arrivals(self) -> list[SnapshotRoot]:
        """Return the roots of catalog snapshots with their arrival times, newest first.

        If the vault's record of arrivals is missing, all chunks are scanned, and their mtimes serve as arrival times.
        """
        ...

    def restore_points(self) -> list[Receipt]:
        """Return the receipts of the restore points that the vault keeps without a time limit, newest first.

        The list is empty if the vault runs an older release, or its record is lost.
        """
        ...

    def scan_for_roots(self) -> Iterator[SnapshotRoot | None]:
        """Scan all chunks and yield the snapshot roots, in any order.

        Yields None after every few chunks, so that the caller can throttle the scan.
        """
        ...


def open_vault_reader(location: str | Path) -> VaultReader:
    """Open a reader for the vault at `location`, which is a data directory or the URL of a bucket.

    Raises StoreError if there are no chunks there, and ConfigError if the bucket's credentials are missing.
    """
    if isinstance(location, str) and "://" in location:
        return BucketVaultReader(ObjectUrl.parse(location))
    return DirectoryVaultReader(Path(location))


def _by_wall_time(scanned: Iterable[SnapshotRoot | None]) -> list[SnapshotRoot]:
    """Return the roots of a scan, newest first. Their ages are all 0 if this machine's clock is behind."""
    return sorted(filter(None, scanned), key=lambda root: -root.wall_s)


class DirectoryVaultReader:
    """The `VaultReader` for a vault's data directory with all its disks, or for a single one of these."""

    def __init__(self, data_dir: Path) -> None:
        """Open the packs read-only. Raises StoreError if there is no `chunks/`. An unusable disk is left out."""
        self._data_dir = data_dir
        self._disks: list[DiskReader] = []
        self.directories: list[Path] = []  # of the disks that are read
        self.left_out: list[Path] = []
        for directory in store_directories(data_dir):
            try:
                if directory != data_dir or presence.is_dir(directory / "chunks"):
                    self._disks.append(DiskReader(directory))
                    self.directories.append(directory)
            except StoreError as error:
                if directory == data_dir:
                    raise
                _log.warning("the chunks on one disk of %s are left out: %s", data_dir, error)
                self.left_out.append(directory)
        if not self._disks:
            raise StoreError(f"{data_dir} has no 'chunks' directory: specify the data directory of a vault")

    def _in_turn(self) -> Sequence[DiskReader]:
        """Return the disks to search. Several are searched twice, because a running vault may be moving a chunk."""
        return self._disks * 2 if len(self._disks) > 1 else self._disks

    def get(self, address: Address) -> bytes:
        problem: Exception = ChunkNotFound(str(address), str(self._data_dir))
        for disk in self._in_turn():
            try:
                return disk.get(address)
            except ChunkNotFound:
                continue
            except (ChunkCorrupt, StoreError) as error:
                problem = error
        for directory in self.directories:
            if data := read_snapshot_copy(directory, address):
                return data
        raise problem

    def which(self, addresses: Sequence[Address]) -> list[bool]:
        return [any(disk.has(address) for disk in self._in_turn()) for address in addresses]

    def arrivals(self) -> list[SnapshotRoot]:
        roots = self._recorded(read_roots)
        if not roots or ArrivalFiles(self._data_dir).are_unfinished:
            known = {root.address for root in roots}
            roots += [root for root in _by_wall_time(self.scan_for_roots()) if root.address not in known]
        return sorted(roots, key=lambda root: root.age_s)

    def restore_points(self) -> list[Receipt]:
        return self._recorded(read_receipts)

    def _recorded(self, read: Callable[[Path], list[Record]]) -> list[Record]:
        """Return what `read` finds in `held.sqlite`, or an empty list if that file cannot be read."""
        with suppress(StoreError), translate_os_errors(self._data_dir):
            if not presence.exists(self._data_dir / HELD_NAME):  # a full node has none, and may be locked
                return []
            check_file_type(self._data_dir / HELD_NAME)
            return read(self._data_dir / HELD_NAME)
        # SQLite may need to create files next to the database, which this disk may not allow, so read a copy.
        with (
            suppress(StoreError, shutil.Error),
            translate_os_errors(self._data_dir),
            tempfile.TemporaryDirectory(prefix="dfs-past-") as name,
        ):
            for end in ("", "-wal"):
                if presence.exists(source := self._data_dir / f"{HELD_NAME}{end}"):
                    shutil.copy(source, Path(name, f"{HELD_NAME}{end}"))
            return read(Path(name, HELD_NAME))
        return []

    def scan_for_roots(self) -> Iterator[SnapshotRoot | None]:
        now, arrivals = SystemClock().wall(), ArrivalFiles(self._data_dir).read()
        ages = ages_of(arrivals, now)

        def root(address: Address, size_bytes: int, stored_s: float) -> SnapshotRoot:
            stored_s = arrivals[address].wall_s if address in arrivals else stored_s
            return SnapshotRoot(address, size_bytes, ages.get(address, max(0.0, now - stored_s)), stored_s)

        for disk in self._disks:
            yield from disk.scan_for_roots(root)


class BucketVaultReader:
    """The `VaultReader` for a vault in object storage. Arrival times come from the service's clock."""

    def __init__(self, url: ObjectUrl) -> None:
        """Connect to the bucket. Raises StoreError if it is unreachable or no node has claimed the location."""
        url.check_library()
        from dfs_core.store.objects.object_backend import open_client, owner_of

        self._text, self._objects = url.text, open_client(url)
        owner = owner_of(self._objects)
        if owner is None:
            versions = "" if url.directory else _SEE_EMPTIED
            raise StoreError(f"{url.text} contains no vault's chunks: check the URL{versions}")
        self.node, self.cluster = owner.node, owner.cluster  # the cluster is empty if it is unknown

    def get(self, address: Address) -> bytes:
        from dfs_core.store.objects.object_backend import chunk_name

        try:
            data = self._objects.get(chunk_name(address), SEALED_BYTES_MAX)
        except ValueError:
            raise ChunkCorrupt(str(address), self._text) from None
        if data is None:
            raise ChunkNotFound(str(address), self._text)
        check_content(address, data, self._text)
        return data

    def which(self, addresses: Sequence[Address]) -> list[bool]:
        from dfs_core.store.objects.object_backend import chunk_name

        with ThreadPoolExecutor(_CONCURRENT_REQUESTS) as threads:
            return [
                size_bytes is not None for size_bytes in threads.map(self._objects.size_of, map(chunk_name, addresses))
            ]

    def arrivals(self) -> list[SnapshotRoot]:
        return _by_wall_time(self.scan_for_roots())

    def restore_points(self) -> list[Receipt]:
        try:
            return msgspec.msgpack.decode(
                self._objects.get(_RECEIPTS_NAME, SEALED_BYTES_MAX) or b"", type=list[Receipt]
            )
        except (ValueError, msgspec.DecodeError):
            return []

    def scan_for_roots(self) -> Iterator[SnapshotRoot | None]:
        """Yield the snapshot roots recorded under snapshots/. If there are none, scan all chunks for roots."""
        from dfs_core.store.objects.object_backend import address_in, chunk_name, recorded_roots

        now, length, some = SystemClock().wall(), len(ROOT_MARKER), False
        for address, stored_s in recorded_roots(self._objects).items():
            size_bytes = self._objects.size_of(chunk_name(address))
            if size_bytes is not None:
                some = True
                yield SnapshotRoot(address, size_bytes, max(0.0, now - stored_s), stored_s)
        if some:
            return
        with ThreadPoolExecutor(_CONCURRENT_REQUESTS) as threads:
            for page in self._objects.list("chunks"):
                chunks = [each for each in page if address_in(each.name) and each.size_bytes > length]
                starts = threads.map(lambda each: self._start_of(each.name, length), chunks)
                for each, start in zip(chunks, starts, strict=True):
                    if start == ROOT_MARKER:
                        address = Address.parse(each.name.rpartition("/")[2])
                        yield SnapshotRoot(address, each.size_bytes, max(0.0, now - each.stored_s), each.stored_s)
                yield None

    def _start_of(self, name: str, length: int) -> bytes | None:
        try:
            return self._objects.get_range(name, 0, length)
        except ValueError:  # damaged
            return None


def publish_receipts(location: str, receipts: Sequence[Receipt]) -> None:
    """Write a vault's receipts into its bucket, for `BucketVaultReader`. Raises StoreError if it is unreachable."""
    from dfs_core.store.objects.object_backend import open_client

    open_client(ObjectUrl.parse(location)).put(_RECEIPTS_NAME, msgspec.msgpack.encode(receipts))
