"""Keep the expected summary of every partition (`model/audit/expected_summary.py`) up to date, and save it.

Every full node does this, so that a new leader need not read the references. The summaries follow the applier's
journal. Those that are missing, for example after a layout without placement groups has changed, are built from the
catalog on demand and in the background. All summaries always belong to the same state of the catalog.

They are a cache. A wrong one makes the audit read its partition, which then has it rebuilt, and scrub rebuilds all.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import groupby
from pathlib import Path
from typing import NamedTuple, Protocol

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.apply_context import ApplyResult
from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.reference_changes import CatalogPosition, ReferenceView
from dfs_core.clock import Clock
from dfs_core.errors import StoreError
from dfs_core.model.audit.expected_summary import ExpectedSummary, ReferenceChange, SummaryCodec, totals_of
from dfs_core.model.audit.growing_partition import with_newest
from dfs_core.model.copies.layout import Layout
from dfs_core.model.ids import PARTITION_COUNT, partition_of, runs_of
from dfs_core.replication.chunks.expected_summary_file import SavedSummaries, SummaryFile
from dfs_core.util.task_record import TaskRecord

STEP_CHUNKS = 4096  # chunks that one call places: about 50 ms
# Groups that one call decodes: about 50 ms with their comparison. On a busy node, a step of the audit waits much longer
# than that for threads and peers, so the number of steps decides how long a pass takes.
STEP_GROUPS = 16_384
UNPLACED_FACTOR = 8  # so many more chunks take as long if none has to be placed
SAVED_FROM = 4096  # chunks; the summaries of fewer are rebuilt in a single step, and so are not saved
UPDATE_S = 2.0  # the delay before changes are saved; after a crash, their partitions are read again
STEP_SCORES = 32_768  # groups times nodes that one step in the background places: about 50 ms
PAUSE_S = 0.05  # between two steps in the background


class SummaryPage(NamedTuple):
    """The summaries of `partitions`. Empty ones are omitted, and None stands for one that is not available."""

    partitions: Sequence[int]
    summaries: dict[int, ExpectedSummary | None]


class SummarySource(Protocol):
    """The part of `ExpectedSummaries` that the audit uses."""

    def page(self, partitions: Sequence[int], layout: Layout) -> SummaryPage: ...
    def newest(self, partition: int) -> bytes: ...
    def distrust(self, partition: int) -> None: ...
    def take_touched(self) -> set[int]: ...


class ExpectedSummaries:
    """The expected summaries of one full node, for its current layout.

    `page`, `prepare`, `rebuild` and `save` do blocking I/O, may be called from any thread, and raise StoreError if the
    catalog cannot be read.
    """

    def __init__(self, path: Path, applier: Applier, catalog: CatalogReader, layout: Callable[[], Layout]) -> None:
        self._file, self._applier, self._catalog, self._layout = SummaryFile(path), applier, catalog, layout
        self._distrusted: set[int] = set()
        self._corrected: set[int] = set()
        self._newest: dict[int, bytes] = {}
        self._wake = asyncio.Event()
        self._lock = threading.Lock()  # guards the attributes below
        self._codec: SummaryCodec | None = None  # None until the file is loaded
        self._copies_setting = 0
        self._position = self._saved_position = CatalogPosition()
        self._packed: dict[int, bytes | None] = {}  # without empty partitions; None if a summary would be too large
        self._missing = set(range(PARTITION_COUNT))
        self._unsaved: set[int] = set()
        self._unplaced: list[int] = []  # partitions whose placement groups may not have been placed for this layout
        self.task = TaskRecord("summaries", "work out which copies each node should have", retry=self._wake.set)

    # -- queries

    def page(self, partitions: Sequence[int], layout: Layout) -> SummaryPage:
        """Return the summaries of the first few of `partitions`, at least as new as the last applied log entry.

        None is available if `layout` is outdated.
        """
        with self._current() as (view, codec):
            if layout.placement != codec.layout.placement:
                partitions = partitions[: self._step_partitions(view)]
                return SummaryPage(partitions, dict.fromkeys(partitions))
            self._build(view, codec, [each for each in partitions if each in self._missing] if self._missing else [])
            found: dict[int, ExpectedSummary | None] = {}
            groups = 0
            for place, partition in enumerate(partitions):
                if partition in self._missing or groups >= STEP_GROUPS:
                    return SummaryPage(partitions[:place], found)
                if partition in self._packed:
                    packed = self._packed[partition]
                    summary = found[partition] = None if packed is None else codec.decode(packed)
                    groups += 8 + (len(summary.referenced) if summary else 0)  # the caller's work for each partition
            return SummaryPage(partitions, found)

    def newest(self, partition: int) -> bytes:
        """Return the chunks that were added to `partition` last, as `with_newest` packs them. Does not block."""
        return self._newest.get(partition, b"")

    def distrust(self, partition: int) -> None:
        """Have the summary of `partition` rebuilt before its next use. Does not block."""
        self._distrusted.add(partition)

    def take_touched(self) -> set[int]:
        """Return the partitions whose references have changed, or whose summary was corrected, since the last call."""
        return self._applier.take_touched() | set(_drained(self._corrected))

    # -- following the catalog

    @contextmanager
    def _current(self) -> Iterator[tuple[ReferenceView, SummaryCodec]]:
        """Lock the summaries, bring them to the present state of the catalog, and yield that state."""
        with self._lock:
            for may_wait in (True, True, False):
                with self._catalog.reference_view() as view:
                    if not may_wait or self._applier.reference_journal.has_reached(view.index):
                        try:
                            codec = self._update(view)
                        except BaseException:  # the journal does not return its changes twice
                            self._forget(range(PARTITION_COUNT))
                            raise
                        yield view, codec
                        return
                self._applier.wait_for_transaction()

    def _update(self, view: ReferenceView) -> SummaryCodec:
        changes = self._applier.reference_journal.take(self._position.index, view.index)
        codec, layout = self._codec, self._layout()
        if codec is None:
            codec, changes = SummaryCodec(layout), None
            self._load(view, codec)
        self._forget(_drained(self._distrusted))
        if view.copies_setting and self._copies_setting not in (0, view.copies_setting):
            self._forget(range(PARTITION_COUNT))
        elif changes is None:
            self._forget_changed(view)
        else:
            self._apply(codec, changes)
        if layout is not codec.layout:
            before, codec = codec, SummaryCodec(layout)
            if codec.packing != before.packing:
                self._adopt(codec)
        if codec.is_by_group and (self._codec is None or self._codec.layout.placement != layout.placement):
            self._unplaced = list(range(PARTITION_COUNT))
        self._codec, self._position, self._copies_setting = codec, view.position, view.copies_setting
        return codec

    def _apply(self, codec: SummaryCodec, changes: Iterable[ReferenceChange]) -> None:
        for partition, grouped in _by_partition(sorted(changes)):
            each = list(grouped)
            self._newest[partition] = with_newest(self.newest(partition), each)
            if (packed := self._packed.get(partition, b"")) is not None and partition not in self._missing:
                if (changed := codec.changed(packed, each)) is None:
                    self._forget([partition])
                else:
                    self._set(partition, changed)

    def _forget_changed(self, view: ReferenceView) -> None:
        """Forget the summaries that may be outdated, because the changes since `_position` are unknown."""
        if len(self._missing) == PARTITION_COUNT:
            return
        changed = view.changed_since(self._position, PARTITION_COUNT * 3 // 4)
        self._forget(range(PARTITION_COUNT) if changed is None else changed)
        if changed is not None and view.position != self._position:
            known = totals_of(filter(None, self._packed.values()))
            others = view.totals_in(self._missing | {each for each, packed in self._packed.items() if not packed})
            if view.totals != tuple(one + other for one, other in zip(known, others, strict=True)):
                self._forget(range(PARTITION_COUNT))

    def _adopt(self, codec: SummaryCodec) -> None:
        self._file.start_over()
        for partition, packed in list(self._packed.items()):
            if packed is None or (adopted := codec.adopted(packed)) is None:
                self._forget([partition])
            else:
                self._set(partition, adopted)

    def _forget(self, partitions: Iterable[int]) -> None:
        forgotten = set(partitions)
        self._missing |= forgotten
        self._unsaved |= forgotten
        for partition in forgotten.intersection(self._packed):
            del self._packed[partition]

    def _set(self, partition: int, packed: bytes | None) -> None:
        self._unsaved.add(partition)
        if packed == b"":
            self._packed.pop(partition, None)
        else:
            self._packed[partition] = packed

    # -- building

    def _step_partitions(self, view: ReferenceView, factor: int = 1) -> int:
        chunks, _, unreferenced, _ = view.totals
        return max(1, PARTITION_COUNT * STEP_CHUNKS * factor // max(1, chunks + unreferenced))

    def _build(self, view: ReferenceView, codec: SummaryCodec, partitions: Sequence[int]) -> int:
        """Build the summaries of the first few of `partitions` from the catalog. Return how many these were."""
        is_fast = codec.is_by_group or (codec.is_mirrored and not view.copies_setting)
        partitions = partitions[: self._step_partitions(view, UNPLACED_FACTOR if is_fast else 1)]
        for run in runs_of(partitions):
            built = {partition: codec.changed(b"", each) for partition, each in _by_partition(view.chunks_in(run))}
            for partition in built.keys() | self._packed.keys() & run:
                if self._packed.get(partition, b"") != (packed := built.get(partition, b"")):
                    self._corrected.update({partition} - self._missing)
                    self._set(partition, packed)
            self._unsaved.update(self._missing.intersection(run))
            self._missing.difference_update(run)
        return len(partitions)

    def rebuild(self) -> None:
        """Build all summaries again, which corrects wrong ones. The old ones stay in use meanwhile."""
        done = 0
        while done < PARTITION_COUNT:
            with self._current() as (view, codec):
                done += self._build(view, codec, range(done, PARTITION_COUNT))
        self.save()

    # -- the file

    def _load(self, view: ReferenceView, codec: SummaryCodec) -> None:
        saved = self._file.read(codec.packing, view.index)
        if saved is not None:
            self._position = self._saved_position = saved.position
            self._copies_setting, self._missing = saved.copies_setting, set(saved.missing)
            self._packed = {partition: packed for partition, packed in saved.packed.items() if packed != b""}

    def save(self) -> None:
        """Save the summaries that have changed. If the file cannot be written, the next start rebuilds them."""
        with self._current() as (view, codec):
            chunks, _, unreferenced, _ = view.totals
            is_due = self._unsaved or self._position.overrides != self._saved_position.overrides
            if chunks + unreferenced < SAVED_FROM or not is_due:
                return
            partitions = range(PARTITION_COUNT) if self._file.needs_all else self._unsaved
            saved = SavedSummaries(
                codec.packing,
                self._copies_setting,
                self._position,
                {each: self._packed.get(each, b"") for each in partitions if each not in self._missing},
                [each for each in partitions if each in self._missing],
            )
            self._unsaved, self._saved_position = set(), self._position
            self._file.write(saved)

    # -- in the background

    def applied(self, results: Sequence[ApplyResult]) -> None:
        """Schedule an update if these log entries have changed references."""
        if self._applier.chooses_copies or not self._applier.reference_journal.is_empty:
            self._wake.set()

    def reload_soon(self) -> None:
        """Schedule an update, because the catalog was replaced or the layout has changed."""
        self._wake.set()

    async def run(self, clock: Clock) -> None:
        """Follow the catalog, build the missing summaries and save them, until cancelled. Sleeps while idle."""
        saved_at = clock.now()
        while True:
            self._wake.clear()
            with self.task.attempt(StoreError):  # the node rebuilds a damaged catalog by itself
                while await asyncio.to_thread(self.prepare) and clock.now() - saved_at < 10 * UPDATE_S:
                    await clock.sleep(PAUSE_S)
                await asyncio.to_thread(self.save)
            saved_at = clock.now()
            if not self._missing and not self._unplaced:
                await self._wake.wait()
            await clock.sleep(UPDATE_S)

    def prepare(self) -> bool:
        """Do one step of the work that a new leader would otherwise have to do. Return whether more is left."""
        with self._current() as (view, codec):
            if self._missing:
                self._build(view, codec, sorted(self._missing))
            else:
                self._place_groups(codec)
            return bool(self._missing or self._unplaced)

    def _place_groups(self, codec: SummaryCodec) -> None:
        """Decode the next few summaries, so that `placement.holders` remembers the holders of their groups."""
        scores = 0
        while self._unplaced and scores < STEP_SCORES:
            if packed := self._packed.get(self._unplaced.pop()):
                summary = codec.decode(packed)
                scores += (len(summary.referenced) + len(summary.unreferenced)) * len(codec.layout.storing())

    def close(self) -> None:
        """Save the latest changes. Does blocking I/O, and must be called before the catalog is closed."""
        with suppress(StoreError):
            if self._codec is not None:
                self.save()


def _by_partition(changes: Iterable[ReferenceChange]) -> Iterator[tuple[int, Iterator[ReferenceChange]]]:
    return groupby(changes, key=lambda change: partition_of(change[0]))


def _drained(partitions: set[int]) -> Iterator[int]:
    """Yield and remove the items of a set to which another thread may be adding."""
    while partitions:
        yield partitions.pop()
