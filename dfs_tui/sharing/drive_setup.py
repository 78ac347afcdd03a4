"""Find, start and configure the drive that a device's login or a link needs."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, TypeVar
from urllib.parse import urlsplit

from dfs_core.client import RunningDrive
from dfs_core.util.format import shell_word
from dfs_tui.cluster.source import SourceError
from dfs_tui.nodes.state import RESPONDING, node_rows
from dfs_tui.sharing.state import (
    ALL_ADDRESSES,
    LOOPBACK,
    DriveAudience,
    DriveRoute,
    connected_full_nodes,
    drives,
    link_to_node,
)

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.app.event_bridge import Bridge
    from dfs_tui.cluster.state import ClusterView

T = TypeVar("T")


def route_to_drive(view: ClusterView, audience: DriveAudience, unheld: Sequence[str] = ()) -> DriveRoute:
    """Return the running drive that serves `audience`, or else the node that should start one.

    A drive that other machines can reach is always used, because locks hold only within one drive. Its address
    avoids the hosts `unheld`.
    """
    from dfs_core.gateway.drive_links import address_of, avoiding, preference  # imported here for a faster start
    from dfs_core.gateway.http.endpoint import DRIVE_PORT
    from dfs_core.gateway.http.urls import Reach, reach_of

    running = [
        (row.name, avoiding(row.drive, unheld), link_to_node(view, row.node)) for row in drives(view) if row.drive
    ]
    silent = {row.name for row in node_rows(view) if row.state not in RESPONDING}
    running.sort(key=lambda each: (reach_of(address_of(each[1])), each[0] in silent, preference(each[1], unheld)))
    host = ALL_ADDRESSES if audience is DriveAudience.NETWORK else LOOPBACK
    for name, drive, link in running:
        if reach_of(address_of(drive)) is not Reach.THIS_MACHINE or (link and audience is DriveAudience.MACHINE):
            return DriveRoute(name, link, running=drive)
        if link and drive.by_node:
            port = urlsplit(drive.url).port or DRIVE_PORT
            return DriveRoute(name, link, host, port, replaces=drive.url)
    for link, name in connected_full_nodes(view).items():
        return DriveRoute(name, link, host, DRIVE_PORT)
    return DriveRoute(problem="The drive needs a full node, and none answers this dashboard.")


def saves_address(route: DriveRoute) -> bool:
    """Return whether the address of `route` differs from the drive's public one, and its node can save it."""
    drive = route.running or RunningDrive(by_node=True)
    is_settable = bool(route.link) and drive.by_node
    return is_settable and route.address != drive.public_url


async def set_drive(bridge: Bridge, link: str, listen: str) -> RunningDrive | str:
    """Make the node of the connection `link` run its drive at `listen`, or stop it. Returns a message on failure."""
    return await change_setting(
        bridge,
        link,
        lambda client: client.set_drive(listen),
        line=f"dfs-core serve drive --listen {shell_word(listen)}" if listen else "# remove the setting drive",
        failed=f"The drive was not {'started' if listen else 'stopped'}",
        done=lambda drive: (
            f"Started the drive at {drive.url}; it runs with its node" if listen else "Stopped the drive"
        ),
    )


async def set_drive_url(bridge: Bridge, link: str, url: str) -> RunningDrive | str:
    """Save or remove the public address of a node's drive. Returns a message on failure."""
    return await change_setting(
        bridge,
        link,
        lambda client: client.set_drive_url(url),
        line="# change the setting drive_url",
        failed="The drive's public address was not changed",
        done=lambda _: f"The drive's public address is {url}" if url else "Removed the drive's public address",
    )


async def change_setting(
    bridge: Bridge,
    link: str,
    change: Callable[[Client], Awaitable[T]],
    *,
    line: str,
    failed: str,
    done: Callable[[T], str],
) -> T | str:
    """Run `change` as an action of the user, on any node if `link` is empty. Returns a message on failure."""
    failure = ""
    with bridge.track_action(line, failed) as action:
        try:
            result = await bridge.source.call(change, link)
        except SourceError as error:
            failure = str(error)
            raise
        action.message = done(result)
        return result
    return failure
