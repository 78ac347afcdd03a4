"""Actions on links between nodes."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from contextlib import AbstractContextManager
from functools import partial
from typing import TYPE_CHECKING, Any

from dfs_tui.cluster.controller import Controller
from dfs_tui.cluster.types import Level
from dfs_tui.peers.render import ban_lines, disconnect_lines
from dfs_tui.peers.state import PeerLink, peer_links
from dfs_tui.widgets import format as fmt

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge, RunningAction

BANS = {"B": (600.0, "10m"), "h": (3600.0, "1h"), "d": (86400.0, "24h")}  # by key


Act = Callable[["Bridge", PeerLink], Coroutine[Any, Any, None]]


class Links(Controller):
    """Actions apply to the marked links, else to the one under the cursor."""

    def _links(self) -> list[PeerLink]:
        """The selected links whose node answers."""
        known = {link.id: link for link in peer_links(self.bridge.view)}
        found = [known[row] for row in self.app.lists.selected_rows() if row in known]
        told = [link for link in found if not link.stale]
        if not found:
            self.say("No link is selected.", Level.WARNING)
        elif not told:
            silent = fmt.named(sorted({link.seen_by for link in found}))
            many = silent != found[0].seen_by
            said = "do not answer, so they" if many else "does not answer, so it"
            self.say(f"{silent} {said} cannot be changed.", Level.WARNING)
        return told

    def obey_command(self, words: tuple[str, ...]) -> None:
        """`disconnect n1 n3`, `ban n1 n3`, `allow n1 n3`: put the cursor on that link and do what the key does."""
        action, by, name = words
        self.app.enter("peers")
        found = [link for link in peer_links(self.bridge.view) if (link.seen_by, link.name) == (by, name)]
        if not found or not self.app.pane.main_table().select(found[0].id):
            self.say(f"There is no link from {by} to {name}.", Level.WARNING)
        elif action != "disconnect" and (action == "allow") != bool(found[0].peer.banned_s):
            self.say(
                f"{by} {'refuses' if found[0].peer.banned_s else 'does not refuse'} {name} as it is.", Level.WARNING
            )
        else:
            self.bridge.row_marks["peers"].drop()
            self.app.perform("disconnect" if action == "disconnect" else "ban")

    def _for_each(self, links: Sequence[PeerLink], act: Act) -> None:
        for link in links:
            self.run(act(self.bridge, link), "link")
        self.app.lists.unmark()

    def do_disconnect(self) -> None:
        links = self._links()
        if not links:
            return
        title = f"Disconnect {links[0].seen_by} from {links[0].name}?"
        if len(links) > 1:
            title = f"Disconnect {len(links)} links?"
        self.confirm(title, disconnect_lines(links), ("D", "Disconnect", lambda: self._for_each(links, disconnect)))

    def do_ban(self) -> None:
        links = self._links()
        if not links:
            return
        free = [link for link in links if not link.peer.banned_s]
        if not free:
            self._for_each(links, allow)
            return
        texts = {"B": "For 10 min", "h": "1 hour", "d": "1 day"}
        answers = [(key, texts[key], partial(self._for_each, free, partial(ban, length=BANS[key]))) for key in BANS]
        title = f"Ban {free[0].name} from {free[0].seen_by}?" if len(free) == 1 else f"Ban on {len(free)} links?"
        self.confirm(title, ban_lines(self.bridge.view, free), *answers, danger=True)


# The node that a link starts from is asked, and the command line, too, must be used on it.


async def disconnect(bridge: Bridge, link: PeerLink) -> None:
    """Drop the link. Both nodes dial again."""
    with _telling(bridge, link, "disconnect") as doing:
        await bridge.source.ask(lambda client: client.disconnect_peer(link.nodes[1]), link.via)
        doing.said = f"{link.seen_by} dropped its link to {link.name}; both dial again"


async def ban(bridge: Bridge, link: PeerLink, length: tuple[float, str]) -> None:
    """Let one node refuse the other for a while. `length`: in seconds, and as text for the command line."""
    for_s, said = length
    with _telling(bridge, link, "ban", f" --for {said}") as doing:
        await bridge.source.ask(lambda client: client.ban_peer(link.nodes[1], for_s), link.via)
        doing.said, doing.level = f"{link.seen_by} refuses {link.name} for {said}; B lifts it", Level.WARNING


async def allow(bridge: Bridge, link: PeerLink) -> None:
    """End a ban."""
    with _telling(bridge, link, "allow") as doing:
        await bridge.source.ask(lambda client: client.allow_peer(link.nodes[1]), link.via)
        doing.said = f"{link.seen_by} accepts {link.name} again"


def _telling(bridge: Bridge, link: PeerLink, what: str, more: str = "") -> AbstractContextManager[RunningAction]:
    line = f"dfs-core peers {what} {fmt.short_id(link.nodes[1])}{more}  # on {link.seen_by}"
    return bridge.doing(line, f"{link.seen_by} to {link.name}", f":peers {what} {link.seen_by} {link.name}")
