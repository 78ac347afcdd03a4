"""Raft cores that a test steps manually: each message, write and timeout happens only when the test triggers it.

This is for the figures of the Raft paper and for interleavings that random runs rarely reach. Nodes are identified by
number. `mail` holds the messages that were sent but not delivered; none is lost unless the test drops it. `RaftChecks`
checks a core after each of its steps.
"""

from collections import deque
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from random import Random

from dfs_core.model.consensus.raft import Raft
from dfs_core.model.consensus.raft_types import (
    COMMAND,
    Configuration,
    Envelope,
    HardState,
    LogEntry,
    RaftMessage,
    RaftSettings,
    Ready,
    Role,
    SnapshotPlace,
)
from tests.soak.simulation.raft_cluster import Disk, RaftChecks, node_id

SETTINGS = RaftSettings(election_timeout_s_min=1.0, election_timeout_s_max=2.0, heartbeat_s=0.25)


@dataclass
class SteppedNode:
    """One node of a `RaftTable`: its Raft core, its disk and its pending writes."""

    raft: Raft
    disk: Disk
    initial_configuration: Configuration
    writes: deque[Ready] = field(default_factory=deque)
    applied: list[LogEntry] = field(default_factory=list)
    reads: dict[int, int] = field(default_factory=dict)  # context → confirmed index
    reads_failed: list[int] = field(default_factory=list)


