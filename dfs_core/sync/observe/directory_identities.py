"""Tell a directory from another one that has taken its name, by its inode number and its birth time."""

from __future__ import annotations

import contextlib
from collections.abc import Container, Iterable
from pathlib import Path

from dfs_core.client.filename_key_mapping import folder_key, is_folder_key
from dfs_core.client.local_files.found_files import Found
from dfs_core.disk.birth_time import birth_time_ns
from dfs_core.sync.observe.readers import BaseReader, disk


class DirectoryIdentities:
    """The directories of one comparison, by the keys of their folder entries as the disk spells them.

    The methods do blocking I/O.
    """

    def __init__(self, sync_base: BaseReader) -> None:
        self._sync_base = sync_base
        self._unseen: dict[str, str] = {}  # what the sync base has, until the comparison finds the directory
        self._without_inodes: Container[int] = ()
        self.replaced: set[str] = set()
        self.changed: dict[str, str] = {}  # the identities that the sync base lacks

    def begin(self, key: str, without_inodes: Container[int]) -> None:
        """Prepare for the comparison of `key`. The devices `without_inodes` invent new numbers at each mount."""
        self._unseen |= self._sync_base.directory_identities(key)
        self._without_inodes = without_inodes

    def add(self, directory: Found) -> None:
        before, now = self._unseen.pop(directory.key, None), self._identity(directory)
        if now != before:
            self.changed[directory.key] = now
            if before is not None:
                self.replaced.add(directory.key)

    def obsolete(self) -> list[str]:
        """Return the directories that are gone from the disk, and whose files are gone from the cluster too."""
        return [key for key in self._unseen if not self._sync_base.has(key.rpartition("/")[0], or_below=True)]

    def above(self, root_key: str, downloads: Iterable[tuple[str, Path]]) -> dict[str, str]:
        """Return the identities of the directories that contain `downloads`, which are keys with their paths."""
        identities: dict[str, str] = {}
        for key, path in downloads:
            folder, directory = key.rpartition("/")[0], path if is_folder_key(key) else path.parent
            with contextlib.suppress(OSError):
                while len(folder) >= len(root_key) and (name := folder_key(folder)) not in identities:
                    if not disk.is_link(directory):
                        identities[name] = self._identity(Found(str(directory), name, disk.lstat(directory)))
                    folder, directory = folder.rpartition("/")[0], directory.parent
        return identities

    def _identity(self, directory: Found) -> str:
        inode = 0 if directory.facts.st_dev in self._without_inodes else directory.facts.st_ino
        return f"{inode} {birth_time_ns(Path(directory.path))}"
