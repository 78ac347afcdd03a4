"""A node dials only a few peers at a time."""

import asyncio

from dfs_core.transport.dial_slots import HOLD_S, SLOTS, DialSlots
from tests.support.virtual_time import advance, settle


async def test_dials_take_turns_and_those_that_hang_give_up_their_slots():
    slots, begun = DialSlots(), []

    async def hang(number: int) -> None:
        async with slots.slot():
            begun.append(number)
            await asyncio.Event().wait()

    dials = [asyncio.create_task(hang(number)) for number in range(4 * SLOTS)]
    await settle()
    assert begun == list(range(SLOTS))
    await advance(1.1 * HOLD_S)
    assert len(begun) == 2 * SLOTS
    dials[0].cancel()  # it has no slot any more
    dials[SLOTS].cancel()
    await settle()
    assert len(begun) == 2 * SLOTS + 1
    for dial in dials:
        dial.cancel()
    await asyncio.wait(dials)


async def test_slow_dials_keep_their_slots_while_such_dials_succeed():
    slots = DialSlots()
    open_dials = set()

    async def dial(number: int) -> None:
        async with slots.slot():
            open_dials.add(number)
            await slots.timed(asyncio.sleep(3.5 * HOLD_S))
            open_dials.remove(number)

    dials = [asyncio.create_task(dial(number)) for number in range(20 * SLOTS)]
    await advance(10 * HOLD_S)
    assert len(open_dials) == SLOTS
    await asyncio.wait(dials)
