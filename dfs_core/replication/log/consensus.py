"""The Raft driver: connects the state machine in `model.consensus.raft` to the network and the disk.

It proposes commands, applies committed entries and serves linearizable reads (ReadIndex). Three tasks run concurrently:

- The *driver* feeds clock ticks to Raft and takes its output, which comes in numbered batches of work (`Ready`). It
  sends the messages that do not depend on a disk write, and queues the rest for the other two tasks.
- The *writer* saves all pending state and entries in one fsynced transaction, reports this to Raft, and only then sends
  the messages that depend on it.
- The *applier* applies committed entries to the catalog.

`Proposals` submits this node's commands to the leader, and `ReadBarrier` delays its reads until it has caught up.
`voters.py` decides who votes, and `catalog.apply` defines what the commands do.

The leader also keeps *log time*, a clock on which all nodes agree: each entry records the time since the previous one.
A *witness* is a node that votes and stores the log in encrypted form, but has no catalog.
A node is *reachable* (or alive) if it has a link and was heard recently. The *connected* nodes also include those that
have a link and have been silent so briefly that they may only be busy.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from collections.abc import Set as AbstractSet
from contextlib import nullcontext, suppress
from functools import partial
from random import Random
from typing import Protocol, TypeVar

from dfs_core.catalog.apply_context import ApplyResult
from dfs_core.catalog.log import LogStore
from dfs_core.clock import Clock
from dfs_core.encoding.commands import (
    AnyCommand,
    Outcome,
    SetMember,
    Settle,
    Tick,
    decode_command,
    encode_batch,
    encode_command,
)
from dfs_core.encoding.peer_messages import (
    CommitIndex,
    LogPlace,
    PassEntries,
    Propose,
    Proposed,
    ReadIndex,
)
from dfs_core.errors import (
    DfsError,
    NoMajority,
    NotLeader,
    Refused,
    RemoteProtocolError,
    SealBroken,
    StoreError,
    StoreFull,
)
from dfs_core.limits import COMMIT_TIMEOUT_S, ENTRY_COMMANDS_MAX, FULL_WAIT_S
from dfs_core.model.consensus.raft import Raft
from dfs_core.model.consensus.raft_types import (
    AppendEntries,
    Configuration,
    Envelope,
    FollowerProgress,
    LogEntry,
    RaftMessage,
    RaftSettings,
    Ready,
    Role,
    SnapshotPlace,
    SnapshotWanted,
)
from dfs_core.model.consensus.raft_witness import committed_here, shared_position
from dfs_core.model.ids import NodeId
from dfs_core.model.members.round_trips import FAR_S
from dfs_core.model.storage_state import Operations
from dfs_core.problems.advice import (
    AWAIT_LEADER,
    CHECK_VOTERS,
    FORCE,
    FORCE_NOW,
    FREE_DISK,
    SEE_HEALTH,
    SEE_TWO_HISTORIES,
    START,
    STILL_READABLE,
    Explanation,
    explained,
    it,
    no_majority_summary,
)
from dfs_core.problems.text_parsers import decode_refusal
from dfs_core.replication.log.follower_relay import EntryCipher, EntryForwarder
from dfs_core.replication.log.outbox import RaftOutbox
from dfs_core.replication.log.proposals import EXTRA_SUBMITTERS, Proposals
from dfs_core.replication.log.read_barrier import ReadBarrier
from dfs_core.replication.log.read_index import ReadConfirmer
from dfs_core.store.blocking_io import InlineRunner
from dfs_core.transport.mesh import Mesh

_log = logging.getLogger(__name__)

TICK_S = 60.0  # the most that one entry can advance log time
# An idle leader appends `Tick` commands so that log time advances; they are unrelated to Raft's clock ticks. It pauses,
# and then appends one Tick for each minute of the pause, all at once. The pause starts at TICK_S, and grows to half of
# the time since the last command, but to at most six hours. Disks can thus spin down, and a deadline in log time is
# late by at most half of the idle time.
IDLE_DIVISOR = 2
TICK_INTERVAL_S_MAX = 6 * 3600.0

# A linked node that is silent for less than this time may only be busy. The time is shorter than a commit's timeout,
# so a node that is cut off knows so when its first proposal times out.
BUSY_S_MAX = COMMIT_TIMEOUT_S - 0.5

BACKLOG_MAX = 4096  # how many Readys may queue for the writer; heartbeats take at least ten minutes to fill the queue

ELECTION_S_MAX = 15.0  # several rounds of an election on a congested network

_LATE_S = 0.05  # the usual lateness of a heartbeat

Result = TypeVar("Result")


def demotion_for_removal(commands: Sequence[bytes], current: Configuration) -> Configuration | None:
    """If `commands` remove a voter from the cluster, return a configuration in which that voter is a learner.

    Returns None if no change is needed.

    A voter must be demoted before it is removed, because every node disconnects from a member when it applies that
    member's removal. In a cluster of two voters, the follower would otherwise disconnect from a removed leader and
    never receive the new configuration. The leader therefore appends the demotion just before the removal, and promotes
    no learner until the removal is applied. As a learner, the member still receives the entry that removes it.

    Voters change one at a time, so if several are removed, only the first is demoted. If that is the only voter, the
    result has no voters, and the caller must have a learner promoted first.
    """
    candidates = [command for command in commands if b"removed" in command]  # decoding every command would be slow
    for voter in current.voters:
        if any(_removes(command, voter) for command in candidates):
            remaining = [other for other in current.voters if other != voter]
            if not remaining and not current.learners:  # no node could take over
                return None
            return Configuration.of(remaining, [*current.learners, voter])
    return None


def _removes(command: bytes, node: bytes) -> bool:
    if node not in command:
        return False
    decoded = decode_command(command)
    return isinstance(decoded, SetMember) and decoded.node == node and decoded.state == "removed"


class Catalog(Protocol):
    """The state machine that committed entries are applied to: `Applier` on a full node, a stub on a witness."""

    @property
    def applied_index(self) -> int: ...
    def is_short(self, entries: Sequence[LogEntry]) -> bool: ...
    def apply(self, entries: Sequence[LogEntry]) -> list[ApplyResult]: ...


class Snapshots(Protocol):
    """The interface through which Raft gets a snapshot, when the leader no longer has the entries that this node needs.

    A full node uses `SnapshotFetcher`, which downloads and installs the snapshot. A `Witness` has no catalog, and needs
    only the snapshot's log position.
    """

    def want(self, wanted: SnapshotWanted) -> None: ...
    def install(self, place: SnapshotPlace) -> None: ...
    def installed(self) -> None: ...


class Consensus:
    """This node's Raft instance: proposes commands, replicates and applies the log, and confirms reads."""

    def __init__(
        self,
        *,
        node: NodeId,
        log: LogStore,
        applier: Catalog,
        peers: Mesh,
        clock: Clock,
        random: Random,
        settings: RaftSettings,
        applied: Callable[[Sequence[ApplyResult]], None],
        snapshots: Snapshots,
        on_disk_full: Callable[[], object] = lambda: None,
        seals: EntryCipher | None = None,
        loss_command: Callable[[], bytes] | None = None,
        why_voters_wait: Callable[[Sequence[NodeId], Sequence[NodeId]], Explanation] = lambda awaited, voters: (
            Explanation()
        ),
        why_refused: Callable[[Sequence[NodeId]], Explanation] = lambda voters: Explanation(),
        admit: Callable[[Sequence[AnyCommand]], Awaitable[None]] | None = None,
        log_writes: Operations | None = None,
        on_changed: Callable[[], None] = lambda: None,
    ) -> None:
        """Load the Raft state from `log`. Nothing happens until `run` is called.

        - `applied` is called in the event loop with the results of each batch of applied entries, in log order.
        - `on_disk_full` is called in a thread whenever a write finds the disk full. It returns whether it freed space.
        - `seals` encrypts the entries that are sent to a witness, and decrypts those that come from one.
        - `loss_command()` returns the command with which a new leader begins if acknowledged entries may be lost.
        - `why_voters_wait(awaited, voters)` explains which nodes wait for others before they vote.
        - `why_refused(voters)` explains which voters refuse this node.
        - `admit(commands)` may delay or refuse a proposal.
        - `log_writes` measures how long the writes to the log take, to detect a disk that hangs.
        - `on_changed` is called when the leader or the log has changed.
        """
        self._on_changed = on_changed
        self._idle_heartbeat_s = settings.idle_heartbeat_s
        self._log_writes = log_writes or Operations("")
        self._admit = admit
        self._seals = seals
        self._why_voters_wait = why_voters_wait
        self._why_refused = why_refused
        self._node = node
        self._log = log
        self._applier = applier
        self._peers = peers
        self._clock = clock
        self._on_applied = applied
        self._snapshots = snapshots
        self._on_disk_full = on_disk_full
        self._forwarder = EntryForwarder(node, peers, seals, lambda: self.durable_index)
        loaded = log.load(applied=applier.applied_index)
        self._raft = Raft(
            node.digest,
            hard_state=loaded.hard_state,
            log=loaded.start,
            configurations=loaded.configurations,
            now=clock.now(),
            random=random,
            settings=settings,
            delay_s=lambda other: peers.slow_s(NodeId(other)),
            chain=lambda nodes: self._forwarder.chain(nodes, self.configuration.voters),
            loss_command=loss_command,
        )
        # The driver
        self._wake = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self._outbox = RaftOutbox(self._send_now)
        self._last_invalid_error = ""
        self._electable_since = clock.now()  # the last time at which a leader was known, or no majority was reachable
        # The writer
        self._write_wake = asyncio.Event()
        self._to_write: deque[Ready] = deque()
        self._is_writing = False
        self._waiting_for_space: set[Callable[[], object]] = set()  # the writes that found the disk full
        # The applier
        self._apply_wake = asyncio.Event()
        self._to_apply: deque[Ready] = deque()
        self._inline = InlineRunner()
        # While a snapshot waits to be installed, Readys are *held*: they reach the applier only through the writer.
        self._last_held_ready = 0  # a Ready's number, or 0 if none is held
        self._last_queued_ready = 0  # a Ready's number, so that no Ready is queued for the applier twice
        self._progress = asyncio.Condition()  # notified when the applied index may have grown
        # Reads and proposals
        self._read_confirmer = ReadConfirmer(self._raft, peers, clock)
        self._proposals = Proposals(self, peers, clock)
        self._reads: dict[int, asyncio.Future[int]] = {}  # the reads that Raft has yet to confirm, by read id
        self._last_read_id = 0
        self._read_barrier = ReadBarrier(self)
        # Log time, on the leader
        self._last_entry_at = clock.now()
        self._last_entry_term = 0
        self._last_command_at = clock.now()
        # The removal of members
        self.removal_index = 0  # the newest entry that may remove a member; promotions wait until it is applied
        self._leaving_until = 0.0  # the only voter is being removed, and needs a successor until this time

    # -- state

    @property
    def waits_for_space(self) -> bool:
        """Whether the log or the catalog cannot be written because the disk is full."""
        return bool(self._waiting_for_space)

    @property
    def term(self) -> int:
        return self._raft.term

    @property
    def reported_term(self) -> int:
        """The term to report to a leader that confirms a read, or 0 if this node has lost log entries."""
        return self._raft.reported_term

    @property
    def leads(self) -> bool:
        return self._raft.role is Role.LEADER

    @property
    def leader(self) -> NodeId | None:
        """The leader that this node knows of, or None."""
        return NodeId(self._raft.leader) if self._raft.leader else None

    @property
    def commit_index(self) -> int:
        return self._raft.commit_index

    @property
    def last_index(self) -> int:
        """The index of the newest entry in this node's log, whether committed or not."""
        return self._raft.last_index

    @property
    def durable_index(self) -> int:
        """The index of the newest entry on disk."""
        return self._log.last_index

    @property
    def compactable_index(self) -> int:
        """The highest index that `compact` accepts."""
        return self._raft.compactable_index

    @property
    def durable_term(self) -> int:
        """The highest term that is saved on disk."""
        return self._log.term

    @property
    def applied_index(self) -> int:
        return self._applier.applied_index

    @property
    def configuration(self) -> Configuration:
        return self._raft.configuration

    @property
    def needs_successor(self) -> bool:
        """Whether this leader is the only voter and is being removed, so that a learner must be promoted first."""
        return self._clock.now() < self._leaving_until

    def possible_voters(self) -> set[bytes]:
        """Return the voters of the last committed configuration and of all newer, uncommitted ones."""
        return self._raft.possible_voters()

    def followers(self) -> list[FollowerProgress]:
        """Return the replication progress of each follower. The list is empty unless this node is the leader."""
        return self._raft.progress()

    def awaited_voters(self) -> list[NodeId]:
        """Return the voters that must still report their logs before this node may take part in an election.

        The list is empty unless this node may have lost log entries.
        """
        return [NodeId(voter) for voter in self._raft.awaited]

    @property
    def has_other_history(self) -> bool:
        """Whether the leader's log contradicts an entry that this node has committed, so that it cannot follow."""
        return self._raft.has_other_history

    @property
    def is_election_overdue(self) -> bool:
        """Whether this node has known no leader for longer than an election takes, although it reaches most voters."""
        return self.leader is None and self._clock.now() - self._electable_since > ELECTION_S_MAX

    def missing_voters(self) -> list[str]:
        """Return the hexadecimal ids of the voters that this node cannot reach."""
        reachable = self._peers.alive() | {self._node}
        return [voter.hex() for voter in self.configuration.voters if NodeId(voter) not in reachable]

    def no_majority(self, detail: str = "") -> NoMajority:
        """Build the NoMajority error for a request that cannot be committed, with the unreachable voters and advice."""
        missing = [] if self.majority_alive() else self.missing_voters()
        why = self.why_unavailable()
        if not why and self.leader is not None:  # the default advice is to wait for an election
            why = explained(f"the leader {self.leader.short} did not confirm the request in time", SEE_HEALTH())
        # `lost` lets the default advice suggest a forced recovery. It has no effect unless voters are `missing`.
        return NoMajority(missing, detail, lost=True, why=why)

    def why_unavailable(self) -> Explanation:
        """Return why this node cannot commit changes, with advice. It is empty if there is nothing to report.

        This also notes when a majority was last missing, and so relies on `HealthBoard`, which calls it every second.
        """
        if self.waits_for_space:
            return explained("the disk of this node is full, so it cannot write to its log", FREE_DISK())
        if self.has_other_history:
            fact = "this node cannot follow the leader, whose log contradicts changes that this node has committed"
            return explained(fact, SEE_TWO_HISTORIES())
        has_majority = self.majority_alive()
        missing = self.missing_voters()
        voters = [NodeId(voter) for voter in self.configuration.voters]
        why_waiting = self._why_voters_wait(self.awaited_voters(), voters) if self.leader is None else Explanation()
        if missing and not has_majority:
            self._electable_since = self._clock.now()  # time without a majority must not count as a slow election
            return self._why_refused(voters) or self._explain_missing_voters(missing, voters, why_waiting)
        if self.leader is not None:
            return Explanation()
        if why_waiting:
            return why_waiting
        if not has_majority:  # no voter is known: this node has just joined and has not received the log yet
            return Explanation()
        if self.is_election_overdue:
            fact = "no leader is known although most voters are reachable, so nothing can be stored or changed"
            summary = "no leader is known although enough nodes are reachable, so nothing can be stored or changed"
            return explained(fact, CHECK_VOTERS(), kind="unreachable", summary=summary)
        return explained("no leader is known, so nothing can be stored or changed", AWAIT_LEADER())

    def _explain_missing_voters(
        self, missing: list[str], voters: list[NodeId], why_waiting: Explanation
    ) -> Explanation:
        """Explain that there is no majority without the `missing` voters, and advise how to get one back."""
        absence = self._peers.absence(map(NodeId.parse, missing))
        names = ", ".join(voter[:12] for voter in missing)
        if absence.to_upgrade:
            fact = f"there is no majority without {names}, so nothing can be stored or changed"
            return explained(fact + STILL_READABLE, *absence.steps(), public_problem=fact, kind="unreachable")
        pronoun = it(len(missing))
        fact = f"no majority of the voters can be reached ({names} missing), so nothing can be stored or changed"
        summary = no_majority_summary(names)
        refusals = (decode_refusal(self._peers.why_down(NodeId.parse(voter))) for voter in missing)
        if all(refusal.is_permanent for refusal in refusals):
            force = FORCE_NOW(node=self._node.short if self._node in voters else "a remaining full node")
            explanation = explained(fact + STILL_READABLE, force, public_problem=fact, summary=summary)
            return explanation.within(after=f". Restarting {pronoun} will not help; 'dfs-core peers' shows why")
        steps = [why_waiting.advice] if why_waiting else [START(it=pronoun), FORCE(it=pronoun)]
        return explained(fact + STILL_READABLE, *steps, public_problem=fact, kind="unreachable", summary=summary)

    def majority_alive(self, *, without: NodeId | None = None) -> bool:
        """Return whether a majority of the voters is reachable, or would be after the removal of node `without`."""
        reachable = self._peers.alive() | {self._node}
        current = self.configuration
        voters = [NodeId(voter) for voter in current.voters if without is None or voter != without.digest]
        if without is not None and not voters:  # the only voter: a learner is promoted first (`VoterManager`)
            return any(NodeId(learner) in reachable for learner in current.learners)
        return 2 * len(reachable.intersection(voters)) > len(voters)

    def expects_commits(self) -> bool:
        """Return whether waiting for a commit is worthwhile: a majority is connected, and has or can elect a leader."""
        voters = [NodeId(voter) for voter in self.configuration.voters]
        if 2 * len(self._connected().intersection(voters)) <= len(voters):
            return False
        if self.leader is not None:
            return True
        is_election_blocked = bool(self._why_voters_wait(self.awaited_voters(), voters))
        return not is_election_blocked

    def can_catch_up(self) -> bool:
        """Return whether this node can expect to get the leader's commit index, and to apply the log up to it."""
        if self.waits_for_space or self._log_writes.hangs or self.has_other_history:
            return False
        return self.expects_commits() or (not self.leads and self.leader in self._connected())

    def _connected(self) -> frozenset[NodeId]:
        """Return the reachable nodes, and those that have a link and may be silent only because they are busy."""
        silent = [node for node, silent_s in self._peers.silences().items() if silent_s < BUSY_S_MAX]
        busy = {node for node in silent if self._peers.link(node) is not None}
        return self._peers.alive() | busy | {self._node}

    @property
    def has_distant_voters(self) -> bool:
        """Whether the latency to any voter is high, which suggests another site and possibly a slow network link."""
        return any(self._peers.distance_s(NodeId(voter)) >= FAR_S for voter in self.configuration.voters)

    def is_in_flight(self, place: Proposed | None) -> bool:
        """Return whether the entry at `place` belongs to the current term and is not applied here yet.

        Unless the leader changes, such an entry will be applied, so its commands must not be proposed again.
        """
        return place is not None and place.term == self.term and place.index > self.applied_index

    # -- requests from other nodes

    def receive(self, sender: NodeId, message: RaftMessage, *, has_space: bool = True) -> None:
        """Process a Raft message from an authenticated node. An invalid message is logged and ignored.

        If `has_space` is false, the log must not grow, so any entries in the message are dropped.
        """
        if not has_space:
            message = self._raft.without_entries(message)
        try:
            if self._seals is not None:
                message = self._seals.incoming(sender.digest, message)
            self._raft.receive(sender.digest, message, self._clock.now())
        except (RemoteProtocolError, SealBroken) as error:
            if str(error) != self._last_invalid_error:  # the sender retries several times a second
                self._last_invalid_error = str(error)
                _log.warning("ignoring an invalid Raft message from %s: %s", sender.short, error)
            return
        self._wake.set()

    def receive_forwarded(self, passed: PassEntries, *, has_space: bool = True) -> None:
        """Process a leader's entries that another follower forwarded, and forward them to the next follower, if any."""
        try:
            message = self._forwarder.received(passed)
        except RemoteProtocolError as error:
            _log.warning("ignoring invalid forwarded log entries: %s", error)
            return
        self.receive(NodeId(passed.leader), message, has_space=has_space)

    def accept(self, request: Propose, sender: NodeId | None = None) -> Proposed:
        """Append another node's commands to the log as one entry, and return its position.

        Raises NotLeader if this node is not the leader, and RemoteProtocolError if the commands are invalid.
        """
        if not 0 < len(request.commands) <= ENTRY_COMMANDS_MAX:
            raise RemoteProtocolError(f"malformed request: a proposal must have 1 to {ENTRY_COMMANDS_MAX} commands")
        for command in request.commands:
            decode_command(command)
        self._forwarder.proposer = sender
        place = self.append(request.commands)
        if sender is not None:
            self._outbox.proposed(sender.digest, place.index)  # the sender waits to learn of this entry's commit
        return place

    async def answer_read_index(self, requester: NodeId | None = None, term: int = 0) -> CommitIndex:
        """Confirm leadership and return a commit index that covers every acknowledged write (ReadIndex).

        `requester` is the node that wants to read, or None for this node, and `term` is the term that it reported.
        Raises NotLeader if this node is not the leader.
        """
        if not self.leads:
            raise self._not_leader()
        index = await self._read_confirmer.read_index(requester, term)
        if index is None:
            index = await self._confirm_by_heartbeats()
        if requester is not None:
            self._outbox.release(requester.digest)  # the requester needs any delayed messages to reach `index`
        return CommitIndex(index)

    async def _confirm_by_heartbeats(self) -> int:
        """Have Raft confirm the leadership with a round of heartbeats, and return the commit index."""
        self._last_read_id += 1
        read_id = self._last_read_id
        future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._reads[read_id] = future
        try:
            self._raft.request_read(read_id, self._clock.now())
            self._wake.set()
            return await future
        finally:
            self._reads.pop(read_id, None)

    def _not_leader(self) -> NotLeader:
        """Build the error that refers a caller to the current leader, if one is known."""
        return NotLeader(self._raft.leader.hex() if self._raft.leader else "")

    def answer_log_place(self, witness: NodeId, full: AbstractSet[bytes]) -> LogPlace:
        """Tell `witness` how far it may compact its log.

        Returns the newest committed log position that all voting full nodes have on disk. `full` are the ids of the
        full nodes. Raises NotLeader if this node is not the leader.
        """
        if not self.leads:
            raise self._not_leader()
        place = shared_position(self._raft, full, witness.digest)
        committed = committed_here(self._raft)
        if place is None:
            return LogPlace(0, leader_index=committed)
        voters = list(place.configuration.voters)
        learners = list(place.configuration.learners)
        return LogPlace(place.index, place.term, voters, learners, place.configuration_index, committed)

    def change_configuration(self, configuration: Configuration) -> None:
        """Propose a new set of voters and learners.

        Raises NotLeader if this node is not the leader, and Refused if the previous change is not committed yet.
        """
        self._raft.change_configuration(configuration, self._clock.now())
        self._wake.set()

    def compact(self, index: int) -> None:
        """Drop the entries up to `index` from Raft's view of the log.

        The catalog must have applied them durably. The caller then deletes them from disk.
        """
        self._raft.compact(index)

    def learn_committed(self, index: int, term: int) -> None:
        """Mark the entry at `index` as committed if it has this `term`, because another node has applied it.

        This is needed when a full node has lost its catalog and requests a snapshot from this node. That node may be
        the only voter, so there may be no leader to announce the commit.
        """
        self._raft.learn_committed(index, term)
        self._wake.set()

    def offer_snapshot(self, place: SnapshotPlace) -> bool:
        """Offer a downloaded snapshot to Raft. Return True if it will be installed, and False if it is obsolete."""
        is_accepted = self._raft.install_snapshot(place, self._clock.now())
        self._wake.set()
        return is_accepted

    def transfer_leadership(self, to: NodeId) -> None:
        """Start a leadership transfer from this node to voter `to`."""
        self._raft.transfer_leadership(to.digest, self._clock.now())
        self._wake.set()

    # -- requests from this node

    async def propose(
        self,
        command: AnyCommand,
        *,
        timeout_s: float = COMMIT_TIMEOUT_S,
        before: Sequence[AnyCommand] = (),
        after: Sequence[AnyCommand] = (),
    ) -> Outcome:
        """Commit `command`, wait until this node has applied it, and return its outcome. It is applied at most once.

        The commands in `before` and `after` go into the same log entry, so they are applied with it or not at all.
        Raises NoMajority if the command was not submitted and never will be. Raises OutcomeUnknown if it may still be
        applied, as it also may after a cancellation; `settle` then determines the outcome. Raises NotEnoughCopies,
        without submitting the command, if it adds data for which the log has no room (`space_admission.py`).
        """
        await self._check_admitted([command])
        return (await self._proposals.propose([command], timeout_s=timeout_s, before=before, after=after))[0]

    async def propose_all(self, commands: Sequence[AnyCommand]) -> list[Outcome]:
        """Commit several commands and return their outcomes in order. Raises the same errors as `propose`."""
        await self._check_admitted(commands)
        return await self._proposals.propose(commands, timeout_s=COMMIT_TIMEOUT_S)

    async def _check_admitted(self, commands: Sequence[AnyCommand]) -> None:
        if self._log_writes.hangs:  # the others would commit the commands, but this node could not learn the outcome
            raise NoMajority(
                [], why=explained("the disk of this node hangs, so it cannot write to its log", SEE_HEALTH())
            )
        if self._admit is not None:
            await self._admit(commands)

    async def settle(self, target: bytes, command_id: bytes, *, timeout_s: float = COMMIT_TIMEOUT_S) -> Outcome:
        """Return the final outcome of the command with id `target`, and cancel that command if it is not applied yet.

        The outcome's reason is 'void' if the command was not applied and never will be.
        """
        return await self.propose(Settle(command_id, target), timeout_s=timeout_s)

    async def catch_up(self, *, patient: bool = False) -> bool:
        """Wait until this node has applied every write that was acknowledged before the call.

        Returns False if it cannot (`read_barrier.py`); local reads may then be stale. A `patient` call gives a lost
        majority as long to return as a write does.
        """
        return await self._read_barrier.wait(patient=patient)

    async def fetch_read_index(self) -> int:
        """Get a commit index that covers every acknowledged write from the leader.

        Raises NotLeader if there is no leader, and PeerError if the leader does not respond.
        """
        if self.leads:
            return (await self.answer_read_index()).index
        if (leader := self.leader) is None:
            raise NotLeader
        answer = await self._peers.call(leader, ReadIndex(self.reported_term), timeout_s=COMMIT_TIMEOUT_S)
        return answer.index

    async def wait_until_applied(self, index: int) -> None:
        if self.applied_index < index:
            async with self._progress:
                await self._progress.wait_for(lambda: self.applied_index >= index)

    # -- tasks

    async def run(self) -> None:
        """Run the Raft tasks until cancelled.

        A disk or catalog error propagates and stops the node. A full disk only delays the tasks.
        """
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._drive(), name="raft-drive")
                group.create_task(self._write(), name="raft-write")
                group.create_task(self._apply(), name="raft-apply")
                group.create_task(self._forwarder.run(), name="raft-pass")
                group.create_task(self._proposals.run(), name="raft-submit")
                for _ in range(EXTRA_SUBMITTERS):
                    group.create_task(self._proposals.run(extra=True), name="raft-submit-far")
        finally:
            self._outbox.clear()

    async def _drive(self) -> None:
        announced_state: object = None
        while True:
            now = self._clock.now()
            if self._raft.leader is not None:
                self._electable_since = now
            self._raft.tick(now)
            if self.leads:
                self._start_log_time(now)
                with suppress(NotLeader):  # a leadership transfer is in progress
                    if self._is_idle_pause_over(now):
                        self._append_idle_minutes(now)
            while ready := self._raft.ready():
                self._handle_ready(ready)
            state = self._watched_state()
            if state != announced_state:
                announced_state = state
                self._on_changed()
            self._wake.clear()
            self._wake_at(self._raft.next_deadline())
            await self._wake.wait()

    def _handle_ready(self, ready: Ready) -> None:
        """Do the part of `ready` that needs no disk, and queue the rest for the applier and the writer."""
        self._send(ready.messages_now)
        for read_id in ready.reads_failed:
            self._fail_read(read_id)
        if ready.leadership is not None:
            self._outbox.clear()
            self._read_barrier.leader_changed()
            self._proposals.leader_changed()
            if ready.leadership.role is Role.LEADER:
                self.removal_index = self._raft.last_index  # earlier entries may remove members
        if ready.snapshot_wanted is not None:
            self._snapshots.want(ready.snapshot_wanted)
        self._confirm_reads(ready)
        if ready.snapshot is not None or self._last_held_ready:
            # The entries after a snapshot can be applied only once it is installed, so `_after_persist` queues them.
            self._last_held_ready = ready.number
        if not self._last_held_ready:  # committed entries are durable, so they need not wait for later writes
            self._queue_for_applier(ready)
        self._queue_for_writer(ready)

    def _queue_for_writer(self, ready: Ready) -> None:
        """Queue `ready` if it needs a write or must wait for an earlier one. Otherwise finish it at once."""
        if len(self._to_write) >= BACKLOG_MAX and not ready.must_persist and not self._last_held_ready:
            # Bound the memory while a write hangs or waits for space. This drops only messages, as the network may too.
            self._raft.withdraw(ready)
        elif ready.must_persist or ready.snapshot is not None or self._is_writing or self._to_write:
            self._to_write.append(ready)
            self._write_wake.set()
        else:
            self._after_persist([ready])

    def _watched_state(self) -> tuple[object, ...]:
        """Return the values whose changes the driver announces through `on_changed`."""
        raft = self._raft
        return raft.term, raft.leader, raft.last_index, self.durable_index, raft.has_other_history, self._leaving_until

    def _wake_at(self, due: float) -> None:
        """Make sure that the driver task wakes up no later than `due`.

        Each heartbeat postpones a follower's deadline, which leaves the timer too early. Say that `due` is in 3 s, and
        an idle leader's next heartbeat in 1 s. A timer in 2 s stays, since that heartbeat comes first and leads to
        another call. A timer in 0.5 s would wake an idle node for nothing, so it is moved.
        """
        loop = asyncio.get_running_loop()
        wake_time = loop.time() + max(0.0, due - self._clock.now())
        if self._timer is not None:
            timer_time = self._timer.when()
            next_heartbeat_time = loop.time() + self._idle_heartbeat_s + _LATE_S
            fires_needlessly = timer_time < next_heartbeat_time < wake_time
            if timer_time <= wake_time and not fires_needlessly:
                return
            self._timer.cancel()
        self._timer = loop.call_at(wake_time, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self._wake.set()

    async def _write(self) -> None:
        while True:
            await self._write_wake.wait()
            self._write_wake.clear()
            self._is_writing = True
            while self._to_write:
                await self._write_queued()
            self._is_writing = False

    async def _write_queued(self) -> None:
        """Write all queued Raft output to disk, then send the messages that depend on it.

        This is a separate method so that the loop in `_write` does not keep the last entries in memory while idle.
        """
        batch = list(self._to_write)
        self._to_write.clear()
        has_snapshot = any(ready.snapshot for ready in batch)
        if any(ready.must_persist for ready in batch):
            for step in self._write_steps(batch):
                await self._retry_while_disk_full(step, detects_hang=not has_snapshot)
        if has_snapshot:
            self._snapshots.installed()
            self._on_changed()
            async with self._progress:
                self._progress.notify_all()
        self._after_persist(batch)
        self._wake.set()

    def _after_persist(self, batch: Sequence[Ready]) -> None:
        """Report to Raft that `batch` is persisted, and send the messages that had to wait for that."""
        now = self._clock.now()
        for ready in batch:
            self._raft.persisted(ready, now)
            self._send(ready.messages_after)
            if self._last_held_ready:
                self._queue_for_applier(ready)
                if ready.number == self._last_held_ready:
                    self._last_held_ready = 0
        self._forwarder.written()

    def _queue_for_applier(self, ready: Ready) -> None:
        if ready.number > self._last_queued_ready and (ready.committed or ready.fetch):
            self._last_queued_ready = ready.number
            self._to_apply.append(ready)
            self._apply_wake.set()

    def _confirm_reads(self, ready: Ready) -> None:
        """Wake the callers whose reads Raft has confirmed, and pass each its commit index."""
        for read in ready.reads:
            future = self._reads.get(read.context)
            if future is not None and not future.done():
                future.set_result(read.index)

    async def _retry_while_disk_full(self, work: Callable[[], Result], *, detects_hang: bool = False) -> Result:
        """Run `work` in a thread, and retry for as long as the disk is full.

        In the meantime this node acknowledges no new entries, and tries to transfer leadership if it is the leader.
        `detects_hang` is for work that should be quick: if it takes long, the disk counts as hanging.
        """
        while True:
            try:
                with self._log_writes.running() if detects_hang else nullcontext():
                    result = await asyncio.to_thread(work)
                self._waiting_for_space.discard(work)
                return result
            except StoreFull as error:
                if work not in self._waiting_for_space:
                    _log.warning("the Raft log is waiting for free disk space: %s", error)
                with suppress(StoreError):  # the next attempt reports the error
                    if await asyncio.to_thread(self._on_disk_full):
                        continue  # at once, before another program takes the space
            self._waiting_for_space.add(work)
            if self.leads:
                with suppress(DfsError):  # there is no other voter to transfer to
                    self._raft.transfer_leadership(None, self._clock.now())
                    self._wake.set()
            await self._clock.sleep(FULL_WAIT_S)

    def _write_steps(self, batch: list[Ready]) -> list[Callable[[], None]]:
        """Return the disk writes that persist `batch`, merged into as few transactions as possible.

        The caller retries each write until it succeeds. A later entry replaces an earlier one with the same index. A
        snapshot ends a transaction, because the entries after it belong to the new log.
        """
        steps: list[Callable[[], None]] = []
        hard_state = None  # Raft's term and vote
        entries: list[LogEntry] = []
        for ready in batch:
            if ready.snapshot is not None:
                steps += [
                    partial(self._log.save, hard_state, entries),
                    partial(self._snapshots.install, ready.snapshot),
                ]
                hard_state = None
                entries = []
            hard_state = ready.hard_state or hard_state
            if ready.entries:
                first = ready.entries[0].index
                while entries and entries[-1].index >= first:
                    entries.pop()
                entries.extend(ready.entries)
        return [*steps, partial(self._log.save, hard_state, entries)]

    async def _apply(self) -> None:
        while True:
            await self._apply_wake.wait()
            self._apply_wake.clear()
            while self._to_apply:
                await self._apply_queued()

    async def _apply_queued(self) -> None:
        """Apply all queued committed entries, and read the older entries that Raft needs for lagging followers.

        This is a separate method so that the loop in `_apply` does not keep the last entries in memory while idle.
        """
        batch = list(self._to_apply)
        self._to_apply.clear()
        entries = [entry for ready in batch for entry in ready.committed]
        if entries:
            results = await self._apply_now(entries)
            self._proposals.applied(results)
            self._on_applied(results)
            self._on_changed()
        for ready in batch:
            for fetch in ready.fetch:
                read_back = await asyncio.to_thread(self._log.read, fetch.low, fetch.high, fetch.bytes_max)
                self._raft.entries_read(fetch, read_back, self._clock.now())
                self._wake.set()
        async with self._progress:
            self._progress.notify_all()

    async def _apply_now(self, entries: Sequence[LogEntry]) -> list[ApplyResult]:
        """Apply `entries`, and wait for free space if necessary."""
        work = partial(self._applier.apply, entries)
        if self._applier.is_short(entries):
            with suppress(StoreFull):
                return await self._inline.run(work)
        return await self._retry_while_disk_full(work)

    def append(self, commands: list[bytes]) -> Proposed:
        """Append the encoded `commands` to the log as one entry, and return its position.

        The entry also records the time since the previous entry, which advances the log's clock. Raises NotLeader if
        this node is not the leader, or if the caller must retry after a configuration change.
        """
        demotion = demotion_for_removal(commands, self.configuration)
        if demotion is not None:
            self._demote_before_removal(demotion)
        now = self._clock.now()
        self._last_command_at = now
        self._start_log_time(now)
        self._append_idle_minutes(now)
        elapsed_ms = int((now - self._last_entry_at) * 1000)
        index = self._raft.propose(encode_batch(elapsed_ms, commands), now)
        self._last_entry_at = now
        if demotion is not None:
            self.removal_index = index
        self._wake.set()
        return Proposed(self.term, index)

    def _demote_before_removal(self, demotion: Configuration) -> None:
        """Append the configuration `demotion`. Raises NotLeader if that is not possible yet."""
        if not demotion.voters:  # `VoterManager` must first promote a successor
            self._leaving_until = self._clock.now() + COMMIT_TIMEOUT_S
            self._wake.set()
            raise self._retry_here()
        try:
            self.change_configuration(demotion)
        except Refused:  # the previous configuration change is not committed yet
            raise self._retry_here() from None

    def _retry_here(self) -> NotLeader:
        """Build the error that makes a proposer try again with this node, by naming it as the leader."""
        return NotLeader(self._node.digest.hex())

    def _start_log_time(self, now: float) -> None:
        """Count log time from `now` if this node has just been elected. The time without a leader does not count."""
        if self._last_entry_term != self.term:
            self._last_entry_term = self.term
            self._last_entry_at = now
            self._last_command_at = now  # the previous leader may have appended a command just now

    def _is_idle_pause_over(self, now: float) -> bool:
        pause_s = now - self._last_entry_at
        if pause_s >= TICK_INTERVAL_S_MAX:
            return True
        return pause_s >= max(TICK_S, (now - self._last_command_at) / IDLE_DIVISOR)

    def _append_idle_minutes(self, now: float) -> None:
        """Keep the log's clock running in an idle cluster, by appending one Tick entry for each elapsed minute."""
        while now - self._last_entry_at >= TICK_S:
            self._raft.propose(encode_batch(int(TICK_S * 1000), [encode_command(Tick(b"\0" * 16))]), now)
            self._last_entry_at += TICK_S
            self._wake.set()

    def _fail_read(self, read_id: int) -> None:
        future = self._reads.get(read_id)
        if future is not None and not future.done():
            future.set_exception(self._not_leader())

    def _send(self, messages: Sequence[Envelope]) -> None:
        for envelope in messages:
            if envelope.then is not None:  # the receiver must forward the entries to these further followers
                assert isinstance(envelope.message, AppendEntries)
                self._forwarder.send((envelope.to, *envelope.then), envelope.message)
        self._outbox.send([envelope for envelope in messages if envelope.then is None])

    def _send_now(self, envelope: Envelope) -> None:
        message = envelope.message
        if self._seals is not None:
            message = self._seals.outgoing(envelope.to, message)
        self._peers.notify(NodeId(envelope.to), message)
