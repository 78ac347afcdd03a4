"""Links over real TLS sockets: requests, streams, cancellation and lost connections."""

import asyncio
import gc
import random

import pytest

from dfs_core.encoding.control_messages import EventsDropped, GetStatus, ListKeys, StoreFile, Watch, WatchStarted
from dfs_core.encoding.message_base import Done
from dfs_core.encoding.peer_messages import (
    AskChunks,
    AskMembers,
    ChunkFollows,
    ChunksHeld,
    FetchChunk,
    MembersKnown,
    ReadIndex,
    ShareAddresses,
    StoreChunk,
    Stored,
)
from dfs_core.errors import (
    Cancelled,
    ChunkNotFound,
    DfsError,
    NotAllowed,
    NotEnoughCopies,
    PeerTimeout,
    PeerTooOld,
    PeerUnreachable,
    Refused,
)
from dfs_core.limits import MIB, STREAM_CREDIT_BYTES
from dfs_core.transport.exchange import Exchange
from dfs_core.transport.hello import CODECS, PROTOCOL_MAX
from dfs_core.transport.mesh import fetch_bytes, send_bytes
from tests.support.virtual_time import advance, advance_until, settle

from .nodes import ANN, BEN, client, content, controlled, dial, linked, listening


@pytest.mark.parametrize("codecs", [("msgpack",), tuple(CODECS)])
async def test_requests_are_answered_both_ways_in_any_codec(codecs):
    async with linked(codecs=codecs) as (here, there, _, _):
        assert await here.call(AskMembers(1), timeout_s=5) == MembersKnown(1, 3, [])
        assert await there.call(AskMembers(2), timeout_s=5) == MembersKnown(2, 3, [])


async def test_an_error_of_the_handler_is_raised_with_its_type():
    async with linked() as (here, _, _, _):
        with pytest.raises(ChunkNotFound) as caught:
            await here.call(FetchChunk(b"missing "), timeout_s=5)
        assert caught.value.address == "ab" * 32
        with pytest.raises(NotEnoughCopies) as failed:
            await here.call(StoreChunk(b"full disk", 1), timeout_s=5)
        assert failed.value.failures == {"ab" * 32: "no room"}


async def test_an_unexpected_exception_in_a_handler_is_answered_and_logged(caplog):
    async with linked() as (here, _, _, _):
        with pytest.raises(DfsError, match="internal error"):
            await here.call(ReadIndex(), timeout_s=5)
        assert "a bug in a handler" in caplog.text
        assert await here.call(AskMembers(1), timeout_s=5)


async def test_a_request_that_is_cancelled_or_times_out_is_cancelled_on_the_other_side():
    async with linked() as (here, _, _, answers):
        asking = asyncio.create_task(here.call(AskChunks(b"a"), timeout_s=60))
        await answers.begun.wait()
        asking.cancel()
        with pytest.raises(PeerTimeout, match=r"no answer within 0\.05 s"):
            await here.call(AskChunks(b"a"), timeout_s=0.05)
        await advance_until(lambda: answers.ended == ["CancelledError"] * 2 and here.idle)
        assert asking.cancelled()
        assert await here.call(AskMembers(1), timeout_s=5)


@pytest.mark.slow
async def test_an_answered_request_is_released_without_garbage_collection():
    """Requests contain files. Waiting for the collector took 30 MiB while many small files were stored."""
    async with linked() as (here, there, _, _):
        gc.collect()
        gc.disable()
        try:
            for number in range(5):
                await here.call(AskMembers(number), timeout_s=5)
            await settle()
            assert there.idle
            left = [one for one in gc.get_objects() if type(one) is Exchange and type(one.request) is AskMembers]
        finally:
            gc.enable()
        assert not left


async def test_two_hundred_concurrent_exchanges_in_both_directions_succeed():
    rng = random.Random(5)
    async with linked() as (here, there, _, _):

        async def exchange(link, number):
            size = rng.choice([0, 1, 4096, 70_000, 262_144, 262_145, MIB])
            if number % 3 == 0:
                stored = await send_bytes(link, StoreChunk(b"a", size), content(size), timeout_s=60)
                return stored == Stored(False)
            if number % 3 == 1:
                reply, data = await fetch_bytes(link, FetchChunk(b"any %d" % size), size_max=MIB, timeout_s=60)
                return reply == ChunkFollows(size) and data == content(size)
            return await link.call(AskMembers(number), timeout_s=60) == MembersKnown(number, 3, [])

        done = await asyncio.gather(*(exchange(rng.choice([here, there]), number) for number in range(200)))
        assert all(done)
        await advance_until(lambda: here.idle and there.idle)


