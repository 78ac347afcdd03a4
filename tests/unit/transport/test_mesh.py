"""The mesh: one link to each member, liveness, duplicate links, redialling and requests."""

import asyncio
import itertools
import logging
from collections import namedtuple
from contextlib import asynccontextmanager
from functools import partial
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from dfs_core.clock import SystemClock
from dfs_core.crypto.identity import AddressRecord
from dfs_core.encoding.control_messages import GetStatus
from dfs_core.encoding.peer_messages import (
    AskChunks,
    AskMembers,
    FetchChunk,
    MembersKnown,
    ShareRecovery,
    StoreChunk,
    Stored,
)
from dfs_core.errors import NotAllowed, PeerTimeout, PeerUnreachable, RemoteProtocolError
from dfs_core.limits import DIAL_BACKOFF_S_MAX, DIAL_BACKOFF_S_MIN, DOWN_AFTER_S, MIB, RECONNECT_WAIT_S, SUSPECT_AFTER_S
from dfs_core.model.consensus.raft_types import TimeoutNow
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.model.members.member import Member
from dfs_core.transport.hello import HelloFields
from dfs_core.transport.link import Link
from dfs_core.transport.link_state_machine import Timing
from dfs_core.transport.listener import TlsNetwork
from dfs_core.transport.mesh import Backoff, Mesh, Peer, fetch_bytes, replaces_link
from dfs_core.transport.tls import joiner_context
from tests.support.virtual_time import advance, advance_until

from .nodes import ANN, BEN, CAT, EVE, Answers, content, dial, linked

NONCES = itertools.count(1)


class Meshed:
    """One node with a mesh, and what happened to it."""

    def __init__(self, identity, **more):
        nonce = next(NONCES).to_bytes(16, "big")
        self.identity, self.id = identity, identity.node_id
        self.answers, self.clock, self.network = Answers(), SystemClock(), TlsNetwork(identity)
        self.came: list[NodeId] = []
        self.went: list[tuple[NodeId, str]] = []
        self.records: list[tuple[NodeId, bytes]] = []
        self.facts = HelloFields(boot_nonce=nonce, address_record=more.pop("record", b""))
        self.mesh = Mesh(
            here=identity.node_id,
            cluster=ClusterId(b"c" * 16),
            local_hello=lambda: self.facts,
            handler=self.answers,
            notified=self.answers.notified,
            clock=self.clock,
            random=Random(1),
            connected=lambda node, address: self.came.append(node),
            lost=lambda node, reason: self.went.append((node, reason)),
            on_address_record=lambda node, record: self.records.append((node, record)),
            network=self.network,
            **more,
        )
        self.port = 0

    async def listen(self) -> None:
        self.port = await self.mesh.listen("127.0.0.1", 0)

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    def member(self, role="full", addresses=None):
        known = (self.address,) if addresses is None else addresses
        return Member(self.id, self.identity.certificate, role, "", 0, "joined", known, 0)


def introduce(nodes, members=None):
    """Give everyone the same member list."""
    everyone = list(nodes)
    listed = [node.member() for node in everyone] if members is None else list(members)
    for node in everyone:
        node.mesh.set_members(listed)


def connected(*nodes: Meshed) -> bool:
    return all(node.mesh.alive() == {other.id for other in nodes} - {node.id} for node in nodes)


def links(node: Meshed, other: Meshed) -> tuple[Link, ...]:
    return node.mesh.links(other.id)


