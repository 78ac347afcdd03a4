"""The user's choices for an upload, and the roots that they give to the client.

A plan has no list of files. The client walks the directories, as it does for `put -r`.
"""

from __future__ import annotations

import posixpath
from collections.abc import Sequence
from enum import StrEnum
from typing import TYPE_CHECKING

import msgspec

from dfs_core.client import FileUnusable, InvalidInput
from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.client.filename_key_mapping import check_key, folders_above
from dfs_tui.widgets import format as fmt

if TYPE_CHECKING:
    from dfs_core.client import Problem, Root

NO_EXCLUDES = Excluded()  # no exclude rules


class PlannedFile(msgspec.Struct, frozen=True):
    """A local file to upload, and the key to store it under."""

    path: str
    key: str
    size_bytes: int


class SkippedPath(msgspec.Struct, frozen=True):
    """A local path that will not be uploaded, and the reason.

    If it should be uploaded but could not be read, it is `unread`, and the upload fails.
    """

    path: str
    why: str
    unread: bool = False


class Conflict(StrEnum):
    """The policy for keys that already exist. With SAME, only files whose content differs get a new version."""

    SAME = "skip same"
    VERSION = "new version"
    RENAME = "rename"


class PlannedUpload(msgspec.Struct, frozen=True):
    """What the user has chosen to upload, with the totals of its last `Preview`.

    The records of unfinished jobs contain plans, so the fields keep the names that they have had in a release.
    """

    roots: tuple[str, ...]  # absolute paths
    typed: str = ""  # the destination; it ends in a slash unless it is the key of a single file
    name: str = ""  # of the transfer
    keys: frozenset[str] = frozenset()  # of the roots; that of a directory ends in a slash
    file_count: int = 0
    size_bytes: int = 0
    existing: int = 0  # how many of the files have a key already
    skipped: tuple[SkippedPath, ...] = ()
    conflict: Conflict = Conflict.SAME
    keeps_existing: bool = False  # no key of the cluster may be replaced
    renamed: tuple[PlannedFile, ...] = ()  # files whose new key is decided already
    left_out: frozenset[str] = frozenset()  # the paths of the files that the user has deselected
    limited_to: frozenset[str] | None = None  # the only files and directories to store, if `left_out` is not known
    picked: dict[str, frozenset[str]] = {}  # the only names to store in each directory that has a deselected file
    counted: bytes = b""  # the paths of the preview's files, each followed by NUL; not recorded

    @property
    def single_key(self) -> str:
        """The key of the only root if that is a file, and otherwise ""."""
        return self.name if self.keys == {self.name} and not self.name.endswith("/") else ""

    def wants(self, path: str) -> bool:
        """Return whether the user has chosen the file `path`."""
        directory, _, name = path.rpartition("/")
        if directory in self.picked:
            return name in self.picked[directory]
        if self.limited_to is None:
            return path not in self.left_out
        return not self.limited_to.isdisjoint((path, *folders_above(path)))


def local_roots(paths: Sequence[str]) -> tuple[list[Root], list[Problem]]:
    """Return the `paths` that can be uploaded, under their own names, and the others' problems. Does blocking I/O."""
    from dfs_core.client import Problem, root_of  # imported here for a faster start

    roots, problems = [], []
    for path in paths:
        try:
            roots.append(root_of(path, recursive=True))
        except FileUnusable as error:
            problems.append(Problem(path, error))
        except (InvalidInput, ValueError):  # the root directory, or a character that no path can have
            problems.append(Problem(path, FileUnusable(path, "has no name that can be stored")))
    return roots, problems


def reason_of(problem: Problem) -> str:
    """Return the error message of `problem` without its path."""
    error = problem.error
    return error.reason if isinstance(error, FileUnusable) and error.path == problem.name else str(error)


def placed(roots: Sequence[Root], typed: str, *, is_single: bool) -> list[Root]:
    """Return `roots` with their keys at the destination `typed`. Raises InvalidInput if a key is invalid or repeated.

    `typed` is the key if the upload `is_single`, unless it ends in a slash. Otherwise it is the folder for all roots.
    """
    from dfs_core.client.tree import check_distinct  # imported here for a faster start

    where = typed.strip().lstrip("/")
    folder = where.rstrip("/")
    if is_single and where and where == folder:
        moved = [root._replace(key=where) for root in roots]
    else:
        moved = [root._replace(key=posixpath.join(folder, root.key)) for root in roots]
    for root in moved:
        check_key(root.key)
    try:
        check_distinct(moved)
    except InvalidInput:
        keys = [root.key for root in moved]
        twice = max(keys, key=keys.count)
        raise InvalidInput(f"two paths would be stored as {twice}: store them one by one") from None
    return moved


def transfer_name(keys: Sequence[str]) -> str:
    """Return the name of a transfer: its only key, its common folder, or else the first names, folders first."""
    if len(keys) == 1:
        return keys[0]
    if shared := posixpath.commonpath(keys) if keys else "":
        return f"{shared}/"
    names = sorted(keys, key=lambda name: not name.endswith("/"))
    more = f" and {fmt.count(len(names) - 2)} more" if len(names) > 2 else ""
    return ", ".join(names[:2]) + more
