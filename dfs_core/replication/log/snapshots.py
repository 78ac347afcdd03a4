"""Truncating the log, and sending the catalog to nodes that need truncated entries.

    wanted by Raft → pages into `snapshot.part` → complete, hash right, rows right: `snapshot.incoming`
        → Raft accepts it → the writer installs: catalog, then log → the file is deleted

The sender writes the snapshot when it is first requested, and uses it for all nodes until it is too old or unused for a
while. An interrupted transfer continues. Once the file is named `snapshot.incoming`, it will be installed, after a
crash by the next start. The log is truncated only after the catalog is durable; installing twice is harmless.
"""

from __future__ import annotations

import asyncio
import logging
import shutil
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from blake3 import blake3

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.snapshot import check_snapshot, snapshot_place, write_snapshot
from dfs_core.clock import Clock
from dfs_core.db.connection import sync_folder
from dfs_core.disk.errors import our_errors
from dfs_core.disk.fsync import sync_file
from dfs_core.encoding.peer_messages import FetchSnapshot, SnapshotPage
from dfs_core.errors import DfsError, InvalidInput, RemoteProtocolError, StoreError, StoreFull
from dfs_core.limits import MIB, SNAPSHOT_PAGE_BYTES
from dfs_core.model.ids import NodeId
from dfs_core.model.raft_types import SnapshotPlace, SnapshotWanted
from dfs_core.transport.mesh import Mesh

KEPT_S = 600.0  # after the last request


@dataclass(frozen=True, slots=True)
class _File:
    path: Path
    name: bytes  # BLAKE3 hash of the file
    index: int
    total: int


class SnapshotSource:
    """Provides a snapshot of this node's catalog page by page. StoreError: it cannot be written or read."""

    def __init__(self, catalog: Path, folder: Path, clock: Clock) -> None:
        """`folder` is for temporary files."""
        self._catalog, self._folder, self._clock = catalog, folder, clock
        self._file: _File | None = None
        self._making: asyncio.Task[_File] | None = None
        self._asked_at = clock.now()

    async def page(self, request: FetchSnapshot) -> tuple[SnapshotPage, bytes]:
        """The requested page, or the first one of another snapshot if that one is gone or too old."""
        self._asked_at = self._clock.now()
        file = self._file
        if file is None or file.index < request.index:
            file = await self._made()
        if file.index < request.index:
            raise InvalidInput(f"this node has applied {file.index} only, not {request.index}")
        offset = request.offset if request.snapshot == file.name and 0 <= request.offset < file.total else 0
        data = await asyncio.to_thread(_read, file.path, offset)
        return SnapshotPage(file.name, file.index, file.total, offset, len(data)), data

    async def _made(self) -> _File:
        """A new snapshot. Concurrent requests share it."""
        if self._making is None:
            self._making = asyncio.create_task(asyncio.to_thread(self._make), name="snapshot")
            self._making.add_done_callback(self._was_made)
        return await asyncio.shield(self._making)

    def _was_made(self, made: asyncio.Task[_File]) -> None:
        self._making = None
        if not made.cancelled() and made.exception() is None:
            old, self._file = self._file, made.result()
            if old is not None and old.path != self._file.path:
                old.path.unlink(missing_ok=True)

    def _make(self) -> _File:
        new = self._folder / "snapshot.new"
        facts = write_snapshot(self._catalog, new)
        name = _hash(new)
        path = self._folder / f"snapshot-{name.hex()[:16]}"
        new.replace(path)
        return _File(path, name, facts.index, facts.size_bytes)

    def forget_idle(self) -> None:
        """Delete a snapshot that was not requested for a while."""
        if self._file is not None and self._clock.now() - self._asked_at >= KEPT_S:
            self._file.path.unlink(missing_ok=True)
            self._file = None

    async def close(self) -> None:
        """Wait for a snapshot that is being written."""
        if self._making is not None:
            await asyncio.gather(self._making, return_exceptions=True)


