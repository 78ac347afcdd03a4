"""Heartbeats: the reports that nodes exchange, and how a node without a leader gets the member list."""

import asyncio
from contextlib import asynccontextmanager
from functools import partial

import msgspec
import pytest

from dfs_core.crypto.identity import SEED_BYTES, Identity
from dfs_core.encoding.job_messages import ClientActivity, Job
from dfs_core.encoding.message_base import Message
from dfs_core.encoding.peer_messages import AskMembers, MembersKnown, NodeReport, ShareAddresses, Silence
from dfs_core.errors import DfsError, PeerTimeout
from dfs_core.limits import COPIES_DEFAULT, PING_INTERVAL_S
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member
from dfs_core.replication.log.member_list import MemberList, known_members
from dfs_core.server.members.addresses import AddressBook
from dfs_core.server.members.heartbeat import IDLE_RECIPIENTS, ROUTINE_RECIPIENTS, Heartbeat, PeerRecords, load_members
from dfs_core.server.members.report_deltas import ReportReceiver
from dfs_core.server.node_names import NameRegistry
from tests.support.clock import ManualClock
from tests.support.context import context
from tests.support.virtual_time import advance_until, settle
from tests.unit.replication.conftest import record

ONE, TWO, THREE = (NodeId(bytes([number]) * 32) for number in (1, 2, 3))


def member(node, role="full"):
    return Member(node, b"cert", role, "", 1 << 40, "joined", (), 0)


class RecordingLink:
    """Passes on the reports as the peer rebuilds them."""

    def __init__(self, record):
        self._record, self._receiver = record, ReportReceiver()

    def notify(self, message, **_):
        return self._record(self._receiver.receive(self, message))


class World:
    """The peers of one node: what each was told and asked, and its answers."""

    def __init__(self, *roles):
        self.clock = ManualClock()
        self.told: list[tuple[NodeId, msgspec.Struct]] = []
        self.asked: list[tuple[NodeId, Message]] = []
        self.answers: dict[NodeId, MembersKnown | DfsError] = {}
        nodes = [ONE, TWO, THREE][: len(roles)]
        self.up = frozenset(nodes)
        listed = [member(node, role) for node, role in zip(nodes, roles, strict=True)]
        self.members = MemberList(known_members(4, 3, listed))
        self.book = AddressBook([], lambda node, addresses: None)
        self.reports = 0
        self.of_peers = {}
        self._links = {}

    def alive(self):
        return self.up

    def link(self, node):
        return self._links.setdefault(node, RecordingLink(partial(self.notify, node)))

    def notify(self, node, message):
        self.told.append((node, message))
        return True

    async def call(self, node, request, *, timeout_s):
        self.asked.append((node, request))
        answer = self.answers.get(node) or MembersKnown(self.members.revision, 3, [])
        if isinstance(answer, DfsError):
            raise answer
        return answer

    async def report(self):
        self.reports += 1
        return NodeReport(ONE.digest, 1, "0", float(self.reports), "full", "ready", 0, b"", 0, 0, 0, 0, 0)

    @asynccontextmanager
    async def beating(self, *, follows_log):
        self.follows_log = follows_log
        heartbeat = Heartbeat(
            context(peers=self, members=self.members, clock=self.clock, reports=self.of_peers),
            book=self.book,
            names=NameRegistry(),
            report=self.report,
            follows_log=lambda: self.follows_log,
        )
        running = asyncio.create_task(heartbeat.run())
        await self.clock.sleeping()
        try:
            yield heartbeat
        finally:
            running.cancel()
            await asyncio.wait({running})

    async def beat(self):
        self.clock.advance(PING_INTERVAL_S)
        await settle()
        await self.clock.sleeping()


async def test_every_connected_peer_gets_a_report_each_second():
    world = World("full", "vault")
    async with world.beating(follows_log=True):
        assert [node for node, _ in world.told] == [ONE, TWO]
        world.told.clear()
        world.up = frozenset({TWO})
        await world.beat()
        assert [(node, message.started_s) for node, message in world.told] == [(TWO, 2.0)]


class Crowd(World):
    """A node with 25 peers, and the report it sends."""

    def __init__(self):
        super().__init__("full")
        self.up = frozenset(NodeId(bytes([number]) * 32) for number in range(1, 26))
        self.news: dict[str, object] = {}

    async def report(self):
        return msgspec.structs.replace(await super().report(), **self.news)

    async def told_by_a_beat(self):
        self.told.clear()
        await self.beat()
        return [node for node, message in self.told if isinstance(message, NodeReport)]


async def test_in_large_clusters_reports_go_to_a_few_peers_in_turn():
    crowd = Crowd()
    async with crowd.beating(follows_log=True):
        assert len(crowd.told) == 25, "the first report is an event"
        rounds = [await crowd.told_by_a_beat() for _ in range(12)]
    assert [len(told) for told in rounds] == [ROUTINE_RECIPIENTS] * 2 + [IDLE_RECIPIENTS] * 10
    heard = [node for told in rounds for node in told]
    assert {heard.count(node) for node in crowd.up} == {2}


