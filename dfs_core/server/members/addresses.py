"""Network addresses of nodes: detect and announce this node's addresses, and keep track of those of its peers."""

from __future__ import annotations

import asyncio
import ipaddress
import logging
import socket
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import lru_cache

from dfs_core.crypto.identity import AddressRecord, Identity
from dfs_core.encoding.peer_messages import MembersKnown, ShareAddresses
from dfs_core.errors import ConfigError, InvalidInput
from dfs_core.limits import ADDRESSES_MAX
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import check_listen, split_host_port
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.config import NodeConfig
from dfs_core.server.node_info import NodeInfo
from dfs_core.transport.discovery import Announcement, Discovery, cluster_tag, interfaces_of, node_tag
from dfs_core.transport.listener import check_tcp, describe_listen_error
from dfs_core.util.machine_addresses import machine_addresses
from dfs_core.util.task_record import TaskRecord

_FAMILIES = {"0.0.0.0": socket.AF_INET, "::": socket.AF_INET6}  # wildcard hosts, which listen on all interfaces

RECORDS_SHARED_MAX = 128
_RECORD_BYTES_MAX = 256 * (ADDRESSES_MAX + 1)  # more than any valid record has; limits the memory of the cache

SEQUENCES_PER_INCARNATION = 1 << 20


def own_addresses(listen: str, port: int, advertise: Sequence[str], shared: str = "") -> tuple[str, ...]:
    """Return this node's addresses: `advertise` if it is set, otherwise the address that the node listens on.

    For a wildcard listen address, return the source address of the default route first, then the addresses on the
    machine's other networks. The cluster's `shared` address is never among them, since it moves to other machines.
    """
    if advertise:
        return tuple(advertise)
    host = listen.rpartition(":")[0].strip("[]")
    family = _FAMILIES.get(host)
    if family is None:
        return (_join(host, port),)
    loopback = "127.0.0.1" if family == socket.AF_INET else "::1"
    own = [each for each in machine_addresses(family) if each != shared]
    return tuple(_join(address, port) for address in own[:ADDRESSES_MAX] or [loopback])


def announced_addresses(listen: str, port: int, advertise: Sequence[str], shared: str = "") -> tuple[str, ...]:
    """Return the addresses to sign and send to peers.

    These are the same as `own_addresses`, except that a node that listens on a wildcard address leaves out loopback.
    Without a network, the result is then empty. Announcing loopback instead would make peers forget the last good
    address and connect to themselves.
    """
    found = own_addresses(listen, port, advertise, shared)
    if advertise or listen.rpartition(":")[0].strip("[]") not in _FAMILIES:
        return found
    return tuple(each for each in found if not ipaddress.ip_address(split_host_port(each)[0]).is_loopback)


def check_listening(listen: str) -> None:
    """Check that this machine can listen on `listen`. Raises ConfigError, with a suggested fix, if it cannot."""
    host, port = check_listen(listen)
    try:
        check_tcp(host, port)
    except OSError as error:
        raise ConfigError(describe_listen_error(host, port, error)) from error


