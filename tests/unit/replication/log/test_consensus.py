"""The Raft driver and proposals: commits, reads, elections, full disks, and removal of members."""

import asyncio
import contextlib
from contextlib import AsyncExitStack
from unittest.mock import AsyncMock

import pytest

from dfs_core.catalog.apply_context import ApplyResult
from dfs_core.clock import SystemClock
from dfs_core.encoding.commands import Commit, Outcome, Remove, SetMember, decode_command, encode_command
from dfs_core.encoding.peer_messages import Propose, Proposed
from dfs_core.errors import (
    DfsError,
    NoMajority,
    NotLeader,
    OutcomeUnknown,
    PeerTimeout,
    RemoteProtocolError,
    StaleLayout,
    StoreFull,
)
from dfs_core.limits import COMMIT_TIMEOUT_S, ENTRY_BYTES_MAX, ENTRY_COMMANDS_MAX, WAN_ENTRY_BYTES
from dfs_core.model.consensus.raft_types import Configuration
from dfs_core.model.ids import NodeId
from dfs_core.replication.log import proposals as proposals_module
from dfs_core.replication.log.consensus import demotion_for_removal
from dfs_core.replication.log.follower_relay import QUEUED_BYTES
from dfs_core.replication.log.proposals import COMMAND_OVERHEAD_BYTES, EXTRA_SUBMITTERS, RESUBMIT_S, Proposals
from tests.soak.simulation.loop import VirtualLoop
from tests.support.clock import ManualClock
from tests.support.virtual_time import advance, advance_until, settle
from tests.unit.replication.chunk_world import cancel
from tests.unit.replication.conftest import node_id, open_seats


def commit(number, key):
    """A small store: its file is in the sealed head."""
    version_id = number.to_bytes(16, "big")
    return Commit(version_id, version_id, key, 3, 0, 0o644, b"t" * 32, b"head", [], 0, 0, node_id(1).digest, 0)


async def leader_of(seats):
    return (await advance_until(lambda: [seat for seat in seats if seat.consensus.leads and seat.peers.alive()]))[0]


async def follower_of(seats):
    leader = await leader_of(seats)
    return next(seat for seat in seats if seat is not leader)


async def test_proposals_continue_after_a_lost_leader_is_replaced(seats):
    await seats[0].consensus.propose(commit(1, "before"))
    lost = await leader_of(seats)
    rest = [seat for seat in seats if seat is not lost]
    lost.peers.cut = {seat.peers.me for seat in rest}
    outcome = await rest[0].consensus.propose(commit(2, "after"))
    assert outcome.version == 2
    with pytest.raises(NoMajority) as caught:
        await lost.consensus.propose(commit(3, "never"), timeout_s=0.5)
    assert caught.value.missing == [str(seat.peers.me) for seat in rest]
    lost.peers.cut = set()
    assert await lost.consensus.catch_up(patient=True)
    assert lost.catalog.current("after") is not None
    assert lost.catalog.current("never") is None


async def test_log_time_also_counts_a_long_pause_in_which_nothing_was_written(tmp_path):
    async with AsyncExitStack() as stack:
        clock = ManualClock()
        (seat,) = await open_seats(tmp_path, 1, stack, clock)
        await advance_until(lambda: seat.consensus.leads)
        await seat.consensus.propose(commit(1, "a"))
        before = seat.catalog.cluster().log_ms
        clock.advance(3600)
        await seat.consensus.propose(commit(2, "b"))
        assert seat.catalog.cluster().log_ms - before == 3_600_000


@pytest.mark.slow
async def test_log_time_advances_under_a_new_leader_that_gets_no_command(seats):
    """Otherwise the snapshot that brings the last changes to the vaults would never be due."""
    await seats[0].consensus.propose(commit(1, "before"))
    lost = await leader_of(seats)
    rest = [seat for seat in seats if seat is not lost]
    lost.peers.cut = {seat.peers.me for seat in rest}
    leader = await leader_of(rest)
    await advance(1)
    before = leader.catalog.cluster().log_ms
    await advance(61)
    assert leader.catalog.cluster().log_ms - before == 60_000