async def test_requests_beyond_the_limit_wait():
    async with linked() as (here, _, _, answers):
        asking = [asyncio.create_task(here.call(AskChunks(b"a"), timeout_s=60)) for _ in range(1100)]
        await advance_until(lambda: len(answers.started) == 1024)
        assert not here.connection.requests_free
        with pytest.raises(PeerTimeout, match="the request could not be sent within"):
            await here.open(AskMembers(1), timeout_s=0.01)
        answers.go_on.set()
        assert await asyncio.gather(*asking) == [ChunksHeld(b"a")] * 1100


async def test_a_link_that_has_used_all_its_ids_is_closed(monkeypatch):
    """After two billion requests. The mesh then dials again."""
    monkeypatch.setattr("dfs_core.transport.link_state_machine.ID_MAX", 5)
    async with linked() as (here, _, _, _):
        for number in range(3):
            await here.call(AskMembers(number), timeout_s=5)
        with pytest.raises(PeerUnreachable):
            await here.call(AskMembers(3), timeout_s=5)


async def test_a_slow_reader_delays_its_sender_and_memory_stays_limited():
    async with linked() as (here, there, answers, _):
        exchange = await here.open(FetchChunk(b"any %d" % (20 * MIB)), timeout_s=5)
        assert await exchange.reply(timeout_s=5) == ChunkFollows(20 * MIB)
        await advance(1)
        await here.call(AskMembers(1), timeout_s=5)  # the link itself is not held up
        assert there.sent_bytes < STREAM_CREDIT_BYTES + 100_000
        first = await exchange.read(MIB)
        assert first == content(20 * MIB)[: len(first)]
        rest = bytearray(20 * MIB - len(first))
        assert await exchange.read_into(rest) == len(rest)
        assert first + rest == content(20 * MIB)
        assert await exchange.read(1) == b""
        assert answers.started == []


async def test_a_sender_can_reuse_its_buffer():
    async with linked() as (here, _, _, _):
        async with await here.open(FetchChunk(b"pieces 700000"), timeout_s=5) as exchange:
            await exchange.reply(timeout_s=5)
            data = bytearray(700_000)
            assert await exchange.read_into(data) == 700_000
        assert data == content(700_000)


async def test_an_early_answer_stops_the_sender():
    async with linked() as (here, _, _, answers):
        data = content(20 * MIB)
        assert await send_bytes(here, StoreChunk(b"have it", len(data)), data, timeout_s=5) == Stored(True)
        with pytest.raises(NotEnoughCopies):
            await send_bytes(here, StoreChunk(b"full disk", len(data)), data, timeout_s=5)
        assert here.sent_bytes < 10 * MIB
        assert answers.ended == ["", "NotEnoughCopies"]
        async with await here.open(StoreChunk(b"have it", len(data)), timeout_s=5) as exchange:
            assert await exchange.reply(timeout_s=5) == Stored(True)
            before = here.sent_bytes
            await exchange.send(data, last=True)
            assert here.sent_bytes - before < 1000
            assert await exchange.reply(timeout_s=5) == Stored(True)


async def test_the_reader_gets_the_error_of_a_failing_responder():
    async with linked() as (here, _, _, _):
        exchange = await here.open(FetchChunk(b"broken 100000"), timeout_s=5)
        assert await exchange.reply(timeout_s=5) == ChunkFollows(100_000)
        with pytest.raises(ChunkNotFound):
            await exchange.read_into(bytearray(100_000))
        assert exchange.cancelled.is_set()


async def test_the_handler_gets_the_reset_of_a_failing_requester():
    async with linked() as (here, _, _, answers):
        exchange = await here.open(StoreChunk(b"a", 1000), timeout_s=5)
        await exchange.send(bytes(500))
        await answers.begun.wait()
        await exchange.reset(Cancelled("Ctrl-C"))
        await answers.stopped.wait()
        assert answers.ended in (["Cancelled"], ["CancelledError"])
        with pytest.raises(Cancelled, match="Ctrl-C"):
            await exchange.send(b"more")
        await advance_until(lambda: here.idle)


async def test_leaving_an_exchange_unfinished_resets_it():
    async with linked() as (here, there, _, _):
        async with await here.open(FetchChunk(b"any %d" % (20 * MIB)), timeout_s=5) as exchange:
            await exchange.reply(timeout_s=5)
        await advance_until(lambda: there.idle and here.idle)


async def test_a_cancelled_send_does_not_corrupt_the_stream():
    """The stretch is half sent and its memory goes back to the caller, so the exchange must end."""
    async with linked() as (here, _, _, answers):
        exchange = await here.open(AskChunks(b"never reads"), timeout_s=5)
        sending = asyncio.create_task(exchange.send(bytes(5 * MIB)))
        await answers.begun.wait()
        await advance_until(lambda: here.sent_bytes > MIB)
        sending.cancel()
        with pytest.raises(asyncio.CancelledError):
            await sending
        with pytest.raises(Cancelled):
            await exchange.send(b"more")
        await answers.stopped.wait()


