"""A node's data folder: its marker, its lock, and files that are never overwritten.

    marker        "dfsF1" | check 16 | msgpack    which node of which cluster this is; written last
    identity/marker                               a copy of it, written at the first start
    unfinished    empty                           the node is still being created and has never run
    node.lock     process id                      locked (flock) while a process uses the folder
    identity/  secrets/                           0600, written once
    chunks/  quarantine/  tmp/                    the chunk store; tmp/ is emptied at each start

An unmounted disk looks like an empty folder. If a node started on one, it would report all its chunks as lost and fill
the disk below the mount point. A folder without a marker is therefore never opened.

A node is created in two steps, since a joining node needs its identity on disk before it connects and learns only then
which cluster it is in. `create` begins, `commit` writes the marker. After a crash in between, creating again keeps
identity and secrets and discards the rest. `take_back` undoes a creation that failed.
"""

from __future__ import annotations

import contextlib
import fcntl
import logging
import os
import re
import shutil
import stat
import threading
import time
from dataclasses import dataclass, replace
from pathlib import Path
from types import TracebackType
from typing import Literal, Self

import msgspec
from blake3 import blake3

from dfs_core.advice import BEGIN_ANEW, advised
from dfs_core.disk.errors import content_of, is_damage, our_errors, pass_over
from dfs_core.disk.safe_open import check_kind, cut_off_hole, give_access, open_file
from dfs_core.encoding.operator_record import OPERATOR_NAME
from dfs_core.errors import InvalidInput, StoreError
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.model.member import check_role
from dfs_core.store.durable_io import Disk

_log = logging.getLogger(__name__)

MARKER_NAME = "marker"
_MARKER_COPY = f"identity/{MARKER_NAME}"
LOCK_NAME = "node.lock"
UNFINISHED_NAME = "unfinished"
PACKS_NAME, DELETIONS_NAME = "packs", "deleted"  # packs themselves are looked at when they are opened
FOLDERS = ("chunks", "tmp", "quarantine", "identity", "secrets")
_EMPTY = ("quarantine", "tmp")  # nothing in them is needed, so a missing one is made again
SecretKind = Literal["identity", "secrets"]
_DATABASES = (
    "state.copy",
    "log.end",
    *(f"{name}.sqlite{suffix}" for name in ("state", "log", "catalog") for suffix in ("", "-wal", "-shm", "-journal")),
)
BROUGHT = {"lost+found", ".DS_Store"}  # created by file systems and file managers
_WRITTEN = {OPERATOR_NAME}  # documents that an interrupted creation may have left
_OWN = {LOCK_NAME, UNFINISHED_NAME, *FOLDERS, *_DATABASES}
_NAME = re.compile(r"[A-Za-z0-9_-][A-Za-z0-9._-]{0,63}")
_FILE = re.compile(  # what has such a name is a file, and is made again if it is missing
    r"unfinished|control\.path|reserve|chunks\.count|(log|witness)\.end|state\.(copy|new)|node\.toml(\.copy)?"
    r"|[a-z.]+\.sqlite(-wal|-shm|-journal)?"
)


@dataclass(frozen=True, slots=True)
class _Before:
    """The state of the folder before `create`."""

    missing: tuple[Path, ...]  # folders that did not exist, outermost first
    rights: int  # the folder's mode
    locked: bool  # a lock file existed