def _join(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


@lru_cache(maxsize=4 * RECORDS_SHARED_MAX)
def _verified(data: bytes) -> AddressRecord | None:
    """Return the record in `data`, or None if it is invalid.

    Every peer sends the records of all nodes, and after a restart of all also outdated ones. Each is verified once.
    """
    try:
        return AddressRecord.decode(data)
    except InvalidInput:
        return None


class AddressBook:
    """The latest signed address record of every node, including this one. Each record is signed by its own node."""

    def __init__(self, saved: Sequence[bytes], on_addresses: Callable[[NodeId, tuple[str, ...]], None]) -> None:
        """`saved` holds the records that were read from disk.

        `on_addresses(node, addresses)` is called for each of them, and later for each newer record.
        """
        self._records: dict[NodeId, AddressRecord] = {}
        self._encoded: dict[NodeId, bytes] = {}
        self._on_addresses = on_addresses
        self.own_addresses: tuple[str, ...] = ()  # as last signed
        self._own: AddressRecord | None = None
        self._signed = 0
        for record in saved:
            self.receive(record)

    def sign_own(self, identity: Identity, addresses: tuple[str, ...], boot: int) -> None:
        """Sign a new address record for this node. It supersedes all earlier records of this node.

        `boot` is the node's incarnation number, which increases with every start.
        """
        self.own_addresses = tuple(addresses)
        self._own = AddressRecord.signed(identity, addresses, boot * SEQUENCES_PER_INCARNATION + self._signed)
        self._signed += 1
        self._records.pop(identity.node_id, None)
        self._encoded.pop(identity.node_id, None)

    @property
    def own(self) -> bytes:
        """This node's encoded address record, or empty bytes before the first one is signed."""
        return self._own.encode() if self._own else b""

    def receive(self, data: bytes) -> AddressRecord | None:
        """Accept an encoded record if it is validly signed and newer than the known one. Never raises.

        Returns the decoded record, or None if it was ignored.
        """
        record = _verified(data) if len(data) <= _RECORD_BYTES_MAX else None
        if record is None:
            return None
        if self._own is not None and record.public_key == self._own.public_key:
            return None  # this node is the only source of its own records
        known = self._records.get(record.node)
        if known is not None and known.sequence >= record.sequence:
            return None
        self._records[record.node] = record
        self._encoded[record.node] = data
        self._on_addresses(record.node, record.addresses)
        return record

    def to_share(self) -> list[bytes]:
        """Return the encoded records to send to a peer that has just connected."""
        own = [self.own] if self._own else []
        return [*own, *self._encoded.values()][:RECORDS_SHARED_MAX]

    def addresses(self, node: NodeId) -> tuple[str, ...]:
        record = self._records.get(node)
        return record.addresses if record else ()


_log = logging.getLogger(__name__)


CHECK_INTERVAL_S = 10.0


class AddressAnnouncer:
    """Poll this node's addresses, and announce them to all peers when they change.

    Laptops move between networks, and machines start before their network is up. Connected peers are notified
    immediately; others get the new addresses in the handshake (HELLO) when they connect. Call `start` before `run`.
    """

    def __init__(
        self,
        context: NodeContext,
        identity: Identity,
        info: NodeInfo,
        book: AddressBook,
        outside: Callable[[], tuple[str, ...]] = tuple,
        shared: Callable[[], str] = str,
    ) -> None:
        """`outside()` returns the addresses that a router forwards to this node, and `shared()` the shared address."""
        self._peers, self._clock, self._identity = context.peers, context.clock, identity
        self._info, self._address_book, self._outside = info, book, outside
        self._shared = shared
        self.listen = ""  # the host and port on which the node listens

    async def start(self, listen: str) -> None:
        """Announce the addresses of a node that has just begun to listen on `listen`."""
        self.listen = listen
        await self._announce()

    def current(self) -> tuple[str, ...]:
        """Return the addresses that this node currently announces, including any that a router forwards to it."""
        port = split_host_port(self.listen)[1]
        announced = self._address_book.own_addresses
        return announced or own_addresses(self.listen, port, self._info.config.advertise, self._shared())

    async def run(self) -> None:
        """Check for changed addresses every ten seconds until cancelled."""
        while True:
            await self._clock.sleep(CHECK_INTERVAL_S)
            if await self._announce():
                _log.info("this node can now be reached at %s", ", ".join(self._address_book.own_addresses))

    async def _announce(self) -> bool:
        """Sign this node's addresses and send them to its peers. Return False if they are unchanged or there are none.

        Even the first call sends them, because some peers may have connected already. The signed record also proves to
        peers how often this node has started (its incarnation number).
        """
        info = self._info
        port = int(self.listen.rpartition(":")[2])
        shared = self._shared()
        found = await asyncio.to_thread(announced_addresses, info.config.listen, port, info.config.advertise, shared)
        outside = self._outside() if found else ()
        own = [each for each in found if each not in outside]
        found = (*own[: ADDRESSES_MAX - len(outside)], *outside)
        if not found or found == self._address_book.own_addresses:
            return False
        self._address_book.sign_own(self._identity, found, info.boot)
        for node in sorted(self._peers.alive()):
            self._peers.notify(node, ShareAddresses([self._address_book.own]))
        return True


ANNOUNCED_MAX = 512  # the most nodes of this cluster, members or not, whose mDNS announcements are remembered


def uses_mdns(config: NodeConfig) -> bool:
    """Return whether a node with this configuration uses mDNS. By default it does unless it listens on loopback."""
    if config.mdns != "auto":
        return config.mdns == "on"
    interfaces = interfaces_of(config.listen)
    return not any(host.startswith("127.") for host in interfaces)


def mdns_addresses(listen: str, shared: str = "") -> tuple[str, ...]:
    """Return the addresses that a node announces by mDNS. `listen` includes its port. Does blocking I/O."""
    found = announced_addresses(listen, int(listen.rpartition(":")[2]), (), shared)
    return tuple(address for address in found if not address.startswith("["))


class LanDiscovery:
    """Announce this node on the local network by mDNS, and dial the addresses that other members announce.

    This lets nodes find each other after all of them have changed addresses. A node that is not a member may be about
    to join, so its announcement is remembered too, up to ANNOUNCED_MAX. Startup never waits for discovery.
    """

    def __init__(
        self, context: NodeContext, listen: str, *, is_required: bool = False, shared: Callable[[], str] = str
    ) -> None:
        """`listen` is the node's listen address, including the port. `shared()` returns the cluster's shared address.

        A machine without multicast has a problem only if discovery `is_required`, because the owner has turned it on.
        """
        self._tag, self._members, self._peers = cluster_tag(context.cluster), context.members, context.peers
        self._announced: dict[str, tuple[str, ...]] = {}
        self._listen, self._own = listen, Announcement(self._tag, node_tag(context.node), ())
        context.members.listen(self._members_changed)
        self._is_required, self._shared = is_required, shared
        self._must_retry = asyncio.Event()
        self._task = context.tasks.add(
            TaskRecord("lan", "discover nodes on the local network", retry=self._must_retry.set, is_essential=False)
        )

    async def run(self) -> None:
        """Announce this node and listen for peers until cancelled, then withdraw the announcement."""
        discovery: Discovery | None = None
        try:
            while True:
                addresses = await asyncio.to_thread(mdns_addresses, self._listen, self._shared())
                if discovery is None or addresses != self._own.addresses or self._must_retry.is_set():
                    self._must_retry.clear()
                    if discovery is not None:  # the library uses only the interfaces that existed when it started
                        await discovery.close()
                    self._own = replace(self._own, addresses=addresses)
                    discovery = Discovery(self._on_announcement, interfaces=interfaces_of(self._listen))
                    if await discovery.start(self._own if addresses else None):
                        self._task.succeeded()
                    elif self._is_required:
                        self._task.failed(OSError("multicast is unavailable; the node's log says why"))
                await asyncio.sleep(CHECK_INTERVAL_S)
        finally:
            if discovery is not None:
                await discovery.close()

    def _on_announcement(self, announcement: Announcement) -> None:
        if announcement.cluster != self._tag or announcement.node == self._own.node:
            return
        if announcement.node not in self._announced and len(self._announced) >= ANNOUNCED_MAX:
            return
        self._announced[announcement.node] = announcement.addresses
        self._members_changed(self._members.known)

    def _members_changed(self, known: MembersKnown) -> None:
        for record in known.members:
            addresses = self._announced.get(node_tag(NodeId(record.node)))
            if addresses is not None:
                self._peers.suggest(NodeId(record.node), addresses)