def _read(path: Path, offset: int) -> bytes:
    try:
        with path.open("rb") as file:
            file.seek(offset)
            return file.read(SNAPSHOT_PAGE_BYTES)
    except OSError as error:
        raise StoreError(f"cannot read {path}: {error.strerror}") from error


def _hash(path: Path) -> bytes:
    hasher = blake3()
    with path.open("rb") as file:
        while block := file.read(MIB):
            hasher.update(block)
    return hasher.digest()


_log = logging.getLogger(__name__)


INCOMING_NAME, PART_NAME = "snapshot.incoming", "snapshot.part"

PAGE_TIMEOUT_S = 60.0  # for the first page, since the other node may have to write the snapshot

RETRY_S = 1.0

NAME_BYTES = 32

HEARD_S = 10.0  # the leader repeats several times a second that a snapshot is needed


class SnapshotTransfer:
    """Fetches a snapshot from another node into this node's folder."""

    def __init__(self, folder: Path, peers: Mesh) -> None:
        self._folder, self._peers = folder, peers
        self._source: NodeId | None = None  # the sender of the current part
        self._total = 0  # bytes of the snapshot that did not fit on the disk

    async def fetch(self, wanted: SnapshotWanted) -> SnapshotPlace:
        """Fetch a snapshot, which is then `snapshot.incoming`. DfsError: the next call continues.

        StoreFull: the disk has too little space. The next call asks nobody before there is more.
        """
        part = self._folder / PART_NAME
        name, offset = await asyncio.to_thread(_resume, part)
        self._check_room(offset)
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
            assert isinstance(reply, SnapshotPage)
            if reply.snapshot == name and reply.total == offset:  # an earlier call had received everything
                break
            if reply.snapshot != name or reply.offset != offset:
                name, offset = reply.snapshot, 0
            if reply.offset != offset or not 0 < reply.size <= reply.total - offset or len(name) != NAME_BYTES:
                raise RemoteProtocolError("a snapshot page that does not follow the last one")
            if total != reply.total:
                self._total = reply.total
                self._check_room(offset)
            if not offset:
                _log.info("a catalog snapshot of %d bytes comes from %s", reply.total, source.short)
            self._source = source
            await asyncio.to_thread(_append, part, name, offset, data)
            offset, total = offset + reply.size, reply.total
        self._source, self._total = None, offset  # if its copy does not fit, the next call asks nobody
        place = await asyncio.to_thread(_complete, part, self._folder / INCOMING_NAME, name)
        self._total = 0
        return place

    def _check_room(self, received: int) -> None:
        """StoreFull: the disk has no space for the rest of the snapshot and the copy that is installed."""
        needed, free = 2 * self._total - received, shutil.disk_usage(self._folder).free
        if free < needed:
            raise StoreFull(
                f"the catalog needs {needed // MIB + 1:,} MiB in {self._folder}, and {free // MIB:,} MiB are free: free"
                " space, then the node catches up"
            )
        self._total = 0


