"""Open the dialogs Settings and Alerts, and mute problems. The dialogs are imported late, to keep startup fast."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from dfs_tui.cluster.controller_base import Controller
from dfs_tui.widgets.confirm_dialogs import Choice

if TYPE_CHECKING:
    from dfs_core.problems.problem import Problem

_MUTE_DURATIONS = {"1h": "For an hour", "1d": "For a day", "7d": "For a week", "30d": "For 30 days"}


class ClusterSettings(Controller):
    """The controller of the cluster's settings and alerts."""

    def do_settings(self) -> None:
        self.open()

    def open(self, name: str = "") -> None:
        """Open Settings with the cursor on the setting `name`."""
        from dfs_tui.settings.settings_dialog import SettingsDialog

        self.show_dialog(SettingsDialog(self, name))

    def do_alerts(self) -> None:
        from dfs_tui.settings.alerts_dialog import AlertsDialog

        self.show_dialog(AlertsDialog(self))

    def add_heartbeat(self) -> None:
        """Open Alerts, and ask for the address of a heartbeat."""
        from dfs_tui.settings.alerts_dialog import AlertsDialog

        self.show_dialog(dialog := AlertsDialog(self))
        dialog.ask_address("heartbeat")

    def ask_mute(self, problem: Problem) -> None:
        """Ask for how long the alerts of all problems like `problem` are to be muted."""
        choices = [Choice(label, partial(self._mute, problem.kind, each)) for each, label in _MUTE_DURATIONS.items()]
        self.choose_from(f"Mute the alerts of {problem.kind}", choices)

    def _mute(self, kind: str, duration: str) -> None:
        from dfs_tui.settings.tasks import mute_alerts

        self.run(mute_alerts(self.bridge, kind, duration), "alerts")
