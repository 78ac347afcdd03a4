"""The configuration file that lists a user's synced folders. Each user of a machine has their own.

It is one JSON file that is always replaced as a whole. A process that changes it wakes the sync daemon with a signal.
The daemon holds a lock on its pid file for as long as it runs.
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

import dfs_core
from dfs_core.disk import presence
from dfs_core.disk.file_replacement import Flush, replace_file
from dfs_core.disk.fsync import fsync_path
from dfs_core.disk.whole_files import read_whole
from dfs_core.errors import ConfigError, InvalidInput, NotFound
from dfs_core.machine.system_node import system_node_in
from dfs_core.paths import home
from dfs_core.problems.advice import Explanation
from dfs_core.util.format import shell_word

LIST_NAME, LOCK_NAME, PID_FILE_NAME = "folders.json", "lock", "runner"
_PROGRAM_FILE_NAME = "runner.program"  # beside the pid file
WAKE_SIGNAL = signal.SIGUSR1
ID_PREFIX_MIN = 4  # minimum length of an id prefix; a shorter one could be the name of a folder that is not listed


class NodeTarget(msgspec.Struct, frozen=True):
    """The node that a synced folder connects to, as given by the command line options.

    If all fields are empty, the folder finds its cluster on this machine by the id (`tied_cluster.py`). With `system`,
    `data_dir` was the directory of the system node, and the folder follows that node if it moves.
    """

    data_dir: str = ""
    control: str = ""
    connect: str = ""
    operator_dir: str = ""
    system: bool = False

    @classmethod
    def of_directory(cls, data_dir: Path) -> NodeTarget:
        """Return the target for the node in `data_dir`. Does blocking I/O."""
        return cls(data_dir=str(data_dir.absolute()), system=system_node_in(data_dir) is not None)


class FolderRequest(msgspec.Struct, frozen=True):
    """A one-time request from the user to the sync daemon about one folder.

    `act` is "run" (compare everything now), "remove" (confirm the pending deletions) or "keep" (copy the missing files
    back instead). `about` identifies the daemon's questions that the request answers (`Question.about`). `at_ms` is the
    time of the request, or 0 for no request.
    """

    at_ms: int = 0
    act: str = "run"
    about: tuple[str, ...] = ()


class SyncedFolder(msgspec.Struct, frozen=True):
    """The configuration of one synced folder: a local directory, its key prefix, and the options of `sync`.

    `reach` is the node to connect to, and `wish` is the user's latest request. The field names are those in
    `folders.json`.
    """

    id: str
    path: str
    key: str
    direction: str = "both"
    delete: bool = True
    excludes: tuple[str, ...] = ()
    includes: tuple[str, ...] = ()
    exclude_caches: bool = False
    links: str = "follow"  # for entries that lack the field; `new_synced_folder` defaults to "keep"
    cluster: str = ""
    reach: NodeTarget = NodeTarget()
    added_ms: int = 0
    paused: bool = False
    wish: FolderRequest = FolderRequest()
    outside_links: bool = False
    limit_rate: int | None = None  # bytes per second; 0 is no limit, and None one that the user has not named
    declined_rename: str = ""  # the `Question.rename_id` of a rename that the folder does not follow
    may_merge: bool = True  # its first sync needs no question about a merge; `new_synced_folder` defaults to False


def default_config_dir() -> Path:
    """Return the directory that holds the list of synced folders and their state files.

    Raises ConfigError if the user has no home directory.
    """
    return home() / "client" / "synced"


def load_folders(config_dir: Path | None = None) -> list[SyncedFolder]:
    """Read the list of synced folders, in the order in which they were added. Does blocking I/O.

    Raises ConfigError if the file is unreadable or damaged.
    """
    path = (config_dir or default_config_dir()) / LIST_NAME
    try:
        return msgspec.convert(json.loads(read_whole(path)), type=list[SyncedFolder])
    except FileNotFoundError:
        return []
    except OSError as error:
        raise ConfigError(f"{path}: {error.strerror or error}") from error
    except ValueError as error:  # also msgspec.ValidationError
        raise ConfigError(f"{path} is damaged ({error}): delete it, and add the folders again") from error


@contextlib.contextmanager
def edit_folders(config_dir: Path | None = None) -> Iterator[list[SyncedFolder]]:
    """Lock the list of synced folders and yield it for editing. On exit, save any changes and wake the daemon.

    Raises ConfigError if the list cannot be read or written. Does blocking I/O.
    """
    directory = config_dir or default_config_dir()
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        with (directory / LOCK_NAME).open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            folders = load_folders(directory)
            before = list(folders)
            yield folders
            if folders != before:
                replace_json_file(directory / LIST_NAME, msgspec.to_builtins(folders), durable=True)
                fsync_path(directory)
    except OSError as error:
        raise ConfigError(
            f"the list of synced folders cannot be changed: {directory}: {error.strerror or error}"
        ) from error
    wake_daemon(directory)


def replace_json_file(path: Path, document: object, *, durable: bool = False) -> None:
    """Atomically replace `path` with `document` as JSON. With `durable`, fsync the data before the rename.

    Uses the `json` module because msgspec rejects file names that are not UTF-8 (lone surrogates). Raises OSError if
    writing fails. Does blocking I/O.
    """
    flush = Flush.CONTENT if durable else Flush.NOTHING
    replace_file(path, json.dumps(document).encode("ascii"), flush)


@contextlib.contextmanager
def daemon_lock(config_dir: Path) -> Iterator[bool]:
    """Lock the daemon's pid file and write this process's id to it. The lock is held until the block ends.

    Yields True, or False if another daemon holds the lock. Does blocking I/O.
    """
    config_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    with (config_dir / PID_FILE_NAME).open("a+") as lock:
        deadline = time.monotonic() + 1.0
        while not _try_lock(lock.fileno()):  # `daemon_pid` holds the lock briefly
            if time.monotonic() >= deadline:
                yield False
                return
            time.sleep(0.05)
        lock.truncate(0)
        replace_json_file(config_dir / _PROGRAM_FILE_NAME, _program_identity(os.getpid(), dfs_core.__file__))
        lock.write(str(os.getpid()))
        lock.flush()
        yield True


def _try_lock(file: int, how: int = fcntl.LOCK_EX) -> bool:
    try:
        fcntl.flock(file, how | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def daemon_pid(config_dir: Path | None = None) -> int:
    """Return the process id of the running sync daemon, or 0 if there is none. Does blocking I/O."""
    with (
        contextlib.suppress(OSError, ValueError),
        ((config_dir or default_config_dir()) / PID_FILE_NAME).open() as lock,
    ):
        if not _try_lock(lock.fileno(), fcntl.LOCK_SH):
            return int(lock.read(32))
    return 0


def daemon_is_outdated(config_dir: Path | None = None) -> bool:
    """Return whether the sync daemon runs another version of dfs, or one that was replaced since. Does blocking I/O."""
    if not (pid := daemon_pid(config_dir)):
        return False
    with contextlib.suppress(OSError, ValueError, LookupError, TypeError):  # releases before 0.10.0 write no such file
        recorded = json.loads(read_whole((config_dir or default_config_dir()) / _PROGRAM_FILE_NAME))
        return bool(recorded != _program_identity(pid, recorded["module"]))
    return True


def _program_identity(pid: int, module: str) -> dict[str, object]:
    """Return values that change when the installation with the file `module` is upgraded or installed again."""
    found = Path(module).stat()
    return {"pid": pid, "version": dfs_core.__version__, "module": module, "file": [found.st_ino, found.st_mtime_ns]}


def wake_daemon(config_dir: Path | None = None) -> bool:
    """Signal the sync daemon to reload the list of folders. Return False if no daemon is running."""
    pid = daemon_pid(config_dir)
    if pid:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, WAKE_SIGNAL)
    return bool(pid)


def now_ms() -> int:
    return int(time.time() * 1000)


def with_request(folder: SyncedFolder, act: str, about: tuple[str, ...] = ()) -> SyncedFolder:
    """Return a copy of `folder` that is not paused and carries a new request for the daemon.

    The request's timestamp is always later than the previous request's, even if the clock was set back.
    """
    at_ms = max(now_ms(), folder.wish.at_ms + 1)
    return msgspec.structs.replace(folder, paused=False, wish=FolderRequest(at_ms, act, about))


def find(folders: list[SyncedFolder], name: str) -> int:
    """Return the index of the folder that `name` identifies by its path, its key or a prefix of its id.

    Raises NotFound if `name` does not identify exactly one folder.
    """
    path = os.path.realpath(Path(name).expanduser())
    for matches in (
        [index for index, one in enumerate(folders) if os.path.realpath(one.path) == path],
        [index for index, one in enumerate(folders) if one.key == name.rstrip("/")],
        [index for index, one in enumerate(folders) if len(name) >= ID_PREFIX_MIN and one.id.startswith(name)],
    ):
        if len(matches) == 1:
            return matches[0]
    raise NotFound(f"{name} is not a synced folder; 'dfs-core folder list' shows all of them")


def check_new(folders: list[SyncedFolder], path: str, key: str) -> None:
    """Raise InvalidInput if a new folder's `path` or `key` overlaps the path or key of a synced folder.

    Two workers would otherwise sync the same files. Does blocking I/O.
    """
    new = Path(os.path.realpath(path))
    for one in folders:
        old = Path(os.path.realpath(one.path))
        shown = shell_word(one.path)
        if old == new:
            if one.key == key:
                advice = "'dfs-core folder list' shows its status"
                raise InvalidInput(Explanation(f"{one.path} is already synced", advice, "; ", kind="list_folders"))
            problem = f"{one.path} is already synced with {one.key}/"
            advice = f"'dfs-core folder remove {shown}' stops syncing it"
            raise InvalidInput(Explanation(problem, advice, "; ", kind="remove_folder"))
        if new.is_relative_to(old):
            raise InvalidInput(f"{path} is inside {one.path}, all of which is already synced with {one.key}/")
        if old.is_relative_to(new):
            problem = f"{one.path} is inside {path} and is already synced with {one.key}/"
            advice = f"'dfs-core folder remove {shown}' stops syncing it and keeps all files"
            raise InvalidInput(Explanation(problem, advice, "; ", kind="remove_folder"))
        if one.key == key and not presence.is_dir(old):
            problem = f"{key}/ is synced with {one.path}, which is missing"
            advice = (
                f"If it was moved here, run 'dfs-core folder move {shell_word(key)} {shell_word(path)}';"
                f" to start again, first run 'dfs-core folder remove {shown}'"
            )
            raise InvalidInput(Explanation(problem, advice, ". ", kind="move_folder"))
        if one.key == key or one.key.startswith(f"{key}/") or key.startswith(f"{one.key}/"):
            raise InvalidInput(
                f"{one.path} is already synced with {one.key}/: give the new folder a key of its own, such as"
                f" {Path(path).name}"
            )
