"""Tell the cluster that a folder was removed, even if the sync service or the cluster is down at that time.

A folder gets a marker file before its first report. A marker whose folder is no longer listed is a removal that the
cluster has yet to learn.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
from collections.abc import Sequence
from pathlib import Path

import msgspec
from blake3 import blake3

from dfs_core.disk import presence
from dfs_core.disk.whole_files import read_whole
from dfs_core.encoding.synced_folder_messages import ReportFolderRemoved
from dfs_core.errors import ConfigError, DfsError, NotAdmitted
from dfs_core.sync.service.config import NodeTarget, SyncedFolder, daemon_pid, load_folders, replace_json_file
from dfs_core.sync.service.connections import SharedClient, connect

WAIT_S = 5.0  # how long a user waits for the cluster
_POLL_S = 0.05
_SUFFIX = ".reported"
NOT_TOLD = "the cluster cannot be reached; the sync service will tell it about the removal later"


class _Marker(msgspec.Struct, frozen=True):
    id: str
    reach: NodeTarget
    cluster: str = ""


def mark_reported(folder: SyncedFolder, config_dir: Path) -> None:
    """Write the folder's marker, unless the disk is full, which must not prevent a report. Does blocking I/O."""
    path = _marker_path(folder, config_dir)
    marker = _Marker(folder.id, folder.reach, folder.cluster)
    if _read(path) != marker:
        with contextlib.suppress(OSError):
            replace_json_file(path, msgspec.to_builtins(marker), durable=True)


async def send_removals(config_dir: Path) -> bool:
    """Report the removed folders to their clusters, and return whether none is left.

    Raises ConfigError or OSError if the list of folders or its directory cannot be read.
    """
    removed = await asyncio.to_thread(_removed, config_dir)
    return all(await asyncio.gather(*map(_send, removed)))


async def await_removal(folders: Sequence[SyncedFolder], config_dir: Path) -> bool:
    """Return whether the cluster learns within WAIT_S that `folders`, which are no longer listed, were removed."""
    markers = [_marker_path(folder, config_dir) for folder in folders]

    def is_done() -> bool:
        return not any(map(presence.exists, markers))

    with contextlib.suppress(TimeoutError, OSError):
        async with asyncio.timeout(WAIT_S):
            if not await asyncio.to_thread(daemon_pid, config_dir):
                await send_removals(config_dir)
            else:  # only the daemon can make sure that the removal follows its last report
                while not await asyncio.to_thread(is_done):  # noqa: ASYNC110 - another process deletes the files
                    await asyncio.sleep(_POLL_S)
    return await asyncio.to_thread(is_done)


def _removed(config_dir: Path) -> list[Path]:
    # First the markers, since a folder is listed before it gets one.
    markers = presence.matching(config_dir, f"*{_SUFFIX}")
    listed = {_marker_path(folder, config_dir) for folder in load_folders(config_dir)}
    return [path for path in markers if path not in listed]


async def _send(path: Path) -> bool:
    """Report one removal and delete its marker. Return False if that must be tried again."""
    if marker := await asyncio.to_thread(_read, path):
        try:
            async with await connect(marker.reach, marker.cluster) as client:
                await SharedClient(client).send(ReportFolderRemoved(marker.id))
        except (ConfigError, NotAdmitted):
            pass  # this machine has left the cluster
        except (DfsError, OSError):
            if not await asyncio.to_thread(_is_deleted, marker.reach):
                return False
    with contextlib.suppress(OSError):
        await asyncio.to_thread(path.unlink)
    return True


def _is_deleted(node: NodeTarget) -> bool:
    """Return whether the node no longer exists, like that of a practice cluster. A system node may have moved."""
    with contextlib.suppress(OSError):
        return bool(node.data_dir) and not node.system and not presence.lexists(node.data_dir)
    return False


def _read(path: Path) -> _Marker | None:
    with contextlib.suppress(OSError, ValueError):
        return msgspec.convert(json.loads(read_whole(path)), type=_Marker)
    return None


def _marker_path(folder: SyncedFolder, config_dir: Path) -> Path:
    """Return the path of the marker. It changes if the folder continues as that of another member."""
    reach = folder.reach
    member = blake3(os.fsencode(reach.operator_dir or reach.control or reach.data_dir)).hexdigest(4)
    return config_dir / f"{folder.id}-{member}{_SUFFIX}"
