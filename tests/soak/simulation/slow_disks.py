"""Slow and stalling disks under the Raft log, and the progress that a cluster must make on them.

While a majority runs and is connected, the cluster elects a leader, accepts writes and answers with current data.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from random import Random
from unittest.mock import patch

from dfs_core.catalog.log import LogStore
from tests.soak.simulation.cluster import SimCluster, SimNode
from tests.soak.simulation.loop import OWNER

FLUSH_S = (0.0, 0.3, 1.0, 2.0)  # the usual time of one write to a node's log
STALL_S = 10.0  # longer than any timeout for a single request


@contextmanager
def slow_logs(delay_s: Callable[[int], float]) -> Iterator[None]:
    """Delay each write of votes or entries by `delay_s(number of the node)`."""
    to_thread = asyncio.to_thread

    async def delayed(work, /, *args, **named):
        method = getattr(work, "func", work)
        if getattr(method, "__func__", None) is LogStore.save:
            number, _ = OWNER.get()
            await asyncio.sleep(delay_s(number))
        return await to_thread(work, *args, **named)

    with patch.object(asyncio, "to_thread", delayed):
        yield


class SlowDisks:
    """Slows down the logs of one cluster."""

    def __init__(self, cluster: SimCluster, rng: Random) -> None:
        self._cluster = cluster
        self._random = rng
        self._flush_s: dict[int, float] = {}
        self._stalled_until: dict[int, float] = {}
        self.delayed_writes = 0

    def _delay_s(self, number: int) -> float:
        stall_s = self._stalled_until.get(number, 0.0) - self._cluster.loop.time()
        delay_s = max(stall_s, self._flush_s.get(number, 0.0) * self._random.uniform(0.8, 1.2))
        self.delayed_writes += delay_s > 0
        return delay_s

    async def inject(self, for_s: float) -> None:
        """Stall the disks of random nodes beside the other faults. All work again after `for_s`."""
        loop = self._cluster.loop
        end = loop.time() + for_s
        with slow_logs(self._delay_s):
            while loop.time() < end:
                if self._random.random() < 0.25:
                    node = self._random.choice(self._cluster.nodes)
                    self._stalled_until[node.number] = self._random.uniform(loop.time(), end)
                await asyncio.sleep(for_s / 4)

    async def check_failover(self, flush_s: tuple[float, ...] = FLUSH_S) -> None:
        """Check that no request fails when the leader of the healed cluster dies, with a disk of `flush_s` each."""
        cluster = self._cluster
        await cluster.until(self._has_leader, "a full node leads", 30.0)
        leader = next(node for node in cluster.full_nodes if node.ready.full.consensus.leads)
        is_needed = len(leader.ready.voters) < 3
        self._flush_s = {node.number: self._random.choice(flush_s) for node in cluster.nodes}
        with slow_logs(self._delay_s):
            await cluster.kill(leader, silently=self._random.random() < 0.5 and not is_needed)
            if is_needed:
                await cluster.start(leader)
                await cluster.until(self._is_connected, "the restarted leader is connected", 30.0)
            await self._check_progress()
        self._flush_s = {}
        if not is_needed:
            await cluster.start(leader)

    async def check_stall(self) -> None:
        """Check that no request fails while some or all disks of the healed cluster stall."""
        cluster = self._cluster
        for node in self._random.sample(cluster.nodes, self._random.randint(1, len(cluster.nodes))):
            self._stalled_until[node.number] = cluster.loop.time() + STALL_S
        with slow_logs(self._delay_s):
            await self._check_progress()

    def _has_leader(self) -> bool:
        return any(node.ready.full.consensus.leads for node in self._cluster.full_nodes)

    def _is_connected(self) -> bool:
        return all(node.ready.full.consensus.majority_alive() for node in self._cluster.full_nodes)

    async def _check_progress(self) -> None:
        """Write through one node, and read through all of them during and after the write, without any retry."""
        nodes = [node for node in self._cluster.full_nodes if node.running]
        writer = self._random.choice(nodes)
        key = f"on slow disks {self._random.random()}"
        await asyncio.gather(self._cluster.ask(writer, writer.ready.store(key, b"x")), *map(self._read, nodes))
        await asyncio.gather(*map(self._read, nodes))
        for node in nodes:
            assert node.ready.full.catalog.current(key), f"node {node.number} lacks an acknowledged file"

    async def _read(self, node: SimNode) -> None:
        is_current = await self._cluster.ask(node, node.ready.full.consensus.catch_up())
        assert is_current, f"a read on node {node.number} is stale, although a majority is connected"
