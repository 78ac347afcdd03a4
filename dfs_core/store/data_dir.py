"""A node's data directory: its marker file, its lock, and the write-once files with identity and secrets.

    marker        "dfsF1" | check 16 | msgpack    identifies the node and its cluster; written last
    identity/marker                               a copy of the marker, written at the first start
    unfinished    empty                           the node is still being created and has never run
    rejected      the reason                      the cluster has rejected the node (`machine/rejection_mark.py`)
    node.lock     process id                      locked (flock) while a process uses the directory
    disks.json    JSON                            the disks with chunks, if any was added (`disk_list.py`)
    autolock                                      the wrapped key of an encrypted directory (`dfs_core.autolock`)
    identity/  secrets/                           0600, written once
    chunks/  quarantine/  tmp/                    the chunk store; tmp/ is emptied at each start
    README-dfs.txt …                              for reading the chunks without dfs (`dfs_core.reader`)

An unmounted disk looks like an empty directory. A node that started there would report all its chunks as lost and fill
the disk underneath the mount point. A directory without a marker is therefore never opened.

A node is created in two steps, because a joining node needs its identity on disk before it connects, and only then
learns which cluster it is in. `create` prepares the directory, and `commit` writes the marker. After a crash in
between, a second `create` keeps identity and secrets and discards the rest. `abort_create` undoes a failed creation.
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
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from types import TracebackType
from typing import Literal, Self

from dfs_core import reader
from dfs_core.autolock import conversion_commit
from dfs_core.autolock.disk_key import available_key, key_of, using_key
from dfs_core.autolock.encrypted_file import from_stored, to_stored
from dfs_core.autolock.slots import SLOTS_COPY, SLOTS_NAME, KeySlots, read_slots, slots_lost
from dfs_core.disk import presence
from dfs_core.disk.damage_tolerant_open import check_file_type, open_file, restore_owner_access, truncate_trailing_hole
from dfs_core.disk.incidental_names import is_incidental
from dfs_core.disk.io_error_classification import is_damage, read_or_empty, skip_damaged_file, translate_os_errors
from dfs_core.encoding.marker_format import (
    FORMAT,
    FORMAT_CONVERTING,
    FORMAT_DELETION_HOLD,
    FORMAT_DISKS,
    FORMAT_DISKS_AND_HOLD,
    FORMAT_PACKED,
    Marker,
    format_of,
)
from dfs_core.encoding.operator_file_format import OPERATOR_NAME
from dfs_core.errors import Expelled, StoreError
from dfs_core.machine.directory_state import MARKER_NAME as MARKER_NAME
from dfs_core.machine.directory_state import UNFINISHED_NAME
from dfs_core.machine.rejection_mark import is_marked, why_rejected
from dfs_core.problems.advice import FINISH_NODE
from dfs_core.store.durable_io import Disk
from dfs_core.util.format import shell_word

_log = logging.getLogger(__name__)
_changing_format = threading.Lock()  # the first pack must not undo a higher format

_MARKER_COPY = f"identity/{MARKER_NAME}"
LOCK_NAME = "node.lock"
DISKS_NAME = "disks.json"
PACKS_NAME, DELETIONS_NAME = "packs", "deleted"  # the packs themselves are checked when they are opened
SUBDIRECTORIES = ("chunks", "tmp", "quarantine", "identity", "secrets")
_RECREATED = ("quarantine", "tmp")  # their content is not needed, so a missing one is recreated
SecretKind = Literal["identity", "secrets"]
_DATABASES = (
    "state.copy",
    "log.end",
    *(f"{name}.sqlite{suffix}" for name in ("state", "log", "catalog") for suffix in ("", "-wal", "-shm", "-journal")),
)
_LEFTOVERS = {OPERATOR_NAME}  # files that an interrupted creation may have left
_STAMPS = {"node.stamp", "node.stamp.new"}  # a running node recreates them if its directory is emptied
_OWN = {LOCK_NAME, UNFINISHED_NAME, SLOTS_NAME, *SUBDIRECTORIES, *_DATABASES}
_NAME = re.compile(r"[A-Za-z0-9_-][A-Za-z0-9._-]{0,63}")
_FILE = re.compile(  # names that must be regular files, and that are recreated if missing
    r"unfinished|control\.path|reserve|chunks\.count|(log|witness)\.end|state\.(copy|new)|node\.toml(\.copy)?"
    r"|disks\.json"
    r"|[a-z.]+\.sqlite(-wal|-shm|-journal)?"
)


@dataclass(frozen=True, slots=True)
class _PriorState:
    """The state of the data directory before `create`, which `abort_create` restores."""

    missing: tuple[Path, ...]  # directories that did not exist, outermost first
    mode: int  # of the data directory
    locked: bool  # a lock file existed


class DataDir:
    """A node's data directory, locked by this process until `close`.

    All methods do blocking I/O and may be called from any thread.
    """

    def __init__(
        self, path: Path, lock: int, marker: Marker | None, disk: Disk, before: _PriorState | None = None
    ) -> None:
        """Do not call this directly; use `create` or `open`."""
        self._path, self._lock_file, self._marker, self._disk, self._before = path, lock, marker, disk, before
        self._open = True
        self._changing = threading.Lock()  # one writer at a time
        self._key_in_use = contextlib.ExitStack()
        self._slots: KeySlots | None = None

    # -- opening and closing

    @classmethod
    def create(cls, path: Path, *, disk: Disk | None = None) -> DataDir:
        """Create a data directory, or resume an interrupted creation. Call `commit` to finish it.

        The directory may be absent, unfinished, or empty except for node.toml. Only its owner gets access. Raises
        StoreError, without changing anything, if it already belongs to a node, contains other files, is in use, or is
        not writable.
        """
        disk, path = disk or Disk(), path.absolute()
        with translate_os_errors(path):
            check_unused(path)
            before = _PriorState(_make_directories(path, disk), path.stat().st_mode, presence.exists(path / LOCK_NAME))
            lock = _lock(path)
            resumed = presence.exists(path / UNFINISHED_NAME)
            try:
                check_unused(path)  # again, now that the directory is locked
                path.chmod(0o700)
                if not presence.exists(path / UNFINISHED_NAME):
                    disk.write_new(str(path / UNFINISHED_NAME), b"")
                disk.fsync_directory(str(path))  # `unfinished` must be durable before anything else is written
                for name in SUBDIRECTORIES:
                    disk.ensure_directory(str(path / name), sync=False)
                    (path / name).chmod(0o700)
                for name in _DATABASES:
                    (path / name).unlink(missing_ok=True)
                disk.fsync_directory(str(path))
                _delete_files_in(path / "tmp")
                data_dir = cls(path, lock, None, disk, None if resumed else before)
                data_dir._load_key(even_if_locked=True)
            except BaseException:
                os.close(lock)
                raise
        return data_dir

    @classmethod
    def open(
        cls, path: Path, *, disk: Disk | None = None, even_if_rejected: bool = False, even_if_locked: bool = False
    ) -> DataDir:
        """Open and lock a data directory, and empty tmp/. A damaged marker is replaced by its copy.

        Raises StoreError if there is no marker, if both the marker and its copy are damaged, if the marker is from a
        newer dfs, or if the directory is locked by another process or otherwise unusable. The message says what to do.
        A directory without a marker is never changed. Raises Expelled if the cluster has rejected the node, unless
        `even_if_rejected` is set. Raises NodeLocked if autolock's key is missing, unless `even_if_locked` is set.
        """
        disk, path = disk or Disk(), path.absolute()
        with translate_os_errors(path):
            marker, is_copy = _read_marker(path)
            lock = _lock(path)
            try:
                if not even_if_rejected and is_marked(path):
                    raise Expelled(why_rejected(path))
                marker = _settle_conversion(path, marker, disk)
                for name in SUBDIRECTORIES:
                    restore_owner_access(path / name)
                for name in _RECREATED:
                    if not presence.is_dir(path / name):
                        _quarantine(path, path / name)
                    disk.ensure_directory(str(path / name))
                _repair_files(path)
                for name in SUBDIRECTORIES:  # they existed, since the marker is written last
                    if not (name == "chunks" and marker.has_added_disks) and not presence.is_dir(path / name):
                        raise StoreError(f"{path / name} is missing: restore it, or replace this node with a new one")
                if presence.exists(path / UNFINISHED_NAME):  # a crash after the marker was written
                    (path / UNFINISHED_NAME).unlink()
                _delete_files_in(path / "tmp")
                data_dir = cls(path, lock, marker, disk)
                if is_copy:
                    _log.warning("%s was damaged; restoring it from its copy", path / MARKER_NAME)
                    data_dir._write_atomically(path / MARKER_NAME, marker.encode())
                elif not _has_copy(path):
                    with contextlib.suppress(StoreError, OSError):  # no space: the next start tries again
                        data_dir._write_atomically(path / _MARKER_COPY, marker.encode())
                data_dir._load_key(even_if_locked=even_if_locked)
            except BaseException:
                os.close(lock)
                raise
        return data_dir

    def discard_keys(self, *kinds: SecretKind) -> None:
        """Erase the keys that an interrupted creation has left. Its node has never run, so they protect no data."""
        assert self._marker is None
        for kind in kinds:
            for name in self.secret_names(kind):
                if f"{kind}/{name}" != SLOTS_COPY:
                    with translate_os_errors(self._path):
                        conversion_commit.erase(self._path / kind / name, Disk())

    def start_over(self) -> None:
        """Discard all that an interrupted creation has left: its keys, and its autolock."""
        self.discard_keys("secrets", "identity")
        if self._slots is not None:
            with translate_os_errors(self._path):
                for name in (SLOTS_NAME, SLOTS_COPY):
                    conversion_commit.erase(self._path / name, Disk())
            self._load_key()

    def remove_unfinished(self) -> None:
        """Undo this creation together with the interrupted one that it has resumed. The directory itself stays."""
        self.start_over()
        self._before = _PriorState((), self._path.stat().st_mode, locked=False)
        self.abort_create()

    def commit(self, marker: Marker) -> None:
        """Finish `create` by writing the marker."""
        if self._marker is not None:
            raise ValueError("internal error: the data directory already has a marker file")
        marker = _with_lock_of(self._slots, marker)
        self._write_locked(self._path / MARKER_NAME, marker.encode())
        with translate_os_errors(self._path):
            (self._path / UNFINISHED_NAME).unlink(missing_ok=True)  # if a crash undoes this, `open` repeats it
        self._marker = marker

    def replace_marker(self, marker: Marker) -> None:
        """Durably replace the marker and its copy, because the directory now belongs to another node."""
        marker = _with_lock_of(self._slots, marker)
        for name in (_MARKER_COPY, MARKER_NAME):
            self._write_locked(self._path / name, marker.encode())
        self._marker = marker

    def enable_deletion_hold(self) -> None:
        """Mark this node as a vault with a deletion hold, so that older releases refuse to open its directory."""
        if not self.marker.has_deletion_hold:
            number = FORMAT_DISKS_AND_HOLD if self.marker.has_added_disks else FORMAT_DELETION_HOLD
            self._rewrite_marker(replace(self.marker, format=number))

    def record_disks(self, capacity: int, *, are_added: bool) -> None:
        """Record the capacity of the node's disks, and whether older releases would miss chunks on added ones."""
        if self.marker.has_deletion_hold:
            number = FORMAT_DISKS_AND_HOLD if are_added else FORMAT_DELETION_HOLD
        else:
            number = FORMAT_DISKS if are_added else FORMAT_PACKED
        marker = _with_lock_of(self._slots, replace(self.marker, capacity=capacity, format=number))
        if marker != self.marker:
            self._rewrite_marker(marker)

    def _rewrite_marker(self, marker: Marker) -> None:
        with _changing_format:
            self.replace_marker(marker)

    def abort_create(self) -> None:
        """Undo `create`; call this instead of `commit`. Files that existed before `create` are kept.

        Does nothing if `create` resumed an earlier creation, since other nodes may already know that identity. Never
        raises: anything that cannot be removed is left behind as an unfinished creation.
        """
        if self._marker is not None or self._before is None:
            return
        with contextlib.suppress(OSError):
            for name in SUBDIRECTORIES:
                shutil.rmtree(self._path / name)
            for name in (
                *_DATABASES,
                *_LEFTOVERS,
                SLOTS_NAME,
                UNFINISHED_NAME,
                *(() if self._before.locked else (LOCK_NAME,)),
            ):
                (self._path / name).unlink(missing_ok=True)
            self._path.chmod(stat.S_IMODE(self._before.mode))
            for directory in reversed(self._before.missing):
                with contextlib.suppress(OSError):  # it may contain other files by now
                    directory.rmdir()
        self._before = None

    def close(self) -> None:
        """Release the lock. Idempotent."""
        if self._open:
            self._open = False
            self._key_in_use.close()
            os.close(self._lock_file)  # not deleted: otherwise two processes could hold locks on different files

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    # -- autolock

    @property
    def slots(self) -> KeySlots | None:
        """The slots with the directory's disk key, or None without autolock."""
        return self._slots

    def _load_key(self, *, even_if_locked: bool = False) -> None:
        """Read the slots, and keep their key in use until `close`, even if their files are lost meanwhile."""
        self._key_in_use.close()
        self._slots = read_slots(self._path)
        if self._slots is None and self._marker is not None and self._marker.has_autolock:
            raise slots_lost(self._path)
        if self._slots is not None and (not even_if_locked or available_key(self._path, self._slots)):
            self._key_in_use.enter_context(using_key(self._path, key_of(self._path)))
            with contextlib.suppress(StoreError):  # no space: the next start tries again
                self.update_slots(lambda slots: slots)

    def start_encrypted(self, slots: KeySlots) -> None:
        """Give autolock to a directory that is being created and has no secret yet. The key must be unlocked."""
        self._slots = slots
        self.update_slots(lambda slots: slots)
        self._load_key()

    def update_slots(self, change: Callable[[KeySlots], KeySlots]) -> None:
        """Durably replace the slots by `change(slots)`. This also mends a file of them that is damaged or missing."""
        with self._changing:
            assert self._slots is not None
            slots = change(self._slots)
            for name in (SLOTS_COPY, SLOTS_NAME):
                with translate_os_errors(path := self._path / name):
                    if not presence.exists(path) or read_or_empty(path) != slots.encode():
                        with self.erasing_replaced(name):  # a remnant of an old slot has the same disk key
                            self._write_atomically(path, slots.encode())
            self._slots = slots

    @contextlib.contextmanager
    def erasing_replaced(self, name: str) -> Iterator[None]:
        """With autolock, overwrite the file that the block replaces. A second link keeps its blocks until then."""
        if self._slots is None:
            yield
            return
        link = self._path / "tmp" / f"{name.replace('/', '+')}.replaced"
        with contextlib.suppress(OSError):  # the file is missing, or the file system has no links
            os.link(self._path / name, link, follow_symlinks=False)
        try:
            yield
        finally:
            with contextlib.suppress(OSError):
                conversion_commit.erase(link, Disk())  # it only unlinks a file that was not replaced

    def commit_conversion(self, slots: KeySlots | None) -> None:
        """Replace the directory's files by the converted ones that are staged. `open` finishes this after a crash.

        `slots` are those of the staged files, or None if these are in the clear.
        """
        with translate_os_errors(self._path):
            marker = _with_lock_of(slots, self.marker)
            conversion_commit.prepare(self._path, marker.encode(), self._disk)
            _set_format(self._path, marker, FORMAT_CONVERTING, self._disk)
            self._marker = _settle_conversion(self._path, replace(marker, format=FORMAT_CONVERTING), self._disk)
        self._load_key()

    # -- content

    @property
    def path(self) -> Path:
        """The absolute path of the data directory."""
        return self._path

    @property
    def marker(self) -> Marker:
        """The marker, which identifies this directory's node and cluster. Raises ValueError before `commit`."""
        if self._marker is None:
            raise ValueError("internal error: the data directory is still being created, so it has no marker file yet")
        return self._marker

    def has_secret(self, kind: SecretKind, name: str) -> bool:
        """Return whether the secret's file exists. Raises StoreError if the directory cannot be read."""
        path = self._secret_path(kind, name)
        with translate_os_errors(path):
            return presence.exists(path)

    def secret_names(self, kind: SecretKind) -> list[str]:
        """Return the sorted file names in identity/ or secrets/. Raises StoreError if they cannot be listed."""
        return secret_names(self._path, kind)

    def read_secret(self, kind: SecretKind, name: str) -> bytes:
        """Read a secret. Raises StoreError if its file is missing or accessible to other users."""
        return read_private(self._secret_path(kind, name))

    def write_secret(self, kind: SecretKind, name: str, content: bytes) -> None:
        """Durably write a secret to a new file that only its owner can read. Idempotent.

        Raises StoreError if the file exists with different content; it is never overwritten. Raises StoreFull if the
        disk is full, in which case nothing is written.
        """
        path = self._secret_path(kind, name)
        with self._changing, translate_os_errors(path):
            if not presence.exists(path):
                self._write_atomically(path, to_stored(path, content))
                return
        if self.read_secret(kind, name) != content:
            raise StoreError(
                f"cannot write the secret {path}: the file exists with different content, so it may be damaged;"
                " it is never overwritten"
            )
        with translate_os_errors(path):  # an interrupted creation may not have fsynced the directory
            self._disk.fsync_directory(str(path.parent))

    def quarantine_secret(self, kind: SecretKind, name: str) -> None:
        """Move a damaged secret to quarantine/, so that it can be written again."""
        path = self._secret_path(kind, name)
        with self._changing, translate_os_errors(path):
            self._disk.rename(str(path), f"{self._path}/quarantine/{name}.{time.time_ns():x}")
            self._disk.fsync_directory(str(path.parent))

    def replace_document(self, name: str, content: bytes) -> None:
        """Atomically and durably write a file at the top of the data directory, readable only by its owner.

        Raises StoreFull if the disk is full, in which case the old content is kept.
        """
        if name in _OWN or name == MARKER_NAME or not _NAME.fullmatch(name):
            raise ValueError(f"internal error: invalid name for a file in the data directory: {name!r}")
        self._write_locked(self._path / name, content)

    def write_backup_copy(self, name: str, content: bytes) -> None:
        """Atomically and durably write a backup copy of a top-level file to identity/.

        Raises StoreFull if the disk is full, in which case the old copy is kept.
        """
        self._write_locked(self._path / "identity" / name, content)

    def _secret_path(self, kind: SecretKind, name: str) -> Path:
        if kind not in ("identity", "secrets") or not _NAME.fullmatch(name):
            raise ValueError(f"internal error: invalid secret name: {kind!r}, {name!r}")
        return self._path / kind / name

    def _write_locked(self, path: Path, content: bytes) -> None:
        with self._changing, translate_os_errors(path):
            self._write_atomically(path, content)

    def _write_atomically(self, path: Path, content: bytes) -> None:
        if not self._open:
            raise ValueError("internal error: cannot write a file: the data directory is closed")
        _write_atomically(self._path, path, content, self._disk)


