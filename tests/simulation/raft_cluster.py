"""Raft cores on a simulated network, with simulated disks and clocks, in one process under one seed.

Everything that happens is an event in one queue, ordered by time and then by the order of asking, so that one seed
gives one history. `trace` is the digest of it. A test drives it by hand (`run_for`, `cut`, `crash`, `propose`),
and `raft_chaos.py` by dice. `RaftChecks` watches every step.

A disk write takes time and becomes durable as a whole at its end. A crash loses memory and the writes under way,
except that the first few of them may have become durable just before (`crash` says how many).
"""

import hashlib
import heapq
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from itertools import cycle
from typing import Self

import msgspec

from dfs_core.model.raft import Raft
from dfs_core.model.raft_types import (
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
    """Entries follow `cut`; `applied` is what certainly was brought to the medium, and never before `cut`."""

    hard_state: HardState = field(default_factory=HardState)
    log: list[LogEntry] = field(default_factory=list)  # from index cut + 1
    applied: int = 0
    cut: int = 0
    cut_term: int = 0
    base: tuple[int, Configuration] | None = None  # in force at the cut; None: the founding one
    voters_before: frozenset[bytes] = frozenset()

    @property
    def last_index(self) -> int:
        """The newest entry; `cut` when there is none behind it."""
        return self.cut + len(self.log)

    def term(self, index: int) -> int:
        """The term of an entry that is here, or of the one before the first; 0 elsewhere."""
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

    def install(self, place: SnapshotPlace) -> None:
        """The applied state is the snapshot's, and the log goes on behind it if it has that entry."""
        if place.keeps_tail and self.term(place.index) == place.term:
            self.cut_to(place.index)
        else:
            self.log.clear()
        self.cut, self.cut_term = place.index, place.term
        self.base = (place.configuration_index, place.configuration)
        self.applied = max(self.applied, place.index)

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
        """It has all entries that were ever acknowledged from here."""
        return self.term(self.last_index) >= self.hard_state.whole_from

    def lose_entries(self, kept: int, founding: Configuration, terms: int) -> None:
        """The log was damaged: the applied state is whole, and `kept` entries behind it. The rest is lost.

        The last `terms` are forgotten, too, as far as the log does not have them.
        """
        known = self.configurations(founding)
        in_force = max(index for index, _ in known if index <= self.applied)
        self.voters_before = frozenset(voter for index, voting in known if index >= in_force for voter in voting.voters)
        self.cut_to(self.applied)
        del self.log[kept:]
        term = max(self.term(self.last_index), self.hard_state.term - terms) + 1
        self.hard_state = HardState(term, whole_from=term)

    def read(self, fetch: Fetch) -> list[LogEntry]:
        """What a shell would read for this request: nothing if it was cut off meanwhile."""
        if fetch.low <= self.cut:
            return []
        found = self.log[fetch.low - self.cut - 1 : fetch.high - self.cut]
        while len(found) > 1 and sum(entry.size_bytes for entry in found) > fetch.bytes_max:
            found.pop()
        return found

    def start(self) -> LogStart:
        """What a shell would read at its start."""
        runs: list[tuple[int, int]] = []
        for entry in self.log:
            if not runs or runs[-1][1] != entry.term:
                runs.append((entry.index, entry.term))
        if not self.cut <= self.applied <= self.last_index:
            raise AssertionError(f"{self.applied} was applied, and the log has {self.cut + 1} to {self.last_index}")
        return LogStart(self.cut + 1, self.cut_term, self.last_index, tuple(runs), self.applied, self.voters_before)

    def configurations(self, founding: Configuration) -> list[tuple[int, Configuration]]:
        """The founding configuration, or the one at the cut, and all in the log."""
        changes = [(entry.index, Configuration.decode(entry.data)) for entry in self.log if entry.kind == CONFIGURATION]
        return [self.base or (0, founding), *changes]


class RaftViolation(AssertionError):
    """A promise of Raft was broken."""


class RaftChecks:
    """Everything that was observed of one cluster so far."""

    def __init__(self) -> None:
        self.acknowledged: dict[int, LogEntry] = {}
        self.acknowledged_index = 0  # the highest one
        self.committed: list[int] = []  # the terms of the committed entries, from index 1
        self.applied: list[LogEntry] = []  # from index 1, by whoever came first
        self.reads_confirmed = 0
        self.leaders: dict[int, bytes] = {}
        self._entries: dict[tuple[int, int], tuple[LogEntry, int]] = {}

    def saw_entry(self, entry: LogEntry, previous_term: int) -> None:
        """`entry` is in some log, behind an entry of `previous_term`."""
        known = self._entries.setdefault((entry.index, entry.term), (entry, previous_term))
        if known != (entry, previous_term):
            raise RaftViolation(f"log matching: {known} and {(entry, previous_term)}")

    def saw_leader(self, node: bytes, term: int, term_at: Callable[[int], int | None], first_index: int = 1) -> None:
        """`node` leads `term`; `term_at` tells its log, which begins at `first_index`."""
        known = self.leaders.get(term)
        if known is None:
            self.leaders[term] = node
            for index, committed_term in enumerate(self.committed, 1):
                # What an older leader commits later is caught when it is applied.
                if index >= first_index - 1 and term_at(index) != committed_term and committed_term < term:
                    raise RaftViolation(f"leader completeness: the leader of {term} lacks committed entry {index}")
        elif known != node:
            raise RaftViolation(f"election safety: {known[:1].hex()} and {node[:1].hex()} lead term {term}")

    def saw_committed(self, index: int, term_at: Callable[[int], int | None]) -> None:
        """A node whose log `term_at` tells calls everything up to `index` committed."""
        while len(self.committed) < index:
            term = term_at(len(self.committed) + 1)
            if term is None:
                raise RaftViolation(f"entry {len(self.committed) + 1} is called committed by a node that lacks it")
            self.committed.append(term)
        if term_at(index) != self.committed[index - 1]:
            raise RaftViolation(f"committed entry {index} is of term {self.committed[index - 1]} and {term_at(index)}")

    def saw_applied(self, entries: Iterable[LogEntry], after: int) -> int:
        """A node that had applied up to `after` applies these. Its new last applied index."""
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
        """A node that had applied up to `after` takes a snapshot that ends there. Its new last applied index."""
        if index <= after:
            raise RaftViolation(f"a snapshot up to {index} installed where {after} was applied")
        if len(self.applied) < index or self.applied[index - 1].term != term:
            raise RaftViolation(f"a snapshot up to {index} of term {term}, which nobody applied")
        return index

    def voting_at(self, index: int) -> tuple[int, Configuration] | None:
        """What the applied entries up to `index` say last of who votes, and where."""
        for entry in reversed(self.applied[:index]):
            if entry.kind == CONFIGURATION:
                return entry.index, Configuration.decode(entry.data)
        return None

    def saw_acknowledged(self, entry: LogEntry) -> None:
        self.acknowledged[entry.index] = entry
        self.acknowledged_index = max(self.acknowledged_index, entry.index)

    def saw_read(self, index: int, acknowledged_before: int) -> None:
        """A read was confirmed at `index`; when it was asked for, commands up to `acknowledged_before` were known."""
        self.reads_confirmed += 1
        if index < acknowledged_before:
            raise RaftViolation(f"a read at {index} misses the command acknowledged at {acknowledged_before} before it")

    def check_survival(self, applied: int) -> None:
        """At the end: a member that applied up to `applied` has every acknowledged command."""
        if applied < self.acknowledged_index:
            raise RaftViolation(f"a member applied {applied}, and {self.acknowledged_index} was acknowledged")
        for index, entry in self.acknowledged.items():
            if self.applied[index - 1] != entry:
                raise RaftViolation(f"acknowledged {entry} was replaced by {self.applied[index - 1]}")


SETTINGS = RaftSettings(
    election_timeout_s_min=0.15,
    election_timeout_s_max=0.3,
    heartbeat_s=0.04,
    # So small that batches are cut, windows fill and old entries must be read from disk.
    entries_bytes_max=300,
    window_messages=3,
    forwarded_bytes_min=1,
    wait_beats=3,
    direct_beats=5,
    recent_bytes_max=600,
    apply_bytes_max=400,
)


class NotReached(AssertionError):
    """What a test waited for did not come true in simulated time."""


def node_id(number: int) -> bytes:
    return bytes([number]) * 32


@dataclass
class Weather:
    """How the network and the disks behave now. Seconds and probabilities."""

    delay_s_min: float = 0.001
    delay_s_max: float = 0.005
    loss: float = 0.0
    doubling: float = 0.0
    write_s_max: float = 0.003
    cut: set[tuple[bytes, bytes]] = field(default_factory=set)  # (from, to) that hear nothing; only asked, never walked


@dataclass
class SimNode:
    """One member: a core while it runs, and the shell around it."""

    id: bytes
    founding: Configuration
    clock_rate: float = 1.0
    disk: Disk = field(default_factory=Disk)
    raft: Raft | None = None
    life: int = 0  # counts starts and crashes: an event for an earlier life finds nobody
    shadow: Disk = field(default_factory=Disk)  # the disk with its writes under way
    writes: deque[Ready] = field(default_factory=deque)
    applied: int = 0
    paused_until: float = 0.0
    wakes_at: float = -1.0
    fetching: bool = False  # a snapshot is on its way
    proposals: dict[int, int] = field(default_factory=dict)  # index → term of what clients wait for here
    reads: dict[int, int] = field(default_factory=dict)  # context → what was acknowledged when it was asked


class RaftCluster:
    """Several cores, their network, their disks and one queue of events."""

    def __init__(
        self,
        random,
        *,
        voters=3,
        others=0,
        raft=Raft,
        pipelined=True,
        cuts_unsynced=False,
        delay_s=lambda node: 0.0,
        chain=lambda nodes: (),
    ):
        """`voters` found the cluster; `others` start with an empty configuration, as nodes that join do.

        `pipelined`: more than one write may be under way, else a core is asked for work only when its disk is idle.
        `cuts_unsynced`: logs are cut below what is applied but not durable; a mistake, to be found. `delay_s`: what the
        nodes believe about the lines to others. `chain`: which members pass messages on to each other.
        """
        self.random, self.now, self.checks, self.weather = random, 0.0, RaftChecks(), Weather()
        self.fetches = self.snapshots = self.passed = 0
        self._cuts_unsynced, self._delay_s, self._chain = cuts_unsynced, delay_s, chain
        self._raft, self._settings, self._pipelined = raft, SETTINGS, pipelined
        self._queue: list[tuple[float, int, Callable[[], None]]] = []
        self._asked = 0
        self._contexts = 0
        self._late_s = cycle([0.0, 0.001, 0.3, 0.01, 0.1])  # no dice: they would change what recorded seeds do
        self._trace = hashlib.blake2b(digest_size=16)
        founding = Configuration.of([node_id(number) for number in range(1, voters + 1)])
        self.nodes = {
            node_id(number): SimNode(node_id(number), founding if number <= voters else Configuration())
            for number in range(1, voters + others + 1)
        }
        for node in self.nodes.values():
            self.start(node)

    # -- the queue

    @property
    def trace(self) -> str:
        return self._trace.hexdigest()

    def note(self, *facts: object) -> None:
        self._trace.update(repr((round(self.now, 9), *facts)).encode())

    def at(self, delay_s: float, event: Callable[[], None]) -> None:
        self._asked += 1
        heapq.heappush(self._queue, (self.now + delay_s, self._asked, event))

    def run_for(self, seconds: float) -> None:
        end = self.now + seconds
        while self._queue and self._queue[0][0] <= end:
            self.now, _, event = heapq.heappop(self._queue)
            event()
        self.now = end

    def run_until(self, reached: Callable[[], bool], limit_s: float = 10.0) -> None:
        """Let time pass until `reached`. NotReached if that takes longer than `limit_s`."""
        end = self.now + limit_s
        while not reached():
            if not self._queue or self._queue[0][0] > end:
                raise NotReached(f"not reached within {limit_s} simulated seconds")
            self.now, _, event = heapq.heappop(self._queue)
            event()

    # -- lives

    def start(self, node: SimNode) -> None:
        if node.raft is not None:
            return
        node.life += 1
        node.shadow = node.disk.copy()
        node.fetching = False
        node.applied = node.disk.applied
        node.paused_until = 0.0
        node.raft = self._raft(
            node.id,
            hard_state=node.disk.hard_state,
            log=node.disk.start(),
            configurations=node.disk.configurations(node.founding),
            now=self.clock(node),
            random=self.random,
            settings=self._settings,
            delay_s=self._delay_s,
            chain=self._chain,
        )
        self.note("start", node.id[0])
        self._work(node)

    def crash(self, node: SimNode, writes_kept: int = 0) -> None:
        """Stop a node. Of its writes under way, the first `writes_kept` became durable."""
        if node.raft is None:
            return
        for ready in list(node.writes)[:writes_kept]:
            node.disk.write(ready)
        # Applying is a transaction of its own, synced now and then; behind a snapshot only once that is installed.
        lost = any(ready.snapshot for ready in list(node.writes)[writes_kept:])
        node.disk.applied = self.random.randint(node.disk.applied, node.disk.applied if lost else node.applied)
        node.life += 1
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
        """Let a node cut off its log but for `tail` entries of what it has applied durably."""
        index = (node.applied if self._cuts_unsynced else node.disk.applied) - tail
        if index < self.core(node).first_index:
            return
        self.note("compact", node.id[0], index)
        self.core(node).compact(index)
        node.shadow.cut_to(index)
        self.at(self._disk_s(), self.in_this_life(node, lambda raft: node.disk.cut_to(index)))

    def clock(self, node: SimNode) -> float:
        """The node's own monotonic time; starts at some other moment, runs at its own rate."""
        return 1000.0 * node.id[0] + self.now * node.clock_rate

    # -- what clients do

    def leaders(self) -> list[SimNode]:
        """Nodes that believe they lead, the newest term first."""
        leaders = [node for node in self.nodes.values() if node.raft is not None and node.raft.role is Role.LEADER]
        return sorted(leaders, key=lambda node: -node.raft.term if node.raft else 0)

    def leader(self) -> SimNode:
        """The leader of the newest term, waiting for one to be elected."""
        self.run_until(lambda: bool(self.leaders()))
        return self.leaders()[0]

    def core(self, node: SimNode) -> Raft:
        if node.raft is None:
            raise AssertionError(f"node {node.id[0]} is not running")
        return node.raft

    def propose(self, node: SimNode, data: bytes) -> int:
        """Propose through this node, which must lead; acknowledged once applied there."""
        raft = self.core(node)
        index = raft.propose(data, self.clock(node))
        node.proposals[index] = raft.term
        self._work(node)
        return index

    def read(self, node: SimNode) -> int:
        """Ask this node, which must lead, for a read; the context it has in `SimNode.reads` until it is answered."""
        self._contexts += 1
        self.core(node).request_read(self._contexts, self.clock(node))
        node.reads[self._contexts] = self.checks.acknowledged_index
        self._work(node)
        return self._contexts

    def read_by_word(self, leader: SimNode, voter: SimNode) -> None:
        """Let `leader` read if `voter` says that it is in its term. Question and answer may be late."""
        before = self.checks.acknowledged_index

        def asked(raft: Raft) -> None:
            term = raft.reported_term
            self.at(next(self._late_s), self.in_this_life(leader, lambda raft: answered(raft, term)))

        def answered(raft: Raft, term: int) -> None:
            if (index := raft.read_index_if({voter.id}, term)) is not None:
                self.checks.saw_read(index, before)

        self.at(next(self._late_s), self.in_this_life(voter, asked))

    def act(self, node: SimNode, action: Callable[[Raft, float], object]) -> None:
        action(self.core(node), self.clock(node))
        self._work(node)

    # -- the network

    def cut(self, sources: list[SimNode], targets: list[SimNode], *, both_ways: bool = True) -> None:
        """Let nothing sent from `sources` reach `targets`, messages on the way included."""
        self.weather.cut |= {(one.id, other.id) for one in sources for other in targets}
        if both_ways:
            self.cut(targets, sources, both_ways=False)

    def isolate(self, node: SimNode) -> None:
        self.cut([node], [other for other in self.nodes.values() if other is not node])

    def heal(self) -> None:
        self.weather.cut.clear()

    def _send(self, sender: SimNode, messages: Iterable[Envelope], leader: SimNode | None = None) -> None:
        """`leader`: whose messages these are, if `sender` passes them on."""
        for addressed in messages:
            copies = 1 if self.random.random() >= self.weather.loss else 0
            copies += self.random.random() < self.weather.doubling
            for _ in range(copies):
                delay_s = self.random.uniform(self.weather.delay_s_min, self.weather.delay_s_max)
                self.at(delay_s, self._delivery(sender, addressed, leader or sender))

    def _delivery(self, sender: SimNode, addressed: Envelope, leader: SimNode) -> Callable[[], None]:
        receiver = self.nodes[addressed.to]
        message = addressed.message

        def deliver() -> None:
            if self.now < receiver.paused_until:
                self.at(receiver.paused_until - self.now, deliver)
                return
            if receiver.raft is None or (sender.id, receiver.id) in self.weather.cut:
                return
            self.note(sender.id[0], receiver.id[0], msgspec.msgpack.encode(message))
            receiver.raft.receive(leader.id, self.taken(receiver, receiver.raft, message), self.clock(receiver))
            self._work(receiver)
            if addressed.then:
                self.passed += 1
                self._send(receiver, [Envelope(addressed.then[0], message, addressed.then[1:])], leader)

        return deliver

    def taken(self, receiver: SimNode, raft: Raft, message: RaftMessage) -> RaftMessage:
        """What the node takes of a message that has come."""
        return message

    # -- the shell around each core

    def in_this_life(self, node: SimNode, event: Callable[[Raft], None]) -> Callable[[], None]:
        life = node.life

        def happen() -> None:
            if node.life != life or node.raft is None:
                return
            if self.now < node.paused_until:
                self.at(node.paused_until - self.now, happen)
                return
            event(node.raft)
            self._work(node)

        return happen

    def _work(self, node: SimNode) -> None:
        """Do what the core wants done, check what can be seen, and wake it when it wants."""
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
            self.at(delay_s, self.in_this_life(node, lambda raft: self._tick(node, raft, deadline)))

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
            self.at(self._disk_s(), self.in_this_life(node, self._fetching(node, fetch)))
        if ready.snapshot_wanted is not None and not node.fetching:
            node.fetching = True
            self._fetch_page(node, ready.snapshot_wanted, None, pages=self.random.randint(1, 4))
        node.writes.append(ready)
        if not ready.must_persist and len(node.writes) == 1:
            self._finish_write(node, self.core(node))
        elif len(node.writes) == 1:
            self._begin_write(node)

    def _disk_s(self) -> float:
        return self.random.uniform(0.0, self.weather.write_s_max)

    def _begin_write(self, node: SimNode) -> None:
        self.at(self._disk_s(), self.in_this_life(node, lambda raft: self._finish_write(node, raft)))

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
            raise AssertionError("an entry was handed out before it was durable here")
        node.applied = self.checks.saw_applied(entries, node.applied)
        for entry in entries:
            proposed_in = node.proposals.pop(entry.index, None)
            if proposed_in == entry.term:
                self.checks.saw_acknowledged(entry)

    # -- snapshots, fetched page by page while everything else goes on

    def place(self, node: SimNode) -> SnapshotPlace:
        """Where a snapshot of what this node has applied stands. Everybody who applied so far has the same."""
        voting = self.checks.voting_at(node.applied) or (0, node.founding)
        return SnapshotPlace(node.applied, self.checks.applied[node.applied - 1].term, voting[1], voting[0])

    def _fetch_page(self, node: SimNode, wanted: SnapshotWanted, place: SnapshotPlace | None, pages: int) -> None:
        weather, source = self.weather, self.nodes[wanted.source]
        delay_s = self.random.uniform(2 * weather.delay_s_min, 2 * weather.delay_s_max)

        def page(raft: Raft) -> None:
            cut = (source.id, node.id) in weather.cut or (node.id, source.id) in weather.cut
            if cut or source.raft is None or self.random.random() < weather.loss:
                node.fetching = False  # given up; the leader asks again
            elif pages > 1:
                self._fetch_page(node, wanted, place or self.place(source), pages - 1)
            else:
                node.fetching, held = False, place or self.place(source)
                self.note("snapshot", node.id[0], held.index)
                raft.install_snapshot(held, self.clock(node))

        self.at(delay_s, self.in_this_life(node, page))
