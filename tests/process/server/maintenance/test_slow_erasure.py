"""An erasure that takes longer than the timeouts, as with millions of files, holds up no request and loses nothing."""

import asyncio
import operator
from pathlib import Path

import pytest

from dfs_core.local import LocalCluster
from tests.process.helpers import clients_of, eventually
from tests.support.cli import draw_base_port
from tests.support.raw_search import files_with

MARK = "TOPSECRET"
# While the file `slow` exists, the copy of the catalog does not end. It creates the file `copying` after five seconds.
SLOW_DISK = """
import pathlib, time
from dfs_core.db import page_checksums
from dfs_core.server.maintenance import erasure

here, copy = pathlib.Path(__file__).parent, page_checksums.copy

def slow_copy(source, target, **named):
    copy(source, target, **named)
    began = time.monotonic()
    while target.name == "catalog.sqlite.new" and (here / "slow").exists():
        if time.monotonic() - began > erasure.WAIT_S + 1:
            (here / "copying").touch()
        time.sleep(0.02)
        named["on_progress"]()

page_checksums.copy = slow_copy
erasure.WAIT_S = 4.0
"""


@pytest.mark.parametrize("is_killed", [False, True])
async def test_a_slow_rewrite_ends_beside_uploads_and_after_a_kill(tmp_path, is_killed):
    slow = tmp_path / "slow"
    (tmp_path / "sitecustomize.py").write_text(SLOW_DISK)
    slow.touch()
    cluster = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": str(tmp_path)})
    try:
        (node,) = await cluster.up(1, base_port=draw_base_port())
        async with clients_of(cluster) as (client,):
            await client.store(MARK, b"x")
            await client.remove(MARK, purge=True)
            freeing = asyncio.create_task(client.free("deleted"))
            await eventually(lambda: asyncio.to_thread((tmp_path / "copying").exists), bool)
            await client.store("meanwhile", b"kept")
            if is_killed:
                freeing.cancel()
                await cluster.kill("n1")
                slow.unlink()
                await cluster.start("n1")
            else:
                assert not freeing.done(), "it waits for as long as the rewrite makes progress"
                slow.unlink()
                await freeing
        await eventually(lambda: asyncio.to_thread(files_with, Path(node.data_dir), [MARK.encode()]), operator.not_)
        async with clients_of(cluster) as (client,):
            assert await client.retrieve("meanwhile") == b"kept"
    finally:
        await cluster.down()
