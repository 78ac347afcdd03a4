"""Create the directories of a download, without ever giving other users more access than the stored permissions do."""

from __future__ import annotations

import contextlib
import os
import stat
import threading
from collections.abc import Callable, Mapping
from pathlib import Path

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.file_metadata import where_supported
from dfs_core.client.local_files.substitute_names import SupportedNames
from dfs_core.client.tree import FOLDER_MODE
from dfs_core.errors import FileThere, FileUnusable, InvalidInput


def _temporary_permissions(permissions: int) -> int:
    """Return the temporary permissions of a directory during a download: full access for the owner, and no setgid bit.

    A stored setgid bit is set last, so that new subdirectories do not inherit it.
    """
    return permissions & ~stat.S_ISGID | stat.S_IRWXU


class DirectoryMaker:
    """Creates the directories of a download below `root`. All methods do blocking I/O: call them in a thread.

    `root` is created if necessary, but an existing `root` is never changed. A new directory never grants other users
    more than its stored permissions; `finish` sets the final permissions. With `replace`, files in the way are deleted
    and existing directories get the stored permissions; otherwise they keep their own.
    """

    def __init__(
        self,
        root: Path,
        modes: Mapping[Path, int],
        names: SupportedNames,
        *,
        replace: bool,
        set_modes: bool = False,
        protects: Callable[[os.stat_result], bool] | None = None,
    ) -> None:
        """`modes` maps the path of a directory to its mode as stored in the cluster, if one is stored.

        With `set_modes`, existing directories get their stored mode too. An existing `root` only loses the permissions
        of other users that the stored mode lacks. A file for which `protects` is true is never deleted.
        """
        self._protects = protects or (lambda _: False)
        self._root, self._modes, self._names, self._replace = root, modes, names, replace
        self._set_modes, self._restricts_root = replace or set_modes, set_modes
        self._ready: dict[Path, Path] = {}  # requested path -> actual path of each directory made so far
        self._unfinished: dict[Path, int] = {}
        self._lock = threading.Lock()

    def make(self, folder: Path) -> Path:
        """Create a directory and its parents. Return its actual path, which differs if the file system rejects a name.

        Raises FileThere if a file is in the way, InvalidInput if a symlink is in the way, and FileUnusable if the
        directory cannot be created.
        """
        with self._lock, disk.batch():
            missing: list[Path] = []
            above = folder
            while above not in self._ready:  # not recursive, since directories may be nested deeply
                missing.append(above)
                if above == self._root:
                    break
                above = above.parent
            for one in reversed(missing):
                try:
                    if one == self._root:
                        disk.make_parents(one)
                        path = one
                    else:
                        path = self._names.of(self._ready[one.parent] / one.name)
                    self._make(path, self._modes.get(one))
                except OSError as error:
                    raise FileUnusable(str(one), error.strerror or str(error)) from error
                self._ready[one] = path
            return self._ready[folder]

    def _make(self, path: Path, stored_mode: int | None) -> None:
        permissions = stat.S_IMODE(FOLDER_MODE if stored_mode is None else stored_mode)
        if path != self._root and disk.is_link(path):
            raise InvalidInput(f"{path} is a symlink, and dfs does not write through symlinks; move it away")
        is_new = True
        try:
            disk.mkdir(path, _temporary_permissions(permissions))
        except FileExistsError:
            if disk.is_dir(path):
                is_new = False
                if stored_mode is not None and path == self._root and self._restricts_root:
                    _restrict(path, permissions)
                if stored_mode is None or path == self._root or not self._may_change(path, permissions):
                    return
            elif (
                self._replace
                and path != self._root
                and disk.file_type(path) == stat.S_IFREG
                and not self._protects(disk.lstat(path))
            ):
                disk.unlink(path)
                disk.mkdir(path, _temporary_permissions(permissions))
            else:
                raise FileThere(str(path), "the download needs to create a directory with this name") from None
        if stored_mode is None:  # no stored permissions: the user's umask applies
            return
        # A setgid bit on this disk gives new files the directory's group, so it stays, as it does with mkdir.
        setgid = disk.lstat(path).st_mode & stat.S_ISGID
        temporary, permissions = _temporary_permissions(permissions) | setgid, permissions | (setgid if is_new else 0)
        with where_supported():
            disk.chmod(path, temporary)
        if permissions != temporary:
            self._unfinished[path] = permissions

    def _may_change(self, path: Path, permissions: int) -> bool:
        """Return whether an existing directory may be given the stored `permissions`.

        This is allowed if `replace` or `set_modes` is set. It is also allowed if the directory already has these
        permissions, or still has the temporary ones from an interrupted download.
        """
        return self._set_modes or stat.S_IMODE(disk.lstat(path).st_mode) in (
            permissions,
            _temporary_permissions(permissions),
            permissions | stat.S_IRWXU,
        )

    def finish(self) -> None:
        """Set the final permissions, beginning with the deepest directories."""
        for path in sorted(self._unfinished, key=lambda one: len(one.parts), reverse=True):
            with contextlib.suppress(OSError):
                disk.chmod(path, self._unfinished[path])


def _restrict(path: Path, permissions: int) -> None:
    """Take the access from other users that `permissions` do not give them, if the user may change the directory."""
    mode = disk.lstat(path).st_mode
    if stat.S_ISDIR(mode) and (extra := mode & ~permissions & 0o077):
        with contextlib.suppress(PermissionError), where_supported():
            disk.chmod(path, stat.S_IMODE(mode) & ~extra)
