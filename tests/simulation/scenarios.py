"""Stories about a whole cluster in virtual time."""

from pathlib import Path
from typing import Any

from tests.simulation.cluster import SimCluster, SimNode, run_simulated


def play(seed: int, folder: Path, story, **members: Any):
    """What `story` returns about a new cluster, of which no node may end by itself. `members`: see `SimCluster`."""

    async def work():
        cluster = SimCluster(seed, folder, **members)
        await cluster.found()
        try:
            result = await story(cluster)
            cluster.check_failures()
            return result
        finally:
            await cluster.close()

    return run_simulated(seed, work)[0]


async def store(cluster: SimCluster, place: SimNode, first: int, count: int) -> None:
    """Keys with their numbers as content."""
    for number in range(first, first + count):
        await cluster.ask(place, place.ready.store(f"key {number}", b"%d" % number))
