"""Messages about the records that full nodes share, such as dismissed suggestions and expected backups."""

from __future__ import annotations

import msgspec

from dfs_core.encoding.message_base import FULL, ClientRequest, Done, Message


class Choice(msgspec.Struct, frozen=True, order=True):
    """A dismissed suggestion or an expected backup. Of two records with one `id`, the greater one wins.

    The record of a withdrawn choice has only `id` and `changed`, so it keeps no name.
    """

    id: bytes  # a hash of `topic` and `name`
    changed: int  # milliseconds of wall time, or more if an earlier change has that number
    topic: str = ""  # dismissed | expected
    name: str = ""  # a kind of suggestion, or a key
    every_ms: int = 0
    since_ms: int = 0  # the wall time from which `every_ms` counts while the key does not exist


class Record(msgspec.Struct, frozen=True, order=True):
    """A named value that the full nodes share. Of two records with one `id`, the greater one wins.

    A withdrawn record has neither `name` nor `value`. A node also keeps and passes on topics that it does not know.
    """

    id: bytes  # as in Choice
    changed: int  # as in Choice
    topic: str
    name: str = ""
    value: bytes = b""  # MessagePack, of a type that depends on `topic`


class Records(Message, frozen=True, tag="records"):
    """All choices and records of a full node."""

    choices: list[Choice] = msgspec.field(default_factory=list)
    records: list[Record] = msgspec.field(default_factory=list)


class MergeRecords(Message, frozen=True, tag="merge_records"):
    """A request to merge `records` into those of the receiving full node."""

    records: Records
    reply = Records
    senders = FULL


class DismissSuggestions(ClientRequest, frozen=True, tag="dismiss_suggestions"):
    """A request to hide these kinds of suggestion on all nodes, or with `undo` to show them again."""

    kinds: list[str]
    undo: bool = False
    reply = Done


class DismissedListed(Message, frozen=True, tag="dismissed_listed"):
    """The dismissed kinds of suggestion, sorted."""

    kinds: list[str]


class ListDismissed(ClientRequest, frozen=True, tag="list_dismissed"):
    """A request for the dismissed kinds of suggestion."""

    reply = DismissedListed
    right = "read"


class ExpectedBackup(Message, frozen=True, tag="expected_backup"):
    """A key that must get a new version at least every `every_ms`, and next by the Unix time `due_ms`.

    `stored_ms` is when its current version was stored, or 0 if the key does not exist.
    """

    key: str
    every_ms: int
    stored_ms: int
    due_ms: int
    overdue: bool


class ExpectBackup(ClientRequest, frozen=True, tag="expect_backup"):
    """A request to report a problem whenever `key` has had no new version for `every_ms`."""

    key: str
    every_ms: int
    reply = ExpectedBackup


class RemoveExpectedBackup(ClientRequest, frozen=True, tag="remove_expected_backup"):
    """A request to stop expecting new versions of `key`."""

    key: str
    reply = Done


class ExpectedBackupsListed(Message, frozen=True, tag="expected_backups_listed"):
    """The expected backups, sorted by key."""

    backups: list[ExpectedBackup]


class ListExpectedBackups(ClientRequest, frozen=True, tag="list_expected_backups"):
    """A request for the expected backups."""

    reply = ExpectedBackupsListed
    right = "read"
