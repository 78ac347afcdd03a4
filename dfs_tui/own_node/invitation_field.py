"""The masked field for an invitation."""

from __future__ import annotations

from dfs_core.client import InvalidInput
from dfs_core.client.texts.pasted_invitation import Invitation, invitation_in
from dfs_tui.nodes.secret_dialog import SecretField


class InvitationField(SecretField):
    """A field that takes an invitation, or the whole command that was printed with it."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.placeholder = "paste it, or the whole line with it"
        self.value = " ".join(text.split())

    def read(self) -> tuple[Invitation | None, str]:
        """Return the invitation in the field, or why there is none. An empty field has neither."""
        if not self.value.strip():
            return None, ""
        try:
            return invitation_in(self.value), ""
        except InvalidInput as error:
            return None, f"Not usable: {error.problem}. ctrl+u clears the field."
