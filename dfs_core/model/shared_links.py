"""The drive's links, each of which lets anybody read one file or folder until it expires.

A link is stored like an access key, and revoked like one. Its `can` is LINK, `made_by` is the id of the access key that
has issued it, `prefix` is its expiry, and `sealed` its encrypted path. It is never an access key, though: its id has a
slash, which no S3 signature and no imported id can contain, and the catalog does not return it among the access keys.
"""

from __future__ import annotations

import base64
import re

from dfs_core.errors import InvalidInput

LINK = "link"
ID_PREFIX = "link/"
ID_PATTERN = ID_PREFIX + "[A-Z2-7]{16}"
VALID_S_MAX = 30 * 86400
PER_ISSUER_MAX = 100
_DRIVE_URL = re.compile(r"(https://([\w.-]+|\[[0-9a-fA-F:.]+\])|http://(localhost|127\.0\.0\.1))(:[0-9]{1,5})?/?")


def link_id(random: bytes) -> str:
    return ID_PREFIX + base64.b32encode(random[:10]).decode()


def is_link_id(text: str) -> bool:
    return re.fullmatch(ID_PATTERN, text) is not None


def check_drive_url(url: str) -> str:
    """Return a drive's public address without a slash at its end. Raises InvalidInput if no drive can have it."""
    if not _DRIVE_URL.fullmatch(url):
        raise InvalidInput(f"the drive's public address must be like https://HOST or https://HOST:PORT, not {url!r}")
    return url.removesuffix("/")