async def test_a_read_sees_what_another_node_has_acknowledged(seats):
    for number in range(1, 13):
        writer, reader = seats[number % 3], seats[(number + 1) % 3]
        await writer.consensus.propose(commit(number, f"key{number}"))
        assert await reader.consensus.catch_up(patient=True)
        assert reader.catalog.current(f"key{number}") is not None


async def test_concurrent_reads_share_one_request_to_the_leader_and_to_the_voters(seats, monkeypatch):
    await seats[0].consensus.propose(commit(1, "key"))
    for seat in await leader_of(seats), await follower_of(seats):
        monkeypatch.setattr(seat.peers, "call", asked := AsyncMock(side_effect=seat.peers.call))
        assert all(await asyncio.gather(*(seat.consensus.catch_up(patient=True) for _ in range(50))))
        assert 1 <= asked.await_count <= 3


async def test_the_read_fast_path_skips_a_voter_that_did_not_respond(seats, monkeypatch):
    leader = await leader_of(seats)
    await leader.consensus.propose(commit(1, "key"))
    monkeypatch.setattr(leader.peers, "call", asked := AsyncMock(side_effect=PeerTimeout("node", "silent")))
    for _ in range(5):
        assert await leader.consensus.catch_up(patient=True)
    assert len({call.args[0] for call in asked.await_args_list}) == asked.await_count == 2


async def test_settling_an_unknown_command_makes_it_void_permanently(seats):
    """One that is applied stays so, and is not applied again."""
    stored = await seats[0].consensus.propose(commit(4, "kept"))
    settled = await seats[2].consensus.settle((4).to_bytes(16, "big"), b"s" * 16)
    assert (settled.reason, settled.version) == ("", stored.version)
    assert (await seats[2].consensus.propose(commit(4, "kept"))).version == stored.version
    late = commit(9, "late")
    settled = await seats[0].consensus.settle(late.id, b"t" * 16)
    assert settled.reason == "void"
    assert (await seats[1].consensus.propose(late)).reason == "void"
    assert seats[1].catalog.current("late") is None


@pytest.mark.slow
async def test_a_read_that_the_leader_refuses_for_now_can_be_repeated(seats):
    """A lagging leader refuses whoever has read further; that is neither a lost link nor a lost leadership."""
    await seats[0].consensus.propose(commit(1, "before"))
    follower = await follower_of(seats)
    follower.peers.answer = StaleLayout("this node has read less than you")
    assert not await follower.consensus.catch_up()
    follower.peers.answer = None
    assert await follower.consensus.catch_up(patient=True)


async def test_cancelling_one_caller_does_not_cancel_another_with_the_same_command(seats):
    await leader_of(seats)
    seat = seats[0]
    seat.peers.cut = {other.peers.me for other in seats[1:]}
    waits = asyncio.create_task(seat.consensus.propose(commit(5, "twice"), timeout_s=10))
    with pytest.raises(OutcomeUnknown):
        await seat.consensus.propose(commit(5, "twice"), timeout_s=0.2)
    cancelled = asyncio.create_task(seat.consensus.propose(commit(5, "twice"), timeout_s=10))
    await settle()
    await cancel(cancelled)
    seat.peers.cut = set()
    assert (await waits).version == 1


async def test_only_the_leader_accepts_proposals_and_only_valid_commands(seats):
    leader, follower = await leader_of(seats), await follower_of(seats)
    with pytest.raises(NotLeader):
        follower.consensus.accept(Propose([encode_command(Remove(b"r" * 16, "key", 0))]))
    for commands in ([b"\xff\xff"], []):
        with pytest.raises(RemoteProtocolError):
            leader.consensus.accept(Propose(commands))