class DataFolder:
    """A node's folder, locked for this process until `close`. All methods block and may be called from any thread."""

    def __init__(self, path: Path, lock: int, marker: Marker | None, disk: Disk, before: _Before | None = None) -> None:
        """Use `create` or `open`."""
        self._path, self._lock_file, self._marker, self._disk, self._before = path, lock, marker, disk, before
        self._open = True
        self._changing = threading.Lock()  # one writer at a time

    # -- opening and closing

    @classmethod
    def create(cls, path: Path, *, disk: Disk | None = None) -> DataFolder:
        """Create a node's folder, or continue an interrupted creation. `commit` finishes it.

        The folder may be absent, unfinished, or empty except for a configuration. Only its owner gets access.
        StoreError: it belongs to a node, contains other files, is in use, or cannot be written; nothing was changed.
        """
        disk, path = disk or Disk(), path.absolute()
        with our_errors(path):
            _refuse_used(path)
            before = _Before(_make_folders(path, disk), path.stat().st_mode, (path / LOCK_NAME).exists())
            lock = _lock(path)
            goes_on = (path / UNFINISHED_NAME).exists()
            try:
                _refuse_used(path)  # again, now that the folder is locked
                path.chmod(0o700)
                if not (path / UNFINISHED_NAME).exists():
                    disk.write_new(str(path / UNFINISHED_NAME), b"")
                disk.sync_folder(str(path))  # `unfinished` must be durable before anything else is written
                for name in FOLDERS:
                    disk.ensure_folder(str(path / name), sync=False)
                    (path / name).chmod(0o700)
                for name in _DATABASES:
                    (path / name).unlink(missing_ok=True)
                disk.sync_folder(str(path))
                _empty(path / "tmp")
            except BaseException:
                os.close(lock)
                raise
        return cls(path, lock, None, disk, None if goes_on else before)

    @classmethod
    def open(cls, path: Path, *, disk: Disk | None = None) -> DataFolder:
        """Open and lock a node's folder, and empty tmp/. A damaged marker is replaced by its copy.

        StoreError: it has no marker, the marker and its copy are damaged or from a newer dfs, another process uses the
        folder, or it cannot be used. The message says what to do. A folder without a marker is not changed.
        """
        disk, path = disk or Disk(), path.absolute()
        with our_errors(path):
            marker, is_copy = _read_marker(path)
            lock = _lock(path)
            try:
                for name in FOLDERS:
                    give_access(path / name)
                for name in _EMPTY:
                    if not (path / name).is_dir():
                        _set_aside(path, path / name)
                    disk.ensure_folder(str(path / name))
                _mend_files(path)
                for name in FOLDERS:  # they existed, since the marker is written last
                    if not (path / name).is_dir():
                        raise StoreError(f"{path / name} is missing: restore it, or replace this node by a new one")
                if (path / UNFINISHED_NAME).exists():  # a crash after the marker was written
                    (path / UNFINISHED_NAME).unlink()
                _empty(path / "tmp")
                folder = cls(path, lock, marker, disk)
                if is_copy:
                    _log.warning("%s was damaged and is replaced by its copy", path / MARKER_NAME)
                    folder._put_in_place(path / MARKER_NAME, marker.encode())
                elif not _has_copy(path):
                    with contextlib.suppress(StoreError, OSError):  # no space: the next start tries again
                        folder._put_in_place(path / _MARKER_COPY, marker.encode())
            except BaseException:
                os.close(lock)
                raise
        return folder

    def commit(self, marker: Marker) -> None:
        """Finish `create` by writing the marker."""
        if self._marker is not None:
            raise ValueError("the folder has a marker already")
        self._place(self._path / MARKER_NAME, marker.encode())
        with our_errors(self._path):
            (self._path / UNFINISHED_NAME).unlink(missing_ok=True)  # if a crash undoes this, `open` repeats it
        self._marker = marker

    def hold(self) -> None:
        """From now on this is a vault with a hold, which older programs refuse."""
        if self.marker.format < HOLDING:
            with self._changing, our_errors(self._path):
                raise_format(self._path, HOLDING, self._disk)
            self._marker = replace(self.marker, format=HOLDING)

    def take_back(self) -> None:
        """Undo `create`, instead of `commit`. Files that existed before stay.

        Does nothing if `create` continued an earlier creation, whose identity others may know. Never raises: what
        cannot be removed is left as an unfinished creation.
        """
        if self._marker is not None or self._before is None:
            return
        with contextlib.suppress(OSError):
            for name in FOLDERS:
                shutil.rmtree(self._path / name)
            for name in (*_DATABASES, *_WRITTEN, UNFINISHED_NAME, *(() if self._before.locked else (LOCK_NAME,))):
                (self._path / name).unlink(missing_ok=True)
            self._path.chmod(stat.S_IMODE(self._before.rights))
            for folder in reversed(self._before.missing):
                with contextlib.suppress(OSError):  # it may contain other files by now
                    folder.rmdir()
        self._before = None

    def close(self) -> None:
        """Release the lock. Idempotent."""
        if self._open:
            self._open = False
            os.close(self._lock_file)  # not deleted: otherwise two processes could hold locks on different files

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    # -- content

    @property
    def path(self) -> Path:
        """The folder, as an absolute path."""
        return self._path

    @property
    def marker(self) -> Marker:
        """The node that this folder belongs to. ValueError before `commit`."""
        if self._marker is None:
            raise ValueError("the folder's creation is not finished, so it is nobody's yet")
        return self._marker

    def has_secret(self, kind: SecretKind, name: str) -> bool:
        """Whether the file exists. StoreError: the folder cannot be read."""
        path = self._secret_path(kind, name)
        with our_errors(path):
            return path.exists()

    def secret_names(self, kind: SecretKind) -> list[str]:
        """The names of the files of this kind, in order. StoreError: the folder cannot be read."""
        return secret_names(self._path, kind)

    def read_secret(self, kind: SecretKind, name: str) -> bytes:
        """Read a file. StoreError: it is missing, or other users can access it."""
        return read_private(self._secret_path(kind, name))

    def write_secret(self, kind: SecretKind, name: str, content: bytes) -> None:
        """Write a new file that only its owner can read. On disk when this returns. Idempotent.

        StoreError: it exists with other content, which is not changed. StoreFull: nothing was written.
        """
        path = self._secret_path(kind, name)
        with self._changing, our_errors(path):
            if not path.exists():
                self._put_in_place(path, content)
                return
        if self.read_secret(kind, name) != content:
            if self._marker is not None:
                raise StoreError(f"{path} exists with other content and is never overwritten: it may be damaged")
            raise StoreError(
                f"{path} exists and is never overwritten: an earlier creation was cut off here. A join goes on"
                f" when it is run again with the same invitation; otherwise remove {self._path} and begin anew"
            )
        with our_errors(path):  # an interrupted creation may not have synced the name
            self._disk.sync_folder(str(path.parent))

    def set_aside(self, kind: SecretKind, name: str) -> None:
        """Move a damaged file to quarantine/, so that it can be written again."""
        path = self._secret_path(kind, name)
        with self._changing, our_errors(path):
            self._disk.rename(str(path), f"{self._path}/quarantine/{name}.{time.time_ns():x}")
            self._disk.sync_folder(str(path.parent))

    def replace_document(self, name: str, content: bytes) -> None:
        """Write a file at the top of the folder, atomically and durably, that only its owner can read.

        StoreFull: the old content stays.
        """
        if name in _OWN or name == MARKER_NAME or not _NAME.fullmatch(name):
            raise ValueError(f"not a document's name: {name!r}")
        self._place(self._path / name, content)

    def keep_copy(self, name: str, content: bytes) -> None:
        """Write the copy of a document to identity/, atomically and durably. StoreFull: the old one stays."""
        self._place(self._path / "identity" / name, content)

    def _secret_path(self, kind: SecretKind, name: str) -> Path:
        if kind not in ("identity", "secrets") or not _NAME.fullmatch(name):
            raise ValueError(f"not a secret's name: {kind!r}, {name!r}")
        return self._path / kind / name

    def _place(self, path: Path, content: bytes) -> None:
        with self._changing, our_errors(path):
            self._put_in_place(path, content)

    def _put_in_place(self, path: Path, content: bytes) -> None:
        if not self._open:
            raise ValueError("the folder is closed")
        _put_in_place(self._path, path, content, self._disk)