def _with_lock_of(slots: KeySlots | None, marker: Marker) -> Marker:
    return marker.with_autolock(slots is not None, is_cluster_lock=slots is not None and slots.is_cluster_lock)


def _write_atomically(data_dir: Path, path: Path, content: bytes, disk: Disk) -> None:
    """Atomically and durably write a file inside a data directory. Raises OSError on failure."""
    temporary = f"{data_dir}/tmp/{path.name}.new"
    with contextlib.suppress(FileNotFoundError):
        disk.unlink(temporary)
    disk.write_new(temporary, content)
    if presence.is_dir(path):  # disk damage turned it into a directory, which rename cannot replace
        _quarantine(data_dir, path)
    disk.rename(temporary, str(path))
    disk.fsync_directory(str(path.parent))


def _settle_conversion(data_dir: Path, marker: Marker, disk: Disk) -> Marker:
    """Finish turning autolock on or off if that was committed, and otherwise discard it. Return the valid marker."""
    if marker.format == FORMAT_CONVERTING:
        staged = data_dir / conversion_commit.STAGING_NAME / conversion_commit.MARKER_NAME
        marker = Marker.decode(read_or_empty(staged), staged)
        conversion_commit.swap_files(data_dir, disk)
        if not marker.has_autolock:
            for name in (SLOTS_NAME, SLOTS_COPY):
                conversion_commit.erase(data_dir / name, disk)
        (data_dir / "tmp").mkdir(mode=0o700, exist_ok=True)
        _set_format(data_dir, marker, marker.format, disk)
    elif _format_of_copy(data_dir) == FORMAT_CONVERTING:  # the commit reached only the copy
        _set_format(data_dir, marker, marker.format, disk)
    conversion_commit.discard(data_dir, disk)
    return marker


