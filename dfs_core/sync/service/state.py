"""The state file of each synced folder. The sync daemon writes it; the command line and the dashboard read it."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Sequence
from pathlib import Path
from typing import Literal

import msgspec

from dfs_core.client.connections.tied_cluster import route_to
from dfs_core.disk.whole_files import read_whole
from dfs_core.errors import ConfigError
from dfs_core.paths import Route, default_route
from dfs_core.problems.advice import RENEW_SYNC
from dfs_core.sync.service.config import (
    NodeTarget,
    SyncedFolder,
    daemon_is_outdated,
    daemon_pid,
    default_config_dir,
    replace_json_file,
    with_request,
)
from dfs_core.util.format import shell_word

LISTED_MAX = 200  # maximum number of pending files, and of problems, in a state
OUTDATED = "the sync service has not been restarted since dfs was upgraded"

FolderStatus = Literal["starting", "same", "working", "waits", "trouble", "paused", "stopped"]


class Question(msgspec.Struct, frozen=True):
    """A question that the user must answer before the daemon removes files, or recreates a missing directory.

    `path` is the directory or mount point concerned, and `text` gives the reason. `wish` describes what the answer
    "remove" would do; it is empty if the only option is to bring the files back. `count` is the number of files, and
    `about` is a digest that identifies exactly these files. `went_back` is true if files went back to older versions
    or lost their content, and false if they are only missing. `deletes` is false if a disk has changed, and the answer
    "remove" deletes nothing. `returned` is true if a new folder has files whose keys were deleted or renamed: "remove"
    uploads them, and "keep" deletes them here. `unmounted` is true if the cause is a disk that is not mounted.
    `renamed_to` is the new name if the folder was renamed in the cluster, and `rename_id` identifies that rename.
    `wish` then describes `renamed_folder.follow`. `merges` is true if the folder's first sync would merge two sets of
    files: "remove" allows that, and "keep" is no answer.
    """

    path: str
    text: str
    wish: str = ""
    count: int = 0
    about: str = ""
    went_back: bool = False
    deletes: bool = True
    returned: bool = False
    unmounted: bool = False
    renamed_to: str = ""
    rename_id: str = ""
    merges: bool = False


class PendingFile(msgspec.Struct, frozen=True):
    """A file that is not in sync yet. `act` is the planned action, such as "store", or else "held"."""

    act: str
    name: str  # path relative to the synced folder
    size: int = 0
    stored_ms: int = 0  # for an upload, when the cluster got the version that it has now; 0 if it has none


class RecentAction(msgspec.Struct, frozen=True):
    """An action that the daemon recently carried out on a file of a synced folder."""

    at_ms: int
    act: str
    name: str


class FolderState(msgspec.Struct, frozen=True):
    """The status of a synced folder, as last reported by the sync daemon.

    `state` is one of: starting, same (in sync), working (comparing or transferring changes), waits (for the user's
    answer), trouble (the folder or some files failed, and the daemon will retry), paused, stopped (the daemon is not
    running).
    """

    id: str
    state: FolderStatus = "starting"
    since_ms: int = 0  # when `state` last changed
    run_ms: int = 0  # the end of the last run
    compared_ms: int = 0  # when the whole folder was last compared
    files: int = 0  # the number of files that both sides have
    pending_files: int = 0
    pending_bytes: int = 0
    pending: tuple[PendingFile, ...] = ()  # the first LISTED_MAX pending files
    excluded: int = 0  # the number of files and directories that patterns exclude
    conflicts: tuple[str, ...] = ()  # paths of conflict copies
    questions: tuple[Question, ...] = ()
    problem: str = ""  # why the folder cannot be synced now
    problems: tuple[str, ...] = ()  # errors of individual files that cannot be synced
    notes: tuple[str, ...] = ()  # remarks about the whole folder, such as directories that cannot be watched
    recent: tuple[RecentAction, ...] = ()  # the newest first
    wish_ms: int = 0  # `at_ms` of the last `FolderRequest` that was carried out
    unwatched: int = 0  # the number of directories in which changes are noticed only by polling
    cause: str = ""  # this and `advice` are the parts of `problem`
    advice: str = ""
    failed_files: int = 0  # `problems` has only the first LISTED_MAX
    left_out_files: int = 0  # the number of files that are never synced, although no pattern excludes them
    left_out: tuple[str, ...] = ()  # the notes on the first LISTED_MAX of them
    kept_copies: dict[str, str] = {}  # the paths of kept copies of ignore files, each with its text in `notes`


def read_state(folder: SyncedFolder, config_dir: Path | None = None) -> FolderState:
    """Read a folder's state file, or return an initial state if it is missing or damaged. Does blocking I/O.

    The initial state marks the user's last request as done. Otherwise the daemon would repeat an old confirmation of
    deletions, and could apply it to files that went missing later.
    """
    with contextlib.suppress(OSError, ValueError):
        state = msgspec.convert(
            json.loads(read_whole(_path(folder.id, config_dir or default_config_dir()))), type=FolderState
        )
        has_followed = any(question.renamed_to == folder.key for question in state.questions)
        return msgspec.structs.replace(state, state="starting", questions=()) if has_followed else state
    return FolderState(folder.id, wish_ms=folder.wish.at_ms)


def question_digests(questions: Sequence[Question]) -> tuple[str, ...]:
    """Return the hashes that identify the files in these questions. An answer carries them in `FolderRequest.about`."""
    return tuple(question.about for question in questions if question.about)


def with_answer(folder: SyncedFolder, act: str, questions: Sequence[Question]) -> SyncedFolder:
    """Return `folder` with a request about `questions`. "remove" and "keep" decline to follow a rename."""
    for question in questions:
        if question.rename_id and act != "run":
            folder = msgspec.structs.replace(folder, declined_rename=question.rename_id)
        if question.merges and act == "remove":
            folder = msgspec.structs.replace(folder, may_merge=True)
    return with_request(folder, act, question_digests(questions))


def current_state(folder: SyncedFolder, config_dir: Path | None = None) -> FolderState:
    """Return a folder's state as it should be shown to the user. Does blocking I/O.

    The saved status is overridden by "paused" if the folder is paused, or by "stopped" if no daemon is running. A
    daemon that was not restarted after an upgrade adds a note, and so does a folder that was left behind with the local
    cluster.
    """
    state = read_state(folder, config_dir)
    if _is_left_behind(folder):
        note = (
            "synced with the practice cluster, not with the one that commands use; to change that, run"
            f" 'dfs-core folder remove {shell_word(folder.key)}', and add it again"
        )
        state = msgspec.structs.replace(state, notes=(note, *state.notes))
    if folder.paused:
        return msgspec.structs.replace(state, state="paused")
    if daemon_is_outdated(config_dir):
        return msgspec.structs.replace(state, notes=(OUTDATED, how_to_renew(folder), *state.notes))
    return state if daemon_pid(config_dir) else msgspec.structs.replace(state, state="stopped")


def _is_left_behind(folder: SyncedFolder) -> bool:
    """Return whether the folder was added while the local cluster was the default, which it no longer is."""
    with contextlib.suppress(ConfigError):  # the sync service reports it
        if folder.reach == NodeTarget() and default_route() is not Route.LOCAL:
            return route_to(folder.cluster) is Route.LOCAL
    return False


def how_to_renew(folder: SyncedFolder) -> str:
    """Return the advice for an outdated daemon. It names `folder`, so that other folders stay paused."""
    return RENEW_SYNC(folder=shell_word(folder.key))


def write_state(state: FolderState, config_dir: Path) -> None:
    """Replace a folder's state file atomically. Raises OSError if writing fails. Does blocking I/O."""
    replace_json_file(_path(state.id, config_dir), msgspec.to_builtins(state))


def delete_state(id_: str, config_dir: Path) -> None:
    """Delete the state file of the folder with this id, ignoring errors. Does blocking I/O."""
    with contextlib.suppress(OSError):
        _path(id_, config_dir).unlink()


def _path(id_: str, config_dir: Path) -> Path:
    return config_dir / f"{id_}.state"
