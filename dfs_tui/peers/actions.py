"""Actions on connections between nodes: disconnect, ban and allow."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from contextlib import AbstractContextManager
from functools import partial
from operator import methodcaller
from typing import TYPE_CHECKING, Any

from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.peers.render import ban_lines, disconnect_lines
from dfs_tui.peers.state import PeerLink, links_by_id, peer_links
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge, RunningAction

BANS = {"For 10 min": (600.0, "10m"), "1 hour": (3600.0, "1h"), "1 day": (86400.0, "24h")}


LinkAction = Callable[["Bridge", PeerLink], Coroutine[Any, Any, None]]


class PeerActions(Controller):
    """The controller of the box Peers. An action applies to the marked connections, or to the one under the cursor."""

    def can_disconnect(self) -> bool:
        selected = self.app.lists.selected_rows()
        return any(not link.stale for link in links_by_id(self.bridge.view, selected))

    can_ban = can_disconnect

    def _links(self) -> list[PeerLink]:
        """Return the selected connections, leaving out those reported by a node that no longer responds.

        Shows a warning if none remain.
        """
        found = links_by_id(self.bridge.view, self.app.lists.selected_rows())
        live = [link for link in found if not link.stale]
        if not found:
            self.show_message("No connection is selected.", Level.WARNING)
        elif not live:
            silent = fmt.join_names(sorted({link.seen_by for link in found}))
            many = silent != found[0].seen_by
            reason = "are not responding, so their" if many else "is not responding, so its"
            self.show_message(f"{silent} {reason} connections cannot be changed.", Level.WARNING)
        return live

    def run_command(self, words: tuple[str, ...]) -> None:
        """Run `:peers disconnect|ban|allow NODE PEER` by selecting that connection and performing the matching
        action.
        """
        action, by, name = words
        self.app.enter("peers")
        found = [link for link in peer_links(self.bridge.view) if (link.seen_by, link.name) == (by, name)]
        if not found or not self.app.pane.main_table().select(found[0].id):
            self.show_message(f"There is no connection from {by} to {name}.", Level.WARNING)
        elif action != "disconnect" and (action == "allow") != bool(found[0].peer.banned_s):
            self.show_message(
                f"{by} has {'already' if found[0].peer.banned_s else 'not'} banned {name}.", Level.WARNING
            )
        else:
            self.bridge.row_marks["peers"].reset()
            self.app.perform("disconnect" if action == "disconnect" else "ban")

    def _for_each(self, links: Sequence[PeerLink], operation: LinkAction) -> None:
        for link in links:
            self.run(operation(self.bridge, link), "link")
        self.app.lists.unmark()

    def do_disconnect(self) -> None:
        links = self._links()
        if not links:
            return
        title = f"Disconnect {links[0].seen_by} from {links[0].name}?"
        if len(links) > 1:
            title = f"Drop {len(links)} connections?"
        self.confirm(title, disconnect_lines(links), Answer("Disconnect", lambda: self._for_each(links, disconnect)))

    def do_ban(self) -> None:
        links = self._links()
        if not links:
            return
        unbanned = [link for link in links if not link.peer.banned_s]
        if not unbanned:
            self._for_each(links, allow)
        else:
            self.run(self._ask_ban(self.bridge, unbanned), "link")

    async def _ask_ban(self, bridge: Bridge, unbanned: Sequence[PeerLink]) -> None:
        for link in unbanned:
            checking = bridge.source.call(methodcaller("check_ban", link.nodes[1]), link.via)
            if refusal := await bridge.result_or_error(checking):
                self.show_message(f"{link.seen_by} to {link.name}: {refusal}", Level.WARNING)
                return
        answers = [
            Answer(label, partial(self._for_each, unbanned, partial(ban, length=length)), key=key)
            for key, (label, length) in zip("mhd", BANS.items(), strict=True)
        ]
        title = (
            f"Make {unbanned[0].seen_by} ban {unbanned[0].name}?"
            if len(unbanned) == 1
            else f"Ban {len(unbanned)} connections?"
        )
        self.confirm(title, ban_lines(self.bridge.view, unbanned), *answers, danger=True)


# Each request goes to the node that reports the connection. The equivalent shell command must also be run on that node.


async def disconnect(bridge: Bridge, link: PeerLink) -> None:
    """Make the node `link.seen_by` drop its connection to the peer `link.name`. The two nodes then reconnect."""
    with _track_action(bridge, link, "disconnect") as action:
        await bridge.source.call(lambda client: client.disconnect_peer(link.nodes[1]), link.via)
        action.message = f"{link.seen_by} dropped its connection to {link.name}; they will reconnect"


async def ban(bridge: Bridge, link: PeerLink, length: tuple[float, str]) -> None:
    """Make the node `link.seen_by` refuse connections from the peer `link.name` for a while.

    `length` is the duration, both in seconds and in the syntax of the command line.
    """
    for_s, duration = length
    with _track_action(bridge, link, "ban", f" --for {duration}") as action:
        await bridge.source.call(lambda client: client.ban_peer(link.nodes[1], for_s), link.via)
        action.message, action.level = (
            f"{link.seen_by} has banned {link.name} for {duration}; the menu lifts the ban",
            Level.WARNING,
        )


async def allow(bridge: Bridge, link: PeerLink) -> None:
    """Make the node `link.seen_by` lift its ban on the peer `link.name`."""
    with _track_action(bridge, link, "allow") as action:
        await bridge.source.call(lambda client: client.allow_peer(link.nodes[1]), link.via)
        action.message = f"{link.seen_by} accepts {link.name} again"


def _track_action(bridge: Bridge, link: PeerLink, what: str, more: str = "") -> AbstractContextManager[RunningAction]:
    line = f"dfs-core peers {what} {fmt.short_id(link.nodes[1])}{more}  # on {link.seen_by}"
    return bridge.track_action(line, f"{link.seen_by} to {link.name}", f":peers {what} {link.seen_by} {link.name}")
