"""What the dashboard adds to the values of `dfs_core.client`: local nodes, states of transfers, levels.

Everything else that nodes report is shown from the client's own structs. Ids are lower-case hexadecimal. Fields that
end with `_s` are seconds; `wall` times are seconds since 1970 and only shown to people.
"""

from __future__ import annotations

import stat
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from functools import cache
from typing import Any, TypeVar

import msgspec

from dfs_core.client import KeyEntry, PeerStatus

S = TypeVar("S", bound=msgspec.Struct)


@cache
def blanks(kind: type[msgspec.Struct]) -> Mapping[str, Any]:
    """0 or empty values for all fields that a struct needs."""
    return {each.name: each.type() for each in msgspec.structs.fields(kind) if each.required}


def filled(kind: type[S], **known: Any) -> S:
    """A struct of the client of which only some fields are known. The others are 0 or empty."""
    return kind(**{**blanks(kind), **known})


def is_link(entry: KeyEntry) -> bool:
    """Is it a symbolic link that was stored as a link?"""
    return stat.S_ISLNK(entry.mode)


def address_of(peer: PeerStatus) -> str:
    """The first address of a member; empty if it has none."""
    return peer.addresses[0] if peer.addresses else ""


class ProcessState(StrEnum):
    """The state of a local node's process."""

    STARTING = "starting"
    RUNNING = "running"
    STOPPING = "stopping"
    STOPPED = "stopped"
    KILLED = "killed"
    FAILED = "failed"


RESTING = frozenset((ProcessState.STOPPED, ProcessState.KILLED, ProcessState.FAILED))


@dataclass(frozen=True, slots=True)
class NewNode:
    """A local node to create. Empty or 0 fields are chosen when it is created.

    `invitation`: a secret. `replaces`: the name of a failed try whose row is removed.
    """

    name: str = ""
    folder: str = ""
    port: int = 0
    capacity_bytes: int = 0
    invitation: str = field(default="", repr=False)
    replaces: str = ""


class NodeProposal(msgspec.Struct, frozen=True):
    """What a NewNode would become, with all open fields in `chosen`.

    `troubles`: errors by field. `free_bytes`: space on the disk of its folder, -1 unknown. `root`: the cluster's
    folder, if it is not the default one.
    """

    chosen: NewNode
    troubles: Mapping[str, str] = {}
    free_bytes: int = -1
    root: str = ""


class LocalNode(msgspec.Struct, frozen=True):
    """A node of the local cluster. `name` is its own (n1, n2 …); `node` is empty until it has an identity.

    `wish`: if it could not be created, the values it was to have.
    """

    name: str
    node: str
    state: ProcessState
    pid: int = 0
    listen: str = ""
    error: str = ""  # or the current step while it starts
    control: str = ""
    wish: NewNode | None = None


class Direction(StrEnum):
    """Which way a transfer goes."""

    STORE = "store"
    RETRIEVE = "retrieve"
    REPAIR = "repair"


class TransferState(StrEnum):
    """The state of a transfer. QUEUED, ACTIVE and PAUSED are unfinished."""

    QUEUED = "queued"
    ACTIVE = "active"
    PAUSED = "paused"
    DONE = "done"
    FAILED = "failed"
    CANCELLED = "cancelled"
    SKIPPED = "skipped"  # a file existed and was kept


ENDED = frozenset((TransferState.DONE, TransferState.FAILED, TransferState.CANCELLED, TransferState.SKIPPED))


class Level(StrEnum):
    """The level of a log line."""

    INFO = "info"
    WARNING = "warning"
    ERROR = "error"


class DrainReport(msgspec.Struct, frozen=True):
    """A draining node. `left`: chunks that it still must hand over; -1 unknown."""

    node: str
    left: int


@dataclass(frozen=True, slots=True)
class Sheet:
    """The recovery sheet, a secret. `code`: the modules of its QR code, True is dark; empty: it is too long for one."""

    text: str = field(repr=False)
    code: tuple[tuple[bool, ...], ...] = field(repr=False)
