"""Tie a shared URL to the content that it was made for.

The URL has a tag of the content in its query, where the signature protects it. The gateway serves the current version
only if that has the same tag. A version id would not do, because it keeps working after the file is removed.
"""

from __future__ import annotations

import hmac

from dfs_core.client import KeyEntry
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.request import S3Request

PARAMETER = "dfs-content"
_TAG_BYTES = 16


def content_tag(entry: KeyEntry, secret: str) -> str:
    """Return the tag of a version's content. It is keyed, so that an old URL cannot confirm a guess at the content."""
    return hmac.digest(secret.encode(), f"{PARAMETER} {entry.hash}".encode(), "sha256")[:_TAG_BYTES].hex()


def check_pinned_content(request: S3Request, entry: KeyEntry) -> None:
    """Raise the S3Error for a missing object if the request's URL was made for other content than that of `entry`."""
    tag = request.query.get(PARAMETER)
    if tag is not None and tag != content_tag(entry, request.access.secret_access_key):
        raise S3Error("NoSuchKey", "The specified key does not exist", {"Key": request.key})