def _put_in_place(folder: Path, path: Path, content: bytes, disk: Disk) -> None:
    """Write a file below a node's folder, atomically and durably. Raises OSError."""
    temporary = f"{folder}/tmp/{path.name}.new"
    with contextlib.suppress(FileNotFoundError):
        disk.unlink(temporary)
    disk.write_new(temporary, content)
    if path.is_dir():  # damage has made it, and no file can replace it
        _set_aside(folder, path)
    disk.rename(temporary, str(path))
    disk.sync_folder(str(path.parent))


def raise_format(folder: Path, number: int, disk: Disk) -> None:
    """From now on, a program must know this format to use the folder. Durable; a higher format stays.

    Raises OSError. StoreError: the marker is damaged.
    """
    if (folder / MARKER_NAME).exists():  # otherwise it is not a node's
        marker = _read_marker(folder)[0]
        if marker.format < number:
            _set_format(folder, marker, number, disk)


def unpacked(folder: Path, disk: Disk) -> None:
    """This folder has no packs any more, so older programs may use it. Raises OSError, StoreError."""
    marker = _read_marker(folder)[0]
    if marker.format == PACKED:
        _set_format(folder, marker, PLAIN, disk)


def _set_format(folder: Path, marker: Marker, number: int, disk: Disk) -> None:
    for path in (folder / _MARKER_COPY, folder / MARKER_NAME):
        _put_in_place(folder, path, replace(marker, format=number).encode(), disk)


