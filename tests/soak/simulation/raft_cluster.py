"""A discrete-event simulation of Raft cores with a simulated network, disks and clocks.

All events go through one queue, ordered by time and then by insertion, so one seed always gives the same history.
`trace` is a digest of that history. Tests drive the cluster directly (`run_for`, `cut`, `crash`, `propose`), and
`raft_chaos.py` drives it randomly. `RaftChecks` checks every step.

A disk write takes time and becomes durable atomically when it ends. A crash loses memory and the pending writes, except
that the first few of them may have just become durable (see `crash`).
"""

import hashlib
import heapq
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from itertools import cycle
from typing import Self

import msgspec

from dfs_core.model.consensus.raft import Raft
from dfs_core.model.consensus.raft_types import (
    CONFIGURATION,
    Configuration,
    Envelope,
    Fetch,
    HardState,
    LogEntry,
    LogStart,
    RaftMessage,
    RaftSettings,
    Ready,
    Role,
    SnapshotPlace,
    SnapshotWanted,
)


@dataclass
class Disk:
    """The durable state of one simulated Raft node.

    The log is compacted up to and including index `cut`. `applied` is the index up to which the state machine is
    durable, and must not be less than `cut`.
    """

    hard_state: HardState = field(default_factory=HardState)
    log: list[LogEntry] = field(default_factory=list)  # from index cut + 1
    applied: int = 0
    cut: int = 0
    cut_term: int = 0
    base: tuple[int, Configuration] | None = None  # the configuration at `cut`; None for the initial one
    voters_before: frozenset[bytes] = frozenset()

    @property
    def last_index(self) -> int:
        """The index of the newest entry, or `cut` if the log is empty."""
        return self.cut + len(self.log)

    def term(self, index: int) -> int:
        """Return the term of the entry at `index`, from `cut` to the end of the log. Returns 0 for any other index."""
        if index == self.cut:
            return self.cut_term
        return self.log[index - self.cut - 1].term if self.cut < index <= self.last_index else 0

    def copy(self) -> Self:
        return replace(self, log=list(self.log))

    def write(self, ready: Ready) -> None:
        if ready.snapshot is not None:
            self.install(ready.snapshot)
        if ready.hard_state is not None:
            self.hard_state = ready.hard_state
        if ready.entries:
            del self.log[ready.entries[0].index - self.cut - 1 :]
            self.log += ready.entries

    def install(self, position: SnapshotPlace) -> None:
        """Install a snapshot. Later entries are kept if it allows that and the log has the snapshot's last entry."""
        if position.keeps_tail and self.term(position.index) == position.term:
            self.cut_to(position.index)
        else:
            self.log.clear()
        self.cut, self.cut_term = position.index, position.term
        self.base = (position.configuration_index, position.configuration)
        self.applied = max(self.applied, position.index)

    def cut_to(self, index: int) -> None:
        if index <= self.cut:
            return
        for entry in self.log[: index - self.cut]:
            if entry.kind == CONFIGURATION:
                self.base = (entry.index, Configuration.decode(entry.data))
        term = self.term(index)
        del self.log[: index - self.cut]
        self.cut, self.cut_term = index, term

    @property
    def is_whole(self) -> bool:
        """Whether the log has every entry that this node has ever acknowledged."""
        return self.term(self.last_index) >= self.hard_state.whole_from

    def lose_entries(self, kept: int, initial_configuration: Configuration, terms: int) -> None:
        """Simulate a damaged log: keep the applied state and the next `kept` entries, and lose the rest.

        The node also forgets its last `terms` terms, but not those of the entries that remain.
        """
        known = self.configurations(initial_configuration)
        in_force = max(index for index, _ in known if index <= self.applied)
        self.voters_before = frozenset(voter for index, voting in known if index >= in_force for voter in voting.voters)
        self.cut_to(self.applied)
        del self.log[kept:]
        term = max(self.term(self.last_index), self.hard_state.term - terms) + 1
        self.hard_state = HardState(term, whole_from=term)

    def read(self, fetch: Fetch) -> list[LogEntry]:
        """Return the entries that `fetch` requests, or none if they have been compacted in the meantime."""
        if fetch.low <= self.cut:
            return []
        found = self.log[fetch.low - self.cut - 1 : fetch.high - self.cut]
        while len(found) > 1 and sum(entry.size_bytes for entry in found) > fetch.bytes_max:
            found.pop()
        return found

    def start(self) -> LogStart:
        """Return the summary of the log that a Raft core needs at startup."""
        runs: list[tuple[int, int]] = []
        for entry in self.log:
            if not runs or runs[-1][1] != entry.term:
                runs.append((entry.index, entry.term))
        if not self.cut <= self.applied <= self.last_index:
            raise AssertionError(f"{self.applied} was applied, but the log has {self.cut + 1} to {self.last_index}")
        return LogStart(self.cut + 1, self.cut_term, self.last_index, tuple(runs), self.applied, self.voters_before)

    def configurations(self, initial_configuration: Configuration) -> list[tuple[int, Configuration]]:
        """Return the configuration at the start of the log and all later ones, each with its index."""
        changes = [(entry.index, Configuration.decode(entry.data)) for entry in self.log if entry.kind == CONFIGURATION]
        return [self.base or (0, initial_configuration), *changes]


