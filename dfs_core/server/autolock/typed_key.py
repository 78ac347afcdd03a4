"""Open a node's slots with what a person has typed: the passphrase or a recovery sheet."""

from __future__ import annotations

from dfs_core.autolock.slots import KeySlots
from dfs_core.crypto.recovery import RecoverySheet, has_code_prefix
from dfs_core.errors import InvalidInput


def key_from_text(slots: KeySlots, text: str) -> bytes:
    """Return the disk key. Takes a moment. Raises InvalidInput, without quoting `text`, if it is wrong."""
    if disk_key := slots.open_with_passphrase(text):  # first, because a passphrase may look like a recovery code
        return disk_key
    if not has_code_prefix(text):
        if slots.passphrases:
            raise InvalidInput("the passphrase is wrong; the recovery sheet also unlocks the node")
        raise InvalidInput("this node has no passphrase: give the recovery sheet")
    if disk_key := slots.open_with_secrets(RecoverySheet.parse(text).secrets.epochs):
        return disk_key
    raise InvalidInput("this recovery sheet is of another cluster, or was replaced by 'rotate': give the newest one")
