"""The replicated log: proposing commands, applying them, and confirming reads. Connects `model.raft` with network and
disk.

Three tasks work in parallel. The *driver* feeds Raft with time and messages, and sends what may be sent at once. What
must be on disk first goes to the *writer*, which saves everything that is waiting in one synced transaction, then
reports it and sends the remaining messages. The *applier* applies committed entries to the catalog. `Proposals` sends
the commands of this node to the leader. `members` decides who votes, `catalog.apply` what commands do.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from functools import partial
from random import Random
from typing import Protocol, TypeVar

from dfs_core.advice import AWAIT_LEADER, FORCE, FORCE_NOW, FREE_DISK, START, advised, it
from dfs_core.catalog.apply_context import Applied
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
    TELLS_TERM,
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
from dfs_core.model.ids import NodeId
from dfs_core.model.incarnation import will_not_return
from dfs_core.model.raft import Raft
from dfs_core.model.raft_types import (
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
from dfs_core.model.raft_witness import committed_here, shared_place
from dfs_core.model.round_trips import FAR_S
from dfs_core.replication.log.forwarding import EntryForwarder, Seals
from dfs_core.replication.log.outbox import RaftOutbox
from dfs_core.replication.log.proposals import FURTHER_SUBMITTERS, Proposals
from dfs_core.replication.log.read_index import ReadConfirmer
from dfs_core.replication.log.start_counter import waits_for
from dfs_core.store.blocking_io import InlineRunner
from dfs_core.transport.mesh import Mesh
from dfs_core.util.batcher import Batcher


def without_removed(commands: Sequence[bytes], now: Configuration) -> Configuration | None:
    """The configuration that must be committed before these commands; None: none is needed.

    Demote a voter before removing it. Removing a member closes its links on each node that has applied the entry. If it
    could still vote then, two voters could lose each other: the leader is removed, the other one closes the link, and
    never learns of the new configuration. The leader therefore adds the change of voters just before the removal, and
    promotes nobody until it is applied. The member follows as a learner until then, so it learns of its removal. Voters
    change one at a time: of several removed ones, the first. Nobody is left to vote if it is the only voter: then a
    learner must be promoted first.
    """
    for voter in now.voters:
        if any(_removes(command, voter) for command in commands):
            stay = [other for other in now.voters if other != voter]
            return Configuration.of(stay, [*now.learners, voter]) if stay or now.learners else None
    return None


def _removes(command: bytes, node: bytes) -> bool:
    if node not in command or b"removed" not in command:  # decoding all of them would take long
        return False
    decoded = decode_command(command)
    return isinstance(decoded, SetMember) and decoded.node == node and decoded.state == "removed"


_log = logging.getLogger(__name__)


TICK_S = 60.0  # log time that one entry can add
# An idle leader adds entries so that log time advances: every minute at first, then after a quarter of the time since
# the last command, at last every six hours. So disks can rest, and what depends on log time is a quarter late at most.
IDLE_PART, TICK_PAUSE_S_MAX = 4, 6 * 3600.0

LEADER_WAIT_S = 0.3  # then a read without a leader is answered from the local catalog and marked stale

CONFIRMED_AT_ONCE = 2  # groups of reads; with one, two clients that read by turns would wait for each other

CATCH_UP_S = 5.0  # how long a read waits until this node has applied the leader's commit index


Result = TypeVar("Result")


class Catalog(Protocol):
    """What is done with committed entries: `Applier`, or nothing on a witness."""

    @property
    def applied_index(self) -> int: ...
    def is_short(self, entries: Sequence[LogEntry]) -> bool: ...
    def apply(self, entries: Sequence[LogEntry]) -> list[Applied]: ...


class Snapshots(Protocol):
    """What is done when entries are missing: `SnapshotFetcher`, or less on a witness."""

    def want(self, wanted: SnapshotWanted) -> None: ...
    def install(self, place: SnapshotPlace) -> None: ...
    def installed(self) -> None: ...


class Consensus:
    """A node's part in the replicated log."""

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
        applied: Callable[[Sequence[Applied]], None],
        snapshots: Snapshots,
        refused: Callable[[], object] = lambda: None,
        seals: Seals | None = None,
    ) -> None:
        """Call `run` afterwards. `applied` is called in the loop after each durable group of entries, in order.

        `refused` is called in a thread whenever the disk is full.
        """
        self._seals = seals
        self._node, self._log, self._applier, self._peers = node, log, applier, peers
        self._clock, self._on_applied, self._snapshots, self._refused = clock, applied, snapshots, refused
        self._passing = EntryForwarder(node, peers, seals, lambda: self.durable_index)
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
            chain=self._passing.chain,
        )
        self._wake, self._written, self._apply_wake = asyncio.Event(), asyncio.Event(), asyncio.Event()
        self._to_write: deque[Ready] = deque()
        self._to_apply: deque[Ready] = deque()
        self._short = InlineRunner()
        self._saves = False  # the writer works
        self._installs = 0  # the last Ready that waits for a snapshot to be installed; 0: none does
        self._handed = 0  # the number of the last Ready that the applier got
        self._timer: asyncio.TimerHandle | None = None
        self._outgoing = RaftOutbox(self._send_now)
        self._confirms = ReadConfirmer(self._raft, peers, clock)
        self._progress = asyncio.Condition()
        self._proposals = Proposals(self, peers, clock)
        self._reads: dict[int, asyncio.Future[int]] = {}
        self._read_context = 0
        self._refused_last = ""
        self.waits_for_room = False  # the disk is full
        self._confirm_anew()
        self._last_entry_at, self._last_entry_term = clock.now(), 0
        self._busy_at = clock.now()  # when a command was proposed
        self.removal_index = 0  # the newest entry that may remove a member: nobody is promoted until it is applied
        self._leaving_until = 0.0  # the only voter is to be removed

    # -- state

    @property
    def term(self) -> int:
        return self._raft.term

    @property
    def told_term(self) -> int:
        """As `Raft.told_term`."""
        return self._raft.told_term

    @property
    def leads(self) -> bool:
        return self._raft.role is Role.LEADER

    @property
    def leader(self) -> NodeId | None:
        """The leader, as far as this node knows."""
        return NodeId(self._raft.leader) if self._raft.leader else None

    @property
    def commit_index(self) -> int:
        return self._raft.commit_index

    @property
    def last_index(self) -> int:
        """The newest entry of this node's log, committed or not."""
        return self._raft.last_index

    @property
    def durable_index(self) -> int:
        """The newest entry on disk."""
        return self._log.last_index

    @property
    def durable_term(self) -> int:
        """The highest durable term."""
        return self._log.term

    @property
    def applied_index(self) -> int:
        return self._applier.applied_index

    @property
    def configuration(self) -> Configuration:
        return self._raft.configuration

    @property
    def needs_successor(self) -> bool:
        """Whether this leader is to be removed, and another node must be able to vote before."""
        return self._clock.now() < self._leaving_until

    def possible_voters(self) -> set[bytes]:
        """The voters of the last committed configuration and of all newer ones."""
        return self._raft.possible_voters()

    def followers(self) -> list[FollowerProgress]:
        """The progress of each member; only on the leader."""
        return self._raft.progress()

    def awaited_voters(self) -> list[NodeId]:
        """Voters that must be heard before this node, whose log lost entries, may help to elect a leader."""
        return [NodeId(voter) for voter in self._raft.awaited]

    def missing_voters(self) -> list[str]:
        """Voters without a live link (hexadecimal ids)."""
        heard = self._peers.alive() | {self._node}
        return [voter.hex() for voter in self.configuration.voters if NodeId(voter) not in heard]

    def no_majority(self, detail: str = "") -> NoMajority:
        """The error for callers that need a majority."""
        missing = [] if self.majority_alive() else self.missing_voters()
        return NoMajority(missing, detail, lost=True, why=self.why_undecided())

    def why_undecided(self) -> str:
        """Why nothing can be decided here, with advice; empty if there is a leader."""
        if self.waits_for_room:
            return advised("the disk of this node is full, so its log cannot grow", FREE_DISK())
        majority, missing = self.majority_alive(), self.missing_voters()
        if missing and not majority:
            names, they = ", ".join(voter[:12] for voter in missing), it(len(missing))
            fact = (
                f"no majority of the voters can be reached ({names} missing), so nothing can be stored or changed, but"
                " files with a reachable copy can be read"
            )
            if all(will_not_return(self._peers.why_down(NodeId.parse(voter))) for voter in missing):
                return advised(
                    f"{fact}. To start {they} again does not help, as 'dfs-core peers' explains", FORCE_NOW()
                )
            return advised(fact, START(it=they), FORCE(it=they))
        if self.leader is not None:
            return ""
        if why := waits_for(self.awaited_voters()):
            return why
        if not majority:  # no voter is known: this node has just joined, and the leader has not sent it the log yet
            return ""
        return advised("no leader is known, so nothing can be stored or changed", AWAIT_LEADER())

    def majority_alive(self, *, without: NodeId | None = None) -> bool:
        """Whether a majority of the voters can be reached; `without`: after this one was removed."""
        there, now = self._peers.alive() | {self._node}, self.configuration
        voters = [NodeId(voter) for voter in now.voters if without is None or voter != without.digest]
        if without is not None and not voters:  # another one votes first (`VoterUpkeep`)
            return any(NodeId(learner) in there for learner in now.learners)
        return 2 * len(there.intersection(voters)) > len(voters)

    @property
    def is_far(self) -> bool:
        """Whether a voter is in another home, perhaps behind a slow line."""
        return any(self._peers.distance_s(NodeId(voter)) >= FAR_S for voter in self.configuration.voters)

    def is_under_way(self, place: Proposed | None) -> bool:
        """Whether an entry will be applied here later, unless there is a new leader: it must not be proposed again."""
        return place is not None and place.term == self.term and place.index > self.applied_index

    # -- requests of other nodes

    def receive(self, sender: NodeId, message: RaftMessage, *, has_room: bool = True) -> None:
        """Process a Raft message of an authenticated node. Invalid ones are logged and ignored.

        `has_room`: whether the log may grow.
        """
        if not has_room:
            message = self._raft.without_entries(message)
        try:
            if self._seals is not None:
                message = self._seals.incoming(sender.digest, message)
            self._raft.receive(sender.digest, message, self._clock.now())
        except (RemoteProtocolError, SealBroken) as error:
            if str(error) != self._refused_last:  # it is sent again several times a second
                self._refused_last = str(error)
                _log.warning("senseless raft message from %s: %s", sender.short, error)
            return
        self._wake.set()

    def receive_passed(self, passed: PassEntries, *, has_room: bool = True) -> None:
        """Process entries of a leader that came through other members, and pass them on."""
        try:
            message = self._passing.received(passed)
        except RemoteProtocolError as error:
            _log.warning("senseless entries were passed on: %s", error)
            return
        self.receive(NodeId(passed.leader), message, has_room=has_room)

    def accept(self, request: Propose, sender: NodeId | None = None) -> Proposed:
        """As the leader, append another node's commands. NotLeader. RemoteProtocolError: they are invalid."""
        if not 0 < len(request.commands) <= ENTRY_COMMANDS_MAX:
            raise RemoteProtocolError(f"a proposal has 1 to {ENTRY_COMMANDS_MAX} commands")
        for command in request.commands:
            decode_command(command)
        self._passing.proposer = sender
        place = self.append(request.commands)
        if sender is not None:
            self._outgoing.proposed(sender.digest, place.index)
        return place

    async def answer_read_index(self, asks: NodeId | None = None, term: int = 0) -> CommitIndex:
        """As the leader, return an index that covers everything acknowledged. NotLeader.

        `asks`: another node, which was in `term` then.
        """
        if not self.leads:
            raise NotLeader(self._raft.leader.hex() if self._raft.leader else "")
        index = await self._confirms.read_index(asks, term)
        if index is None:
            index = await self._confirmed_by_round()
        if asks is not None:
            self._outgoing.release(asks.digest)
        return CommitIndex(index)

    async def _confirmed_by_round(self) -> int:
        self._read_context += 1
        context = self._read_context
        future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._reads[context] = future
        try:
            self._raft.request_read(context, self._clock.now())
            self._wake.set()
            return await future
        finally:
            self._reads.pop(context, None)

    def answer_log_place(self, witness: NodeId, full: AbstractSet[bytes]) -> LogPlace:
        """As the leader, tell `witness` which entries every voter among `full` has. NotLeader."""
        if not self.leads:
            raise NotLeader(self._raft.leader.hex() if self._raft.leader else "")
        place, committed = shared_place(self._raft, full, witness.digest), committed_here(self._raft)
        if place is None:
            return LogPlace(0, leader_index=committed)
        voters, learners = map(list, (place.configuration.voters, place.configuration.learners))
        return LogPlace(place.index, place.term, voters, learners, place.configuration_index, committed)

    def change_configuration(self, configuration: Configuration) -> None:
        """As the leader, propose new voters. NotLeader. Refused: the last change is not committed yet."""
        self._raft.change_configuration(configuration, self._clock.now())
        self._wake.set()

    def compact(self, index: int) -> None:
        """Forget the log up to `index`, which is durable in the catalog. The caller deletes it on disk."""
        self._raft.compact(index)

    def learn_committed(self, index: int, term: int) -> None:
        """A full node needs the catalog from `index` on, since it has lost its own. It may be the only voter."""
        self._raft.learn_committed(index, term)
        self._wake.set()

    def take_snapshot(self, place: SnapshotPlace) -> bool:
        """A complete snapshot was received. False: it is obsolete. True: the writer will install it."""
        taken = self._raft.install_snapshot(place, self._clock.now())
        self._wake.set()
        return taken

    def transfer_leadership(self, to: NodeId) -> None:
        """As the leader, ask `to` to take over before this node stops."""
        self._raft.transfer_leadership(to.digest, self._clock.now())
        self._wake.set()

    # -- requests of this node

    async def propose(
        self,
        command: AnyCommand,
        *,
        timeout_s: float = COMMIT_TIMEOUT_S,
        before: Sequence[AnyCommand] = (),
        behind: Sequence[AnyCommand] = (),
    ) -> Outcome:
        """Commit `command` and wait until it is applied on this node, at most once.

        `before` and `behind`: commands in the same entry, applied with it or not at all. NoMajority: it was not
        submitted and never will be. OutcomeUnknown: it may be applied later; `settle` tells. The same holds after a
        cancellation.
        """
        return (await self._proposals.propose([command], timeout_s=timeout_s, before=before, behind=behind))[0]

    async def propose_all(self, commands: Sequence[AnyCommand]) -> list[Outcome]:
        """As `propose`, for several commands. Returns the outcome of each."""
        return await self._proposals.propose(commands, timeout_s=COMMIT_TIMEOUT_S)

    async def settle(self, target: bytes, command_id: bytes, *, timeout_s: float = COMMIT_TIMEOUT_S) -> Outcome:
        """The final outcome of command `target`. The reason 'void' means that it will never be applied."""
        return await self.propose(Settle(command_id, target), timeout_s=timeout_s)

    async def catch_up(self, *, leader_wait_s: float = LEADER_WAIT_S) -> bool:
        """Apply everything acknowledged before this call. False: there is no leader, so reads may be stale."""
        deadline = self._clock.now() + CATCH_UP_S
        given_up = self._clock.now() + leader_wait_s
        while True:
            with suppress(DfsError, TimeoutError):  # without an answer, this node does not know the index
                async with asyncio.timeout(max(leader_wait_s, 0.05)):
                    index = await self._confirming.ask(None)
                break
            if self._clock.now() >= given_up:
                return False
            await self._clock.sleep(0.02)
        while self.applied_index < index:
            if self._clock.now() >= deadline:
                return False
            await self._applied_changes(deadline)
        return True

    def _confirm_anew(self) -> None:
        """Reads that come from now on do not wait for what the last leader was asked."""
        self._confirming: Batcher[None, int] = Batcher(self._confirm, at_once=CONFIRMED_AT_ONCE)

    async def _confirm(self, reads: Sequence[None]) -> Sequence[int]:
        """The index that all these reads must see, from the leader. NotLeader, PeerError: there is none."""
        if self.leads:
            index = (await self.answer_read_index()).index
        elif (leader := self.leader) is None:
            raise NotLeader
        else:
            term = self.told_term if self._peers.protocol(leader) >= TELLS_TERM else 0
            answer = await self._peers.call(leader, ReadIndex(term), timeout_s=COMMIT_TIMEOUT_S)
            assert isinstance(answer, CommitIndex)
            index = answer.index
        return [index] * len(reads)

    async def _applied_changes(self, deadline: float) -> None:
        """Wait until more is applied, or until the deadline."""
        async with self._progress:
            with suppress(TimeoutError):
                async with asyncio.timeout(max(0.0, deadline - self._clock.now())):
                    await self._progress.wait()

    # -- tasks

    async def run(self) -> None:
        """Run all tasks until cancelled. An error of the disk or the catalog ends the node; a full disk only
        delays it.
        """
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._drive(), name="raft-drive")
                group.create_task(self._write(), name="raft-write")
                group.create_task(self._apply(), name="raft-apply")
                group.create_task(self._passing.run(), name="raft-pass")
                group.create_task(self._proposals.run(), name="raft-submit")
                for _ in range(FURTHER_SUBMITTERS):
                    group.create_task(self._proposals.run(further=True), name="raft-submit-far")
        finally:
            self._outgoing.forget()

    async def _drive(self) -> None:
        while True:
            now = self._clock.now()
            self._raft.tick(now)
            if self.leads and self._last_entry_term == self.term:
                with suppress(NotLeader):  # it hands over the leadership
                    self._pass_time(now, min(max(TICK_S, (now - self._busy_at) / IDLE_PART), TICK_PAUSE_S_MAX))
            while ready := self._raft.ready():
                self._send(ready.messages_now)
                for context in ready.reads_failed:
                    self._fail_read(context)
                if ready.leadership is not None:
                    self._outgoing.forget()
                    self._confirm_anew()
                    self._proposals.leadership_moved()
                    if ready.leadership.role is Role.LEADER:
                        self._last_entry_at, self._last_entry_term = now, 0
                        self.removal_index = self._raft.last_index  # earlier entries may remove members
                if ready.snapshot_wanted is not None:
                    self._snapshots.want(ready.snapshot_wanted)
                self._confirm_reads(ready)
                if ready.snapshot is not None or self._installs:
                    self._installs = ready.number
                if not self._installs:  # committed entries are on disk: they need not wait for later ones
                    self._hand_to_applier(ready)
                if ready.must_persist or ready.snapshot is not None or self._saves or self._to_write:
                    self._to_write.append(ready)
                    self._written.set()
                else:
                    self._pass_on([ready])
            self._wake.clear()
            self._wake_at(self._raft.next_deadline())
            await self._wake.wait()

    def _wake_at(self, due: float) -> None:
        """Wake the driver at `due` at the latest. Most deadlines move before they pass, so an earlier timer stays."""
        loop = asyncio.get_running_loop()
        at = loop.time() + max(0.0, due - self._clock.now())
        if self._timer is not None:
            if self._timer.when() <= at:
                return
            self._timer.cancel()
        self._timer = loop.call_at(at, self._time_is_up)

    def _time_is_up(self) -> None:
        self._timer = None
        self._wake.set()

    async def _write(self) -> None:
        while True:
            await self._written.wait()
            self._written.clear()
            self._saves = True
            while self._to_write:
                await self._write_waiting()
            self._saves = False

    async def _write_waiting(self) -> None:
        """Apart from the loop, which would keep the last entries in memory while it waits."""
        batch = list(self._to_write)
        self._to_write.clear()
        if any(ready.must_persist for ready in batch):
            for step in self._saving(batch):
                await self._once_there_is_room(step)
        if any(ready.snapshot for ready in batch):
            self._snapshots.installed()
            async with self._progress:
                self._progress.notify_all()
        self._pass_on(batch)
        self._wake.set()

    def _pass_on(self, batch: Sequence[Ready]) -> None:
        """These are on disk, as far as they must be."""
        now = self._clock.now()
        for ready in batch:
            self._raft.persisted(ready, now)
            self._send(ready.messages_after)
            if self._installs:
                self._hand_to_applier(ready)
                if ready.number == self._installs:
                    self._installs = 0
        self._passing.written()

    def _hand_to_applier(self, ready: Ready) -> None:
        if ready.number > self._handed and (ready.committed or ready.fetch):
            self._handed = ready.number
            self._to_apply.append(ready)
            self._apply_wake.set()

    def _confirm_reads(self, ready: Ready) -> None:
        """Who asked waits until the entry is applied."""
        for read in ready.reads:
            future = self._reads.get(read.context)
            if future is not None and not future.done():
                future.set_result(read.index)

    async def _once_there_is_room(self, work: Callable[[], Result]) -> Result:
        """Repeat `work` until the disk has space. Meanwhile this node neither answers nor leads."""
        while True:
            try:
                done = await asyncio.to_thread(work)
                self.waits_for_room = False
                return done
            except StoreFull as error:
                self.waits_for_room = True
                _log.warning("the log waits for room: %s", error)
                with suppress(StoreError):  # the next attempt reports the error
                    await asyncio.to_thread(self._refused)
            if self.leads:
                with suppress(DfsError):  # there is no other candidate
                    self._raft.transfer_leadership(None, self._clock.now())
                    self._wake.set()
            await self._clock.sleep(FULL_WAIT_S)

    def _saving(self, batch: list[Ready]) -> list[Callable[[], None]]:
        """Group steps into synced transactions, each repeated until it succeeds. Later entries replace earlier ones.

        A snapshot ends a group, since later entries belong to the new log.
        """
        steps: list[Callable[[], None]] = []
        hard_state = None
        entries: list[LogEntry] = []
        for ready in batch:
            if ready.snapshot is not None:
                steps += [
                    partial(self._log.save, hard_state, entries),
                    partial(self._snapshots.install, ready.snapshot),
                ]
                hard_state, entries = None, []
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
                await self._apply_waiting()

    async def _apply_waiting(self) -> None:
        """Apart from the loop, as `_write_waiting`."""
        batch = list(self._to_apply)
        self._to_apply.clear()
        entries = [entry for ready in batch for entry in ready.committed]
        if entries:
            results = await self._apply_now(entries)
            self._proposals.applied(results)
            self._on_applied(results)
        for ready in batch:
            for fetch in ready.fetch:
                read_back = await asyncio.to_thread(self._log.read, fetch.low, fetch.high, fetch.bytes_max)
                self._raft.entries_read(fetch, read_back, self._clock.now())
                self._wake.set()
        async with self._progress:
            self._progress.notify_all()

    async def _apply_now(self, entries: Sequence[LogEntry]) -> list[Applied]:
        work = partial(self._applier.apply, entries)
        if self._short.may_run and self._applier.is_short(entries):
            with suppress(StoreFull):  # then a thread waits for room
                return self._short.run_here(work)
        return await self._once_there_is_room(work)

    def append(self, commands: list[bytes]) -> Proposed:
        """As the leader, append these encoded commands as one entry with the elapsed log time. NotLeader."""
        if (stay := without_removed(commands, self.configuration)) is not None:
            if not stay.voters:
                self._leaving_until = self._clock.now() + COMMIT_TIMEOUT_S
                raise NotLeader(self._node.digest.hex())  # `VoterUpkeep` promotes another one, so try again soon
            try:
                self.change_configuration(stay)
            except Refused:  # the last change of voters is not committed yet: try again soon
                raise NotLeader(self._node.digest.hex()) from None
        now = self._busy_at = self._clock.now()
        if self._last_entry_term != self.term:
            self._last_entry_at, self._last_entry_term = now, self.term
        self._pass_time(now, TICK_S)
        index = self._raft.propose(encode_batch(int((now - self._last_entry_at) * 1000), commands), now)
        self._last_entry_at = now
        self.removal_index = self.removal_index if stay is None else index
        self._wake.set()
        return Proposed(self.term, index)

    def _pass_time(self, now: float, pause_s: float) -> None:
        """If the last entry is `pause_s` old, let log time catch up, a minute with each entry."""
        if now - self._last_entry_at >= pause_s:
            while now - self._last_entry_at >= TICK_S:
                self._raft.propose(encode_batch(int(TICK_S * 1000), [encode_command(Tick(b"\0" * 16))]), now)
                self._last_entry_at += TICK_S
            self._wake.set()

    def _fail_read(self, context: int) -> None:
        future = self._reads.get(context)
        if future is not None and not future.done():
            future.set_exception(NotLeader(self._raft.leader.hex() if self._raft.leader else ""))

    def _send(self, messages: Sequence[Envelope]) -> None:
        for addressed in messages:
            if addressed.then is not None:
                assert isinstance(addressed.message, AppendEntries)
                self._passing.send((addressed.to, *addressed.then), addressed.message)
        self._outgoing.send([addressed for addressed in messages if addressed.then is None])

    def _send_now(self, addressed: Envelope) -> None:
        message = addressed.message
        if self._seals is not None:
            message = self._seals.outgoing(addressed.to, message)
        self._peers.notify(NodeId(addressed.to), message)
