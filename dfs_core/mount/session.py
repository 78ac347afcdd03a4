"""Run one mount, from the first connection until it is unmounted."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

from dfs_core.client import (
    Client,
    DfsError,
    InvalidInput,
    KeyNotFound,
    NodeNotRunning,
    NotAdmitted,
    NotFound,
    PeerError,
)
from dfs_core.client.api.version_history import wall_ms
from dfs_core.client.connections.connection import repeated_requests
from dfs_core.client.connections.read_scope import own_folders_only
from dfs_core.disk.mounts import DFS_FOLDER_LENGTH_MAX
from dfs_core.mount import mount_point
from dfs_core.mount.connection import Connect, ReconnectingClient
from dfs_core.mount.disk_cache import DiskCache
from dfs_core.mount.fuse import FuseServer
from dfs_core.mount.history import PresentFolder
from dfs_core.mount.inodes import InodeTable
from dfs_core.mount.kept_cache import KeptCache
from dfs_core.mount.listings import Listings
from dfs_core.mount.private_cache import PrivateCache
from dfs_core.mount.reader import Reader
from dfs_core.mount.tree import Folder, SharedFolder, View
from dfs_core.sync.name_mapping import find_folder


@dataclass(frozen=True)
class MountOptions:
    """The options of a mount.

    `directory` is a real path, and `folder` is a key without a final slash, or "" for all. `node` is any text that
    identifies the choice of node. A mount that starts without a connection uses it to find the cluster's entries in a
    kept cache. `allow_other` opens the mount to all users, and takes away its `.history`.
    """

    directory: Path
    folder: str
    at: datetime | None
    cache_directory: Path
    cache_bytes: int
    node: str = ""
    allow_other: bool = False
    keeps_cache: bool = False

    @property
    def source(self) -> str:
        """The mount's name in the mount table, such as "dfs:photos" or "dfs:photos@2026-12-01T18:00:00"."""
        moment = f"@{self.at.astimezone():%Y-%m-%dT%H:%M:%S}" if self.at else ""
        return f"dfs:{self.folder[:DFS_FOLDER_LENGTH_MAX]}{moment}"


async def run_mount(
    options: MountOptions, connect: Connect, stop: asyncio.Event, on_ready: Callable[[DfsError | None], None]
) -> None:
    """Mount the directory and serve it until it is unmounted or `stop` is set. Call `mount_point.prepare` first.

    `on_ready` is called once the mount works, with the connection's error if it works only from the cache. Raises
    DfsError if the mount cannot start.
    """
    kind_of_cache = KeptCache if options.keeps_cache else PrivateCache
    cache = await asyncio.to_thread(kind_of_cache, options.cache_directory, options.cache_bytes)
    connection = ReconnectingClient(connect)
    async with contextlib.AsyncExitStack() as cleanup:
        cleanup.push_async_callback(cache.close)
        cleanup.push_async_callback(connection.close)
        prefix, offline = await _connect_or_recall(options, connection, cache)
        if stop.is_set():
            return
        listings = Listings(connection, cache)
        kind = SharedFolder if options.allow_other else Folder if options.at else PresentFolder
        root = kind(None, "", prefix, View(listings, wall_ms(options.at)))
        reader = Reader(connection, cache, listings)
        cleanup.callback(reader.close)
        cleanup.callback(asyncio.create_task(connection.watch()).cancel)
        device = await asyncio.to_thread(
            mount_point.mount, options.directory, options.source, allow_other=options.allow_other
        )
        cleanup.callback(os.close, device)
        server = FuseServer(device, InodeTable(root, options.directory), reader, connection)
        await _serve(server, options.directory, stop, lambda: on_ready(offline))


async def _serve(server: FuseServer, directory: Path, stop: asyncio.Event, on_ready: Callable[[], None]) -> None:
    serving, stopping = asyncio.create_task(server.serve()), asyncio.create_task(stop.wait())
    ours = await asyncio.to_thread(mount_point.mount_at, directory)
    try:
        await asyncio.to_thread(os.statvfs, directory)
        on_ready()
        await asyncio.wait([serving, stopping], return_when=asyncio.FIRST_COMPLETED)
    finally:
        try:
            # After a lazy unmount, the directory may already belong to another mount.
            if not serving.done() and await asyncio.to_thread(mount_point.mount_at, directory) == ours:
                await asyncio.to_thread(mount_point.unmount, directory, lazy=True)
        finally:
            serving.cancel()
            stopping.cancel()
            await asyncio.wait([serving, stopping])


async def _connect_or_recall(
    options: MountOptions, connection: ReconnectingClient, cache: DiskCache
) -> tuple[str, DfsError | None]:
    """Connect, and return the prefix of the mounted keys and None.

    If no node responds but the same folder was mounted before with a kept cache, return the prefix of that time and the
    error. A mount for other users needs a node, because a media server would take what the cache lacks for deleted.
    """
    record = f"mounted {options.node!r} {options.folder!r}"
    try:
        with own_folders_only():
            prefix = await _checked_prefix(await connection.open(), options)
    except (NodeNotRunning, PeerError) as error:
        (saved,) = await cache.get([record])
        if saved is None or options.at or options.allow_other or isinstance(error, NotAdmitted):
            raise
        connection.cluster, _, prefix = saved.decode().partition(" ")
        return prefix, error
    await cache.put([(record, f"{connection.cluster} {prefix}".encode())])
    return prefix, None


async def _checked_prefix(client: Client, options: MountOptions) -> str:
    """Return the folder's prefix as the cluster spells it. Raises DfsError if the folder or time is unknown."""
    if options.at and options.at < (since := await client.kept_since()):
        raise InvalidInput(
            f"the history is only complete since {since.astimezone():%Y-%m-%d %H:%M:%S}; choose a later time"
            " (see the settings history_ms and removed_ms)"
        )
    with repeated_requests():
        prefix = f"{(await find_folder(client, options.folder))[0]}/" if options.folder else ""
    if not (await client.page_keys(prefix, limit=1, folders=True, at=options.at)).entries and prefix:
        if options.at:
            raise NotFound(f"there was no folder {prefix!r} at that time")
        if (await client.page_keys(prefix, limit=1, folders=True, removed=True)).entries:
            raise KeyNotFound(prefix, "it was removed or renamed; --at TIME mounts it as it was before")
        raise KeyNotFound(prefix)
    return prefix
