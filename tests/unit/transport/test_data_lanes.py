"""Lanes over real sockets: chunks use separate connections, and fall back to the link when a lane fails."""

import asyncio
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from dfs_core.encoding.peer_messages import AskLane, ChunkFollows, FetchChunk, StoreChunk, Stored
from dfs_core.errors import ChunkNotFound, NotAllowed, NotEnoughCopies, PeerUnreachable
from dfs_core.limits import LANES_PER_LINK, MIB
from dfs_core.transport.data_lanes import TOKEN_BYTES, Lane, LaneLost, LanePool, _set_timeout
from dfs_core.transport.hello import CODECS
from dfs_core.util import cipher_speed
from tests.support.virtual_time import advance_until

from .nodes import ANN, BEN, content
from .test_mesh import connected, introduce, links, meshed

pytestmark = pytest.mark.real_time  # lanes block in threads

SIZE = 4 * MIB + 16


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    """A lane that is not open in time is given up, and is not tried again for a minute."""
    monkeypatch.setattr("dfs_core.transport.data_lanes.HELLO_TIMEOUT_S", 60.0)


async def store(node, other, address=b"a", size=SIZE):
    """The other one answers only if it got the very bytes."""
    answer = await node.mesh.send_bytes(other, StoreChunk(address, size), content(size), timeout_s=60)
    assert answer == Stored(had=address == b"have it")


async def only_link(node, other):
    introduce([node, other], [node.member(addresses=()), other.member()])
    await advance_until(lambda: connected(node, other))
    return links(node, other)[0]


async def laned(node, other):
    """Their only link, once there is a lane beside it that nobody uses."""
    link = await only_link(node, other)
    node.mesh.lanes.release(await node.mesh.lanes.acquire(link))
    return link


async def fetching(node, other):
    """A request over a lane that has begun and is not answered."""
    await laned(node, other)
    other.answers.begun.clear()
    other.answers.stopped.clear()
    fetch = node.mesh.fetch_bytes(other.id, FetchChunk(b"later 100"), size_max=SIZE, timeout_s=60)
    asked = asyncio.create_task(fetch)
    await other.answers.begun.wait()
    return asked


async def test_a_lane_can_be_opened_before_there_is_a_request():
    async with meshed(ANN, BEN) as (ann, ben):
        link = await only_link(ann, ben)
        ann.mesh.prepare([ben.id])
        await advance_until(lambda: len(link.lanes) == 1)


@pytest.mark.parametrize("codec", CODECS)
async def test_a_lane_uses_the_codec_of_its_link(codec, monkeypatch):
    (other,) = (each for name, each in CODECS.items() if name != codec)
    monkeypatch.setattr(type(other), "encode", None)
    async with meshed(ANN, BEN, codecs=(codec,)) as (ann, ben):
        link = await laned(ann, ben)
        await store(ann, ben.id)
        _, data = await ann.mesh.fetch_bytes(ben.id, FetchChunk(b"whole 100"), size_max=SIZE, timeout_s=60)
        assert (data, link.lanes_sent_bytes, link.lanes_received_bytes) == (content(100), SIZE, 100)


async def test_closing_the_pool_closes_a_lane_that_is_being_opened():
    ours, silent = socket.socketpair()

    async def connect(link):
        return ours

    with ours, silent:
        async with meshed(ANN, BEN) as (ann, ben):
            link, pool = await only_link(ann, ben), LanePool(connect)
            pool.prepare(link)
            await advance_until(lambda: len(link.lanes) == 1)
            await pool.close()
            assert not link.lanes and ours.fileno() == -1


async def test_chunks_use_lanes_and_count_for_the_link():
    async with meshed(ANN, BEN) as (ann, ben):
        link = await laned(ann, ben)
        before, counted = link.wire.sent_bytes + link.wire.received_bytes, link.sent_bytes
        await asyncio.gather(*(store(ann, ben.id) for _ in range(8)))
        assert 1 < len(link.lanes) <= LANES_PER_LINK
        assert link.sent_bytes > counted + 8 * SIZE
        for size in (0, 1, SIZE):
            reply, data = await ann.mesh.fetch_bytes(
                ben.id, FetchChunk(b"whole %d" % size), size_max=SIZE, timeout_s=60
            )
            assert (reply, data) == (ChunkFollows(size), content(size))
        assert link.wire.sent_bytes + link.wire.received_bytes < before + 10_000


async def test_a_lane_returns_answers_and_errors_like_a_link_and_stays_open():
    async with meshed(ANN, BEN) as (ann, ben):
        link = await laned(ann, ben)
        lanes = set(link.lanes)
        await store(ann, ben.id, b"have it")  # of which the handler reads nothing
        with pytest.raises(NotEnoughCopies, match="no room"):
            await store(ann, ben.id, b"full disk")
        with pytest.raises(ChunkNotFound):
            await ann.mesh.fetch_bytes(ben.id, FetchChunk(b"missing"), size_max=SIZE, timeout_s=60)
        assert link.lanes == lanes