async def test_a_leader_with_a_full_disk_resigns_and_follows_once_it_has_space(seats, monkeypatch):
    await seats[0].consensus.propose(commit(1, "before"))
    full = await leader_of(seats)
    others = [seat for seat in seats if seat is not full]
    save, room = full.log.save, asyncio.Event()

    def save_if_there_is_room(*what):
        if not room.is_set():
            raise StoreFull("the disk is full")
        save(*what)

    monkeypatch.setattr(full.log, "save", save_if_there_is_room)
    assert (await others[0].consensus.propose(commit(2, "meanwhile"))).version == 2
    await advance_until(lambda: any(seat.consensus.leads for seat in others))
    assert (await others[1].consensus.propose(commit(3, "led by another"))).version == 3
    assert full.catalog.current("led by another") is None
    room.set()
    await advance_until(lambda: full.catalog.current("led by another") is not None)


async def test_applying_continues_once_the_catalog_has_space(seats, monkeypatch):
    await seats[0].consensus.propose(commit(1, "before"))
    seat = next(seat for seat in seats if not seat.consensus.leads)
    apply, tries = seat.applier.apply, iter((True, True))

    def apply_at_the_third_try(entries):
        if next(tries, False):
            raise StoreFull("the disk is full")
        return apply(entries)

    monkeypatch.setattr(seat.applier, "apply", apply_at_the_third_try)
    assert (await seat.consensus.propose(commit(2, "after"))).version == 2
    assert seat.catalog.current("after") is not None


LEADER = NodeId(b"l" * 32)


def command(number, size=1):
    return Remove(number.to_bytes(16, "big"), "k" * size, 0)


class World:
    """A log whose leader takes proposals as it is told to, and a node that hands over to it."""

    def __init__(self, clock=None):
        self.leads = False
        self.leader: NodeId | None = LEADER
        self.majority = True
        self.has_distant_voters = False
        self.in_log = False  # whether what was handed over will be applied later
        self.answer: DfsError | None = None
        self.handed: list[list[bytes]] = []  # each time, which commands
        self.clock = clock or ManualClock()
        self.proposals = Proposals(self, self, self.clock)

    def majority_alive(self):
        return self.majority

    expects_commits = majority_alive

    def is_in_flight(self, place):
        return self.in_log and place is not None

    def no_majority(self, detail=""):
        return NoMajority(["ab" * 32], detail)

    def append(self, commands):
        self._take(commands)
        return Proposed(1, 1)

    async def call(self, node, request, *, timeout_s):
        assert node == LEADER and isinstance(request, Propose)
        await asyncio.sleep(0)
        self._take(request.commands)
        return Proposed(1, 1)

    def _take(self, commands):
        self.handed.append([decode_command(data).id for data in commands])
        if self.answer is not None:
            raise self.answer

    def propose(self, number, *, timeout_s=10.0, size=1):
        return asyncio.create_task(self._propose(command(number, size), timeout_s))

    async def _propose(self, command, timeout_s):
        (outcome,) = await self.proposals.propose([command], timeout_s=timeout_s)
        return outcome

    async def handed_over(self, count):
        """Return once proposals were handed over so often."""
        await advance_until(lambda: len(self.handed) >= count)

    def apply(self, *numbers):
        """The log has decided these."""
        self.proposals.applied([ApplyResult(1, command(number).id, Outcome(version=number)) for number in numbers])


@pytest.fixture
async def world():
    made = World()
    running = asyncio.create_task(made.proposals.run())
    yield made
    await cancel(running)
    assert running.cancelled(), "the submitter goes on whatever it is answered"


@pytest.mark.parametrize("leads", [True, False])
async def test_waiting_commands_are_sent_together_and_each_caller_gets_its_outcome(world, leads):
    world.leads = leads
    waiting = [world.propose(number) for number in range(50)]
    await world.handed_over(1)
    world.apply(77)  # somebody else's
    await settle()
    assert not any(task.done() for task in waiting)
    world.apply(*range(50))
    world.apply(1)
    assert [outcome.version for outcome in await asyncio.gather(*waiting)] == list(range(50))
    assert world.handed == [[command(number).id for number in range(50)]]


async def test_a_group_of_commands_is_never_split_between_entries(world):
    """Some of them alone would do harm: a setting that holds for one entry only."""
    waiting = [world.propose(number) for number in range(ENTRY_COMMANDS_MAX - 1)]
    group = world.proposals.propose([command(7001)], timeout_s=10.0, before=[command(7000)], after=[command(7002)])
    waiting.append(asyncio.create_task(group))
    await world.handed_over(2)
    assert world.handed[1] == [command(number).id for number in (7000, 7001, 7002)]
    world.apply(*range(ENTRY_COMMANDS_MAX - 1), 7001)
    await asyncio.gather(*waiting)


