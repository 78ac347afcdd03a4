"""Folders and files of this machine.

All access runs in threads with a deadline, because a path may be on a disk that does not answer.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from pathlib import Path
from typing import TypeVar

from dfs_core.client import IfExists
from dfs_core.client.filenames import file_name
from dfs_tui.cluster.source import SourceError
from dfs_tui.widgets.path_completion import free_name

DISK_TIMEOUT_S = 5.0
READ_S = 20.0  # for very many files
LOOKS_MAX = 200  # threads at once; if so many hang, no more are started
_looks: set[threading.Thread] = set()  # some may have ended since
R = TypeVar("R")


async def with_deadline(timeout_s: float, work: Callable[[], R]) -> R:
    """Run blocking `work` in a thread of its own. SourceError: it did not end in time.

    A thread that hangs in the kernel cannot be stopped. It is a daemon thread, so it does not keep the process alive.
    Each letter of a path on a dead disk starts one, so their number is limited: SourceError as well if too many hang.
    """
    _looks.difference_update([thread for thread in _looks if not thread.is_alive()])
    if len(_looks) >= LOOKS_MAX:
        raise SourceError("a disk of this machine does not answer; avoid paths on it, or restart the dashboard")
    ended: Future[R] = Future()
    ended.set_running_or_notify_cancel()  # the deadline cannot cancel it

    def run() -> None:
        try:
            ended.set_result(work())
        except Exception as error:  # noqa: BLE001 - it is raised where it is waited for
            ended.set_exception(error)

    thread = threading.Thread(target=run, name="disk", daemon=True)
    _looks.add(thread)
    thread.start()
    try:
        async with asyncio.timeout(timeout_s):
            return await asyncio.wrap_future(ended)
    except TimeoutError:
        raise SourceError(f"the disk did not answer within {timeout_s:.0f} s") from None


def given_path(text: str) -> Path:
    """A typed path with the home folder in place of a tilde. SourceError: no home folder is known."""
    try:
        return Path(text).expanduser()
    except RuntimeError:
        raise SourceError(f"{text}: no home folder is known; give the whole path") from None


def read_moment(text: str) -> float | str:
    """A moment as users write it, in seconds since 1970; a text says what is wrong."""
    from dfs_core.client import InvalidInput
    from dfs_core.client.timespec import parse_moment

    try:
        return parse_moment(text).timestamp()
    except InvalidInput as error:
        return str(error)


async def list_folder(folder: str) -> tuple[str, ...]:
    """The names in `folder`, folders with a slash at the end; empty if it cannot be read."""
    with contextlib.suppress(SourceError):
        return await with_deadline(DISK_TIMEOUT_S, lambda: _list_folder(folder))
    return ()


async def is_folder(place: str) -> bool:
    """Is this a folder? False if the disk does not answer."""
    with contextlib.suppress(SourceError):
        return await with_deadline(DISK_TIMEOUT_S, lambda: given_path(place).is_dir())
    return False


async def existing(paths: Sequence[str]) -> list[str]:
    """Those of these paths where something is. SourceError: the disk does not answer."""
    return await with_deadline(READ_S, lambda: [path for path in paths if os.path.lexists(path)])


async def target_for(typed: str, name: str, if_exists: IfExists, *, folder: bool = False) -> str:
    """The path to write a file or `folder` called `name` to, if the user typed `typed`. Creates the folder around it.

    A folder, or a path with a slash at the end, means "into it". With NUMBER, a new folder is created if one exists;
    files get their numbers when they are written. SourceError: the folder cannot be created or written to, or
    something else than a file is in the way.
    """
    return await with_deadline(DISK_TIMEOUT_S, lambda: _target_for(typed, name, if_exists, folder=folder))


def local_names(place: str, base: str, leaf: str) -> tuple[str, str]:
    """The local names of the folder and the file that a key was made from.

    The part of `place` below `base` comes from the key, as `leaf` does. The rest was typed.
    """
    typed, below = (base, place[len(base) :]) if base and place.startswith(base) else (place, "")
    return typed + "/".join(file_name(part) for part in below.split("/")), file_name(leaf)


async def write_file(path: str, text: str) -> str:
    """Write a small new file, with a number if one exists. Returns its path. SourceError: the disk refuses it; then
    nothing remains.
    """
    return await with_deadline(DISK_TIMEOUT_S, lambda: _write_file(Path(path), text))


def _list_folder(folder: str) -> tuple[str, ...]:
    try:
        with os.scandir(folder) as entries:
            return tuple(entry.name + ("/" if entry.is_dir() else "") for entry in entries)
    except OSError:
        return ()


def _target_for(typed: str, name: str, if_exists: IfExists, *, folder: bool) -> str:
    above, leaf = _folder_for(typed, name)
    path = above / leaf
    try:
        if if_exists is IfExists.NUMBER:
            while path.is_dir() or (folder and os.path.lexists(path)):
                path = above / free_name(leaf, {entry.name for entry in above.iterdir()})
            if folder:
                path.mkdir()
        elif path.exists() and not (path.is_dir() if folder else path.is_file()):
            what = "a folder" if path.is_dir() else "a file" if path.is_file() else "no regular file"
            raise SourceError(f"{path}: there is {what}, which is not replaced; choose another place")
    except OSError as error:
        raise SourceError(f"{path}: {error.strerror or error}") from error
    return str(path)


def _folder_for(typed: str, name: str) -> tuple[Path, str]:
    """The folder, created and writable, and the file's name in it."""
    wanted = given_path(typed).absolute()
    into_folder = typed.endswith("/") or wanted.is_dir()
    folder, leaf = (wanted, name) if into_folder else (wanted.parent, wanted.name)
    try:
        folder.mkdir(parents=True, exist_ok=True)
    except (FileExistsError, NotADirectoryError) as error:
        raise SourceError(f"{folder}: a part of this path is a file; choose another place") from error
    except OSError as error:
        raise SourceError(f"{folder}: {error.strerror or error}") from error
    if not os.access(folder, os.W_OK):
        raise SourceError(f"{folder}: not writable; choose another place")
    return folder, leaf


def _write_file(wanted: Path, text: str) -> str:
    path = wanted
    while True:
        try:
            with path.open("x", encoding="utf-8", errors="replace") as file:
                try:
                    file.write(text)
                    file.flush()
                except OSError:
                    path.unlink(missing_ok=True)
                    raise
            return str(path)
        except FileExistsError:
            path = wanted.with_name(free_name(wanted.name, {entry.name for entry in wanted.parent.iterdir()}))
        except OSError as error:
            raise SourceError(f"{wanted}: {error.strerror}") from error
