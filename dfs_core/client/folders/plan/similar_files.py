"""Find a synced file from which a new one can be built: its original if it is a copy, or else a similar file.

`renames` looks only at files that are leaving, and needs the same content. Here every file of the sync base counts. A
wrong choice costs only time, because the result of a transfer is checked by its hash.
"""

from __future__ import annotations

import asyncio
import contextlib
import stat
from bisect import bisect_left
from collections.abc import Collection, Sequence
from itertools import count
from typing import NamedTuple

from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.filename_key_mapping import folders_above
from dfs_core.client.folders.merge_join import Pair
from dfs_core.client.folders.observe.observation import Observation
from dfs_core.client.folders.observe.readers import disk
from dfs_core.client.folders.plan.steps import REMOVALS, Source, Step, StepTest, SyncAction, Wave
from dfs_core.client.folders.state.sync_base_rows import SyncBaseEntry
from dfs_core.client.folders.tree_diff import is_at_or_below
from dfs_core.client.local_files.found_files import Found
from dfs_core.limits import KIB, MIB

COPY_BYTES_MIN = 16 * KIB  # a smaller file arrives sooner in a batch
SIMILAR_BYTES_MIN = MIB
_SHIFT_BYTES_MAX = MIB  # by which the sizes of similar files may differ
_SAMPLE_BYTES = 256
_CANDIDATES = 3
_GUESSES_MAX = 200  # new files of one pass that are compared with files which stay


class _SyncedFile(NamedTuple):
    size: int
    key: str
    base: SyncBaseEntry


async def with_local_sources(seen: Observation, steps: list[Step]) -> list[Step]:
    """Give the transfers of new files a `source` or a `similar` file. The deletion of that file comes after them."""
    new = [step for step in steps if _is_new(step)]
    if not new:
        return steps
    rows = await asyncio.to_thread(_candidates, seen, new, steps)
    if not rows:
        return steps
    arriving = {step.pair.key for step in new}
    leaving = {step.pair.key for step in steps if step.action in REMOVALS}
    # A file in the way of a new one is gone before the transfers.
    in_the_way = {above for key in arriving for above in folders_above(key)} & leaving
    usable = (one for one in rows.items() if one[0] not in in_the_way and not is_at_or_below(one[0], arriving))
    known = sorted(_SyncedFile(row.size, key, row) for key, row in usable if stat.S_ISREG(row.mode))
    changed = await _copies(seen, [step for step in new if step.action is SyncAction.RETRIEVE], known)
    large = [step for step in new if step.size >= SIMILAR_BYTES_MIN and step.pair.key not in changed]
    if large and await seen.cluster.uses_deltas():
        changed |= await _similar(seen, large, known, leaving)
    used = {step.source.step.pair.key if step.source else step.similar for step in changed.values()}
    return [
        step._replace(wave=Wave.REMOVALS)
        if step.action is SyncAction.DELETE and step.pair.key in used
        else changed.get(step.pair.key, step)
        for step in steps
    ]


def _candidates(seen: Observation, new: Sequence[Step], steps: Sequence[Step]) -> dict[str, SyncBaseEntry]:
    """Return the entries of the sync base whose sizes suit one of the `new` files. Does blocking I/O."""
    wanted = {step.size for step in new if step.action is SyncAction.RETRIEVE}
    large = [step for step in new if step.size >= SIMILAR_BYTES_MIN]
    if large:
        wanted.update(step.base.size for step in steps if step.action in REMOVALS and step.base is not None)
        sizes = seen.base.sizes(COPY_BYTES_MIN)
        for step in large[:_GUESSES_MAX]:
            at = bisect_left(sizes, step.size)
            wanted.update(sizes[max(0, at - _CANDIDATES) : at + _CANDIDATES])
    return seen.base.with_sizes({size for size in wanted if size >= COPY_BYTES_MIN})


def may_have_source(seen: Observation, draft: Sequence[Step]) -> StepTest:
    """Return a test for the new files that may get a source, a similar file or a predecessor. Does blocking I/O."""
    sizes, guesses = set(seen.base.sizes(COPY_BYTES_MIN)), count()
    leaving = sorted((step for step in draft if step.action in REMOVALS), key=lambda step: step.size)

    def may_have(step: Step) -> bool:
        if step.action is SyncAction.RETRIEVE and step.size in sizes:
            return True
        if step.size < SIMILAR_BYTES_MIN:
            return False
        return (bool(sizes) and next(guesses) < _GUESSES_MAX) or bool(_nearest(leaving, step.size))

    return may_have


