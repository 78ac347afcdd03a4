"""Shorten the transfer of a new file in a sync, by building it from a file that the receiving side has already.

The candidates are the *synced files*: those that the record of the last sync (the *sync base*) lists.
`with_local_sources` changes the planned steps in three stages:

1. A download with the hash of a synced file is copied locally from that *original* (`Step.source`).
2. A large upload or download that resembles a synced file is sent as a delta against it (`Step.similar`). Two files
   resemble each other if their sizes are close, and a sample from the middle of one is near the middle of the other.
3. If the sync deletes one of these local files, the deletion is moved after the transfers.

Stage 2 reads files, so its work is limited. Each large file is compared with the files that the sync removes, because
it may be one of them, renamed and edited. Only the first _FULL_SEARCHES_MAX are also compared with the other files.

A wrong choice costs only time, because the result of a transfer is checked by its hash.
"""

from __future__ import annotations

import asyncio
import contextlib
import stat
from bisect import bisect_left
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple, TypeVar

from dfs_core.client.concurrent_work import as_async, run_concurrently
from dfs_core.client.filename_key_mapping import folders_above
from dfs_core.client.local_files.found_files import Found
from dfs_core.limits import KIB, MIB
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.observe.readers import disk
from dfs_core.sync.plan.steps import REMOVALS, Source, Step, SyncAction, Wave
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry
from dfs_core.sync.sync_reports import per_file_errors
from dfs_core.sync.tree_diff import is_at_or_below

SOURCE_BYTES_MIN = 16 * KIB  # a smaller file is no source, since its download in a batch is faster
DELTA_BYTES_MIN = MIB  # no similar file is sought for a smaller new file
SIZE_DIFFERENCE_MAX = MIB  # between a new file and a similar one
_SAMPLE_BYTES = 256
_SAMPLE_MARGIN_BYTES = 4 * KIB  # an edit may have moved the sample this far, in addition to the difference in size
_CANDIDATES_MAX = 3  # the sample is sought in this many files of the nearest sizes
_FULL_SEARCHES_MAX = 200  # this many large files of one sync pass are compared with all synced files


class _SyncedFile(NamedTuple):
    size: int
    key: str
    base: SyncBaseEntry  # the state of the file at the last sync


_File = TypeVar("_File", _SyncedFile, Step)


async def with_local_sources(observation: Observation, steps: list[Step]) -> list[Step]:
    """Return `steps`, in which the transfers of new files have a `source` or a `similar` file where one is found."""
    transfers = [step for step in steps if _is_new_transfer(step)]
    if not transfers:
        return steps
    removals = {step.pair.key: step for step in steps if step.action in REMOVALS}
    synced = await asyncio.to_thread(_possible_sources, observation, transfers, removals)
    if not synced:
        return steps
    new_steps = await _with_originals(observation, transfers, synced)
    large = [step for step in transfers if step.size >= DELTA_BYTES_MIN and step.pair.key not in new_steps]
    if large and await observation.cluster.uses_deltas():
        new_steps |= await _with_similar_files(observation, large, synced, removals)
    new_steps |= _postponed_deletions(new_steps.values(), removals)
    return [new_steps.get(step.pair.key, step) for step in steps]


def _postponed_deletions(transfers: Iterable[Step], removals: Mapping[str, Step]) -> dict[str, Step]:
    """Return by key the deletions of the local files that `transfers` are built from, moved after the transfers."""
    postponed = {}
    for transfer in transfers:
        source_key = transfer.source.step.pair.key if transfer.source else transfer.similar
        removal = removals.get(source_key)
        if removal is not None and removal.action is SyncAction.DELETE:
            postponed[source_key] = removal._replace(wave=Wave.REMOVALS)
    return postponed


class SourceSearchBudget:
    """Chooses the new files that need a step of their own, because `with_local_sources` may find a source for them.

    The other new files are transferred in batches (see `batches`), for which no source is sought.
    """

    def __init__(self, observation: Observation, draft: Sequence[Step]) -> None:
        """Read the sizes of the synced files. Does blocking I/O."""
        self._synced_sizes = set(observation.base.sizes(SOURCE_BYTES_MIN))
        self._removals = sorted((step for step in draft if step.action in REMOVALS), key=lambda step: step.size)
        self._full_searches_left = _FULL_SEARCHES_MAX if self._synced_sizes else 0

    def claim_search(self, step: Step) -> bool:
        """Claim a search for the file's source, and return whether it is granted.

        A large file uses up one of the full searches, so call this once for each file, in the order of their keys.
        """
        if step.action is SyncAction.RETRIEVE and step.size in self._synced_sizes:
            return True
        if step.size < DELTA_BYTES_MIN:
            return False
        if self._full_searches_left:
            self._full_searches_left -= 1
            return True
        return bool(_nearest_in_size(self._removals, step.size))


def _is_new_transfer(step: Step) -> bool:
    """Return whether the step transfers a file that only one side has, and for which a source is worth seeking."""
    if step.action not in (SyncAction.STORE, SyncAction.RETRIEVE) or step.source is not None:
        return False
    is_on_one_side = step.pair.found is None or step.pair.entry is None
    return is_on_one_side and step.size >= SOURCE_BYTES_MIN and step.database is None


def _possible_sources(
    observation: Observation, transfers: Sequence[Step], removals: Mapping[str, Step]
) -> list[_SyncedFile]:
    """Return the synced files from which one of `transfers` may be built, sorted by size. Does blocking I/O."""
    new_keys = {step.pair.key for step in transfers}
    new_folders = {above for key in new_keys for above in folders_above(key)}
    sizes = _wanted_sizes(observation, transfers, removals.values())
    files = []
    for key, base in observation.base.with_sizes(sizes).items():
        # A new file may replace this file or its directory, or need a directory in its place. This file is then
        # deleted before the transfers.
        is_in_the_way = is_at_or_below(key, new_keys) or (key in new_folders and key in removals)
        if stat.S_ISREG(base.mode) and not is_in_the_way:
            files.append(_SyncedFile(base.size, key, base))
    return sorted(files)