class FolderInUse:
    """Read-only access to the secrets of a folder that a running node has locked."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def secret_names(self, kind: SecretKind) -> list[str]:
        """As `DataFolder.secret_names`."""
        return secret_names(self.path, kind)

    def read_secret(self, kind: SecretKind, name: str) -> bytes:
        """As `DataFolder.read_secret`."""
        return read_private(self.path / kind / name)

    def write_secret(self, kind: SecretKind, name: str, content: bytes) -> None:
        """StoreError: only the node may write."""
        raise StoreError(f"{self.path} is in use: its node alone writes {kind} there")


def secret_names(path: Path, kind: SecretKind) -> list[str]:
    """The names of the secrets of this kind in a folder, which may be in use, in order. StoreError."""
    with our_errors(path / kind):
        return sorted(entry.name for entry in os.scandir(path / kind) if _NAME.fullmatch(entry.name))


def read_private(path: Path) -> bytes:
    """Read a file; a damaged one counts as empty. StoreError: it is missing, or other users can access it."""
    with our_errors(path):
        try:
            content = content_of(path)
        except FileNotFoundError as error:
            raise StoreError(f"{path} is missing: restore it, or replace this node by a new one") from error
        if content and stat.S_IMODE(path.stat().st_mode) & 0o077:
            raise StoreError(
                f"{path} may be read by other users: run 'chmod 600 {path}', and consider whether somebody has read it"
            )
        return content


def marker_of(path: Path) -> Marker:
    """Which node of which cluster a folder belongs to, without opening it. StoreError: it does not say."""
    with our_errors(path):
        return _read_marker(path)[0]


def _read_marker(path: Path) -> tuple[Marker, bool]:
    """The marker, and whether it is from the copy because the file itself is damaged."""
    try:
        data = content_of(path / MARKER_NAME)
    except (FileNotFoundError, NotADirectoryError) as error:
        if (path / UNFINISHED_NAME).exists():
            raise StoreError(
                f"{path}: the making of this node was cut off. Run 'dfs-core join' again with the same invitation,"
                " or remove the folder and begin anew"
            ) from error
        raise StoreError(
            f"{path} is not a node's folder, or its disk is not mounted (there is no marker in it)."
            f" Mount it; for a new node run 'dfs-core init' or 'dfs-core join'{_how_to_restore(path)}"
        ) from error
    try:
        return Marker.decode(data, path / MARKER_NAME), False
    except StoreError as damaged:
        if _format(data) > FORMAT:
            raise
        try:
            return Marker.decode(content_of(path / _MARKER_COPY), path / _MARKER_COPY), True
        except (OSError, StoreError):
            raise damaged from None


def _how_to_restore(path: Path) -> str:
    """What else to do about a missing marker, if its copy is there."""
    copy = path / _MARKER_COPY
    return (
        f". If only the marker was deleted, 'cp {copy} {path / MARKER_NAME}' brings it back" if copy.is_file() else ""
    )


def _refuse_used(path: Path) -> None:
    """StoreError unless a node can be created here. A node's folder that lost its marker is refused, too."""
    try:
        names = set(os.listdir(path))  # noqa: PTH208 - names are all that is wanted
    except FileNotFoundError:
        return
    except NotADirectoryError as error:
        raise StoreError(f"{path} is a file; give a folder that is new or empty") from error
    if MARKER_NAME in names:
        raise StoreError(f"{path} is a node's folder already; nothing was changed. Start it with 'dfs-core node'")
    allowed = {*BROUGHT, "node.toml"} | (_OWN | _WRITTEN if UNFINISHED_NAME in names else {LOCK_NAME})
    foreign = sorted(names - allowed)
    if foreign:
        raise StoreError(f"{path} is not empty (it holds {foreign[0]!r}); give a folder that is new or empty")


