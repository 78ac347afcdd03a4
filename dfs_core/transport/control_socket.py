"""Locate a node's control socket: `<data>/control.sock`, or a short path recorded in `<data>/control.path`.

The path of a Unix socket is limited to about a hundred bytes, while a data directory's path can have thousands. If the
usual path is too long, the socket is created in another directory of the user, and its path is written to the data
directory, so clients still need to know only the data directory. That other directory must exist as long as the node
runs, which rules out `XDG_RUNTIME_DIR` (deleted at logout). Any user who can open the socket controls the node, so the
directory must be owned by the node's user and inaccessible to others. Members of the group dfs reach the system node
through another socket (`dfs_core/machine/system_node.py`).

This module has few imports, since every command loads it.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from dfs_core.disk.file_replacement import Flush, replacing
from dfs_core.disk.io_error_classification import read_or_empty
from dfs_core.errors import StoreError
from dfs_core.limits import CONTROL_PATH_BYTES_MAX
from dfs_core.machine.system_node import is_administrator, shared_socket, system_node_in

SOCKET_NAME = "control.sock"
POINTER_NAME = "control.path"


def control_socket_path(data_dir: Path) -> Path:
    """Choose the path of the control socket for the node in `data_dir`, and record it for clients.

    Only the node calls this, while holding the data directory's lock. Afterwards `find_control_socket` returns the same
    path, and its parent directory exists. The socket itself is neither created nor deleted. Does blocking I/O. Raises
    StoreError if no path is both short enough and safe.
    """
    data_dir = data_dir.absolute()
    pointer, path = data_dir / POINTER_NAME, data_dir / SOCKET_NAME
    try:
        if _fits(path):
            pointer.unlink(missing_ok=True)
            return path
        found = data_dir.stat()
        path = _socket_directory() / f"{found.st_dev:x}-{found.st_ino:x}.sock"  # unique for this data directory
        # An unchanged pointer is not rewritten, so that a node can start again on a full disk.
        if not pointer.exists() or read_or_empty(pointer) != os.fsencode(path):
            _replace(pointer, os.fsencode(path))
    except OSError as error:
        raise StoreError(f"cannot create the control socket for {data_dir}: {error}") from error
    return path


def find_control_socket(data_dir: Path | str) -> Path:
    """Return the path of the control socket on which the node in `data_dir` listens for this user when it is running.

    Does blocking I/O. Raises StoreError if the file control.path exists but is unreadable or invalid.
    """
    data_dir = Path(data_dir).absolute()
    system = system_node_in(data_dir)
    if system is not None and not is_administrator(system, os.getuid()):
        return shared_socket(system)
    pointer = data_dir / POINTER_NAME
    try:
        text = read_or_empty(pointer, CONTROL_PATH_BYTES_MAX + 1)
    except (FileNotFoundError, NotADirectoryError):
        return data_dir / SOCKET_NAME
    except OSError as error:
        raise StoreError(f"{pointer}: {error.strerror}; run as the user who runs the node") from error
    if not text.startswith(b"/") or b"\0" in text or len(text) > CONTROL_PATH_BYTES_MAX:
        raise StoreError(f"{pointer} does not contain a socket path; restart the node to rewrite it")
    return Path(os.fsdecode(text))


def _fits(path: Path) -> bool:
    return len(os.fsencode(path)) <= CONTROL_PATH_BYTES_MAX


def _socket_directory() -> Path:
    """Return a directory with a short path that only this user can access, creating it if necessary."""
    refused = ""
    for directory in _candidate_directories():
        if not _fits(directory / f"{2**64 - 1:x}-{2**64 - 1:x}.sock"):
            continue
        try:
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            found = directory.lstat()
        except OSError as error:
            refused = refused or f"{directory}: {error.strerror}"
            continue
        if stat.S_ISDIR(found.st_mode) and found.st_uid == os.geteuid() and not found.st_mode & 0o077:
            return directory
        refused = refused or f"{directory} is not a private directory of yours; another user may have created it"
    raise StoreError(f"cannot create the node's control socket: {refused}. Set XDG_STATE_HOME to a directory you own")


def _candidate_directories() -> Iterator[Path]:
    """Yield candidate directories for the control socket, best first.

    The home directory is the most permanent, but a service may have none, or may not be allowed to write there.
    """
    state = os.environ.get("XDG_STATE_HOME", "")
    if state.startswith("/"):
        yield Path(state) / "dfs"
    with suppress(RuntimeError):  # the user has no home directory
        yield Path.home() / ".local/state/dfs"
    yield Path("/tmp") / f"dfs-{os.geteuid()}"  # others can write to /tmp, so the caller checks the owner


def _replace(path: Path, content: bytes) -> None:
    """Replace the file atomically. It is not fsynced, since the node checks it at every start."""
    temporary = path.with_name(path.name + ".new")
    temporary.unlink(missing_ok=True)
    with replacing(path, temporary, Flush.NOTHING):
        file = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        try:
            os.write(file, content)
        finally:
            os.close(file)
