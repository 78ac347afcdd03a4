"""Decide whether a catalog snapshot can extend the previous one by a segment of the log, and write that segment.

Such a snapshot references the chunks and parity chunks of its base and of the earlier segments itself. They are
therefore kept and repaired even after their own snapshots are dropped.

A snapshot only counts the copies of these chunks, because reading them costs as much as the whole catalog. But all
recent snapshots depend on them, and a vault may neither scrub nor be reachable for a drill. The holders therefore read
them once in each further week of the base's age. The snapshot's note records that, so any full node can continue.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from pathlib import Path
from typing import BinaryIO, NamedTuple

import msgspec

from dfs_core.autolock.encrypted_file import open_private
from dfs_core.catalog.apply import Applier
from dfs_core.catalog.command_effects import RECORD_BYTES_MAX, EffectRecorder, RecordedVersion
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.query import KeptSnapshot
from dfs_core.catalog.snapshot import CatalogState
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.commands import ManifestPage
from dfs_core.errors import DfsError
from dfs_core.limits import KIB, MIB
from dfs_core.model.consensus.raft_types import LogEntry
from dfs_core.model.content.manifest import decode_page
from dfs_core.model.ids import Address, NodeId, split_addresses
from dfs_core.model.snapshot_note import SnapshotNote
from dfs_core.replication.chunks.gc_race_recovery import VERIFY_CHUNKS, recount_copies
from dfs_core.replication.files.chunk_encoding import sealed_size
from dfs_core.replication.files.writer import FileWriter
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.snapshot_content import FORMAT_DELTA, RootChunk, StoredContent, open_snapshot_root
from dfs_core.replication.snapshot_segments import decode_entries, encode_entries
from dfs_core.store.blocking_io import opened_in_thread
from dfs_core.util.format import format_size

_log = logging.getLogger(__name__)

WHOLE_BELOW_BYTES = 256 * KIB
BASE_AGE_MS_MAX = 7 * 86_400_000  # of a base that still has purged rows
VERIFY_PERIOD_MS = 7 * 86_400_000
BASE_PAGES_MAX = 16  # the manifest pages of a base must fit in the command that registers a snapshot
SEGMENTS_MAX = 128  # likewise
SEGMENT_BYTES_MIN = 512 * KIB  # a smaller segment is stored again, together with the next entries
SEGMENTS_PART_MAX = 4  # all segments together may have a quarter of the base's size
_WRITE_WAITS, _WRITE_WAIT_S = 40, 0.05


class Segment(NamedTuple):
    """A segment in a local file, and the stored parts that precede it."""

    state: CatalogState  # at its end
    size: int
    effects: bytes
    reverted: list[RecordedVersion]
    base: RootChunk
    earlier: list[RootChunk]
    base_deleted: int  # this and the next two are for the `SnapshotNote`
    verified_week: int
    unverified: list[bytes]
    pages: Sequence[ManifestPage]  # list the chunks and parity chunks of the stored parts
    as_of: int  # the log index as of which their copies were confirmed


def addresses_in(pages: Sequence[ManifestPage]) -> list[Address]:
    """Return the distinct chunks that `pages` list."""
    return list(dict.fromkeys(Address(each) for page in pages for each in split_addresses(page.addresses)))


def pages_of(parts: Sequence[RootChunk]) -> list[ManifestPage]:
    """Return unnumbered manifest pages that reference the chunks of these parts. The secrets are in the root."""

    def page(chunks: Sequence[tuple[bytes, int]]) -> ManifestPage:
        addresses, lengths = zip(*chunks, strict=True)
        return ManifestPage(0, b"".join(addresses), sealed_size(lengths[0]), sealed_size(lengths[-1]), b"part")

    pages: list[ManifestPage] = []
    for part in parts:
        for addresses, plain in part.pages:
            refs = decode_page(plain, split_addresses(addresses)).refs
            pages.append(page([(ref.address, ref.length) for ref in refs]))
        if part.spares:
            pages.append(page([(parity, length) for parity, _, length in part.spares]))
    return pages


def has_old_purged_rows(note: SnapshotNote, deleted: int, wall_s: float) -> bool:
    """Return whether a snapshot has kept deleted versions for too long. `deleted` is `deleted_versions` now."""
    base_ms, base_deleted = note.base or (note.taken_ms, note.deleted)
    return deleted != base_deleted and abs(wall_s * 1000 - base_ms) >= BASE_AGE_MS_MAX


class SegmentMaker:
    """Writes the log entries since the cluster's last snapshot into a segment."""

    def __init__(self, context: FullContext, writer: FileWriter, log: LogStore, applier: Applier) -> None:
        self._context, self._catalog, self._writer = context, context.catalog, writer
        self._log, self._applier = log, applier

    async def write(
        self, catalog: Path, state: CatalogState, target: Path, secrets: ClusterSecrets, epoch: int, needed: int
    ) -> Segment | None:
        """Write the newest segment to `target`, and make sure that the parts before it have `needed` copies.

        The segment ends at `state` of `catalog`, or a little later. Returns None if the snapshot must be stored whole,
        which includes every failure to read these parts.
        """
        try:
            found = await self._find_previous(state, secrets, epoch)
            if found is None:
                return None
            root, note = found
            base, earlier = root.base or root, [*root.segments]
            if root.base and root.stored_bytes() >= SEGMENT_BYTES_MIN:
                earlier.append(msgspec.structs.replace(root, base=None, segments=[]))
            if len(earlier) > SEGMENTS_MAX or not all(each.effects for each in earlier):  # older releases record none
                return None
            allowed = max(SEGMENT_BYTES_MIN, base.size // SEGMENTS_PART_MAX)
            allowed -= sum(each.stored_bytes() for each in earlier)
            after = [base, *earlier][-1].taken_at
            repeated = await self._stored_entries(root, after) if after < root.taken_at else []
            recorder = await asyncio.to_thread(
                EffectRecorder, catalog, self._applier, after, self._catalog.folder_entries
            )
            try:
                async with opened_in_thread(open_private, target, "wb") as file:
                    if not await self._fill(file, recorder, repeated, root.taken_at, allowed):
                        return None
                    size = file.tell()
            finally:
                await asyncio.to_thread(recorder.close)
            record = await asyncio.to_thread(recorder.record)
            records = [record, *((each.effects, each.reverted) for each in earlier)]
            if len(msgspec.msgpack.encode(records)) > RECORD_BYTES_MAX:
                return None
            pages, writer = pages_of([base, *earlier]), self._writer
            addresses = addresses_in(pages)
            week, unverified = await self._verify_if_due(addresses, base, note)
            as_of = await recount_copies(addresses, needed, chunks=writer.chunks, window=writer.window, verify=False)
            base_deleted = note.base[1] if note.base else note.deleted
            return Segment(recorder.state, size, *record, base, earlier, base_deleted, week, unverified, pages, as_of)
        except (DfsError, OSError) as error:
            _log.warning("the catalog snapshot is stored whole, because the last one cannot be extended: %s", error)
            return None

    async def _verify_if_due(
        self, addresses: Sequence[Address], base: RootChunk, last: SnapshotNote
    ) -> tuple[int, list[bytes]]:
        """Make each holder read its copies of `addresses`, unless it has done so in this week of the base's age.

        A holder quarantines and reports its damaged copies. Returns the week, and the holders that were unreachable.
        """
        chunks = self._writer.chunks
        week = int(abs(self._context.clock.wall() * 1000 - base.taken_ms) // VERIFY_PERIOD_MS)
        due = chunks.layout().storing_nodes
        if week == last.verified_week:
            due &= set(map(NodeId, last.unverified))
        reading = due & chunks.reachable()
        for start in range(0, len(addresses), VERIFY_CHUNKS):
            if not reading:
                break
            await chunks.held_by(addresses[start : start + VERIFY_CHUNKS], reading, chunks.fence.newest, verify=True)
            reading &= chunks.reachable()
        return week, sorted(node.digest for node in due - reading)

    async def _find_previous(
        self, state: CatalogState, secrets: ClusterSecrets, epoch: int
    ) -> tuple[RootChunk, SnapshotNote] | None:
        """Return the root and the note of the last snapshot, or None if the next one must not extend it."""
        catalog = self._catalog
        kept = await asyncio.to_thread(catalog.snapshots)
        if not kept or state.size_bytes < WHOLE_BELOW_BYTES:
            return None
        last = kept[-1]
        note = await asyncio.to_thread(self._note_if_continued, last)
        if note is None or last.epoch != epoch or last.taken_at >= state.index:
            return None
        sealed = await self._writer.chunks.fetcher.fetch(Address(last.root))
        root = open_snapshot_root(sealed, secrets=secrets, cluster=self._context.cluster, number=last.number)
        base = root.base or root
        is_outdated = state.size_bytes < base.size * 3 // 4 or has_old_purged_rows(
            note, state.deleted, self._context.clock.wall()
        )
        if is_outdated or root.format == FORMAT_DELTA or not base.spares:
            return None
        if len(base.pages) > BASE_PAGES_MAX:
            _log.warning(
                "the catalog snapshot is stored whole, because a catalog of %s is too large to be extended",
                format_size(base.size),
            )
            return None
        return root, note

    def _note_if_continued(self, snapshot: KeptSnapshot) -> SnapshotNote | None:
        """Return a snapshot's note, unless a recovery since then has changed the catalog without a log entry."""
        catalog = self._catalog
        is_continued = catalog.generation(snapshot.taken_at).number == catalog.generation().number
        return catalog.snapshot_note(snapshot) if is_continued else None

    async def _stored_entries(self, root: RootChunk, after: int) -> list[LogEntry]:
        """Fetch the entries of the segment of `root`, which follow the log index `after`."""
        content = StoredContent(root, self._writer.chunks.fetcher.fetch, self._context.cluster)
        return [entry async for entries in decode_entries(content.read, after) for entry in entries]

    async def _fill(
        self, file: BinaryIO, recorder: EffectRecorder, repeated: list[LogEntry], after: int, size_max: int
    ) -> bool:
        """Write and record the `repeated` entries, and then those of the log from `after` to the recorder's state.

        Returns False if an entry is missing, `file` exceeds `size_max`, or the record is too large.
        """

        def add(entries: Sequence[LogEntry]) -> bool:
            file.write(encode_entries(entries))
            return file.tell() <= size_max and recorder.add(entries)

        state = recorder.state
        for _ in range(_WRITE_WAITS):  # an entry may be applied before this node has written it
            last = await asyncio.to_thread(self._log.read, state.index, state.index, 0)
            if last and last[0].term == state.term:
                break
            await self._context.clock.sleep(_WRITE_WAIT_S)
        else:
            return False
        if not await asyncio.to_thread(add, repeated):
            return False
        while after < state.index:
            entries = await asyncio.to_thread(self._log.read, after + 1, state.index, MIB)
            if not entries or not await asyncio.to_thread(add, entries):
                return False
            after = entries[-1].index
        return True
