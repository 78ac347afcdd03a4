"""Snapshot transfer (Raft's InstallSnapshot): send the whole catalog to a node that lags too far to use the log.

    Raft requests a snapshot → pages are appended to `snapshot.part` → hash and rows are verified: `snapshot.incoming`
        → Raft accepts it → the writer task installs it (catalog first, then log) → the file is deleted

The sender creates a snapshot on the first request, and serves it to all nodes until it is too old or has been idle for
a while. An interrupted transfer resumes. Once the file is named `snapshot.incoming` it will be installed, at the next
start if the node crashes. The log is truncated only after the catalog is durable, and installing twice is harmless.
"""

from __future__ import annotations

import asyncio
import logging
import math
import os
import shutil
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from blake3 import blake3

from dfs_core.autolock.encrypted_file import BlockDamaged, open_private
from dfs_core.catalog.apply import Applier
from dfs_core.catalog.given_up import keep_if_other_history
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.snapshot import check_snapshot, snapshot_place, write_snapshot
from dfs_core.catalog.untrusted_snapshot import adopt_snapshot
from dfs_core.clock import Clock
from dfs_core.db.connection import fsync_directory
from dfs_core.db.portable import portable_path
from dfs_core.disk import presence
from dfs_core.disk.fsync import fsync_file
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.encoding.peer_messages import FetchSnapshot, SnapshotPage
from dfs_core.errors import DfsError, InvalidInput, RemoteProtocolError, StoreError, StoreFull
from dfs_core.limits import MIB, SNAPSHOT_PAGE_BYTES
from dfs_core.model.consensus.raft_types import SnapshotPlace, SnapshotWanted
from dfs_core.model.ids import NodeId
from dfs_core.problems.node_kinds import CATCH_UP_FAILED
from dfs_core.problems.problem import Problem
from dfs_core.transport.mesh import Mesh
from dfs_core.util.shield import shield

KEPT_S = 600.0  # how long a snapshot file is kept after the last request


@dataclass(frozen=True, slots=True)
class _SnapshotFile:
    path: Path
    name: bytes  # BLAKE3 hash of the file
    index: int
    total: int


class SnapshotSource:
    """Serves a snapshot of this node's catalog to other nodes, page by page.

    `page` raises StoreError if the snapshot file cannot be written or read.
    """

    def __init__(self, catalog: Path, tmp_dir: Path, clock: Clock) -> None:
        """`catalog` is the catalog's database file, and `tmp_dir` is the directory for snapshot files."""
        self._catalog, self._tmp_dir, self._clock = catalog, tmp_dir, clock
        self._file: _SnapshotFile | None = None
        self._making: asyncio.Task[_SnapshotFile] | None = None
        self._changing = asyncio.Lock()  # a new file may get the name of the one that is being deleted
        self._requested_at = clock.now()

    async def page(self, request: FetchSnapshot) -> tuple[SnapshotPage, bytes]:
        """Return the requested piece of the snapshot file.

        If that snapshot is gone or too old, return the first piece of a newer one instead.
        """
        self._requested_at = self._clock.now()
        file = self._file
        if file is None or file.index < request.index:
            file = await self._create()
        if file.index < request.index:
            raise InvalidInput(
                f"cannot send a catalog snapshot for log index {request.index}: this node has applied the log"
                f" only up to index {file.index}"
            )
        offset = request.offset if request.snapshot == file.name and 0 <= request.offset < file.total else 0
        data = await asyncio.to_thread(_read, file.path, offset)
        return SnapshotPage(file.name, file.index, file.total, offset, len(data)), data

    async def _create(self) -> _SnapshotFile:
        """Create a new snapshot file. Concurrent callers share one."""
        if self._making is None:
            self._making = asyncio.create_task(self._replace_file(), name="snapshot")
            self._making.add_done_callback(self._on_created)
        return await shield(self._making)

    def _on_created(self, made: asyncio.Task[_SnapshotFile]) -> None:
        self._making = None
        if not made.cancelled():
            made.exception()  # a retrieved error is not logged if all callers were cancelled

    async def _replace_file(self) -> _SnapshotFile:
        async with self._changing:
            new = await asyncio.to_thread(self._make)
            old, self._file = self._file, new
            if old is not None and old.path != new.path:
                await _delete(old.path)
            return new

    def _make(self) -> _SnapshotFile:
        new = portable_path(self._tmp_dir / "snapshot")
        info = write_snapshot(self._catalog, new)
        name = _hash(new)
        path = self._tmp_dir / f"snapshot-{name.hex()[:16]}"
        new.replace(path)
        return _SnapshotFile(path, name, info.index, info.size_bytes)

    @property
    def idle_at(self) -> float:
        """The time from which `delete_if_idle` deletes the snapshot file. It is infinite if there is none."""
        return math.inf if self._file is None else self._requested_at + KEPT_S

    async def delete_if_idle(self) -> None:
        """Delete the snapshot file if no node has requested it for `KEPT_S` seconds."""
        if self._clock.now() >= self.idle_at:
            await self.delete()

    async def delete(self) -> None:
        """Delete the snapshot file. A node that is downloading it starts again with a new one."""
        async with self._changing:
            file, self._file = self._file, None
            if file is not None:
                await _delete(file.path)

    async def close(self) -> None:
        """Wait until any snapshot that is being written is finished."""
        if self._making is not None:
            await asyncio.gather(self._making, return_exceptions=True)


