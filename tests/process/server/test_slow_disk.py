"""A slow disk does not silence a node: its event loop neither uses the disk nor waits for a thread that does."""

import asyncio
import os
import subprocess
import sys

import pytest

from dfs_core.local import LocalCluster
from tests.process.helpers import clients_of, content, eventually
from tests.support.cli import draw_base_port
from tests.support.held_disk import HeldDisk
from tests.support.waiting import DEADLINE_S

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


CLOSING_PROGRAM = """
import sys, threading
from dfs_core.catalog.apply import Applier
closing = threading.Thread(target=Applier(sys.argv[1]).close)
print("open", flush=True)
input()
closing.start()
print(input(), flush=True)
"""


@pytest.mark.needs("linux", "gcc")
async def test_other_threads_run_while_a_catalog_is_written_back_and_closed(tmp_path):
    """A drill closes a catalog whose pages are all still in the write-ahead log."""
    (tmp_path / "disk").mkdir()
    disk = HeldDisk(tmp_path / "disk", tmp_path)
    command = (sys.executable, "-c", CLOSING_PROGRAM, tmp_path / "disk/catalog.sqlite")
    program = await asyncio.create_subprocess_exec(
        *command, env=os.environ | disk.environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    try:
        assert await program.stdout.readline() == b"open\n"
        with disk.watched(), disk.held(only_flushes=True):
            program.stdin.write(b"close\n")
            await eventually(lambda: asyncio.to_thread(disk.waiting_calls), bool)
            program.stdin.write(b"alive\n")
            assert await asyncio.wait_for(program.stdout.readline(), DEADLINE_S) == b"alive\n"
    finally:
        program.stdin.close()
        await program.wait()
