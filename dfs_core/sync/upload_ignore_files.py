"""Keep an upload from trusting an ignore file that an editor is still saving (see `plan.ignore_file_saves`).

An upload has no plan that it could discard, because it stores files while it walks. It therefore waits for the ignore
files of the sync base before the walk, and leaves out the directory of one that changes afterwards.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Mapping

from dfs_core.client.filename_key_mapping import folders_above
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.tree import Problem, Root
from dfs_core.errors import FileUnusable
from dfs_core.sync.excluded_paths import path_of
from dfs_core.sync.observe.local_tree import file_stamp
from dfs_core.sync.plan.ignore_file_saves import STILL_CHANGING, age_s, rest_s
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry

WAITS_MAX = 3


class RestedIgnoreFiles:
    """The ignore files that the sync base of `root` has as `rows`, by key, during one upload."""

    def __init__(self, root: Root, rows: Mapping[str, SyncBaseEntry]) -> None:
        self._root, self._rows = root, rows
        self._stamps: dict[str, tuple[int, ...]] = {}  # by key, of those that have rested

    async def wait(self) -> None:
        """Wait until the changed ignore files have rested, but not for one that keeps changing."""
        for _ in range(WAITS_MAX):
            stamps, wait_s = await asyncio.to_thread(self._examine)
            await asyncio.sleep(wait_s)
            later = (await asyncio.to_thread(self._examine))[0] if wait_s else stamps
            self._stamps = {key: stamp for key, stamp in stamps.items() if later[key] == stamp}
            if later == stamps:
                return

    def _examine(self) -> tuple[dict[str, tuple[int, ...]], float]:
        """Return the stamp of each ignore file, and the seconds until all have rested. Does blocking I/O."""
        stamps, wait_s = {}, 0.0
        with disk.confined_to(self._root.path):
            for key, row in self._rows.items():
                path = path_of(self._root, key)
                stamp = stamps[key] = file_stamp(path)
                if stamp[:2] != (row.size, row.mtime_ns):
                    wait_s = max(wait_s, rest_s(stamp) - age_s(stamp, path.rpartition("/")[0]))
        return stamps, wait_s

    def filter(self, files: Iterable[Found | Problem]) -> Iterator[Found | Problem]:
        """Yield the `files` of a walk, except below an ignore file that has changed since `wait`. Does blocking I/O.

        The walk has read the rules of a directory before it yields a file of it, so one look at that moment is enough.
        """
        unchecked = {key.rpartition("/")[0]: key for key in self._rows}
        held: set[str] = set()
        last_folder, is_held = "", False
        for one in files:
            if isinstance(one, Found) and (folder := one.key.rpartition("/")[0]) != last_folder:
                above = list(folders_above(one.key))
                for each in unchecked.keys() & above:
                    path = path_of(self._root, key := unchecked.pop(each))
                    if file_stamp(path) != self._stamps.get(key):
                        held.add(each)
                        yield Problem(path, FileUnusable(path, STILL_CHANGING), key)
                last_folder, is_held = folder, not held.isdisjoint(above)
            if not (is_held and isinstance(one, Found)):
                yield one
