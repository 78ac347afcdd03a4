"""Unmount a directory, or name the programs that prevent it. Nothing here waits for the mount, which may be stuck."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from dfs_core.client import ConfigError, DfsError, InvalidInput, NotAllowed
from dfs_core.disk.mounts import DFS_KIND, Mount, mount_table
from dfs_core.disk.whole_files import read_whole, read_whole_text
from dfs_core.mount import mount_point, registry
from dfs_core.util.format import shell_word, tilde

_SYMLINKS_MAX = 40  # as in the kernel
_USERS_SHOWN = 5


def resolve(path: Path) -> Path:
    """Return the real path like `os.path.realpath`, but without looking at or into a mount of dfs."""
    ours = [mount.path for mount in mount_table() if mount.kind == DFS_KIND]
    resolved, pending, links = Path("/"), [*reversed(path.absolute().parts[1:])], 0
    while pending:
        name = pending.pop()
        resolved = resolved.parent if name == ".." else resolved / name
        if links < _SYMLINKS_MAX and not any(map(resolved.is_relative_to, ours)):
            with suppress(OSError):  # it is no symlink
                target = resolved.parent / resolved.readlink()
                resolved, links = Path("/"), links + 1
                pending += reversed(target.parts[1:])
    return resolved


def unmount(directory: Path, *, lazy: bool = False) -> mount_point.Liveness | None:
    """Unmount `directory`, a real path. Returns the state that its mount was in, or None if nothing is mounted there.

    With `lazy`, or if it is stale, the mount is removed even while it is in use. Does blocking I/O. Raises InvalidInput
    if the mount is not one of dfs, NotAllowed if it is another user's, and DfsError if it is in use.
    """
    mount = next((mount for mount in reversed(mount_table()) if mount.path == directory), None)
    if mount is None:
        return None
    shown = tilde(str(directory))
    if mount.kind != DFS_KIND:
        raise InvalidInput(f"{shown} is a mount of the type {mount.kind}, not one of dfs; it was not unmounted")
    if os.geteuid() not in (0, registry.owner_of(mount)):
        raise NotAllowed(f"another user has mounted {shown}: run this command as that user, or with sudo")
    state = mount_point.probe([directory])[directory]
    try:
        # The probe of a mount that does not respond is still waiting, and would itself keep the mount busy.
        mount_point.unmount(directory, lazy=lazy or state == "stale" or (state != "mounted" and not _users_of(mount)))
    except ConfigError as error:
        if users := _users_of(mount):
            raise DfsError(_busy_text(directory, users)) from error
        raise
    registry.forget(directory)
    return state


def _busy_text(directory: Path, users: list[str]) -> str:
    more = f" and {len(users) - _USERS_SHOWN} more" if len(users) > _USERS_SHOWN else ""
    return (
        f"{tilde(str(directory))} is in use by {', '.join(users[:_USERS_SHOWN])}{more}: close or leave it there, or run"
        f" 'dfs-core unmount --lazy {shell_word(str(directory))}'"
    )


def _users_of(mount: Mount) -> list[str]:
    """Describe the mounts inside `mount`, and the processes that use it as far as this user may see them."""
    users = [f"the mount on {inner.path}" for inner in mount_table() if mount.path in inner.path.parents]
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has ended, or belongs to another user
            for how, path in _paths_of(process):
                if path.is_relative_to(mount.path):
                    name = read_whole_text(process / "comm").strip()
                    users.append(f"{name} (process {process.name}, {how} {tilde(str(path))})")
                    break
    return users


def _paths_of(process: Path) -> Iterator[tuple[str, Path]]:
    yield "in the directory", (process / "cwd").readlink()
    for descriptor in (process / "fd").iterdir():
        with suppress(FileNotFoundError):  # it was just closed
            yield "reading", descriptor.readlink()
    for line in read_whole(process / "maps").splitlines():  # programs, libraries and other mapped files
        for name in line.split(maxsplit=5)[5:]:
            yield "reading", Path(os.fsdecode(name))
