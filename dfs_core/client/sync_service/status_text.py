"""What people are told of a synchronised folder, and what they can do: for the command line and the dashboard."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from dfs_core.client.filenames import original_name
from dfs_core.client.sync_service.config import SyncedFolder
from dfs_core.client.sync_service.state import FolderState
from dfs_core.util.format import counted, format_size, shell_word

STOPPED = "nothing runs that keeps the folders the same: 'dfs-core folder resume' starts it"
_NAMED = 3
_WORDS = {
    "starting": "is being compared",
    "waits": "waits for your answer",
    "trouble": "not now; tried again by itself",
    "paused": "paused",
    "stopped": "not kept the same",
}


def summary(state: FolderState) -> str:
    """How the folder is, in a few words."""
    if state.state == "working" and not state.pending_files:
        return _WORDS["starting"]
    if state.state == "working":
        return f"{counted(state.pending_files, 'file')} left, {format_size(state.pending_bytes)}"
    if state.state != "same":
        return _WORDS[state.state]
    but = [counted(len(state.problems), "file")] * bool(state.problems)
    but += [counted(len(state.conflicts), "conflict")] * bool(state.conflicts)
    return f"the same, but for {' and '.join(but)}" if but else "the same"


def details(folder: SyncedFolder, state: FolderState) -> Iterator[str]:
    """What is wrong, and what to type."""
    word = shell_word(folder.key)  # it is shorter than the path
    if state.state in ("stopped", "paused"):
        return
    for question in state.questions:
        yield f"{question.path}: {question.text}"
    if state.questions:
        wishes = " and ".join(question.wish for question in state.questions if question.wish)
        if wishes:
            yield f"to {wishes}: 'dfs-core folder resume {word} --delete'"
        if folder.direction == "down" and wishes:
            yield f"to bring them back to the store: 'dfs-core restore -r {shell_word(folder.key)}'"
        else:
            yield f"to bring the files back: 'dfs-core folder resume {word} --bring-back'"
    yield from filter(None, (state.problem, *state.notes))
    yield from state.problems[:_NAMED]
    if len(state.problems) > _NAMED:
        yield f"and {len(state.problems) - _NAMED:,} more files; 'dfs-core folder list --json' names them"
    for copy in state.conflicts[:_NAMED]:
        path = Path(copy)
        yield f"two versions: {original_name(path.name)} and {path.name} in {path.parent}"
    if state.conflicts:
        yield "keep one under the first name and delete the other; 'dfs-tui' shows both side by side"
