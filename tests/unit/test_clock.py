import asyncio

import pytest

from dfs_core.clock import SystemClock, awake_timeout


async def test_sleep_yields_to_other_tasks_and_takes_at_least_its_time():
    clock = SystemClock()
    began, ran = clock.now(), asyncio.Event()
    asyncio.get_running_loop().call_soon(ran.set)
    await clock.sleep(0.01)
    assert ran.is_set()
    assert round(clock.now() - began, 6) >= 0.01


class StoppableLoop(asyncio.SelectorEventLoop):
    """Its time can jump, as it does for a process that was stopped and goes on."""

    stopped_s = 0.0

    def time(self) -> float:
        return super().time() + self.stopped_s


def test_a_deadline_does_not_pass_while_the_process_is_stopped():
    """Ctrl-Z for a minute: the answer came meanwhile, and it is read before anybody says that there was none."""

    async def ask() -> str:
        loop = asyncio.get_running_loop()
        answer = loop.create_future()
        loop.call_soon(lambda: setattr(loop, "stopped_s", 60.0))  # behind it, all timers are due at once
        loop.call_later(60.0, lambda: loop.call_soon(loop.call_soon, answer.set_result, "here"))
        async with awake_timeout(5.0):
            return str(await answer)

    loop = StoppableLoop()
    try:
        assert loop.run_until_complete(ask()) == "here"
    finally:
        loop.close()


@pytest.mark.parametrize("seconds", [0.0, 0.01])
async def test_a_deadline_passes_while_the_process_runs(seconds):
    began = SystemClock().now()
    with pytest.raises(TimeoutError):
        async with awake_timeout(seconds):
            await asyncio.Event().wait()
    assert round(SystemClock().now() - began, 6) >= seconds


async def test_a_task_cancelled_within_a_deadline_is_cancelled():
    async def wait() -> None:
        async with awake_timeout(60.0):
            await asyncio.Event().wait()

    waiting = asyncio.create_task(wait())
    await asyncio.sleep(0)
    waiting.cancel()
    await asyncio.wait({waiting})
    assert waiting.cancelled()
