"""Give a file its name without destroying what another program has saved there in the meantime."""

from __future__ import annotations

import contextlib
import errno
import itertools
import os
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.atomic_file_swap import exchange, rename_if_free, seems_unchanged
from dfs_core.client.local_files.download_destination import IfExists, Place
from dfs_core.client.local_files.local_attributes import keep_local_attributes
from dfs_core.client.local_files.open_files import require_no_writer
from dfs_core.client.local_files.partial_files import Afterwards
from dfs_core.client.local_files.sqlite_files import require_replaceable
from dfs_core.errors import FileThere

if TYPE_CHECKING:
    from _typeshed import StrPath


_NO_HARD_LINKS = frozenset(
    (errno.EPERM, errno.EACCES, errno.EOPNOTSUPP, errno.ENOTSUP, errno.ENOSYS, errno.EINVAL, errno.EMLINK, errno.EXDEV)
)


class FinalName:
    """Chooses the final name of a downloaded file, and renames the file to it. All methods do blocking I/O."""

    def __init__(self, path: Path, alternatives: Iterator[Path] | None, afterwards: Afterwards | None = None) -> None:
        self.path, self.afterwards = path, afterwards
        self.replaced = False
        self.replaces: os.stat_result | None = None
        self.mode = 0  # see `Place.mode`
        self._alternatives = alternatives

    @classmethod
    def choose(cls, target: Path, place: Place, afterwards: Afterwards | None = None) -> FinalName:
        """Choose a downloaded file's name as `place.if_exists` says: `target`, or the first free numbered name.

        Raises FileThere if the target exists and may be neither replaced nor numbered.
        """
        if place.if_exists is IfExists.REPLACE:
            spot = cls(target, None, afterwards)
            spot.replaces, spot.mode = place.replaces, place.mode
            return spot
        names = numbered(target) if place.if_exists is IfExists.NUMBER else iter((target,))
        for name in names:
            if not disk.lexists(name):
                return cls(name, names, afterwards)
        raise FileThere(str(target))

    def put(self, source: Path) -> Path:
        """Rename the finished file `source` to its final name, and return that name.

        Raises FileThere if the name was taken, or the file to be replaced was modified, during the download.
        """
        if self._alternatives is None:
            self.replaced = disk.lexists(self.path)
            if self.replaced:
                keep_local_attributes(self.path, source, of_any_owner=self.replaces is not None)
            if not self.replaced or self.replaces is None:
                return _rename_over(source, self.path)
            require_replaceable(self.path, self.replaces)
            require_no_writer(self.path)
            if not is_untouched(self.path, self.replaces):
                raise FileThere(str(self.path), "it was modified during the download")
            if not exchange(source, self.path):
                return _rename_over(source, self.path)
            if not seems_unchanged(source, self.replaces):  # another program saved the file just before the swap
                exchange(source, self.path)
                raise FileThere(str(self.path), "it was modified during the download")
            disk.unlink(source)
            return self.path
        for name in itertools.chain((self.path,), self._alternatives):
            if rename_no_replace(source, name):
                return name
        raise FileThere(str(self.path))


def _rename_over(source: Path, target: Path) -> Path:
    disk.replace(source, target)
    return target


def is_untouched(path: Path, before: os.stat_result) -> bool:
    """Return whether `path` is still the same file or symlink as in `before`, and unmodified.

    The ctime is compared too, which detects a modification that restored the old mtime.
    """
    with contextlib.suppress(OSError):
        now = disk.lstat(path)
        times = (now.st_mtime_ns, now.st_ctime_ns) == (before.st_mtime_ns, before.st_ctime_ns)
        return os.path.samestat(now, before) and now.st_size == before.st_size and times
    return False


def numbered(path: Path) -> Iterator[Path]:
    """Yield `path`, then "name-2.ext", "name-3.ext" and so on."""
    yield path
    for number in itertools.count(2):
        yield path.with_name(f"{path.stem}-{number}{path.suffix}")


def rename_no_replace(source: StrPath, target: StrPath) -> bool:
    """Rename a file without replacing an existing one. Returns False if the name is taken; other errors raise OSError.

    Another program may create the target during a download, so checking first is not enough. Instead this creates a
    hard link, which fails if the name exists. On file systems without hard links (exFAT, some network file systems), it
    claims the name by creating an empty file with O_EXCL, and renames over that.
    """
    try:
        disk.link(source, target)
    except FileExistsError:
        # If they are the same file, a network file system retried a call that had succeeded
        if not _same_file(source, target):
            return False
    except OSError as error:
        if error.errno not in _NO_HARD_LINKS:
            raise
        return _claim(source, target)
    disk.unlink(source)
    return True


def move_users_file(source: StrPath, target: StrPath) -> bool:
    """Like `rename_no_replace`, for a file that another program may have open.

    After a link and an unlink, that program would write through the deleted name, and no watcher would see its writes.
    """
    return rename_if_free(source, target) or rename_no_replace(source, target)


def _same_file(one: StrPath, other: StrPath) -> bool:
    with contextlib.suppress(OSError):
        return os.path.samestat(disk.lstat(one), disk.lstat(other))
    return False


def _claim(source: StrPath, target: StrPath) -> bool:
    """Claim `target` by creating an empty file, then rename `source` over it if it is still empty.

    Returns False if the name is taken, or if another program wrote to the empty file.
    """
    try:
        descriptor = disk.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except FileExistsError:
        return False
    try:
        if not _still_empty(descriptor, target):
            return False
        try:
            disk.replace(source, target)
        except OSError:
            if _still_empty(descriptor, target):
                disk.unlink(target)
            raise
        return True
    finally:
        os.close(descriptor)


def _still_empty(descriptor: int, target: StrPath) -> bool:
    with contextlib.suppress(FileNotFoundError):
        current = disk.lstat(target)
        return os.path.samestat(os.fstat(descriptor), current) and current.st_size == 0
    return False
