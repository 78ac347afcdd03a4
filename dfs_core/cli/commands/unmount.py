"""`dfs-core unmount`: end a mount for now, or permanently."""

from __future__ import annotations

import os
from pathlib import Path

import click

from dfs_core.cli import service_setup
from dfs_core.cli.mount_services import comes_back_text, delete_unwanted_cache, report_unbound
from dfs_core.cli.options import PATH
from dfs_core.cli.terminal import out, printable
from dfs_core.disk.mounts import dfs_mounts
from dfs_core.errors import InvalidInput
from dfs_core.local.mount_service import installed_mounts, mount_service
from dfs_core.mount import mount_point, registry, safe_unmount
from dfs_core.util.format import shell_word, tilde


@click.command()
@click.argument("directory", metavar="DIR", type=PATH)
@click.option("--lazy", is_flag=True, help="Unmount even if programs use DIR. They keep their open files.")
@click.option("--forget", is_flag=True, help="Also remove the service that mounts DIR at login or at boot.")
def unmount(directory: Path, lazy: bool, forget: bool) -> None:
    """Unmount a directory that 'dfs-core mount' has mounted, even if the mount's process has crashed.

    If programs use DIR, this command names them and changes nothing. A mount that was made with --at-login comes back
    at the next login, unless you add --forget. A mount with --system is unmounted even if it is in use, after the
    services that require it have stopped.

    Example: dfs-core unmount ~/cluster
    """
    directory = safe_unmount.resolve(directory)
    os.chdir("/")  # or this process could keep the mount busy
    shown, plan = printable(tilde(str(directory))), installed_mounts().get(directory)
    was_mounted = mount_point.mount_at(directory) is not None
    if plan is not None and plan.system:
        service_setup.check_root()
        mount_service(directory, system=True).stop()  # systemd first stops the services that require it
    state = safe_unmount.unmount(directory, lazy=lazy)
    if not was_mounted and plan is None:
        raise InvalidInput(f"{shown} is not mounted{_hint(directory)}")
    out(f"{shown} is unmounted" if was_mounted else f"{shown} was not mounted")
    if plan is None:
        delete_unwanted_cache()
        return
    managed = mount_service(directory, system=plan.system)
    if forget:
        managed.remove()
        delete_unwanted_cache()
        out(f"it no longer comes back at {'boot' if plan.system else 'login'}")
        report_unbound(plan.required_by)
        return
    if state != "mounted":  # a working mount exits by itself once its last file is closed, and is not restarted
        managed.stop()
    for unit in plan.required_by:
        out(f"{unit} is stopped; starting it mounts the directory again")
    out(comes_back_text(plan))


def _hint(directory: Path) -> str:
    for mount in dfs_mounts():
        if directory.is_relative_to(mount.path):
            return f", but is inside a mount: run 'dfs-core unmount {shell_word(str(mount.path))}'"
    mounted = ", ".join(tilde(str(mount.path)) for mount in registry.own_mounts())
    return f"; your mounts: {mounted}" if mounted else ""
