"""Save the transfer of a new file, by building it from a synced file that the receiving side has already.

- A download that equals a synced file is copied from that *original* (`Step.source`).
- A large upload or download that resembles a synced file is sent as a delta against it (`Step.similar`).

`renames` looks only at files that are leaving, and needs the same content. Here every file of the sync base counts. A
wrong choice costs only time, because the result of a transfer is checked by its hash.
"""

from __future__ import annotations

import asyncio
import contextlib
import stat
from bisect import bisect_left
from collections.abc import Collection, Sequence
from typing import NamedTuple, TypeVar

from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.filename_key_mapping import folders_above
from dfs_core.client.folders.merge_join import Pair
from dfs_core.client.folders.observe.observation import Observation
from dfs_core.client.folders.observe.readers import disk
from dfs_core.client.folders.plan.steps import REMOVALS, Source, Step, SyncAction, Wave
from dfs_core.client.folders.state.sync_base_rows import SyncBaseEntry
from dfs_core.client.folders.tree_diff import is_at_or_below
from dfs_core.client.local_files.found_files import Found
from dfs_core.limits import KIB, MIB

SOURCE_BYTES_MIN = 16 * KIB  # of an original or a similar file; a smaller file arrives sooner in a batch
DELTA_BYTES_MIN = MIB  # of a new file for which a similar one is sought
SIZE_DIFFERENCE_MAX = MIB  # between a new file and a similar one
_SAMPLE_BYTES = 256
_SAMPLE_MARGIN_BYTES = 4 * KIB  # by which an edit may have moved the sample, in addition to the difference in size
_CANDIDATES = 3  # files of the nearest sizes in which the sample is sought
_WIDE_SEARCHES_MAX = 200  # new files of one pass that are also compared with files which stay


class _SyncedFile(NamedTuple):
    size: int
    key: str
    base: SyncBaseEntry


_File = TypeVar("_File", _SyncedFile, Step)


async def with_local_sources(seen: Observation, steps: list[Step]) -> list[Step]:
    """Give the transfers of new files a `source` or a `similar` file. The deletion of that file comes after them."""
    new = [step for step in steps if _is_new_transfer(step)]
    if not new:
        return steps
    leaving = {step.pair.key: step for step in steps if step.action in REMOVALS}
    synced = await asyncio.to_thread(_possible_sources, seen, new, leaving)
    if not synced:
        return steps
    changed = await _with_originals(seen, new, synced)
    large = [step for step in new if step.size >= DELTA_BYTES_MIN and step.pair.key not in changed]
    if large and await seen.cluster.uses_deltas():
        changed |= await _with_similar_files(seen, large, synced, leaving)
    for step in list(changed.values()):
        source_key = step.source.step.pair.key if step.source else step.similar
        if source_key in leaving and leaving[source_key].action is SyncAction.DELETE:
            changed[source_key] = leaving[source_key]._replace(wave=Wave.REMOVALS)
    return [changed.get(step.pair.key, step) for step in steps]


class SourceFilter:
    """Selects the packed new files to which `with_local_sources` may give a source (see `batches`)."""

    def __init__(self, seen: Observation, draft: Sequence[Step]) -> None:
        """Does blocking I/O."""
        self._synced_sizes = set(seen.base.sizes(SOURCE_BYTES_MIN))
        self._leaving = sorted((step for step in draft if step.action in REMOVALS), key=lambda step: step.size)
        self._wide_searches_left = _WIDE_SEARCHES_MAX if self._synced_sizes else 0

    def selects(self, step: Step) -> bool:
        """Return whether the file may get a source. Call this once for each file, in the order of their keys."""
        if step.action is SyncAction.RETRIEVE and step.size in self._synced_sizes:
            return True
        if step.size < DELTA_BYTES_MIN:
            return False
        if self._wide_searches_left:
            self._wide_searches_left -= 1
            return True
        return bool(_nearest_in_size(self._leaving, step.size))


def _is_new_transfer(step: Step) -> bool:
    """Return whether the step transfers a file that only one side has, and for which a source is worth seeking."""
    if step.action not in (SyncAction.STORE, SyncAction.RETRIEVE) or step.source is not None:
        return False
    is_on_one_side = step.pair.found is None or step.pair.entry is None
    return is_on_one_side and step.size >= SOURCE_BYTES_MIN and step.database is None


def _possible_sources(seen: Observation, new: Sequence[Step], leaving: dict[str, Step]) -> list[_SyncedFile]:
    """Return the synced files from which one of the `new` files may be built, sorted by size. Does blocking I/O."""
    new_keys = {step.pair.key for step in new}
    new_folders = {above for key in new_keys for above in folders_above(key)}
    files = []
    for key, base in seen.base.with_sizes(_wanted_sizes(seen, new, leaving.values())).items():
        # A file in the way of a new one is gone before the transfers.
        is_in_the_way = is_at_or_below(key, new_keys) or (key in new_folders and key in leaving)
        if stat.S_ISREG(base.mode) and not is_in_the_way:
            files.append(_SyncedFile(base.size, key, base))
    return sorted(files)


