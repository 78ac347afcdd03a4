"""Batched requests: none is lost, whichever caller cancels and whatever fails."""

import asyncio

import pytest

from dfs_core.util.batcher import Batcher


@pytest.mark.parametrize("at_once", [1, 2])
async def test_waiting_requests_are_handled_by_one_call(at_once):
    free = asyncio.Event()
    calls: list[list[int]] = []

    async def answer(asked):
        calls.append(list(asked))
        await free.wait()
        return [-one for one in asked]

    together = Batcher(answer, concurrency=at_once, batch_size_max=3)
    tasks = []
    for number in range(at_once):
        tasks.append(asyncio.create_task(together.submit(number)))
        while len(calls) == number:
            await asyncio.sleep(0)
    tasks += [asyncio.create_task(together.submit(number)) for number in range(10, 16)]
    await asyncio.sleep(0)
    tasks[0].cancel()
    tasks[at_once + 1].cancel()
    free.set()
    found = await asyncio.gather(*tasks, return_exceptions=True)
    assert [each for each in found if isinstance(each, int)] == [*range(-1, -at_once, -1), -10, -12, -13, -14, -15]
    assert calls == [*([number] for number in range(at_once)), [10, 12, 13], [14, 15]]
    assert [await together.submit(number) for number in (7, 8)] == [-7, -8]


async def test_errors_reach_their_own_requests_and_no_later_ones():
    fails = [True]

    async def answer(asked):
        if fails.pop():
            raise OSError("disk")
        return [one if one else KeyError(one) for one in asked]

    together = Batcher(answer)
    found = await asyncio.gather(together.submit(1), together.submit(2), return_exceptions=True)
    assert [type(each) for each in found] == [OSError, OSError]
    fails.append(False)
    found = await asyncio.gather(together.submit(3), together.submit(0), return_exceptions=True)
    assert [type(each) for each in found] == [int, KeyError]


async def test_cancelling_a_call_cancels_its_waiting_requests():
    async def answer(asked):
        raise asyncio.CancelledError

    together = Batcher(answer)
    found = await asyncio.gather(together.submit(1), together.submit(2), return_exceptions=True)
    assert [type(each) for each in found] == [asyncio.CancelledError, asyncio.CancelledError]
