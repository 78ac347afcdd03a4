"""The wait for a starting node goes on while it writes to its data directory."""

import asyncio
import os

import pytest

from dfs_core.local.stall_timeout import last_write_ns, stall_timeout
from tests.support.virtual_time import advance


async def test_a_wait_ends_only_after_the_writes_have_ended(tmp_path):
    async def wait():
        async with stall_timeout(90, lambda: last_write_ns(tmp_path)):
            await asyncio.Event().wait()

    waiting = asyncio.create_task(wait())
    (tmp_path / "log").touch()
    for minute in range(5):
        os.utime(tmp_path / "log", (minute, minute))
        await advance(60)
    assert not waiting.done()
    await advance(180)
    with pytest.raises(TimeoutError):
        waiting.result()
