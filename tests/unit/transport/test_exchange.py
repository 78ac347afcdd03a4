"""The API of an exchange, and the errors that one end gets when the other fails. Streams are in test_link.py."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from dfs_core.encoding.control_messages import EventsDropped
from dfs_core.encoding.message_base import Done
from dfs_core.encoding.peer_messages import AskChunks, AskMembers, ChunkFollows, FetchChunk, StoreChunk
from dfs_core.errors import (
    Cancelled,
    ChunkNotFound,
    KeyNotFound,
    PeerTimeout,
    PeerUnreachable,
    RemoteProtocolError,
)
from dfs_core.model.consensus.raft_types import TimeoutNow
from tests.support.virtual_time import advance_until, settle

from .nodes import BEN, dial, hello_of, linked, listening


@asynccontextmanager
async def answered_by(handler):
    async with linked(handler=handler) as (_, asking, _, _):
        yield asking


async def test_a_handler_that_waits_for_something_cancelled_still_answers():
    async def handler(exchange):
        raise asyncio.CancelledError

    async with answered_by(handler) as link:
        with pytest.raises(Cancelled, match="stopped"):
            await link.call(AskMembers(1), timeout_s=60)


async def test_events_are_read_before_the_error_that_ends_them():
    async def handler(exchange):
        for event in (EventsDropped(1), EventsDropped(2), TimeoutNow(1)):
            await exchange.event(event)
        raise KeyNotFound("k")

    async with answered_by(handler) as link, await link.open(AskMembers(1), timeout_s=5) as exchange:
        assert [await exchange.interim(), await exchange.interim()] == [EventsDropped(1), EventsDropped(2)]
        with pytest.raises(RemoteProtocolError, match="not a valid event"):
            await exchange.interim()
        for read in (exchange.interim(), exchange.reply(timeout_s=5), exchange.reply(timeout_s=5)):
            with pytest.raises(KeyNotFound):
                await read


CALLS = {
    "send": lambda exchange: exchange.send(b"a"),
    "finish": lambda exchange: exchange.finish(),
    "read": lambda exchange: exchange.read(1),
    "read_into": lambda exchange: exchange.read_into(bytearray(1)),
    "reply": lambda exchange: exchange.reply(timeout_s=60),
    "interim": lambda exchange: exchange.interim(),
    "respond": lambda exchange: exchange.respond(Done()),
    "event": lambda exchange: exchange.event(Done()),
}


@pytest.mark.parametrize("name", CALLS)
async def test_a_lost_link_ends_each_call_that_waits_and_each_later_one(name):
    async with linked() as (here, there, _, answers):
        exchange = await here.open(AskChunks(b"never answers"), timeout_s=5)
        await answers.begun.wait()
        waits = name in ("read", "read_into", "reply", "interim")
        waiting = [asyncio.create_task(CALLS[name](exchange))] if waits else []
        await settle()
        there.wire.abort("pulled the plug")
        await here.wait_closed()
        for call in (*waiting, CALLS[name](exchange)):
            with pytest.raises(PeerUnreachable):
                await call
        assert exchange.cancelled.is_set()


async def test_an_exception_in_the_with_block_ends_the_exchange():
    async with linked() as (here, _, _, answers):
        with pytest.raises(ChunkNotFound):
            async with await here.open(StoreChunk(b"a", 6), timeout_s=5) as exchange:
                await answers.begun.wait()
                raise ChunkNotFound("ab")
        await answers.stopped.wait()
        await exchange.reset(Cancelled("another reason"))
        with pytest.raises(ChunkNotFound):
            await exchange.read(1)


async def test_a_transfer_may_take_any_time_but_must_not_stall(monkeypatch):
    """Each turn the stall deadline is over; in between a slow wire has carried a little, until it carries no more."""
    carries, turns = asyncio.Semaphore(0), 0

    async def handler(exchange):
        await exchange.respond(ChunkFollows(1000))
        while await carries.acquire():
            await exchange.send(bytes(100))

    async def overdue(waiting):
        nonlocal turns
        task, before = asyncio.ensure_future(waiting), link.received_bytes
        turns += 1
        if turns <= 3:
            carries.release()
            await advance_until(lambda: link.received_bytes >= before + 100)
        task.cancel()
        raise PeerTimeout("ann", "its stream stood still")

    async with answered_by(handler) as link, await link.open(FetchChunk(b"a"), timeout_s=5) as exchange:
        monkeypatch.setattr(link, "in_time", overdue)
        with pytest.raises(PeerTimeout):
            await exchange.read_into(bytearray(1000))
        assert turns == 4


async def test_many_requests_cancelled_at_once_are_limited():
    """Handlers that are being stopped still cost; a peer cannot pile them up by cancelling."""
    stop = asyncio.Event()

    async def stubborn(exchange):
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            await stop.wait()

    async with listening() as node:
        here = await dial(node, handler=stubborn, hello=hello_of(BEN, requests_max=3))
        there = await node.links.get()
        for _ in range(6):
            await (await there.open(AskMembers(1), timeout_s=5)).reset(Cancelled("enough"))
        assert not there.closed
        await there.open(AskMembers(1), timeout_s=5)
        assert "requests are sent and cancelled too fast" in await here.wait_closed()
        stop.set()
        await here.close()
