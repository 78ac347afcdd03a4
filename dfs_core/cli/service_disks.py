"""Prepare a directory as a disk of the system node: give it to the node's account, and open the sandbox for it."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from dfs_core.cli.service_report import wait_for_node
from dfs_core.cli.service_setup import check_root
from dfs_core.cli.terminal import say
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import ConfigError, NodeNotRunning
from dfs_core.local import system_account
from dfs_core.local.data_disk import check_may_create, check_mounted
from dfs_core.local.service import Service, SystemdUnit, installed_services
from dfs_core.model.disk_report import DiskReport
from dfs_core.store.data_dir import marker_of
from dfs_core.store.disks.disk_list import (
    DiskOwner,
    added_disks,
    check_not_nested,
    disk_directories_in,
    find_usable_disk,
)


@contextmanager
def prepared_disk(data_dir: Path, path: Path, disks: Sequence[DiskReport], members: Sequence[str]) -> Iterator[None]:
    """Make `path` usable for the node in `data_dir`, so that the block can add it to its `disks`.

    `members` has the ids of the cluster's nodes. Raises a DfsError, before it changes anything, if the disk is not
    mounted or the system node would refuse it.
    """
    path, own = Path(os.path.realpath(path)), Path(os.path.realpath(data_dir))
    others = [Path(each.path) for each in disks if not each.is_data_dir]
    if path not in (own, *others):
        check_mounted(path)
        check_may_create(path)
    managed = _system_service(data_dir)
    if managed is None or path in (own, *others):
        yield
        return
    check_root()
    check_not_nested(path, [own, *others])
    marker = marker_of(data_dir)
    owner = DiskOwner(str(marker.cluster), str(marker.node))
    disk_id = find_usable_disk(path, owner, [each.id for each in added_disks(data_dir)], members)
    account = system_account.account_of(str(own.stat().st_uid))
    with translate_os_errors(path):
        if disk_id and dict(disk_directories_in(path))[disk_id].stat().st_uid != account.pw_uid:
            raise ConfigError(
                f"the chunks in {path} belong to another account, as after a new installation: run"
                f" '{system_account.chown_command(account.pw_name, path)}', and add the disk again"
            )
        system_account.prepare_directory(path, account)
    system_account.check_can_write(account, path)
    if not isinstance(managed, SystemdUnit):
        yield
        return
    try:
        managed.allow_disks([*others, path])
        if not managed.attach_disk(path):
            _restart(managed, "so that it may write to the disk")
        yield
    finally:
        managed.allow_disks(_paths(data_dir))


@contextmanager
def released_disk(data_dir: Path, disks: Sequence[DiskReport]) -> Iterator[None]:
    """Let the block remove one of `disks`, and then make the system service let go of it."""
    managed = _system_service(data_dir)
    if managed is not None:
        check_root()
    yield
    if isinstance(managed, SystemdUnit) and len(kept := _paths(data_dir)) < sum(not each.is_data_dir for each in disks):
        managed.allow_disks(kept)
        _restart(managed, "so that the disk can be unmounted")


def _paths(data_dir: Path) -> list[Path]:
    return [Path(each.path) for each in added_disks(data_dir)]


def _system_service(data_dir: Path) -> Service | None:
    return next((each for each in installed_services(data_dir) if each.system), None)


def _restart(managed: SystemdUnit, why: str) -> None:
    if not managed.state().pid:  # the node was started by hand, outside the sandbox
        return
    say(f"restarting the service, {why}")
    managed.restart()
    if wait_for_node(managed):
        raise NodeNotRunning("the service did not start again")
