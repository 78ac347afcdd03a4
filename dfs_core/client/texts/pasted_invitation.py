"""Find the invitation in text that a user has pasted, which may be the whole command that was printed for joining."""

from __future__ import annotations

import re

from dfs_core.crypto.invitation import PREFIX, Invitation
from dfs_core.errors import InvalidInput

__all__ = ["Invitation", "has_secret", "invitation_in", "is_recovery_sheet"]

_FRAME = re.compile("[│┃|]")  # a selection in a dialog includes its frame
_WRAPPED = re.compile(rf"{PREFIX}[\w\s]*", re.IGNORECASE)
_SHEET = re.compile(r"dfs recovery sheet|\bdfsr1-\s*\w", re.IGNORECASE)
_INVITATION = re.compile(rf"{PREFIX}\w{{32}}", re.IGNORECASE)  # a name or a path may contain the prefix alone
_STARTING_OPTIONS = ("--system", "--start")


def is_recovery_sheet(text: str) -> bool:
    """Return whether `text` is a recovery sheet, or its code, instead of an invitation."""
    return _SHEET.search(text) is not None and PREFIX not in text.lower()


def has_secret(text: str) -> bool:
    """Return whether `text` contains a recovery sheet or an invitation."""
    return bool(_SHEET.search(text) or _INVITATION.search(text))


def invitation_in(text: str) -> Invitation:
    """Return the invitation in `text`. Raises InvalidInput if there is none, or if an option would be lost."""
    text = _FRAME.sub(" ", text)
    for option in re.findall(r"--[a-z-]+", text):
        if not any(known.startswith(option) for known in _STARTING_OPTIONS):  # a line may end within the option
            raise InvalidInput(f"the option {option} cannot be used here: paste only the invitation")
    found = _WRAPPED.search(text)
    return Invitation.parse(found[0] if found else text)
