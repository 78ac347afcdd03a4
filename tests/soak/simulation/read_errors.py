"""Passing read errors on a node with real chunk files and packs, some of which hold last copies.

The simulated chunk store would not show what the real one does with such an error, so the node gets the real one.
"""

import asyncio
from contextlib import ExitStack, suppress
from random import Random

from dfs_core.errors import DfsError
from dfs_core.limits import KIB, MIB
from dfs_core.model.ids import Address
from dfs_core.store.disks.disk_list import store_directories
from tests.soak.simulation.cluster import SimCluster, SimNode
from tests.support.damaged_files import failing_reads


async def pass_read_errors(cluster: SimCluster, random: Random) -> None:
    """Let the reads of one node of a healed cluster fail for a while. The caller checks that it heals again."""
    sick = random.choice([node for node in cluster.nodes if node.stored] or cluster.nodes)
    addresses = sorted(sick.stored)
    await cluster.use_real_disks(sick, several=random.random() < 0.5, packed_bytes=random.choice((32 * KIB, MIB)))
    await asyncio.sleep(random.uniform(0, 2))  # chunks may still be moving to the new disks
    cluster.loop.note(f"read errors {sick.number}")
    with ExitStack() as errors:
        for directory in store_directories(sick.data_dir):
            errors.enter_context(failing_reads(directory, after=random.choice((0, 0, 4 * KIB))))
        _lose_other_copies(cluster, sick, addresses[::3])
        for _ in range(3):
            await random.choice((_scrub, _scrub, _compact, _restart))(cluster, sick)
            await asyncio.sleep(random.uniform(0, 2))


def _lose_other_copies(cluster: SimCluster, sick: SimNode, addresses: list[Address]) -> None:
    for node in cluster.nodes:
        if node is not sick:
            for address in sorted(node.stored.keys() & addresses):
                del node.store.chunks[address]
            node.ready.chunk_service.inventory.refresh(address.partition for address in addresses)


async def _scrub(cluster: SimCluster, node: SimNode) -> None:
    await cluster.ask(node, node.ready.chunk_service.scrub.start_now())


async def _compact(cluster: SimCluster, node: SimNode) -> None:
    with suppress(DfsError):
        await cluster.ask(node, node.ready.chunk_service.store.reclaim())


async def _restart(cluster: SimCluster, node: SimNode) -> None:
    await cluster.stop(node)
    await cluster.start(node)
