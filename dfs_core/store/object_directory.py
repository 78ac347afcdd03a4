"""The objects of `objects` as files in a mounted folder. Its file system needs no hard links and no permissions.

    write tmp/<name>.<8 hex> · sync the file · rename it · sync the folders · return

So a file that has its name is complete, also after a power cut. One whose inode is damaged counts as missing, and so
does what is no file.
"""

from __future__ import annotations

import contextlib
import errno
import os
import secrets
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import BinaryIO

from dfs_core.disk.errors import is_damage, our_errors, pass_over
from dfs_core.disk.safe_open import open_file
from dfs_core.errors import StoreError
from dfs_core.store.base import Buffer
from dfs_core.store.durable_io import Disk
from dfs_core.store.object_url import Listed

_NO_SYNC = {errno.EINVAL, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP, errno.EACCES}  # of folders, on network shares


class FolderObjects:
    """As `Objects`."""

    def __init__(self, folder: Path, owner_name: str, *, synced: bool = True, disk: Disk | None = None) -> None:
        """`owner_name`: the file without which the folder's disk is not mounted."""
        self._folder, self._owner_name, self._tmp = folder, owner_name, folder / "tmp"
        self._synced, self._disk = synced, disk or Disk()

    def begin(self) -> None:
        """Remove what a crash has left half written."""
        with our_errors(self._tmp), contextlib.suppress(FileNotFoundError):
            for path in self._tmp.iterdir():
                self._unlink(path)

    def get(self, name: str, limit_bytes: int) -> bytes | None:
        with self._opened(name) as file:
            if file is None:
                return None
            size_bytes = os.fstat(file.fileno()).st_size
            if size_bytes > limit_bytes:
                raise ValueError(f"{name} has {size_bytes} bytes")
            return _read(file)

    def get_range(self, name: str, start: int, length: int) -> bytes | None:
        with self._opened(name) as file:
            if file is None:
                return None
            file.seek(start)
            return _read(file, length)

    @contextlib.contextmanager
    def _opened(self, name: str) -> Iterator[BinaryIO | None]:
        path = self._folder / name
        with our_errors(path), contextlib.ExitStack() as opened:
            file = None
            try:
                file = opened.enter_context(os.fdopen(open_file(path), "rb"))
            except FileNotFoundError:
                pass
            except OSError as error:
                if name == self._owner_name:  # without it, nothing is known of the others
                    raise
                self._pass_over(path, error)
            yield file

    def size_of(self, name: str) -> int | None:
        path = self._folder / name
        with our_errors(path):
            facts = self._facts(path)
        return None if facts is None else facts.st_size

    def sync(self, name: str) -> None:
        path = self._folder / name
        if self._synced:
            with our_errors(path):
                file = self._disk.reopen(str(path))
                try:
                    self._disk.sync(file)
                finally:
                    os.close(file)
                self._sync_names(path)

    def put(self, name: str, data: Buffer) -> None:
        if not (self._folder / self._owner_name).is_file():
            raise StoreError(f"{self._folder} has no {self._owner_name}: is its disk mounted?")
        path = self._folder / name
        temporary = self._tmp / f"{path.name}.{secrets.token_hex(4)}"
        with our_errors(path):
            self._disk.ensure_folder(str(self._tmp), sync=False)
            self._disk.write_new(str(temporary), data, sync=self._synced)
            if path.is_dir():  # damage has made it, and no file can replace it
                self._rename(path, self._folder / "quarantine" / temporary.name)
            self._rename(temporary, path)

    def put_new(self, name: str, data: Buffer) -> bool:
        path = self._folder / name
        with our_errors(path):
            try:
                self._disk.write_new(str(path), data, sync=self._synced)
            except FileExistsError:
                return False
            self._sync_names(path)
        return True

    def set_aside(self, name: str, target: str) -> bool:
        with our_errors(self._folder / name):
            try:
                self._rename(self._folder / name, self._folder / target)
            except FileNotFoundError:
                return False
        return True

    def delete(self, name: str) -> None:
        path = self._folder / name
        with our_errors(path), contextlib.suppress(FileNotFoundError):
            self._unlink(path)
            self._sync_folder(path.parent)

    def _unlink(self, path: Path) -> None:
        try:
            self._disk.unlink(str(path))
        except FileNotFoundError:
            raise
        except OSError as error:
            pass_over(path, error, deleting=True)

    def list(self, prefix: str) -> Iterator[list[Listed]]:
        top = self._folder / prefix
        with our_errors(top):
            for folder in (top, *top.glob("*/")):
                found = []
                for path in self._paths_in(folder):
                    if facts := self._facts(path):
                        name = path.relative_to(self._folder).as_posix()
                        found.append(Listed(name, facts.st_size, facts.st_mtime))
                yield found

    def _facts(self, path: Path) -> os.stat_result | None:
        """None: there is no such file, or it is damaged."""
        try:
            facts = path.stat()
            return facts if stat.S_ISREG(facts.st_mode) else None
        except FileNotFoundError:
            return None
        except OSError as error:
            self._pass_over(path, error)
            return None

    def _paths_in(self, folder: Path) -> Sequence[Path]:
        """Empty: there is no such folder, or it is damaged."""
        try:
            return list(folder.iterdir())
        except (FileNotFoundError, NotADirectoryError):
            return []
        except OSError as error:
            self._pass_over(folder, error)
            return []

    def _pass_over(self, path: Path, error: OSError) -> None:
        self._disk.pass_over(str(path), error, temporary=str(self._tmp))

    def _rename(self, source: Path, target: Path) -> None:
        for folder in reversed(target.relative_to(self._folder).parents[:-1]):
            self._disk.ensure_folder(str(self._folder / folder), sync=False)
        self._disk.rename(str(source), str(target))
        self._sync_names(target)

    def _sync_names(self, path: Path) -> None:
        """Make the name of a file durable, with those of its folders."""
        while path != self._folder:
            path = path.parent
            self._sync_folder(path)

    def _sync_folder(self, folder: Path) -> None:
        if self._synced:
            try:
                self._disk.sync_folder(str(folder))
            except OSError as error:
                if error.errno not in _NO_SYNC:
                    raise


def _read(file: BinaryIO, length: int = -1) -> bytes:
    """ValueError: a part cannot be read, as with a bad sector."""
    try:
        return file.read(length)
    except OSError as error:
        if is_damage(error):
            raise ValueError(f"{file.name}: {error.strerror}") from error
        raise
