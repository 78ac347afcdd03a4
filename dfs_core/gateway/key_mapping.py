"""Buckets and keys of S3 as keys of the store, and the way back.

A bucket is the first part of a key, so `photos/2024/a.jpg` is the object `2024/a.jpg` of the bucket `photos`. S3 also
allows what a key cannot have:

- `dir/` is the entry of the folder `dir`, which `store -r` makes for an empty folder: `dir/‛folder`.
- An empty part, "." and ".." get the ending ".‛", which sorts almost where their slash would.
- A part that looks like one of these spellings gets one more "‛".
"""

from __future__ import annotations

import re
from typing import NamedTuple
from urllib.parse import unquote

from dfs_core.client.filenames import one_spelling
from dfs_core.gateway.errors import S3Error

FOLDER_PART = "‛folder"
UPLOADS = "‛uploads"  # a hidden folder; what is older than a week there, the cluster removes
IMPORTED = "dfs-imported"  # an attribute: tag and key that the object had in the service from which it was imported
VERSION_THERE = "dfs-version-id"  # the id that a version had there
_KEY_BYTES_MAX = 1024
_STORE_KEY_BYTES_MAX = 4096
_MARK = "‛"  # only in what is spelled otherwise than in S3
_ODD = re.compile(r"(?:^|/)\.{0,2}(?:/|$)")
_DOTS = re.compile(r"(\.{1,3})‛+")
_FOLDER = re.compile(r"‛folder‛*")
_BUCKET = re.compile(r"[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]")
_ADDRESS = re.compile(r"\d+\.\d+\.\d+\.\d+")


class Source(NamedTuple):
    """The object that a copy is made of."""

    bucket: str
    key: str
    version_id: str


def copy_source(text: str) -> Source:
    """What the header x-amz-copy-source names."""
    path, _, version = text.partition("?versionId=")
    bucket, _, key = unquote(path).removeprefix("/").partition("/")
    if not bucket or not key:
        raise S3Error("InvalidArgument", "x-amz-copy-source must be BUCKET/KEY")
    return Source(bucket, key, version)


def uploads_into(bucket: str) -> str:
    """How the hidden keys of uploads in parts into a bucket begin. Others may, too (`is_upload_into`)."""
    return f"{UPLOADS}/{bucket}~"


def is_upload_into(bucket: str, key: str) -> bool:
    """Whether a hidden key belongs to this bucket, and not to one whose name goes on with a `~`."""
    begins = uploads_into(bucket)
    return key.startswith(begins) and "~" not in key[len(begins) :].partition("/")[0]


def can_be_bucket(name: str) -> bool:
    """Whether a folder at the top of the store can have this name, and S3 shows it.

    Keys also begin with `photos/2024`, but what is set for the bucket `photos` would not count there.
    """
    if not name or name in (".", "..") or name.startswith("‛") or "/" in name or "\0" in name:
        return False
    try:
        name.encode()
    except UnicodeEncodeError:
        return False
    return True


def check_new_bucket(name: str) -> None:
    """S3Error: a bucket of this name cannot be created. Folders of other names can still be used as buckets."""
    if not _BUCKET.fullmatch(name) or _ADDRESS.fullmatch(name) or any(pair in name for pair in ("..", ".-", "-.")):
        raise S3Error("InvalidBucketName", "The specified bucket is not valid", {"BucketName": name})


def new_key(bucket: str, key: str) -> str:
    """As `store_key`, for an object that is about to be made. S3Error: it is too long for S3."""
    if len(key.encode("utf-8", "surrogateescape")) > _KEY_BYTES_MAX:
        raise S3Error("KeyTooLongError", "Your key is too long")
    return store_key(bucket, key)


def store_key(bucket: str, key: str) -> str:
    """The key in the store of an object. The shell may have stored it, and has longer keys than S3.

    S3Error: no key in the store can be like this.
    """
    if _ODD.search(key) or _MARK in key:
        *folders, last = key.split("/")
        last = f"{last}‛" if _FOLDER.fullmatch(last) else _spelled(last) if last else FOLDER_PART
        key = "/".join((*(_spelled(part) for part in folders), last))
    spelled = f"{bucket}/{key}"
    try:
        size = len(spelled.encode())
    except UnicodeEncodeError:
        raise S3Error("InvalidURI", "A key must be valid UTF-8") from None
    if "\0" in spelled or size > _STORE_KEY_BYTES_MAX:
        raise S3Error("InvalidArgument", "A key cannot contain a NUL character or that many empty parts")
    return spelled


def store_prefix(prefix: str) -> str:
    """The beginning that the keys in the store have whose S3 keys begin with `prefix`."""
    if not _ODD.search(prefix) and _MARK not in prefix:
        return prefix
    *folders, last = prefix.split("/")
    return "/".join((*(_spelled(part) for part in folders), last))


def begins(key: str, prefix: str) -> bool:
    """Whether a key begins with `prefix`, in whichever Unicode normal forms: a node finds a key by each of them."""
    return one_spelling(key).startswith(one_spelling(prefix))


def sorts_elsewhere(key: str) -> bool:
    """Whether the key in the store of this S3 key does not sort as S3 sorts it: its last part has another spelling."""
    return key.rpartition("/")[2] in ("", ".", "..")


def _spelled(part: str) -> str:
    if part in ("", ".", ".."):
        return f"{part}.‛"
    return f"{part}‛" if _DOTS.fullmatch(part) else part


def object_key(stored: str) -> str:
    """The S3 key of a key in the store, without its bucket. Empty: it is the entry of the bucket itself."""
    key = stored.partition("/")[2]
    if _MARK not in key:
        return key
    *folders, last = key.split("/")
    if last == FOLDER_PART:
        last = ""
    elif _FOLDER.fullmatch(last):
        last = last[:-1]
    else:
        last = _unspelled(last)
    return "/".join((*(_unspelled(part) for part in folders), last))


def _unspelled(part: str) -> str:
    found = _DOTS.fullmatch(part)
    if found is None:
        return part
    return part[:-1] if part.endswith("‛‛") else found[1][:-1]
