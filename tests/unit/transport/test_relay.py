"""Two nodes that accept no incoming connections communicate through a third, over real sockets."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from dfs_core.crypto.identity import Identity
from dfs_core.encoding.message_base import Done
from dfs_core.encoding.peer_messages import AskMembers, FetchChunk, MembersKnown, Relay, StoreChunk, Stored
from dfs_core.errors import NotAllowed, PeerUnreachable
from dfs_core.limits import MIB, RELAY_WINDOW_BYTES
from dfs_core.transport import mesh, relay
from dfs_core.transport.exchange import Exchange
from dfs_core.transport.hello import Hello, HelloFields
from dfs_core.transport.link import connect_tls
from dfs_core.transport.listener import TlsNetwork
from dfs_core.transport.tls import joiner_context
from tests.support.old_protocols import TOO_OLD, announce_protocols
from tests.support.virtual_time import advance, advance_until

from .nodes import ANN, BEN, CAT, content
from .test_mesh import Meshed, introduce, links, meshed


@asynccontextmanager
async def apart():
    """Ann and Ben know no address of each other; both reach Cat."""
    async with meshed(ANN, BEN, CAT) as (ann, ben, cat):
        introduce([ann, ben, cat], [ann.member(addresses=()), ben.member(addresses=()), cat.member()])
        yield ann, ben, cat


def reached(ann, ben):
    return ben.id in ann.mesh.alive() and ann.id in ben.mesh.alive()


@pytest.mark.real_time  # with data lanes
async def test_nodes_that_cannot_be_dialled_connect_through_a_third_one(monkeypatch):
    passed = bytearray()
    send = Exchange.send

    async def overheard(exchange: Exchange, data: bytes, *, last: bool = False) -> None:
        if isinstance(exchange.request, Relay):
            passed.extend(data)
        await send(exchange, data, last=last)

    monkeypatch.setattr(Exchange, "send", overheard)
    async with apart() as (ann, ben, cat):
        await advance_until(lambda: reached(ann, ben))
        assert ann.mesh.status(ben.id).via == cat.id
        assert ann.mesh.relayed_peers() == {ben.id: cat.id}
        assert cat.mesh.relayed_peers() == {}
        assert await ann.mesh.call(ben.id, AskMembers(4), timeout_s=60) == MembersKnown(4, 3, [])
        for size in (1000, 3 * MIB):  # over the link or a lane, whichever there is
            stored = await ann.mesh.send_bytes(ben.id, StoreChunk(b"a", size), content(size), timeout_s=60)
            assert stored == Stored(had=False)
            _, data = await ben.mesh.fetch_bytes(ann.id, FetchChunk(b"x %d" % size), size_max=size, timeout_s=60)
            assert data == content(size)
        assert len(passed) > 4 * MIB
        assert content(3 * MIB)[:64] not in passed
        assert not any(isinstance(request, StoreChunk) for request in cat.answers.started)


async def test_a_direct_link_replaces_the_relay():
    async with apart() as (ann, ben, _):
        await advance_until(lambda: reached(ann, ben))
        ann.mesh.set_addresses(ben.id, [ben.address])
        await advance(mesh.DIRECT_RETRY_S)
        await advance_until(lambda: ann.mesh.status(ben.id).via is None and ben.mesh.status(ann.id).via is None)
        await advance_until(lambda: len(links(ann, ben)) == 1)
        assert ann.went == ben.went == [], "nobody was lost meanwhile"


async def test_a_node_that_is_too_old_is_recognized_through_a_relay(monkeypatch):
    announce_protocols(monkeypatch).update({BEN.node_id: TOO_OLD, CAT.node_id: (19, 20)})  # 0.18.0 connects to both
    async with apart() as (ann, ben, _):
        await advance_until(lambda: ann.mesh.too_old() == [ben.id] and ben.mesh.too_new() == [ann.id])
        for why in (ann.mesh.why_down(ben.id), ben.mesh.why_down(ann.id)):
            assert why.startswith(f"{ben.id.short} runs a release that is too old")


async def way_to(ann, ben, cat):
    """Ann's link to Cat, who reaches Ben by now."""
    await advance_until(lambda: cat.id in ann.mesh.alive() and cat.id in ben.mesh.alive())
    return links(ann, cat)[0]


