"""The actions that turn a node's S3 gateway on and off. The node saves the choice as its setting `s3`."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dfs_core.util.format import shell_word
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.sharing.drive_setup import change_setting
from dfs_tui.sharing.render import S3_STOPS, stop_question
from dfs_tui.sharing.state import Gateway, connected_full_nodes, link_to_node, shared_address
from dfs_tui.widgets.answers import Answer

if TYPE_CHECKING:
    from dfs_core.client import S3Setting
    from dfs_tui.app.event_bridge import Bridge

STARTED_BY_HAND = "This gateway is a program of its own: end it where it was started."


class S3Actions(Controller):
    """The controller for the S3 gateways that nodes run."""

    def do_s3(self) -> None:
        self.run(self._open_dialog(self.bridge), "S3")

    async def _open_dialog(self, bridge: Bridge) -> None:
        """Open the dialog for the first connected node that has S3 turned on, or else for the first one."""
        from dfs_tui.sharing.s3_dialog import S3Dialog  # imported on first use, for a faster start

        nodes = connected_full_nodes(bridge.view)
        answers = {link: await _setting(bridge, link) for link in nodes}
        settings = {link: found for link, found in answers.items() if not isinstance(found, str)}
        if not settings:
            why = next(iter(answers.values()), "no full node answers this dashboard")
            bridge.note(Level.WARNING, f"S3 cannot be set up: {why}")
            return
        link = min(settings, key=lambda each: not settings[each].listen)
        self.show_dialog(S3Dialog(nodes[link], settings[link], partial(set_s3, bridge, link), self.glyphs))

    async def ask_to_stop(self, row: Gateway) -> None:
        """Stop the S3 gateway of `row` after a confirmation, if its node runs it."""
        bridge = self.bridge
        link = link_to_node(bridge.view, row.node)
        if not link:
            self.show_message(f"Only a dashboard that is connected to {row.name} can stop its gateway.", Level.WARNING)
        elif isinstance(setting := await _setting(bridge, link), str):
            bridge.note(Level.WARNING, f"S3 cannot be stopped: {setting}")
        elif not setting.url or not row.address.endswith(f":{urlsplit(setting.url).port}"):  # its host name can change
            self.show_message(STARTED_BY_HAND, Level.WARNING)
        else:
            stop = Answer("Stop it", lambda: self.run(set_s3(bridge, link, ""), "stop S3"))
            self.confirm(*stop_question("S3", row, S3_STOPS, shared_address(bridge.view)), stop)


async def _setting(bridge: Bridge, link: str) -> S3Setting | str:
    return await bridge.result_or_error(bridge.source.call(lambda client: client.s3_setting(), link))


async def set_s3(bridge: Bridge, link: str, listen: str) -> S3Setting | str:
    """Make the node of the connection `link` serve S3 at `listen`, or stop that. Returns a message on failure."""
    return await change_setting(
        bridge,
        link,
        lambda client: client.set_s3(listen),
        line=f"dfs-core serve s3 --listen {shell_word(listen)}" if listen else "# remove the setting s3",
        failed=f"S3 was not {'started' if listen else 'stopped'}",
        done=lambda s3: f"Started S3 at {s3.url}; it runs with its node" if listen else "Stopped S3",
    )
