"""The Share action: choose the gateway through which a link reaches its audience, and make the link."""

from __future__ import annotations

import socket
from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dfs_core.client import InvalidInput, PeerStatus
from dfs_core.util.format import shell_line
from dfs_core.util.machine_addresses import machine_addresses
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.key_names import KEY_OF
from dfs_tui.nodes.state import node_rows
from dfs_tui.sharing.drive_setup import route_to_drive, saves_address, set_drive, set_drive_url
from dfs_tui.sharing.own_gateways import OwnGateways
from dfs_tui.sharing.render import link_address
from dfs_tui.sharing.state import Audience, DriveAudience, DriveRoute, Route, SharedLink, shared_address
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.shell_commands import operands

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

_NO_ENDPOINT = (
    "Type the URL under which others reach an S3 gateway of this cluster. {s3} in Sharing ({view_gateways}) starts one."
)
_NO_DRIVE = "No drive runs for them, and this operator may not start one. Do that in the dashboard of a full node."


class ShareActions(Controller):
    """The controller for links. It owns the gateways that the dashboard has started for them."""

    def prepare(self) -> None:
        self.gateways = OwnGateways()

    def do_share(self) -> None:
        key = self.app.keys.pane.table.cursor_id
        if not key.endswith("/") and key not in self.bridge.listed.entries:
            self.show_message("There is no file or folder to share.", Level.WARNING)
        elif self.bridge.past is not None:
            self.show_message(
                f"A link serves only the current version: press {KEY_OF['back']}, or restore this one.", Level.WARNING
            )
        elif not self.refuse_without_majority("make a link"):
            self._open_dialog(key)

    def _open_dialog(self, key: str) -> None:
        from dfs_core.gateway.share_links import gateways_for  # imported here: few sessions share files
        from dfs_tui.sharing.share_dialog import ShareDialog

        endpoint = next(iter(gateways_for(self._peers(), shared_address(self.bridge.view))), "")
        route_to = partial(_route, self.bridge, is_remote=self.app.terminal.is_remote)
        make = partial(self._make_link, self.bridge, key)
        self.show_dialog(ShareDialog(key, endpoint, route_to, make, self.bridge.wall, self.glyphs))

    def _peers(self) -> list[PeerStatus]:
        """Return the nodes whose gateways are running. The status of a dead node keeps its last gateways."""
        report, running = self.bridge.view.reference, {row.node for row in node_rows(self.bridge.view) if row.gateways}
        return [peer for peer in report.peers if peer.node in running] if report is not None else []

    async def _make_link(self, bridge: Bridge, key: str, route: Route, for_s: float) -> SharedLink | str:
        link = await make_link(bridge, self.gateways, key, route, for_s)
        if isinstance(link, SharedLink):
            self.app.copy_to_clipboard(link.url)
            self.app.access.poll_now()
        return link


async def make_link(bridge: Bridge, own: OwnGateways, key: str, route: Route, for_s: float) -> SharedLink | str:
    """Return a link to the file or folder `key`, or an error message. The link grants access, so it is never logged."""
    from dfs_core.gateway.drive_links import drive_link
    from dfs_core.gateway.share_links import link_to

    options = ["--for", f"{for_s:.0f}s"]
    if route.drive:
        drive = await _ready_drive(bridge, key, route.drive, route.unheld)
        if isinstance(drive, str):
            return drive
        route = replace(route, endpoint=link_address(drive), drive=drive)
    else:
        options.append("--s3")
    if route.endpoint:
        options += ["--endpoint", route.endpoint]
    line = f"dfs-core share {operands(key, options=shell_line(options))}"
    failure = ""
    with bridge.track_action(
        line,
        f"{key} was not shared",
        f"To make another link, press {KEY_OF['share']} in Files ({KEY_OF['view_keys']}).",
    ) as action:
        try:
            if route.host:
                url = await own.link(bridge.source, route.host, key, for_s)
            else:
                create = drive_link if route.drive else link_to
                url = await bridge.source.call(lambda client: create(client, key, for_s, route.endpoint))
        except SourceError as error:
            failure = str(error)
            raise
        link = SharedLink(url, route, bridge.wall() + for_s)
        action.outcome = f"link through {route.endpoint or route.host} until {fmt.when(link.expires_s)}"
        return link
    return failure


async def _ready_drive(bridge: Bridge, key: str, route: DriveRoute, unheld: tuple[str, ...]) -> DriveRoute | str:
    """Start and configure the drive as far as needed, but only if `key` can be shared. Returns a message on failure."""
    from dfs_core.gateway.drive_links import avoiding, is_s3_gateway, shareable_path
    from dfs_core.gateway.http.urls import Reach, reach_of

    report = bridge.view.reference
    if route.address and report is not None and is_s3_gateway(route.address, report.peers):
        return "This URL leads to an S3 gateway. Type that of the drive, or choose a direct download."
    try:
        await bridge.source.call(lambda client: shareable_path(client, key))
    except SourceError as error:
        return str(error)
    drive = route.running or await set_drive(bridge, route.link, f"{route.host}:{route.port}")
    if not isinstance(drive, str) and saves_address(route):
        drive = await set_drive_url(bridge, route.link, route.address)
    if isinstance(drive, str):
        return drive
    ready = replace(route, running=avoiding(drive, unheld))
    if not route.running and not route.address:  # a stopped drive does not report its public address
        ready = replace(ready, address=drive.public_url)
    if reach_of(link_address(ready)) is Reach.UNKNOWN:
        return "The drive does not know its host name. Type its URL."
    return ready


def _route(bridge: Bridge, audience: Audience, endpoint: str, *, is_remote: bool) -> Route:
    from dfs_core.gateway.share_links import unheld_hosts

    report = bridge.view.reference
    unheld = tuple(unheld_hosts(report)) if report else ()
    if audience in (Audience.PRESIGNED, Audience.TEMPORARY) and is_remote:
        return Route(problem="Only a dashboard on a full node's machine can sign such a URL. Choose a link above.")
    if audience is Audience.PRESIGNED:
        return replace(_route_through(endpoint), unheld=unheld)
    if audience is Audience.TEMPORARY:
        hosts = [each for each in machine_addresses(socket.AF_INET) if each != shared_address(bridge.view).address]
        return Route(host=hosts[0]) if hosts else Route(problem="This machine is not connected to a network.")
    drive = route_to_drive(bridge.view, DriveAudience[audience.name], unheld)
    if bridge.source.permission != "manage":  # it can neither start a drive nor save its address
        drive = replace(drive, link="") if drive.running else DriveRoute(problem=_NO_DRIVE)
    return Route(drive=drive, problem=drive.problem, unheld=unheld)


def _route_through(endpoint: str) -> Route:
    from dfs_core.gateway.share_links import normalise_url

    if not endpoint:
        return Route(problem=_NO_ENDPOINT.format_map(KEY_OF))
    try:
        return Route(endpoint=normalise_url(endpoint))
    except InvalidInput:
        return Route(problem="The URL must name the gateway's host, like https://s3.example.org.")