class SnapshotFetcher:
    """Fetches snapshots from other nodes, one at a time. `Consensus` calls `install` and `installed`."""

    def __init__(
        self,
        *,
        folder: Path,
        log: LogStore,
        applier: Applier,
        peers: Mesh,
        clock: Clock,
        installed: Callable[[], None],
    ) -> None:
        """`installed()` is called in the loop after the catalog was replaced."""
        self._folder, self._log, self._applier = folder, log, applier
        self._clock, self._on_installed = clock, installed
        self._transfer = SnapshotTransfer(folder, peers)
        self._wanted: SnapshotWanted | None = None
        self._wake = asyncio.Event()
        self._trouble, self._wanted_at = "", 0.0

    def want(self, wanted: SnapshotWanted) -> None:
        """Raft needs entries that `wanted.source` has truncated. Called repeatedly."""
        self._wanted, self._wanted_at = wanted, self._clock.now()
        self._wake.set()

    async def run(self, offer: Callable[[SnapshotPlace], bool]) -> None:
        """Fetch wanted snapshots until cancelled. `offer(place)` asks Raft whether it accepts a complete snapshot."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            wanted, self._wanted = self._wanted, None
            if wanted is None or (self._folder / INCOMING_NAME).exists():  # the last one is being installed
                continue
            try:
                if not offer(await self._transfer.fetch(wanted)):
                    (self._folder / INCOMING_NAME).unlink()
                self._trouble = ""
            except DfsError as error:
                self._trouble = f"this node does not catch up with what was stored: {error}"
                _log.warning("the catalog snapshot did not come yet: %s", error)
                await self._clock.sleep(RETRY_S)

    def alarm(self) -> list[str]:
        """Why a snapshot does not come that is still wanted."""
        is_wanted = self._clock.now() - self._wanted_at < HEARD_S
        return [self._trouble] if self._trouble and is_wanted else []

    def install(self, place: SnapshotPlace) -> None:
        """Replace the catalog with the accepted snapshot, and let the log begin after it. Blocks."""
        incoming = self._folder / INCOMING_NAME
        self._applier.install(incoming)
        self._log.install(place)
        incoming.unlink()
        _log.info("the catalog is that of a snapshot up to log index %d", place.index)

    def installed(self) -> None:
        """Inform the other parts of this node."""
        self._on_installed()


def finish_incoming(folder: Path, log: LogStore, applier: Applier) -> None:
    """At a start, install a snapshot that was accepted before a crash. StoreError."""
    place = install_incoming(folder, applier)
    if place is not None:
        if place.index == applier.applied_index:
            log.install(place)
        (folder / INCOMING_NAME).unlink()


def install_incoming(folder: Path, applier: Applier) -> SnapshotPlace | None:
    """Bring the catalog up to the snapshot that has come, if there is one. The file stays, for the log. StoreError."""
    incoming = folder / INCOMING_NAME
    if not incoming.exists():
        return None
    try:
        check_snapshot(incoming)
        place = replace(snapshot_place(incoming), keeps_tail=True)
    except StoreFull:
        raise
    except StoreError as error:
        _log.warning("the incoming snapshot is of no use: %s", error)
        incoming.unlink()
        return None
    if place.index > applier.applied_index:
        applier.install(incoming)
    return place


def _resume(part: Path) -> tuple[bytes, int]:
    """The hash and the received size of an interrupted transfer, whose file begins with the hash; (b"", 0) if there is
    none.
    """
    try:
        with part.open("rb") as file:
            name = file.read(NAME_BYTES)
        return (name, part.stat().st_size - NAME_BYTES) if len(name) == NAME_BYTES else (b"", 0)
    except FileNotFoundError:
        return b"", 0
    except OSError as error:
        raise StoreError(f"cannot read {part}: {error.strerror}") from error


def _append(part: Path, name: bytes, offset: int, data: bytes | bytearray) -> None:
    with our_errors(part), part.open("r+b" if offset else "wb") as file:
        if not offset:
            file.write(name)
        file.seek(NAME_BYTES + offset)
        file.write(data)
        file.truncate()


def _complete(part: Path, incoming: Path, name: bytes) -> SnapshotPlace:
    """Check the complete file, remove the hash at its beginning, and rename it. A damaged file is deleted.

    StoreFull: the part is still there.
    """
    whole = part.with_suffix(".whole")
    try:
        with our_errors(whole):
            _copy_checked(part, whole, name)
            check_snapshot(whole)
            whole.replace(incoming)
    except StoreFull:
        raise
    except BaseException:
        part.unlink(missing_ok=True)
        raise
    finally:
        whole.unlink(missing_ok=True)
    part.unlink(missing_ok=True)
    sync_folder(incoming.parent)
    return snapshot_place(incoming)


def _copy_checked(part: Path, whole: Path, name: bytes) -> None:
    hasher = blake3()
    with part.open("rb") as source, whole.open("wb") as target:
        source.seek(NAME_BYTES)
        while block := source.read(MIB):
            hasher.update(block)
            target.write(block)
        target.flush()
        sync_file(target.fileno())
    if hasher.digest() != name:
        raise RemoteProtocolError("the snapshot that came is not the one that was sent")
