"""The checks of an idle node sleep. Counted in virtual time; `bench.peers` measures the CPU time."""

import asyncio
from collections import Counter

import pytest

from dfs_core.util.changes import Watch
from tests.simulation.cluster import SimCluster
from tests.simulation.scenarios import run_scenario

MINUTES = 2


@pytest.mark.parametrize("others", [{}, {"vaults": 1, "witness": True}], ids=str)
def test_an_idle_node_runs_few_checks_and_hardly_reads_its_catalog(tmp_path, monkeypatch, others):
    counts = Counter()

    def counted(function, name):
        def call(*arguments, **options):
            counts[name] += 1
            return function(*arguments, **options)

        return call

    async def work(cluster: SimCluster) -> None:
        first = cluster.nodes[0]
        await cluster.ask(first, first.ready.store("key", bytes(range(256)) * 1000))
        await asyncio.sleep(400)  # the first snapshots are taken
        monkeypatch.setattr(Watch, "wait", counted(Watch.wait, "checks"))
        monkeypatch.setattr(asyncio, "to_thread", counted(asyncio.to_thread, "threads"))
        await asyncio.sleep(60 * MINUTES)
        per_node_and_second = {name: count / (60 * MINUTES * len(cluster.nodes)) for name, count in counts.items()}
        assert per_node_and_second["checks"] < 0.9, "of about twenty checks, even the leader polls none"
        assert per_node_and_second["threads"] < 0.6

    run_scenario(5, tmp_path, work, **others)