async def test_a_cancelled_read_can_be_repeated():
    async with linked() as (here, _, _, answers):
        exchange = await here.open(FetchChunk(b"later 1000"), timeout_s=5)
        await exchange.reply(timeout_s=5)
        reading = asyncio.create_task(exchange.read_into(bytearray(10)))
        await settle()
        reading.cancel()
        with pytest.raises(asyncio.CancelledError):
            await reading
        answers.go_on.set()
        data = bytearray(1000)
        assert await exchange.read_into(data) == 1000
        assert data == content(1000)


async def test_closing_ends_open_exchanges_on_both_sides():
    async with linked() as (here, there, _, answers):
        asking = asyncio.create_task(here.call(AskChunks(b"a"), timeout_s=60))
        await answers.begun.wait()
        await there.close("the node stops")
        assert answers.ended == ["CancelledError"]
        with pytest.raises(PeerUnreachable, match="the node stops"):
            await asking
        assert "the node stops" in await here.wait_closed()
        with pytest.raises(PeerUnreachable, match="the node stops"):
            await here.call(AskMembers(1), timeout_s=5)
        with pytest.raises(PeerUnreachable):
            await here.open(AskMembers(1), timeout_s=5)
        await there.close("again")


async def test_complete_messages_received_before_a_loss_can_be_read():
    async with linked() as (here, there, _, _):
        exchange = await here.open(FetchChunk(b"any 1000"), timeout_s=5)
        await exchange.reply(timeout_s=5)
        await advance_until(lambda: here.idle)
        there.wire.abort("pulled the plug")
        await here.wait_closed()
        assert await exchange.read(5000) == content(1000)
        assert await exchange.read(5000) == b""


async def test_a_client_sends_requests_over_the_control_socket(tmp_path):
    async with controlled(tmp_path), client(tmp_path) as link:
        assert (link.role, link.peer, link.address) == ("local", None, f"{tmp_path}/control")
        exchange = await link.open(StoreFile("k", bytes(16), -1, 0, 0), timeout_s=5)
        scratch = bytearray(100_001)
        for _ in range(50):
            await exchange.send(scratch)
        await exchange.finish()
        reply = await exchange.reply(timeout_s=5)
        assert getattr(reply, "size", 0) == 50 * 100_001
        with pytest.raises(NotAllowed):
            await link.call(StoreChunk(b"a", 1), timeout_s=5)


async def test_watching_ends_when_the_node_ends_it(tmp_path):
    async with controlled(tmp_path), client(tmp_path) as link:
        exchange = await link.open(Watch(3.0), timeout_s=5)
        assert await exchange.reply(timeout_s=5) == WatchStarted()
        events = [await exchange.interim() for _ in range(4)]
        assert events == [EventsDropped(0), EventsDropped(1), EventsDropped(2), None]


async def test_a_client_accepts_no_requests():
    async with listening() as node:
        here = await dial(node)
        there = await node.links.get()
        with pytest.raises(NotAllowed, match="accepts no requests"):
            await there.call(AskMembers(1), timeout_s=5)
        await here.close()


async def test_a_forbidden_request_is_refused_and_logged_once(caplog):
    async with linked() as (here, _, _, answers):
        for _ in range(3):
            with pytest.raises(NotAllowed, match="ListKeys is not allowed for the role 'full'"):
                await here.call(ListKeys(), timeout_s=5)
            with pytest.raises(NotAllowed):
                await here.call(GetStatus(), timeout_s=5)
        here.notify(Done())
        await here.call(AskMembers(1), timeout_s=5)
        assert answers.notes == []
        assert caplog.text.count("ListKeys is not allowed for") == 1


async def test_a_message_that_the_peer_does_not_know_fails_locally_and_the_link_stays_open(monkeypatch):
    for kind in (FetchChunk, ChunksHeld, EventsDropped, ShareAddresses):
        monkeypatch.setattr(kind, "protocol", PROTOCOL_MAX + 1)
    async with linked() as (here, there, _, answers):
        with pytest.raises(PeerTooOld, match=f"node {ANN.node_id.short}.* runs an older dfs.*upgrade it"):
            await here.call(FetchChunk(b"whole 1"), timeout_s=5)
        assert not here.notify(ShareAddresses([]))
        assert not answers.started
        answers.go_on.set()
        with pytest.raises(Refused, match=f"node {BEN.node_id.short}.* runs an older dfs"):  # the reply
            await here.call(AskChunks(b"", 0), timeout_s=5)
        there.role = "operator"
        with pytest.raises(Refused, match="older dfs"):  # an event
            await (await here.open(Watch(1), timeout_s=5)).interim()
        there.role = "full"
        assert await here.call(AskMembers(1), timeout_s=5) == MembersKnown(1, 3, [])
