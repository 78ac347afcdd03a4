"""Members that are marked out or removed, and nodes that cannot reach each other."""

import pytest

from dfs_core.model.ids import NodeId
from tests.cluster.replication.workers.test_repair import all_are, run_with_files
from tests.soak.simulation.cluster import SimCluster
from tests.soak.simulation.scenarios import run_scenario

OUT_S = 12.0


def test_a_lost_node_is_marked_out_loses_its_vote_and_returns(tmp_path):
    async def work(cluster: SimCluster) -> None:
        joined = {node.node_id: "joined" for node in cluster.nodes}

        def all_have_read(states: dict[NodeId, str]) -> bool:
            layouts = [node.ready.full.catalog.layout() for node in cluster.nodes if node.running]
            return all({member.node: member.state for member in layout.members} == states for layout in layouts)

        await cluster.until(lambda: all_have_read(joined), "every node knows that all have joined", 10.0)
        lost = next(node for node in cluster.nodes if node.node_id in node.ready.voters)
        other = next(node for node in cluster.nodes if node is not lost)
        await cluster.kill(lost, silently=True)
        await other.clock.sleep(OUT_S - 3.0)
        assert all_have_read(joined)
        await cluster.until(lambda: all_have_read(joined | {lost.node_id: "out"}), "it is marked out", 8.0)
        voters = joined.keys() - {lost.node_id}
        await cluster.until(lambda: set(other.ready.voters) == voters, "the learner votes in its place", 20.0)
        await cluster.start(lost)
        await cluster.until(lambda: all_have_read(joined), "it is joined again", 15.0)

    run_scenario(1, tmp_path, work, nodes=4, settings={"out_ms": int(OUT_S * 1000)})


@pytest.mark.parametrize(("via", "slow_s"), [("the leader", 0.03), ("the other", 0.0)])
def test_the_leader_of_two_voters_may_be_removed(tmp_path, via, slow_s):
    """Regression test for seed 1890: the removed leader's links closed while it still voted, blocking the other
    node.
    """

    async def work(cluster: SimCluster) -> None:
        await cluster.until(lambda: all_are(cluster, "DEGRADED"), "two of three copies are there", 60.0)
        leads = next(node for node in cluster.nodes if node.ready.full.consensus.leads)
        stays = next(node for node in cluster.nodes if node is not leads)
        cluster.network.set_weather(delay_s=(slow_s, slow_s))
        node = leads if via == "the leader" else stays
        await cluster.ask(node, node.ready.full.admission.remove(leads.node_id))
        await cluster.kill(leads, silently=False)
        await cluster.until(lambda: stays.ready.full.consensus.leads, "the remaining node leads", 30.0)
        await cluster.ask(stays, stays.ready.store("afterwards", b"kept"))

    run_with_files(tmp_path, work, nodes=2)


def test_the_only_node_that_is_always_on_may_be_removed(tmp_path):
    """The other nodes are intermittent, so they become voters only through the removal."""

    async def work(cluster: SimCluster) -> None:
        desktop, laptop, _ = cluster.nodes
        await cluster.until(lambda: cluster.nodes[2].ready.full.consensus.applied_index > 0, "all follow", 30.0)
        await cluster.ask(laptop, laptop.ready.full.removal.check(desktop.node_id, True))
        await cluster.ask(laptop, laptop.ready.full.admission.remove(desktop.node_id))
        await cluster.kill(desktop, silently=False)
        await cluster.ask(laptop, laptop.ready.store("afterwards", b"kept"))

    run_scenario(5, tmp_path, work, nodes=1, intermittent=2)


def test_a_one_way_link_failure_is_reported_with_its_direction(tmp_path):
    async def work(cluster: SimCluster) -> None:
        one, two, three = cluster.nodes
        names = [str(node.node_id)[:12] for node in cluster.nodes]

        async def gaps() -> list[str]:
            return (await cluster.ask(three, three.ready.status())).gaps

        async def until_gaps(*wanted: str) -> None:
            deadline = cluster.loop.time() + 40.0
            while await gaps() != sorted(wanted):
                assert cluster.loop.time() < deadline, f"{await gaps()}, not {wanted}"
                await three.clock.sleep(0.2)

        await until_gaps()
        cluster.network.cut(one.node_id, two.node_id)
        await until_gaps(f"{names[1]} receives nothing from {names[0]}, though the other direction works")
        first, second = sorted(names[:2])
        await until_gaps(f"{first} and {second} cannot reach each other, though both are up")
        cluster.network.heal()
        await until_gaps()

    run_scenario(1, tmp_path, work)