def raise_format(data_dir: Path, number: int, disk: Disk) -> None:
    """Durably raise the format version in the marker file to `number`, so that older releases refuse the directory.

    A higher version is left unchanged. Raises StoreError if the marker is damaged, and OSError if it cannot be written.
    """
    if presence.exists(data_dir / MARKER_NAME):  # otherwise this is not a node's data directory
        with _changing_format:
            marker = _read_marker(data_dir)[0]
            if marker.format < number:
                _set_format(data_dir, marker, number, disk)


def _set_format(data_dir: Path, marker: Marker, number: int, disk: Disk) -> None:
    for path in (data_dir / _MARKER_COPY, data_dir / MARKER_NAME):
        _write_atomically(data_dir, path, replace(marker, format=number).encode(), disk)


class ReadOnlyDataDir:
    """Read-only access to the secrets in a data directory that a running node has locked."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def secret_names(self, kind: SecretKind) -> list[str]:
        """Return the sorted file names in identity/ or secrets/. Raises StoreError if they cannot be listed."""
        return secret_names(self.path, kind)

    def read_secret(self, kind: SecretKind, name: str) -> bytes:
        """Read a secret. Raises StoreError if its file is missing or accessible to other users."""
        return read_private(self.path / kind / name)

    def write_secret(self, kind: SecretKind, name: str, content: bytes) -> None:
        """Always raise StoreError: only the running node may write secrets."""
        raise StoreError(f"{self.path} is in use: only the running node may write to {kind}/")


def secret_names(path: Path, kind: SecretKind) -> list[str]:
    """Return the sorted file names in identity/ or secrets/ of a data directory, which may be in use.

    Raises StoreError if they cannot be listed.
    """
    with translate_os_errors(path / kind):
        return sorted(entry.name for entry in os.scandir(path / kind) if _NAME.fullmatch(entry.name))


def read_private(path: Path) -> bytes:
    """Read a file in identity/ or secrets/, which only its owner may access. A damaged file is returned as empty.

    Raises StoreError if the file is missing or accessible to other users.
    """
    with translate_os_errors(path):
        try:
            content = read_or_empty(path)
        except FileNotFoundError as error:
            raise StoreError(f"{path} is missing: restore it, or replace this node with a new one") from error
        if content and stat.S_IMODE(path.stat().st_mode) & 0o077:
            raise StoreError(
                f"{path} is accessible to other users: protect the whole data directory with"
                f" 'chmod -R go-rwx {shell_word(str(path.parent.parent))}', and check who may have read it"
            )
        return from_stored(path, content)


def marker_of(path: Path) -> Marker:
    """Read a data directory's marker without locking it. Raises StoreError if there is no valid marker."""
    with translate_os_errors(path):
        return _read_marker(path)[0]


