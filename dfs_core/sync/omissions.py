"""What a command leaves out of a directory, or stores in another form, although nothing has failed.

`store -r`, `sync`, their dry runs and `check` report this in the same words, and it does not affect their exit codes.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from typing import NamedTuple

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.sqlite_files import live_journals
from dfs_core.client.local_files.symlink_following import target_of
from dfs_core.client.routine_notes import Routine, Skipped, SpecialFileSkipped
from dfs_core.client.tree import Problem, SpecialFile
from dfs_core.util.format import counted


class Note(NamedTuple):
    """The arguments for a watcher's `noted`."""

    path: str
    text: str


def own_data_note(path: str) -> Note:
    return Note(path, Skipped(f"skipped because it belongs to dfs itself: {path}"))


def failures(problems: Iterable[Problem]) -> list[Problem]:
    """Return those of a walk's `problems` that mean missing data."""
    return [problem for problem in problems if not isinstance(problem, SpecialFile)]


def special_file_notes(problems: Iterable[Problem]) -> list[Note]:
    """Return a note for each of a walk's `problems` that is not among its `failures`."""
    special = [problem for problem in problems if isinstance(problem, SpecialFile)]
    return [Note(problem.name, SpecialFileSkipped(f"skipped {problem.text}")) for problem in special]


class CopiedLinks:
    """The symlinks that a walk has followed, which are stored as copies of their files."""

    def __init__(self) -> None:
        self._paths: list[str] = []
        self._incomplete: list[Note] = []

    def add(self, path: str) -> None:
        """Serves as `Walked.followed`. Does blocking I/O."""
        self._paths.append(path)
        with contextlib.suppress(OSError):  # the upload reports it
            target = target_of(path)
            with disk.confined_to("/"):
                if live_journals(target):
                    text = f"{path}: its copy may lack the newest commits of this database; store {target}"
                    self._incomplete.append(Note(path, text))

    def notes(self) -> list[Note]:
        if not self._paths:
            return []
        first = self._paths[0]
        if len(self._paths) == 1:
            what = f"the symlink {first} is stored as a copy of its file"
        else:
            what = f"{counted(len(self._paths), 'symlink')}, such as {first}, are stored as copies of their files"
        return [*self._incomplete, Note(first, Routine(f"{what}; '--links keep' stores symlinks as symlinks"))]
