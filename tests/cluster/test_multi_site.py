"""Machines in several homes: routers that let nobody in, and slow lines that should carry everything once."""

from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random

import pytest

from dfs_core.encoding.control_messages import FileStored
from dfs_core.errors import NoMajority, OutcomeUnknown
from dfs_core.model.ids import VersionId
from dfs_core.model.round_trips import FAR_S
from dfs_core.replication.files.batch_writer import NewFile, write_batch
from dfs_core.replication.files.writer import UploadRequest
from dfs_core.replication.log import leader_transfer
from dfs_core.replication.log.forwarding import EntryForwarder
from dfs_core.transport import mesh
from tests.simulation.cluster import SimCluster, SimNode
from tests.simulation.scenarios import play

Story = Callable[[SimCluster, SimNode, SimNode, SimNode], Awaitable[None]]


def homes(folder: Path, story: Story) -> None:
    """Play a story of three nodes: rented, home (which leads) and friend."""

    async def work(cluster: SimCluster) -> None:
        rented, home, friend = cluster.nodes
        leader = next(place for place in cluster.nodes if place.ready.full.consensus.leads)
        if leader is not home:
            await cluster.ask(leader, hand_over(leader, home))
            await cluster.until(lambda: leads(home), "home leads", 10.0)
        for one, other in ((home, friend), (friend, home)):
            cluster.network.cut(one.node_id, other.node_id)
        cluster.network.break_links(home.node_id, friend.node_id)
        await story(cluster, rented, home, friend)

    play(2, folder, work)


async def hand_over(leader: SimNode, to: SimNode) -> None:
    leader.ready.full.consensus.transfer_leadership(to.node_id)


def leads(place: SimNode) -> bool:
    return place.ready.full.consensus.leads


def via(place: SimNode, other: SimNode) -> object:
    return place.ready.context.peers.status(other.node_id).via


async def store_from_both(cluster: SimCluster, rented: SimNode, home: SimNode, friend: SimNode) -> None:
    await cluster.until(lambda: via(friend, home) == rented.node_id, "friend reaches home through rented", 20.0)
    assert leads(home)
    for number, place in enumerate((friend, home)):
        await cluster.ask(place, place.ready.store(f"key {number}", b"tea" * 50_000))
    assert await cluster.ask(home, home.ready.retrieve("key 0")) == b"tea" * 50_000
    cluster.network.heal()
    await cluster.until(lambda: via(home, friend) is via(friend, home) is None, "direct", 2 * mesh.DIRECT_RETRY_S)
    await cluster.ask(friend, friend.ready.store("key 2", b"tea"))


def test_a_home_that_the_leader_cannot_reach_stores_through_a_relay_until_the_direct_way_works(tmp_path):
    homes(tmp_path, store_from_both)


def test_without_relays_a_home_that_the_leader_cannot_reach_stores_nothing(tmp_path, monkeypatch):
    monkeypatch.setattr(mesh, "supports_relay", lambda link: False)

    async def story(cluster: SimCluster, rented: SimNode, home: SimNode, friend: SimNode) -> None:
        await cluster.until(lambda: not leads(home) or friend.ready.full.consensus.leader is None, "cut off", 20.0)
        assert leads(home)
        with pytest.raises((NoMajority, OutcomeUnknown)):
            await cluster.ask(friend, friend.ready.store("key", b"tea"))

    homes(tmp_path, story)


@pytest.fixture
def soon_better(monkeypatch: pytest.MonkeyPatch) -> None:
    """A leader is replaced by a better one after a few seconds."""
    monkeypatch.setattr(leader_transfer, "BETTER_FOR_S", 4.0)


@pytest.mark.usefixtures("soon_better")
def test_the_node_that_reaches_all_leads_after_a_while(tmp_path):
    async def story(cluster: SimCluster, rented: SimNode, home: SimNode, friend: SimNode) -> None:
        await cluster.until(lambda: leads(rented), "rented leads", 4 * leader_transfer.BETTER_FOR_S)

    homes(tmp_path, story)


@pytest.mark.usefixtures("soon_better")
def test_without_the_choice_of_a_leader_it_stays_where_a_relay_is_needed(tmp_path, monkeypatch):
    monkeypatch.setattr(leader_transfer.LeaderTransfer, "check", lambda self: None)

    async def story(cluster: SimCluster, rented: SimNode, home: SimNode, friend: SimNode) -> None:
        await home.clock.sleep(4 * leader_transfer.BETTER_FOR_S)
        assert leads(home)

    homes(tmp_path, story)


def far_apart(folder: Path, *, witness: bool, story: Callable[[SimCluster, SimNode], Awaitable[None]]) -> None:
    """Play a story of three members in three homes, one of which may be a witness, and the leader."""

    async def work(cluster: SimCluster) -> None:
        for one in cluster.nodes:
            for other in cluster.nodes:
                cluster.network.slow_down(one.node_id, other.node_id, 0.02)
        leader = next(place for place in cluster.full_nodes if leads(place))
        peers = leader.ready.context.peers
        others = [place.node_id for place in cluster.nodes if place is not leader]
        await cluster.until(lambda: all(peers.distance_s(node) > FAR_S for node in others), "distances are known", 60.0)
        await story(cluster, leader)

    play(3, folder, work, nodes=3 - witness, witness=witness, copies=2)


async def times_sent(cluster: SimCluster, leader: SimNode) -> float:
    """How often the bytes of some new small files left the leader until all members had them."""
    links = [leader.ready.context.peers.link(place.node_id) for place in cluster.nodes if place is not leader]
    before = sum(link.wire.sent_bytes for link in links if link)
    contents = [memoryview(bytearray(Random(number).randbytes(3000))) for number in range(40)]
    ids = [VersionId(cluster.random.randbytes(VersionId.size)) for _ in contents]
    requests = [UploadRequest(str(each), each, len(data), 1, 0o644) for each, data in zip(ids, contents, strict=True)]
    files = [NewFile(*each, lambda *_: None) for each in zip(requests, contents, strict=True)]
    stored = await cluster.ask(leader, write_batch(leader.ready.full.writer, files))
    assert all(isinstance(each, FileStored) for each in stored)
    consensus = leader.ready.full.consensus
    newest = consensus.last_index
    await cluster.until(lambda: all(each.match_index >= newest for each in consensus.followers()), "all have them", 9.0)
    return (sum(link.wire.sent_bytes for link in links if link) - before) / sum(map(len, contents))


@pytest.mark.parametrize("witness", [False, True])
def test_small_files_leave_the_leader_once_for_all_far_members(tmp_path, witness):
    async def story(cluster: SimCluster, leader: SimNode) -> None:
        assert await times_sent(cluster, leader) < 1.5
        one, other = (place.node_id for place in cluster.nodes if place is not leader)
        cluster.network.part([one], [other])
        assert await times_sent(cluster, leader) > 1.9, "what got lost between the others comes from the leader"

    far_apart(tmp_path, witness=witness, story=story)


def test_without_passing_on_small_files_leave_the_leader_once_for_each_far_member(tmp_path, monkeypatch):
    monkeypatch.setattr(EntryForwarder, "chain", lambda self, nodes: ())

    async def story(cluster: SimCluster, leader: SimNode) -> None:
        assert await times_sent(cluster, leader) > 1.9

    far_apart(tmp_path, witness=False, story=story)
