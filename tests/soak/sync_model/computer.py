"""A simulated computer: a real sync service with its own home directory, umask and disk."""

import asyncio
import contextlib
import errno
import os
import resource
from collections.abc import Callable, Iterator
from contextvars import copy_context
from pathlib import Path
from random import Random
from typing import Any, ClassVar
from unittest.mock import patch

import msgspec
from inotify_simple import Event, INotify, flags

from dfs_core.disk import mounts
from dfs_core.sync.service.config import load_folders
from dfs_core.sync.service.state import FolderState, read_state
from tests.soak.sync_model.loop import HOST
from tests.support.sync_machines import Machine
from tests.world import World

REFUSED_CHARACTER = ":"


class Computer:
    """A computer that syncs `folder`. `options` are fields of `SyncedFolder`."""

    active: ClassVar["Computer | None"] = None  # the computer whose blocking call is running

    def __init__(self, world: World, home: Path, random: Random, *, umask: int, is_exfat: bool, **options: Any) -> None:
        self.name, self.home, self.folder = home.name, home, home / "tree"
        self.umask, self.is_exfat, self.options = 0 if is_exfat else umask, is_exfat, options
        self.is_full = self.loses_events = False
        self.is_mounted, self.random = True, random
        self.service = Machine(world, home / "list")
        self._entry = self.service.add(self.folder, **options)
        self.folder.chmod(0o777 if is_exfat else 0o755)
        self._device = self.folder.stat().st_dev
        self._running: asyncio.Task[None] | None = None

    def __str__(self) -> str:
        return f"{self.name}: {'exFAT' if self.is_exfat else f'umask {self.umask:03o}'}, {self.options}"

    @contextlib.contextmanager
    def blocking_call(self) -> Iterator[None]:
        """Run a blocking call on this computer. On a full disk, the kernel refuses each write, also those of SQLite."""
        Computer.active, umask = self, os.umask(self.umask)
        os.environ["DFS_HOME"] = str(self.home)
        limits = resource.getrlimit(resource.RLIMIT_FSIZE) if self.is_full else None
        if limits:
            resource.setrlimit(resource.RLIMIT_FSIZE, (0, limits[1]))
        try:
            yield
        finally:
            if limits:
                resource.setrlimit(resource.RLIMIT_FSIZE, limits)
            Computer.active = None
            os.umask(umask)

    def start(self) -> None:
        async def run() -> None:
            async with self.service.running():
                await asyncio.Event().wait()

        context = copy_context()
        context.run(HOST.set, self)
        self._running = asyncio.create_task(run(), context=context)

    async def stop(self) -> None:
        if self._running is not None:
            self._running.cancel()
            await asyncio.wait([self._running])
            self._running = None

    def pause(self, *, paused: bool) -> None:
        self.service.change(lambda all_: all_.__setitem__(0, msgspec.structs.replace(all_[0], paused=paused)))

    def state(self) -> FolderState:
        return read_state(self._entry, self.service.place)

    def has_answered(self) -> bool:
        """Return whether the service has carried out the user's last request."""
        return self.state().wish_ms >= load_folders(self.service.place)[0].wish.at_ms

    def toggle_mount(self) -> None:
        """Unmount the folder's disk, or mount it again."""
        away = self.home / "disk"
        self.is_mounted = not self.is_mounted
        if self.is_mounted:
            assert not (found := [*self.folder.rglob("*")]), f"confinement: {found} was written to the mount point"
            self.folder.rmdir()
            away.rename(self.folder)
        else:
            self.folder.rename(away)
            self.folder.mkdir()

    def mount_table(self) -> list[mounts.Mount]:
        disk = mounts.Mount(self.folder, "exfat" if self.is_exfat else "ext4", device=self._device)
        return [mounts.Mount(Path("/"), "ext4"), *([disk] if self.is_mounted else [])]


def _is_on_exfat(path: Any, directory: int | None) -> bool:
    computer = Computer.active
    if computer is None or not computer.is_exfat:
        return False
    return directory is not None or isinstance(path, int) or os.fspath(path).startswith(str(computer.folder))


def _refuse_name(path: Any) -> None:
    if REFUSED_CHARACTER in Path(path).name:
        raise OSError(errno.EINVAL, os.strerror(errno.EINVAL), path)


def _exfat_calls() -> dict[str, Callable[..., Any]]:
    """Return replacements for functions of `os`. On exFAT they refuse some names and all links, and ignore modes."""
    real = {name: getattr(os, name) for name in ("open", "mkdir", "chmod", "replace", "link", "symlink")}

    def open_(path, flags, mode=0o777, *, dir_fd=None):
        if flags & os.O_CREAT and _is_on_exfat(path, dir_fd):
            _refuse_name(path)
            mode = 0o777
        return real["open"](path, flags, mode, dir_fd=dir_fd)

    def mkdir(path, mode=0o777, *, dir_fd=None):
        if _is_on_exfat(path, dir_fd):
            _refuse_name(path)
            mode = 0o777
        real["mkdir"](path, mode, dir_fd=dir_fd)

    def chmod(path, mode, **options):
        if not _is_on_exfat(path, options.get("dir_fd")):
            real["chmod"](path, mode, **options)

    def replace(source, target, **options):
        if _is_on_exfat(target, options.get("dst_dir_fd")):
            _refuse_name(target)
        real["replace"](source, target, **options)

    def refusing(name: str) -> Callable[..., None]:
        def call(source, target, *more, **options):
            if _is_on_exfat(target, options.get("dst_dir_fd", options.get("dir_fd"))):
                raise OSError(errno.EPERM, os.strerror(errno.EPERM), target)
            real[name](source, target, *more, **options)

        return call

    links = {name: refusing(name) for name in ("link", "symlink")}
    return {"open": open_, "mkdir": mkdir, "chmod": chmod, "replace": replace, **links}


@contextlib.contextmanager
def simulated_disks() -> Iterator[None]:
    """Give each computer its own mount table, file system and overflows of the inotify queue."""
    read, table = INotify.read, mounts._linux_table

    def read_events(self: INotify, *arguments: Any, **options: Any) -> list[Event]:
        events = read(self, *arguments, **options)
        is_lost = events and Computer.active is not None and Computer.active.loses_events
        return [Event(-1, flags.Q_OVERFLOW, 0, "")] if is_lost else events

    with (
        patch.dict(os.environ),
        patch.multiple(os, **_exfat_calls()),
        patch.object(INotify, "read", read_events),
        patch.object(mounts, "_linux_table", lambda: Computer.active.mount_table() if Computer.active else table()),
    ):
        yield
