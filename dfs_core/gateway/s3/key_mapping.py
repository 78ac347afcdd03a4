"""Map S3 buckets and object keys to dfs keys, and back.

The bucket is the first component of the dfs key, so `photos/2024/a.jpg` is the object `2024/a.jpg` in the bucket
`photos`. S3 allows some keys that dfs does not, and these are escaped:

- `dir/` maps to `dir/‛folder`, the folder entry that `store -r` creates for an empty directory.
- An empty component, "." and ".." get the suffix ".‛", which sorts almost where their slash would.
- A component that already looks like one of these escapes gets one more "‛".
"""

from __future__ import annotations

import re
from typing import NamedTuple
from urllib.parse import unquote

from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.model.shared_links import SIGNER as SIGNER

FOLDER_PART = "‛folder"
UPLOADS = "‛uploads"  # a hidden folder; the cluster deletes its contents after a week
TOP_LEVEL = (
    "‛top"  # takes the place of the bucket in a shared URL of a file that is in no folder; no bucket has this name
)
IMPORTED = "dfs-imported"  # attribute of an imported object: its ETag and key in the source service
SOURCE_VERSION_ID = "dfs-version-id"  # attribute of an imported version: its id in the source service
_KEY_BYTES_MAX = 1024
_DFS_KEY_BYTES_MAX = 4096
_MARK = "‛"  # the escape character
_NEEDS_ESCAPE = re.compile(r"(?:^|/)\.{0,2}(?:/|$)")
_DOTS = re.compile(r"(\.{1,3})‛+")
_FOLDER = re.compile(r"‛folder‛*")
_BUCKET = re.compile(r"[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]")
_ADDRESS = re.compile(r"\d+\.\d+\.\d+\.\d+")


class CopySource(NamedTuple):
    """The source object of a CopyObject or UploadPartCopy request."""

    bucket: str
    key: str
    version_id: str


def copy_source(text: str) -> CopySource:
    """Parse the x-amz-copy-source header. Raises S3Error if it lacks a bucket or a key."""
    path, _, version = text.partition("?versionId=")
    bucket, _, key = unquote(path).removeprefix("/").partition("/")
    if not bucket or not key:
        raise S3Error("InvalidArgument", "x-amz-copy-source must be BUCKET/KEY")
    return CopySource(bucket, key, version)


def uploads_prefix(bucket: str) -> str:
    """Return the prefix of the hidden keys that hold a bucket's multipart uploads.

    The prefix ends in `~`, so the prefix for the bucket `a` also matches the uploads of a bucket named `a~b`. Use
    `is_upload_into` to exclude those.
    """
    return f"{UPLOADS}/{bucket}~"


def is_upload_into(bucket: str, key: str) -> bool:
    """Return whether the hidden key `key` belongs to a multipart upload into `bucket`.

    Comparing with `uploads_prefix` is not enough, because the prefix for a bucket `a` also matches the uploads of a
    bucket `a~b`.
    """
    begins = uploads_prefix(bucket)
    return key.startswith(begins) and "~" not in key[len(begins) :].partition("/")[0]


def can_be_bucket(name: str) -> bool:
    """Return whether `name` is a valid name for a top-level folder that is visible as a bucket.

    A nested folder such as `photos/2024` must not act as a bucket: it would bypass the configuration of `photos`.
    """
    if not name or name in (".", "..") or name.startswith("‛") or "/" in name or "\0" in name:
        return False
    try:
        name.encode()
    except UnicodeEncodeError:
        return False
    return True


def check_new_bucket(name: str) -> None:
    """Raise S3Error if `name` breaks the S3 naming rules for new buckets.

    An existing folder with such a name can still be used as a bucket.
    """
    if not _BUCKET.fullmatch(name) or _ADDRESS.fullmatch(name) or any(pair in name for pair in ("..", ".-", "-.")):
        raise S3Error("InvalidBucketName", "The specified bucket is not valid", {"BucketName": name})


def new_key(bucket: str, key: str) -> str:
    """Return the dfs key for a new object, like `dfs_key`. Also raises S3Error if the key exceeds S3's length limit."""
    if len(key.encode("utf-8", "surrogateescape")) > _KEY_BYTES_MAX:
        raise S3Error("KeyTooLongError", "Your key is too long")
    return dfs_key(bucket, key)


def dfs_key(bucket: str, key: str) -> str:
    """Return the dfs key of an S3 object.

    S3's length limit is not enforced here, because other dfs clients can store longer keys. Raises S3Error if the
    result would not be a valid dfs key.
    """
    if _NEEDS_ESCAPE.search(key) or _MARK in key:
        *folders, last = key.split("/")
        last = f"{last}‛" if _FOLDER.fullmatch(last) else _escape(last) if last else FOLDER_PART
        key = "/".join((*(_escape(part) for part in folders), last))
    full_key = f"{bucket}/{key}"
    try:
        size = len(full_key.encode())
    except UnicodeEncodeError:
        raise S3Error("InvalidURI", "A key must be valid UTF-8") from None
    if "\0" in full_key or size > _DFS_KEY_BYTES_MAX:
        raise S3Error("InvalidArgument", "The key contains a NUL character, or is too long once it is escaped")
    return full_key


def dfs_prefix(prefix: str) -> str:
    """Convert a prefix of S3 keys to the prefix of the corresponding dfs keys, without the bucket."""
    if not _NEEDS_ESCAPE.search(prefix) and _MARK not in prefix:
        return prefix
    *folders, last = prefix.split("/")
    return "/".join((*(_escape(part) for part in folders), last))


def has_prefix(key: str, prefix: str) -> bool:
    """Return whether `key` starts with `prefix`. Like a node's key lookup, this ignores Unicode normalization."""
    return to_nfc(key).startswith(to_nfc(prefix))


def sorts_differently(key: str) -> bool:
    """Return whether this S3 key's last component is escaped in its dfs key, which changes its sort position."""
    return key.rpartition("/")[2] in ("", ".", "..")


def _escape(part: str) -> str:
    if part in ("", ".", ".."):
        return f"{part}.‛"
    return f"{part}‛" if _DOTS.fullmatch(part) else part


def object_key(stored: str) -> str:
    """Convert a dfs key to its S3 object key, without the bucket. Returns "" for the bucket's own folder entry."""
    key = stored.partition("/")[2]
    if _MARK not in key:
        return key
    *folders, last = key.split("/")
    if last == FOLDER_PART:
        last = ""
    elif _FOLDER.fullmatch(last):
        last = last[:-1]
    else:
        last = _unescape(last)
    return "/".join((*(_unescape(part) for part in folders), last))


def _unescape(part: str) -> str:
    found = _DOTS.fullmatch(part)
    if found is None:
        return part
    return part[:-1] if part.endswith("‛‛") else found[1][:-1]