def _make_folders(path: Path, disk: Disk) -> tuple[Path, ...]:
    """Create the folder and its parents durably. Returns those that were missing, outermost first."""
    missing = [folder for folder in (path, *path.parents) if not folder.exists()][::-1]
    for folder in missing:
        disk.ensure_folder(str(folder))
    return tuple(missing)


def _lock(path: Path) -> int:
    """Lock the folder and return the open lock file. The kernel releases the lock when the process ends."""
    file = _open_lock(path)
    try:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            holder = os.read(file, 20).decode("ascii", "replace").strip()
            who = f"the process {holder}" if holder.isdecimal() else "another process"
            raise StoreError(f"{path} is in use by {who}: stop it first, or give another folder") from error
        if not os.path.samestat(os.fstat(file), (path / LOCK_NAME).stat()):  # `take_back` has deleted it meanwhile
            raise StoreError(f"{path} was in use by another process a moment ago: try again")
        os.ftruncate(file, 0)
        os.pwrite(file, f"{os.getpid()}\n".encode(), 0)
    except BaseException:
        os.close(file)
        raise
    return file


def _open_lock(path: Path) -> int:
    """Open the lock file. If something else has its name, one process at a time replaces that."""
    try:
        return open_file(path / LOCK_NAME, os.O_RDWR | os.O_CREAT)
    except OSError as error:
        if not is_damage(error):
            raise
    folder = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.flock(folder, fcntl.LOCK_EX)
        _set_aside_if_odd(path, path / LOCK_NAME)
        return open_file(path / LOCK_NAME, os.O_RDWR | os.O_CREAT)
    finally:
        os.close(folder)


def _mend_files(path: Path) -> None:
    """Move to quarantine what has the name of a file and is none, so that it counts as missing, as if deleted.

    Files get access for their owner again, and lose a hole at their end that a wrong size has added.
    """
    for entry in os.scandir(path):
        if _FILE.fullmatch(entry.name):
            give_access(entry.path)
            _set_aside_if_odd(path, Path(entry.path))
            with contextlib.suppress(OSError):  # whoever uses the file finds out
                cut_off_hole(entry.path)
    _set_aside_if_odd(path, path / PACKS_NAME / DELETIONS_NAME)


def _set_aside_if_odd(folder: Path, path: Path) -> None:
    try:
        check_kind(path)
    except OSError as error:
        _log.warning("%s is moved to quarantine/: %s", path, error.strerror)
        _set_aside(folder, path)


