"""Imitate busy machines: every node is paused again and again, but never for long enough to lose its links."""

import asyncio
from contextlib import suppress
from random import Random

from tests.soak.thrash.nodes import ThrashCluster, ThrashNode

RUNS_S = (0.5, 3.0)
PAUSES_S = (0.2, 4.0)


async def overload(cluster: ThrashCluster, seed: int, for_s: float) -> int:
    """Pause the nodes independently of each other for `for_s`, and return the number of pauses."""
    pauses = 0

    async def keep_busy(node: ThrashNode) -> None:
        nonlocal pauses
        random = Random(f"overload {node.name} {seed}")
        while True:
            await asyncio.sleep(random.uniform(*RUNS_S))
            cluster.pause(node)
            pauses += 1
            try:
                await asyncio.sleep(random.uniform(*PAUSES_S))
            finally:
                cluster.resume(node)

    with suppress(TimeoutError):
        async with asyncio.timeout(for_s), asyncio.TaskGroup() as group:
            for node in cluster.nodes:
                group.create_task(keep_busy(node))
    return pauses
