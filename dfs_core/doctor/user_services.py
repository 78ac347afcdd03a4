"""Check what runs for this user: queued commands, synced folders and mounts."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.doctor.finding import Result, passed
from dfs_core.errors import ConfigError, DfsError
from dfs_core.problems import machine_kinds as kinds
from dfs_core.problems import suggestion_kinds
from dfs_core.problems.advice import (
    FIX_FOLDER,
    KEEP_RUNNING,
    REPAIR_SERVICE,
    SEE_FOLDERS,
    SEE_UNSYNCED_FILES,
    STORE_AGAIN,
    explained,
)
from dfs_core.problems.problem import WARNING

if TYPE_CHECKING:
    from dfs_core.sync.service.state import FolderState


def check_user_services(*, node_is_stopped: bool) -> list[Result]:
    return [*_check_queue(), *_check_synced_folders(), *_check_mounts(node_is_stopped=node_is_stopped)]


def _check_queue() -> Iterator[Result]:
    """Yield a note for each queued command that has failed or that the cluster keeps refusing."""
    from dfs_core.local.queued_jobs import stuck_jobs

    for job in stuck_jobs():
        text = f"'{job.command}' has not stored all its files: {job.text}"
        yield kinds.QUEUE_STUCK(text, STORE_AGAIN(job=job.id), subject=job.id)


def _check_synced_folders() -> Iterator[Result]:
    """Yield a finding for each synced folder that is waiting for confirmation, is failing, or is not being synced."""
    from dfs_core.sync.service.config import daemon_is_outdated, load_folders
    from dfs_core.sync.service.state import OUTDATED, current_state, how_to_renew

    with suppress(ConfigError):  # without a home directory, there are no synced folders
        for folder in load_folders():
            state = current_state(folder)
            if state.state in ("waits", "trouble", "stopped"):
                yield _folder_finding(folder.path, state)
        if daemon_is_outdated() and (active := [folder for folder in load_folders() if not folder.paused]):
            yield kinds.SYNC_SERVICE_FAILING(OUTDATED, how_to_renew(active[0]))
        if load_folders():
            yield from _check_sync_service()


def _folder_finding(path: str, state: FolderState) -> Result:
    from dfs_core.sync.service.status_text import summary

    text = f"{path}: {summary(state)}"
    if state.state != "trouble":
        return kinds.FOLDER_NOT_SYNCED(text, SEE_FOLDERS(which="this"), subject=path)
    if not state.problem:
        return kinds.FOLDER_NOT_SYNCED(text, SEE_UNSYNCED_FILES(), subject=path)
    why = explained(state.cause or state.problem, state.advice)
    text = f"{path} cannot be synced: {why.problem}"
    return kinds.FOLDER_NOT_SYNCED(text, why.advice or FIX_FOLDER(), subject=path)


def _check_sync_service() -> Iterator[Result]:
    from dfs_core.local.folder_service import folder_service
    from dfs_core.local.service_host import user_name

    with suppress(DfsError):  # there is no systemd, or it cannot be reached, as after `su`
        state = folder_service().state()
        if state.missing:
            text = f"the sync service cannot start{' again' if state.pid else ''}: {state.missing}"
            yield kinds.SYNC_SERVICE_FAILING(text, REPAIR_SERVICE())
        elif state.ends_at_logout:
            text = "syncing stops when you log out, and does not start at boot"
            yield suggestion_kinds.SYNC_ENDS_AT_LOGOUT(text, KEEP_RUNNING(account=user_name()))


def _check_mounts(*, node_is_stopped: bool) -> Iterator[Result]:
    """Yield a finding for each mount, and one if FUSE is missing, which is a problem only if a service needs it."""
    from dfs_core.doctor.mount_report import advice_for, describe, mount_statuses
    from dfs_core.mount.mount_point import missing_fuse
    from dfs_core.mount.registry import uses_remote_node

    mounts = mount_statuses()
    if sys.platform == "linux" and (missing := missing_fuse()):
        is_needed = any(mount.at_login or mount.system for mount in mounts)
        yield kinds.MOUNT_FAILING(missing) if is_needed else suggestion_kinds.NO_FUSE(missing)
    for mount in mounts:
        if mount.state in ("starting", "unmounted"):
            yield kinds.MOUNT_FAILING(describe(mount), advice_for(mount), subject=mount.directory, severity=WARNING)
        elif mount.state != "mounted":
            yield kinds.MOUNT_FAILING(describe(mount), advice_for(mount), subject=mount.directory)
        elif node_is_stopped and not uses_remote_node(Path(mount.directory)):
            text = f"{describe(mount)}; without a node, only cached files can be read"
            yield kinds.MOUNT_FAILING(text, severity=WARNING)
        else:
            yield passed("mounts", describe(mount))
