"""The switch of the forms with which a full node joins a locked cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_tui.widgets.cells import Cell, cell

if TYPE_CHECKING:
    from dfs_core.client.texts.pasted_invitation import Invitation


class LockSwitch:
    """Whether the node joins under the cluster lock. It has no effect with the invitation of any other cluster."""

    def __init__(self) -> None:
        self._is_off = False

    def switch(self, invitation: Invitation | None) -> None:
        self._is_off ^= _applies(invitation)

    def options(self, invitation: Invitation | None) -> list[str]:
        return ["--no-autolock"] if self._is_off and _applies(invitation) else []

    def lines(self, invitation: Invitation | None) -> list[Cell]:
        """Return the form's line for the switch, or none."""
        if not _applies(invitation):
            return []
        state = cell("off: a thief of this machine gets all files", "warn") if self._is_off else cell("on: encrypted")
        return [(("lock".ljust(11), "dim"), *state, ("  ctrl+t", "accent"), (" Switch", ""))]

    def advice(self, invitation: Invitation | None) -> list[str]:
        if not _applies(invitation) or self._is_off:
            return []
        return [
            "The cluster is locked. Switch that off only for a machine on another network, or one that cannot encrypt."
        ]


def _applies(invitation: Invitation | None) -> bool:
    return invitation is not None and invitation.asks_for_cluster_lock
