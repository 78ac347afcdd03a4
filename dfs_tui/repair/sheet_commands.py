"""The uses of the recovery sheet that go through the terminal, because they need sudo or ask for a secret."""

from __future__ import annotations

from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.core_command import CoreCommand, Outcome
from dfs_tui.cluster.shared_value_types import Level


class SheetCommands(Controller):
    """The controller that prints the sheet, saves it, and tries it in a drill."""

    def _with_secrets(self, *arguments: str) -> CoreCommand:
        """Return a command that reads the secrets from the files of a full node."""
        report = self.bridge.view.reference
        if self.app.terminal.is_remote or (report is not None and report.role == "vault"):
            return CoreCommand(arguments, machine="the machine of a full node")
        return CoreCommand(arguments, sudo=self.app.terminal.is_system_node)

    def show(self) -> None:
        text = ["Anyone who sees the sheet can read every stored file."]
        self.app.terminal.offer("Show the recovery sheet", text, self._with_secrets("recovery", "show"), harmless=False)

    def do_save_sheet(self) -> None:
        if self._with_secrets().machine or not self.app.terminal.can_hand_over:
            self._save("recovery-sheet.txt")
            return
        about = "A new file, best on a USB stick. A name that ends in .png or .svg gets the QR code."
        self.app.terminal.ask_path("Save the recovery sheet", about, self._save, "~/recovery-sheet.txt")

    def _save(self, path: str) -> None:
        text = ["Anyone who has this file can read every stored file. Print it, or keep it away from these machines."]

        def confirm(outcome: Outcome) -> None:
            report = self.bridge.view.reference
            if outcome.code == 0 and report is not None and not report.recovery_confirmed:
                self.app.do("recovery")

        self.app.terminal.offer(
            "Save the recovery sheet", text, self._with_secrets("recovery", "export", path), confirm
        )

    def do_drill(self) -> None:
        report = self.bridge.view.reference
        if report is not None and all(peer.role != "vault" or peer.member_state == "removed" for peer in report.peers):
            self.show_message("A drill restores from the vaults, and there is none: A in Home adds one.", Level.WARNING)
            return
        text = [
            "The drill tests whether the vaults and your copy of the recovery sheet could restore everything. It asks"
            " for that sheet, and changes nothing."
        ]
        self.app.terminal.offer("Drill", text, CoreCommand(("recovery", "drill")))