def _read_marker(path: Path) -> tuple[Marker, bool]:
    """Return the marker, and whether it was read from the copy because the original is damaged."""
    try:
        data = read_or_empty(path / MARKER_NAME)
    except (FileNotFoundError, NotADirectoryError) as error:
        if presence.exists(path / UNFINISHED_NAME):
            raise StoreError(
                f"{path}: the creation of this node was interrupted. {FINISH_NODE().capitalize()}"
            ) from error
        raise StoreError(
            f"{path} is not a node's data directory, or its disk is not mounted (it has no marker file)."
            f" Mount the disk, or for a new node run 'dfs-core init' or 'dfs-core join'{_restore_advice(path)}"
        ) from error
    try:
        return Marker.decode(data, path / MARKER_NAME), False
    except StoreError as damaged:
        if format_of(data) > FORMAT:
            raise
        try:
            return Marker.decode(read_or_empty(path / _MARKER_COPY), path / _MARKER_COPY), True
        except (OSError, StoreError):
            raise damaged from None


def _restore_advice(path: Path) -> str:
    """Return advice on restoring a missing marker from its copy, or "" if there is no copy."""
    copy = path / _MARKER_COPY
    return (
        f". If only the marker was deleted, 'cp {copy} {path / MARKER_NAME}' restores it"
        if presence.is_file(copy)
        else ""
    )