async def test_large_commands_share_an_entry_up_to_its_size(world):
    third = ENTRY_BYTES_MAX // 3 + COMMAND_OVERHEAD_BYTES
    waiting = [world.propose(number, size=third) for number in range(5)]
    await world.handed_over(3)
    assert [len(commands) for commands in world.handed] == [2, 2, 1]
    world.apply(*range(5))
    await asyncio.gather(*waiting)


@pytest.mark.parametrize("refusal", [NotLeader(), StaleLayout("read further first")])
async def test_a_refused_command_is_sent_again_and_counts_as_not_delivered(world, refusal):
    world.answer = refusal
    with pytest.raises(NoMajority) as caught:
        while True:
            with contextlib.suppress(OutcomeUnknown):  # the time ended during a try, when nobody could say
                await world.propose(1, timeout_s=0.17)
    assert caught.value.missing == ["ab" * 32]
    assert len(world.handed) >= 2
    world.answer = None
    waiting = world.propose(2)
    await world.handed_over(len(world.handed) + 1)
    world.apply(2)
    assert (await waiting).version == 2


async def test_an_unknown_outcome_stays_unknown_after_a_refusal_by_the_next_leader(world):
    world.answer = PeerTimeout(str(LEADER), "late")
    waiting = world.propose(1, timeout_s=0.3)
    await world.handed_over(1)
    world.answer = NotLeader()
    await world.handed_over(2)
    with pytest.raises(OutcomeUnknown):
        await waiting


@pytest.mark.parametrize("lacks", ["a leader", "a majority"])
async def test_without_a_leader_or_a_majority_nothing_is_sent(world, lacks):
    world.leader, world.majority = (None, True) if lacks == "a leader" else (LEADER, False)
    with pytest.raises(NoMajority):
        await world.propose(1, timeout_s=0.1)
    assert world.handed == []


@pytest.mark.parametrize("in_log", [False, True])
async def test_a_command_that_is_not_applied_in_time_is_sent_again_unless_the_leader_has_it(world, in_log):
    world.in_log = in_log
    waiting = world.propose(1)
    await world.handed_over(1)
    world.clock.advance(RESUBMIT_S)
    other = world.propose(2)  # wakes the submitter
    await world.handed_over(2)
    assert (command(1).id in world.handed[1]) == (not in_log)
    world.apply(1, 2)
    assert [outcome.version for outcome in await asyncio.gather(waiting, other)] == [1, 2]


@pytest.mark.parametrize("majority", [True, False])
async def test_a_caller_waits_for_disks_to_spin_up_as_long_as_a_majority_responds(world, majority):
    waiting = world.propose(1, timeout_s=COMMIT_TIMEOUT_S)
    await world.handed_over(1)
    world.majority = majority
    await advance(30 if majority else 10)
    world.apply(1)
    with contextlib.nullcontext() if majority else pytest.raises(OutcomeUnknown):
        assert (await waiting).version == 1


async def test_a_cancelled_command_is_not_sent(world):
    world.leader = None
    gone, stays = world.propose(1), world.propose(2)
    await settle()
    await cancel(gone)
    world.leader = LEADER
    world.proposals.leader_changed()
    await world.handed_over(1)
    assert world.handed == [[command(2).id]]
    world.apply(2)
    await stays


async def test_proposals_beyond_the_limit_wait_and_then_fail(world, monkeypatch):
    monkeypatch.setattr(proposals_module, "PROPOSALS_PENDING_MAX", 1)
    first = world.propose(1)
    await world.handed_over(1)
    late, patient = world.propose(2, timeout_s=0.25), world.propose(3, timeout_s=100.0)
    await world.clock.sleeping(2)
    world.clock.advance(1.0)
    with pytest.raises(NoMajority, match="too many"):
        await late
    world.apply(1)
    await first
    await world.clock.sleeping()
    world.clock.advance(1.0)
    await world.handed_over(2)
    world.apply(3)
    assert (await patient).version == 3


