"""Object storage as files in a mounted directory (file://). The file system needs no hard links or permissions.

    write tmp/<name>.<8 hex> · fsync the file · rename it · fsync the directories · return

A file under its final name is therefore complete, even after a power cut. A file with a damaged inode counts as
missing, and so does an entry that is not a regular file.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import secrets
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import BinaryIO

from dfs_core.disk import presence
from dfs_core.disk.damage_tolerant_open import open_file
from dfs_core.disk.io_error_classification import is_damage, skip_damaged_file, translate_os_errors
from dfs_core.errors import StoreError
from dfs_core.store.base import PARTITION_GLOB, Buffer
from dfs_core.store.durable_io import Disk
from dfs_core.store.objects.object_url import ListedObject

# Errors that network shares return for the fsync of a directory.
_FSYNC_UNSUPPORTED = {errno.EINVAL, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP, errno.EACCES}
_TEMPORARY = re.compile(r".+\.[0-9a-f]{8}")


class DirectoryClient:
    """The `ObjectClient` for a mounted directory, with one file per object."""

    def __init__(self, directory: Path, owner_name: str, *, synced: bool = True, disk: Disk | None = None) -> None:
        """`owner_name` is the name of the owner file. If that file is missing, the disk is assumed to be unmounted."""
        self._root, self._owner_name, self._tmp = directory, owner_name, directory / "tmp"
        self._synced, self._disk = synced, disk or Disk()

    def begin(self) -> None:
        """Remove temporary files left by a crash."""
        with translate_os_errors(self._tmp), contextlib.suppress(FileNotFoundError):
            for path in self._tmp.iterdir():
                if _TEMPORARY.fullmatch(path.name):
                    self._unlink(path)

    def get(self, name: str, limit_bytes: int) -> bytes | None:
        with self._opened(name) as file:
            if file is None:
                return None
            size_bytes = os.fstat(file.fileno()).st_size
            if size_bytes > limit_bytes:
                raise ValueError(f"the object {name} is too large: {size_bytes} bytes, but the limit is {limit_bytes}")
            return _read(file)

    def get_range(self, name: str, start: int, length: int) -> bytes | None:
        with self._opened(name) as file:
            if file is None:
                return None
            file.seek(start)
            return _read(file, length)

    @contextlib.contextmanager
    def _opened(self, name: str) -> Iterator[BinaryIO | None]:
        path = self._root / name
        with translate_os_errors(path), contextlib.ExitStack() as opened:
            file = None
            try:
                file = opened.enter_context(os.fdopen(open_file(path), "rb"))
            except FileNotFoundError:
                pass
            except OSError as error:
                if name == self._owner_name:  # without the owner file, "missing" cannot be trusted for any other
                    raise
                self._skip_damaged(path, error)
            yield file

    def size_of(self, name: str) -> int | None:
        path = self._root / name
        with translate_os_errors(path):
            info = self._stat(path)
        return None if info is None else info.st_size

    def fsync(self, name: str) -> None:
        path = self._root / name
        if self._synced:
            with translate_os_errors(path):
                file = self._disk.reopen(str(path))
                try:
                    self._disk.fsync(file)
                finally:
                    os.close(file)
                self._fsync_parents(path)

    def put(self, name: str, data: Buffer) -> None:
        if not presence.is_file(self._root / self._owner_name):
            raise StoreError(f"{self._root} has no {self._owner_name}: is its disk mounted?")
        path = self._root / name
        temporary = self._tmp / f"{path.name}.{secrets.token_hex(4)}"
        with translate_os_errors(path):
            self._disk.ensure_directory(str(self._tmp), sync=False)
            self._disk.write_new(str(temporary), data, sync=self._synced)
            if presence.is_dir(path):  # disk damage turned it into a directory, which rename cannot replace
                self._rename(path, self._root / "quarantine" / temporary.name)
            self._rename(temporary, path)

    def put_new(self, name: str, data: Buffer) -> bool:
        path = self._root / name
        with translate_os_errors(path):
            try:
                self._disk.write_new(str(path), data, sync=self._synced)
            except FileExistsError:
                return False
            self._fsync_parents(path)
        return True

    def move(self, name: str, target: str) -> bool:
        with translate_os_errors(self._root / name):
            try:
                self._rename(self._root / name, self._root / target)
            except FileNotFoundError:
                return False
        return True

    def delete(self, name: str) -> None:
        path = self._root / name
        with translate_os_errors(path), contextlib.suppress(FileNotFoundError):
            self._unlink(path)
            self._fsync_directory(path.parent)

    def _unlink(self, path: Path) -> None:
        try:
            self._disk.unlink(str(path))
        except FileNotFoundError:
            raise
        except OSError as error:
            skip_damaged_file(path, error, deleting=True)

    def list(self, prefix: str) -> Iterator[list[ListedObject]]:
        top = self._root / prefix
        with translate_os_errors(top):
            for directory in (top, *presence.matching(top, PARTITION_GLOB)):
                found = []
                for path in self._paths_in(directory):
                    if info := self._stat(path):
                        name = path.relative_to(self._root).as_posix()
                        found.append(ListedObject(name, info.st_size, info.st_mtime))
                yield found

    def _stat(self, path: Path) -> os.stat_result | None:
        """Stat a regular file. Returns None if it is missing or damaged."""
        try:
            info = path.stat()
            return info if stat.S_ISREG(info.st_mode) else None
        except FileNotFoundError:
            return None
        except OSError as error:
            self._skip_damaged(path, error)
            return None

    def _paths_in(self, directory: Path) -> Sequence[Path]:
        """List a directory. Returns an empty list if it is missing or damaged."""
        try:
            return list(directory.iterdir())
        except (FileNotFoundError, NotADirectoryError):
            return []
        except OSError as error:
            self._skip_damaged(directory, error)
            return []

    def _skip_damaged(self, path: Path, error: OSError) -> None:
        self._disk.skip_damaged_file(str(path), error, temporary=str(self._tmp))

    def _rename(self, source: Path, target: Path) -> None:
        for directory in reversed(target.relative_to(self._root).parents[:-1]):
            self._disk.ensure_directory(str(self._root / directory), sync=False)
        self._disk.rename(str(source), str(target))
        self._fsync_parents(target)

    def _fsync_parents(self, path: Path) -> None:
        """Fsync all directories from a file's parent up to the root directory, so that its path is durable."""
        while path != self._root:
            path = path.parent
            self._fsync_directory(path)

    def _fsync_directory(self, directory: Path) -> None:
        if self._synced:
            try:
                self._disk.fsync_directory(str(directory))
            except OSError as error:
                if error.errno not in _FSYNC_UNSUPPORTED:
                    raise


def _read(file: BinaryIO, length: int = -1) -> bytes:
    """Read from a file. Raises ValueError if part of it is unreadable, for example because of a bad sector."""
    try:
        return file.read(length)
    except OSError as error:
        if is_damage(error):
            raise ValueError(f"{file.name}: {error.strerror}") from error
        raise
