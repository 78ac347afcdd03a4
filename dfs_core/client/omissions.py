"""What a command leaves out of a directory, or stores in another form, although nothing has failed.

`store -r`, `sync`, their dry runs and `check` report this in the same words, and it does not affect their exit codes.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from dfs_core.client.tree import Problem, SpecialFile
from dfs_core.util.format import counted


class Note(NamedTuple):
    """The arguments for a watcher's `noted`."""

    path: str
    text: str


def own_data_note(path: str) -> Note:
    return Note(path, f"skipped because it belongs to dfs itself: {path}")


def failures(problems: Iterable[Problem]) -> list[Problem]:
    """Return those of a walk's `problems` that mean missing data."""
    return [problem for problem in problems if not isinstance(problem, SpecialFile)]


def special_file_notes(problems: Iterable[Problem]) -> list[Note]:
    """Return a note for each of a walk's `problems` that is not among its `failures`."""
    return [Note(problem.name, f"skipped {problem.text}") for problem in problems if isinstance(problem, SpecialFile)]


def copied_links_notes(paths: list[str]) -> list[Note]:
    """Return one note for all these followed symlinks, if there are any."""
    if not paths:
        return []
    if len(paths) == 1:
        what = f"the symlink {paths[0]} is stored as a copy of its file"
    else:
        what = f"{counted(len(paths), 'symlink')}, such as {paths[0]}, are stored as copies of their files"
    return [Note(paths[0], f"{what}; '--links keep' stores symlinks as symlinks")]