ONE, TWO, THREE = (node_id(number).digest for number in (1, 2, 3))
TOKEN = bytes(16)


def removal(node, state="removed"):
    return encode_command(SetMember(TOKEN, node, state=state))


@pytest.mark.parametrize(
    ("voters", "learners", "commands", "then"),
    [
        ([ONE, TWO], [THREE], [removal(THREE), removal(TWO)], ([ONE], [TWO, THREE])),
        ([ONE, TWO], [THREE], [], None),
        ([ONE, TWO], [THREE], [removal(THREE)], None),
        ([ONE, TWO], [THREE], [removal(ONE, "draining")], None),
        ([ONE, TWO], [THREE], [encode_command(SetMember(ONE[:16], THREE))], None),
        ([ONE], [TWO], [removal(ONE)], ([], [ONE, TWO])),
        ([ONE], [], [removal(ONE)], None),  # not before another one votes
    ],
)
def test_a_voter_becomes_a_learner_before_it_is_removed(voters, learners, commands, then):
    now = Configuration.of(voters, learners)
    assert demotion_for_removal(commands, now) == (Configuration.of(*then) if then else None)


NEXT = NodeId(b"n" * 32)
ONE_MBIT = 125_000  # bytes in a second


class Line(World):
    """A far leader, and the line to it: messages pass one after another, also if nobody waits any more."""

    def __init__(self):
        super().__init__(SystemClock())
        self.has_distant_voters = True
        self.hangs: NodeId | None = None  # this node answers nothing
        self.arrived: list[bytes] = []  # the ids of commands
        self.queued_most = 0
        self._begins: list[tuple[float, int]] = []  # when the line takes each message, and its size
        self._free_at = 0.0

    def queued_bytes(self, node):
        return sum(size for begins, size in self._begins if begins > self.clock.now())

    async def call(self, node, request, *, timeout_s):
        size = sum(map(len, request.commands))
        begins = max(self.clock.now(), self._free_at)
        self._begins.append((begins, size))
        self._free_at = begins + size / ONE_MBIT
        self.queued_most = max(self.queued_most, self.queued_bytes(node))
        answer: asyncio.Future[Proposed] = asyncio.get_running_loop().create_future()
        if node != self.hangs:
            asyncio.get_running_loop().call_at(self._free_at, self._arrive, request.commands, answer)
        try:
            async with asyncio.timeout(timeout_s):
                return await answer
        except TimeoutError:
            raise PeerTimeout(str(node), "late") from None

    def _arrive(self, commands, answer):
        ids = [decode_command(data).id for data in commands]
        self.arrived += ids
        if not answer.done():
            answer.set_result(Proposed(1, len(self.arrived)))
        self.proposals.applied([ApplyResult(len(self.arrived), each, Outcome(version=1)) for each in ids])


def in_virtual_time(work):
    """Let `work` propose over a new line."""

    async def run():
        line = Line()
        submitters = [asyncio.create_task(line.proposals.run(extra=bool(n))) for n in range(1 + EXTRA_SUBMITTERS)]
        await work(line)
        await asyncio.sleep(60.0)  # whatever is still in the line arrives
        await cancel(*submitters)
        return line

    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(run())


def test_a_slow_link_carries_each_command_once_and_stays_free_for_heartbeats():
    many = [command(number, size=1000) for number in range(2000)]
    line = in_virtual_time(lambda line: line.proposals.propose(many, timeout_s=8.0))
    assert sorted(line.arrived) == [each.id for each in many]
    assert line.queued_most <= QUEUED_BYTES + WAN_ENTRY_BYTES


def test_commands_sent_to_a_hanging_leader_reach_the_next_one_in_time():
    async def propose(line):
        line.hangs = LEADER
        waiting = line.propose(1, timeout_s=5.0)
        await asyncio.sleep(3.0)
        line.leader = NEXT
        line.proposals.leader_changed()
        assert (await waiting).version == 1

    assert in_virtual_time(propose).arrived == [command(1).id]