async def _delete(path: Path) -> None:
    with translate_os_errors(path):
        await asyncio.to_thread(path.unlink, missing_ok=True)


def _read(path: Path, offset: int) -> bytes:
    try:
        with open_private(path, "rb") as file:
            file.seek(offset)
            return file.read(SNAPSHOT_PAGE_BYTES)
    except OSError as error:
        raise StoreError(f"cannot read the catalog snapshot {path}: {error.strerror}") from error


def _hash(path: Path) -> bytes:
    hasher = blake3()
    with open_private(path, "rb") as file:
        while block := file.read(MIB):
            hasher.update(block)
    return hasher.digest()


_log = logging.getLogger(__name__)


INCOMING_NAME, PART_NAME = "snapshot.incoming", "snapshot.part"

PAGE_TIMEOUT_S = 60.0  # long, because the sender may have to create the snapshot before the first page

RETRY_S = 1.0

NAME_BYTES = 32

NEEDED_FOR_S = 10.0  # a snapshot counts as needed for this long; the leader repeats the request several times a second


class SnapshotTransfer:
    """Downloads a catalog snapshot from another node into this node's data directory."""

    def __init__(self, data_dir: Path, peers: Mesh) -> None:
        self._data_dir, self._peers = data_dir, peers
        self._source: NodeId | None = None  # the node that sent the partial file
        self._total = 0  # the size of the last snapshot, if it may not fit on the disk

    async def fetch(self, wanted: SnapshotWanted) -> SnapshotPlace:
        """Download and verify a snapshot, save it as `snapshot.incoming`, and return its log position.

        If this raises a DfsError, the next call resumes the download. Raises StoreFull if the disk has too little free
        space; later calls then send no request until there is enough.
        """
        part = self._data_dir / PART_NAME
        name, offset = await asyncio.to_thread(_resume, part)
        await asyncio.to_thread(self._check_free_space, offset)
        total = -1
        while offset != total:
            source = self._source if self._source in self._peers.alive() else NodeId(wanted.source)
            assert source is not None
            reply, data = await self._peers.fetch_bytes(
                source,
                FetchSnapshot(wanted.index, name, offset, wanted.term),
                size_max=SNAPSHOT_PAGE_BYTES,
                timeout_s=PAGE_TIMEOUT_S,
            )
            if reply.snapshot == name and reply.total == offset:  # an earlier call already received the whole file
                break
            if reply.snapshot != name or reply.offset != offset:
                name, offset = reply.snapshot, 0
            if reply.offset != offset or not 0 < reply.size <= reply.total - offset or len(name) != NAME_BYTES:
                raise RemoteProtocolError("malformed response: a piece of the catalog snapshot arrived out of order")
            if total != reply.total:
                self._total = reply.total
                await asyncio.to_thread(self._check_free_space, offset)
            if not offset:
                _log.info("downloading a catalog snapshot of %d bytes from %s", reply.total, source.short)
            self._source = source
            await asyncio.to_thread(_append, part, name, offset, data)
            offset, total = offset + reply.size, reply.total
        self._source, self._total = None, offset  # if the verified copy does not fit, the next call fails early
        place = await asyncio.to_thread(_complete, part, self._data_dir / INCOMING_NAME, name)
        self._total = 0
        return place

    def _check_free_space(self, received: int) -> None:
        """Raise StoreFull unless the disk has space for the rest of the download and for a second copy to install."""
        needed, free = 2 * self._total - received, shutil.disk_usage(self._data_dir).free
        if free < needed:
            raise StoreFull(
                f"downloading the catalog needs {needed // MIB + 1:,} MiB in {self._data_dir}, but only"
                f" {free // MIB:,} MiB are free: free up space, and the node will catch up"
            )
        self._total = 0