def check_unused(path: Path) -> None:
    """Raise StoreError unless a node can be created at `path`. A data directory that lost its marker is rejected."""
    try:
        names = set(os.listdir(path))  # noqa: PTH208 - only the names are needed
    except FileNotFoundError:
        return
    except NotADirectoryError as error:
        raise StoreError(f"{path} is a file; choose a new or empty directory") from error
    if MARKER_NAME in names:
        next_step = why_rejected(path) or "start its node with 'dfs-core node'"
        if OPERATOR_NAME in names:
            next_step = "it belongs to an operator: use --connect, or delete it to join again"
        raise StoreError(
            f"{path} is already a data directory; nothing was changed. {next_step[0].upper()}{next_step[1:]}"
        )
    allowed = {*_STAMPS, "node.toml"} | (_OWN | _LEFTOVERS if UNFINISHED_NAME in names else {LOCK_NAME})
    foreign = sorted(name for name in names.difference(allowed, reader.FILE_NAMES) if not is_incidental(name))
    if foreign:
        raise StoreError(f"{path} is not empty (it contains {foreign[0]!r}); choose a new or empty directory")


def _make_directories(path: Path, disk: Disk) -> tuple[Path, ...]:
    """Durably create a directory and its parents. Return the ones that were missing, outermost first."""
    missing = [directory for directory in (path, *path.parents) if not presence.exists(directory)][::-1]
    for directory in missing:
        disk.ensure_directory(str(directory))
    return tuple(missing)