@pytest.mark.parametrize("side", ["the sender's", "the holder's"])
async def test_a_chunk_interrupted_by_a_closed_lane_uses_the_link(side, monkeypatch):
    broken: list[Lane] = []
    read_into = Lane.read_into

    async def break_once(lane: Lane, buffer: memoryview) -> None:
        if not broken:
            broken.append(lane)
            await read_into(lane, buffer[: MIB // 2])
            for each in [lane] if side == "the holder's" else list(link.lanes):
                each.drop()
        await read_into(lane, buffer)

    async with meshed(ANN, BEN) as (ann, ben):
        link = await laned(ann, ben)
        monkeypatch.setattr(Lane, "read_into", break_once)
        await store(ann, ben.id)
        assert broken
        await advance_until(lambda: "PeerUnreachable" in ben.answers.ended)  # it may end after the second request
        await advance_until(lambda: not link.lanes)


async def test_a_chunk_on_a_stalled_lane_uses_the_link(monkeypatch):
    deaf: list[Lane] = []

    async def never(lane: Lane, buffer: memoryview) -> None:
        deaf.append(lane)
        await asyncio.Event().wait()

    async with meshed(ANN, BEN) as (ann, ben):
        (lane,) = (await laned(ann, ben)).lanes
        _set_timeout(lane._connection, 0.1)  # only the sender gives up, so the holder always gets the request
        monkeypatch.setattr(Lane, "read_into", never)
        await store(ann, ben.id, size=16 * MIB)  # more than the system takes in for somebody who does not read
        await advance_until(lambda: deaf)


async def test_a_cancelled_request_ends_its_handler_and_releases_the_buffer():
    async with meshed(ANN, BEN) as (ann, ben):
        asked = await fetching(ann, ben)
        asked.cancel()
        with pytest.raises(asyncio.CancelledError):
            await asked
        ben.answers.go_on.set()
        await ben.answers.stopped.wait()
        await store(ann, ben.id)


async def test_a_lane_token_is_valid_once_and_for_one_node():
    async with meshed(ANN, BEN) as (ann, ben):
        link = await laned(ann, ben)
        offered = await link.call(AskLane(), timeout_s=60)
        assert len(offered.token) == TOKEN_BYTES

        async def dial(secret):
            connection = socket.create_connection(("127.0.0.1", ben.port))
            lane = Lane(connection, link, threads, secret, offered.token)
            try:
                await lane.open()
                await lane.send_request(StoreChunk(b"a", 4), b"1234", timeout_s=60)
            finally:
                await lane.close()

        with ThreadPoolExecutor() as threads:
            with pytest.raises(LaneLost):
                await dial(bytes(32))  # by somebody who has seen the token on its way
            with pytest.raises(LaneLost):
                await dial(offered.secret)  # for whom it was, but it is spent
        assert StoreChunk(b"a", 4) not in ben.answers.started
        await store(ann, ben.id)


@pytest.mark.parametrize(
    ("asked", "listener_prefers", "chacha"),
    [
        (AskLane(has_chacha=True), False, False),
        (AskLane(has_chacha=True), True, True),
        (AskLane(has_chacha=True, prefers_chacha=True), False, True),
        pytest.param(AskLane(), True, False, id="an older release"),
    ],
)
async def test_a_lane_uses_chacha_if_either_side_lacks_aes_instructions(monkeypatch, asked, listener_prefers, chacha):
    monkeypatch.setattr(cipher_speed, "prefers_chacha", lambda: listener_prefers)
    async with meshed(ANN, BEN) as (ann, ben):
        link = await laned(ann, ben)
        offered = await link.call(asked, timeout_s=60)
        assert offered.chacha == chacha
        with ThreadPoolExecutor() as threads:
            connection = socket.create_connection(("127.0.0.1", ben.port))
            lane = Lane(connection, link, threads, offered.secret, offered.token, chacha=chacha)
            try:
                await lane.open()
                assert await lane.send_request(StoreChunk(b"a", 4), content(4), timeout_s=60) == Stored(False)
            finally:
                await lane.close()


async def test_the_number_of_lanes_is_limited():
    async with meshed(ANN, BEN) as (ann, ben):
        link = await laned(ann, ben)
        for _ in range(LANES_PER_LINK - 1):
            await link.call(AskLane(), timeout_s=60)
        with pytest.raises(NotAllowed):
            await link.call(AskLane(), timeout_s=60)


async def test_a_removed_member_loses_its_lanes_with_its_links():
    async with meshed(ANN, BEN) as (ann, ben):
        asked, there = await fetching(ann, ben), links(ben, ann)[0]
        assert there.lanes
        ben.mesh.set_members([ben.member()])
        assert all(lane.lost for lane in there.lanes if isinstance(lane, Lane))
        with pytest.raises(PeerUnreachable):
            await asked
        await advance_until(lambda: not there.lanes)


async def test_an_unused_lane_is_closed(monkeypatch):
    monkeypatch.setattr("dfs_core.transport.data_lanes.LANE_IDLE_S", 0.05)
    async with meshed(ANN, BEN) as (ann, ben):
        link = await laned(ann, ben)
        await advance_until(lambda: not link.lanes)
        await store(ann, ben.id)
