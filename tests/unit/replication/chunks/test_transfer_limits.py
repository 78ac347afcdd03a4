"""Limits for memory and repair bandwidth."""

import asyncio
from random import Random

import pytest

from dfs_core.model.ids import NodeId
from dfs_core.replication.chunks.transfer_limits import (
    Budget,
    PeerShares,
)
from dfs_core.util.bandwidth import BURST_S, Bandwidth
from tests.support.clock import ManualClock
from tests.support.virtual_time import settle
from tests.unit.replication.chunk_world import cancel


async def taking(budget, count):
    """Start a task that requests `count` bytes. It is already done if they were granted immediately."""
    task = asyncio.create_task(budget.acquire(count))
    await settle()
    return task


@pytest.mark.parametrize(("cancelled", "used"), [(False, 90), (True, 70)])
async def test_requests_are_granted_in_order_even_if_a_later_one_would_fit(cancelled, used):
    budget = Budget(100)
    await budget.acquire(60)
    large, small = await taking(budget, 80), await taking(budget, 10)
    assert not large.done() and not small.done()
    if cancelled:
        large.cancel()
    else:
        budget.release(60)
    await asyncio.wait({large, small})
    assert budget.used == used


async def test_a_request_above_the_budget_is_granted_alone():
    budget = Budget(100)
    await budget.acquire(1)
    huge = await taking(budget, 1000)
    assert not huge.done()
    budget.release(1)
    await huge
    assert not (await taking(budget, 1)).done()
    budget.release(1000)
    await settle()
    assert budget.used == 1


@pytest.mark.parametrize("seed", range(20))
async def test_grants_never_exceed_the_budget_and_are_all_released(seed):
    random, budget, most = Random(seed), Budget(100), 0

    async def user():
        nonlocal most
        count = random.randint(1, 100)
        await budget.acquire(count)
        most = max(most, budget.used)
        try:
            for _ in range(random.randint(0, 3)):
                await asyncio.sleep(0)
        finally:
            budget.release(count)

    users = [asyncio.create_task(user()) for _ in range(50)]
    for _ in range(10):
        await asyncio.sleep(0)
        random.choice(users).cancel()
    done = await asyncio.gather(*users, return_exceptions=True)
    assert {type(result) for result in done} <= {type(None), asyncio.CancelledError}
    assert 0 < most <= 100
    assert budget.used == 0


async def test_taking_without_waiting_succeeds_only_if_nothing_else_waits():
    budget = Budget(100)
    assert budget.try_acquire(60)
    assert not budget.try_acquire(60)
    waiting = await taking(budget, 50)
    assert not budget.try_acquire(10), "another request is waiting"
    budget.release(60)
    await waiting
    assert budget.try_acquire(50)
    assert budget.used == 100


async def test_an_overdraft_is_repaid_before_the_next_grant():
    budget = Budget(100)
    assert budget.try_acquire(100)
    budget.overdraw(30)
    waiting = await taking(budget, 20)
    budget.release(30)
    await settle()
    assert not waiting.done()
    budget.release(20)
    await waiting
    assert budget.used == 100


SLOW, QUICK = NodeId(b"s" * 32), NodeId(b"q" * 32)


async def holding(shares, by, count):
    """A task that holds `count` bytes, once it has them, until it is cancelled."""

    async def hold():
        async with shares.reserve(by, count):
            await asyncio.Event().wait()

    task = asyncio.create_task(hold())
    await settle()
    return task


async def test_a_peer_gets_at_most_its_share():
    shares = PeerShares(100, 40)
    held = [await holding(shares, SLOW, 30) for _ in range(4)]
    assert shares.used == 30
    held += [await holding(shares, QUICK, 30)]
    assert shares.used == 60
    held.pop(0).cancel()
    await settle()
    assert shares.used == 60  # the slow peer's next request was granted
    await cancel(*held)
    assert shares.used == 0


async def test_all_peers_together_get_at_most_the_budget():
    shares = PeerShares(60, 40)
    one, other = await holding(shares, SLOW, 40), await holding(shares, QUICK, 40)
    assert shares.used == 40
    await cancel(other)
    await cancel(one)
    assert shares.used == 0
    await cancel(await holding(shares, QUICK, 40))
    assert shares.used == 0


class Bench:
    def __init__(self, limit):
        self.clock, self.limit = ManualClock(), limit
        self.bandwidth = Bandwidth(self.clock, lambda: self.limit)

    async def seconds(self, work, step_s=0.25):
        """Return how long `work` takes on the test's clock."""
        started = self.clock.now()
        task = asyncio.ensure_future(work)
        while True:
            await settle()
            if task.done():
                return self.clock.now() - started
            self.clock.advance(step_s)


async def test_the_average_rate_stays_within_the_limit_for_any_sizes():
    bench = Bench(1000)
    took = sum([await bench.seconds(bench.bandwidth.acquire(size)) for size in (10, 990, 5000, 1, 999, 3000)])
    assert 10_000 - 3000 - 1000 * BURST_S <= 1000 * took <= 10_000


async def test_requests_are_granted_in_order():
    bench, order = Bench(100), list[int]()

    async def take(number):
        await bench.bandwidth.acquire(100)
        order.append(number)

    assert await bench.seconds(asyncio.gather(*map(take, range(5)))) >= 3.0
    assert order == [0, 1, 2, 3, 4]


@pytest.mark.parametrize(("after", "least", "most"), [(0, 0.0, 1.0), (100_000, 0.0, 1.0), (10, 50.0, 110.0)])
async def test_a_changed_limit_applies_to_waiting_requests(after, least, most):
    bench = Bench(100)
    await bench.seconds(bench.bandwidth.acquire(1000))
    waiting = asyncio.create_task(bench.bandwidth.acquire(1000))
    await bench.clock.sleeping()
    bench.limit = after
    took = await bench.seconds(asyncio.wait_for(waiting, None))
    assert least <= took <= most


async def test_an_unused_grant_is_available_to_the_next_request():
    bench = Bench(100)
    await bench.seconds(bench.bandwidth.acquire(1_000_000))
    bench.bandwidth.refund(999_990)
    assert await bench.seconds(bench.bandwidth.acquire(10)) <= 1.0


async def test_a_cancelled_request_uses_nothing():
    bench = Bench(100)
    await bench.seconds(bench.bandwidth.acquire(150))
    waiting = asyncio.create_task(bench.bandwidth.acquire(1_000_000))
    await bench.clock.sleeping()
    await cancel(waiting)
    assert await bench.seconds(bench.bandwidth.acquire(10)) <= 1.0