async def test_a_peer_with_a_dashboard_gets_news_of_jobs_out_of_turn():
    crowd = Crowd()
    last = max(crowd.up)
    crowd.of_peers[last] = msgspec.structs.replace(await crowd.report(), activity=ClientActivity(watched=True))
    async with crowd.beating(follows_log=True):
        crowd.news = {"activity": ClientActivity(jobs=[Job("1", "store", "film")])}
        assert (await crowd.told_by_a_beat())[ROUTINE_RECIPIENTS:] == [last]
        assert last not in await crowd.told_by_a_beat()


@pytest.mark.parametrize(
    ("news", "urgent"),
    [
        ({"fence": 7}, True),
        ({"state": "stopping"}, True),
        ({"free": 1}, True),
        ({"resync_length": 3}, True),
        ({"records": "a checksum"}, False),
        ({"stored_bytes": 7, "applied": 9, "chunks": 3, "bytes": 5}, False),
    ],
)
async def test_in_large_clusters_urgent_reports_go_to_all_peers(news, urgent):
    crowd = Crowd()
    async with crowd.beating(follows_log=True):
        crowd.news = news
        assert len(await crowd.told_by_a_beat()) == (25 if urgent else ROUTINE_RECIPIENTS)
        assert len(await crowd.told_by_a_beat()) == ROUTINE_RECIPIENTS, "a repeated report is no event"


async def test_in_large_clusters_the_leader_learns_of_a_silent_node_out_of_turn():
    crowd = Crowd()
    leader = max(crowd.up)
    crowd.news = {"leader": leader.digest}
    async with crowd.beating(follows_log=True):
        crowd.news["silences"] = [Silence(TWO.digest, 3.0)]
        assert (await crowd.told_by_a_beat())[ROUTINE_RECIPIENTS:] == [leader]
        crowd.news["silences"] = [Silence(TWO.digest, 4.0)]
        assert leader not in await crowd.told_by_a_beat()


async def test_a_new_peer_gets_all_known_addresses_and_a_report_immediately():
    world = World("full", "full")
    world.book.sign_own(Identity.generate(), ("10.0.0.1:7420",), boot=1)
    async with world.beating(follows_log=True) as heartbeat:
        world.told.clear()
        heartbeat.greet(TWO)
    addresses, report = (message for node, message in world.told if node == TWO)
    assert addresses == ShareAddresses([world.book.own]) and isinstance(report, NodeReport)


async def test_a_full_node_without_a_leader_asks_other_full_nodes_for_members():
    """The first peer may have been away as well, and the leader may be an unknown node: simulated seeds 115 and 120."""
    world = World("full", "full")
    async with world.beating(follows_log=False):
        world.answers[TWO] = known_members(9, 3, [member(ONE), member(TWO), member(THREE)])
        await world.beat()
        assert [node for node, _ in world.asked] == [ONE, TWO]
        assert world.members.member(THREE) is not None
        world.follows_log = True
        await world.beat()
    assert len(world.asked) == 2


async def test_a_vault_accepts_a_newer_member_list_from_a_full_node():
    world = World("vault", "full")
    world.answers[TWO] = known_members(9, 3, [member(ONE, "vault"), member(TWO), member(THREE)])
    async with world.beating(follows_log=False):
        assert world.asked == [(TWO, AskMembers(4))]
        assert world.members.revision == 9
        del world.answers[TWO]
        await world.beat()
    assert world.asked[1:] == [(TWO, AskMembers(9))]
    assert world.members.revision == 9


@pytest.mark.parametrize("damaged", [True, False])
async def test_failed_member_list_requests_are_ignored(damaged):
    world = World("full", "full")
    nonsense = MembersKnown(8, 3, [msgspec.structs.replace(known_members(1, 3, [member(ONE)]).members[0], role="king")])
    world.answers[ONE] = nonsense if damaged else PeerTimeout(str(ONE), "late")
    world.answers[TWO] = known_members(9, 3, [member(ONE), member(TWO)])
    async with world.beating(follows_log=False):
        assert [node for node, _ in world.asked] == [ONE, TWO]
        assert world.members.revision == 9


ME, OTHER = (Identity.from_seed(bytes([number]) * SEED_BYTES) for number in (1, 2))


def signed(identity):
    book = AddressBook([], lambda node, addresses: None)
    book.sign_own(identity, ("10.0.0.1:7420",), 1)
    return book.own


async def test_members_and_their_addresses_survive_a_restart(state):
    assert load_members(state) == MembersKnown(0, COPIES_DEFAULT, [])
    known = MembersKnown(7, 2, [record(1)])
    kept = PeerRecords(ME.node_id, state, AddressBook([], lambda node, addresses: None), NameRegistry())
    kept.on_members(MembersKnown(0, 3, []))  # from a node that knows nothing yet
    kept.on_members(known)
    for address in (signed(ME), b"nonsense", signed(OTHER)):
        kept.on_address_record(address)
    await advance_until(lambda: bool(state.get("members") and state.address_records()))
    assert load_members(state) == known
    assert state.address_records() == [signed(OTHER)]
