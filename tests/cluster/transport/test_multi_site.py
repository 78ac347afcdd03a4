"""Clusters that span several sites: routers that block incoming connections, and slow links that should carry data only
once.
"""

from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random

import pytest

from dfs_core.encoding.control_messages import FileStored
from dfs_core.errors import NoMajority, OutcomeUnknown
from dfs_core.model.ids import VersionId
from dfs_core.model.members.round_trips import FAR_S
from dfs_core.replication.files.batch_writer import NewFile, write_batch
from dfs_core.replication.files.writer import WriteRequest
from dfs_core.replication.log import leader_transfer
from dfs_core.replication.log.follower_relay import EntryForwarder
from dfs_core.transport import mesh
from tests.soak.simulation.cluster import SimCluster, SimNode
from tests.soak.simulation.scenarios import run_scenario

Scenario = Callable[[SimCluster, SimNode, SimNode, SimNode], Awaitable[None]]


def run_with_blocked_sites(folder: Path, scenario: Scenario) -> None:
    """Run `scenario` on three nodes: rented, home (the leader) and friend. Home and friend cannot connect directly."""

    async def work(cluster: SimCluster) -> None:
        rented, home, friend = cluster.nodes
        leader = next(node for node in cluster.nodes if node.ready.full.consensus.leads)
        if leader is not home:
            await cluster.ask(leader, transfer_leadership(leader, home))
            await cluster.until(lambda: leads(home), "home leads", 10.0)
        for one, other in ((home, friend), (friend, home)):
            cluster.network.cut(one.node_id, other.node_id)
        cluster.network.break_links(home.node_id, friend.node_id)
        await scenario(cluster, rented, home, friend)

    run_scenario(2, folder, work)


async def transfer_leadership(leader: SimNode, to: SimNode) -> None:
    leader.ready.full.consensus.transfer_leadership(to.node_id)


def leads(node: SimNode) -> bool:
    return node.ready.full.consensus.leads


def via(node: SimNode, other: SimNode) -> object:
    return node.ready.context.peers.status(other.node_id).via


async def store_from_both(cluster: SimCluster, rented: SimNode, home: SimNode, friend: SimNode) -> None:
    await cluster.until(lambda: via(friend, home) == rented.node_id, "friend reaches home through rented", 20.0)
    assert leads(home)
    for number, node in enumerate((friend, home)):
        await cluster.ask(node, node.ready.store(f"key {number}", b"tea" * 50_000))
    assert await cluster.ask(home, home.ready.retrieve("key 0")) == b"tea" * 50_000
    cluster.network.heal()
    await cluster.until(lambda: via(home, friend) is via(friend, home) is None, "direct", 2 * mesh.DIRECT_RETRY_S)
    await cluster.ask(friend, friend.ready.store("key 2", b"tea"))


def test_a_site_that_the_leader_cannot_reach_uses_a_relay_until_a_direct_link_works(tmp_path):
    run_with_blocked_sites(tmp_path, store_from_both)


@pytest.mark.ablation
def test_without_relays_a_site_that_the_leader_cannot_reach_stores_nothing(tmp_path, monkeypatch):
    monkeypatch.setattr(leader_transfer, "BETTER_FOR_S", 600.0)  # otherwise the upload waits for a better leader
    monkeypatch.setattr(mesh, "is_direct", lambda link: False)

    async def scenario(cluster: SimCluster, rented: SimNode, home: SimNode, friend: SimNode) -> None:
        await cluster.until(lambda: not leads(home) or friend.ready.full.consensus.leader is None, "cut off", 20.0)
        assert leads(home)
        with pytest.raises((NoMajority, OutcomeUnknown)):
            await cluster.ask(friend, friend.ready.store("key", b"tea"))

    run_with_blocked_sites(tmp_path, scenario)


