"""Open a node's slots with what a person has given: the passphrase, the key file or a recovery sheet."""

from __future__ import annotations

from dfs_core.autolock.passphrases import passphrase_of_key_file
from dfs_core.autolock.slots import KeySlots
from dfs_core.crypto.recovery import PREFIX, RecoverySheet, has_code_prefix
from dfs_core.errors import InvalidInput


def key_from_text(slots: KeySlots, text: str, key_file: bytes = b"") -> bytes:
    """Return the disk key. Takes a moment. Raises InvalidInput, without quoting `text`, if it is wrong."""
    for slot in slots.passphrases:  # first, because a passphrase may look like a recovery code
        if disk_key := slot.open(text):
            return disk_key
        if slot.is_key_file and key_file and (disk_key := slot.open(passphrase_of_key_file(key_file))):
            return disk_key
    if not has_code_prefix(text):
        ways = " or ".join("key file" if slot.is_key_file else "passphrase" for slot in slots.passphrases)
        problem = f"the {ways} is wrong" if ways else "this node has no passphrase"
        raise InvalidInput(f"{problem}; to use the recovery sheet, begin with the {PREFIX!r} of its code")
    if disk_key := slots.open_with_secrets(RecoverySheet.parse(text).secrets.epochs):
        return disk_key
    raise InvalidInput("this recovery sheet is of another cluster, or was replaced by 'rotate': give the newest one")
