"""`dfs-core unmount`: end a mount for now, or permanently."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

import click

from dfs_core.cli.login_mounts import comes_back_text
from dfs_core.cli.options import PATH
from dfs_core.cli.terminal import out, printable
from dfs_core.disk.mounts import dfs_mounts
from dfs_core.errors import DfsError, InvalidInput
from dfs_core.local.mount_service import mount_service
from dfs_core.local.service import SystemdUnit
from dfs_core.mount import registry, safe_unmount
from dfs_core.util.format import shell_word, tilde


@click.command()
@click.argument("directory", metavar="DIR", type=PATH)
@click.option("--lazy", is_flag=True, help="Unmount even if programs use DIR. They keep their open files.")
@click.option("--forget", is_flag=True, help="Also remove the service that mounts DIR at login.")
def unmount(directory: Path, lazy: bool, forget: bool) -> None:
    """Unmount a directory that 'dfs-core mount' has mounted, even if the mount's process has crashed.

    If programs use DIR, this command names them and changes nothing. A mount that was made with --at-login comes back
    at the next login, unless you add --forget.

    Example: dfs-core unmount ~/cluster
    """
    directory = safe_unmount.resolve(directory)
    os.chdir("/")  # or this process could keep the mount busy
    shown, managed = printable(tilde(str(directory))), _installed_service(directory)
    state = safe_unmount.unmount(directory, lazy=lazy)
    if state is None and managed is None:
        raise InvalidInput(f"{shown} is not mounted{_hint(directory)}")
    out(f"{shown} is unmounted" if state else f"{shown} was not mounted")
    if managed is not None and forget:
        managed.remove()
        out("it no longer comes back at login")
    elif managed is not None:
        if state != "mounted":  # a working mount exits by itself once its last file is closed, and is not restarted
            managed.stop()
        out(comes_back_text(managed, directory))


def _installed_service(directory: Path) -> SystemdUnit | None:
    with suppress(DfsError):  # the user has no home directory
        if (managed := mount_service(directory)).is_installed():
            return managed
    return None


def _hint(directory: Path) -> str:
    for mount in dfs_mounts():
        if directory.is_relative_to(mount.path):
            return f", but is inside a mount: run 'dfs-core unmount {shell_word(str(mount.path))}'"
    mounted = ", ".join(tilde(str(mount.path)) for mount in registry.own_mounts())
    return f"; your mounts: {mounted}" if mounted else ""
