"""Show, save and confirm the recovery sheet, and try it in a drill."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client import NotAllowed, Refused
from dfs_core.disk.mounts import Mount, mount_table
from dfs_core.local.sheet_file import new_sheet_path
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.core_command import CoreCommand, Outcome
from dfs_tui.cluster.shared_value_types import Level, Sheet
from dfs_tui.cluster.source import SourceError
from dfs_tui.key_names import KEY_OF
from dfs_tui.nodes.secret_dialog import SecretDialog
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_core.crypto.recovery import RecoverySheet
    from dfs_tui.app.event_bridge import Bridge
    from dfs_tui.repair.sheet_copies import Copied, SheetCopies

_CONFIRMED = "confirmed: the recovery sheet is in a safe place"
_REMOVABLE_PLACES = ("/media", "/run/media")
_STICK_FORMATS = ("vfat", "exfat")  # a disk with another one may well hold the node's data


class SheetActions(Controller):
    """The controller of the recovery sheet."""

    def with_secrets(self, *arguments: str) -> CoreCommand:
        """Return a command that reads the secrets from the files of a full node."""
        if self.app.terminal.is_remote or self.bridge.view.is_of_vault:
            return CoreCommand(arguments, machine="the machine of a full node")
        return CoreCommand(arguments, sudo=self.app.terminal.is_system_node)

    @property
    def can_read(self) -> bool:
        """Whether a sheet may pass through this dashboard. It never goes over the network, or to a browser."""
        return self.app.terminal.can_hand_over and not self.with_secrets().machine

    def _lock_state(self) -> str:
        report = self.bridge.view.reference
        return report.cluster_lock.state if report is not None else ""

    def _divert_while_locking(self) -> bool:
        """Return whether the cluster is being locked, and then lead to the end of that."""
        if self._lock_state() != "locking":
            return False
        text = ["The cluster is being locked with a new sheet, which only you have. It can be shown once that is done."]
        finish = Answer("Finish the locking", self.app.locking.do_lock, harmless=True)
        self.confirm("Recovery sheet", text, finish)
        return True

    def do_recovery(self) -> None:
        if not self._divert_while_locking():
            self._open_sheet(is_saved=False)

    def _open_sheet(self, *, is_saved: bool, news: str = "") -> None:
        from dfs_tui.repair.recovery_sheet import SheetDialog  # imported late, to keep startup fast

        report = self.bridge.view.reference
        if report is None:
            self.show_message("No node answers.", Level.WARNING)
            return
        dialog = SheetDialog(
            partial(self._show, self.bridge) if self.can_read else None,
            self.glyphs,
            confirmed=report.recovery_confirmed,
            is_saved=is_saved,
            can_print=self.can_read and report.cluster_lock.is_on,
            news=news,
        )
        self.ask(dialog, self._use_sheet)

    def _use_sheet(self, answer: str) -> None:
        if answer == "show":
            text = ["The sheet is never sent over the network, or to a browser."]
            self.app.terminal.offer("Show the recovery sheet", text, self.with_secrets("recovery", "show"))
        elif answer == "save":
            self.do_save_sheet()
        elif answer == "print":
            self._copies().ask_printer()
        elif self._lock_state() == "locked":  # the slots of the lock follow only a proof
            self.app.locking.prove()
        else:
            self.run(self._confirm_sheet(self.bridge), "confirm")

    async def _confirm_sheet(self, bridge: Bridge) -> None:
        if await confirm_recovery(bridge):
            self._ask_for_sheet(bridge)

    def _ask_for_sheet(self, bridge: Bridge) -> None:
        async def submit(sheet: str) -> str | None:
            return await bridge.result_or_error(bridge.source.call(lambda client: client.confirm_recovery(sheet)))

        text = ["Earlier sheets will no longer unlock the nodes. Type the code from your copy of the new sheet."]
        dialog = SecretDialog("Test the new sheet", text, "Confirm", submit, self.glyphs)
        self.ask(dialog, lambda _: bridge.note(Level.INFO, _CONFIRMED.capitalize()))

    async def _show(self, bridge: Bridge) -> Sheet | str:
        found = await bridge.result_or_error(self.read(bridge))
        return found if isinstance(found, str) else shown_sheet(found)

    async def read(self, bridge: Bridge) -> RecoverySheet:
        """Return the current sheet. If it takes sudo or a passphrase, the command reads it. Raises SourceError."""
        from dfs_core.local.recovery_sheet_builder import named_vaults, parse_sheet, read_recovery_sheet

        try:
            found = await bridge.source.call(read_recovery_sheet)
        except SourceError as error:
            if not isinstance(error.__cause__, NotAllowed):
                raise
        else:
            bridge.end(bridge.begin("dfs-core recovery show", ":recovery"), "shown")
            return found
        peers = await bridge.source.call(lambda client: client.peers())
        outcome = await self.app.terminal.hand_over(self.with_secrets("recovery", "show"), capture=True, pause=False)
        if outcome.code:
            raise SourceError("The sheet was not read: the command failed or was interrupted.")
        return replace(parse_sheet(outcome.output), vaults=named_vaults(peers))

    def _copies(self) -> SheetCopies:
        from dfs_tui.repair.sheet_copies import SheetCopies

        def done(copied: Copied | None) -> None:
            if copied is not None:
                self._open_sheet(is_saved=True, news=copied.text)

        return SheetCopies(self, partial(self.read, self.bridge), done)

    def _save_when_locked(self) -> None:
        if self.can_read:
            self._copies().ask_stick()
            return
        text = ["In a locked cluster, FILE must be on a USB stick."]
        self.app.terminal.offer("Save the recovery sheet", text, self.with_secrets("recovery", "export", "FILE"))

    def do_save_sheet(self) -> None:
        if self._divert_while_locking():
            return
        if self._lock_state() == "locked":
            self._save_when_locked()
            return
        if not self.can_read:
            self._save("FILE")
            return
        path = proposed_sheet_path(mount_table())
        about = "A new file on the USB stick. A name that ends in .png gets a QR code."
        if path is None:
            about = "No USB stick was found. Type a new file on one, or go back and write the sheet's code down."
        self.app.terminal.ask_path("Save the recovery sheet", about, self._save, fmt.tilde(str(path or "")))

    def _save(self, path: str) -> None:
        text = ["Anyone who has this file can read every stored file. Print it, or keep it away from these machines."]

        def confirm(outcome: Outcome) -> None:
            report = self.bridge.view.reference
            if outcome.code == 0 and report is not None and not report.recovery_confirmed:
                self._open_sheet(is_saved=True)

        self.app.terminal.offer("Save the recovery sheet", text, self.with_secrets("recovery", "export", path), confirm)

    def can_drill(self) -> bool:
        report = self.bridge.view.reference
        return report is None or any(peer.role == "vault" and peer.member_state != "removed" for peer in report.peers)

    def do_drill(self) -> None:
        if not self.can_drill():
            self.show_message(
                f"A drill restores from the vaults, and there is none: {KEY_OF['add']} in Home adds one.", Level.WARNING
            )
            return
        text = [
            "The drill tests whether the vaults and your copy of the recovery sheet could restore everything. It asks"
            " for that sheet, and changes nothing."
        ]
        self.app.terminal.offer("Drill", text, CoreCommand(("recovery", "drill")))


def shown_sheet(sheet: RecoverySheet) -> Sheet:
    """Return the text and the QR code of `sheet`."""
    from dfs_core.local.recovery_sheet_builder import BYTES_MAX, qr_matrix

    text = sheet.qr_text()
    return Sheet(sheet.text(), tuple(map(tuple, qr_matrix(text))) if len(text) <= BYTES_MAX else ())


def proposed_sheet_path(mounts: Iterable[Mount]) -> Path | None:
    """Return a new file on a writable USB stick: a disk in the folders where desktops mount such disks.

    Returns None if there is no stick. A sheet that is forgotten on this machine would open it even after locking.
    """
    for mount in mounts:
        is_removable = any(mount.path.is_relative_to(place) for place in _REMOVABLE_PLACES)
        if is_removable and mount.kind in _STICK_FORMATS and "ro" not in mount.options:
            return new_sheet_path(mount.path)
    return None


async def confirm_recovery(bridge: Bridge) -> bool:
    """Record that the sheet is in a safe place. Returns True instead if the user's copy has to be tested first."""
    with bridge.track_action(
        "dfs-core recovery confirm", "the recovery sheet was not confirmed", ":recovery"
    ) as action:
        if not await bridge.source.call(_confirm_without_sheet):
            action.outcome = "the code of the new sheet is needed"
            return True
        action.outcome = _CONFIRMED
        action.message = _CONFIRMED.capitalize()
    return False


async def _confirm_without_sheet(client: Client) -> bool:
    """Confirm the recovery sheet. Returns False if that needs its code."""
    try:
        await client.confirm_recovery()
    except Refused as error:
        if error.reason != "sheet":
            raise
        return False
    return True