async def join_through(way, ann, ben, timeout_s):
    through, joining = (way.link.peer, ann.network.socket_through(way)), Hello.of(HelloFields(), purpose="join")
    dialled = {"context": joiner_context(), "expected": ben.id, "hello": joining, "timeout_s": timeout_s}
    await connect_tls("", 0, through=through, **dialled)


async def test_the_removal_of_a_member_ends_its_relays():
    async with apart() as (ann, ben, cat):
        await advance_until(lambda: reached(ann, ben))
        cat.mesh.set_members([ben.member(addresses=()), cat.member()])
        await advance_until(lambda: ben.id not in ann.mesh.alive() and ann.id not in ben.mesh.alive())
        await advance_until(lambda: ben.mesh.relayed_peers() == {})


@pytest.mark.parametrize("limit", ["RELAYS_MAX", "RELAYS_PER_MEMBER"])
async def test_a_relay_serves_a_limited_number_of_connections(limit, monkeypatch):
    async with apart() as (ann, ben, cat):
        await advance_until(lambda: reached(ann, ben))
        monkeypatch.setattr(relay, limit, 1)
        dialler, other = (ann, ben) if links(ann, ben)[0].dialled else (ben, ann)
        with pytest.raises(NotAllowed, match="too many relayed connections"):
            await relay.open_tunnel(links(dialler, cat)[0], other.id)


async def test_a_node_that_reads_nothing_costs_its_relay_one_window(monkeypatch):
    async def deaf(network: TlsNetwork, way: Exchange) -> None:
        await way.respond(Done())
        await asyncio.Event().wait()

    monkeypatch.setattr(TlsNetwork, "take_relayed", deaf)
    async with apart() as (ann, ben, cat):
        link = await way_to(ann, ben, cat)
        way = await relay.open_tunnel(link, ben.id)
        sending = asyncio.create_task(way.send(bytes(8 * MIB)))
        await advance(1)
        assert RELAY_WINDOW_BYTES <= link.sent_bytes < 4 * RELAY_WINDOW_BYTES
        sending.cancel()
        await asyncio.gather(sending, return_exceptions=True)
        with pytest.raises(PeerUnreachable, match="no TLS handshake within"):
            await join_through(await relay.open_tunnel(link, ben.id), ann, ben, timeout_s=0.05)


async def test_no_relay_is_used_while_direct_dials_are_slow_but_succeed(monkeypatch):
    dial = TlsNetwork.dial
    async with meshed(ANN, BEN, CAT) as (ann, ben, cat):

        async def slow(network: TlsNetwork, address: str, *arguments, **more):
            is_with_cat = network is cat.network or address == cat.address
            await asyncio.sleep(3 if is_with_cat else 8)
            return await dial(network, address, *arguments, **more)

        monkeypatch.setattr(TlsNetwork, "dial", slow)
        introduce([ann, ben, cat])
        await advance_until(lambda: reached(ann, ben))
        assert ann.mesh.relayed_peers() == {}


async def test_the_search_for_relays_does_not_grow_with_the_number_of_missing_peers(monkeypatch):
    asked, open_tunnel = [], mesh.open_tunnel
    monkeypatch.setattr(mesh, "open_tunnel", lambda link, node: asked.append(node) or open_tunnel(link, node))
    missing = [Identity.from_seed(bytes([number]) * 32) for number in range(10, 30)]
    async with meshed(ANN, CAT) as (ann, cat):
        introduce([cat], [ann.member(), cat.member()])
        introduce([ann], [ann.member(), cat.member(), *(Meshed(each).member(addresses=()) for each in missing)])
        await advance(1.5 * mesh.RELAY_AFTER_S)
        assert set(asked) == {each.node_id for each in missing}
        asked.clear()
        await advance(10 * mesh.RELAY_AFTER_S)
        assert 0 < len(asked) <= 10 * mesh.SEARCHES_AT_FULL_RATE


async def test_a_joining_node_cannot_use_a_relay():
    async with apart() as (ann, ben, cat):
        way = await relay.open_tunnel(await way_to(ann, ben, cat), ben.id)
        with pytest.raises(PeerUnreachable, match="after the handshake"):
            await join_through(way, ann, ben, timeout_s=30)
