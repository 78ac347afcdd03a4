"""Word the limits of an access key that is being revoked, so that its replacement gets the same ones.

Revoking deletes the only record of a key's limits, and a key that is created without options may do everything. A
suggested command must therefore never allow more than the old key did. Only the owner runs it, because a thief may
have made the old key.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_core.client.texts.change_preview_text import describe_access
from dfs_core.client.texts.link_issuers import is_issuer
from dfs_core.model.s3.access_rules import ADD, OBJECTS, POLICY, WRITE_ONLY, BucketScope
from dfs_core.util.format import command_line

if TYPE_CHECKING:
    from dfs_core.client import AccessEntry

_PERMISSION_OPTIONS: dict[str, list[str]] = {
    "": [],
    OBJECTS: ["--objects-only"],
    ADD: ["--no-delete"],
    WRITE_ONLY: ["--write-only"],
}


def limits_of(key: AccessEntry) -> str:
    """Return the key's permissions and folders in the words of the list of keys."""
    if _only_signs_links(key):
        return "only signs links"
    permissions, folders = describe_access(key)
    return f"permissions: {permissions}; folders: {folders}"


def replacement_advice(key: AccessEntry) -> list[str]:
    """Return the lines that state the limits of the revoked `key`, and how to replace it. A command ends its line."""
    if key.public or _only_signs_links(key):
        return []
    limits = f"the access key {key.name} had these {limits_of(key)}"
    options = _create_options(key)
    if options is not None:
        command = command_line(["access", "create", *options], key.name)
        return [limits, f"only if you recognise the key and these limits, you can replace it with: {command}"]
    lines = [limits, "'access create' cannot copy these limits, so allow a new key only what its program needs"]
    if key.can == POLICY:
        lines.append("importing the same export again brings back the old secret, which a thief may know")
    return lines


def _only_signs_links(key: AccessEntry) -> bool:
    return is_issuer(key) and key.read_only  # a user may have given that name to a key that writes


def _create_options(key: AccessEntry) -> list[str] | None:
    """Return the options of `access create` for the limits of `key`. Returns None if no options express them."""
    if key.can not in _PERMISSION_OPTIONS:
        return None
    options = list(_PERMISSION_OPTIONS[key.can])
    if key.read_only:
        options.append("--read-only")
    scopes = key.buckets
    if key.bucket and not scopes:
        scopes = (BucketScope(key.bucket, key.prefix),)
    for scope in scopes:
        if "/" in scope.bucket:  # --bucket would read it as another bucket with a prefix
            return None
        path = f"{scope.bucket}/{scope.prefix}" if scope.prefix else scope.bucket
        options += ["--bucket", path]
    return options