def _lock(path: Path) -> int:
    """Lock the data directory and return the lock's file descriptor. The lock is released when the process exits."""
    file = _open_lock(path)
    try:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            holder = os.read(file, 20).decode("ascii", "replace").strip()
            who = f"the process {holder}" if holder.isdecimal() else "another process"
            raise StoreError(
                f"{path} is in use by {who}, so its node is probably running already; if you need this directory,"
                " stop it first"
            ) from error
        if not os.path.samestat(os.fstat(file), (path / LOCK_NAME).stat()):  # `abort_create` has just deleted it
            raise StoreError(f"{path} was in use by another process a moment ago: try again")
        os.ftruncate(file, 0)
        os.pwrite(file, f"{os.getpid()}\n".encode(), 0)
    except BaseException:
        os.close(file)
        raise
    return file


def _open_lock(path: Path) -> int:
    """Open the lock file. If the entry is not a regular file, replace it, one process at a time."""
    try:
        return open_file(path / LOCK_NAME, os.O_RDWR | os.O_CREAT)
    except OSError as error:
        if not is_damage(error):
            raise
    directory = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.flock(directory, fcntl.LOCK_EX)
        _quarantine_unless_regular(path, path / LOCK_NAME)
        return open_file(path / LOCK_NAME, os.O_RDWR | os.O_CREAT)
    finally:
        os.close(directory)