class RaftViolation(AssertionError):
    """A Raft guarantee was broken."""


class RaftChecks:
    """A checker of Raft's safety properties. Its methods record observations and raise RaftViolation on a conflict."""

    def __init__(self) -> None:
        self.acknowledged: dict[int, LogEntry] = {}
        self.acknowledged_index = 0  # the highest acknowledged index
        self.committed: list[int] = []  # the terms of the committed entries, from index 1
        self.applied: list[LogEntry] = []  # from index 1, as applied by the first node to get there
        self.reads_confirmed = 0
        self.leaders: dict[int, bytes] = {}
        self._entries: dict[tuple[int, int], tuple[LogEntry, int]] = {}

    def saw_entry(self, entry: LogEntry, previous_term: int) -> None:
        """Check log matching for `entry`, which follows an entry of `previous_term` in some node's log."""
        known = self._entries.setdefault((entry.index, entry.term), (entry, previous_term))
        if known != (entry, previous_term):
            raise RaftViolation(f"log matching: {known} and {(entry, previous_term)}")

    def saw_leader(self, node: bytes, term: int, term_at: Callable[[int], int | None], first_index: int = 1) -> None:
        """Check election safety and leader completeness for `node`, which leads `term`.

        `term_at` returns the terms in its log, which starts at `first_index`.
        """
        known = self.leaders.get(term)
        if known is None:
            self.leaders[term] = node
            for index, committed_term in enumerate(self.committed, 1):
                # Entries that an older leader commits later are checked when they are applied.
                if index >= first_index - 1 and term_at(index) != committed_term and committed_term < term:
                    raise RaftViolation(f"leader completeness: the leader of {term} lacks committed entry {index}")
        elif known != node:
            raise RaftViolation(f"election safety: {known[:1].hex()} and {node[:1].hex()} lead term {term}")

    def saw_committed(self, index: int, term_at: Callable[[int], int | None]) -> None:
        """Check a node's commit index against the entries known to be committed. `term_at` returns its log's terms."""
        while len(self.committed) < index:
            term = term_at(len(self.committed) + 1)
            if term is None:
                raise RaftViolation(f"entry {len(self.committed) + 1} is reported committed by a node that lacks it")
            self.committed.append(term)
        if term_at(index) != self.committed[index - 1]:
            raise RaftViolation(f"committed entry {index} is of term {self.committed[index - 1]} and {term_at(index)}")

    def saw_applied(self, entries: Iterable[LogEntry], after: int) -> int:
        """Check the entries that a node applies after index `after`. Return its new applied index."""
        for entry in entries:
            if entry.index != after + 1:
                raise RaftViolation(f"state-machine safety: {entry.index} applied after {after}")
            after = entry.index
            if len(self.applied) < entry.index:
                self.applied.append(entry)
            elif self.applied[entry.index - 1] != entry:
                raise RaftViolation(f"state-machine safety: {self.applied[entry.index - 1]} and {entry} applied")
        return after

    def saw_installed(self, index: int, term: int, after: int) -> int:
        """Check a snapshot up to `index` that a node installs at applied index `after`. Return its new applied
        index.
        """
        if index <= after:
            raise RaftViolation(f"a snapshot up to {index} installed where {after} was applied")
        if len(self.applied) < index or self.applied[index - 1].term != term:
            raise RaftViolation(f"a snapshot up to {index} of term {term}, which no node has applied")
        return index

    def configuration_at(self, index: int) -> tuple[int, Configuration] | None:
        """Return the index and value of the last applied configuration up to `index`, or None if there is none."""
        for entry in reversed(self.applied[:index]):
            if entry.kind == CONFIGURATION:
                return entry.index, Configuration.decode(entry.data)
        return None

    def saw_acknowledged(self, entry: LogEntry) -> None:
        self.acknowledged[entry.index] = entry
        self.acknowledged_index = max(self.acknowledged_index, entry.index)

    def saw_read(self, index: int, acknowledged_before: int) -> None:
        """Check that a read confirmed at `index` includes every command acknowledged before the read was requested."""
        self.reads_confirmed += 1
        if index < acknowledged_before:
            raise RaftViolation(f"a read at {index} misses the command acknowledged at {acknowledged_before} before it")

    def check_survival(self, applied: int) -> None:
        """Check, at the end of a run, that a member with applied index `applied` has every acknowledged command."""
        if applied < self.acknowledged_index:
            raise RaftViolation(f"a member applied {applied}, and {self.acknowledged_index} was acknowledged")
        for index, entry in self.acknowledged.items():
            if self.applied[index - 1] != entry:
                raise RaftViolation(f"acknowledged {entry} was replaced by {self.applied[index - 1]}")


