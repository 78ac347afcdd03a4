"""Requests wait for a slow cluster, and not for one that cannot answer. All times are virtual."""

import asyncio
from random import Random

import pytest

from dfs_core.errors import NoMajority, OutcomeUnknown
from dfs_core.limits import COMMIT_TIMEOUT_S, SLOW_WAIT_S_MAX
from tests.soak.simulation.cluster import SimCluster, SimNode
from tests.soak.simulation.scenarios import run_scenario, store
from tests.soak.simulation.slow_disks import SlowDisks, slow_logs

AT_ONCE_S = 0.3


async def is_current(cluster: SimCluster, node: SimNode, within_s: float) -> bool:
    async with asyncio.timeout(within_s):
        return await cluster.ask(node, node.ready.full.consensus.catch_up())


@pytest.mark.parametrize("options", [{"nodes": 1}, {"nodes": 3}, {"nodes": 2, "witness": True}], ids=str)
def test_no_request_fails_on_slow_disks_when_the_leader_dies(tmp_path, options):
    async def scenario(cluster: SimCluster) -> None:
        await SlowDisks(cluster, Random(1)).check_failover(flush_s=(4.0,))

    run_scenario(1, tmp_path, scenario, **options)


def test_a_leader_that_was_elected_on_slow_disks_is_replaced_as_quickly_as_any(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        await SlowDisks(cluster, Random(1)).check_failover(flush_s=(4.0,))
        (leader,) = (node for node in cluster.nodes if node.ready.full.consensus.leads)
        await cluster.kill(leader, silently=True)
        assert await is_current(cluster, next(node for node in cluster.nodes if node.running), 3.0)

    run_scenario(1, tmp_path, scenario)


@pytest.mark.parametrize("silently", [False, True])
def test_a_node_that_knows_that_it_has_no_majority_answers_at_once(tmp_path, silently):
    async def scenario(cluster: SimCluster) -> None:
        *others, last = cluster.nodes
        for node in others:
            await cluster.kill(node, silently=silently)
        if silently:
            reading = asyncio.create_task(is_current(cluster, last, COMMIT_TIMEOUT_S))
            writing = asyncio.create_task(store(cluster, last, 0, 1))
            await asyncio.sleep(5.0)
            assert not reading.done(), "the others may only be busy"
            with pytest.raises((NoMajority, OutcomeUnknown)):
                await asyncio.wait_for(writing, 5.0)
            assert not await reading
        assert not await is_current(cluster, last, AT_ONCE_S)

    run_scenario(1, tmp_path, scenario)


def test_only_the_first_read_waits_for_a_log_that_is_stuck(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        first, _, stuck = cluster.nodes
        assert await is_current(cluster, stuck, AT_ONCE_S)
        with slow_logs(lambda number: SLOW_WAIT_S_MAX + 3 if number == stuck.number else 0):
            await store(cluster, first, 0, 1)
            assert not await is_current(cluster, stuck, SLOW_WAIT_S_MAX + AT_ONCE_S)
            assert not await is_current(cluster, stuck, AT_ONCE_S)
        await asyncio.sleep(5.0)
        with slow_logs(lambda number: 2 if number == stuck.number else 0):
            await store(cluster, first, 1, 1)
            assert await is_current(cluster, stuck, SLOW_WAIT_S_MAX)

    run_scenario(1, tmp_path, scenario)
