"""Value types that the dashboard needs in addition to those of `dfs_core.client`: local nodes, transfer states, log
levels.

Everything else that nodes report is shown directly from the client's structs. Ids are lower-case hexadecimal. Fields
that end in `_s` are in seconds. `wall` times are seconds since 1970 and are only used for display.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from functools import cache
from typing import Any, TypeVar

import msgspec

from dfs_core.client import PeerStatus

S = TypeVar("S", bound=msgspec.Struct)


@cache
def zero_values(kind: type[msgspec.Struct]) -> Mapping[str, Any]:
    """Return a zero or empty value for each required field of the struct type `kind`."""
    return {each.name: each.type() for each in msgspec.structs.fields(kind) if each.required}


def with_defaults(kind: type[S], **known: Any) -> S:
    """Create a struct of type `kind` from the `known` fields, with the other required fields zero or empty."""
    return kind(**{**zero_values(kind), **known})


def address_of(peer: PeerStatus) -> str:
    """Return the first address of a cluster member, or "" if it has none."""
    return peer.addresses[0] if peer.addresses else ""


class Scope(msgspec.Struct, frozen=True):
    """The files and subfolders directly in `folder`, or with `is_recursive` all files below it.

    `folder` ends in a slash, or is "" for the top level.
    """

    folder: str
    is_recursive: bool = False


class ProcessState(StrEnum):
    """The state of a local node's process."""

    STARTING = "starting"
    LOCKED = "locked"  # it runs, and waits for its key
    RUNNING = "running"
    STOPPING = "stopping"
    STOPPED = "stopped"
    KILLED = "killed"
    FAILED = "failed"
    REJECTED = "rejected"  # still a member, but it cannot be started


NOT_RUNNING = frozenset((ProcessState.STOPPED, ProcessState.KILLED, ProcessState.FAILED, ProcessState.REJECTED))


@dataclass(frozen=True, slots=True)
class NewNode:
    """The settings for a new local node. Fields that are empty or 0 get defaults when the node is created.

    `replaces` is the name of an earlier, failed attempt, whose row is then removed.
    """

    name: str = ""
    folder: str = ""
    port: int = 0
    capacity_bytes: int = 0
    replaces: str = ""


class NodeProposal(msgspec.Struct, frozen=True):
    """A preview of the node that a `NewNode` would create. `chosen` has all defaults filled in.

    `troubles` holds validation errors by field name. `free_bytes` is the free space on the disk of the data directory,
    or -1 if unknown. `root` is the cluster's directory if it is not the default.
    """

    chosen: NewNode
    troubles: Mapping[str, str] = {}
    free_bytes: int = -1
    root: str = ""


class LocalNode(msgspec.Struct, frozen=True):
    """A node of the local cluster. `name` is its local name (n1, n2 …); `node` is its id, empty until it has one.

    If the node could not be created, `wish` holds the settings that were requested for it.
    """

    name: str
    node: str
    state: ProcessState
    pid: int = 0
    listen: str = ""
    error: str = ""  # while the node starts, this holds its current step instead
    control: str = ""
    wish: NewNode | None = None


class Direction(StrEnum):
    """The kind of a transfer: an upload (STORE), a download (RETRIEVE), a two-way sync (BOTH) or a repair."""

    STORE = "store"
    RETRIEVE = "retrieve"
    BOTH = "both"
    REPAIR = "repair"


class TransferState(StrEnum):
    """The state of a transfer. QUEUED, ACTIVE and PAUSED are unfinished."""

    QUEUED = "queued"
    ACTIVE = "active"
    PAUSED = "paused"
    DONE = "done"
    FAILED = "failed"
    CANCELLED = "cancelled"
    STOPPED = "stopped"  # its program has ended without an outcome
    SKIPPED = "skipped"  # the destination file already existed and was kept
    IDLE = "idle"  # a source without a job, which has no outcome


ENDED = frozenset(TransferState) - {TransferState.QUEUED, TransferState.ACTIVE, TransferState.PAUSED}


class Level(StrEnum):
    """The level of a log line."""

    INFO = "info"
    WARNING = "warning"
    ERROR = "error"


class DrainReport(msgspec.Struct, frozen=True):
    """A draining node. `left` is the number of chunks that still have to move to other nodes, or -1 if unknown.

    `blocked` is set if too few other nodes remain to take them over. `unmoved` describes the files that keep an empty
    node from being removed.
    """

    node: str
    left: int
    blocked: bool = False
    unmoved: str = ""


@dataclass(frozen=True, slots=True)
class Sheet:
    """The recovery sheet: the cluster's secrets in printable form, for restoring a lost cluster.

    `code` is its QR code as rows of squares (True is dark). It is empty if the text is too long for a QR code.
    """

    text: str = field(repr=False)
    code: tuple[tuple[bool, ...], ...] = field(repr=False)
