"""A slow disk does not silence a node: its event loop neither uses the disk nor waits for a thread that does."""

import asyncio

import pytest

from dfs_core.local import LocalCluster
from tests.support.cli import draw_base_port
from tests.support.held_disk import HeldDisk

from .helpers import clients_of, content, eventually

SIZES = (10, 5000, 3_000_000)  # in the catalog, in a pack, and in a file of its own
SIGNS_OF_LIFE = 5


@pytest.mark.needs("linux", "gcc")
async def test_a_node_answers_its_peers_while_its_disk_calls_hang(tmp_path):
    disk = HeldDisk(tmp_path / "local/n1", tmp_path)
    cluster = LocalCluster(tmp_path / "local", environment=disk.environment)
    try:
        slow_node, _ = await cluster.up(2, base_port=draw_base_port())
        async with clients_of(cluster) as (slow, other):

            async def store_and_read(size: int) -> None:
                await slow.store(f"file-{size}", content(size, size))
                assert await slow.retrieve(f"file-{size}") == content(size, size)

            async def bytes_from_slow_node() -> int:
                return next(
                    peer.received_bytes for peer in (await other.status()).peers if peer.node == slow_node.node_id
                )

            with disk.watched():
                await asyncio.gather(*map(store_and_read, SIZES))
                await slow.take_snapshot()
                await slow.remove("file-10", purge=True)
                await slow.free("deleted")
                with disk.held():
                    requests = asyncio.gather(
                        slow.stat("file-5000"), slow.status(), *map(store_and_read, SIZES), return_exceptions=True
                    )
                    await eventually(lambda: asyncio.to_thread(disk.waiting_calls), bool)
                    for _ in range(SIGNS_OF_LIFE):
                        before = await bytes_from_slow_node()
                        await eventually(bytes_from_slow_node, before.__lt__)
                await requests  # these may have timed out
                await store_and_read(5000)
        assert disk.calls_of_main_threads() == set()
    finally:
        await cluster.down()
