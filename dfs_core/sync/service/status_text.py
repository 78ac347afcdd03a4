"""Describe the status of a synced folder and what the user can do about it, for the command line and the dashboard."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from dfs_core.client.filename_key_mapping import original_name
from dfs_core.client.local_files import sqlite_files as sqlite
from dfs_core.encoding.synced_folder_messages import RememberedFolder
from dfs_core.sync.service.config import SyncedFolder, now_ms
from dfs_core.sync.service.state import FolderState, Question
from dfs_core.util.format import counted, format_duration, format_size, format_wall, shell_word

STOPPED = "the sync service is not running: 'dfs-core folder resume' starts it"
UNDO_EFFECT = "get the cluster's versions back, and delete again any deleted files that have returned"
DELETE_RETURNED = "delete these files on this machine; the cluster's history keeps their content"
_NAMES_SHOWN = 3
_IN_SYNC_TEXTS = {"up": "everything is uploaded", "down": "everything is downloaded"}
_STATE_TEXTS = {
    "starting": "comparing",
    "waits": "needs your confirmation",
    "trouble": "error; will retry",
    "paused": "paused",
    "stopped": "not being synced",
}


def new_name(questions: Sequence[Question]) -> str:
    """Return the name to which the folder was renamed in the cluster, if `questions` are about that, or else ""."""
    return next((question.renamed_to for question in questions if question.renamed_to), "")


def summary(state: FolderState, direction: str = "both") -> str:
    """Return the status of a synced folder in a few words, such as "3 files left, 2.00 MiB".

    `direction` is that of the folder. With only one direction, the destination may have more files than the source.
    """
    if state.state == "working" and not state.pending_files:
        return _STATE_TEXTS["starting"]
    if state.state == "working":
        return f"{counted(state.pending_files, 'file')} left, {format_size(state.pending_bytes)}"
    if state.state == "trouble" and state.problems and not state.problem:
        return f"{counted(state.failed_files, 'file')} not synced; will retry"
    if state.state == "waits" and (target := new_name(state.questions)):
        return f"renamed to {target}/"
    if state.state != "same":
        return _STATE_TEXTS[state.state]
    when = " at the last check" if state.unwatched else ""
    conflicts = f", except {counted(len(state.conflicts), 'conflict')}" if state.conflicts else ""
    left_out = f"; {state.left_out_files:,} left out" if state.left_out_files else ""
    if when or conflicts or left_out:
        return f"in sync{when}{conflicts}{left_out}"
    return _IN_SYNC_TEXTS.get(direction, "both sides are the same")


def details(folder: SyncedFolder, state: FolderState) -> Iterator[str]:
    """Yield lines that describe a folder's questions, errors, outdated files and conflicts, and what to do."""
    argument = shell_word(folder.key)  # the key is shorter to type than the path
    if state.state in ("stopped", "paused"):
        return
    for question in state.questions:
        yield f"{question.path}: {question.text}"
    if state.questions:
        effects = " and ".join(question.wish for question in state.questions if question.wish)
        if effects:
            yield f"to {effects}: 'dfs-core folder resume {argument} --accept'"
        if new_name(state.questions):
            yield f"to {effect_of_staying(folder)}: 'dfs-core folder resume {argument} --undo'"
            if deletes_here(folder):
                yield f"to stay, and delete the files here: 'dfs-core folder resume {argument} --delete'"
        elif any(question.merges for question in state.questions):
            yield f"to keep them apart: 'dfs-core folder remove {argument}', and add it with another KEY"
        elif any(question.returned for question in state.questions):
            yield f"to {DELETE_RETURNED}: 'dfs-core folder resume {argument} --undo'"
        elif not any(question.deletes for question in state.questions):
            yield "or mount the right disk; syncing then continues by itself"
        elif folder.direction == "down" and effects:
            yield f"to bring them back to the cluster: 'dfs-core restore -r {shell_word(folder.key)}'"
        elif any(question.went_back for question in state.questions):
            yield f"to {UNDO_EFFECT}: 'dfs-core folder resume {argument} --undo'"
        else:
            yield f"to bring the files back: 'dfs-core folder resume {argument} --undo'"
    yield from filter(None, (state.problem, *state.notes))
    yield from _first_lines(state.problems, state.failed_files, "")
    yield from _first_lines(state.left_out, state.left_out_files, " left out")
    outdated = sorted((one.stored_ms, one.name) for one in state.pending if one.stored_ms)
    for stored_ms, name in outdated[:_NAMES_SHOWN]:
        yield f"{name}: {stored_copy_age(stored_ms)}"
    for copy in state.conflicts[:_NAMES_SHOWN]:
        path = Path(copy)
        yield f"conflict, both versions were kept: {original_name(path.name)} and {path.name} in {path.parent}"
        yield from filter(None, [database_advice(path)])
    if state.conflicts and folder.direction == "down":
        yield "this folder only downloads, so the cluster's version keeps the name: delete or rename the conflict copy"
    elif state.conflicts:
        yield "keep one version under the original name and delete the other; 'dfs-tui' shows both side by side"


def effect_of_staying(folder: SyncedFolder) -> str:
    """Return what the answer "keep" does after a rename in the cluster."""
    return f"stay with {folder.key}/" + ("" if folder.direction == "down" else ", and upload the files there again")


def deletes_here(folder: SyncedFolder) -> bool:
    """Return whether the folder deletes the local files that the cluster no longer has."""
    return folder.delete and folder.direction != "up"


def _first_lines(lines: Sequence[str], total: int, what: str) -> Iterator[str]:
    """Yield the first of `lines`, which are about `total` files, and a line that counts the others."""
    yield from lines[:_NAMES_SHOWN]
    if total > _NAMES_SHOWN:
        named = "them" if total == len(lines) else f"the first {len(lines)}"
        yield f"and {counted(total - _NAMES_SHOWN, 'more file')}{what}; 'dfs-core folder list --json' names {named}"


def stored_copy_age(stored_ms: int) -> str:
    """Describe how far the cluster is behind a file that has changed on this machine."""
    return f"the stored copy is {format_duration((now_ms() - stored_ms) / 1000)} old"


def last_error(folder: RememberedFolder) -> str:
    """Return the line about the last error that the cluster remembers of a folder."""
    return f"last error, from {format_wall(folder.error_ms)}: {folder.error}"


def database_advice(copy: Path) -> str:
    """Return how to resolve a conflict of databases by hand, or "" for other files. Does blocking I/O."""
    versions = (copy.with_name(original_name(copy.name) or copy.name), copy)
    paths = [path for path in versions if sqlite.is_database(path) or sqlite.live_journals(path)]
    if not paths:
        return ""
    names = ", ".join(one.name for path in paths for one in sqlite.side_files(path))
    rule = f". Delete or rename each version together with its journal files, or it gets damaged: {names}"
    return f"this is a database: close its program first{rule if names else ''}"
