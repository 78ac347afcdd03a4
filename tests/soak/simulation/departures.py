"""The last phase of the simulation: a node is drained and removed while slow uploads run.

Half of the files go into a folder with one copy. The node that takes the uploads may be cut off meanwhile, so that it
hears of the removal late. Every acknowledged file must then be readable without the removed node.
"""

import asyncio
from collections import Counter
from contextlib import suppress
from random import Random

from dfs_core.encoding.commands import SetCopies, SetMember
from dfs_core.errors import DfsError, Refused
from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.model.ids import VersionId
from dfs_core.replication.files.writer import BytesSource, WriteRequest
from tests.soak.simulation.clients import read_range
from tests.soak.simulation.cluster import SimCluster, SimNode

UPLOADERS = 3
WITHIN_S = 120.0


class SlowSource(BytesSource):
    def __init__(self, data: bytes, pause_s: float) -> None:
        super().__init__(data)
        self._pause_s = pause_s

    async def read_into(self, buffer: memoryview) -> int:
        await asyncio.sleep(self._pause_s)
        return await super().read_into(buffer)


class Departure:
    """Removes one node from a healthy cluster, if it has two that store chunks."""

    def __init__(self, cluster: SimCluster, random: Random) -> None:
        self._cluster, self._random = cluster, random
        self._acknowledged: dict[str, bytes] = {}
        self._is_over = False
        self.stats = Counter[str]()

    async def run(self) -> None:
        cluster, via = self._cluster, self._random.choice(self._cluster.full_nodes)
        full = via.ready.full
        storing = {member.node for member in full.catalog.layout().without_intermittent.storing()}
        others = [node for node in cluster.nodes if node.node_id in storing and node is not via]
        if len(storing) < 2:
            return
        leaving = self._random.choice(others)
        uploader = self._random.choice([node for node in cluster.full_nodes if node is not leaving])
        await cluster.ask(via, full.consensus.propose(SetCopies(self._random.randbytes(16), "single", 1)))
        async with asyncio.TaskGroup() as group:
            for number in range(UPLOADERS):
                group.create_task(self._upload(uploader, number), name=f"slow uploader {number}")
            await asyncio.sleep(self._random.uniform(0.0, 2.0))
            if uploader is not via and len(cluster.full_nodes) > 3 and self._random.random() < 0.5:
                rest = [node.node_id for node in cluster.nodes if node is not uploader]
                cluster.network.part([uploader.node_id], rest)
                cluster.loop.call_later(self._random.uniform(1.0, 6.0), cluster.network.heal)
            await self._remove(leaving, via, force_one_copy=len(storing) == 2)
            cluster.network.heal()
            self._is_over = True
        for key, content in self._acknowledged.items():
            await self._check(uploader, key, content)

    async def _upload(self, node: SimNode, number: int) -> None:
        """Store files until the node is gone. Uploader 0 is fast, so that some commits race with the removal."""
        writer = node.ready.full.writer
        while not self._is_over:
            key = f"{self._random.choice(('single', 'usual'))}/{self._random.randbytes(4).hex()}"
            content = self._random.randbytes(self._random.randint(5000, (1 + 2 * number) * CHUNK_BYTES_MIN))
            request = WriteRequest(key, VersionId(self._random.randbytes(VersionId.size)), len(content), 0, 0o644)
            source = SlowSource(content, self._random.uniform(0.05, 0.2 + number))
            try:
                await self._cluster.ask(node, writer.store(request, source, lambda *_: None))
            except DfsError:
                self.stats["failed_in_departure"] += 1
            else:
                self._acknowledged[key] = content
                self.stats["stored_in_departure"] += 1

    async def _remove(self, node: SimNode, via: SimNode, *, force_one_copy: bool) -> None:
        """Follow the manual: `remove` at once or after `drain`, and drain if it refuses."""
        cluster, full = self._cluster, via.ready.full
        drain = SetMember(self._random.randbytes(16), node.node_id.digest, state="draining")
        drains = force_one_copy or self._random.random() < 0.6
        deadline = cluster.loop.time() + WITHIN_S
        while True:
            try:
                if drains:
                    await cluster.ask(via, full.consensus.propose(drain))
                await cluster.ask(via, full.removal.prepare(node.node_id, False))
                break
            except DfsError as error:
                if isinstance(error, Refused) and error.reason == "one_copy":  # nothing would be lost
                    break
                assert cluster.loop.time() < deadline, f"node {node.number} cannot be removed: {error}"
            drains = True
            await asyncio.sleep(0.3)
        while (member := full.catalog.layout().member(node.node_id)) and member.listed:
            assert cluster.loop.time() < deadline, f"the removal of node {node.number} is not committed"
            with suppress(DfsError):
                await cluster.ask(via, full.admission.remove(node.node_id))
        await cluster.kill(node, silently=self._random.random() < 0.5)
        cluster.nodes.remove(node)
        self.stats["departed"] += 1

    async def _check(self, node: SimNode, key: str, content: bytes) -> None:
        full, deadline = node.ready.full, self._cluster.loop.time() + WITHIN_S
        while True:  # the links of a node that was cut off take a moment
            try:
                opened = await self._cluster.ask(node, full.lookup.find(key))
                assert await self._cluster.ask(node, read_range(full, opened)) == content, key
                return
            except DfsError as error:
                assert self._cluster.loop.time() < deadline, f"{key} was acknowledged, but is unreadable: {error}"
            await asyncio.sleep(2.0)
