"""Node addresses: what a node announces, the records it keeps of its peers, and discovery on the local network."""

import asyncio
import socket
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import ifaddr
import pytest

from dfs_core.crypto.identity import AddressRecord, Identity
from dfs_core.errors import ConfigError
from dfs_core.limits import GIB
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.model.members.member import Member, check_addresses
from dfs_core.replication.log.member_list import MemberList, known_members
from dfs_core.server import Node, NodeConfig
from dfs_core.server.creation.cluster_init import init
from dfs_core.server.creation.cluster_join import join
from dfs_core.server.members import addresses as addresses_module
from dfs_core.server.members.addresses import (
    RECORDS_SHARED_MAX,
    SEQUENCES_PER_INCARNATION,
    AddressAnnouncer,
    AddressBook,
    LanDiscovery,
    announced_addresses,
    check_listening,
    own_addresses,
    uses_mdns,
)
from dfs_core.transport.discovery import Announcement, cluster_tag, node_tag
from tests.support.clock import ManualClock
from tests.support.context import context
from tests.support.virtual_time import advance_until

V4, V6 = "0.0.0.0:7420", "[::]:7420"


def test_a_node_announces_its_configured_addresses():
    configured = ("nas.home:7000", "203.0.113.9:7420")
    assert own_addresses(V4, 7420, configured) == configured
    for listen, told in {
        "127.0.0.1:0": "127.0.0.1",
        "[::1]:7420": "[::1]",
        "node.example.org:1": "node.example.org",
    }.items():
        assert own_addresses(listen, 4711, []) == (f"{told}:4711",), "with its actual port"


def test_a_node_on_all_addresses_announces_those_of_its_networks(monkeypatch):
    machine = SimpleNamespace(routes={socket.AF_INET: "192.168.1.5", socket.AF_INET6: "fd00::5"}, adapters={})

    def assigned(text, name):
        host, _, prefix = text.partition("/")
        return ifaddr.IP((host, 0, 0) if ":" in host else host, int(prefix or 24), name)

    def adapters():
        named = machine.adapters.items()
        return [ifaddr.Adapter(name, name, [assigned(each, name) for each in ips]) for name, ips in named]

    monkeypatch.setattr("dfs_core.util.machine_addresses.source_address", lambda target, family: machine.routes[family])
    monkeypatch.setattr(ifaddr, "get_adapters", adapters)

    def told():
        return own_addresses(V4, 7420, []), own_addresses(V6, 7420, [])

    assert told() == (("192.168.1.5:7420",), ("[fd00::5]:7420",))
    machine.adapters = {"wlan0": ["10.9.9.9"], "eth0": ["192.168.1.5"], "tun0": [f"10.8.0.{n}" for n in range(9)]}
    found = told()[0]
    assert found[:2] == ("192.168.1.5:7420", "10.9.9.9:7420"), "the default route comes first"
    assert check_addresses(found) == found
    machine.routes = dict.fromkeys(machine.routes, "")  # an isolated network
    machine.adapters = {
        "lo": ["127.0.0.1", "::1"],
        "docker0": ["172.17.0.1"],
        "eth0": ["10.1.0.7", "fe80::1", "fd00::7"],
        "eth1": ["169.254.3.4"],
    }
    assert told() == (("10.1.0.7:7420",), ("[fd00::7]:7420",))
    machine.adapters["dfs:shared"] = ["10.1.0.100/32"]
    assert told()[0] == ("10.1.0.7:7420",), "also a vault leaves out the shared address, with the label of 0.15.0"
    machine.adapters["eth0"].insert(0, "10.1.0.101/32")
    machine.routes[socket.AF_INET] = "10.1.0.101"
    assert told()[0] == ("10.1.0.7:7420",), "and without a label, even as the source of the default route"
    machine.routes[socket.AF_INET] = ""
    machine.adapters["wg0"] = ["10.1.0.8/32"]
    assert told()[0] == ("10.1.0.7:7420", "10.1.0.8:7420"), "a VPN's address is in no subnet of its own interface"
    del machine.adapters["wg0"]
    del machine.adapters["eth0"]
    assert told()[0] == ("172.17.0.1:7420",)
    machine.adapters = {"lo": ["127.0.0.1", "::1"]}
    assert told() == (("127.0.0.1:7420",), ("[::1]:7420",)), "for an invitation on the same machine"
    assert announced_addresses(V4, 7420, []) == announced_addresses(V6, 7420, []) == (), "but not for others"
    assert announced_addresses("127.0.0.1:7420", 7420, []) == ("127.0.0.1:7420",)
    assert announced_addresses(V4, 7420, ["127.0.0.1:9"]) == ("127.0.0.1:9",)


