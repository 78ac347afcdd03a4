"""Reads and changes the list of synchronised folders, and the files of a conflict. All of it is on this machine."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

import msgspec

from dfs_core.client import DfsError
from dfs_core.client.sync_service.config import NodeTarget, SyncedFolder, changing, find, listed, wishing
from dfs_core.client.sync_service.state import answered, state_now
from dfs_core.paths import operator_dir, own_node
from dfs_core.util.format import shell_word, tilde
from dfs_tui.cluster.connect import is_elsewhere
from dfs_tui.cluster.local_fs import given_path, with_deadline
from dfs_tui.cluster.source import SourceError
from dfs_tui.sync.render import Version
from dfs_tui.sync.state import Synced

if TYPE_CHECKING:
    from dfs_core.client.sync_service.add import Examined
    from dfs_core.client.sync_service.conflicts import Kept
    from dfs_tui.app.event_bridge import Bridge

READ_S, SERVICE_S = 5.0, 60.0
TEXT_BYTES_MAX = 1 << 20
CHOICES = {"current": "keep the current version", "copy": "keep the other version", "both": "keep both versions"}
R = TypeVar("R")


async def _here(work: Callable[[], R], timeout_s: float = READ_S) -> R:
    """Run blocking work. SourceError: it failed."""
    try:
        return await with_deadline(timeout_s, work)
    except DfsError as error:
        raise SourceError(str(error)) from error


async def folders() -> tuple[Synced, ...]:
    """All folders with their states. SourceError."""
    return await _here(lambda: tuple(Synced(one, state_now(one)) for one in listed()))


def reach_of(place: str, operator_folder: str) -> NodeTarget:
    """How the service for folders reaches the cluster at `place` (see `cluster.places`). Blocks. ConfigError."""
    from dfs_core.local import LocalCluster

    own = own_node()
    if not place:  # without a node of this machine's own, any of the local cluster is the usual one
        nodes = LocalCluster().nodes() if own is not None else []
        return NodeTarget(data_dir=nodes[0].data_dir) if nodes else NodeTarget()
    if is_elsewhere(place):
        folder = given_path(operator_folder) if operator_folder else operator_dir()
        return NodeTarget(connect=place, operator_dir=str(folder.absolute()))
    path = given_path(place).absolute()
    if own is not None and path == own.absolute():
        return NodeTarget()
    return NodeTarget(data_dir=str(path)) if path.is_dir() else NodeTarget(control=str(path))


async def examined(path: str, place: str, operator_folder: str) -> Examined:
    """Look whether a folder can be added to the cluster at `place`, with its name as the key. SourceError."""
    from dfs_core.client.sync_service.add import examine, wanted_folder
    from dfs_core.client.sync_service.connections import connect

    try:
        reach = await _here(lambda: reach_of(place, operator_folder))
        wanted = await _here(lambda: wanted_folder(Path(path).expanduser(), "", reach=reach))
        async with await connect(wanted.reach) as client:
            return await examine(client, wanted)
    except DfsError as error:
        raise SourceError(str(error)) from error


async def add(bridge: Bridge, found: Examined) -> None:
    """Keep a new folder the same from now on."""
    from dfs_core.client.sync_service.add import add as add_to_list

    path = found.folder.path
    with bridge.doing(f"dfs-core folder add {shell_word(path)}", path) as doing:
        await _here(lambda: add_to_list(found.folder))
        said = found.note or f"{tilde(path)} is kept the same with {found.folder.key}/ from now on"
        doing.said = await _keep_running() or said


async def pause(bridge: Bridge, one: Synced) -> None:
    """Pause a folder, or end that."""
    paused = one.state.state != "paused"
    line = f"dfs-core folder {'pause' if paused else 'resume'} {shell_word(one.folder.key)}"
    with bridge.doing(line, one.folder.path) as doing:
        await _change(one, lambda known: [msgspec.structs.replace(known, paused=paused)])
        hint = "" if paused else await _keep_running()
        doing.said = hint or f"{tilde(one.folder.path)} {'is paused; P ends that' if paused else 'goes on'}"


async def wish(bridge: Bridge, one: Synced, act: str) -> None:
    """Compare a folder now ("run"), or follow an answer to its questions ("remove", "keep")."""
    option = {"remove": " --delete", "keep": " --bring-back"}.get(act, "")
    with bridge.doing(f"dfs-core folder resume {shell_word(one.folder.key)}{option}", one.folder.path) as doing:
        await _change(one, lambda known: [wishing(known, act, answered(one.state.questions))])
        doing.said = await _keep_running() or f"{tilde(one.folder.path)} is being compared"


async def remove(bridge: Bridge, one: Synced) -> None:
    """Keep a folder the same no more."""
    with bridge.doing(f"dfs-core folder remove {shell_word(one.folder.key)}", one.folder.path) as doing:
        await _change(one, lambda _: [])
        doing.said = f"{tilde(one.folder.path)} is not kept the same any more; all files stay"


async def _keep_running() -> str:
    """Let the service run. Returns what the user must do for that; empty: nothing."""
    from dfs_core.local import folder_service

    return await _here(folder_service.keep_running, SERVICE_S)


async def _change(one: Synced, change: Callable[[SyncedFolder], list[SyncedFolder]]) -> None:
    """Put what `change` makes of the folder in its place in the list."""

    def save() -> None:
        with changing() as known:
            at = find(known, one.folder.path)
            known[at : at + 1] = change(known[at])

    await _here(save)


async def versions(copy: str) -> tuple[Version, Version]:
    """The file with the usual name, and the one that was set aside. SourceError."""
    from dfs_core.client.sync_service.conflicts import original_of

    return await _here(lambda: (_version(original_of(Path(copy))), _version(Path(copy))))


def _version(path: Path) -> Version:
    """Blocks."""
    try:
        facts = path.stat()
        data = path.read_bytes() if facts.st_size <= TEXT_BYTES_MAX else b"\0"
    except OSError:
        return Version(path.name, -1, 0.0, None)
    try:
        text = None if b"\0" in data else data.decode("utf-8")
    except UnicodeDecodeError:
        text = None
    return Version(path.name, facts.st_size, facts.st_mtime, text)


async def settle(bridge: Bridge, copy: str, kept: Kept) -> None:
    """End a conflict."""
    from dfs_core.client.sync_service.conflicts import choose

    with bridge.doing(f"{CHOICES[kept]} of {copy}", copy) as doing:
        left = (await _here(lambda: choose(Path(copy), kept))).name
        doing.said = f"{left} is the other version" if kept == "both" else f"{left} is the only version now"
