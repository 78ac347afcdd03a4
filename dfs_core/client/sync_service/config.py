"""The list of synchronised folders, one for each user of a machine.

It is one JSON document, always replaced as a whole. Whoever has changed it wakes the runner by a signal. As long as it
runs, the runner holds the lock of the file with its process id.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import msgspec

from dfs_core.disk.fsync import sync_path
from dfs_core.errors import ConfigError, InvalidInput, NotFound
from dfs_core.paths import home
from dfs_core.util.format import shell_word

LIST_NAME, LOCK_NAME, RUNNER_NAME = "folders.json", "lock", "runner"
WAKE = signal.SIGUSR1
ID_LEAST = 4  # characters that stand for an id: fewer may be the name of a folder that is not listed


class NodeTarget(msgspec.Struct, frozen=True):
    """The node that a folder uses, as the options of commands name it. All empty: the usual one of this machine."""

    data_dir: str = ""
    control: str = ""
    connect: str = ""
    operator_dir: str = ""


class FolderRequest(msgspec.Struct, frozen=True):
    """What the user wants of a folder, once.

    `act`: "run" compares everything now, "remove" removes what is gone on one side from the other, and "keep" brings it
    back. `about`: the questions that this answers (`Question.about`).
    """

    at_ms: int = 0
    act: str = "run"
    about: tuple[str, ...] = ()


class SyncedFolder(msgspec.Struct, frozen=True):
    """A folder of this machine and its key folder. The fields after `key` are those of `sync`."""

    id: str
    path: str
    key: str
    direction: str = "both"
    delete: bool = True
    excludes: tuple[str, ...] = ()
    includes: tuple[str, ...] = ()
    exclude_caches: bool = False
    links: str = "follow"
    cluster: str = ""
    reach: NodeTarget = NodeTarget()
    added_ms: int = 0
    paused: bool = False
    wish: FolderRequest = FolderRequest()


def place() -> Path:
    """The folder with the list and the states. ConfigError: there is no home folder."""
    return home() / "client" / "synced"


def listed(at: Path | None = None) -> list[SyncedFolder]:
    """All folders, in the order in which they were added. Blocks. ConfigError: the list cannot be read."""
    path = (at or place()) / LIST_NAME
    try:
        return msgspec.convert(json.loads(path.read_bytes()), type=list[SyncedFolder])
    except FileNotFoundError:
        return []
    except OSError as error:
        raise ConfigError(f"{path}: {error.strerror or error}") from error
    except ValueError as error:  # also msgspec.ValidationError
        raise ConfigError(f"{path} is damaged ({error}): delete it, and add the folders again") from error


@contextlib.contextmanager
def changing(at: Path | None = None) -> Iterator[list[SyncedFolder]]:
    """The list, to be changed by one process at a time; afterwards it is saved, and the runner told. Blocks."""
    folder = at or place()
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        with (folder / LOCK_NAME).open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            folders = listed(folder)
            before = list(folders)
            yield folders
            if folders != before:
                replace_file(folder / LIST_NAME, msgspec.to_builtins(folders), durable=True)
                sync_path(folder)
    except OSError as error:
        raise ConfigError(f"the list of folders cannot be changed: {folder}: {error.strerror or error}") from error
    wake(folder)


def replace_file(path: Path, document: object, *, durable: bool = False) -> None:
    """Write JSON, also with names that are not UTF-8 (lone surrogates), which msgspec refuses. Blocks. OSError."""
    temporary = path.with_suffix(".new")
    temporary.write_text(json.dumps(document), encoding="ascii")
    if durable:
        sync_path(temporary)
    temporary.replace(path)


@contextlib.contextmanager
def running(at: Path) -> Iterator[bool]:
    """Be the runner of this list until the end of the block. Yields False if another process is. Blocks."""
    at.mkdir(mode=0o700, parents=True, exist_ok=True)
    with (at / RUNNER_NAME).open("a+") as lock:
        give_up_at = time.monotonic() + 1.0
        while not _locks(lock.fileno()):  # `runner_pid` holds it for a moment
            if time.monotonic() >= give_up_at:
                yield False
                return
            time.sleep(0.05)
        lock.truncate(0)
        lock.write(str(os.getpid()))
        lock.flush()
        yield True


def _locks(file: int, how: int = fcntl.LOCK_EX) -> bool:
    try:
        fcntl.flock(file, how | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def runner_pid(at: Path | None = None) -> int:
    """The process that keeps the folders the same; 0: none does. Blocks."""
    with contextlib.suppress(OSError, ValueError), ((at or place()) / RUNNER_NAME).open() as lock:
        if not _locks(lock.fileno(), fcntl.LOCK_SH):
            return int(lock.read())
    return 0


def wake(at: Path | None = None) -> bool:
    """Let the runner look into the list. False: there is none."""
    pid = runner_pid(at)
    if pid:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, WAKE)
    return bool(pid)


def now_ms() -> int:
    return int(time.time() * 1000)


def wishing(folder: SyncedFolder, act: str, about: tuple[str, ...] = ()) -> SyncedFolder:
    """The folder with a wish that is later than its last one, also if the clock was set back."""
    at_ms = max(now_ms(), folder.wish.at_ms + 1)
    return msgspec.structs.replace(folder, paused=False, wish=FolderRequest(at_ms, act, about))


def find(folders: list[SyncedFolder], name: str) -> int:
    """The position of a folder, given by its path, its key or the beginning of its id. NotFound."""
    path = os.path.realpath(Path(name).expanduser())
    for known in (
        [at for at, one in enumerate(folders) if os.path.realpath(one.path) == path],
        [at for at, one in enumerate(folders) if one.key == name.rstrip("/")],
        [at for at, one in enumerate(folders) if len(name) >= ID_LEAST and one.id.startswith(name)],
    ):
        if len(known) == 1:
            return known[0]
    raise NotFound(f"{name} is not in the list of folders; 'dfs-core folder list' shows it")


def check_new(folders: list[SyncedFolder], path: str, key: str) -> None:
    """InvalidInput: the folder cannot be listed beside the others, since two would do the same work. Blocks."""
    new = Path(os.path.realpath(path))
    for one in folders:
        old = Path(os.path.realpath(one.path))
        shown = shell_word(one.path)
        if old == new:
            if one.key == key:
                raise InvalidInput(f"{one.path} is listed already; 'dfs-core folder list' shows how it is")
            raise InvalidInput(
                f"{one.path} is already kept the same with {one.key}/; 'dfs-core folder remove {shown}' ends that"
            )
        if new.is_relative_to(old):
            raise InvalidInput(
                f"{path} is in {one.path}, which is already kept the same with {one.key}/, with all in it"
            )
        if old.is_relative_to(new):
            raise InvalidInput(
                f"{one.path} is in {path}, and already kept the same with {one.key}/; 'dfs-core folder remove {shown}'"
                " ends that, and keeps all files"
            )
        if one.key == key or one.key.startswith(f"{key}/") or key.startswith(f"{one.key}/"):
            raise InvalidInput(
                f"{one.path} is already kept the same with {one.key}/: give this folder a key of its own, such as"
                f" {Path(path).name}"
            )
