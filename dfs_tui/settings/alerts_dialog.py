"""The dialog Alerts, which lists, adds, tests and removes receivers, and ends mutes."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, ClassVar, NamedTuple

from textual.binding import Binding, BindingType

from dfs_core.client.texts.mute_text import describe_mute
from dfs_core.util.format import short_id
from dfs_tui.cluster.connect import is_remote
from dfs_tui.cluster.core_command import CoreCommand
from dfs_tui.settings.fetched_list_dialog import FetchedListDialog
from dfs_tui.settings.tasks import Report, add_receiver, label_of, remove_receiver, try_receiver, unmute_alerts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, Column, MenuItem, Row, cell
from dfs_tui.widgets.confirm_dialogs import MenuDialog
from dfs_tui.widgets.value_dialog import ValueDialog

if TYPE_CHECKING:
    from dfs_core.client import AlertMute, Receiver
    from dfs_tui.cluster.controller_base import Controller

_COLUMNS = (Column("receiver", "RECEIVER", 20, flex=1), Column("sender", "SENT BY", 14), Column("id", "ID", 8))
_ADD_ROW = "add"


class _Kind(NamedTuple):
    summary: str
    label: str  # of the field
    explanation: str


KINDS = {
    "ntfy": _Kind(
        "a notification in the app ntfy on your phone",
        "topic",
        "Give 16 or more random letters as a topic of the public server ntfy.sh, or the URL of a topic on your own"
        " server, and subscribe to it in the app.",
    ),
    "webhook": _Kind(
        "Slack, Discord, Teams, or any other URL",
        "URL",
        "Give the URL of the webhook. Slack, Mattermost, Discord, Google Chat, Gotify and Teams show the alert as a"
        " message.",
    ),
    "mail": _Kind(
        "a mail address, or a command that sends mail",
        "address",
        "Give a mail address, if the node's machine has a mail server. Otherwise give a shell command, which gets the"
        " text on standard input and the subject in $DFS_ALERT. Other users can see a program's arguments, so keep a"
        " password in a file or a variable. Only this node sends the mail.",
    ),
    "heartbeat": _Kind(
        "a service that tells you when the cluster is off",
        "URL",
        "Give the URL of a check at healthchecks.io, or of a Push monitor in Uptime Kuma. The cluster requests it while"
        " it has a majority, and the service tells you when that stops. It gets no other alerts.",
    ),
}


class AlertsDialog(FetchedListDialog):
    """The receivers of alerts, the mutes, and a last row that adds one."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("A", "add_receiver", show=False),
        Binding("delete", "remove", show=False),
    ]
    width_max = 90

    def __init__(self, controller: Controller) -> None:
        super().__init__("Alerts", _COLUMNS, controller.bridge, controller.glyphs)
        self._controller = controller
        self._terminal = controller.app.terminal
        self._receivers: dict[str, Receiver] = {}
        self._mutes: dict[str, AlertMute] = {}
        # A node lets only programs on its own machine change or test receivers.
        self._machine = "the machine of a full node" if is_remote(controller.app.clusters.location) else ""
        self._only_shows = controller.app.read_only or bool(self._machine)

    async def fetch(self) -> Mapping[str, Row]:
        found = await self.bridge.source.call(lambda client: client.alerts())
        receivers = {f"{each.id}/{each.node.hex()}": each for each in found.receivers}
        self.wanted_row = next((row for row in receivers if row not in self._receivers), "")
        self._receivers = receivers
        self._mutes = {f"mute/{each.kind}": each for each in found.muted}
        rows = {row: self._cells(each) for row, each in receivers.items()}
        for row, mute in self._mutes.items():
            rows[row] = {"receiver": cell(fmt.printable(f"muted: {mute.kind}"), "warn"), "sender": (), "id": ()}
        rows[_ADD_ROW] = {"receiver": cell("Add a receiver ...", "accent"), "sender": (), "id": ()}
        return rows

    def _cells(self, receiver: Receiver) -> Row:
        return {
            "receiver": cell(fmt.printable(label_of(receiver))),
            "sender": cell(fmt.printable(self._sender(receiver))),
            "id": cell(fmt.printable(receiver.id), "dim"),
        }

    def _sender(self, receiver: Receiver) -> str:
        if not receiver.node:
            return "any full node"
        status = self.bridge.view.reference
        names = {peer.node: peer.name for peer in status.peers} if status else {}
        return names.get(receiver.node.hex()) or short_id(receiver.node.hex())

    def details(self, row: str) -> list[Cell]:
        if row in self._mutes:
            return [cell(fmt.printable(f"{describe_mute(self._mutes[row])}."))]
        if all(each.kind == "heartbeat" for each in self._receivers.values()):
            return [cell("There is no receiver of alerts, so nobody is told when a machine fails.", "warn")]
        text = "A receiver gets one message when a problem has lasted, and one when it ends. The Log view lists them."
        return [cell(text, "dim")]

    def key_hints(self, row: str) -> str:
        if row == _ADD_ROW:
            return "enter shows the command" if self._only_shows else "enter adds one"
        if row in self._mutes:
            return "del shows the command" if self._controller.app.read_only else "del ends the mute"
        if self._only_shows:
            return "enter shows how to test, del how to remove"
        return "enter sends a test, del removes, A adds"

    def choose(self, row: str) -> None:
        if row == _ADD_ROW:
            self.action_add_receiver()
        elif row in self._receivers:
            self._test(self._receivers[row])

    def action_add_receiver(self) -> None:
        items = [MenuItem(name, name, kind.summary) for name, kind in KINDS.items()]
        self._controller.ask(MenuDialog("Where should alerts go?", items, self.glyphs), self.ask_address)

    def ask_address(self, kind: str) -> None:
        title = "Send a heartbeat" if kind == "heartbeat" else f"Send alerts by {kind}"
        label = KINDS[kind].label
        text: list[str | Cell] = [KINDS[kind].explanation]
        # A mail receiver can be any shell command, so it is for those who may run commands as the node.
        is_mail = kind == "mail"
        sudo = is_mail and self._terminal.is_system_node
        command = CoreCommand(("alerts", "add", kind, "-"), sudo=sudo, machine=self._machine)
        if self._only_shows or (is_mail and not self._terminal.can_hand_over):
            text += ["", f"The command waits for you to type the {label}, which keeps it out of the shell's history."]
            self._terminal.offer(title, text, command)
            return
        submit = partial(self._add, kind)
        if sudo:
            line = cell(fmt.printable(f"$ {self._terminal.line_of(command)}"), "accent")
            text += ["", "Only root may add it, so the dashboard runs this in the terminal:", line]
            submit = partial(self._add_as_root, command)
        prompt: ValueDialog[Report] = ValueDialog(
            title, text, submit, self.glyphs, label=label, verb="Add it", is_secret=True
        )
        self._controller.show_dialog(prompt, self.reload)  # also after esc, which may have come too late

    async def _add(self, kind: str, address: str) -> Report | str:
        report = await add_receiver(self.bridge, kind, address)
        return report.text if report.failed else report

    async def _add_as_root(self, command: CoreCommand, address: str) -> Report | str:
        outcome = await self._terminal.hand_over(command, stdin=f"{address}\n", pause=False)
        return "The receiver was not added." if outcome.code else Report("The receiver was added")

    def _test(self, receiver: Receiver) -> None:
        link = self._link_to(receiver.node.hex()) if receiver.node else ""
        if link is not None and not self._only_shows:
            self._controller.run(self.follow(try_receiver(self.bridge, receiver, link)), "alerts")
            return
        machine = self._machine
        if receiver.node and (machine or link is None):
            machine = self._sender(receiver)
        command = CoreCommand(("alerts", "test", receiver.id), machine=machine)
        self._terminal.offer("Send a test alert", [f"It goes to {label_of(receiver)}."], command)

    def _link_to(self, node: str) -> str | None:
        """Return the name of the dashboard's connection to `node`, or None if it has none."""
        return next((link for link, found in self.bridge.view.reports.items() if found.report.node == node), None)

    def action_remove(self) -> None:
        row = self.table.cursor_id
        if row in self._receivers:
            self._ask_to_remove(self._receivers[row])
        elif row in self._mutes:
            self._unmute(self._mutes[row])

    def _unmute(self, mute: AlertMute) -> None:
        if self._controller.app.read_only:
            self._terminal.offer("End this mute", [describe_mute(mute)], CoreCommand(("alerts", "unmute", mute.kind)))
        else:
            self._controller.run(self.follow(unmute_alerts(self.bridge, mute.kind)), "alerts")

    def _ask_to_remove(self, receiver: Receiver) -> None:
        title = "Remove this receiver?"
        text = [f"No node will send alerts to {label_of(receiver)} any more."]
        if self._only_shows:
            self._terminal.offer(title, text, CoreCommand(("alerts", "remove", receiver.id), machine=self._machine))
        else:
            self._controller.confirm(title, text, Answer("Remove it", partial(self._remove, receiver)), danger=True)

    def _remove(self, receiver: Receiver) -> None:
        self._controller.run(self.follow(remove_receiver(self.bridge, receiver)), "alerts")
