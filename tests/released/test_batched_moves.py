"""Batches of moves and restores beside a node of the last release, and through a node that is killed."""

import asyncio

import pytest

from dfs_core.client import Client, repeated_requests
from dfs_core.local import LocalCluster
from tests.support.cli import draw_base_port
from tests.support.moved_files import folders_of, start_moves, store_numbered
from tests.support.waiting import eventually

from .program import LAST_RELEASE, environment_of


async def move_in_batches(client: Client, names: list[str], has_begun: asyncio.Event) -> None:
    for start in range(0, len(names), 5):
        await asyncio.gather(*start_moves(client, names[start : start + 5], "b", "c"))
        has_begun.set()


@pytest.mark.needs("history")
async def test_each_file_keeps_one_name_beside_an_old_node_and_after_a_kill(tmp_path):
    old = LocalCluster(tmp_path / "local", environment=environment_of(LAST_RELEASE))
    new = LocalCluster(tmp_path / "local")
    try:
        await old.up(2, base_port=draw_base_port())
        await new.stop("n2")
        await new.start("n2")
        await new.wait_ready()
        async with Client.connect(new.node("n1").control) as of_old, Client.connect(new.node("n2").control) as of_new:
            await eventually(of_new.page_keys, lambda page: not page.stale)
            contents = await store_numbered(of_old, "a", 100)
            await asyncio.gather(*start_moves(of_old, contents, "a", "b"))
            assert {*(await folders_of(of_new, contents)).values()} == {"b"}

            has_begun = asyncio.Event()
            with repeated_requests():
                moving = asyncio.create_task(move_in_batches(of_new, list(contents), has_begun))
            await has_begun.wait()
            await new.kill("n2")
            assert not moving.done()
            await new.start("n2")
            await moving
            for client in (of_old, of_new):
                assert {*(await folders_of(client, contents)).values()} == {"c"}
            assert [entry.key async for entry in of_old.history("c/001")] == ["c/001", "b/001", "a/001"]

            await of_new.remove("c", prefix=True)
            await asyncio.gather(*(of_new.restore(f"c/{name}") for name in contents))
            assert {*(await folders_of(of_old, contents)).values()} == {"c"}
    finally:
        await new.down()
