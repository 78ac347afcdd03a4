"""The virtual clock stands still while anything works, and all threads share it."""

import asyncio
import threading
import time

import pytest

from tests.support.virtual_time import advance, advance_until, settle


async def test_a_stall_in_the_loop_or_in_a_thread_lets_no_timeout_expire():
    stall = threading.Event().wait  # blocks in real time
    async with asyncio.timeout(0.01):
        stall(0.03)
        await asyncio.to_thread(stall, 0.03)


async def test_settling_passes_no_time_and_threads_sleep_on_the_shared_clock():
    loop = asyncio.get_running_loop()
    hour = loop.run_in_executor(None, time.sleep, 3600)
    two_hours = loop.run_in_executor(None, asyncio.run, asyncio.sleep(7200))
    await settle()
    assert not hour.done()
    await advance(3601)
    assert hour.done() and not two_hours.done()
    await advance(3600)
    assert two_hours.done()


async def test_a_condition_that_never_holds_fails_with_its_last_answer():
    with pytest.raises(AssertionError, match=r"the last answer was \[\]"):
        await advance_until(list)