def test_an_occupied_port_is_refused_with_advice():
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        with pytest.raises(ConfigError, match=f"127.0.0.1:{port}: another program uses that port; .*--listen"):
            check_listening(f"127.0.0.1:{port}")
    check_listening(f"127.0.0.1:{port}")
    check_listening("127.0.0.1:0")
    for elsewhere in ("192.0.2.77:7420", "no-such-name.invalid:7420"):
        with pytest.raises(ConfigError, match=r"use 0\.0\.0\.0 for all (its |local )?addresses"):
            check_listening(elsewhere)


@pytest.fixture
def found():
    """What the address book passed on."""
    return []


@pytest.fixture
def book(found):
    return AddressBook([], lambda node, addresses: found.append((node, addresses)))


OTHER = Identity.from_seed(b"o" * 32)
ME = Identity.from_seed(b"m" * 32)


def signed(identity, sequence, *addresses):
    return AddressRecord.signed(identity, addresses or ("10.0.0.2:7420",), sequence).encode()


def test_only_a_newer_record_with_a_right_signature_replaces_another(book, found):
    genuine = signed(OTHER, 5, "10.0.0.2:1")
    forged = [genuine[:at] + bytes([genuine[at] ^ 1]) + genuine[at + 1 :] for at in range(len(genuine))]
    for damaged in (*forged, b"", b"nonsense", genuine[:-1], genuine + b"\0"):
        assert book.receive(damaged) is None
    assert (found, book.addresses(OTHER.node_id)) == ([], ())
    for sequence, address, is_news in ((5, 1, True), (4, 2, False), (5, 3, False), (6, 4, True)):
        assert (book.receive(signed(OTHER, sequence, f"10.0.0.2:{address}")) is not None) is is_news
    assert found == [(OTHER.node_id, ("10.0.0.2:1",)), (OTHER.node_id, ("10.0.0.2:4",))]
    AddressBook([signed(OTHER, 5), b"damaged"], lambda node, addresses: found.append((node, addresses)))
    assert found[-1] == (OTHER.node_id, ("10.0.0.2:7420",)), "a saved one counts after a start"


