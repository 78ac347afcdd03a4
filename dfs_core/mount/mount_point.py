"""Check, mount and unmount a directory. The setuid program fusermount3 does the mounting, so users need no root."""

from __future__ import annotations

import errno
import os
import shutil
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Literal

from dfs_core.client import ConfigError, InvalidInput
from dfs_core.disk.mounts import DFS_KIND, Mount, dfs_mounts
from dfs_core.machine.node_record import system_path
from dfs_core.util.format import tilde

_HELPER = "fusermount3"
_DEVICE = "/dev/fuse"
_APPARMOR_PROFILE = f"/etc/apparmor.d/{_HELPER}"  # Ubuntu has one since 25.04
_PROBE_S = 2.0

Liveness = Literal["mounted", "stale", "unresponsive"]


def missing_fuse() -> str:
    """Return one line that says why this machine cannot mount and what to do, or "" if it can. Does blocking I/O."""
    if sys.platform != "linux":
        return "mounting works only on Linux; 'dfs-core folder add' keeps a local copy of a folder"
    if shutil.which(_HELPER) is None:
        return f"mounting needs the program {_HELPER}: install the package fuse3 ('sudo apt install fuse3')"
    if not os.path.exists(_DEVICE):
        return f"mounting needs {_DEVICE}: run 'sudo modprobe fuse', or start the container with '--device {_DEVICE}'"
    if not os.access(_DEVICE, os.R_OK | os.W_OK):
        return f"mounting needs access to {_DEVICE}: install the package fuse3, or run 'sudo chmod 666 {_DEVICE}'"
    return ""


def mount_at(directory: Path) -> Mount | None:
    """Return the mount of dfs on `directory`, which must be a real path, or None. Does blocking I/O."""
    return next((mount for mount in reversed(dfs_mounts()) if mount.path == directory), None)


def probe(directories: Iterable[Path]) -> dict[Path, Liveness]:
    """Return whether the mount on each of `directories` responds. Blocks only briefly, even if a mount is stuck."""
    found: dict[Path, Liveness] = dict.fromkeys(directories, "unresponsive")

    def ask(directory: Path) -> None:
        found[directory] = "stale" if _is_stale(directory) else "mounted"

    threads = [threading.Thread(target=ask, args=(directory,), daemon=True) for directory in found]
    for thread in threads:
        thread.start()
    give_up_at = time.monotonic() + _PROBE_S
    for thread in threads:
        thread.join(max(0.0, give_up_at - time.monotonic()))
    return dict(found)


def _is_stale(directory: Path) -> bool:
    """Return whether the process of the mount on `directory` has ended. Does blocking I/O."""
    try:
        os.statvfs(directory)  # unlike `stat`, this is never answered from the kernel's cache
    except OSError as error:
        return error.errno in (errno.ENOTCONN, errno.ECONNABORTED)
    return False


def prepare(directory: Path) -> None:
    """Remove a stale mount from `directory`, which must be a real path, and check it. Does blocking I/O.

    Raises ConfigError if FUSE is missing, and InvalidInput if the directory cannot be used.
    """
    if problem := missing_fuse():
        raise ConfigError(problem)
    shown = tilde(str(directory))
    while mount_at(directory) is not None:
        if probe([directory])[directory] != "stale":
            raise InvalidInput(f"{shown} is already mounted")
        unmount(directory, lazy=True)
    try:
        with os.scandir(directory) as entries:
            if next(entries, None) is not None:
                raise InvalidInput(
                    f"{shown} is not empty, and the mount would hide its files; choose another directory"
                )
    except FileNotFoundError:
        pass
    except NotADirectoryError:
        raise InvalidInput(f"{shown} is not a directory") from None


def mount(directory: Path, source: str, *, allow_other: bool = False) -> int:
    """Mount `directory`, which is created if necessary, and return the descriptor from which to serve it.

    `source` appears in the mount table. With `allow_other`, all users have access, and the kernel checks the
    permissions of the files. Does blocking I/O. Raises ConfigError if fusermount3 fails.
    """
    directory.mkdir(parents=True, exist_ok=True)
    escaped = source.replace("\\", "\\\\").replace(",", "\\,")
    options = f"ro,nosuid,nodev,subtype={DFS_KIND.removeprefix('fuse.')},fsname={escaped}"
    options += ",allow_other,default_permissions" if allow_other else ""
    ours, theirs = socket.socketpair()
    with ours:
        with theirs:
            _run_helper(["-o", options, "--", str(directory)], theirs.fileno())
        (device,) = socket.recv_fds(ours, 1, 1)[1]
    os.set_inheritable(device, False)
    return device


def unmount(directory: Path, *, lazy: bool = False) -> None:
    """Unmount `directory`; with `lazy`, even if it is in use. Does blocking I/O. Raises ConfigError if that fails."""
    _run_helper(["-u", *(["-z"] if lazy else []), "--", str(directory)])


def _run_helper(arguments: list[str], channel: int | None = None) -> None:
    """Run fusermount3. It sends the descriptor of a new mount through the socket `channel`."""
    done = subprocess.run(
        [_HELPER, *arguments],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        env=os.environ if channel is None else {**os.environ, "_FUSE_COMMFD": str(channel)},
        pass_fds=() if channel is None else (channel,),
        check=False,
    )
    if done.returncode:
        text = " ".join(os.fsdecode(done.stderr).split()) or f"{_HELPER} failed"
        # The kernel gives no reason, and only root can read its log. fusermount3 words its own refusals differently.
        if (
            "mount failed: Permission denied" in text
            and channel is not None
            and system_path(_APPARMOR_PROFILE).exists()
        ):
            text += (
                "; AppArmor allows mounts only in some places: choose a directory below your home directory, /mnt or"
                f" /media, or allow this one in /etc/apparmor.d/local/{_HELPER}"
            )
        if "user_allow_other" in text:
            text = "--allow-other needs root, or the line user_allow_other in /etc/fuse.conf: add it, or use sudo"
        raise ConfigError(text)
