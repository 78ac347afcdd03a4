"""Background tasks that read and edit the list of synced folders and resolve conflicts, all on this machine."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

import msgspec

from dfs_core.client import DfsError, FileUnusable
from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.disk.whole_files import read_whole
from dfs_core.paths import Route, default_node, default_route, operator_dir, own_node
from dfs_core.sync.service.config import (
    NodeTarget,
    SyncedFolder,
    default_config_dir,
    edit_folders,
    find,
    load_folders,
)
from dfs_core.sync.service.state import current_state, with_answer
from dfs_core.sync.service.status_text import new_name
from dfs_core.util.format import shell_line, tilde
from dfs_tui.cluster.connect import is_remote
from dfs_tui.cluster.local_fs import expand_home, with_deadline
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.files.version_list_and_diff import TEXT_BYTES_MAX
from dfs_tui.key_names import KEY_OF
from dfs_tui.sync.advice import with_keys
from dfs_tui.sync.render import Version
from dfs_tui.sync.state import FolderChoices, FolderWithState
from dfs_tui.widgets.shell_commands import operands

if TYPE_CHECKING:
    from dfs_core.sync.service.add import CheckedFolder
    from dfs_core.sync.service.conflicts import ConflictChoice
    from dfs_tui.app.event_bridge import Bridge, RunningAction

READ_S, SERVICE_S = 5.0, 60.0
COMPARISON_S = 86400.0  # a comparison may have to read every file
CHOICES = {
    "current": "keep the original and delete the conflict copy",
    "copy": "replace the original with the conflict copy",
    "both": "keep both the original and the conflict copy",
}
R = TypeVar("R")


async def _run_blocking(work: Callable[[], R], timeout_s: float = READ_S) -> R:
    """Run the blocking function `work` in a thread. Raises SourceError if it fails or times out."""
    try:
        return await with_deadline(timeout_s, work)
    except DfsError as error:
        raise SourceError(with_keys(error.explanation)) from error


async def folders() -> tuple[FolderWithState, ...]:
    """Return all synced folders with their current status. Raises SourceError if the list cannot be read."""
    return await _run_blocking(lambda: tuple(FolderWithState(one, current_state(one)) for one in load_folders()))


def node_target(location: str, operator_folder: str) -> NodeTarget:
    """Return how the sync service should connect to the cluster at `location` (see `cluster.connect`).

    Does blocking I/O. Raises ConfigError if the default node's data directory or the local cluster cannot be read.
    """
    from dfs_core.local import LocalCluster

    own = own_node()
    if not location:  # an empty target means any node of the local cluster only while that is the default
        nodes = LocalCluster().nodes() if default_route() is not Route.LOCAL else []
        return NodeTarget(data_dir=nodes[0].data_dir) if nodes else NodeTarget()
    if is_remote(location):
        folder = expand_home(operator_folder) if operator_folder else operator_dir()
        return NodeTarget(connect=location, operator_dir=str(folder.absolute()))
    path = expand_home(location).absolute()
    if own is not None and path == own.absolute():
        return NodeTarget()
    return NodeTarget.of_directory(path) if path == default_node() or path.is_dir() else NodeTarget(control=str(path))


async def check_folder(choices: FolderChoices, target: Callable[[], NodeTarget]) -> CheckedFolder:
    """Check whether a directory can be synced as chosen, or, if it is synced already, can get more excludes or a limit.

    `target` returns how to reach the cluster, and may block. Raises SourceError if syncing is not possible or the
    cluster is unreachable.
    """
    from dfs_core.sync.service.add import examine, new_synced_folder
    from dfs_core.sync.service.connections import connect

    path, key, excludes, limit_rate = choices
    try:
        wanted = await _run_blocking(
            lambda: new_synced_folder(expand_home(path), key, excludes=excludes, limit_rate=limit_rate, reach=target())
        )
        async with await connect(wanted.reach) as client:
            return await examine(client, wanted)
    except DfsError as error:
        raise SourceError(with_keys(error.explanation)) from error


async def add(bridge: Bridge, found: CheckedFolder) -> None:
    """Add a folder to the list of synced folders, and make sure that the sync service is running."""
    from dfs_core.sync.service.add import add as add_to_list

    folder = found.folder
    limit = [] if folder.limit_rate is None else ["--limit-rate", str(folder.limit_rate)]
    options = shell_line([*Excluded(folder.excludes).arguments(), *limit, *(["--merge"] if found.merge else [])])
    line = f"dfs-core folder add {operands(folder.path, folder.key, options=options)}"
    with bridge.track_action(line, folder.path) as action:
        await _run_blocking(lambda: add_to_list(folder))
        await _keep_running(action, found.note or f"{tilde(folder.path)} is now synced with {folder.key}/")


async def check_for_cluster(bridge: Bridge, folder: SyncedFolder, target: Callable[[], NodeTarget]) -> CheckedFolder:
    """Check how `folder` can continue with the cluster of `bridge`. `target` is as in `check_folder`."""
    from dfs_core.sync.service.cluster_change import examine_for_cluster

    reach = await _run_blocking(target)
    return await bridge.source.call(lambda client: examine_for_cluster(client, folder, reach), wait_s=COMPARISON_S)


async def change_cluster(bridge: Bridge, folder: SyncedFolder) -> None:
    """Continue to sync a result of `check_for_cluster`."""
    from dfs_core.sync.service import cluster_change

    with bridge.track_action(f"take {folder.path} along to this cluster", folder.path) as action:
        await _run_blocking(lambda: cluster_change.change_cluster(folder), SERVICE_S)
        await _keep_running(action, f"{tilde(folder.path)} is now synced with {folder.key}/ of this cluster")


async def move(bridge: Bridge, folder: SyncedFolder, path: str) -> None:
    """Continue to sync `folder` at the absolute `path`, to which the user has moved its directory."""
    from dfs_core.sync.service.move import move as move_in_list

    def save() -> None:
        with edit_folders() as known:
            move_in_list(known, find(known, folder.path), Path(path))

    with bridge.track_action(f"dfs-core folder move {operands(folder.key, path)}", folder.path) as action:
        await _run_blocking(save, SERVICE_S)  # it looks for every file of the folder
        await _keep_running(action, f"{tilde(path)} is now synced with {folder.key}/")


async def pause(bridge: Bridge, one: FolderWithState) -> None:
    """Pause syncing a folder, or resume it if it is paused."""
    paused = one.state.state != "paused"
    line = f"dfs-core folder {'pause' if paused else 'resume'} {operands(one.folder.key)}"
    with bridge.track_action(line, one.folder.path) as action:
        await _change(one, lambda known: [msgspec.structs.replace(known, paused=paused)])
        if paused:
            action.message = f"{tilde(one.folder.path)} is paused; {KEY_OF['pause_folder']} resumes it"
        else:
            await _keep_running(action, f"Resumed syncing {tilde(one.folder.path)}")


async def send_request(bridge: Bridge, one: FolderWithState, request: str) -> None:
    """Send a request for one folder to the sync service.

    `request` is "run" to compare it now, "remove" to accept the change that it asks about, or "keep" to undo that.
    """
    option = {"remove": " --accept", "keep": " --undo"}.get(request, "")
    if request == "remove" and new_name(one.state.questions):
        option = " --delete"
    with bridge.track_action(
        f"dfs-core folder resume {operands(one.folder.key, options=option)}", one.folder.path
    ) as action:
        await _change(one, lambda known: [with_answer(known, request, one.state.questions)])
        await _keep_running(action, f"{tilde(one.folder.path)} is being compared with the cluster")


async def follow(bridge: Bridge, one: FolderWithState) -> None:
    """Sync a folder with the new name of its folder in the cluster from now on."""
    from dfs_core.sync.service import renamed_folder

    folder, target = one.folder, new_name(one.state.questions)
    line = f"dfs-core folder resume {operands(folder.key, options=' --accept')}"
    with bridge.track_action(line, folder.path) as action:
        try:
            target = await renamed_folder.follow(folder, target)
        except DfsError as error:
            raise SourceError(with_keys(error.explanation)) from error
        await _keep_running(action, f"{tilde(folder.path)} is now synced with {target}/")


async def remove(bridge: Bridge, one: FolderWithState) -> None:
    """Stop syncing a folder. Its files are kept on both sides."""
    from dfs_core.sync.service.removals import await_removal

    with bridge.track_action(f"dfs-core folder remove {operands(one.folder.key)}", one.folder.path) as action:
        await _change(one, lambda _: [])
        action.message = f"{tilde(one.folder.path)} is no longer synced; all files are kept"
        with suppress(DfsError):  # the daemon sends it later
            await await_removal([one.folder], default_config_dir())


async def _keep_running(action: RunningAction, result: str) -> None:
    """Make sure that the sync service is running. Report `result`, followed by instructions if the user must act."""
    from dfs_core.local import folder_service

    instructions = await _run_blocking(folder_service.ensure_running, SERVICE_S)
    action.message = "; ".join(filter(None, (result, instructions)))
    action.level = Level.WARNING if instructions else Level.INFO


async def _change(one: FolderWithState, change: Callable[[SyncedFolder], list[SyncedFolder]]) -> None:
    """Update the folder `one` in the saved list of synced folders.

    `change` is called with the folder's saved entry, and returns the entries that replace it. An empty list removes the
    folder.
    """

    def save() -> None:
        with edit_folders() as known:
            at = find(known, one.folder.path)
            known[at : at + 1] = change(known[at])

    await _run_blocking(save)


async def versions(copy: str) -> tuple[Version, Version]:
    """Read both versions of a conflict: the file with the original name, and the conflict copy at the path `copy`.

    Raises SourceError if reading them times out.
    """
    from dfs_core.sync.service.conflicts import original_of

    return await _run_blocking(lambda: (_version(original_of(Path(copy))), _version(Path(copy))))


def _version(path: Path) -> Version:
    """Read one version of a file in a conflict. Does blocking I/O."""
    try:
        stat = path.stat()
        content = read_whole(path) if stat.st_size <= TEXT_BYTES_MAX else None
    except OSError:
        return Version(path.name, -1, 0.0, b"")
    return Version(path.name, stat.st_size, stat.st_mtime, content)


async def lift_exclusion(bridge: Bridge, copy: str) -> None:
    """Delete the kept copy of an ignore file at the path `copy`, so that the files that it excludes are synced."""

    def delete() -> None:
        try:
            Path(copy).unlink(missing_ok=True)
        except OSError as error:
            raise FileUnusable(copy, error.strerror or str(error)) from error

    with bridge.track_action(f"delete the kept copy {copy}", copy) as action:
        await _run_blocking(delete)
        action.message = f"The earlier patterns no longer apply in {tilde(str(Path(copy).parent))}"


async def resolve(bridge: Bridge, copy: str, kept: ConflictChoice) -> None:
    """Resolve a sync conflict. `copy` is the path of the conflict copy, and `kept` says which version to keep, or
    both.
    """
    from dfs_core.sync.service.conflicts import resolve_conflict

    with bridge.track_action(f"{CHOICES[kept]} {copy}", copy) as action:
        name = (await _run_blocking(lambda: resolve_conflict(Path(copy), kept))).name
        action.message = (
            f"The other version is kept as {name}" if kept == "both" else f"The conflict in {name} is resolved"
        )