def _repair_files(path: Path) -> None:
    """Repair the known files at the top of a data directory after disk damage.

    An entry that should be a regular file but is not is quarantined, so that it counts as missing. Regular files get
    their owner's permissions back, and a trailing hole caused by a corrupt file size is truncated.
    """
    for entry in os.scandir(path):
        if _FILE.fullmatch(entry.name):
            restore_owner_access(entry.path)
            _quarantine_unless_regular(path, Path(entry.path))
            with contextlib.suppress(OSError):  # the code that uses the file will report the error
                truncate_trailing_hole(entry.path)
    _quarantine_unless_regular(path, path / PACKS_NAME / DELETIONS_NAME)


def _quarantine_unless_regular(data_dir: Path, path: Path) -> None:
    try:
        check_file_type(path)
    except OSError as error:
        _log.warning("moving %s to quarantine/: %s", path, error.strerror)
        _quarantine(data_dir, path)


def _quarantine(data_dir: Path, path: Path) -> None:
    """Move `path` to quarantine/ if it exists. Raises OSError on failure."""
    target = data_dir / "quarantine"
    if path == target:  # quarantine/ itself is not a directory
        target = data_dir
    else:
        target.mkdir(mode=0o700, exist_ok=True)
    with contextlib.suppress(FileNotFoundError):
        path.rename(target / f"{path.name}.{time.time_ns():x}")


def _format_of_copy(path: Path) -> int:
    try:
        return format_of(read_or_empty(path / _MARKER_COPY))
    except OSError:
        return 0


def _has_copy(path: Path) -> bool:
    """Return whether the marker has a valid copy. A copy from a newer release counts as valid, so it is kept."""
    try:
        data = read_or_empty(path / _MARKER_COPY)
        Marker.decode(data, path / _MARKER_COPY)
    except FileNotFoundError:
        return False
    except StoreError:
        return format_of(data) > FORMAT
    return True


def _delete_files_in(directory: Path) -> None:
    """Delete the files in a directory, but not its subdirectories."""
    for entry in os.scandir(directory):
        if not entry.is_dir(follow_symlinks=False):
            try:
                os.unlink(entry.path)  # noqa: PTH108 - scandir gives a string
            except OSError as error:
                skip_damaged_file(entry.path, error, deleting=True)
