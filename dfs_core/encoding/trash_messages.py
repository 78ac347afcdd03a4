"""Messages with which a client lists the deleted files, and finds out what a removal would delete."""

from __future__ import annotations

import msgspec

from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.encoding.message_base import ClientRequest, Message


class DeletedEntry(msgspec.Struct, frozen=True):
    """A deleted file or, if `key` ends with a slash, a deleted folder with the total `size` of its `files`.

    `deleted_ms` is the time of the latest deletion, and `deleted_by` and `author` are the id and the name of its
    author, as in `KeyEntry`. `last` is the last version of a file, and None for a folder.
    """

    key: str
    deleted_ms: int
    size: int
    files: int = 1
    last: KeyEntry | None = None
    deleted_by: str = ""
    author: str = ""


class DeletedPage(Message, frozen=True, tag="deleted_page"):
    """One page of deleted files, newest first. Pass `before` to get the next page; `before` is 0 on the last page."""

    entries: list[DeletedEntry]
    before: int
    stale: bool


class ListDeleted(ClientRequest, frozen=True, tag="list_deleted"):
    """A request for up to `limit` deleted files whose keys begin with `prefix`. Renamed files are not included.

    A deleted folder below `prefix` is one entry, unless `flat` is set. With `by_subfolder`, so is a subfolder that
    still exists, if it has several deleted files. To get the next page, copy `before` from the previous response.
    """

    prefix: str = ""
    before: int = 0
    limit: int = 1000
    flat: bool = False
    by_subfolder: bool = False
    reply = DeletedPage
    right = "read"


class PlannedRemoval(msgspec.Struct, frozen=True):
    """A key that a removal affects. `version` is its current version, or 0 if the key is removed already.

    For a purge, `versions` has the numbers of the versions that it deletes, by the name under which each was stored. Of
    a very long history, the oldest versions are only counted in `unlisted`.
    """

    key: str
    version: int
    versions: dict[str, list[int]] = {}
    unlisted: int = 0


class SwapFile(msgspec.Struct, frozen=True):
    """An editor's swap or auto-save file, or a conflict copy, with the text of the purged file `document`.

    The purge takes it, unless it `is_current`. If it also has versions of other documents, only `only_versions` go.
    """

    key: str
    document: str
    is_current: bool = False
    only_versions: dict[str, list[int]] = {}  # by the name under which each was stored
    is_conflict_copy: bool = False


class RemovalPage(Message, frozen=True, tag="removal_page"):
    """One page of the keys that a removal affects. Pass `after` to get the next page; it is "" on the last page.

    The first page also has `missing` and `kept`, as in `KeysRemoved`. `up_to` is the value for `RemoveKeys`.
    The client adds the `swap_files` of a purge, and appends those that go entirely to `entries`.
    """

    entries: list[PlannedRemoval]
    after: str
    missing: list[str]
    kept: dict[str, str]
    up_to: int
    swap_files: list[SwapFile] = []


class PlanRemoval(ClientRequest, frozen=True, tag="plan_removal"):
    """A request for what `RemoveKeys` with these fields would delete. It fails if that request would be refused."""

    keys: list[str]
    prefix: bool = False
    purge: bool = False
    after: str = ""
    reply = RemovalPage
    right = "read"
