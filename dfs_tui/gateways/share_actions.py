"""The Share action: choose the gateway through which a link reaches its audience, and make the link."""

from __future__ import annotations

import socket
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client import InvalidInput, PeerStatus
from dfs_core.util.format import shell_line
from dfs_core.util.machine_addresses import machine_addresses
from dfs_tui.cluster.connect import is_remote
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.gateways.own_gateways import OwnGateways
from dfs_tui.gateways.state import LOOPBACK, Audience, Route, SharedLink
from dfs_tui.nodes.state import node_rows
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.shell_commands import operands

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

_NO_ENDPOINT = (
    "Type the URL under which others reach a gateway of this cluster. Such a gateway needs a certificate:"
    " see 'dfs-core serve s3 --help'."
)


class ShareActions(Controller):
    """The controller for links to files. It owns the gateways that the dashboard has started for them."""

    def prepare(self) -> None:
        self.gateways = OwnGateways()

    def do_share(self) -> None:
        key = self.app.keys.pane.table.cursor_id
        if key.endswith("/"):
            self.show_message("A folder cannot be shared: open it and select a file.", Level.WARNING)
        elif key not in self.bridge.listed.entries:
            self.show_message("There is no file to share.", Level.WARNING)
        elif self.bridge.past is not None:
            self.show_message("A link serves only the current version: press esc, or restore this one.", Level.WARNING)
        else:
            self._open_dialog(key)

    def _open_dialog(self, key: str) -> None:
        from dfs_core.gateway.share_links import Reach, gateways_for, reach_of  # few sessions share files
        from dfs_tui.gateways.share_dialog import ShareDialog

        public = next((url for url in gateways_for(self._peers(), key) if reach_of(url) is Reach.OTHERS), "")
        route_to, make = partial(self._route, key), partial(self._make_link, self.bridge, key)
        self.show_dialog(ShareDialog(key, public, route_to, make, self.bridge.wall, self.glyphs))

    def _peers(self) -> list[PeerStatus]:
        """Return the nodes whose gateways are running. The status of a dead node keeps its last gateways."""
        report, running = self.bridge.view.reference, {row.node for row in node_rows(self.bridge.view) if row.gateways}
        return [peer for peer in report.peers if peer.node in running] if report is not None else []

    def _route(self, key: str, audience: Audience, endpoint: str) -> Route:
        if audience is Audience.ANYBODY:
            return _route_through(endpoint)
        if audience is Audience.NETWORK:
            hosts = machine_addresses(socket.AF_INET)
            return self._own_route(hosts[0]) if hosts else Route(problem="This machine is not connected to a network.")
        running = "" if LOOPBACK in self.gateways else self._gateway_on_this_machine(key)
        return Route(endpoint=running) if running else self._own_route(LOOPBACK)

    def _own_route(self, host: str) -> Route:
        return Route(host=host, starts=host not in self.gateways)

    def _gateway_on_this_machine(self, key: str) -> str:
        """Return the URL of a gateway on this machine's loopback address, or "".

        The gateways of nodes on other machines report loopback addresses too, but cannot be reached from here.
        """
        from dfs_core.gateway.share_links import Reach, gateways_for, reach_of

        def is_loopback(url: str) -> bool:
            return reach_of(url) is Reach.THIS_MACHINE

        if is_remote(self.app.clusters.location):
            return ""
        here = [
            peer
            for peer in self._peers()
            if peer.liveness == "self"
            or (peer.liveness == "up" and any(is_loopback(f"//{at}") for at in peer.addresses))
        ]
        return next(
            (url for url in gateways_for(here, key) if is_loopback(url) and not self.gateways.has_ended(url)), ""
        )

    async def _make_link(self, bridge: Bridge, key: str, route: Route, for_s: float) -> SharedLink | str:
        link = await make_link(bridge, self.gateways, key, route, for_s)
        if isinstance(link, SharedLink):
            self.app.copy_to_clipboard(link.url)
        return link


async def make_link(bridge: Bridge, own: OwnGateways, key: str, route: Route, for_s: float) -> SharedLink | str:
    """Return a link to the file `key`, or an error message. The link grants access, so it is never logged."""
    from dfs_core.gateway.share_links import link_to

    options = shell_line(["--for", f"{for_s:.0f}s", *["--endpoint", route.endpoint] * bool(route.endpoint)])
    line, failure = f"dfs-core share {operands(key, options=options)}", ""
    with bridge.track_action(line, f"{key} was not shared", "To make another link, press L in Files (4).") as action:
        try:
            if route.host:
                url = await own.link(bridge.source, route.host, key, for_s)
            else:
                url = await bridge.source.call(lambda client: link_to(client, key, for_s, route.endpoint))
        except SourceError as error:
            failure = str(error)
            raise
        link = SharedLink(url, route, bridge.wall() + for_s)
        action.outcome = f"link through {route.endpoint or route.host} until {fmt.when(link.expires_s)}"
        return link
    return failure


def _route_through(endpoint: str) -> Route:
    from dfs_core.gateway.share_links import normalise_url

    if not endpoint:
        return Route(problem=_NO_ENDPOINT)
    try:
        return Route(endpoint=normalise_url(endpoint))
    except InvalidInput:
        return Route(problem="The URL must name the gateway's host, like https://s3.example.org.")