class SnapshotFetcher:
    """Fetches and installs the snapshots that Raft requests, one at a time.

    `Consensus` calls `want`, `install` and `installed`.
    """

    def __init__(
        self,
        *,
        data_dir: Path,
        log: LogStore,
        applier: Applier,
        peers: Mesh,
        clock: Clock,
        installed: Callable[[], None],
    ) -> None:
        """`installed` is called in the event loop after a snapshot has replaced the catalog."""
        self._data_dir, self._log, self._applier = data_dir, log, applier
        self._clock, self._on_installed = clock, installed
        self._transfer = SnapshotTransfer(data_dir, peers)
        self._wanted: SnapshotWanted | None = None
        self._wake = asyncio.Event()
        self._error, self._wanted_at, self._does_not_fit = "", 0.0, False

    def want(self, wanted: SnapshotWanted) -> None:
        """Request a snapshot, because `wanted.source` has compacted entries that this node needs.

        Raft calls this repeatedly until a snapshot is installed.
        """
        self._wanted, self._wanted_at = wanted, self._clock.now()
        self._wake.set()

    async def run(self, offer: Callable[[SnapshotPlace], bool]) -> None:
        """Download the snapshots that Raft requests, until cancelled.

        `offer` is called with the log position of each complete snapshot, and returns whether Raft accepts it.
        """
        incoming = self._data_dir / INCOMING_NAME
        while True:
            await self._wake.wait()
            self._wake.clear()
            wanted, self._wanted = self._wanted, None
            if wanted is None or await asyncio.to_thread(presence.exists, incoming):  # one is being installed
                continue
            try:
                if not offer(await self._transfer.fetch(wanted)):
                    await _delete(incoming)
                self._error, self._does_not_fit = "", False
            except DfsError as error:
                self._does_not_fit = isinstance(error, StoreFull)
                self._error = f"this node cannot catch up with the cluster: {error}"
                _log.warning("cannot download the catalog snapshot, will retry: %s", error)
                await self._clock.sleep(RETRY_S)

    async def delete_unneeded_part(self) -> None:
        """Delete what an interrupted download has left, if this node has caught up without it."""
        if self._clock.now() - self._wanted_at >= NEEDED_FOR_S:
            await _delete(self._data_dir / PART_NAME)

    @property
    def waits_for_space(self) -> bool:
        """Whether this node needs a snapshot that does not fit on its disk."""
        return self._does_not_fit and bool(self.problems())

    def problems(self) -> list[Problem]:
        """Return a problem if this node needs a snapshot and the last download failed."""
        is_wanted = self._clock.now() - self._wanted_at < NEEDED_FOR_S
        return [CATCH_UP_FAILED(self._error)] if self._error and is_wanted else []

    def install(self, place: SnapshotPlace) -> None:
        """Replace the catalog with the accepted snapshot, and restart the log after `place`. Does blocking I/O."""
        incoming = self._data_dir / INCOMING_NAME
        _replace_catalog(self._applier, incoming)
        self._log.install(place)
        incoming.unlink()
        _log.info("installed a catalog snapshot that covers the log up to index %d", place.index)

    def installed(self) -> None:
        """Notify the rest of the node that a snapshot has replaced the catalog."""
        self._on_installed()


