"""What is known of the synchronised folders of this machine, and what there is to say about one."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Literal, NamedTuple

from dfs_core.client.filenames import original_name
from dfs_core.client.sync_service.config import SyncedFolder
from dfs_core.client.sync_service.state import FolderState, Question

Kind = Literal["question", "conflict", "problem", "pending", "recent"]


class Synced(NamedTuple):
    """A folder with its state."""

    folder: SyncedFolder
    state: FolderState


class FolderIssue(NamedTuple):
    """Something about a folder, with a row of its own. `what`: as in `sync`; `path`: of a conflict copy."""

    kind: Kind
    what: str
    text: str
    size: int = -1
    at_ms: int = 0
    path: str = ""

    @property
    def id(self) -> str:
        return f"{self.kind} {self.what} {self.at_ms} {self.path or self.text}"


def matters(one: Synced) -> Iterator[FolderIssue]:
    """What needs somebody comes first, then what is under way, then what was done."""
    state = one.state
    for question in state.questions:
        yield FolderIssue("question", "asks", f"{question.path}: {question.text}")
    if state.problem:
        yield FolderIssue("problem", "not now", state.problem)
    for note in state.notes:
        yield FolderIssue("problem", "note", note)
    for copy in state.conflicts:
        path = Path(copy)
        place = path.with_name(original_name(path.name) or path.name)
        shown = place.relative_to(one.folder.path) if place.is_relative_to(one.folder.path) else place
        yield FolderIssue("conflict", "2 versions", str(shown), path=copy)
    for text in state.problems:
        yield FolderIssue("problem", "not now", text)
    for left in state.pending:
        yield FolderIssue("pending", left.act, left.name, left.size)
    for done in state.recent:
        yield FolderIssue("recent", done.act, done.name, at_ms=done.at_ms)


def wishes(questions: tuple[Question, ...]) -> str:
    """What deleting everywhere would do; empty: it is no possible answer."""
    return " and ".join(question.wish for question in questions if question.wish)