def _wanted_sizes(seen: Observation, new: Sequence[Step], leaving: Collection[Step]) -> set[int]:
    """Return the sizes that a source can have, so that most of the sync base need not be loaded. Does blocking I/O."""
    wanted = {step.size for step in new if step.action is SyncAction.RETRIEVE}
    large = [step for step in new if step.size >= DELTA_BYTES_MIN]
    if large:
        wanted.update(step.base.size for step in leaving if step.base is not None)
        synced_sizes = seen.base.sizes(SOURCE_BYTES_MIN)
        for step in large[:_WIDE_SEARCHES_MAX]:
            wanted.update(synced_sizes[_around(bisect_left(synced_sizes, step.size))])
    return {size for size in wanted if size >= SOURCE_BYTES_MIN}


async def _with_originals(seen: Observation, new: Sequence[Step], synced: Sequence[_SyncedFile]) -> dict[str, Step]:
    """Return the downloads that equal an unchanged local file, by key and with that file as their `source`."""
    sizes = {file.size for file in synced}
    downloads = [step for step in new if step.action is SyncAction.RETRIEVE and step.size in sizes]
    if not downloads:
        return {}
    entries = await seen.cluster.with_hashes([step.pair.entry for step in downloads if step.pair.entry])
    by_hash = {file.base.hash: file for file in synced if file.base.hash}

    def find_originals() -> dict[str, Step]:
        copies = {}
        for step, entry in zip(downloads, entries, strict=True):
            found = _unchanged_local_file(seen, by_hash[entry.hash]) if entry.hash in by_hash else None
            if found is not None:
                original = Step(Pair(found.key, found, None), SyncAction.KEEP, expects=found.facts)
                copies[step.pair.key] = step._replace(source=Source(original, entry.hash))
        return copies

    return await asyncio.to_thread(find_originals)


async def _with_similar_files(
    seen: Observation, large: Sequence[Step], synced: Sequence[_SyncedFile], leaving: Collection[str]
) -> dict[str, Step]:
    """Return those of the `large` transfers that resemble a synced file, by key and with that file as `similar`."""
    leaving_files = [file for file in synced if file.key in leaving]
    searched_widely = {step.pair.key for step in large[:_WIDE_SEARCHES_MAX]}
    deltas: dict[str, Step] = {}

    async def search(step: Step) -> None:
        candidates = _nearest_in_size(leaving_files, step.size)  # first, since the file may have been renamed
        if step.pair.key in searched_widely:
            candidates += [file for file in _nearest_in_size(synced, step.size) if file not in candidates]
        if not candidates:
            return
        with contextlib.suppress(*PER_FILE_ERRORS, OSError):
            sample = await _sample_from_middle(seen, step)
            for file in candidates:
                if sample in await _surroundings_of_sample(seen, step, file):
                    deltas[step.pair.key] = step._replace(similar=file.key)
                    return

    await run_concurrently(as_async(large), search)
    return deltas


def _nearest_in_size(files: Sequence[_File], size: int) -> list[_File]:
    """Return the few `files` whose sizes allow a delta, the nearest first. `files` must be sorted by size."""
    neighbours = files[_around(bisect_left(files, size, key=lambda file: file.size))]
    near = [file for file in neighbours if abs(file.size - size) <= SIZE_DIFFERENCE_MAX]
    near.sort(key=lambda file: abs(file.size - size))
    return near[:_CANDIDATES]


def _around(index: int) -> slice:
    return slice(max(0, index - _CANDIDATES), index + _CANDIDATES)


async def _sample_from_middle(seen: Observation, step: Step) -> bytes:
    _, found, entry = step.pair
    middle = step.size // 2
    if found is not None:
        return await asyncio.to_thread(_read, found.path, middle, _SAMPLE_BYTES)
    assert entry is not None
    return await seen.cluster.part(entry.key, entry.version, middle, _SAMPLE_BYTES)


async def _surroundings_of_sample(seen: Observation, step: Step, file: _SyncedFile) -> bytes:
    """Return the part of `file` to which an edit may have moved the middle of the new file, or b"" if it is gone."""
    reach = abs(file.size - step.size) + _SAMPLE_MARGIN_BYTES
    start = max(0, step.size // 2 - reach)
    length = 2 * reach
    local = await asyncio.to_thread(_unchanged_local_file, seen, file)
    if local is not None:
        return await asyncio.to_thread(_read, local.path, start, length)
    if step.action is SyncAction.STORE and file.base.version > 0:  # an upload needs the file only in the cluster
        return await seen.cluster.part(file.key, file.base.version, start, min(length, file.size - start))
    return b""


def _unchanged_local_file(seen: Observation, file: _SyncedFile) -> Found | None:
    """Return the local file if it looks as it did at the last sync. Does blocking I/O."""
    with contextlib.suppress(OSError):
        path = seen.disk_path(file.key)
        facts = disk.lstat(path)
        if file.base.probably_unchanged(SyncBaseEntry.of(file.key, 0, facts)):
            return Found(path, file.key, facts)
    return None


def _read(path: str, start: int, length: int) -> bytes:
    with disk.reader(path) as file:
        file.seek(start)
        return file.read(length)
