"""The copies of files, as the dashboard learns them from a real node."""

import asyncio
import os
from contextlib import asynccontextmanager
from functools import partial
from itertools import pairwise

from dfs_core.client import Client, NoMajority
from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.encoding.control_messages import ListKeys, SmallFile
from dfs_core.limits import INLINE_BYTES_MAX
from dfs_core.server.files.key_describer import KeyDescriber
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster.live_source import LiveSource
from dfs_tui.cluster.source import SystemClock
from dfs_tui.files import copy_counter
from dfs_tui.files.state import Order
from tests.support.virtual_time import advance_until


@asynccontextmanager
async def watching(world):
    """Yield a bridge to `world`, and a function that pumps it and returns its counts of copies."""
    clock = SystemClock()
    bridge = Bridge(LiveSource(clock, "", dial=partial(Client.connect, world.control)), clock)

    def copies():
        bridge.pump()
        return bridge.keys.by_copies

    task = asyncio.create_task(bridge.watch())
    try:
        yield bridge, copies
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def test_the_rows_on_screen_are_counted_first_and_then_all_files(own_world, monkeypatch):
    """The single node is not healthy, so no count can be taken from the leader's audit."""
    monkeypatch.setattr(copy_counter, "BATCH_KEYS", 4)
    contents = {f"{folder}/{n}": os.urandom(INLINE_BYTES_MAX + 1) for folder in "abc" for n in range(6)}
    contents |= {"small": b"x", folder_key("c/4x"): b"", folder_key("c/4y"): b""}
    await own_world.client.store_files([SmallFile(key, os.urandom(16), 0, 0, data) for key, data in contents.items()])
    await advance_until(own_world.client.status, lambda status: status.health != "HEALTHY")
    async with watching(own_world) as (bridge, copies):
        bridge.counter.show(["c/5", "b/"])
        await advance_until(copies, lambda counted: counted == {1: 19})
    starts = [request.after for request in own_world.asked(ListKeys) if request.copies]
    assert starts.index("c/4") < starts.index("a/5") < starts.index("")


async def test_the_sweep_leaves_a_busy_cluster_most_of_its_time(own_world, monkeypatch):
    monkeypatch.setattr(copy_counter, "BATCH_KEYS", 2)
    files = [SmallFile(str(n), os.urandom(16), 0, 0, os.urandom(INLINE_BYTES_MAX + 1)) for n in range(10)]
    await own_world.client.store_files(files)
    await advance_until(own_world.client.status, lambda status: status.health != "HEALTHY")
    with_copies = KeyDescriber.with_copies
    loop = asyncio.get_running_loop()
    began = []

    async def in_one_second(*arguments):
        began.append(loop.time())
        await asyncio.sleep(1)
        return await with_copies(*arguments)

    monkeypatch.setattr(KeyDescriber, "with_copies", in_one_second)
    async with watching(own_world) as (_, copies):
        await advance_until(copies, lambda counted: counted == {1: 10})
    assert min(later - earlier for earlier, later in pairwise(began)) > 3


async def test_a_failed_count_is_repeated_and_sorting_by_copies_counts_again(own_world, monkeypatch):
    monkeypatch.setattr(copy_counter, "RETRY_S", 0.01)
    await own_world.client.store("a", os.urandom(INLINE_BYTES_MAX + 1))
    await own_world.client.set_copies("a", 1)
    await own_world.client.store("b", os.urandom(INLINE_BYTES_MAX + 1))
    await advance_until(own_world.client.status, lambda status: status.health != "HEALTHY")
    with_copies = KeyDescriber.with_copies
    failures = [NoMajority("no leader")]

    async def fail_once(*arguments):
        if failures:
            raise failures.pop()
        return await with_copies(*arguments)

    def counts_from_the_start():
        bridge.pump()
        return sum(request.copies and not request.after for request in own_world.asked(ListKeys))

    monkeypatch.setattr(KeyDescriber, "with_copies", fail_once)
    async with watching(own_world) as (bridge, copies):
        await advance_until(copies, lambda counted: counted == {1: 2})
        before = counts_from_the_start()
        bridge.keys.set_order(Order("copies"), bridge.wall())
        await advance_until(counts_from_the_start, lambda counts: counts > before)
