"""Lock tokens that describe their lock, so that every drive of the cluster can adopt it, also after a restart.

A token is signed with the secret of its access key, and for the locked path. It has the form of a UUID (version 8), as
RFC 4918 requires. It has no expiry, since a drive cannot know how long another drive has renewed it. That is safe: the
token allows nothing that its key could not do with a new lock.
"""

from __future__ import annotations

import hmac
import re
import secrets

from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.gateway.drive.locks import Lock
from dfs_core.gateway.s3.request import Access

_TOKEN = re.compile(
    r"(?P<fields>opaquelocktoken:(?P<unfilled_s>[0-9a-f]{8})-(?P<depth>[0-9a-f]{4})-8[0-9a-f]{3}-(?P<kind>[89ab])[0-9a-f]{3})"
    r"-[0-9a-f]{12}"
)
_UUID_VARIANT, _DEEP, _SHARED = 8, 1, 2  # the bits of the digit `kind`


def new_lock(path: str, access: Access, *, is_deep: bool, is_shared: bool, owner_xml: str, unfilled_s: int) -> Lock:
    """Return a lock with a new token."""
    kind = _UUID_VARIANT | _DEEP * is_deep | _SHARED * is_shared
    nonce = secrets.token_hex(3)
    fields = f"opaquelocktoken:{unfilled_s:08x}-{path.count('/') + 1:04x}-8{nonce[:3]}-{kind:x}{nonce[3:]}"
    token = _signed(fields, path, access)
    return Lock(path, access.name, is_deep, is_shared, owner_xml, token, unfilled_s, is_unfilled=bool(unfilled_s))


def adopted_lock(token: str, path: str, access: Access) -> Lock | None:
    """Return the lock that `token` describes. Returns None unless a drive gave it to this key, and it covers `path`."""
    if (found := _TOKEN.fullmatch(token)) is None:
        return None
    kind = int(found["kind"], 16)
    is_deep = bool(kind & _DEEP)
    root = "/".join(path.split("/")[: int(found["depth"], 16)]) if is_deep else path
    if not hmac.compare_digest(token, _signed(found["fields"], root, access)):
        return None
    unfilled_s = int(found["unfilled_s"], 16)
    return Lock(to_nfc(root), access.name, is_deep, bool(kind & _SHARED), "", token, unfilled_s)


def _signed(fields: str, path: str, access: Access) -> str:
    message = f"dfs drive lock\n{fields}\n{access.name}\n{to_nfc(path)}"  # this text is hashed; do not reword it
    mark = hmac.digest(access.secret_access_key.encode(), message.encode(), "sha256")
    return f"{fields}-{mark[:6].hex()}"
