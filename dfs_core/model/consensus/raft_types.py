"""Raft's messages and log entries, and the values that the Raft core exchanges with its caller.

All messages are one-way. A response is a separate message, sent once the state that it reports is on disk. Messages may
be lost, duplicated, delayed or reordered. The sender is not part of a message: the link has authenticated it, and it is
passed to `Raft.receive`. Terms and indexes start at 1; 0 means "before the first". Members are raw node ids (32 bytes).

Tags never change, and a new field needs a default, so that nodes of different releases understand each other.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from itertools import pairwise
from typing import ClassVar, Protocol

import msgspec

from dfs_core.errors import InvalidInput, ProtocolError
from dfs_core.limits import KIB, MIB

COMMAND = 0  # data is a batch of encoded commands
CONFIGURATION = 1  # data is an encoded Configuration; it takes effect as soon as it is appended
NOOP = 2  # starts a leader's term, because only entries of its own term can be committed directly
LOSS_MARK = b"loss"  # the only data that a NOOP can have: a witness leaves it to the next leader to record a loss
# More elections than a node can miss. A larger jump indicates damage, and would soon exhaust the term numbers.
TERM_JUMP_MAX = 2**32
TERM_MAX = 2**62
# A node that may have forgotten votes skips this many terms: more elections than can have followed its last known term.
TERMS_SKIPPED = 10**6
ENTRY_OVERHEAD_BYTES = 64  # estimated cost of an entry in addition to its data, for limits


class LogEntry(msgspec.Struct, frozen=True):
    """A log entry. Two entries with equal index and term are equal (Raft's log matching property)."""

    index: int
    term: int
    kind: int
    data: bytes = b""

    @property
    def size_bytes(self) -> int:
        """The size of the entry for flow control and cache limits, including an estimated overhead."""
        return len(self.data) + ENTRY_OVERHEAD_BYTES

    @property
    def marks_loss(self) -> bool:
        """Whether a witness appended this entry to report that the cluster may have lost acknowledged entries."""
        return self.kind == NOOP and self.data == LOSS_MARK


class Configuration(msgspec.Struct, frozen=True, omit_defaults=False):
    """A Raft configuration: the voters and learners, each sorted, with no node listed twice.

    A configuration without voters cannot elect a leader.
    """

    voters: tuple[bytes, ...] = ()
    learners: tuple[bytes, ...] = ()

    @classmethod
    def of(
        cls, voters: tuple[bytes, ...] | list[bytes], learners: tuple[bytes, ...] | list[bytes] = ()
    ) -> Configuration:
        """Build the canonical configuration from members in any order. Raises InvalidInput on duplicates."""
        configuration = cls(tuple(sorted(voters)), tuple(sorted(learners)))
        members = configuration.members
        if any(one == other for one, other in pairwise(members)):
            raise InvalidInput("a node can be in a Raft configuration only once, as voter or as learner")
        return configuration

    @property
    def members(self) -> tuple[bytes, ...]:
        """Voters and learners, sorted."""
        return tuple(sorted(self.voters + self.learners))

    def encode(self) -> bytes:
        """Encode the configuration as the data of a CONFIGURATION entry."""
        return msgspec.msgpack.encode(Configuration.of(self.voters, self.learners))

    @classmethod
    def decode(cls, data: bytes) -> Configuration:
        """Decode the data of a CONFIGURATION entry. Raises ProtocolError if it is malformed."""
        try:
            return msgspec.msgpack.decode(data, type=Configuration)
        except msgspec.DecodeError as error:
            raise ProtocolError(f"malformed Raft configuration in a log entry: {error}") from error


class RequestVote(msgspec.Struct, frozen=True, tag="request_vote"):
    """A request for a vote in `term`, from a node whose log ends at `last_index` and `last_term`.

    The receiver responds with VoteAnswer or ignores the request. With `pre_vote`, it only checks whether the vote would
    be granted, and no term changes. With `transfer`, the leader is transferring leadership to the sender, so voters
    respond although that leader is alive. `incomplete` means that the sender's log may have lost entries.
    """

    term: int
    last_index: int
    last_term: int
    pre_vote: bool = False
    transfer: bool = False
    incomplete: bool = False
    reply: ClassVar[None] = None


class VoteAnswer(msgspec.Struct, frozen=True, tag="vote_answer"):
    """The response to RequestVote. `term` is the requested term if the vote was granted, otherwise the voter's term.

    The voter's log ends at `last_index` and `last_term`; -1 stands for no statement, and never for an empty log.
    `configuration_index` is the index of the last configuration that the voter knows to be committed. `voters` are the
    voters of that configuration and of all newer ones. If the voter's log may have lost entries, `incomplete` lists the
    voter and all nodes that have reported the same to it.
    """

    term: int
    granted: bool
    pre_vote: bool = False
    last_index: int = -1
    last_term: int = -1
    configuration_index: int = -1
    voters: list[bytes] = []
    incomplete: list[bytes] = []
    reply: ClassVar[None] = None


class AppendEntries(msgspec.Struct, frozen=True, tag="append_entries"):
    """The leader's message with the entries after `previous_index` and its commit index; a heartbeat if it has none.

    `entries` are contiguous from `previous_index + 1`. `round` is the leader's read round; the response repeats it,
    which proves that it was sent after the round began. A `quiet` message only delivers the commit index and needs no
    response.
    """

    term: int
    previous_index: int
    previous_term: int
    commit_index: int
    entries: list[LogEntry] = []
    round: int = 0
    quiet: bool = False
    reply: ClassVar[None] = None


class AppendAnswer(msgspec.Struct, frozen=True, tag="append_answer"):
    """A follower's response to AppendEntries or InstallSnapshot.

    If `accepted` is true, the follower's log is on disk and equal to the leader's up to `index`. Otherwise the entry at
    `index`, the message's `previous_index`, does not match. The logs may then match at or before `hint_index`, which
    has `hint_term` on the follower; this lets the leader skip a whole term in each step.
    """

    term: int
    accepted: bool
    index: int
    hint_index: int = 0
    hint_term: int = 0
    round: int = 0
    reply: ClassVar[None] = None


class TimeoutNow(msgspec.Struct, frozen=True, tag="timeout_now"):
    """The leader's request that the receiver start an election immediately, which transfers leadership to it.

    It is sent once the receiver has the leader's whole log.
    """

    term: int
    reply: ClassVar[None] = None


class InstallSnapshot(msgspec.Struct, frozen=True, tag="install_snapshot"):
    """The leader's notice that it has compacted entries that the receiver lacks, so the receiver needs a snapshot.

    The snapshot must end at `index` or later; `entry_term` is the term of the entry at `index`. The message does not
    contain the snapshot, which the receiver downloads from the sender. It also serves as a heartbeat. The response is
    an AppendAnswer that accepts up to index 0 until a snapshot is installed, and then up to the snapshot's index.
    """

    term: int
    index: int
    entry_term: int
    round: int = 0
    reply: ClassVar[None] = None


RaftMessage = RequestVote | VoteAnswer | AppendEntries | AppendAnswer | TimeoutNow | InstallSnapshot


class Role(Enum):
    """A node's role in elections. Whether it votes depends on the configuration."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre_candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class RandomSource(Protocol):
    """The part of random.Random that randomises election timeouts."""

    def uniform(self, a: float, b: float, /) -> float:
        """Return a random number between `a` and `b`."""
        ...


@dataclass(frozen=True, slots=True)
class RaftSettings:
    """The timeouts (in seconds) and size limits (in bytes) of the Raft core.

    All nodes should use the same timeouts, since a node with shorter ones would disrupt the others.
    """

    election_timeout_s_min: float = 0.75  # several heartbeats; also how long a leader is considered alive
    election_timeout_s_max: float = 1.5  # an upload must succeed within 3 s of the leader's death
    election_delay_s: float = 0.0  # extra delay for a witness, so that full nodes campaign first
    heartbeat_s: float = 0.15
    entries_bytes_max: int = 128 * KIB  # entries in one AppendEntries; a larger entry is sent alone
    forwarded_bytes_min: int = 16 * KIB  # smaller entries are not forwarded between high-latency members
    wait_beats: int = 10  # heartbeats to wait for forwarded entries before the leader sends them directly
    direct_beats: int = 400  # heartbeats for which the leader then sends everything directly
    window_messages: int = 16  # unacknowledged AppendEntries with entries, per follower
    recent_bytes_max: int = 4 * MIB  # durable entries kept in memory; older ones are fetched
    apply_bytes_max: int = 4 * MIB  # entries to apply in one Ready; a larger entry is returned alone

    def __post_init__(self) -> None:
        if not 0 < 2 * self.heartbeat_s <= self.election_timeout_s_min < self.election_timeout_s_max:
            raise ValueError(
                "Raft's minimum election timeout must be at least two heartbeat intervals, and less than its maximum"
            )

    @property
    def idle_heartbeat_s(self) -> float:
        """The heartbeat interval of an idle leader. Two heartbeats still fit into the shortest election timeout."""
        return max(self.heartbeat_s, 0.49 * self.election_timeout_s_min)


@dataclass(frozen=True, slots=True)
class HardState:
    """The Raft state that must survive a crash, besides the log: the highest term seen and this node's vote in it.

    `whole_from` is a term that is set after data loss. The node's log counts as complete again once its last entry has
    at least this term.
    """

    term: int = 0
    vote: bytes | None = None
    whole_from: int = 0


@dataclass(frozen=True, slots=True)
class LogStart:
    """A description of the log on disk, from which the Raft core starts.

    `terms` lists the start of each term as ((first index, term), …) in ascending order, and is empty for an empty log.
    `before_term` is the term of the entry before `first_index`, or 0 if the log was never compacted. `voters_before` is
    set if entries were certainly lost, and contains all nodes that may have been voters then.
    `ends_with_loss_mark` is `LogEntry.marks_loss` of the last entry.
    """

    first_index: int = 1
    before_term: int = 0
    last_index: int = 0
    terms: tuple[tuple[int, int], ...] = ()
    applied: int = 0
    voters_before: frozenset[bytes] = frozenset()
    ends_with_loss_mark: bool = False


@dataclass(frozen=True, slots=True)
class Fetch:
    """A request from the Raft core to read the entries `low` to `high` (inclusive) from disk.

    Respond with `Raft.entries_read(fetch, entries, now)`. The entries must be contiguous from `low`: as many as fit in
    `bytes_max`, but at least one. `node` is the follower that needs them, or None if they are to be applied locally.
    """

    node: bytes | None
    low: int
    high: int
    bytes_max: int


@dataclass(frozen=True, slots=True)
class SnapshotWanted:
    """A request from the Raft core to download a snapshot from `source`, which has compacted its log up to `index`.

    It is repeated with each message from the leader; one download at a time is enough. `term` is the term of the entry
    at `index`, or 0 if the source already knows it.
    """

    source: bytes
    index: int
    term: int = 0


@dataclass(frozen=True, slots=True)
class SnapshotPlace:
    """The position of a snapshot in the log: its last entry, and the configuration in effect there."""

    index: int
    term: int
    configuration: Configuration
    configuration_index: int  # log index of that configuration; 0 if it has no entry
    keeps_tail: bool = False  # in a Ready: keep the log entries after `index`


@dataclass(frozen=True, slots=True)
class Envelope:
    """An outgoing Raft message and its recipient.

    `then` is None for a direct message. For a forwarded message, it lists the members that get it after `to`, in order.
    """

    to: bytes
    message: RaftMessage
    then: tuple[bytes, ...] | None = None


@dataclass(frozen=True, slots=True)
class ReadIndex:
    """A confirmed read. Every write that was acknowledged before the read was requested is at or below `index`."""

    context: int
    index: int


@dataclass(frozen=True, slots=True)
class Leadership:
    """This node's term and role, and the leader that it knows of (None if unknown)."""

    term: int
    role: Role
    leader: bytes | None


@dataclass(frozen=True, slots=True)
class Ready:
    """A batch of work that the Raft core hands to its caller, to be done in the order of the fields.

    An empty Ready is falsy and has `number` 0. `snapshot` comes before all other writes: it replaces the applied state,
    and the log on disk then starts after it. `entries` replace everything on disk from their first index on.
    """

    number: int
    messages_now: tuple[Envelope, ...] = ()
    snapshot: SnapshotPlace | None = None
    hard_state: HardState | None = None
    entries: tuple[LogEntry, ...] = ()
    messages_after: tuple[Envelope, ...] = ()
    committed: tuple[LogEntry, ...] = ()
    reads: tuple[ReadIndex, ...] = ()
    reads_failed: tuple[int, ...] = ()
    fetch: tuple[Fetch, ...] = ()
    snapshot_wanted: SnapshotWanted | None = None
    leadership: Leadership | None = None
    configuration: Configuration | None = None

    @property
    def must_persist(self) -> bool:
        """Whether this Ready contains anything to write to disk."""
        return self.hard_state is not None or bool(self.entries) or self.snapshot is not None

    def __bool__(self) -> bool:
        return self.number > 0


@dataclass(frozen=True, slots=True)
class FollowerProgress:
    """A member's progress as known to the leader, for status output and for promoting learners."""

    node: bytes
    match_index: int  # it has the log up to here on disk
    heard_at: float  # time of its last response, or the beginning of the term
    needs_snapshot: bool  # it lacks entries that were compacted here
