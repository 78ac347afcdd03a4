"""Catalog snapshots for disaster recovery: store the encrypted catalog as chunks on vaults, and keep it recent.

`replication/snapshot_content.py` describes the format. As with any upload, all chunks are durable before the log
references them.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import BinaryIO, NamedTuple

import msgspec

from dfs_core.autolock.encrypted_file import BinaryFile, open_private
from dfs_core.catalog.query import ClusterInfo, KeptSnapshot
from dfs_core.catalog.running_sum import RunningSum
from dfs_core.catalog.snapshot import CatalogState, catalog_state, write_snapshot
from dfs_core.crypto.identity import Identity
from dfs_core.crypto.recovery import ROOT_BYTES_MAX, ROOT_OVERHEAD_BYTES, SnapshotPointer, seal_root
from dfs_core.crypto.seal import open_manifest_part
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.db import portable
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.encoding.commands import DropSnapshot, KeepSnapshot, ManifestPage
from dfs_core.errors import Refused, StoreError, StoreFull
from dfs_core.limits import (
    CHUNK_BYTES_MAX,
    KIB,
    PAGE_CHUNKS_MAX,
    RESERVE_BYTES_MIN,
    SNAPSHOT_CHUNK_BYTES,
    SNAPSHOTS_KEPT,
)
from dfs_core.model.ids import Address, NodeId, VersionId
from dfs_core.model.snapshot_note import SnapshotNote
from dfs_core.model.space.fullness import has_room, log_room
from dfs_core.problems.advice import MAKE_SPACE, explained
from dfs_core.replication.chunks.gc_race_recovery import recount_copies
from dfs_core.replication.files.writer import FileWriter, Upload, WriteRequest
from dfs_core.replication.log.changes import LogChanges
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.snapshot_content import FORMAT_SEGMENT, FORMAT_WHOLE, RootChunk, combine
from dfs_core.replication.snapshot_pointers import PointerRegistry
from dfs_core.replication.vault_receipts import VaultReceipts
from dfs_core.replication.workers.snapshot_base import (
    Segment,
    SegmentMaker,
    addresses_in,
    has_old_purged_rows,
    pages_of,
)
from dfs_core.replication.workers.worker import WorkerStats
from dfs_core.store.blocking_io import opened_in_thread
from dfs_core.util.format import format_size

GROUP = 8
SMALL_CHUNK_BYTES = 128 * KIB


def snapshot_chunk_bytes(size: int) -> int:
    """Return the chunk size for a snapshot of `size` bytes.

    A small snapshot gets small chunks, or its parity chunk would be as large as the snapshot itself.
    """
    return min(SNAPSHOT_CHUNK_BYTES, 1 << max(SMALL_CHUNK_BYTES, size // GROUP).bit_length() - 1)


def group_size(chunks: int) -> int:
    """Return how many consecutive chunks share one parity chunk, such that all parity chunks fit in one manifest
    page.
    """
    return max(GROUP, -(-chunks // PAGE_CHUNKS_MAX))


SNAPSHOT_KEY = "\0catalog snapshot"  # the key that its manifest pages are sealed under; no file can have this key

_TEMP_NAME = f"stored-snapshot{portable.SUFFIX}"


class _ParityChunk(NamedTuple):
    """A stored parity chunk. `length` is its plaintext size without padding, and `size` is its encrypted size."""

    address: Address
    secret: bytes
    length: int
    size: int


class _SnapshotFileSource:
    """Adapts a local file to the `ByteSource` interface that an upload reads from."""

    def __init__(self, file: BinaryFile) -> None:
        self._file = file

    async def read_into(self, buffer: memoryview) -> int:
        """Read the next bytes of the file into `buffer` in a thread, and return their number."""
        return await asyncio.to_thread(self._file.readinto, buffer)


def _write_copy(catalog: Path, size_bytes: int, target: Path, folder_entries: RunningSum) -> CatalogState:
    """Write a snapshot of `catalog` to `target`. Raises StoreFull if it would use the space for deletions."""
    with translate_os_errors(catalog):
        free_bytes = shutil.disk_usage(catalog.parent).free
    if not has_room(log_room(free_bytes, RESERVE_BYTES_MIN, size_bytes, 0), size_bytes):
        problem = f"the disk of {catalog.parent} has no room for a copy of the catalog ({format_size(size_bytes)})"
        raise StoreFull(explained(problem, MAKE_SPACE()))
    written = write_snapshot(catalog, target)
    return replace(catalog_state(target, folder_entries), size_bytes=written.size_bytes)


class SnapshotMaker:
    """Creates catalog snapshots on a full node and stores them as chunks, one snapshot at a time."""

    def __init__(
        self,
        context: FullContext,
        *,
        data_dir: Path,
        secrets: Callable[[], ClusterSecrets],
        writer: FileWriter,
        segments: SegmentMaker,
    ) -> None:
        """Create the snapshot maker. The disk of `data_dir` needs space for a copy of the catalog in tmp/."""
        self._cluster, self._catalog = context.cluster, context.catalog
        self._clock, self._token = context.clock, context.token
        self._data_dir, self._secrets, self._writer = data_dir, secrets, writer
        self._segments = segments
        self._one_at_a_time = asyncio.Lock()

    async def take(self, used: int = 0) -> KeptSnapshot:
        """Create and store a snapshot of the catalog. Return its record once this node has applied the commit.

        `used` is the highest snapshot number that any node knows. Raises Refused if another node created a snapshot
        concurrently, and StoreFull if there is no disk space for the temporary copy. It can also raise any error of
        an upload.
        """
        async with self._one_at_a_time:
            catalog, temp_path = self._data_dir / "catalog.sqlite", self._data_dir / "tmp" / _TEMP_NAME
            folder_entries = self._catalog.folder_entries
            try:
                state = await asyncio.to_thread(catalog_state, catalog, folder_entries)
                request = WriteRequest(SNAPSHOT_KEY, VersionId(self._token(VersionId.size)), state.size_bytes, 0, 0)
                epoch, needed = self._writer.epoch, self._writer.write_quorum(request)
                segment = await self._segments.write(catalog, state, temp_path, self._secrets(), epoch, needed)
                if segment is None:
                    state = await asyncio.to_thread(_write_copy, catalog, state.size_bytes, temp_path, folder_entries)
                else:
                    state = segment.state
                async with opened_in_thread(open_private, temp_path, "rb") as file:
                    number = await self._store(state, segment, epoch, request.version_id, file, used)
            finally:
                self._writer.chunks.pins.unpin(self)
                await asyncio.to_thread(temp_path.unlink, missing_ok=True)
        kept = await asyncio.to_thread(self._catalog.snapshots)
        return next(each for each in kept if each.number == number)

    async def _store(
        self,
        info: CatalogState,
        segment: Segment | None,
        epoch: int,
        snapshot_id: VersionId,
        file: BinaryFile,
        used: int,
    ) -> int:
        """Store `file`, which has the whole catalog or `segment`, and register the snapshot. Return its number."""
        size = segment.size if segment else info.size_bytes
        chunk_bytes = min(self._writer.chunk_bytes(), snapshot_chunk_bytes(size))
        request = WriteRequest(SNAPSHOT_KEY, snapshot_id, size, 0, 0)
        upload = Upload(self._writer, request, epoch, chunk_bytes, lambda *_: None)
        try:
            source = _SnapshotFileSource(file)
            await upload.read_stream(await self._writer.first_section(request, source, chunk_bytes), source)
            last = await upload.last_page()
            earlier = await asyncio.to_thread(self._catalog.pages, snapshot_id.digest)
            needed = self._writer.write_quorum(request)
            group = group_size(upload.stats.chunks)
            parities, parity_as_of = await self._store_parity(file, chunk_bytes, group, epoch, needed)
            number = await asyncio.to_thread(self._catalog.next_snapshot_number, used)
            root = RootChunk(
                format=FORMAT_SEGMENT if segment else FORMAT_WHOLE,
                taken_at=info.index,
                term=info.term,
                size=info.size_bytes,
                chunk_bytes=chunk_bytes,
                hash=info.digest if segment else upload.content_hash(),
                epoch=epoch,
                pages=[(page.addresses, self._open(page, snapshot_id)) for page in (*earlier, last)],
                spares=[(parity.address.digest, parity.secret, parity.length) for parity in parities],
                group=group,
                taken_ms=int(self._clock.wall() * 1000),
                base=segment.base if segment else None,
                segments=segment.earlier if segment else [],
                effects=segment.effects if segment else b"",
                reverted=segment.reverted if segment else [],
                files=info.files,
            )
            sealed = seal_root(
                _encoded(root), secrets=self._secrets(), epoch=epoch, cluster=self._cluster, number=number
            )
            address = Address.of(sealed)
            as_of = min(parity_as_of, await self._put(address, sealed, needed))
            parity_addresses = b"".join(parity.address.digest for parity in parities)
            parity_page = ManifestPage(
                last.number + 1, parity_addresses, parities[0].size, parities[-1].size, b"spares"
            )
            note = _note_of(root, info, segment)
            base_pages = _renumbered(segment.pages if segment else (), last.number + 2)
            root_page = ManifestPage(
                last.number + 2 + len(base_pages), address.digest, len(sealed), len(sealed), note.encode()
            )
            extra_addresses = addresses_in([root_page, parity_page, *base_pages])

            async def again() -> int:
                once_more = await recount_copies(
                    extra_addresses, needed, chunks=self._writer.chunks, window=self._writer.window, verify=False
                )
                return min(once_more, await upload.recount_last_page())

            command = KeepSnapshot(
                id=snapshot_id.digest,
                number=number,
                taken_at=info.index,
                epoch=epoch,
                snapshot_id=snapshot_id.digest,
                size=info.size_bytes,
                pages=[last, parity_page, *base_pages, root_page],
                page_count=root_page.number,
                as_of=min(as_of, upload.as_of, segment.as_of if segment else as_of),
            )
            await self._writer.commit_references(command, again)
        except BaseException as error:
            await upload.abort(error)
            raise
        upload.finish()
        return number

    async def _store_parity(
        self, file: BinaryIO, chunk_bytes: int, group: int, epoch: int, needed: int
    ) -> tuple[list[_ParityChunk], int]:
        """Compute and store the parity chunk of each group of chunks in `file`.

        Returns the parity chunks, and the lowest log index as of which their copies were confirmed
        (`chunks/gc_fence.py`).
        """
        parities: list[_ParityChunk] = []
        as_of = self._writer.chunks.fence.newest
        await asyncio.to_thread(file.seek, 0)
        while blocks := await asyncio.to_thread(_blocks, file, chunk_bytes, group):
            length = len(blocks[0])
            plain = bytearray(await asyncio.to_thread(combine, blocks, length))
            sealed = await asyncio.to_thread(self._writer.seal_chunk, plain, length, epoch)
            as_of = min(as_of, await self._put(sealed.address, sealed.data, needed))
            parities.append(_ParityChunk(sealed.address, sealed.secret, length, len(sealed.data)))
        return parities, as_of

    def _open(self, page: ManifestPage, snapshot_id: VersionId) -> bytes:
        return open_manifest_part(
            page.sealed,
            secrets=self._secrets(),
            cluster_id=self._cluster,
            key=SNAPSHOT_KEY,
            version_id=snapshot_id,
            part=page.number,
        )

    async def _put(self, address: Address, data: bytes | memoryview, needed: int) -> int:
        """Store one chunk on `needed` nodes, and return the log index as of which these copies were confirmed."""
        chunks = self._writer.chunks
        chunks.pins.pin(self, [address])
        await chunks.pins.wait_for_deletion([address])
        as_of = await chunks.fence.as_of([address])
        await chunks.replicate_one(address, data, needed, as_of)
        return as_of


def pages_from_root(root: RootChunk, address: Address, root_bytes: int, deleted: int) -> list[ManifestPage]:
    """Rebuild the manifest pages of a snapshot from its root, which is stored at `address` in `root_bytes` bytes.

    The pages only reference the chunks; the secrets are in the root. `deleted` is for the snapshot's `SnapshotNote`.
    """
    pages = pages_of([root, root.base, *root.segments] if root.base else [root])
    note = SnapshotNote(root.taken_ms, deleted).encode() if root.taken_ms else b"root"
    return _renumbered([*pages, ManifestPage(0, address.digest, root_bytes, root_bytes, note)], 1)


def _note_of(root: RootChunk, state: CatalogState, segment: Segment | None) -> SnapshotNote:
    if segment is None:
        return SnapshotNote(root.taken_ms, state.deleted, state.log_ms)
    base = segment.base.taken_ms, segment.base_deleted
    return SnapshotNote(root.taken_ms, state.deleted, state.log_ms, base, segment.verified_week, segment.unverified)


def _renumbered(pages: Sequence[ManifestPage], first: int) -> list[ManifestPage]:
    return [msgspec.structs.replace(page, number=number) for number, page in enumerate(pages, first)]


def _blocks(file: BinaryIO, size: int, count: int) -> list[bytes]:
    """Read the next `count` blocks of `size` bytes. At the end of the file there are fewer, and the last may be
    short.
    """
    return [block for _ in range(count) if (block := file.read(size))]


def _encoded(root: RootChunk) -> bytes:
    plain = msgspec.msgpack.encode(root)
    if len(plain) > ROOT_BYTES_MAX - ROOT_OVERHEAD_BYTES:
        raise StoreError(
            f"a catalog of {root.size} bytes has too many chunks for a snapshot; raise the cluster's"
            f" chunk_bytes (now {root.chunk_bytes}, at most {CHUNK_BYTES_MAX})"
        )
    return plain


STEP_S = 2.0  # between checks

FIRST_AFTER_S = 20.0  # the first snapshot waits this long after the first file, since more usually follow

FIRST_AFTER_MS = 10 * 60_000  # the log time at which a cluster without files gets its first snapshot

INTERVAL_MS_MIN = 60_000

BYTES_S = 4 * KIB  # the target average write rate; it is low because replaced snapshots use space for another day

SEGMENT_COST_BYTES = 256 * KIB  # the last chunk of a small segment and its parity chunk

CHANGES_MAX = 20_000  # versions in one segment; their entries must still be in the log


def snapshot_interval_ms(size: int, changed: int = 0, versions: int = 1) -> int:
    """Return how long to wait before the next catalog snapshot, which costs `size` bytes.

    `changed` of the cluster's `versions` file versions are newer than the snapshot. The larger that share, the shorter
    the interval, so a snapshot taken early in a large import is soon replaced.
    """
    missing = min(1.0, changed / max(1, versions))
    return max(INTERVAL_MS_MIN, int(size * 1000 / BYTES_S * max(1 / 16, (1 - missing) ** 2)))


class SnapshotWorker:
    """The leader's worker that creates catalog snapshots periodically and deletes old ones.

    The first snapshot is created soon after the first file is stored. A second follows soon, because a snapshot depends
    on a single root chunk, which could be damaged. A recovery or a new vault gets a snapshot immediately.

    Otherwise a snapshot is due only when something has changed, and the last one is old enough for its cost: a minute
    or two for a segment or a small catalog, a few hours for a whole one of 100 MB. Snapshots thus write about `BYTES_S`
    on average. One is due earlier if many versions are new, and at the latest after the setting `snapshot_ms`.

    A snapshot is found through a *pointer*, a record that every node keeps and that a current full node must have
    signed. This node signs any that are missing. An old snapshot is deleted once there are enough newer ones and every
    node has a newer pointer, unless it is marked out, or intermittent and offline. Every pointer of the others thus
    leads to chunks that exist. The snapshot of a vault's receipt stays. While a vault without a receipt may lack
    chunks, so do the oldest snapshots.
    """

    name = "snapshot"

    def __init__(
        self,
        context: FullContext,
        *,
        identity: Identity,
        maker: SnapshotMaker,
        pointers: PointerRegistry,
        known: Callable[[NodeId], int],
        receipts: VaultReceipts,
        changes: LogChanges,
        has_all: Callable[[NodeId], bool],
        has_lost_chunks: Callable[[], bool],
        on_dropped: Callable[[Mapping[bytes, int]], Awaitable[None]],
    ) -> None:
        """`known(node)` returns the number of the newest snapshot that `node` has a durable pointer to, or 0 if
        unknown. `has_all(vault)` returns whether the audit has found all of a vault's chunks on it, and
        `has_lost_chunks()` whether a chunk of a snapshot is lost. `on_dropped(sizes)` gets the chunks of each snapshot
        that was dropped.
        """
        self._consensus, self._catalog, self._members = context.consensus, context.catalog, context.members
        self._cluster, self._clock, self._token = context.cluster, context.clock, context.token
        self._identity, self.maker, self._pointers, self._known = identity, maker, pointers, known
        self._receipts, self._has_all = receipts, has_all
        self._changes, self._has_lost_chunks = changes, has_lost_chunks
        self._on_dropped = on_dropped
        self._first_seen_at: float | None = None  # when a file was first seen while there was no snapshot
        self._requested_index = 0
        self._watch = context.watch(STEP_S)
        self.stats = WorkerStats()

    async def step(self) -> bool:
        """Sign missing pointers, drop an old snapshot, and create a new one if it is due.

        Returns whether a snapshot was created or dropped.
        """
        requested, self._requested_index = self._requested_index, 0
        if not self._consensus.leads and not requested:
            return False
        cluster = await asyncio.to_thread(self._catalog.cluster)
        if cluster is None or not await asyncio.to_thread(self._catalog.secret_epochs):
            return False
        kept = await asyncio.to_thread(self._catalog.snapshots)
        await self._sign(kept)
        is_requested = requested > (kept[-1].taken_at if kept else 0)
        if not is_requested and not self._consensus.leads:
            return False
        has_dropped = await self._drop_one(kept)  # first: the next one may need its space
        if is_requested or await self._due(kept, cluster):
            taken = await self.maker.take(self._highest_known())
            await self._sign([taken])
            self.stats.done += 1
            self.stats.done_bytes += taken.size
            return True
        return has_dropped

    async def _drop_one(self, kept: Sequence[KeptSnapshot]) -> bool:
        """Drop the oldest snapshot that is no longer needed, if this node leads. Return whether it did."""
        old = await self.droppable(kept) if self._consensus.leads else None
        if old is None:
            return False
        snapshot_id = next(each.snapshot_id for each in kept if each.number == old)
        sizes = await asyncio.to_thread(dict, self._catalog.chunks_of(snapshot_id))
        outcome = await self._consensus.propose(DropSnapshot(self._token(16), old))
        if outcome.reason:
            return False
        await self._on_dropped(sizes)
        return True

    async def wait(self) -> None:
        """Sleep until the cluster has changed, or a snapshot is requested.

        That is enough, because snapshots are due by the log's clock, which advances only when entries are appended.
        """
        await self._watch.wait()

    def request(self, index: int) -> None:
        """Create a snapshot in the next step, even on a follower, unless one covers the log up to `index` by then."""
        self._requested_index = index
        self._watch.check_now()

    async def take(self) -> None:
        """Create a snapshot now and sign its pointer. This works on any full node, not only on the leader."""
        await self._drop_one(await asyncio.to_thread(self._catalog.snapshots))  # the worker may be resting
        try:
            taken = await self.maker.take(self._highest_known())
        except Refused as refused:
            if refused.reason != "snapshot":
                raise
            # Another node has registered a snapshot meanwhile, which may lack the newest files. The larger the
            # catalog, the likelier that is.
            taken = await self.maker.take(self._highest_known())
        await self._sign([taken])

    def _highest_known(self) -> int:
        """Return the highest snapshot number that a reachable node has a pointer to."""
        return max((self._known(each.node) for each in self._members.layout.members if each.is_node), default=0)

    async def _is_outranked(self, newest: int) -> bool:
        """Return whether a restore would prefer an abandoned snapshot to the current one, numbered `newest`.

        This happens if the log entry of a snapshot with a higher number was lost, but a node still has a pointer to it.
        """
        used = self._highest_known()
        if used <= newest or await asyncio.to_thread(self._catalog.next_snapshot_number, used) <= used:
            return False
        # A snapshot that an operator requested since `newest` was read also has a higher number, but it is not lost.
        return all(each.number < used for each in await asyncio.to_thread(self._catalog.snapshots))

    async def _due(self, kept: Sequence[KeptSnapshot], cluster: ClusterInfo) -> bool:
        period_ms = cluster.settings["snapshot_ms"]
        if await self._is_outranked(kept[-1].number if kept else 0):
            return True
        if not kept:
            return await self._has_files_for_long() or cluster.log_ms >= min(period_ms, FIRST_AFTER_MS)
        last = kept[-1]
        if self._lacks_vault(last) or await asyncio.to_thread(self._is_of_earlier_generation, last):
            return True
        passed_ms = cluster.log_ms - last.log_ms
        if passed_ms < min(period_ms, INTERVAL_MS_MIN):
            return False
        if last.root == self._receipts.outdated:
            return True
        if len(kept) > 1 and not await asyncio.to_thread(self._changes.exist_after, last.taken_at):
            return passed_ms >= period_ms and (
                self._has_lost_chunks() or await asyncio.to_thread(self._needs_renewal, kept)
            )
        return passed_ms >= period_ms or passed_ms >= await asyncio.to_thread(self._interval_ms, last)

    def _interval_ms(self, last: KeptSnapshot) -> int:
        catalog, counts = self._catalog, self._catalog.counts()
        changed = catalog.stored_since(last.taken_at) + catalog.deleted_since(last)
        cost = min(last.size, SEGMENT_COST_BYTES + counts.chunks)  # each offer to a vault reads the list of chunks
        return snapshot_interval_ms(0 if changed >= CHANGES_MAX else cost, changed, counts.versions)

    def _needs_renewal(self, kept: Sequence[KeptSnapshot]) -> bool:
        """Return whether a cluster without changes needs a snapshot all the same.

        New snapshots replace those that have purged rows, and those that a replaced recovery sheet decrypts.
        """
        confirmed = max((each.number for each in self._catalog.secret_epochs() if each.confirmed), default=0)
        if any(each.epoch < confirmed for each in kept[-SNAPSHOTS_KEPT:]):
            return True
        deleted, notes = self._catalog.deleted_versions(), map(self._catalog.snapshot_note, kept[-SNAPSHOTS_KEPT:])
        return any(note and has_old_purged_rows(note, deleted, self._clock.wall()) for note in notes)

    async def _has_files_for_long(self) -> bool:
        if not await asyncio.to_thread(self._catalog.newest_version):
            return False
        now = self._clock.now()
        if self._first_seen_at is None:
            self._first_seen_at = now
        self._watch.check_soon()
        return now - self._first_seen_at >= FIRST_AFTER_S

    def _lacks_vault(self, snapshot: KeptSnapshot) -> bool:
        """Return whether a running vault has joined since `snapshot`. A cluster restored from that would refuse it."""
        layout = self._members.layout
        later = (each.node for each in layout.members if each.joined_at > snapshot.taken_at)
        return any(node in layout.vaults and self._known(node) for node in later)

    def _is_of_earlier_generation(self, snapshot: KeptSnapshot) -> bool:
        return self._catalog.generation(snapshot.log_index).number < self._catalog.generation().number

    async def _sign(self, kept: Sequence[KeptSnapshot]) -> None:
        """Sign a pointer to each recent snapshot in `kept` that does not have one yet.

        Each pointer names the log generation in which its snapshot was created, not the current one. A later generation
        ranks higher, so an old snapshot would otherwise look newer than it is.
        """
        kept = kept[-SNAPSHOTS_KEPT:]
        logs = await asyncio.to_thread(lambda: [self._catalog.generation(each.log_index) for each in kept])
        for snapshot, log in zip(kept, logs, strict=True):
            pointer = SnapshotPointer(
                cluster=self._cluster,
                epoch=snapshot.epoch,
                generation=log.number,
                number=snapshot.number,
                taken_at=snapshot.taken_at,
                root=Address(snapshot.root),
                root_bytes=snapshot.root_bytes,
                size=snapshot.size,
                public_key=b"",
            )
            if self._pointers.lacks(pointer.rank):
                self._pointers.add(pointer.signed(self._identity))

    async def droppable(self, kept: Sequence[KeptSnapshot]) -> int | None:
        """Return the number of the oldest snapshot that is no longer needed, or None."""
        if len(kept) <= SNAPSHOTS_KEPT:
            return None
        receipts, layout = await asyncio.to_thread(self._receipts.current, kept), self._members.layout
        recorded = await asyncio.to_thread(self._catalog.receipts)
        named = {each.root for each in (*receipts.values(), *recorded.values())}
        unneeded = [each.number for each in kept[:-SNAPSHOTS_KEPT] if each.root not in named]
        if not all(vault in receipts or self._has_all(vault) for vault in layout.vaults):
            del unneeded[:SNAPSHOTS_KEPT]  # these were the newest when that vault last had everything
        away = {node for node in layout.intermittent if not self._known(node)}  # for weeks, perhaps
        nodes = [each.node for each in layout.members if each.is_node and each.state != "out" and each.node not in away]
        return unneeded[0] if unneeded and all(self._known(node) > unneeded[0] for node in nodes) else None
