"""The event loop stands still for short calls, but never for long."""

import asyncio
import threading
import time
from itertools import count

import pytest

from dfs_core.store import blocking_io
from dfs_core.store.blocking_io import COOLDOWN_S, SLOW_S, STANDSTILL_S_MAX, InlineRunner


async def lets_others_run(runner: InlineRunner) -> bool:
    others = []
    asyncio.get_running_loop().call_soon(others.append, "ran")
    await runner.run(int)
    return bool(others)


@pytest.mark.real_time  # needs a thread that blocks
async def test_a_call_that_hangs_does_not_stop_the_event_loop():
    released = threading.Event()
    asyncio.get_running_loop().call_soon(released.set)
    assert await InlineRunner().run(released.wait, timeout=30)


async def test_after_a_slow_call_the_event_loop_waits_for_none_for_a_while():
    runner = InlineRunner()
    assert not await lets_others_run(runner)
    await runner.run(time.sleep, 2 * SLOW_S)
    assert await lets_others_run(runner)
    await asyncio.sleep(COOLDOWN_S)
    assert not await lets_others_run(runner)


async def test_many_calls_in_a_row_do_not_add_up_to_a_long_standstill(monkeypatch):
    call_s = SLOW_S * 0.9
    monkeypatch.setattr(blocking_io, "measured", count(0, call_s).__next__)
    runner, in_a_row = InlineRunner(), int(STANDSTILL_S_MAX / call_s) + 1
    assert [await lets_others_run(runner) for _ in range(in_a_row + 2)] == [*[False] * in_a_row, True, False]
