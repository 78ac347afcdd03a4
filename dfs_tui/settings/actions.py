"""Open the dialogs Settings and Alerts. They are imported late, to keep startup fast."""

from __future__ import annotations

from dfs_tui.cluster.controller_base import Controller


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
