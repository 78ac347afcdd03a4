"""An erasure that takes longer than the timeouts, as with millions of files, makes no request fail."""

import asyncio
import operator
from pathlib import Path

from dfs_core.local import LocalCluster
from tests.support.cli import draw_base_port
from tests.support.raw_search import files_with

from .helpers import clients_of, eventually

MARK = "TOPSECRET"
# While the file `slow` exists, a rewrite stalls halfway through its transaction, and creates the file `stalled`.
SLOW_DISK = """
import pathlib, time
from dfs_core.db import connection, unused_space

def replace_content(database, source, on_progress):
    here, steps = pathlib.Path(__file__).parent, iter(range(10**9))

    def step():
        is_halfway = next(steps) == 10
        while is_halfway and (here / "slow").exists():
            (here / "stalled").touch()
            time.sleep(0.02)
            on_progress()

    connection.replace_content(database, source, step)

connection.BACKUP_STEP_PAGES = 1
unused_space.replace_content = replace_content
"""
# The catalog of n2 takes longer to rewrite than the pause between two ticks.
SLOW_FOLLOWER = """
import time
from dfs_core.db import connection, unused_space
from dfs_core.replication.log import consensus
from dfs_core.server.maintenance import erasure

def replace_content(database, source, on_progress):
    for _ in range(60 if "n2" in source.parts and source.match("catalog.*") else 0):
        time.sleep(0.1)
        on_progress()
    connection.replace_content(database, source, on_progress)

unused_space.replace_content = replace_content
consensus.TICK_S, consensus.IDLE_DIVISOR = 4.0, 10**6
erasure.HOLD_S, erasure.QUIET_S, erasure.WAIT_S = 0.5, 0.5, 1.0
"""


async def test_a_slow_rewrite_gives_way_to_an_upload_and_survives_a_kill(tmp_path):
    slow, stalled = tmp_path / "slow", tmp_path / "stalled"
    (tmp_path / "sitecustomize.py").write_text(SLOW_DISK)
    slow.touch()
    cluster = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": str(tmp_path)})
    try:
        (node,) = await cluster.up(1, base_port=draw_base_port())
        async with clients_of(cluster) as (client,):
            await client.store(MARK, b"x")
            await client.remove(MARK, purge=True)
            freeing = asyncio.create_task(client.free("deleted"))
            await eventually(lambda: asyncio.to_thread(stalled.exists), bool)
            await client.store("meanwhile", b"kept")
            await freeing

            stalled.unlink()
            await eventually(lambda: asyncio.to_thread(stalled.exists), bool)  # it tries again without a request
        await cluster.kill("n1")
        slow.unlink()
        await cluster.start("n1")
        await eventually(lambda: asyncio.to_thread(files_with, Path(node.data_dir), [MARK.encode()]), operator.not_)
        async with clients_of(cluster) as (client,):
            assert await client.retrieve("meanwhile") == b"kept"
    finally:
        await cluster.down()


async def test_the_ticks_of_an_idle_leader_do_not_end_a_slow_rewrite_on_another_node(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(SLOW_FOLLOWER)
    cluster = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": str(tmp_path)})
    try:
        await cluster.up(2, base_port=draw_base_port())
        async with clients_of(cluster) as (client, _):
            await client.store(MARK, b"x")
            await client.remove(MARK, purge=True)
            await eventually(lambda: client.free("deleted"), lambda found: not found.unerased)
        assert not files_with(tmp_path / "local", [MARK.encode()])
    finally:
        await cluster.down()
