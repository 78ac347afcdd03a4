"""Callers that submit again after each response share their calls, and nobody waits for long. Time is virtual."""

import asyncio

import pytest

from dfs_core.util.gathering_batcher import WAIT_MAX_S, GatheringBatcher

CALL_S = 0.008
STUCK_S = 60
TICK_S = 0.001  # the resolution of the event loop's timers


class Callers:
    """A batcher whose calls are recorded. A call with "stuck" takes a minute, and "refused" fails."""

    def __init__(self, call_s=CALL_S):
        self.batcher = GatheringBatcher(self._handle, concurrency=2, batch_size_max=100)
        self.calls = []
        self.waits_s = {}
        self._call_s = call_s

    async def _handle(self, requests):
        names = [name for name, _ in requests]
        self.calls.append(sorted(names))
        for name, submitted in requests:
            self.waits_s.setdefault(name, []).append(asyncio.get_running_loop().time() - submitted)
        await asyncio.sleep(STUCK_S if "stuck" in names else self._call_s)
        return [KeyError(name) if name == "refused" else name for name in names]

    async def once(self, name, after_s=0):
        await asyncio.sleep(after_s)
        assert await self.batcher.submit((name, asyncio.get_running_loop().time())) == name

    async def repeatedly(self, name, pause_s, times=20):
        for _ in range(times):
            await self.once(name, pause_s)


async def test_callers_that_return_one_after_the_other_share_one_call():
    callers = Callers()
    await asyncio.gather(*(callers.repeatedly(name, TICK_S * (1 + number)) for number, name in enumerate("abcd")))
    assert callers.calls[5:15] == [list("abcd")] * 10


@pytest.mark.parametrize("pauses_s", [[0.001], [0.001, 0.003], [0.001, 0.030]])
async def test_one_or_two_callers_never_wait(pauses_s):
    callers = Callers()
    await asyncio.gather(*(callers.repeatedly(str(pause_s), pause_s) for pause_s in pauses_s))
    assert max(max(waits_s) for waits_s in callers.waits_s.values()) < TICK_S


@pytest.mark.parametrize("call_s", [CALL_S, 0.015])
async def test_callers_that_do_not_return_are_awaited_only_as_long_as_their_call_took(call_s):
    callers = Callers(call_s)
    await asyncio.gather(callers.repeatedly("a", 0, times=2), callers.once("b"), callers.once("c"))
    assert callers.waits_s["a"] == pytest.approx([0, call_s], abs=TICK_S)


async def test_the_waits_for_a_call_and_for_its_callers_have_one_limit():
    callers = Callers(call_s=0.015)
    await asyncio.gather(*map(callers.once, "abc"), callers.once("late", after_s=0.002))
    assert callers.waits_s["late"] == pytest.approx([WAIT_MAX_S], abs=TICK_S)


async def test_a_stuck_call_holds_up_the_next_only_at_first():
    callers = Callers()
    await asyncio.gather(*map(callers.once, ["stuck", "b", "c"]), callers.repeatedly("a", 0.005, times=3))
    assert callers.waits_s["a"] == pytest.approx([WAIT_MAX_S - 0.005, 0, 0], abs=TICK_S)


async def test_nothing_waits_for_the_callers_of_a_failed_call():
    callers = Callers()
    together = [callers.repeatedly("a", 0, times=2), callers.once("b"), callers.once("refused")]
    outcomes = await asyncio.gather(*together, return_exceptions=True)
    assert [type(outcome) for outcome in outcomes] == [type(None), type(None), KeyError]
    assert callers.waits_s["a"] == pytest.approx([0, 0], abs=TICK_S)
