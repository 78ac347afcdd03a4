"""Wait for a state of real processes. Tests in virtual time use `tests.support.virtual_time` instead."""

import asyncio
import time

from dfs_core.client import DfsError

DEADLINE_S = 120.0  # generous: these tests check what happens, not how fast
TEST_TIMEOUT_S = 3 * DEADLINE_S  # a missed deadline must come first, because pytest's timeout stops no nodes
POLL_S = 0.05
_POLL_S_MAX = 0.4  # back off, because nodes and tests share the CPUs


async def eventually(ask, right=bool):
    """Await `ask()` until its result satisfies `right`, and return that result.

    A DfsError counts as a wrong result. Raises AssertionError after `DEADLINE_S`.
    """
    last: object = "no result"
    pause_s = POLL_S
    try:
        async with asyncio.timeout(DEADLINE_S):
            while True:
                try:
                    last = answer = await ask()
                    if right(answer):
                        return answer
                except DfsError as error:
                    last = error
                await asyncio.sleep(pause_s)
                pause_s = _longer(pause_s)
    except TimeoutError:
        raise AssertionError(_timed_out(last)) from None


def eventually_sync(ask, right=bool):
    """Call `ask` until its result satisfies `right`, and return that result. It blocks for at most `DEADLINE_S`."""
    give_up_at, pause_s = time.monotonic() + DEADLINE_S, POLL_S
    while not right(answer := ask()):
        assert time.monotonic() < give_up_at, _timed_out(answer)
        time.sleep(pause_s)
        pause_s = _longer(pause_s)
    return answer


def _longer(pause_s: float) -> float:
    return min(1.2 * pause_s, _POLL_S_MAX)


def _timed_out(last: object) -> str:
    return f"timed out after {DEADLINE_S:g} s; the last result was {last!r}"
