"""Helpers for tests that run a scripted scenario on a simulated cluster."""

from pathlib import Path
from typing import Any

from tests.soak.simulation.cluster import SimCluster, SimNode, run_simulated


def run_scenario(seed: int, folder: Path, scenario, **options: Any):
    """Create a simulated cluster, run `scenario` on it and return the result. `options` are passed to `SimCluster`.

    Raises AssertionError if a node fails unexpectedly.
    """

    async def work():
        cluster = SimCluster(seed, folder, **options)
        await cluster.found()
        try:
            result = await scenario(cluster)
            cluster.check_failures()
            return result
        finally:
            await cluster.close()

    return run_simulated(seed, work)[0]


async def store(cluster: SimCluster, node: SimNode, first: int, count: int) -> None:
    """Store `count` keys through `node`, numbered from `first`. Each contains its number."""
    for number in range(first, first + count):
        await cluster.ask(node, node.ready.store(f"key {number}", b"%d" % number))
