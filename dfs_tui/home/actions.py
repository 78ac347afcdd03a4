"""Open the dialog "To do", and dismiss suggestions."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_core.util.format import shell_word
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.home.to_do_dialog import ToDoDialog

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge


class ToDoActions(Controller):
    """The controller of the list of problems."""

    def do_to_do(self) -> None:
        self.show_dialog(ToDoDialog(self.app.view_model, self._dismiss))

    def _dismiss(self, kind: str) -> None:
        self.run(dismiss_suggestion(self.bridge, kind), "dismiss")

    def draw(self) -> None:
        """Update the dialog, if it is open."""
        dialog = self.app.screen
        if isinstance(dialog, ToDoDialog) and dialog.is_mounted:
            dialog.show()


async def dismiss_suggestion(bridge: Bridge, kind: str) -> None:
    """Dismiss the suggestions of this kind for the whole cluster."""
    with bridge.track_action(f"dfs-core dismiss {shell_word(kind)}", "the suggestion was not dismissed") as action:
        await bridge.source.call(lambda client: client.dismiss_suggestion(kind))
        action.outcome = "dismissed"
        action.message = f"Dismissed the suggestion {kind} for the whole cluster"