class RaftTable:
    """A manually stepped cluster of Raft cores, numbered from 1. The first `voters` are the initial voters."""

    def __init__(self, voters=3, others=0, *, raft=Raft, settings=SETTINGS, terms=None):
        """`terms` maps node numbers to initial durable logs, each a list of entry terms as in the paper's figures.

        All nodes start in the newest of these terms.
        """
        self.now = 100.0
        self.checks = RaftChecks()
        self.mail: list[tuple[int, int, RaftMessage]] = []
        self._raft, self._settings, self._random = raft, settings, Random(0)
        self.seats: dict[int, SteppedNode] = {}
        newest = max((term for log in (terms or {}).values() for term in log), default=0)
        initial_configuration = Configuration.of([node_id(number) for number in range(1, voters + 1)])
        for number in range(1, voters + others + 1):
            log = [
                LogEntry(index, term, COMMAND, b"%d in %d" % (index, term))
                for index, term in enumerate((terms or {}).get(number, ()), 1)
            ]
            disk = Disk(HardState(newest), log)
            base = initial_configuration if number <= voters else Configuration()
            self.seats[number] = SteppedNode(self._started(number, disk, base), disk, base)

    def _started(self, number: int, disk: Disk, initial_configuration: Configuration) -> Raft:
        return self._raft(
            node_id(number),
            hard_state=disk.hard_state,
            log=disk.start(),
            configurations=disk.configurations(initial_configuration),
            now=self.now,
            random=self._random,
            settings=self._settings,
        )

    def core(self, number: int) -> Raft:
        return self.seats[number].raft

    def terms(self, number: int) -> list[int | None]:
        """Return the term of each entry in a node's log, as in the paper's figures."""
        raft = self.core(number)
        return [raft.term_at(index) for index in range(raft.first_index, raft.last_index + 1)]

    # -- steps

    def act(self, number: int, action: Callable[[Raft, float], object], *, write: bool = True) -> None:
        action(self.core(number), self.now)
        self.work(number, write=write)

    def propose(self, number: int, data: bytes) -> int:
        index = self.core(number).propose(data, self.now)
        self.work(number)
        return index

    def work(self, number: int, *, write: bool = True) -> None:
        """Carry out the pending work of a core. If `write` is False, its writes stay pending."""
        seat = self.seats[number]
        while ready := seat.raft.ready():
            self._post(number, ready.messages_now)
            if ready.snapshot is not None:
                self.checks.saw_installed(ready.snapshot.index, ready.snapshot.term, len(seat.applied))
                seat.applied = list(self.checks.applied[: ready.snapshot.index])
            self.checks.saw_applied(ready.committed, len(seat.applied))
            seat.applied += ready.committed
            seat.reads |= {read.context: read.index for read in ready.reads}
            seat.reads_failed += ready.reads_failed
            for fetch in ready.fetch:
                seat.raft.entries_read(fetch, seat.disk.read(fetch), self.now)
            seat.writes.append(ready)
            if write:
                self._finish_writes(number)
        self._check(number)

    def _finish_writes(self, number: int) -> None:
        seat = self.seats[number]
        while seat.writes:
            ready = seat.writes.popleft()
            seat.disk.write(ready)
            seat.raft.persisted(ready, self.now)
            self._post(number, ready.messages_after)

    def _check(self, number: int) -> None:
        raft = self.core(number)
        if raft.role is Role.LEADER:
            self.checks.saw_leader(raft.node, raft.term, raft.term_at, raft.first_index)
        if raft.commit_index:
            self.checks.saw_committed(raft.commit_index, raft.term_at)

    def _post(self, sender: int, messages: tuple[Envelope, ...]) -> None:
        self.mail += [(sender, envelope.to[0], envelope.message) for envelope in messages]

    def restart(self, number: int) -> None:
        """Crash a node, losing its pending writes, and start it again."""
        seat = self.seats[number]
        seat.writes.clear()
        seat.disk.applied = len(seat.applied)
        seat.raft = self._started(number, seat.disk, seat.initial_configuration)

    def compact(self, number: int, index: int) -> None:
        """Make a node's applied state durable and compact its log up to `index`."""
        seat = self.seats[number]
        seat.raft.compact(index)
        seat.disk.applied = len(seat.applied)
        seat.disk.cut_to(index)

    def offer_snapshot(self, number: int, source: int) -> bool:
        """Offer node `number` a snapshot of everything that `source` has applied. Return whether it installs it."""
        applied = self.seats[source].applied
        voting = self.checks.configuration_at(len(applied)) or (0, self.seats[source].initial_configuration)
        position = SnapshotPlace(len(applied), applied[-1].term, voting[1], voting[0])
        taken = self.core(number).install_snapshot(position, self.now)
        self.work(number)
        return taken

    # -- time and messages

    def time_out(self, number: int) -> None:
        """Advance the clock past the election timeout, and tick only this node."""
        self.now = max(self.now + self._settings.election_timeout_s_max, self.core(number).next_deadline())
        self.act(number, lambda raft, now: raft.tick(now))

    def beat(self, number: int) -> None:
        self.now = max(self.now, self.core(number).next_deadline())
        self.act(number, lambda raft, now: raft.tick(now))

    def deliver(self, *, sender=None, to=None, kind=None, write=True):
        """Deliver, in order, the queued messages that match the filters. Return their number."""
        chosen = self._take(sender, to, kind)
        for source, target, message in chosen:
            self.core(target).receive(node_id(source), message, self.now)
            self.work(target, write=write)
        return len(chosen)

    def drop(self, *, sender: int | None = None, to: int | None = None, kind: type[RaftMessage] | None = None) -> int:
        return len(self._take(sender, to, kind))

    def _take(self, sender, to, kind):
        chosen = [
            one
            for one in self.mail
            if sender in (None, one[0]) and to in (None, one[1]) and (kind is None or isinstance(one[2], kind))
        ]
        self.mail = [one for one in self.mail if one not in chosen]
        return chosen

    def settle(self, among: Collection[int] | None = None) -> None:
        """Deliver messages between the nodes in `among` (default: all) until none is left. Drop all other messages."""
        present = set(self.seats if among is None else among)
        while self.mail:
            self.mail = [one for one in self.mail if one[0] in present and one[1] in present]
            self.deliver()

    def elect(self, number: int, among: Collection[int] | None = None) -> None:
        """Elect node `number` with the votes of `among` (default: all), in up to three rounds. Others receive
        nothing.
        """
        for _ in range(3):
            if self.core(number).role is not Role.LEADER:
                self.time_out(number)
                self.settle(among)
        if self.core(number).role is not Role.LEADER:
            raise AssertionError(f"node {number} was not elected")
