"""Signed logins that expire: the cookie of a browser, and the short-lived login in a link or QR code.

A token is signed with the secret of its access key. So it needs no state, is valid at every gateway of the cluster, and
ends when the key is revoked. The signature covers the token's purpose, so that a link cannot serve as a cookie.
"""

from __future__ import annotations

import hmac
import re
import time
from base64 import urlsafe_b64decode, urlsafe_b64encode
from typing import TYPE_CHECKING

from dfs_core.gateway.s3.key_mapping import SIGNER

if TYPE_CHECKING:
    from dfs_core.client import AccessKey

LINK, COOKIE = "link", "cookie"
LINK_S = 600
COOKIE_S = 30 * 86400
SECRET_CHARS_MIN = 20  # there is no lockout, so an imported password must be too long to guess
_TOKEN = re.compile(r"([\w-]+)\.([0-9]{1,12})\.[\w-]+", re.ASCII)
_MARK_BYTES = 18  # short, for a small QR code


def can_sign_in(key: AccessKey) -> bool:
    return key.name != SIGNER and len(key.secret_access_key) >= SECRET_CHARS_MIN


def login_link(url: str, key: AccessKey) -> str:
    """Return a link to the drive at `url` that signs in with `key` for the next LINK_S seconds.

    The token is in the fragment, which a browser sends to no server and no proxy.
    """
    return f"{url.rstrip('/')}/#login={new_token(key, LINK, LINK_S)}"


def new_token(key: AccessKey, purpose: str, valid_s: int) -> str:
    return _signed(key, purpose, int(time.time()) + valid_s)


def name_in(token: str) -> str:
    """Return the name of the access key that a token claims to be signed with, or "" if it is malformed."""
    found = _TOKEN.fullmatch(token)
    try:
        return urlsafe_b64decode(f"{found[1]}==").decode() if found else ""
    except ValueError:
        return ""


def seconds_left(token: str) -> float:
    """Return for how long a token that `is_valid` stays so."""
    return int(token.split(".")[1]) - time.time()


def is_valid(token: str, key: AccessKey, purpose: str) -> bool:
    found = _TOKEN.fullmatch(token)
    if found is None or int(found[2]) <= time.time():
        return False
    return hmac.compare_digest(token, _signed(key, purpose, int(found[2])))


def _signed(key: AccessKey, purpose: str, ends: int) -> str:
    message = f"dfs drive {purpose}\n{ends}\n{key.access_key_id}"  # this text is hashed; do not reword it
    mark = hmac.digest(key.secret_access_key.encode(), message.encode(), "sha256")[:_MARK_BYTES]
    return f"{_encoded(key.name.encode())}.{ends}.{_encoded(mark)}"


def _encoded(data: bytes) -> str:
    return urlsafe_b64encode(data).decode().rstrip("=")
