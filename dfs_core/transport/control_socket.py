"""The path of a node's control socket: `<data>/control.sock`, or a short path that is stored in `<data>/control.path`.

The path of a Unix socket may have about a hundred bytes, that of a data folder thousands. If the usual path is too
long, the socket is created in another folder of the user, and its path is stored in the data folder, so clients need to
know only the data folder. The other folder must exist as long as the node runs; `XDG_RUNTIME_DIR` is deleted when the
user logs out. Whoever can open the socket controls the node, so the folder must belong to the user and be closed to
others.

This module imports little, since every command loads it.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from dfs_core.disk.errors import content_of
from dfs_core.errors import StoreError
from dfs_core.limits import CONTROL_PATH_BYTES_MAX

SOCKET_NAME = "control.sock"
POINTER_NAME = "control.path"


def control_socket_path(data_dir: Path) -> Path:
    """The path on which the node in `data_dir` should listen. Only the node calls this, while it has the folder's lock.

    Afterwards `find_control_socket` returns the same path, and its folder exists. The socket is neither created nor
    deleted. Blocks. StoreError: no path is both short enough and safe; the message says what to do.
    """
    data_dir = data_dir.absolute()
    pointer, path = data_dir / POINTER_NAME, data_dir / SOCKET_NAME
    try:
        if _fits(path):
            pointer.unlink(missing_ok=True)
            return path
        found = data_dir.stat()
        path = _lasting_folder() / f"{found.st_dev:x}-{found.st_ino:x}.sock"  # identifies the folder on this machine
        _replace(pointer, os.fsencode(path))
    except OSError as error:
        raise StoreError(f"no place for the control socket of {data_dir}: {error}") from error
    return path


def find_control_socket(data_dir: Path | str) -> Path:
    """The path on which the node in `data_dir` listens when it runs. Blocks.

    StoreError: control.path cannot be used.
    """
    data_dir = Path(data_dir).absolute()
    pointer = data_dir / POINTER_NAME
    try:
        text = content_of(pointer, CONTROL_PATH_BYTES_MAX + 1)
    except (FileNotFoundError, NotADirectoryError):
        return data_dir / SOCKET_NAME
    except OSError as error:
        raise StoreError(f"{pointer}: {error.strerror}; run as the user who runs the node") from error
    if not text.startswith(b"/") or b"\0" in text or len(text) > CONTROL_PATH_BYTES_MAX:
        raise StoreError(f"{pointer} names no socket; start the node again, it writes a new one")
    return Path(os.fsdecode(text))


def _fits(path: Path) -> bool:
    return len(os.fsencode(path)) <= CONTROL_PATH_BYTES_MAX


def _lasting_folder() -> Path:
    """A private folder of this user with a short path. It is created if necessary."""
    refused = ""
    for place in _places():
        if not _fits(place / f"{2**64 - 1:x}-{2**64 - 1:x}.sock"):
            continue
        try:
            place.mkdir(mode=0o700, parents=True, exist_ok=True)
            found = place.lstat()
        except OSError as error:
            refused = refused or f"{place}: {error.strerror}"
            continue
        if stat.S_ISDIR(found.st_mode) and found.st_uid == os.geteuid() and not found.st_mode & 0o077:
            return place
        refused = refused or f"{place} is not a private folder of yours; another user may have created it"
    raise StoreError(f"no place for the node's control socket: {refused}. Set XDG_STATE_HOME to a folder of your own")


def _places() -> Iterator[Path]:
    """Candidates, best first. The home folder exists longest; a service may have none, or no permission to write
    there.
    """
    state = os.environ.get("XDG_STATE_HOME", "")
    if state.startswith("/"):
        yield Path(state) / "dfs"
    with suppress(RuntimeError):  # no home is known
        yield Path.home() / ".local/state/dfs"
    yield Path("/tmp") / f"dfs-{os.geteuid()}"  # others can write to /tmp, so the folder is checked


def _replace(path: Path, content: bytes) -> None:
    """Replace the file atomically. It is not synced, since each start of the node writes it again."""
    temporary = path.with_name(path.name + ".new")
    temporary.unlink(missing_ok=True)
    file = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        os.write(file, content)
    finally:
        os.close(file)
    temporary.replace(path)