SETTINGS = RaftSettings(
    election_timeout_s_min=0.15,
    election_timeout_s_max=0.3,
    heartbeat_s=0.04,
    # Small limits, so that batches are split, windows fill up and old entries must be read from disk.
    entries_bytes_max=300,
    window_messages=3,
    forwarded_bytes_min=1,
    wait_beats=3,
    direct_beats=5,
    recent_bytes_max=600,
    apply_bytes_max=400,
)


class NotReached(AssertionError):
    """A condition did not become true within the simulated time limit."""


def node_id(number: int) -> bytes:
    return bytes([number]) * 32


@dataclass
class Conditions:
    """The current behavior of the network and the disks. Times are in seconds; other numbers are probabilities."""

    delay_s_min: float = 0.001
    delay_s_max: float = 0.005
    loss: float = 0.0
    duplication: float = 0.0
    write_s_max: float = 0.003
    # Blocked (sender, receiver) pairs. Never iterate over this set: its order is not deterministic.
    cut: set[tuple[bytes, bytes]] = field(default_factory=set)


@dataclass
class SimNode:
    """One simulated member: its Raft core, which is None while it is down, its disk and its pending work."""

    id: bytes
    initial_configuration: Configuration
    clock_rate: float = 1.0
    disk: Disk = field(default_factory=Disk)
    raft: Raft | None = None
    incarnation: int = 0  # counts starts and crashes; events of an earlier incarnation are dropped
    shadow: Disk = field(default_factory=Disk)  # the disk as it will be after the pending writes
    writes: deque[Ready] = field(default_factory=deque)
    applied: int = 0
    paused_until: float = 0.0
    wakes_at: float = -1.0
    fetching: bool = False  # a snapshot is being downloaded
    proposals: dict[int, int] = field(default_factory=dict)  # index → term of the pending proposals
    reads: dict[int, int] = field(default_factory=dict)  # context → acknowledged index at the time of the request


