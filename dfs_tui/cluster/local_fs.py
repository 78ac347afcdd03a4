"""Access to local files and directories.

Every operation runs in a thread with a timeout, because a path may be on a disk that hangs.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from pathlib import Path
from typing import TypeVar

from dfs_core.client import IfExists
from dfs_core.client.filename_key_mapping import file_name
from dfs_core.client.local_files.symlink_following import STORED_LINK, is_from_cluster
from dfs_tui.cluster.source import SourceError
from dfs_tui.widgets.path_completion import free_name, numbered

DISK_TIMEOUT_S = 5.0
READ_S = 20.0  # timeout for operations on very many files
THREADS_MAX = 200  # limit on concurrent threads; once this many hang, no more are started
_threads: set[threading.Thread] = set()  # may include threads that have finished
R = TypeVar("R")


async def with_deadline(timeout_s: float, work: Callable[[], R]) -> R:
    """Run the blocking function `work` in a new thread and return its result.

    A thread that hangs in the kernel cannot be stopped, so it is a daemon thread and does not keep the process alive.
    The number of threads is limited. Otherwise, typing a path on a dead disk would leave one hanging thread per
    character.

    Raises SourceError if `work` raises OSError or times out, or if too many threads already hang.
    """
    _threads.difference_update([thread for thread in _threads if not thread.is_alive()])
    if len(_threads) >= THREADS_MAX:
        raise SourceError("a disk of this machine does not answer; avoid paths on it, or restart the dashboard")
    ended: Future[R] = Future()
    ended.set_running_or_notify_cancel()  # so that the timeout cannot cancel the future

    def run() -> None:
        try:
            ended.set_result(work())
        except Exception as error:  # noqa: BLE001 - re-raised in the task that awaits the future
            ended.set_exception(error)

    thread = threading.Thread(target=run, name="disk", daemon=True)
    _threads.add(thread)
    thread.start()
    try:
        async with asyncio.timeout(timeout_s):
            return await asyncio.wrap_future(ended)
    except TimeoutError:
        raise SourceError(f"a local disk did not answer within {timeout_s:.0f} s") from None
    except OSError as error:
        place = f"{error.filename}: " if error.filename else ""
        raise SourceError(f"{place}{error.strerror or error}") from error


def expand_home(text: str) -> Path:
    """Return `text` as a path, with a leading tilde expanded. Raises SourceError if it cannot be a path."""
    if "\0" in text:
        raise SourceError("a path cannot contain a NUL character")
    try:
        return Path(text).expanduser()
    except RuntimeError:
        raise SourceError(f"{text}: the home directory is unknown; give the full path") from None


def parse_point_in_time(text: str) -> float | str:
    """Parse a point in time that the user typed. Return it in seconds since 1970, or an error message if invalid."""
    from dfs_core.client import InvalidInput
    from dfs_core.client.texts.timespec import parse_moment

    try:
        return parse_moment(text).timestamp()
    except InvalidInput as error:
        return str(error)


async def list_directory(directory: str) -> tuple[str, ...]:
    """Return the names in a local directory, with a trailing slash on subdirectories, or nothing if it is
    unreadable.
    """
    with contextlib.suppress(SourceError):
        return await with_deadline(DISK_TIMEOUT_S, lambda: _list_directory(directory))
    return ()


def exists(path: str) -> bool:
    """Return whether `path`, which may be any text, is absolute and exists. Does blocking I/O."""
    try:
        return Path(path).is_absolute() and os.path.lexists(path)
    except ValueError:  # the text contains a character that is invalid in paths
        return False


async def is_directory(path: str) -> bool:
    """Return whether `path` is a local directory. Returns False if the disk does not respond in time."""
    with contextlib.suppress(SourceError):
        return await with_deadline(DISK_TIMEOUT_S, lambda: expand_home(path).is_dir())
    return False


async def existing_paths(paths: Sequence[str]) -> list[str]:
    """Return the members of `paths` that exist. Raises SourceError if the disk does not respond in time.

    A path that ends in a slash stands for a directory. It is returned, without the slash, only if a file has its name.
    """

    def is_taken(path: str) -> bool:
        is_directory = path.endswith("/") and os.path.lexists(path)  # with the slash, only a directory exists
        return not is_directory and os.path.lexists(path.removesuffix("/"))

    return await with_deadline(READ_S, lambda: [path.removesuffix("/") for path in paths if is_taken(path)])


async def prepare_target(typed: str, name: str, if_exists: IfExists, *, folder: bool = False) -> str:
    """Return the local path for downloading the file `name` to the destination `typed`, and create its parent
    directory.

    `folder` is true if `name` is a folder rather than a file. If `typed` is a directory or ends with a slash, the path
    is inside it. With IfExists.NUMBER, a folder gets a new directory, numbered if its name is taken; files are numbered
    later, when they are written.

    Raises SourceError if the parent directory cannot be created or written to, or an entry of another type is in the
    way.
    """
    return await with_deadline(DISK_TIMEOUT_S, lambda: _target_for(typed, name, if_exists, folder=folder))


async def prepare_subdirectories(base: str, directory: str) -> None:
    """Create the directories that lead from `base`, which the user chose, to `directory`. Their names come from a key.

    Raises SourceError if one cannot be created, or is a symlink that came from the cluster. Each is created before it
    is examined, so that a concurrent download cannot put a symlink in its place.
    """

    def prepare() -> None:
        path = expand_home(base)
        for name in filter(None, directory[len(base) :].split("/")):
            path /= name
            with _as_source_error(path):
                with contextlib.suppress(FileExistsError):
                    path.mkdir(parents=True)
                if is_from_cluster(path.lstat()):
                    raise SourceError(f"{path}: {STORED_LINK}; choose another destination")

    if base and directory != base and directory.startswith(base):
        await with_deadline(DISK_TIMEOUT_S, prepare)


async def find_target(typed: str, name: str, if_exists: IfExists, *, folder: bool = False) -> tuple[str, bool]:
    """Return the path that a download would write now, and whether something exists there. Nothing is created.

    The arguments are those of `prepare_target`. Raises SourceError if the download could not use this destination.
    """

    def find() -> tuple[str, bool]:
        with _as_source_error(typed):
            path = _choose_path(_wanted_path(typed, name), if_exists, folder=folder, numbers_files=True)
            return str(path), os.path.lexists(path)

    return await with_deadline(DISK_TIMEOUT_S, find)


def local_names(directory: str, base: str, leaf: str) -> tuple[str, str]:
    """Return the local directory and file name for a download.

    `leaf` and the part of `directory` after `base` come from a key, so they are converted to local file names. The rest
    of `directory` was typed by the user and stays unchanged.
    """
    typed, below = (base, directory[len(base) :]) if base and directory.startswith(base) else (directory, "")
    return typed + "/".join(file_name(part) for part in below.split("/")), file_name(leaf)


async def write_file(path: str, text: str) -> str:
    """Write `text` to a new file and return its path. A number is added to the name if it is taken.

    Raises SourceError if the write fails, in which case no partial file remains.
    """
    return await with_deadline(DISK_TIMEOUT_S, lambda: _write_file(Path(path), text))


def _list_directory(directory: str) -> tuple[str, ...]:
    try:
        with os.scandir(directory) as entries:
            return tuple(entry.name + ("/" if entry.is_dir() else "") for entry in entries)
    except (OSError, ValueError):  # ValueError: the path has a NUL character
        return ()


@contextlib.contextmanager
def _as_source_error(path: str | Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise SourceError(f"{path}: {error.strerror or error}") from error


def _target_for(typed: str, name: str, if_exists: IfExists, *, folder: bool) -> str:
    with _as_source_error(typed):
        wanted = _wanted_path(typed, name)
    _prepare_directory(wanted.parent)
    with _as_source_error(wanted):
        path = _choose_path(wanted, if_exists, folder=folder, numbers_files=False)
        if folder and if_exists is IfExists.NUMBER:
            path.mkdir()
    return str(path)


def _wanted_path(typed: str, name: str) -> Path:
    """Return the path of `name` inside `typed` if that is a directory or ends with a slash, or else `typed` itself."""
    wanted = expand_home(typed).absolute()
    if typed.endswith("/"):
        return wanted / name
    try:
        mode = wanted.stat().st_mode  # in new Pythons, `is_dir` hides all errors, such as a name that is too long
    except (FileNotFoundError, NotADirectoryError):
        return wanted
    return wanted / name if stat.S_ISDIR(mode) else wanted


def _choose_path(wanted: Path, if_exists: IfExists, *, folder: bool, numbers_files: bool) -> Path:
    """Return `wanted`, or a numbered path if it is taken. Raises SourceError if an entry of another type is there."""
    if if_exists is IfExists.NUMBER:
        if wanted.is_dir() or ((folder or numbers_files) and os.path.lexists(wanted)):
            return next(path for name in numbered(wanted.name) if not os.path.lexists(path := wanted.parent / name))
    elif wanted.exists() and not (wanted.is_dir() if folder else wanted.is_file()):
        what = "a directory" if wanted.is_dir() else "a file" if wanted.is_file() else "a special file"
        raise SourceError(f"{wanted}: {what} already exists there and will not be replaced; choose another destination")
    return wanted


def _prepare_directory(directory: Path) -> None:
    """Create `directory` if necessary. Raises SourceError if it cannot be created or is not writable."""
    try:
        directory.mkdir(parents=True, exist_ok=True)
    except (FileExistsError, NotADirectoryError) as error:
        raise SourceError(f"{directory}: a part of this path is a file; choose another destination") from error
    except OSError as error:
        raise SourceError(f"{directory}: {error.strerror or error}") from error
    if not os.access(directory, os.W_OK):
        raise SourceError(f"{directory}: not writable; choose another destination")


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