def test_the_latest_own_record_of_the_latest_incarnation_wins(book):
    told, own = [], AddressBook([], lambda node, addresses: None)
    for boot, address in ((1, "10.0.0.1:1"), (1, "10.0.0.1:2"), (2, "10.0.0.1:3")):
        own.sign_own(ME, (address,), boot)
        told.append(own.own)
    for record in reversed(told):
        book.receive(record)
    assert book.addresses(ME.node_id) == ("10.0.0.1:3",)
    assert [AddressRecord.decode(record).sequence // SEQUENCES_PER_INCARNATION for record in told] == [1, 1, 2]


def test_a_peer_gets_the_own_record_first_and_each_other_once(book, found):
    assert (book.own, book.to_share()) == (b"", [])
    book.receive(signed(OTHER, 5))
    book.sign_own(ME, ("10.0.0.1:1",), boot=7)
    for own in (signed(ME, 6 * SEQUENCES_PER_INCARNATION, "10.0.0.1:9"), book.own):
        assert book.receive(own) is None, "it comes back from a peer"
    assert book.to_share() == [book.own, signed(OTHER, 5)]
    assert len(found) == 1
    for _ in range(RECORDS_SHARED_MAX + 3):
        book.receive(signed(Identity.generate(), 1))
    assert len(book.to_share()) == RECORDS_SHARED_MAX, "as many as fit into one message"


async def test_an_address_is_announced_when_the_network_comes_up_or_changes_and_kept_when_it_is_lost(monkeypatch, book):
    now, told, clock = list[str](), list[tuple[str, ...]](), ManualClock()

    def notify(node, message):
        told.extend(AddressRecord.decode(record).addresses for record in message.records)
        return True

    monkeypatch.setattr(addresses_module, "announced_addresses", lambda *_: tuple(now))
    peers = SimpleNamespace(alive=lambda: frozenset({OTHER.node_id}), notify=notify)
    facts = SimpleNamespace(boot=1, config=NodeConfig(Path("/data"), listen=V4))
    announcer = AddressAnnouncer(context(peers=peers, clock=clock), ME, facts, book)
    await announcer.start(V4)
    running = asyncio.create_task(announcer.run())
    for addresses in ([], ["10.0.0.1:7420"], ["10.0.0.1:7420"], ["192.168.1.7:7420"], []):
        now[:] = addresses
        await clock.sleeping()
        clock.advance(addresses_module.CHECK_INTERVAL_S)
        await clock.sleeping()
    running.cancel()
    assert told == [("10.0.0.1:7420",), ("192.168.1.7:7420",)]
    assert book.own_addresses == AddressRecord.decode(book.own).addresses == ("192.168.1.7:7420",)


CLUSTER = ClusterId(b"c" * 16)


def members(revision, *nodes):
    return known_members(revision, 3, [Member(node, b"cert", "full", "", 1 << 40, "joined", (), 0) for node in nodes])


def test_mdns_is_off_for_nodes_on_loopback():
    places = ("127.0.0.1:0", "0.0.0.0:7420", "10.0.0.5:7420")
    for mdns, expected in {"auto": [False, True, True], "on": [True] * 3, "off": [False] * 3}.items():
        assert [uses_mdns(NodeConfig(Path("/data"), listen=place, mdns=mdns)) for place in places] == expected


class Air:
    """A local network without sockets: every listener receives every announcement."""

    def __init__(self):
        self.announced: list[Announcement] = []
        self.ears: list[Callable[[Announcement], None]] = []

    def discovery(self, heard, *, interfaces=()):
        self.ears.append(heard)
        for announcement in self.announced:
            heard(announcement)
        return self

    async def start(self, own=None):
        if own is not None:
            self.announced.append(own)
            for ear in self.ears:
                ear(own)
        return True

    async def close(self):
        """Announcements stay on the network."""


async def test_members_that_announce_themselves_are_dialled_also_if_they_join_later(monkeypatch):
    air, dialled, listed = Air(), [], MemberList(members(1, ME.node_id, OTHER.node_id))
    monkeypatch.setattr(addresses_module, "Discovery", air.discovery)
    monkeypatch.setattr(addresses_module, "ANNOUNCED_MAX", 3)
    peers = SimpleNamespace(suggest=lambda node, addresses: dialled.append((node, addresses)))
    lan = LanDiscovery(context(node=ME.node_id, cluster=CLUSTER, members=listed, peers=peers), "127.0.0.1:7420")
    running = asyncio.create_task(lan.run())
    await advance_until(lambda: bool(air.ears))

    def hear(node, cluster=CLUSTER):
        air.ears[0](Announcement(cluster_tag(cluster), node_tag(node), ("10.0.0.9:7420",)))

    later = [NodeId(bytes([number]) * 32) for number in range(9)]
    hear(OTHER.node_id, ClusterId(b"x" * 16))
    hear(ME.node_id)
    hear(later[0])
    assert dialled == []
    hear(OTHER.node_id)
    assert dialled == [(OTHER.node_id, ("10.0.0.9:7420",))]
    for node in later:
        hear(node)
    listed.offer(members(2, ME.node_id, OTHER.node_id, *later))
    assert {node for node, _ in dialled} == {OTHER.node_id, *later[:2]}, "so many are remembered"
    running.cancel()


async def test_two_nodes_that_both_got_new_addresses_find_each_other(tmp_path, monkeypatch):
    """Port 0 gives each node a new port at every start, so the remembered addresses are useless."""
    monkeypatch.setenv("DFS_MDNS", "on")
    monkeypatch.setattr(addresses_module, "Discovery", Air().discovery)
    await asyncio.to_thread(init, tmp_path / "one", listen="127.0.0.1:0", capacity=GIB)
    async with Node(NodeConfig.load(tmp_path / "one")) as one:
        line = await one.invite("vault", 60.0)
        await asyncio.to_thread(join, line, tmp_path / "two", listen="127.0.0.1:0", capacity=GIB)
    async with Node(NodeConfig.load(tmp_path / "one")) as one, Node(NodeConfig.load(tmp_path / "two")) as two:
        await advance_until(lambda: bool(one.context.peers.alive() and two.context.peers.alive()))


async def test_a_changed_address_is_announced_again_by_mdns(monkeypatch):
    air, addresses = Air(), list[str]()
    monkeypatch.setattr(addresses_module, "Discovery", air.discovery)
    monkeypatch.setattr(addresses_module, "announced_addresses", lambda *_: tuple(addresses))
    here = context(node=ME.node_id, cluster=CLUSTER, members=MemberList(members(1, ME.node_id)))
    running = asyncio.create_task(LanDiscovery(here, "127.0.0.1:7420").run())
    await advance_until(lambda: bool(air.ears))  # it listens without a network too
    for number in (1, 2):
        addresses[:] = [f"10.0.0.{number}:7420"]
        await advance_until(lambda number=number: len(air.announced) == number)
    running.cancel()
    assert [each.addresses for each in air.announced] == [("10.0.0.1:7420",), ("10.0.0.2:7420",)]
