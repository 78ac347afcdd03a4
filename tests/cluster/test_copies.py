"""Folders with a number of copies of their own: a copy that is one too many goes, unless somebody counts on it."""

import asyncio
from collections.abc import Awaitable, Callable
from random import Random

import pytest

from dfs_core.encoding.commands import Commit, SetCopies
from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.model.ids import Address
from dfs_core.model.layout import LEVEL_FOLDER_COPIES
from dfs_core.replication.workers import resync
from tests.cluster.gc_scenarios import Moments, Sleeping, moments
from tests.simulation.gc_simulation import ChunkLost, run

NEW = Random(4).randbytes(2 * CHUNK_BYTES_MIN)
Play = Callable[[Moments], Awaitable[None]]


async def choose(at: Moments, path: str, copies: int) -> None:
    """Return when all references are counted for the new number."""
    full = at.cluster.nodes[0].ready.full
    await at.cluster.ask(at.cluster.nodes[0], full.levels.require(LEVEL_FOLDER_COPIES))
    command = SetCopies(at.cluster.random.randbytes(16), path, copies)
    await at.cluster.ask(at.cluster.nodes[0], full.consensus.propose(command))
    await at.cluster.until(lambda: not full.catalog.is_recounting(), "all references are counted", 30.0)


async def with_two_surplus_copies(at: Moments) -> None:
    """A folder that wants one copy has three. Two nodes know that theirs is too many, and do not delete it yet."""
    for place in at.cluster.nodes:
        await place.ready.chunk_service.worker_pool.set("rebalance", "pause")
    catalog = at.cluster.nodes[0].ready.full.catalog
    await at.store(at.cluster.nodes[0], "one/key", NEW)
    version = catalog.current("one/key")
    assert version is not None
    at.addresses[NEW] = {Address(address) for address, _ in catalog.chunks_of(version.version_id)}
    await at.cluster.until(lambda: at.copies(NEW, *at.cluster.nodes) == 3, "all copies are made", 30.0)
    await choose(at, "one", 1)
    chunks = len(at.addresses[NEW])
    known = [place.ready.chunk_service.surplus for place in at.cluster.nodes]
    await at.cluster.until(lambda: sum(each.length for each in known) == 2 * chunks, "two nodes know it", 60.0)


async def let_them_go(at: Moments, least: int = 1) -> None:
    """There are never fewer copies meanwhile."""
    for place in at.cluster.nodes:
        await place.ready.chunk_service.worker_pool.set("rebalance", "resume")
    for _ in range(100):
        check_copies(at, least)
        await asyncio.sleep(0.1)


def check_copies(at: Moments, least: int) -> None:
    for address in at.addresses[NEW]:
        copies = sum(address in place.stored for place in at.cluster.nodes)
        if copies < least:
            raise ChunkLost(f"{copies} copies, and {least} were promised")


async def play_a_store_that_counts_on_a_surplus_copy(at: Moments) -> None:
    """It is of a folder that wants three copies, and waits for two. It has found them before they were to go."""
    await with_two_surplus_copies(at)
    coordinator = Sleeping(at.cluster.nodes[0], Commit)
    store = asyncio.create_task(at.store(at.cluster.nodes[0], "key", NEW))
    await coordinator.asleep.wait()
    await let_them_go(at)
    coordinator.awake.set()
    assert (await store).new_chunks == 0
    check_copies(at, 2)


async def play_a_number_that_is_raised_again(at: Moments) -> None:
    """The nodes were told of the smaller number."""
    await with_two_surplus_copies(at)
    await choose(at, "one", 3)
    await let_them_go(at, least=3)


async def play_nothing(at: Moments) -> None:
    """The surplus copies are deleted."""
    await with_two_surplus_copies(at)
    await let_them_go(at)
    assert at.copies(NEW, *at.cluster.nodes) <= 1


def test_a_surplus_copy_goes_if_nobody_needs_it():
    moments(play_nothing)


@pytest.mark.parametrize("seed", [5, 501])
def test_stores_have_the_copies_that_they_waited_for_whatever_else_happens(seed):
    """Equal contents in files that want one copy and in others that want two, while nodes crash and chunks go.

    Each takes a second of processor time. The first one fails without asking all full nodes, the second one if the log
    accepts older answers of holders (`catalog/folder_copies.py`, `had_smaller_quorum`).
    """
    run(seed, single=3)


@pytest.mark.parametrize("play", [play_a_store_that_counts_on_a_surplus_copy, play_a_number_that_is_raised_again])
def test_without_asking_all_full_nodes_a_needed_copy_goes(play, monkeypatch):
    async def nobody_asked(_: object, request: resync.AskRelied, **__: object) -> list[bool]:
        return [True] * len(request.copies)

    moments(play)
    monkeypatch.setattr(resync, "approve_on_all_nodes", nobody_asked)
    with pytest.raises(ChunkLost):
        moments(play)
