"""What is known of each synchronised folder: written by the runner, read by everybody else."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Sequence
from pathlib import Path
from typing import Literal

import msgspec

from dfs_core.client.sync_service.config import SyncedFolder, place, replace_file, runner_pid

LISTED_MAX = 200  # of each kind of things in a state

Condition = Literal["starting", "same", "working", "waits", "trouble", "paused", "stopped"]


class Question(msgspec.Struct, frozen=True):
    """Why nothing is removed until somebody answers. `wish`: what "remove" does; empty if only the files can come back.

    `path`: the folder or the disk that it is about. `count`: of files. `about`: stands for exactly these files.
    """

    path: str
    text: str
    wish: str = ""
    count: int = 0
    about: str = ""


class Pending(msgspec.Struct, frozen=True):
    """A file that is not the same on both sides yet. `act`: as in `sync`."""

    act: str
    name: str  # below the folder
    size: int = 0


class Recent(msgspec.Struct, frozen=True):
    """Something that was done."""

    at_ms: int
    act: str
    name: str


class FolderState(msgspec.Struct, frozen=True):
    """A folder as the runner last saw it.

    `state`: starting, same, working (changes are compared or under way), waits (for an answer), trouble (tried again by
    itself), paused; stopped: nothing keeps the folder the same.
    """

    id: str
    state: Condition = "starting"
    since_ms: int = 0  # in this state
    run_ms: int = 0  # the end of the last run
    compared_ms: int = 0  # when everything was last compared
    files: int = 0  # that both sides have
    pending_files: int = 0
    pending_bytes: int = 0
    pending: tuple[Pending, ...] = ()  # the first ones
    excluded: int = 0  # files and folders that patterns leave out
    conflicts: tuple[str, ...] = ()  # paths of files that `sync` has set aside
    questions: tuple[Question, ...] = ()
    problem: str = ""  # why nothing is synchronised now
    problems: tuple[str, ...] = ()  # files that cannot be synchronised
    notes: tuple[str, ...] = ()  # about the whole folder, such as what the system does not let it watch
    recent: tuple[Recent, ...] = ()  # the newest first
    wish_ms: int = 0  # the last wish that was fulfilled


def read_state(folder: SyncedFolder, at: Path | None = None) -> FolderState:
    """The last known state, or one that says nothing yet. Blocks.

    Without a state, the last wish counts as fulfilled: an answer is not for what is missing later.
    """
    with contextlib.suppress(OSError, ValueError):
        return msgspec.convert(json.loads(_path(folder.id, at or place()).read_bytes()), type=FolderState)
    return FolderState(folder.id, wish_ms=folder.wish.at_ms)


def answered(questions: Sequence[Question]) -> tuple[str, ...]:
    """What an answer to these questions is for."""
    return tuple(question.about for question in questions if question.about)


def state_now(folder: SyncedFolder, at: Path | None = None) -> FolderState:
    """The state, also if nothing runs. Blocks."""
    state = read_state(folder, at)
    if folder.paused:
        return msgspec.structs.replace(state, state="paused")
    return state if runner_pid(at) else msgspec.structs.replace(state, state="stopped")


def write_state(state: FolderState, at: Path) -> None:
    """Blocks. OSError."""
    replace_file(_path(state.id, at), msgspec.to_builtins(state))


def forget_state(id_: str, at: Path) -> None:
    """Blocks."""
    with contextlib.suppress(OSError):
        _path(id_, at).unlink()


def _path(id_: str, at: Path) -> Path:
    return at / f"{id_}.state"
