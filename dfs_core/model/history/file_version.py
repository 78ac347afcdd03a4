"""The catalog's record of one version of a key.

Most CLI commands load this module, so keep its imports few.
"""

from __future__ import annotations

import stat

import msgspec

_KINDS = (stat.S_IFREG, stat.S_IFLNK, stat.S_IFDIR)


def stored_mode(mode: int) -> int:
    """Return the part of `st_mode` that a version stores: the permissions, plus the type for a symlink or directory.

    A regular file without any permissions also keeps its type, since mode 0 means "unknown".
    """
    permissions, kind = mode & 0o7777, mode & 0o170000
    if kind not in _KINDS or (kind == stat.S_IFREG and permissions):
        return permissions
    return kind | permissions


class Version(msgspec.Struct, frozen=True):
    """A version of a key in the catalog: either stored content, or a tombstone that marks the key as removed.

    Versions are numbered across the whole cluster in log order, so a higher number is always later. The newest version
    of a key is the current one. Ids are raw bytes. `head` is the encrypted start of the manifest, with the file's size
    and hash; it is empty for tombstones and in listings. `stored_ms` is the storing node's wall clock time, for
    display. `log_ms` is the time by the log's clock, which stands still while the cluster is off, and is used for
    retention.
    """

    key: str
    number: int
    version_id: bytes
    size: int  # bytes of the file
    mtime_ns: int
    mode: int
    stored_ms: int
    chunks: int  # references in its manifest: a chunk that occurs twice counts twice
    removed: bool  # a tombstone: size, chunks and pages are 0
    page_count: int
    content_token: bytes  # keyed hash of the whole file; empty for a tombstone
    stored_by: bytes  # id of the author (`authors.py`); empty for a tombstone from before feature level 17
    index: int  # index of its log entry
    log_ms: int
    head: bytes = b""
    renamed_from: str = ""  # as in `KeyEntry`; only the queries that follow renames set these two
    renamed_to: str = ""


class VersionsLost(msgspec.Struct, frozen=True, order=True):
    """A range of version numbers, `first` to `last`, that were lost in a recovery rather than removed by a user.

    Surviving versions with numbers up to `kept` count as older than the lost ones, so that a synced folder does not
    replace newer local files with them. `kept` is 0 if the owner chose to restore an older snapshot; all restored
    versions then count as newer.
    """

    first: int
    last: int
    kept: int