class RaftCluster:
    """A simulated cluster of Raft cores, with their network, their disks and one event queue."""

    def __init__(
        self,
        random,
        *,
        voters=3,
        others=0,
        raft=Raft,
        pipelined=True,
        compacts_unsynced=False,
        delay_s=lambda node: 0.0,
        chain=lambda nodes: (),
    ):
        """Start `voters` initial voters, and `others` nodes with an empty configuration, like nodes that are joining.

        - With `pipelined`, several writes may be pending. Otherwise a core is polled only while its disk is idle.
        - With `compacts_unsynced`, logs are compacted beyond the durable state: a deliberate bug for tests to detect.
        - `delay_s` returns the latency that a node assumes for a peer.
        - `chain` returns the members that forward messages to each other.
        """
        self.random, self.now, self.checks, self.conditions = random, 0.0, RaftChecks(), Conditions()
        self.fetches = self.snapshots = self.forwarded = 0
        self._compacts_unsynced, self._delay_s, self._chain = compacts_unsynced, delay_s, chain
        self._raft, self._settings, self._pipelined = raft, SETTINGS, pipelined
        self._queue: list[tuple[float, int, Callable[[], None]]] = []
        self._sequence = 0
        self._contexts = 0
        self._late_s = cycle([0.0, 0.001, 0.3, 0.01, 0.1])  # not random, which would invalidate the recorded seeds
        self._trace = hashlib.blake2b(digest_size=16)
        initial_configuration = Configuration.of([node_id(number) for number in range(1, voters + 1)])
        self.nodes = {
            node_id(number): SimNode(node_id(number), initial_configuration if number <= voters else Configuration())
            for number in range(1, voters + others + 1)
        }
        for node in self.nodes.values():
            self.start(node)

    # -- the queue

    @property
    def trace(self) -> str:
        return self._trace.hexdigest()

    def note(self, *values: object) -> None:
        self._trace.update(repr((round(self.now, 9), *values)).encode())

    def at(self, delay_s: float, event: Callable[[], None]) -> None:
        self._sequence += 1
        heapq.heappush(self._queue, (self.now + delay_s, self._sequence, event))

    def run_for(self, seconds: float) -> None:
        end = self.now + seconds
        while self._queue and self._queue[0][0] <= end:
            self.now, _, event = heapq.heappop(self._queue)
            event()
        self.now = end

    def run_until(self, reached: Callable[[], bool], limit_s: float = 10.0) -> None:
        """Process events until `reached` returns True. Raises NotReached after `limit_s` simulated seconds."""
        end = self.now + limit_s
        while not reached():
            if not self._queue or self._queue[0][0] > end:
                raise NotReached(f"not reached within {limit_s} simulated seconds")
            self.now, _, event = heapq.heappop(self._queue)
            event()

    # -- starting and stopping nodes

    def start(self, node: SimNode) -> None:
        if node.raft is not None:
            return
        node.incarnation += 1
        node.shadow = node.disk.copy()
        node.fetching = False
        node.applied = node.disk.applied
        node.paused_until = 0.0
        node.raft = self._raft(
            node.id,
            hard_state=node.disk.hard_state,
            log=node.disk.start(),
            configurations=node.disk.configurations(node.initial_configuration),
            now=self.clock(node),
            random=self.random,
            settings=self._settings,
            delay_s=self._delay_s,
            chain=self._chain,
        )
        self.note("start", node.id[0])
        self._work(node)

    def crash(self, node: SimNode, writes_kept: int = 0) -> None:
        """Crash `node`. The first `writes_kept` of its pending writes become durable, and the rest are lost."""
        if node.raft is None:
            return
        for ready in list(node.writes)[:writes_kept]:
            node.disk.write(ready)
        # The state machine is fsynced separately and only occasionally, so any part of its recent progress may survive.
        # Nothing survives that depends on a snapshot whose write is lost.
        lost = any(ready.snapshot for ready in list(node.writes)[writes_kept:])
        node.disk.applied = self.random.randint(node.disk.applied, node.disk.applied if lost else node.applied)
        node.incarnation += 1
        node.raft, node.wakes_at = None, -1.0
        node.writes.clear()
        node.proposals.clear()
        node.reads.clear()
        self.note("crash", node.id[0])

    def pause(self, node: SimNode, seconds: float) -> None:
        node.paused_until = self.now + seconds

    def checkpoint(self, node: SimNode) -> None:
        if node.raft is not None and not any(ready.snapshot for ready in node.writes):
            node.disk.applied = node.applied

    def compact(self, node: SimNode, tail: int) -> None:
        """Compact the log of `node`, keeping the last `tail` of the durably applied entries."""
        index = (node.applied if self._compacts_unsynced else node.disk.applied) - tail
        if index < self.core(node).first_index:
            return
        self.note("compact", node.id[0], index)
        self.core(node).compact(index)
        node.shadow.cut_to(index)
        self.at(self._disk_s(), self.unless_restarted(node, lambda raft: node.disk.cut_to(index)))

    def clock(self, node: SimNode) -> float:
        """Return the monotonic time of `node`. Each node's clock has its own offset and rate."""
        return 1000.0 * node.id[0] + self.now * node.clock_rate

    # -- client operations

    def leaders(self) -> list[SimNode]:
        """Return the nodes that consider themselves leader, newest term first."""
        leaders = [node for node in self.nodes.values() if node.raft is not None and node.raft.role is Role.LEADER]
        return sorted(leaders, key=lambda node: -node.raft.term if node.raft else 0)

    def leader(self) -> SimNode:
        """Return the leader of the newest term, running the simulation until there is one."""
        self.run_until(lambda: bool(self.leaders()))
        return self.leaders()[0]

    def core(self, node: SimNode) -> Raft:
        if node.raft is None:
            raise AssertionError(f"node {node.id[0]} is not running")
        return node.raft

    def propose(self, node: SimNode, data: bytes) -> int:
        """Propose `data` at the leader `node` and return its index. It is acknowledged once that node applies it."""
        raft = self.core(node)
        index = raft.propose(data, self.clock(node))
        node.proposals[index] = raft.term
        self._work(node)
        return index

    def read(self, node: SimNode) -> int:
        """Request a read at the leader `node`. Return its context, which stays in `SimNode.reads` until it finishes."""
        self._contexts += 1
        self.core(node).request_read(self._contexts, self.clock(node))
        node.reads[self._contexts] = self.checks.acknowledged_index
        self._work(node)
        return self._contexts

    def read_via_voter(self, leader: SimNode, voter: SimNode) -> None:
        """Confirm a read at `leader` with the term that `voter` reports. The request and the response may be
        delayed.
        """
        before = self.checks.acknowledged_index

        def on_request(raft: Raft) -> None:
            term = raft.reported_term
            self.at(next(self._late_s), self.unless_restarted(leader, lambda raft: on_response(raft, term)))

        def on_response(raft: Raft, term: int) -> None:
            if (index := raft.read_index_if({voter.id}, term)) is not None:
                self.checks.saw_read(index, before)

        self.at(next(self._late_s), self.unless_restarted(voter, on_request))

    def act(self, node: SimNode, action: Callable[[Raft, float], object]) -> None:
        action(self.core(node), self.clock(node))
        self._work(node)

    # -- the network

    def cut(self, sources: list[SimNode], targets: list[SimNode], *, both_ways: bool = True) -> None:
        """Drop all messages from `sources` to `targets`, including those in flight."""
        self.conditions.cut |= {(one.id, other.id) for one in sources for other in targets}
        if both_ways:
            self.cut(targets, sources, both_ways=False)

    def isolate(self, node: SimNode) -> None:
        self.cut([node], [other for other in self.nodes.values() if other is not node])

    def heal(self) -> None:
        self.conditions.cut.clear()

    def _send(self, sender: SimNode, messages: Iterable[Envelope], leader: SimNode | None = None) -> None:
        """Schedule the delivery of `messages`. If `sender` is forwarding them, `leader` is their origin."""
        for envelope in messages:
            copies = 1 if self.random.random() >= self.conditions.loss else 0
            copies += self.random.random() < self.conditions.duplication
            for _ in range(copies):
                delay_s = self.random.uniform(self.conditions.delay_s_min, self.conditions.delay_s_max)
                self.at(delay_s, self._delivery(sender, envelope, leader or sender))

    def _delivery(self, sender: SimNode, envelope: Envelope, leader: SimNode) -> Callable[[], None]:
        receiver = self.nodes[envelope.to]
        message = envelope.message

        def deliver() -> None:
            if self.now < receiver.paused_until:
                self.at(receiver.paused_until - self.now, deliver)
                return
            if receiver.raft is None or (sender.id, receiver.id) in self.conditions.cut:
                return
            self.note(sender.id[0], receiver.id[0], msgspec.msgpack.encode(message))
            receiver.raft.receive(leader.id, self.accepted_part(receiver, receiver.raft, message), self.clock(receiver))
            self._work(receiver)
            if envelope.then:
                self.forwarded += 1
                self._send(receiver, [Envelope(envelope.then[0], message, envelope.then[1:])], leader)

        return deliver

    def accepted_part(self, receiver: SimNode, raft: Raft, message: RaftMessage) -> RaftMessage:
        """Return the part of `message` that `receiver` accepts. Subclasses override this."""
        return message

    # -- driving each core

    def unless_restarted(self, node: SimNode, event: Callable[[Raft], None]) -> Callable[[], None]:
        incarnation = node.incarnation

        def happen() -> None:
            if node.incarnation != incarnation or node.raft is None:
                return
            if self.now < node.paused_until:
                self.at(node.paused_until - self.now, happen)
                return
            event(node.raft)
            self._work(node)

        return happen

    def _work(self, node: SimNode) -> None:
        """Carry out the core's pending work, check its state and schedule its next tick."""
        raft = self.core(node)
        while (self._pipelined or not node.writes) and (ready := raft.ready()):
            self._handle(node, ready)
        if raft.role is Role.LEADER:
            self.checks.saw_leader(node.id, raft.term, raft.term_at, raft.first_index)
        if raft.commit_index:
            self.checks.saw_committed(raft.commit_index, raft.term_at)
        deadline = raft.next_deadline()
        if deadline != node.wakes_at:
            node.wakes_at = deadline
            delay_s = max(0.0, (deadline - self.clock(node)) / node.clock_rate) + 1e-9
            self.at(delay_s, self.unless_restarted(node, lambda raft: self._tick(node, raft, deadline)))

    def _tick(self, node: SimNode, raft: Raft, deadline: float) -> None:
        if node.wakes_at == deadline:
            node.wakes_at = -1.0
            raft.tick(self.clock(node))

    def _handle(self, node: SimNode, ready: Ready) -> None:
        self._send(node, ready.messages_now)
        if ready.snapshot is not None:
            self.snapshots += 1
            node.applied = self.checks.saw_installed(ready.snapshot.index, ready.snapshot.term, node.applied)
        node.shadow.write(ready)
        for entry in ready.entries:
            self.checks.saw_entry(entry, node.shadow.term(entry.index - 1))
        self._apply(node, ready.committed)
        for read in ready.reads:
            self.checks.saw_read(read.index, node.reads.pop(read.context))
        for context in ready.reads_failed:
            del node.reads[context]
        for fetch in ready.fetch:
            self.fetches += 1
            self.at(self._disk_s(), self.unless_restarted(node, self._fetching(node, fetch)))
        if ready.snapshot_wanted is not None and not node.fetching:
            node.fetching = True
            self._fetch_page(node, ready.snapshot_wanted, None, pages=self.random.randint(1, 4))
        node.writes.append(ready)
        if not ready.must_persist and len(node.writes) == 1:
            self._finish_write(node, self.core(node))
        elif len(node.writes) == 1:
            self._begin_write(node)

    def _disk_s(self) -> float:
        return self.random.uniform(0.0, self.conditions.write_s_max)

    def _begin_write(self, node: SimNode) -> None:
        self.at(self._disk_s(), self.unless_restarted(node, lambda raft: self._finish_write(node, raft)))

    def _finish_write(self, node: SimNode, raft: Raft) -> None:
        ready = node.writes.popleft()
        node.disk.write(ready)
        raft.persisted(ready, self.clock(node))
        self._send(node, ready.messages_after)
        if node.writes:
            self._begin_write(node)

    def _fetching(self, node: SimNode, fetch: Fetch) -> Callable[[Raft], None]:
        return lambda raft: raft.entries_read(fetch, node.disk.read(fetch), self.clock(node))

    def _apply(self, node: SimNode, entries: tuple[LogEntry, ...]) -> None:
        if entries and entries[-1].index > node.disk.last_index:
            raise AssertionError("an entry was applied before it was durable on this node")
        node.applied = self.checks.saw_applied(entries, node.applied)
        for entry in entries:
            proposed_in = node.proposals.pop(entry.index, None)
            if proposed_in == entry.term:
                self.checks.saw_acknowledged(entry)

    # -- snapshots, fetched page by page while the simulation continues

    def snapshot_position(self, node: SimNode) -> SnapshotPlace:
        """Return the log position and configuration of a snapshot of everything that `node` has applied."""
        voting = self.checks.configuration_at(node.applied) or (0, node.initial_configuration)
        return SnapshotPlace(node.applied, self.checks.applied[node.applied - 1].term, voting[1], voting[0])

    def _fetch_page(self, node: SimNode, wanted: SnapshotWanted, position: SnapshotPlace | None, pages: int) -> None:
        conditions, source = self.conditions, self.nodes[wanted.source]
        delay_s = self.random.uniform(2 * conditions.delay_s_min, 2 * conditions.delay_s_max)

        def page(raft: Raft) -> None:
            cut = (source.id, node.id) in conditions.cut or (node.id, source.id) in conditions.cut
            if cut or source.raft is None or self.random.random() < conditions.loss:
                node.fetching = False  # abort; the leader will request it again
            elif pages > 1:
                self._fetch_page(node, wanted, position or self.snapshot_position(source), pages - 1)
            else:
                node.fetching, held = False, position or self.snapshot_position(source)
                self.note("snapshot", node.id[0], held.index)
                raft.install_snapshot(held, self.clock(node))

        self.at(delay_s, self.unless_restarted(node, page))