def dials_of(node: Meshed, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The addresses that it dials from now on."""
    dialled, really_dial = list[str](), node.network.dial

    async def noted(address: str, *arguments: Any, **more: Any) -> Link:
        dialled.append(address)
        return await really_dial(address, *arguments, **more)

    monkeypatch.setattr(node.network, "dial", noted)
    return dialled


@asynccontextmanager
async def meshed(*identities, **more):
    nodes = [Meshed(identity, **more) for identity in identities]
    for node in nodes:
        await node.listen()
    try:
        yield nodes
    finally:
        await asyncio.gather(*(node.mesh.close() for node in nodes))


@asynccontextmanager
async def joined(*identities):
    """Nodes that know each other and are connected."""
    async with meshed(*identities) as nodes:
        introduce(nodes)
        await advance_until(lambda: connected(*nodes))
        yield nodes


async def test_all_members_connect_by_the_member_list():
    async with joined(ANN, BEN, CAT) as nodes:
        for node, other in itertools.permutations(nodes, 2):
            assert await node.mesh.call(other.id, AskMembers(4), timeout_s=5) == MembersKnown(4, 3, [])
            assert node.came.count(other.id) == 1
            status = node.mesh.status(other.id)
            assert (status.state, status.error) == ("up", "")
            assert node.mesh.why_down(other.id) == ""
            assert node.mesh.notify(other.id, TimeoutNow(2))
        await advance_until(lambda: all(node.answers.notes == [TimeoutNow(2)] * 2 for node in nodes))


async def test_a_member_cannot_pretend_to_be_the_owner_of_the_recovery_sheet():
    """Otherwise the owner would get only the rights of that member."""
    async with meshed(ANN, EVE) as (ann, eve):
        ann.mesh.set_authority(eve.identity.certificate)
        introduce([ann], [ann.member(), eve.member("operator")])
        link = await dial(ann, EVE, purpose="control")
        with pytest.raises(NotAllowed, match="for the role 'recovery'"):
            await link.call(StoreChunk(b"a", 1), timeout_s=5)
        await link.close()


async def test_simultaneous_dials_leave_one_link_without_losing_requests():
    async with joined(ANN, BEN) as (ann, ben):
        asking = [
            asyncio.create_task(node.mesh.call(other.id, AskMembers(number), timeout_s=10))
            for number in range(50)
            for node, other in ((ann, ben), (ben, ann))
        ]
        assert len(await asyncio.gather(*asking)) == 100
        await advance_until(lambda: len(links(ann, ben)) == len(links(ben, ann)) == 1)
        assert ann.went == ben.went == []


async def test_a_second_link_is_closed_by_its_dialler_only_when_it_is_idle():
    small, large = sorted((ANN, BEN), key=lambda identity: identity.node_id)
    async with meshed(small, large) as (one, other):
        introduce([one, other], [one.member(addresses=()), other.member()])  # only the smaller id dials: its link stays
        await advance_until(lambda: connected(one, other))
        first = links(one, other)[0]
        other.mesh.set_addresses(one.id, [one.address])
        await other.mesh.reach(one.id)
        (second,) = (link for link in links(other, one) if link.dialled)
        await advance_until(lambda: len(links(one, other)) == 2)
        assert one.mesh.link(other.id) is first
        assert other.mesh.link(one.id) is not second
        asking = asyncio.create_task(second.call(AskChunks(b"a"), timeout_s=30))
        await one.answers.begun.wait()
        await advance(2)
        one.answers.go_on.set()
        await asking
        await second.wait_closed()
        await advance_until(lambda: len(links(one, other)) == 1)
        assert one.mesh.link(other.id) is first
        assert one.went == other.went == []


async def test_the_node_at_a_bootstrap_address_is_identified_by_its_key():
    async with meshed(ANN, BEN) as (ann, ben):
        introduce([ann, ben], [ann.member(addresses=()), ben.member(addresses=())])
        assert ann.mesh.alive() == frozenset()
        assert ann.mesh.why_down(ben.id)
        ann.mesh.add_bootstrap([ben.address])
        await advance_until(lambda: connected(ann, ben))
        assert ann.mesh.status(ben.id).address == ben.address


async def test_a_bootstrap_address_of_a_member_is_dialled_twice_only_if_another_member_is_there(monkeypatch):
    async with meshed(ANN, BEN, CAT) as (ann, ben, cat):
        dialled, really_dial = list[NodeId | None](), ann.network.dial

        async def noted(address: str, *arguments: Any, expected: NodeId | None, **more: Any) -> Link:
            dialled.append(expected)
            return await really_dial(address, *arguments, expected=expected, **more)

        monkeypatch.setattr(ann.network, "dial", noted)
        members = [ann.member(addresses=()), ben.member(addresses=(cat.address,)), cat.member(addresses=())]
        introduce([ann], members)  # the others reject her for now
        ann.mesh.set_addresses(ben.id, [ben.address])
        ann.mesh.add_bootstrap([ben.address])
        await advance(2)
        assert set(dialled) == {ben.id}

        introduce([cat], members)
        ann.mesh.set_addresses(ben.id, [])
        ann.mesh.add_bootstrap([cat.address])
        await advance_until(lambda: connected(ann, cat))


async def test_a_bootstrap_address_of_an_unknown_node_is_reported_once(caplog, monkeypatch):
    caplog.set_level(logging.INFO)
    async with meshed(ANN, EVE) as (ann, eve):
        introduce([ann], [ann.member(addresses=())])
        introduce([eve], [eve.member(addresses=()), ann.member(addresses=())])
        tries = dials_of(ann, monkeypatch)
        ann.mesh.add_bootstrap([eve.address])
        await advance_until(lambda: len(tries) == 3)
        assert caplog.text.count(f"bootstrap {eve.address}") == 1, "each time the same"
        assert ann.came == eve.came == []


async def test_a_node_never_connects_to_itself(caplog):
    caplog.set_level(logging.INFO)
    async with meshed(ANN, BEN) as (ann, ben):
        introduce([ann, ben])
        ann.mesh.add_bootstrap([ann.address])
        await advance_until(lambda: connected(ann, ben))
        await advance_until(lambda: "is this node itself" in caplog.text)
        assert ann.came == [ben.id]
        with pytest.raises(PeerUnreachable, match="not a member"):
            await ann.mesh.call(ann.id, AskMembers(1), timeout_s=5)


async def test_a_suggested_address_is_used_only_if_the_key_matches():
    async with meshed(ANN, BEN, CAT) as (ann, ben, cat):
        ann.mesh.set_members([ann.member(), ben.member(), cat.member()])
        ann.mesh.set_addresses(ben.id, ["127.0.0.1:1"])
        cat.mesh.set_members([ann.member(), cat.member()])
        ann.mesh.suggest(ben.id, [cat.address])
        await advance_until(lambda: "a different node responds at that address" in ann.mesh.why_down(ben.id))
        ben.mesh.set_members([ann.member(), ben.member()])
        ben.mesh.set_addresses(ann.id, ["127.0.0.1:1"])  # only the suggestion can bring them together
        ann.mesh.suggest(ben.id, [ben.address])
        await advance_until(lambda: ben.id in ann.mesh.alive())


async def test_a_removed_member_loses_its_links_immediately():
    async with joined(ANN, BEN, CAT) as (ann, ben, cat):
        asking = asyncio.create_task(cat.mesh.call(ann.id, FetchChunk(b"later 10"), timeout_s=30))
        await ann.answers.begun.wait()
        ann.mesh.set_members([ann.member(), ben.member(), cat.member().with_state("removed")])
        assert ann.mesh.alive() == {ben.id}
        assert ann.mesh.link(cat.id) is None
        assert ann.went == [(cat.id, "the node is no longer a member of the cluster")]
        with pytest.raises(PeerUnreachable, match="no longer a member"):
            await asking
        assert ann.mesh.why_down(cat.id) == "it is not a member"
        await advance_until(lambda: cat.mesh.alive() == {ben.id})
        await advance_until(lambda: "it was removed from the cluster" in cat.mesh.why_down(ann.id))


async def test_a_new_member_is_accepted_without_a_restart():
    async with meshed(ANN, BEN) as (ann, ben):
        introduce([ben])
        ben.mesh.set_members([ann.member(), ben.member()])
        ann.mesh.set_members([ann.member()])
        await advance_until(lambda: "may not know this node" in ben.mesh.why_down(ann.id))
        ann.mesh.set_members([ann.member(), ben.member()])
        await advance_until(lambda: connected(ann, ben))


async def test_a_changed_role_applies_immediately():
    async with joined(ANN, BEN) as (ann, ben):
        before = list(links(ben, ann))
        introduce([ann, ben], [ann.member(), ben.member("vault")])
        await advance_until(lambda: connected(ann, ben) and [link.role for link in links(ann, ben)] == ["vault"])
        await advance_until(lambda: len(links(ben, ann)) == 1 and links(ben, ann)[0] not in before)
        await advance_until(lambda: ben.mesh.notify(ann.id, ShareRecovery(1, b"", [])))
        assert await ben.mesh.call(ann.id, AskMembers(1), timeout_s=5)
        assert ann.answers.notes == []  # vaults must not say where snapshots are


async def test_a_node_says_goodbye_and_is_connected_again_after_its_restart():
    before = asyncio.all_tasks()
    async with joined(ANN, BEN) as (ann, ben):
        await ben.mesh.close()
        await advance_until(lambda: bool(ann.went))
        ((node, reason),) = ann.went
        assert (node, reason[:15]) == (ben.id, "it said goodbye")
        assert ann.mesh.alive() == frozenset()
        assert not ann.mesh.notify(ben.id, TimeoutNow(1))
        with pytest.raises(PeerUnreachable):
            await ann.mesh.call(ben.id, AskMembers(1), timeout_s=5)
        again = Meshed(BEN)
        await again.listen()
        introduce([again], [ann.member(), again.member()])
        ann.mesh.set_addresses(ben.id, [again.address])
        await advance_until(lambda: connected(ann, again))
        assert ann.came == [ben.id, ben.id]
        await again.mesh.close()
    await advance_until(lambda: asyncio.all_tasks() <= before)


async def test_the_old_link_of_a_restarted_peer_is_replaced():
    """Its old link may look alive for seconds: a power cut says no goodbye."""
    async with meshed(ANN, BEN) as (ann, ben):
        introduce([ann, ben], [ann.member(addresses=()), ben.member()])  # the old process must not dial again
        await advance_until(lambda: connected(ann, ben))
        stale = ann.mesh.link(ben.id)
        again = Meshed(BEN)
        introduce([again], [ann.member(), again.member(addresses=())])
        await advance_until(lambda: ann.mesh.link(ben.id) not in (None, stale))
        assert ann.went == [(ben.id, "it was restarted")]
        assert ann.came == [ben.id, ben.id]
        await again.mesh.close()


async def test_addresses_may_come_before_their_node_is_a_member_and_wrong_ones_are_skipped():
    async with meshed(ANN, BEN, CAT) as (ann, ben, cat):
        ann.mesh.set_addresses(ben.id, [cat.address, "nonsense", "127.0.0.1:1", ben.address])
        introduce([ann, ben, cat], [node.member(addresses=()) for node in (ann, ben, cat)])
        await advance_until(lambda: connected(ann, ben) or ann.mesh.alive() == {ben.id})
        assert ann.mesh.status(ben.id).address == ben.address


async def test_a_refused_node_does_not_try_the_peers_other_addresses(monkeypatch):
    """What it is refused for would be forgotten for a wrong address, and with it that it must end."""
    async with meshed(ANN) as (ann,), meshed(BEN, judge=lambda node, hello: "refused: not you") as (ben,):
        tries = dials_of(ann, monkeypatch)
        introduce([ann, ben], [ann.member(addresses=()), ben.member(addresses=(ben.address, "127.0.0.1:1"))])
        await advance_until(lambda: len(tries) == 3)
        assert tries == [ben.address] * 3
        assert "goodbye: refused: not you" in ann.mesh.why_down(ben.id)


async def test_the_signed_addresses_of_a_peer_are_passed_on():
    record = AddressRecord.signed(BEN, ("192.0.2.1:3000",), 5).encode()
    async with meshed(ANN) as (ann,), meshed(BEN, record=record) as (ben,):
        introduce([ann, ben])
        await advance_until(lambda: connected(ann, ben))
        assert set(ann.records) == {(ben.id, record)}
        assert ben.records == []


@pytest.mark.real_time  # with data lanes
async def test_bytes_can_be_sent_and_received():
    async with joined(ANN, BEN) as (ann, ben):
        await advance_until(lambda: len(links(ann, ben)) == len(links(ben, ann)) == 1)
        data = content(3 * MIB)
        assert await ann.mesh.send_bytes(ben.id, StoreChunk(b"a", len(data)), data, timeout_s=20) == Stored(False)
        _, fetched = await ann.mesh.fetch_bytes(ben.id, FetchChunk(b"any 100000"), size_max=MIB, timeout_s=20)
        assert fetched == content(100_000)
        lanes, ann.mesh.lanes = ann.mesh.lanes, None  # a lane would stand still until it is given up
        for odd in (b"short 1000", b"long 1000", b"any 2000000"):
            with pytest.raises(RemoteProtocolError, match="announced"):
                await ann.mesh.fetch_bytes(ben.id, FetchChunk(odd), size_max=MIB, timeout_s=20)
        with pytest.raises(PeerTimeout):
            await ann.mesh.call(ben.id, AskChunks(b"a"), timeout_s=0.05)
        ann.mesh.lanes = lanes
        await ann.mesh.fetch_bytes(ben.id, FetchChunk(b"any 100000"), size_max=MIB, timeout_s=20)
        assert ann.mesh.status(ben.id).received_bytes > 100_000
        assert ann.mesh.status(ben.id).sent_bytes > 0


async def test_operators_are_served_and_disconnected_when_removed():
    async with meshed(ANN) as (ann,):
        operator = Member(CAT.node_id, CAT.certificate, "operator", "", 0, "joined", (), 0)
        ann.mesh.set_members([ann.member(), operator])
        guest = await dial(ann, CAT, purpose="control")
        joiner = await dial(ann, EVE, context=joiner_context(), purpose="join", node=b"", cluster=b"")
        asking = asyncio.create_task(guest.call(GetStatus(), timeout_s=30))
        await ann.answers.begun.wait()
        assert ann.mesh.alive() == frozenset()
        ann.mesh.set_members([ann.member()])
        with pytest.raises(PeerUnreachable, match="no longer a member"):
            await asking
        assert not joiner.closed
        await joiner.close()


async def test_when_the_network_is_back_all_peers_are_expected_to_reconnect():
    """Not only the first one: a node that slept for an hour lost them all long ago."""
    async with joined(ANN, BEN, CAT) as (ann, ben, cat):
        await cat.mesh.close()
        await advance(RECONNECT_WAIT_S + 1)
        assert not ann.mesh.returning()
        ann.mesh.disconnect(ben.id, "the cable was pulled")
        assert ann.mesh.link(ben.id) is None
        await advance_until(lambda: ann.mesh.link(ben.id) is not None)
        assert ann.mesh.returning() == {cat.id}


async def test_a_banned_peer_gets_no_link_until_it_is_allowed_again():
    async with meshed(ANN, BEN, CAT) as (ann, ben, cat):
        # Only Ann dials at first, or a handshake that began before the ban could end after it.
        introduce([ann, ben, cat], [ann.member(addresses=()), ben.member(), cat.member()])
        await advance_until(lambda: connected(ann, ben, cat))
        ann.mesh.ban(ben.id, 3600.0)
        await advance_until(lambda: ben.id not in ann.mesh.alive() and ann.id not in ben.mesh.alive())
        assert 3500 < ann.mesh.status(ben.id).banned_s <= 3600
        assert "banned on this node" in ann.mesh.why_down(ben.id)
        came = ben.came.count(ann.id)
        ben.mesh.set_addresses(ann.id, [f"localhost:{ann.port}"])  # it dials at once
        await advance_until(
            lambda: ben.mesh.why_down(ann.id).startswith(f"localhost:{ann.port}: it said goodbye: it is banned")
        )
        assert ben.came.count(ann.id) == came, "a link that is refused never was one"
        with pytest.raises(PeerUnreachable, match="banned"):
            await ann.mesh.call(ben.id, AskMembers(1), timeout_s=5)
        assert cat.mesh.alive() == {ann.id, ben.id}
        ann.mesh.ban(ben.id, 0.0)
        await advance_until(lambda: connected(ann, ben, cat))
        assert ann.mesh.status(ben.id).banned_s == 0


async def test_a_banned_peer_is_not_dialled_until_the_ban_ends(monkeypatch):
    async with meshed(ANN, BEN, CAT) as (ann, ben, cat):
        everyone = [ann.member(addresses=()), ben.member(), cat.member()]  # only the one that bans can dial
        introduce([ann, ben, cat], everyone)
        await advance_until(lambda: connected(ann, ben, cat))
        dialled = dials_of(ann, monkeypatch)
        ann.mesh.ban(ben.id, 3600.0)
        await advance_until(lambda: ben.id not in ann.mesh.alive())
        ann.mesh.set_addresses(ben.id, [f"localhost:{ben.port}"])  # otherwise a reason to dial at once
        await advance(DIAL_BACKOFF_S_MAX)
        assert await ann.mesh.call(cat.id, AskMembers(1), timeout_s=5)
        assert dialled == []
        ann.mesh.ban(ben.id, 0.0)
        await advance_until(lambda: connected(ann, ben, cat))
        ann.mesh.ban(ben.id, 0.2)
        await advance_until(
            lambda: ann.went.count((ben.id, "it is banned on this node for a while ('dfs-core peers ban')")) == 2
        )
        await advance_until(lambda: connected(ann, ben, cat))


async def test_a_link_opened_while_its_peer_was_banned_is_closed(monkeypatch):
    async with joined(ANN, BEN) as (ann, ben):
        opened, really_dial = list[Link](), ann.network.dial

        async def slowly(*arguments: Any, **more: Any) -> Link:
            opened.append(await really_dial(*arguments, **more))
            ann.mesh.ban(ben.id, 3600.0)
            return opened[0]

        monkeypatch.setattr(ann.network, "dial", slowly)
        await ann.mesh.reach(ben.id)
        assert opened[0].closed
        assert opened[0] not in links(ann, ben)


MEMBER = Member(BEN.node_id, BEN.certificate, "full", "", 0, "joined", (), 0)


def link_heard(at):
    """As much of a link as a peer looks at."""
    known = {"rtt_s": 0.5, "slow_s": 0.5, "via": None, "address": "h:1", "closed": False}
    return SimpleNamespace(heard_at=at, sent_bytes=7, received_bytes=8, **known)


def peer_with_link(heard_at):
    peer = Peer(MEMBER, 0.0, Random(1))
    peer.links.append(link_heard(heard_at))
    peer.record_activity(heard_at)
    return peer


def test_a_peer_is_up_while_data_arrives_on_any_link():
    peer = Peer(MEMBER, 0.0, Random(1))
    status = peer.status(1.0)
    assert (status.state, status.seen_s, status.rtt_s, status.error) == ("unknown", -1, -1, "not connected yet")
    peer.links += [link_heard(1.0), link_heard(5.0)]
    assert peer.link is peer.links[0]
    status = peer.status(6.0)
    assert (status.state, status.seen_s, status.rtt_s) == ("up", 1.0, 0.5)
    assert (status.sent_bytes, status.received_bytes, status.address) == (7, 8, "h:1")
    silent = 5.0 + SUSPECT_AFTER_S
    assert [(peer.up(at), peer.why_down(at)) for at in (6.0, silent)] == [(True, ""), (False, "no response for 3 s")]
    assert [peer.status(at).state for at in (silent, 5.0 + DOWN_AFTER_S)] == ["suspect", "down"]


def test_a_lost_link_makes_a_peer_suspect_immediately():
    peer = peer_with_link(5.0)
    peer.links.clear()
    peer.error = "pulled the plug"
    peer.lost(5.5)
    assert (peer.link, peer.up(5.5), peer.why_down(5.5)) == (None, False, "pulled the plug")
    assert peer.status(5.5).state == "suspect"


def test_a_lost_peer_is_expected_back_for_a_moment():
    """From when this node noticed, which may have been stopped itself for longer than every limit."""
    peer = peer_with_link(5.0)
    assert not peer.returning(6.0)
    assert peer.returning(500.0), "its link is there, and nothing was read of it yet"
    peer.links.clear()
    peer.lost(500.0)
    assert peer.returning(500.0 + RECONNECT_WAIT_S - 1)
    assert not peer.returning(500.0 + RECONNECT_WAIT_S)


def test_a_new_peer_is_expected_to_connect_soon():
    """A node that has just started waits for the holders of a chunk instead of refusing to read it."""
    peer = Peer(MEMBER, 100.0, Random(1))
    assert peer.returning(100.0 + RECONNECT_WAIT_S - 0.1)
    assert not peer.returning(100.0 + RECONNECT_WAIT_S)


async def test_a_stalled_transfer_is_ended_by_the_link():
    async with linked(timing=Timing(stall_s=0.05)) as (here, there, _, answers):
        with pytest.raises(PeerTimeout, match="made no progress"):
            await fetch_bytes(here, FetchChunk(b"later 9"), size_max=MIB, timeout_s=9)
        await advance_until(lambda: here.idle and there.idle and answers.ended == ["CancelledError"])


SMALL, LARGE = NodeId(b"\x01" * 32), NodeId(b"\x02" * 32)


Seen = namedtuple("Seen", "dialled via", defaults=[None])  # one side's view of a link


@pytest.mark.parametrize(("here", "there"), [(SMALL, LARGE), (LARGE, SMALL)])
def test_both_sides_choose_the_same_of_two_links_by_directness_then_dialler_id_then_age(here, there):
    newer_stays = partial(replaces_link, here=here, there=there)
    assert newer_stays(Seen(True), Seen(False)) is (here is SMALL)
    assert newer_stays(Seen(False), Seen(True)) is (here is LARGE)
    for dialled, other in itertools.product((True, False), repeat=2):
        assert newer_stays(Seen(dialled), Seen(dialled))
        assert newer_stays(Seen(dialled), Seen(other, via=CAT.node_id))
        assert not newer_stays(Seen(dialled, via=CAT.node_id), Seen(other))


def test_pauses_between_dials_differ_and_grow_up_to_a_limit_until_one_succeeds():
    backoff, other = Backoff(Random(1)), Backoff(Random(2))
    ceiling = DIAL_BACKOFF_S_MIN
    for _ in range(20):
        pause_s = backoff.next_s()
        assert ceiling / 2 <= pause_s <= ceiling
        assert pause_s != other.next_s()
        ceiling = min(2 * ceiling, DIAL_BACKOFF_S_MAX)
    assert ceiling == DIAL_BACKOFF_S_MAX
    backoff.reset()
    assert backoff.next_s() <= DIAL_BACKOFF_S_MIN
