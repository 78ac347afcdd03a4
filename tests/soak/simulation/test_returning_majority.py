"""The last report before an outage says nothing about the nodes that are still missing after it."""

import asyncio

import pytest

from tests.soak.simulation.scenarios import run_scenario


@pytest.mark.parametrize("outage_s", [2, 15])
def test_no_node_shows_healthy_when_the_leader_returns_and_another_is_still_dead(tmp_path, outage_s):
    async def work(cluster):
        await cluster.ask(cluster.nodes[0], cluster.nodes[0].ready.store("key", bytes(range(256)) * 1000))
        await cluster.until(lambda: all(each.ready.health.state == "HEALTHY" for each in cluster.nodes), "healthy", 60)
        dead, survivor, leader = sorted(cluster.nodes, key=lambda each: each.ready.context.consensus.leads)
        await cluster.kill(leader, silently=False)
        await cluster.kill(dead, silently=False)
        await asyncio.sleep(outage_s)
        await cluster.start(leader)
        for _ in range(500):
            assert "HEALTHY" not in (survivor.ready.health.state, leader.ready.health.state)
            await asyncio.sleep(0.02)
        assert survivor.ready.context.consensus.leader is not None

    run_scenario(5, tmp_path, work)