def _set_aside(folder: Path, path: Path) -> None:
    """Move what has this name, if anything, to quarantine/. Raises OSError."""
    aside = folder / "quarantine"
    if path == aside:  # it is no folder itself
        aside = folder
    else:
        aside.mkdir(mode=0o700, exist_ok=True)
    with contextlib.suppress(FileNotFoundError):
        path.rename(aside / f"{path.name}.{time.time_ns():x}")


def _has_copy(path: Path) -> bool:
    """Whether the copy of the marker can be read. One of a newer release is left alone."""
    try:
        data = content_of(path / _MARKER_COPY)
        Marker.decode(data, path / _MARKER_COPY)
    except FileNotFoundError:
        return False
    except StoreError:
        return _format(data) > FORMAT
    return True


def _empty(folder: Path) -> None:
    """Delete the files in a folder."""
    for entry in os.scandir(folder):
        if not entry.is_dir(follow_symlinks=False):
            try:
                os.unlink(entry.path)  # noqa: PTH108 - scandir gives a string
            except OSError as error:
                pass_over(entry.path, error, deleting=True)


# -- The marker: "dfsF1" | check 16 | msgpack map (cluster, node, role, capacity)
#
# The check is the start of the BLAKE3 digest of the rest. The digit is the version of the format: a newer program reads
# all older ones, an older program refuses newer ones.
#
# Format 2 has chunks in packs, which an older program would report as lost.
#
# Format 3 is a vault with a hold, and no other folder. An older program would delete at once what the cluster orders
# away, also what is held already, so it must not run there. Nothing may lower this format: the hold would end with it.
FORMAT = 3
PLAIN, PACKED, HOLDING = 1, 2, 3
_PREFIX = b"dfsF"
_CHECK_BYTES = 16


class _Document(msgspec.Struct):
    cluster: bytes
    node: bytes
    role: str
    capacity: int


@dataclass(frozen=True, slots=True)
class Marker:
    """The node that a folder belongs to. `role` and `capacity` (in bytes) as of its admission."""

    cluster: ClusterId
    node: NodeId
    role: str
    capacity: int
    format: int = PLAIN

    def encode(self) -> bytes:
        """The content of the marker file."""
        body = msgspec.msgpack.encode(_Document(self.cluster.digest, self.node.digest, self.role, self.capacity))
        return _PREFIX + str(self.format).encode() + _check(body, self.format) + body

    @classmethod
    def decode(cls, data: bytes, path: Path) -> Marker:
        """Decode a marker file. `path` is used in messages. StoreError: it is damaged or from a newer dfs."""
        damaged = StoreError(
            advised(f"{path} is damaged. Check the disk; if only this file is, restore it from a backup", BEGIN_ANEW())
        )
        number = _format(data)
        if not number:
            raise damaged
        if number > FORMAT:
            raise StoreError(
                f"{path} was written by a newer dfs (format {number}, this one knows up to {FORMAT}): upgrade dfs"
            )
        body = data[len(_PREFIX) + 1 + _CHECK_BYTES :]
        if data[len(_PREFIX) + 1 :][:_CHECK_BYTES] != _check(body, number):
            raise damaged
        try:
            found = msgspec.msgpack.decode(body, type=_Document)
            return cls(ClusterId(found.cluster), NodeId(found.node), check_role(found.role), found.capacity, number)
        except (msgspec.MsgspecError, InvalidInput) as error:
            raise damaged from error


def _format(data: bytes) -> int:
    """The format that a marker file gives; 0 if it is no marker."""
    digit = data[len(_PREFIX) : len(_PREFIX) + 1]
    return int(digit) if data.startswith(_PREFIX) and digit.isdigit() else 0


def _check(body: bytes, number: int) -> bytes:
    """From format 2 on it includes the format, so that a flipped bit makes no folder one of another format."""
    return blake3(body if number == PLAIN else b"%d" % number + body).digest(_CHECK_BYTES)
