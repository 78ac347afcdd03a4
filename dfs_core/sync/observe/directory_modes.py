"""Tell a change of a directory's permissions from permissions that no user chose, such as those from a umask.

A directory with the permissions 755 and with files in it has no folder entry in the cluster, and no entry in the sync
base. If such a directory has other permissions on this disk when it is created by a download or is first compared, the
sync base records them (`SyncBaseEntry.of_directory`), and they stay on this machine.
"""

from __future__ import annotations

import asyncio
import contextlib
import stat
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from dfs_core.client.filename_key_mapping import folder_key, is_folder_key
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.tree import FOLDER_MODE, needs_entry
from dfs_core.sync.attribute_merge import with_mode
from dfs_core.sync.comparison_policy import Direction
from dfs_core.sync.content_comparison import Compared
from dfs_core.sync.observe.readers import BaseReader, ClusterReader, disk
from dfs_core.sync.observe.tree_overlap import Overlap
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry

_USUAL = stat.S_IFDIR | FOLDER_MODE


def needs_step(directory: Found, base: SyncBaseEntry | None) -> bool:
    """Return whether a sync must decide about a directory that has no folder entry. Does blocking I/O."""
    if base is None:
        return needs_entry(directory)
    is_unchanged = base.mode == directory.facts.st_mode and base.stored_mode == _USUAL and not base.version
    return not is_unchanged or needs_entry(with_mode(directory, _USUAL))


class DirectoryModes:
    """Supplies the base of the directories that have no entry in the sync base, for one sync pass."""

    def __init__(self, cluster: ClusterReader, sync_base: BaseReader, direction: Direction) -> None:
        self._cluster, self._sync_base, self._direction = cluster, sync_base, direction
        self.adopted: dict[str, SyncBaseEntry] = {}  # new entries for the sync base

    async def with_implied_entries(self, files: Sequence[Compared], overlap: Overlap) -> list[Compared]:
        """Return `files` with a base for each directory that was synced with the permissions 755.

        A directory is left out, and added to `adopted`, if only its permissions differ and no user has changed them.
        """
        result: list[Compared] = []
        for pair, recorded in files:
            (key, found, entry), base = pair, recorded
            if found is not None and is_folder_key(key) and (base is None or (entry is None and base.version <= 0)):
                folder, mode = key.rpartition("/")[0], found.facts.st_mode
                was_synced = base is not None or await asyncio.to_thread(self._sync_base.has_files_below, folder)
                if entry is not None:
                    base = SyncBaseEntry.of_directory(mode) if was_synced and mode == _USUAL else None
                elif mode == _USUAL or (not was_synced and await self._came_from_elsewhere(folder, overlap)):
                    if not await asyncio.to_thread(needs_entry, with_mode(found, _USUAL)):
                        self.adopted[key] = SyncBaseEntry.of_directory(mode)
                        continue
                    if mode != _USUAL:  # it is empty, so it gets a folder entry, with the usual permissions
                        base = self.adopted[key] = SyncBaseEntry.of_directory(mode)
            result.append((pair, base))
        return result

    def follow_renames(self, folders: Mapping[str, str], new: Mapping[str, Found]) -> dict[str, SyncBaseEntry]:
        """Keep the permissions of renamed directories on this machine, if they were kept there under the old name.

        `folders` maps old key prefixes to new ones, and `new` has the directories that would get a folder entry, by its
        key. Returns the entries for the sync base of those that need none. Does blocking I/O.
        """
        entries = {}
        for old, key in ((folder_key(old), folder_key(renamed)) for old, renamed in folders.items()):
            if key in new and (base := self._sync_base.below(old).finish().get(old)) and not needs_step(new[key], base):
                entries[key] = base
        return entries

    async def _came_from_elsewhere(self, folder: str, overlap: Overlap) -> bool:
        """Return whether a two-way sync finds that the cluster has files in a folder that it has not synced before."""
        if self._direction is not Direction.BOTH:
            return False
        # A partial comparison may not have listed the folder.
        return overlap.has_keys_below(folder) or await self._cluster.has_prefix(f"{folder}/")


def created_directories(
    sync_base: BaseReader, root_key: str, files: Iterable[tuple[str, Path]]
) -> dict[str, SyncBaseEntry]:
    """Return base entries for the new directories above downloaded files that did not get the permissions 755.

    `files` has the key and path of each file. Call this before their own entries are saved. Does blocking I/O.
    """
    entries, seen = {}, set[str]()
    for key, path in files:
        folder = key.rpartition("/")[0]
        above = path if is_folder_key(key) else None
        while folder not in seen and len(folder) >= len(root_key):
            seen.add(folder)
            above, name = above or path.parent, folder_key(folder)
            with contextlib.suppress(OSError):
                mode = disk.lstat(above).st_mode
                if mode != _USUAL and not sync_base.has_files_below(folder) and not sync_base.below(name).finish():
                    entries[name] = SyncBaseEntry.of_directory(mode)
            folder, above = folder.rpartition("/")[0], above.parent
    return entries
