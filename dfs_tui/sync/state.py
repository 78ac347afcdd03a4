"""The status of this machine's synced folders, and the list of issues shown for each."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Literal, NamedTuple

from dfs_core.client.filename_key_mapping import original_name
from dfs_core.sync.service.config import SyncedFolder
from dfs_core.sync.service.state import FolderState, Question
from dfs_tui.sync.advice import is_left_behind, with_keys
from dfs_tui.widgets import format as fmt

Kind = Literal["question", "conflict", "kept copy", "problem", "pending", "left out", "recent"]


class FolderWithState(NamedTuple):
    """A synced folder's configuration together with its current status."""

    folder: SyncedFolder
    state: FolderState


class FolderChoices(NamedTuple):
    """A directory to sync as the user has typed it, its folder in the cluster ("" for its name), and its options."""

    path: str
    key: str = ""
    excludes: tuple[str, ...] = ()
    limit_rate: int | None = None


class FolderIssue(NamedTuple):
    """One row in a folder's detail table: a question, a conflict, a problem, an omission or a change.

    `what` is a short label; for a change, it is the action as `dfs-core sync` names it. `path` is the path of the
    conflict copy or of the kept copy of an ignore file. For a pending upload, `at_ms` is the time of the stored copy.
    """

    kind: Kind
    what: str
    text: str
    at_ms: int = 0
    path: str = ""

    @property
    def id(self) -> str:
        return f"{self.kind} {self.what} {self.at_ms} {self.path or self.text}"


def issues_of(one: FolderWithState) -> Iterator[FolderIssue]:
    """Yield a folder's detail rows: first those that need attention, then pending changes, then recent changes."""
    state = one.state
    for question in state.questions:
        yield FolderIssue("question", "question", f"{question.path}: {with_keys(question.text)}")
    if is_left_behind(state.problem):
        yield FolderIssue("problem", "problem", "it belongs to an earlier cluster; enter offers to take it along")
    elif state.problem:
        yield FolderIssue("problem", "problem", state.problem)
    for copy, note in state.kept_copies.items():
        yield FolderIssue("kept copy", "excluded", f"{note}; enter offers that", path=copy)
    for note in state.notes:
        if note not in state.kept_copies.values():
            yield FolderIssue("problem", "note", with_keys(note))
    for copy in state.conflicts:
        path = Path(copy)
        original = path.with_name(original_name(path.name) or path.name)
        shown = original.relative_to(one.folder.path) if original.is_relative_to(one.folder.path) else original
        yield FolderIssue("conflict", "2 versions", str(shown), path=copy)
    for text in state.problems:
        yield FolderIssue("problem", "problem", with_keys(text))
    for left in state.pending:
        size = f" ({fmt.size(left.size)})" if left.size else ""
        yield FolderIssue("pending", left.act, left.name + size, at_ms=left.stored_ms)
    for text in state.left_out:
        yield FolderIssue("left out", "left out", text)
    for done in state.recent:
        yield FolderIssue("recent", done.act, done.name, at_ms=done.at_ms)


def attention_count(one: FolderWithState) -> int:
    """Return how much a folder adds to the mark of the tab: its decisions, or 1 if it is not being synced at all."""
    state = one.state
    has_stopped = state.state == "stopped" or (state.state == "trouble" and bool(state.problem))
    return len(state.conflicts) + len(state.questions) or int(has_stopped)


def describe_deletions(questions: tuple[Question, ...]) -> str:
    """Describe what would happen if the user confirmed the mass deletions in `questions`.

    Returns "" if none of them can be confirmed.
    """
    return " and ".join(question.wish for question in questions if question.wish)
