"""Find the local files and stored versions that have the same content under different keys, in linear time."""

from __future__ import annotations

import stat
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence

from dfs_core.client.local_files.found_files import TIME_STEP_MAX_NS
from dfs_core.client.tree import Problem
from dfs_core.sync.content_comparison import hash_files, recorded_hash
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.steps import Step, StepTest
from dfs_core.sync.sync_reports import has_vanished

Hashed = list[tuple[Step, str]]


async def hash_lookalikes(seen: Observation, local: Sequence[Step], stored: Sequence[Step]) -> tuple[Hashed, Hashed]:
    """Return with their hashes the local files and the stored versions that have a lookalike on the other side.

    Lookalikes have the same size, and about the same mtime now or at the last sync. Empty files and files without a
    readable hash are left out. The steps of `stored` are returned with the hash in their versions too.
    """
    if not any(step.size for step in local) or not any(step.size for step in stored):
        return [], []
    local, stored = [*filter(has_lookalike_among(stored), local)], [*filter(has_lookalike_among(local), stored)]
    entries = await seen.cluster.with_hashes([one.pair.entry for one in stored if one.pair.entry])
    unknown = [one.pair.found for one in local if one.pair.found and not recorded_hash(one.pair, one.base)]
    problems: list[Problem] = []
    read = await hash_files(unknown, problems.append)
    seen.problems += filter(has_vanished, problems)  # the transfer of the file reports other errors
    return (
        [
            (step, content)
            for step in local
            if step.pair.found and (content := read.get(step.pair.found.path) or recorded_hash(step.pair, step.base))
        ],
        [
            (step._replace(pair=step.pair._replace(entry=entry)), entry.hash)
            for step, entry in zip(stored, entries, strict=True)
            if entry.hash
        ],
    )


def has_lookalike_among(others: Iterable[Step]) -> StepTest:
    """Return a test for the files that are not empty, and have the size and about the mtime of one of `others`."""
    known = {hash(signature) for other in others for signature in _signatures(other)}  # less memory than the tuples

    def has_lookalike(step: Step) -> bool:
        near = (hash((size, tick + offset)) for size, tick in _signatures(step) for offset in (-1, 0, 1))
        return bool(known and step.size) and not known.isdisjoint(near)

    return has_lookalike


def _signatures(step: Step) -> Iterator[tuple[int, int]]:
    (_, found, entry), size = step.pair, step.size
    if found is not None:
        yield size, found.facts.st_mtime_ns // TIME_STEP_MAX_NS
    if entry is not None:
        yield size, entry.mtime_ns // TIME_STEP_MAX_NS
    if step.base is not None:
        yield size, step.base.mtime_ns // TIME_STEP_MAX_NS
        yield size, step.base.last_stored_mtime_ns // TIME_STEP_MAX_NS


class ContentIndex:
    """The files of one side by content. Of several equal files, a renamed one probably has the same name or mtime."""

    def __init__(self) -> None:
        self._steps: defaultdict[tuple[object, ...], deque[Step]] = defaultdict(deque)
        self._taken: set[str] = set()

    def add(self, step: Step, content: str, mode: int = 0) -> None:
        """Add a file with the hash `content`. A nonzero `mode` restricts it to files with these permissions."""
        for traits in _traits(step, content):
            self._steps[*traits, 0 if stat.S_ISLNK(mode) else mode & 0o777].append(step)

    def take(self, step: Step, content: str, mode: int = 0) -> tuple[Step | None, bool]:
        """Return the best match for a file of the other side, and whether this is the first time that it is returned.

        A file is returned again only if no other has the content. Returns None if there is no match.
        """
        fallback = None
        for traits in _traits(step, content):
            for permissions in {0, mode & 0o777}:
                waiting = self._steps.get((*traits, permissions))
                while waiting and len(waiting) > 1 and waiting[0].pair.key in self._taken:
                    waiting.popleft()
                if waiting and waiting[0].pair.key not in self._taken:
                    self._taken.add(waiting[0].pair.key)
                    return waiting[0], True
                fallback = fallback or (waiting[0] if waiting else None)
        return fallback, False


def _traits(step: Step, content: str) -> list[tuple[object, ...]]:
    """Return the values by which a file is looked up, the most specific first."""
    key, found, entry = step.pair
    if found is not None:
        mode, mtime_ns = found.facts.st_mode, found.facts.st_mtime_ns
    else:
        assert entry is not None
        mode, mtime_ns = entry.mode, entry.mtime_ns
    same, name = (content, stat.S_ISLNK(mode)), key.rpartition("/")[2]
    return [(*same, name, mtime_ns), (*same, name), (*same, mtime_ns), same]
