"""Failures of the chunk storage of running nodes, and the invariants that hold during one.

A node whose storage has failed is named, is never worse for the others than a node that is off, and deletes nothing.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from random import Random
from unittest.mock import patch

from dfs_core.errors import DfsError
from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.model.storage_state import FAILED, FULL, TICK_S, StorageWatch
from dfs_core.server.maintenance import storage_monitor
from tests.soak.simulation.cluster import STORAGE_FAILURES, SimCluster, SimNode

NAMED_WITHIN_S = 120.0
_SPEED = 20
_REAL_TICK = StorageWatch.tick


@contextmanager
def fast_storage_clock() -> Iterator[None]:
    """Let the rules for storage run faster than time, so that nodes fail and return within a few seconds."""
    tick = StorageWatch.tick
    with (
        patch.object(storage_monitor, "TICK_S", 2 * TICK_S / _SPEED),
        patch.object(StorageWatch, "tick", lambda watch, elapsed_s, **named: tick(watch, _SPEED * elapsed_s, **named)),
    ):
        yield


@contextmanager
def real_storage_clock() -> Iterator[None]:
    """Suspend `fast_storage_clock`."""
    with patch.object(storage_monitor, "TICK_S", TICK_S), patch.object(StorageWatch, "tick", _REAL_TICK):
        yield


class StorageFailures:
    """Breaks the chunk stores of one cluster. Each method does so in only some of the runs."""

    def __init__(self, cluster: SimCluster, rng: Random) -> None:
        self._cluster, self._random = cluster, rng
        self.count = 0

    async def inject(self, for_s: float) -> None:
        """Break and repair the stores of random nodes, possibly of all at once. All work again after `for_s`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(for_s):
                while self._random.random() < 0.6:
                    await asyncio.sleep(self._random.uniform(0, for_s / 4))
                    store = self._random.choice(self._cluster.nodes).store
                    store.failure = "" if store.failure else self._random.choice(STORAGE_FAILURES)
                    self.count += bool(store.failure)
                await asyncio.sleep(for_s)
        for node in self._cluster.nodes:
            node.store.failure = ""

    async def check_one(self) -> bool:
        """Break one store of the healed cluster, check the invariants, and repair it. Return whether this was done."""
        cluster = self._cluster
        sick, failure = self._random.choice(cluster.nodes), self._random.choice((*STORAGE_FAILURES, "emptied"))
        others, chunks = [node for node in cluster.nodes if node is not sick], sick.stored
        via = next((node for node in others if not node.is_vault), None)
        has_only_copy = any(all(address not in node.stored for node in others) for address in chunks)
        if self._random.random() < 0.6 or via is None or len(chunks) < 8 or has_only_copy:
            return False
        self.count += 1
        cluster.loop.note(f"storage {sick.number} {failure}")
        address, store = min(chunks), sick.ready.chunk_service.store
        if failure == "emptied":
            sick.store.chunks.clear()
            first_use = store.get(address)
        else:
            sick.store.failure = failure
            first_use = store.put(address, chunks[address])
        using = asyncio.ensure_future(cluster.ask(sick, first_use))
        state = FULL if failure == "full" else FAILED
        await self._until(sick, sick, state)
        if failure != "emptied":  # that store works again as soon as it is recounted
            for node in others:
                await self._until(node, sick, state)
            if state == FAILED:
                await self._check_is_like_offline(sick, via)
        sick.store.failure = ""
        with suppress(DfsError):
            await using
        await cluster.until(lambda: not any(node.ready.context.failed_nodes() for node in cluster.nodes), "back", 60)
        return True

    async def _until(self, observer: SimNode, sick: SimNode, state: str) -> None:
        await self._cluster.until(
            lambda: observer.ready.context.storage_of(sick.node_id).state == state,
            f"node {observer.number} knows that node {sick.number} is {state} ({sick.store.failure})",
            NAMED_WITHIN_S,
        )

    async def _check_is_like_offline(self, sick: SimNode, via: SimNode) -> None:
        cluster, full = self._cluster, via.ready.full
        layout, kept = full.catalog.layout(), set(sick.store.chunks)
        for node in cluster.nodes:
            health = node.ready.health
            assert any("has failed" in reason for reason in health.reasons), f"node {node.number}: {health}"
            is_out = node.ready.context.members.member(sick.node_id).state == "out"
            assert health.state != "HEALTHY" or is_out, f"node {node.number} counts on failed storage: {health}"
        if via.node_id in via.ready.voters:
            await cluster.until(lambda: full.consensus.leader not in (None, sick.node_id), "another node leads", 30)
        if sum(member.node != sick.node_id for member in layout.storing()) >= layout.durable_copies():
            content = self._random.randbytes(3 * CHUNK_BYTES_MIN)
            await cluster.ask(via, via.ready.store("beside failed storage", content))
            assert await cluster.ask(via, via.ready.retrieve("beside failed storage")) == content
        assert kept <= set(sick.store.chunks), "chunks were deleted from failed storage"