def finish_incoming(data_dir: Path, log: LogStore, applier: Applier) -> None:
    """Finish installing a snapshot that was downloaded before a crash, if there is one. Call it at startup.

    Raises StoreError if the catalog or the log cannot be written.
    """
    place = install_incoming(data_dir, applier)
    if place is not None:
        if place.index == applier.applied_index:
            log.install(place)
        (data_dir / INCOMING_NAME).unlink()


def install_incoming(data_dir: Path, applier: Applier) -> SnapshotPlace | None:
    """Install `snapshot.incoming` into the catalog if it is newer, and return its log position.

    The file is kept, because the log must still be updated. Returns None if the file is missing, or is damaged and was
    deleted. Raises StoreError if the catalog cannot be written.
    """
    incoming = data_dir / INCOMING_NAME
    if not presence.exists(incoming):
        return None
    try:
        check_snapshot(incoming)
        place = replace(snapshot_place(incoming), keeps_tail=True)
    except StoreFull:
        raise
    except StoreError as error:
        _log.warning("discarding a downloaded catalog snapshot that is unusable: %s", error)
        incoming.unlink()
        return None
    if place.index > applier.applied_index:
        _replace_catalog(applier, incoming)
    return place


def _replace_catalog(applier: Applier, incoming: Path) -> None:
    if applier.applied_index:
        keep_if_other_history(incoming.with_name("catalog.sqlite"), incoming)
    applier.install(incoming)


def _resume(part: Path) -> tuple[bytes, int]:
    """Return the snapshot hash and the number of bytes received by an interrupted download, or (b"", 0) if there is
    none.

    The partial file begins with the hash.
    """
    try:
        with open_private(part, "rb") as file:
            name = file.read(NAME_BYTES)
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - 1))
            file.read()  # a power cut may have torn the last encrypted block, which the next page would extend
        return (name, size - NAME_BYTES) if len(name) == NAME_BYTES else (b"", 0)
    except (FileNotFoundError, BlockDamaged):
        return b"", 0
    except OSError as error:
        raise StoreError(f"cannot read the partly downloaded catalog snapshot {part}: {error.strerror}") from error


def _append(part: Path, name: bytes, offset: int, data: bytes | bytearray) -> None:
    with translate_os_errors(part), open_private(part, "r+b" if offset else "wb") as file:
        if not offset:
            file.write(name)
        file.seek(NAME_BYTES + offset)
        file.write(data)
        file.truncate()


def _complete(part: Path, incoming: Path, name: bytes) -> SnapshotPlace:
    """Verify the downloaded file `part`, save it as `incoming` without its leading hash, and return its log position.

    A damaged download is deleted. Raises StoreFull, and keeps `part`, if there is no space for the copy.
    """
    whole = part.with_suffix(".whole")
    try:
        with translate_os_errors(whole):
            _copy_checked(part, portable_path(whole), name)
            adopt_snapshot(whole)
            check_snapshot(whole)
            whole.replace(incoming)
    except StoreFull:
        raise
    except BaseException:
        part.unlink(missing_ok=True)
        raise
    finally:
        whole.unlink(missing_ok=True)
        portable_path(whole).unlink(missing_ok=True)
    part.unlink(missing_ok=True)
    fsync_directory(incoming.parent)
    return snapshot_place(incoming)


def _copy_checked(part: Path, whole: Path, name: bytes) -> None:
    hasher = blake3()
    with open_private(part, "rb") as source, open_private(whole, "wb") as target:
        source.seek(NAME_BYTES)
        while block := source.read(MIB):
            hasher.update(block)
            target.write(block)
        target.flush()
        fsync_file(target.fileno())
    if hasher.digest() != name:
        raise RemoteProtocolError("the downloaded catalog snapshot is damaged: it does not match its hash")
