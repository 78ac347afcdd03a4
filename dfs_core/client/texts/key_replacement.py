"""Word the limits of an access key that is being revoked, so that its replacement gets the same ones.

Revoking deletes the only record of a key's limits. The suggested command gives exactly the rights of the old key,
whatever the defaults were when that was made. Only the owner runs it, because a thief may have made the old key.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from dfs_core.client.texts.change_preview_text import describe_access
from dfs_core.client.texts.key_rights import rights_of
from dfs_core.client.texts.link_issuers import is_issuer
from dfs_core.util.format import command_line

if TYPE_CHECKING:
    from dfs_core.client import AccessEntry


def limits_of(key: AccessEntry) -> str:
    """Return the key's permissions and folders in the words of the list of keys."""
    if _only_signs_links(key):
        return "only signs links"
    permissions, folders = describe_access(key)
    return f"permissions: {permissions}; folders: {folders}"


def replacement_advice(key: AccessEntry, node_options: Sequence[str]) -> list[str]:
    """Return the lines that state the limits of the revoked `key`, and how to replace it. A command ends its line."""
    if key.public or _only_signs_links(key):
        return []
    limits = f"the access key {key.name} had these {limits_of(key)}"
    if (rights := rights_of(key)) is None:
        return [
            limits,
            "'access create' cannot copy these limits, so allow a new key only what its program needs",
            "importing the same export again brings back the old secret, which a thief may know",
        ]
    command = command_line(["access", "create", *rights.options(), *node_options], key.name)
    return [limits, f"only if you recognise the key and these limits, you can replace it with: {command}"]


def _only_signs_links(key: AccessEntry) -> bool:
    return is_issuer(key) and key.read_only  # a user may have given that name to a key that writes
