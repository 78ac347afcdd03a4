"""Messages with which a client lists the deleted files."""

from __future__ import annotations

import msgspec

from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.encoding.message_base import ClientRequest, Message


class DeletedEntry(msgspec.Struct, frozen=True):
    """A deleted file or, if `key` ends with a slash, a deleted folder with the total `size` of its `files`.

    `deleted_ms` is the time of the latest deletion. `last` is the last version of a file, and None for a folder.
    """

    key: str
    deleted_ms: int
    size: int
    files: int = 1
    last: KeyEntry | None = None


class DeletedPage(Message, frozen=True, tag="deleted_page"):
    """One page of deleted files, newest first. Pass `before` to get the next page; `before` is 0 on the last page."""

    entries: list[DeletedEntry]
    before: int
    stale: bool
    protocol = 11


class ListDeleted(ClientRequest, frozen=True, tag="list_deleted"):
    """A request for up to `limit` deleted files whose keys begin with `prefix`. Renamed files are not included.

    A deleted folder below `prefix` is one entry, unless `flat` is set. To get the next page, copy `before` from the
    previous response.
    """

    prefix: str = ""
    before: int = 0
    limit: int = 1000
    flat: bool = False
    reply = DeletedPage
    right = "read"
    protocol = 11
