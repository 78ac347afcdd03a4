"""An idle node does little, also among many. Counted in virtual time; the benchmarks measure the CPU time."""

import asyncio
from collections import Counter

import pytest

from dfs_core.server.members.report_deltas import ReportSender
from dfs_core.util.changes import Watch
from tests.soak.simulation.cluster import SimCluster
from tests.soak.simulation.scenarios import run_scenario
from tests.support.memory_network import Pipe

MINUTES = 2
COUNTED_S = 20


def counting(monkeypatch, **places) -> Counter:
    """Count the calls of functions from now on. `places` maps a name to the function's owner and attribute."""
    counts = Counter()

    def counted(function, name):
        def call(*arguments, **options):
            counts[name] += 1
            return function(*arguments, **options)

        return call

    for name, (owner, attribute) in places.items():
        monkeypatch.setattr(owner, attribute, counted(getattr(owner, attribute), name))
    return counts


@pytest.mark.parametrize("others", [{}, {"vaults": 1, "witness": True}], ids=str)
def test_an_idle_node_runs_few_checks_and_hardly_reads_its_catalog(tmp_path, monkeypatch, others):
    async def work(cluster: SimCluster) -> None:
        first = cluster.nodes[0]
        await cluster.ask(first, first.ready.store("key", bytes(range(256)) * 1000))
        await asyncio.sleep(400)  # the first snapshots are taken
        counts = counting(monkeypatch, checks=(Watch, "wait"), threads=(asyncio, "to_thread"))
        await asyncio.sleep(60 * MINUTES)
        per_node_and_second = {name: count / (60 * MINUTES * len(cluster.nodes)) for name, count in counts.items()}
        assert per_node_and_second["checks"] < 0.9, "of about twenty checks, even the leader polls none"
        assert per_node_and_second["threads"] < 0.6

    run_scenario(5, tmp_path, work, **others)


@pytest.mark.timeout(600)  # fifty nodes take a minute on an idle core
@pytest.mark.parametrize("nodes", [3, 50])
def test_an_idle_link_carries_a_packet_in_two_seconds_and_reports_do_not_grow_with_the_cluster(
    tmp_path, monkeypatch, nodes
):
    async def work(cluster: SimCluster) -> None:
        await asyncio.sleep(30)
        counts = counting(monkeypatch, packets=(Pipe, "write"), reports=(ReportSender, "send"))
        await asyncio.sleep(COUNTED_S)
        assert counts["packets"] / COUNTED_S / nodes < 6.5 + 0.55 * (nodes - 3)
        assert counts["reports"] / COUNTED_S / nodes < 4
        assert all(len(node.ready.context.peers.alive()) == nodes - 1 for node in cluster.nodes)

    run_scenario(5, tmp_path, work, nodes=nodes)


def test_a_silent_member_does_not_keep_the_checks_of_all_nodes_awake(tmp_path, monkeypatch):
    async def work(cluster: SimCluster) -> None:
        await cluster.stop(cluster.nodes[-1])
        await asyncio.sleep(60)
        counts = counting(monkeypatch, checks=(Watch, "wait"))
        await asyncio.sleep(COUNTED_S)
        assert counts["checks"] / COUNTED_S / 11 < 10, "only the leader runs its twenty checks every second"

    run_scenario(5, tmp_path, work, nodes=12)