def predecessors(uploads: Sequence[Step], removals: Sequence[Step]) -> dict[str, Step]:
    """Return, by the key of a new file, the removal of the file that it may continue. Each is returned only once.

    That is its `similar` file, or else the nearest in size of those from which a delta would be tried.
    """
    new = [step for step in uploads if step.pair.entry is None and step.size >= SIMILAR_BYTES_MIN]
    gone = {step.pair.key: step for step in removals if step.size >= COPY_BYTES_MIN}
    found = {step.pair.key: gone.pop(step.similar) for step in new if step.similar in gone}
    left = sorted(gone.values(), key=lambda step: step.size)
    for step in sorted((one for one in new if one.pair.key not in found), key=lambda one: one.size):
        if nearest := _nearest(left, step.size):
            found[step.pair.key] = left.pop(nearest[0])
    return found


def _is_new(step: Step) -> bool:
    is_transfer = step.action in (SyncAction.STORE, SyncAction.RETRIEVE) and step.source is None
    return is_transfer and step.size >= COPY_BYTES_MIN and None in step.pair and step.database is None


async def _copies(seen: Observation, downloads: Sequence[Step], known: Sequence[_SyncedFile]) -> dict[str, Step]:
    sizes, by_hash = {one.size for one in known}, {one.base.hash: one for one in known if one.base.hash}
    steps = [step for step in downloads if step.size in sizes]
    entries = await seen.cluster.with_hashes([step.pair.entry for step in steps if step.pair.entry])

    def with_sources() -> dict[str, Step]:
        copies = {}
        for step, entry in zip(steps, entries, strict=True):
            if (one := by_hash.get(entry.hash)) is not None and (found := _unchanged(seen, one)) is not None:
                original = Step(Pair(one.key, found, None), SyncAction.KEEP, expects=found.facts)
                copies[step.pair.key] = step._replace(source=Source(original, entry.hash))
        return copies

    return await asyncio.to_thread(with_sources) if steps else {}


def _unchanged(seen: Observation, one: _SyncedFile) -> Found | None:
    """Return the local file if it looks as it did at the last sync. Does blocking I/O."""
    with contextlib.suppress(OSError):
        facts = disk.lstat(path := seen.disk_path(one.key))
        if one.base.probably_unchanged(SyncBaseEntry.of(one.key, 0, facts)):
            return Found(path, one.key, facts)
    return None


async def _similar(
    seen: Observation, steps: Sequence[Step], known: Sequence[_SyncedFile], leaving: Collection[str]
) -> dict[str, Step]:
    gone, matches = [one for one in known if one.key in leaving], dict[str, Step]()

    async def match(numbered: tuple[int, Step]) -> None:
        number, step = numbered
        groups = (gone, known) if number < _GUESSES_MAX else (gone,)
        nearest = (group[index] for group in groups for index in _nearest(group, step.size))
        if candidates := list(dict.fromkeys(nearest)):
            with contextlib.suppress(*PER_FILE_ERRORS, OSError):
                if key := await _first_with_middle_of(seen, step, candidates):
                    matches[step.pair.key] = step._replace(similar=key)

    await run_concurrently(as_async(enumerate(steps)), match)
    return matches


def _nearest(known: Sequence[_SyncedFile | Step], size: int) -> list[int]:
    """Return the indexes of the files of similar size in `known`, which is sorted by size. The nearest comes first."""
    at = bisect_left(known, size, key=lambda one: one.size)
    around = range(max(0, at - _CANDIDATES), min(at + _CANDIDATES, len(known)))
    near = sorted(around, key=lambda index: abs(known[index].size - size))
    return [index for index in near[:_CANDIDATES] if abs(known[index].size - size) <= _SHIFT_BYTES_MAX]


async def _first_with_middle_of(seen: Observation, step: Step, candidates: Sequence[_SyncedFile]) -> str:
    """Return the key of the first candidate that has the bytes from the middle of the new file, or ""."""
    (_, found, entry), middle = step.pair, step.size // 2
    if found is not None:
        sample = await asyncio.to_thread(_read, found.path, middle, _SAMPLE_BYTES)
    else:
        assert entry is not None
        sample = await seen.cluster.part(entry.key, entry.version, middle, _SAMPLE_BYTES)
    for one in candidates:
        shift = abs(one.size - step.size) + 4 * KIB
        start, length = max(0, middle - shift), 2 * shift
        if (local := await asyncio.to_thread(_unchanged, seen, one)) is not None:
            around = await asyncio.to_thread(_read, local.path, start, length)
        elif found is not None and one.base.version > 0:
            around = await seen.cluster.part(one.key, one.base.version, start, min(length, one.size - start))
        else:
            continue
        if sample in around:
            return one.key
    return ""


def _read(path: str, start: int, length: int) -> bytes:
    with disk.reader(path) as file:
        file.seek(start)
        return file.read(length)