def _wanted_sizes(observation: Observation, transfers: Sequence[Step], removals: Collection[Step]) -> set[int]:
    """Return the sizes that a source can have, so that most of the sync base need not be loaded. Does blocking I/O."""
    wanted = {step.size for step in transfers if step.action is SyncAction.RETRIEVE}
    large = [step for step in transfers if step.size >= DELTA_BYTES_MIN]
    if large:
        wanted.update(step.base.size for step in removals if step.base is not None)
        synced_sizes = observation.base.sizes(SOURCE_BYTES_MIN)
        for step in large[:_FULL_SEARCHES_MAX]:
            position = bisect_left(synced_sizes, step.size)
            wanted.update(synced_sizes[_slice_around(position)])
    return {size for size in wanted if size >= SOURCE_BYTES_MIN}


async def _with_originals(
    observation: Observation, transfers: Sequence[Step], synced: Sequence[_SyncedFile]
) -> dict[str, Step]:
    """Return the downloads that equal an unchanged local file, by key and with that file as their `source`."""
    sizes = {file.size for file in synced}
    downloads = [step for step in transfers if step.action is SyncAction.RETRIEVE and step.size in sizes]
    if not downloads:
        return {}
    entries = await observation.cluster.with_hashes([step.pair.entry for step in downloads if step.pair.entry])
    by_hash = {file.base.hash: file for file in synced if file.base.hash}

    def find_originals() -> dict[str, Step]:
        copies = {}
        for step, entry in zip(downloads, entries, strict=True):
            if entry.hash not in by_hash:
                continue
            found = _unchanged_local_file(observation, by_hash[entry.hash])
            if found is not None:
                # A source is a step too. This one leaves the original alone, and requires that it stays unchanged.
                original = Step(Pair(found.key, found, None), SyncAction.KEEP, expects=found.facts)
                copies[step.pair.key] = step._replace(source=Source(original, entry.hash))
        return copies

    return await asyncio.to_thread(find_originals)


async def _with_similar_files(
    observation: Observation, large: Sequence[Step], synced: Sequence[_SyncedFile], removed_keys: Collection[str]
) -> dict[str, Step]:
    """Return those of the `large` transfers that resemble a synced file, by key and with that file as `similar`."""
    removed_files = [file for file in synced if file.key in removed_keys]
    fully_searched_keys = {step.pair.key for step in large[:_FULL_SEARCHES_MAX]}
    deltas: dict[str, Step] = {}

    async def search(step: Step) -> None:
        candidates = _nearest_in_size(removed_files, step.size)  # first, since the file may have been renamed
        if step.pair.key in fully_searched_keys:
            candidates += [file for file in _nearest_in_size(synced, step.size) if file not in candidates]
        if not candidates:
            return
        with per_file_errors(step.pair.key, lambda problem: None):  # the transfer needs no similar file
            sample = await _sample_from_middle(observation, step)
            for file in candidates:
                if sample in await _search_window(observation, step, file):
                    deltas[step.pair.key] = step._replace(similar=file.key)
                    return

    await run_concurrently(as_async(large), search)
    return deltas


def _nearest_in_size(files: Sequence[_File], size: int) -> list[_File]:
    """Return the few `files` whose sizes allow a delta, the nearest first. `files` must be sorted by size."""
    position = bisect_left(files, size, key=lambda file: file.size)
    neighbours = files[_slice_around(position)]
    near = [file for file in neighbours if abs(file.size - size) <= SIZE_DIFFERENCE_MAX]
    near.sort(key=lambda file: abs(file.size - size))
    return near[:_CANDIDATES_MAX]


def _slice_around(position: int) -> slice:
    return slice(max(0, position - _CANDIDATES_MAX), position + _CANDIDATES_MAX)


async def _sample_from_middle(observation: Observation, step: Step) -> bytes:
    """Read the sample from the side that has the new file."""
    _, found, entry = step.pair
    middle = step.size // 2
    if found is not None:
        return await asyncio.to_thread(_read, found.path, middle, _SAMPLE_BYTES)
    assert entry is not None
    return await observation.cluster.part(entry.key, entry.version, middle, _SAMPLE_BYTES)


async def _search_window(observation: Observation, step: Step, file: _SyncedFile) -> bytes:
    """Return the part of `file` in which the new file's sample is sought, or b"" if `file` is no longer available."""
    max_shift = abs(file.size - step.size) + _SAMPLE_MARGIN_BYTES
    start = max(0, step.size // 2 - max_shift)
    length = 2 * max_shift
    local = await asyncio.to_thread(_unchanged_local_file, observation, file)
    if local is not None:
        return await asyncio.to_thread(_read, local.path, start, length)
    if step.action is SyncAction.STORE and file.base.version > 0:  # for an upload, the stored version is enough
        return await observation.cluster.part(file.key, file.base.version, start, min(length, file.size - start))
    return b""


def _unchanged_local_file(observation: Observation, file: _SyncedFile) -> Found | None:
    """Return the local file if it looks as it did at the last sync. Does blocking I/O."""
    with contextlib.suppress(OSError):
        path = observation.disk_path(file.key)
        facts = disk.lstat(path)
        if file.base.probably_unchanged(SyncBaseEntry.of(file.key, 0, facts)):
            return Found(path, file.key, facts)
    return None


def _read(path: str, start: int, length: int) -> bytes:
    with disk.reader(path) as file:
        file.seek(start)
        return file.read(length)