@pytest.fixture
def fast_leader_transfer(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a leader transfer leadership to a better connected node after only a few seconds."""
    monkeypatch.setattr(leader_transfer, "BETTER_FOR_S", 4.0)


@pytest.mark.usefixtures("fast_leader_transfer")
def test_leadership_moves_to_the_node_that_reaches_all_others(tmp_path):
    async def scenario(cluster: SimCluster, rented: SimNode, home: SimNode, friend: SimNode) -> None:
        await cluster.until(lambda: leads(rented), "rented leads", 4 * leader_transfer.BETTER_FOR_S)

    run_with_blocked_sites(tmp_path, scenario)


@pytest.mark.usefixtures("fast_leader_transfer")
@pytest.mark.ablation
def test_without_leadership_transfer_a_leader_that_needs_a_relay_stays(tmp_path, monkeypatch):
    monkeypatch.setattr(leader_transfer.LeaderTransfer, "check", lambda self: None)

    async def scenario(cluster: SimCluster, rented: SimNode, home: SimNode, friend: SimNode) -> None:
        await home.clock.sleep(4 * leader_transfer.BETTER_FOR_S)
        assert leads(home)

    run_with_blocked_sites(tmp_path, scenario)


def run_with_distant_sites(
    folder: Path, *, witness: bool, scenario: Callable[[SimCluster, SimNode], Awaitable[None]]
) -> None:
    """Run `scenario` on three members with high latency between them, one of which may be a witness.

    The scenario is called with the cluster and its leader.
    """

    async def work(cluster: SimCluster) -> None:
        for one in cluster.nodes:
            for other in cluster.nodes:
                cluster.network.slow_down(one.node_id, other.node_id, 0.02)
        leader = next(node for node in cluster.full_nodes if leads(node))
        peers = leader.ready.context.peers
        others = [node.node_id for node in cluster.nodes if node is not leader]
        await cluster.until(
            lambda: all(peers.distance_s(node_id) > FAR_S for node_id in others), "latencies are known", 60.0
        )
        await scenario(cluster, leader)

    run_scenario(3, folder, work, nodes=3 - witness, witness=witness, copies=2)


async def times_sent(cluster: SimCluster, leader: SimNode) -> float:
    """Store a batch of small files, and return the bytes that the leader sent as a multiple of their size."""
    links = [leader.ready.context.peers.link(node.node_id) for node in cluster.nodes if node is not leader]
    before = sum(link.wire.sent_bytes for link in links if link)
    contents = [memoryview(bytearray(Random(number).randbytes(3000))) for number in range(40)]
    ids = [VersionId(cluster.random.randbytes(VersionId.size)) for _ in contents]
    requests = [WriteRequest(str(each), each, len(data), 1, 0o644) for each, data in zip(ids, contents, strict=True)]
    files = [NewFile(*each, lambda *_: None) for each in zip(requests, contents, strict=True)]
    stored = await cluster.ask(leader, write_batch(leader.ready.full.writer, files))
    assert all(isinstance(each, FileStored) for each in stored)
    consensus = leader.ready.full.consensus
    newest = consensus.last_index
    await cluster.until(lambda: all(each.match_index >= newest for each in consensus.followers()), "all have them", 9.0)
    return (sum(link.wire.sent_bytes for link in links if link) - before) / sum(map(len, contents))


@pytest.mark.parametrize("witness", [False, True])
def test_small_files_leave_the_leader_once_for_all_distant_members(tmp_path, witness):
    async def scenario(cluster: SimCluster, leader: SimNode) -> None:
        assert await times_sent(cluster, leader) < 1.5
        one, other = (node.node_id for node in cluster.nodes if node is not leader)
        cluster.network.part([one], [other])
        assert await times_sent(cluster, leader) > 1.9, "the leader resends what could not be forwarded"

    run_with_distant_sites(tmp_path, witness=witness, scenario=scenario)


@pytest.mark.ablation
def test_without_forwarding_small_files_leave_the_leader_once_for_each_distant_member(tmp_path, monkeypatch):
    monkeypatch.setattr(EntryForwarder, "chain", lambda self, nodes, voters: ())

    async def scenario(cluster: SimCluster, leader: SimNode) -> None:
        assert await times_sent(cluster, leader) > 1.9

    run_with_distant_sites(tmp_path, witness=False, scenario=scenario)
