"""Change the name, the disks and the autolock of a node, and show how to upgrade it.

The real commands change disks and autolock: they may need sudo, and have the warnings.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from dfs_core.client import DiskReport
from dfs_core.client.texts.release_numbers import release_of
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.core_command import CoreCommand, Outcome
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.key_names import KEY_OF
from dfs_tui.nodes.state import RESPONDING, NodeRow, node_rows
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.confirm_dialogs import Choice
from dfs_tui.widgets.shell_commands import operands

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

_NEW_DISK = "A new or empty directory on the disk, which must be mounted."

HOW_TO_UPGRADE = (
    "With the Debian package, 'sudo apt install ./dfs_*.deb' is all. Otherwise install the new release as you did the"
    " old one, and then restart its services."
)


class UpkeepActions(Controller):
    """The controller for the upkeep of one node. It acts on the selected node, or in other views on this machine's."""

    def _nodes(self) -> list[NodeRow]:
        """Return the selected node, or else those of this machine."""
        rows = [row for row in node_rows(self.bridge.view) if row.node]
        selected = [row for row in rows if row.id == self.app.pane.selected_node()]
        return selected or list(filter(self.app.terminal.is_here, rows))

    def can_disks(self) -> bool:
        return bool(self._nodes())

    can_autolock = can_disks

    def _with_node(self, action: Callable[[NodeRow], None]) -> None:
        if found := self._nodes():
            action(found[0])
        else:
            self.show_message("Select a node first, in Home or Nodes.", Level.WARNING)

    def _offer(
        self,
        row: NodeRow,
        title: str,
        text: str,
        *arguments: str,
        harmless: bool = True,
        then: Callable[[Outcome], None] | None = None,
    ) -> None:
        command = self.app.terminal.on_node(row, *arguments, needs_root=True)
        lines = [text]
        if command.machine:
            lines.append(f"The dashboard on {row.name} can do it, too. A system service needs sudo.")
        self.app.terminal.offer(title, lines, command, then, harmless=harmless)

    def _can_run_on(self, row: NodeRow) -> bool:
        return self.app.terminal.can_hand_over and self.app.terminal.is_here(row)

    def _ask_path(self, row: NodeRow, title: str, about: str, then: Callable[[str], None]) -> None:
        """Ask for a path on the machine of `row`. If the command can only be shown, it gets a placeholder."""
        if self._can_run_on(row):
            self.app.terminal.ask_path(title, about, then)
        else:
            then("PATH")

    # -- the name

    def can_rename_node(self) -> bool:
        return not self.bridge.view.local and bool(self._nodes())

    def do_rename_node(self) -> None:
        if not self.bridge.view.local:
            self._with_node(self._ask_name)
        else:
            self.show_message("The nodes of a local cluster keep the names that they were added with.", Level.WARNING)

    def _ask_name(self, row: NodeRow) -> None:
        from dfs_tui.widgets.value_dialog import ValueDialog

        if row.state not in RESPONDING:
            self.show_message(f"{row.name} can be renamed only while it is running.", Level.WARNING)
            return
        text = ["All machines then show the new name. The host name does not change."]
        submit = partial(rename_node, self.bridge, row)
        self.show_dialog(ValueDialog(f"Rename {row.name}", text, submit, self.glyphs, label="name", verb="Rename"))

    # -- the release

    def show_upgrade(self) -> None:
        """Show how to upgrade a node with an older release: that of this machine, if it is one."""
        rows = [row for row in node_rows(self.bridge.view) if row.version]
        newest = max((row.version for row in rows), key=release_of, default="")
        if not (older := [row for row in rows if row.version != newest]):
            self.show_message("All nodes that answer run the same release.")
            return
        row = max(older, key=lambda each: each.is_own)
        text = [
            f"{newest} is missing on {fmt.join_names([each.name for each in older])}. Upgrade one machine at a time,"
            " while the cluster is HEALTHY, in a shell on that machine.",
            "",
            HOW_TO_UPGRADE,
        ]
        command = self.app.terminal.on_node(row, "service", "restart", needs_root=True)
        self.app.terminal.offer(f"Upgrade {row.name}", text, command._replace(machine=row.name))

    # -- disks

    def do_disks(self) -> None:
        self._with_node(self._open_disks)

    def _open_disks(self, row: NodeRow) -> None:
        add = partial(self._ask_path, row, f"Add a disk to {row.name}", _NEW_DISK, partial(self._add_disk, row))
        choices = [Choice("Add a disk", add, "for more space")]
        for disk in row.disks:
            path = fmt.clip_middle(disk.path, 30, self.glyphs.ellipsis)
            state = disk.shown_state if disk.is_lost else f"{disk.shown_state}, holds {fmt.size(disk.bytes)}"
            if disk.leaving and not disk.is_lost:
                choices.append(Choice(f"Keep {path}", partial(self._add_disk, row, disk.path), state))
            else:
                choices.append(Choice(f"Remove {path}", partial(self._remove_disk, row, disk), state))
        if self._can_run_on(row):
            for old in [disk.path for disk in row.disks] or self._data_dirs(row):
                replace = partial(self._ask_path, row, "The new disk", _NEW_DISK, partial(self._replace_disk, row, old))
                path = fmt.clip_middle(old, 29, self.glyphs.ellipsis)
                choices.append(Choice(f"Replace {path}", replace, "move its data to a new disk"))
        self.choose_from(f"Disks of {row.name}", choices)

    def _data_dirs(self, row: NodeRow) -> list[str]:
        """Return a list with the node's data directory, or an empty one if the node does not report to us."""
        return [each.report.data_dir for each in self.bridge.view.live if each.report.node == row.node]

    def _add_disk(self, row: NodeRow, path: str) -> None:
        text = "The node's capacity grows, and a share of its data moves to the disk in the background."
        self._offer(row, f"Add a disk to {row.name}", text, "disk", "add", "--", path)

    def _replace_disk(self, row: NodeRow, old: str, new: str) -> None:
        def remove_old(added: Outcome) -> None:
            if added.code == 0:
                self._offer_removal(row, old)

        if Path(new) == Path(old):
            self.show_message("That is the old disk. Mount the new one at another path.", Level.WARNING)
            return
        text = f"First the node gets the new disk. You are then asked about removing {old}."
        self._offer(row, f"Replace a disk of {row.name}", text, "disk", "add", "--", new, then=remove_old)

    def _remove_disk(self, row: NodeRow, disk: DiskReport) -> None:
        if disk.is_lost or any(not (each.is_lost or each.leaving) for each in row.disks if each.path != disk.path):
            self._offer_removal(row, disk.path)
        else:
            self.show_message(f"{row.name} has no other disk for the data. Add one first.", Level.WARNING)

    def _offer_removal(self, row: NodeRow, path: str) -> None:
        disk = next((each for each in row.disks if each.path == path), None)
        if disk is not None and disk.is_lost:
            text = "The node stops using this disk at once, and does not change it."
        else:
            text = "The node moves the data to its other disks. Ctrl+C returns earlier, and the node goes on."
        if disk is None or disk.is_data_dir:
            text += (
                " The node's own directory stays here, so keep this disk. To move that too, see \"Moving a node to"
                ' another disk" in the manual.'
            )
        self._offer(row, f"Remove a disk from {row.name}", text, "disk", "remove", "--", path, harmless=False)

    # -- autolock

    def do_autolock(self) -> None:
        self._with_node(self._open_autolock)

    def _rotate(self, row: NodeRow) -> None:
        if self.refuse_without_majority("rotate the secret"):
            return
        command = CoreCommand(("rotate",), machine=row.name if self.app.terminal.is_remote else "")
        text = (
            "Remnants of the old secret then give away no new file."
            f" You need a new recovery sheet ({KEY_OF['recovery']}) afterwards."
        )
        self.app.terminal.offer("Rotate the cluster's secret", [text], command, harmless=False)

    def _open_autolock(self, row: NodeRow) -> None:
        if row.role == "vault":
            self.show_message(f"{row.name} needs no autolock: a {row.duty} cannot read the files.", Level.WARNING)
            return
        title = f"Autolock of {row.name}"
        effect = (
            "A machine that is switched off and stolen then gives away no file. Have the recovery sheet ready, and keep"
            " no copy of it on that machine."
        )
        turn_on = partial(self._offer, row, title, effect, "autolock", "on")
        turn_off = partial(self._offer, row, title, "The node restarts, and decrypts its files.", "autolock", "off")
        about = "The key file, for example on a USB stick."
        key_file = partial(self._ask_path, row, title, about, partial(turn_on, "--key-file"))
        passphrase = partial(turn_on, "--passphrase")
        status = self.bridge.view.reference
        lock = Choice(self.app.label_of("lock"), partial(self.app.perform, "lock"), "any two machines open it")
        if row.is_cluster_lock or (status is not None and status.cluster_lock.is_on):  # it has one kind of lock
            text = "its disk then gives away the files"
            choices = [lock._replace(text=""), Choice("Turn off", partial(self.leave_lock, row), text)]
        elif row.autolock == "on":
            choices = [
                Choice("Set a passphrase", passphrase, "it replaces the previous one"),
                Choice("Set a key file", key_file, "it replaces the previous one"),
                Choice("Rotate the secret", partial(self._rotate, row), "once all full nodes have autolock"),
                Choice("Turn off", turn_off, "its disk then gives away the files"),
            ]
        else:
            choices = [
                Choice("Turn on", turn_on, "other nodes or the sheet unlock it"),
                Choice("Turn on with a passphrase", passphrase, "that unlocks it, too"),
                Choice("Turn on with a key file", key_file, "that unlocks it, too"),
            ]
            if status is not None and status.lock_obstacles == []:
                choices.insert(0, lock)
        self.choose_from(title, choices)

    def leave_lock(self, row: NodeRow) -> None:
        """Offer to take a node out of the cluster lock."""
        text = "The node restarts, and decrypts its files. The cluster lock ends once that was done on each full node."
        self._offer(row, f"Turn off the lock of {row.name}", text, "autolock", "off")


async def rename_node(bridge: Bridge, row: NodeRow, name: str) -> Literal[True] | str:
    """Rename the node of `row`. Returns a message if the cluster refuses the name."""
    failure = ""
    line = f"dfs-core rename {operands(fmt.short_id(row.node), name)}"
    with bridge.track_action(line, f"{row.name} was not renamed") as action:
        try:
            await bridge.source.call(lambda client: client.rename_node(row.node, name))
        except SourceError as error:
            failure = str(error)
            raise
        action.message = f"Renamed {row.name} to {name}"
        return True
    return failure
