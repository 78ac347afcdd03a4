"""The folders to which an operator is limited, and which paths lie in them.

A node finds a key by any of its Unicode normal forms, so paths are compared in NFC. `server/folder_limits/` enforces a
limit.
"""

from __future__ import annotations

from collections.abc import Iterable

from dfs_core.errors import InvalidInput, NotAllowed
from dfs_core.model.ids import check_key, is_hidden, normal_forms, to_nfc
from dfs_core.problems.advice import Explanation
from dfs_core.problems.name_lists import some_names

FOLDERS_MAX = 100
# Replies to a limited operator have this in place of a path outside its folders. It is no valid key.
ELSEWHERE = "(another folder)/"
OTHER_FOLDER = ELSEWHERE.removesuffix("/")  # the same for a folder


class FolderLimit:
    """The folders of one operator. They have no trailing slash, and none is inside another."""

    def __init__(self, folders: Iterable[str]) -> None:
        outermost: dict[str, str] = {}
        for folder in sorted(folders, key=_as_prefix):
            if not _as_prefix(folder).startswith(tuple(outermost)):
                outermost[_as_prefix(folder)] = folder
        self.folders = list(outermost.values())
        self._prefixes = tuple(outermost)

    def contains(self, path: str) -> bool:
        """Return whether `path`, and every key that begins with it, is inside one of the folders."""
        return to_nfc(path).startswith(self._prefixes)

    def covers(self, folder: str) -> bool:
        """Return whether `folder` is one of the folders, or inside one. It may end with a slash."""
        return _as_prefix(folder).startswith(self._prefixes)

    def leads_to(self, folder: str) -> bool:
        """Return whether `folder` is one of the folders, or above one. It may end with a slash, or be empty."""
        return any(prefix.startswith(_as_prefix(folder)) for prefix in self._prefixes)

    def overlaps(self, folder: str) -> bool:
        """Return whether `folder` and the folders can have a key in common."""
        return self.covers(folder) or self.leads_to(folder)

    def beginning_with(self, prefix: str) -> list[str]:
        """Return those of the folders whose keys all begin with `prefix`, each with a trailing slash."""
        return [f"{folder}/" for folder in self.folders if _as_prefix(folder).startswith(to_nfc(prefix))]

    def spellings(self) -> list[str]:
        """Return the prefixes with which a search finds the keys in the folders, in any normal form."""
        return [spelling for folder in self.folders for spelling in normal_forms(f"{folder}/")]

    def masked(self, path: str) -> str:
        """Return `path`, or ELSEWHERE if it is outside the folders. An empty path stays empty."""
        return path if not path or self.contains(path) else ELSEWHERE

    def refusal(self, what: str) -> NotAllowed:
        """Return the error for a request that the limit forbids. `what` completes "and may not"."""
        names = some_names(f"{folder}/" for folder in self.folders) or "its folders"
        return NotAllowed(Explanation(f"this operator is limited to {names}, and may not {what}"))

    def path_refusal(self, path: str) -> NotAllowed:
        """Return the error for a request that names `path`, which is outside the folders."""
        problem = self.refusal(f"use {path!r}" if path else "use the whole cluster").problem
        return NotAllowed(Explanation(problem, "name a path there, or ask the cluster's owner to add a folder", ": "))


def _as_prefix(folder: str) -> str:
    return to_nfc(f"{folder.removesuffix('/')}/") if folder else ""


def checked_folders(folders: Iterable[str]) -> list[str]:
    """Return the folders that a user has named, in the form of `FolderLimit.folders`.

    Raises InvalidInput if one is no valid folder, or if there are too many.
    """
    names = [folder.rstrip("/") for folder in folders]
    if len(names) > FOLDERS_MAX:
        raise InvalidInput(f"an operator can be limited to at most {FOLDERS_MAX} folders")
    for name in names:
        if not name:
            raise InvalidInput("a folder needs a name; an operator without a limit may use all folders")
        if is_hidden(f"{check_key(name)}/"):
            raise InvalidInput(f"the folder {name!r} belongs to dfs itself")
    return FolderLimit(names).folders
