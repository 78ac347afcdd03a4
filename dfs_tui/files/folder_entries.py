"""The folders that have a folder entry in the cluster, so that the Files view can list those without any file."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from dfs_core.client import KeyEntry
from dfs_core.client.filename_key_mapping import FOLDER_PART, is_folder_key
from dfs_tui.cluster.events import FolderListed, KeyEvent, KeyRemoved, KeysListed, KeysRestarted, KeyStored
from dfs_tui.files.key_index import end_of, row_in


class FolderEntries:
    """The folder entries of a listing. Every folder is named by its path with a trailing slash."""

    def __init__(self) -> None:
        self.changes = 0
        self._folders: set[str] = set()
        self._versions: dict[str, int] = {}  # while a listing runs: the newest version seen of each entry
        self._is_listing = True
        self._sorted: list[str] | None = None

    def extract(self, event: KeyEvent) -> KeyEvent | None:
        """Apply the folder entries in `event`, and return the event without them, or None if nothing is left."""
        match event:
            case KeysRestarted():
                self._is_listing, self._versions = True, {}
            case KeysListed():
                files = self._extract_entries(event.entries)
                if event.complete and self._is_listing:
                    self._finish_listing()
                return replace(event, entries=files)
            case FolderListed():
                return replace(event, entries=self._extract_entries(event.entries))
            case KeyStored(entry=entry) if is_folder_key(entry.key):
                self._set(entry.key, entry.version, exists=True)
                return None
            case KeyRemoved() if is_folder_key(event.key):
                self._set(event.key, event.version, exists=False)
                return None
        return event

    def _extract_entries(self, entries: Iterable[KeyEntry]) -> tuple[KeyEntry, ...]:
        files: list[KeyEntry] = []
        for entry in entries:
            if entry.key.endswith(FOLDER_PART) and is_folder_key(entry.key):
                self._set(entry.key, entry.version, exists=True)
            else:
                files.append(entry)
        return tuple(files)

    def _finish_listing(self) -> None:
        for folder in self._folders - self._versions.keys():
            self._set(folder + FOLDER_PART, 0, exists=False)
        self._is_listing, self._versions = False, {}

    def _set(self, key: str, version: int, *, exists: bool) -> None:
        """Record a version of the folder entry `key`."""
        folder = key.removesuffix(FOLDER_PART)
        if self._is_listing:
            if version < self._versions.get(folder, 0):  # the page was read before a change that has arrived already
                return
            self._versions[folder] = version
        if (folder in self._folders) != exists:
            self._folders ^= {folder}
            self._sorted = None
            self.changes += 1

    @property
    def _paths(self) -> list[str]:
        if self._sorted is None:
            self._sorted = sorted(self._folders)
        return self._sorted

    def __contains__(self, folder: str) -> bool:
        """Return whether `folder`, or any folder below it, has a folder entry."""
        at = bisect_left(self._paths, folder)
        return at < len(self._paths) and self._paths[at].startswith(folder)

    def below(self, folder: str) -> list[str]:
        """Return the folders at or below `folder` that have a folder entry."""
        return self._paths[bisect_left(self._paths, folder) : bisect_left(self._paths, end_of(folder))]

    def subfolders(self, folder: str) -> Iterator[str]:
        """Yield each folder directly in `folder` that exists because of a folder entry."""
        paths = self._paths
        at = bisect_left(paths, f"{folder}\0")
        while at < len(paths) and paths[at].startswith(folder):
            child = row_in(folder, paths[at])
            yield child
            at = bisect_left(paths, end_of(child))
