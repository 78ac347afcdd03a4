"""The mesh: one link to every other member, and requests over these links.

Both sides dial, so one open port of the two is enough. If neither can be dialled, a third member relays (`relay`); the
direct way is then tried again once a minute. If both succeed, `stays` decides which link is used for new
requests. The other one finishes its open requests and is closed by its dialler.

Trust: the TLS contexts contain the certificates of the member list and are created again when it changes. Accepted
links are checked against the current list. `set_members` closes the links to removed members before it returns.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from random import Random
from typing import Any, NamedTuple

import msgspec

from dfs_core.clock import Clock
from dfs_core.crypto.identity import node_id_of_certificate
from dfs_core.encoding.message import Message
from dfs_core.encoding.peer_messages import FetchChunk, FetchChunks, StoreChunk, StoreChunks
from dfs_core.errors import DfsError, PeerUnreachable, RemoteProtocolError
from dfs_core.limits import DIAL_BACKOFF_S_MAX, DIAL_BACKOFF_S_MIN, HELLO_TIMEOUT_S, RETURN_S
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.model.incarnation import REFUSED, REMOVED
from dfs_core.model.liveness import Liveness, PeerState
from dfs_core.model.member import Member, split_host_port
from dfs_core.transport.data_lanes import Lane, LaneLost, LanePool, LaneServer
from dfs_core.transport.exchange import Buffer, Handler
from dfs_core.transport.hello import CODECS, Hello, HelloFacts
from dfs_core.transport.link import Link, Notified
from dfs_core.transport.listener import Network, TlsNetwork, Welcome
from dfs_core.transport.relay import RelayServer, open_way, relays
from dfs_core.transport.roles import RECOVERY
from dfs_core.transport.sockets import open_socket

DETOUR_AFTER_S = 2.0  # without a link, until a relay is looked for: most peers that are lost come back by themselves
DIRECT_AGAIN_S = 60.0  # between two attempts to replace a relayed link by a direct one
RELAYS_ASKED = 3  # members that are asked in one go whether they reach a peer
CARRIED = (StoreChunk, StoreChunks, FetchChunk, FetchChunks)  # sent over a lane if there is one


async def send_bytes(link: Link, request: Message, data: Buffer, *, timeout_s: float) -> Message:
    """`Mesh.send_bytes` over this link."""
    async with await link.open(request, timeout_s=timeout_s) as exchange:
        await exchange.send(data, last=True)
        return await exchange.reply(timeout_s=timeout_s)


async def fetch_bytes(link: Link, request: Message, *, size_max: int, timeout_s: float) -> tuple[Message, bytearray]:
    """`Mesh.fetch_bytes` over this link."""
    async with await link.open(request, timeout_s=timeout_s) as exchange:
        reply = await exchange.reply(timeout_s=timeout_s)
        size = getattr(reply, "size", -1)
        if not 0 <= size <= size_max:
            raise RemoteProtocolError(f"{size} bytes were announced, at most {size_max} are wanted")
        data = bytearray(size)
        if await exchange.read_into(data) != size or await exchange.read(1):
            raise RemoteProtocolError(f"{size} bytes were announced, but another number arrived")
        return reply, data


class DialResult(NamedTuple):
    """The first of a node's addresses that answers, or why none does."""

    address: str = ""
    failure: str = ""


def stays(new: Link, old: Link, *, here: NodeId, there: NodeId) -> bool:
    """Whether `new` replaces `old` as the link for new requests between `here` and `there`. Both nodes decide alike.

    A direct link replaces a relayed one. Otherwise the link that the smaller NodeId dialled stays. If the same node
    dialled both, the newer one stays, since it would not have dialled without losing the older one. Only the dialler
    closes the other link, so the nodes may see them in any order.
    """
    if (new.via is None) != (old.via is None):
        return new.via is None
    if new.dialled == old.dialled:
        return True
    return new.dialled == (here < there)


class Backoff:
    """Waiting times before dialling again: doubled after each failure, limited, and random."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._ceiling_s = DIAL_BACKOFF_S_MIN

    def reset(self) -> None:
        """Start with the shortest time again."""
        self._ceiling_s = DIAL_BACKOFF_S_MIN

    def next_s(self) -> float:
        """The next waiting time: half to all of a limit that doubles, so that the nodes of a cluster do not dial at the
        same time.
        """
        ceiling_s, self._ceiling_s = self._ceiling_s, min(2 * self._ceiling_s, DIAL_BACKOFF_S_MAX)
        return ceiling_s * (0.5 + self._random.random() / 2)


@dataclass(frozen=True, slots=True)
class PeerLink:
    """The connection to one member. `state`: up | suspect | down | unknown."""

    state: str
    seen_s: float  # since it was heard; -1: never
    rtt_s: float  # -1 unknown
    sent_bytes: int  # on the current link
    received_bytes: int
    error: str  # why there is no link; empty if there is one
    address: str  # of the current link or the last attempt
    banned_s: float = 0.0  # remaining time of a ban
    via: NodeId | None = None  # the member that relays the link


BANNED = "it is banned on this node for a while (ban_peer)"
NO_MEMBER = PeerLink("unknown", -1, -1, 0, 0, "it is not a member", "")


class Peer:
    """One member: its links, its state, and when to dial it."""

    def __init__(self, member: Member, now: float, random: Random) -> None:
        """Its silence is counted from `now`."""
        self.member = member
        self.node = member.node
        self.links: list[Link] = []  # open; the first is used for new requests
        self.error = "not connected yet"  # why there is no link
        self.address = ""  # last dialled
        self.banned_until = float("-inf")
        self.suggested: tuple[str, ...] = ()  # more addresses to try, from other nodes or the local network
        self.backoff = Backoff(random)
        self.nudge = asyncio.Event()  # set when a link opened or closed, or the addresses changed
        self.dialling: asyncio.Task[None] | None = None
        self.detouring: asyncio.Task[None] | None = None  # looking for a relay
        self._liveness = Liveness(now)
        self._lost_at = now  # a new peer is expected to connect soon, as after a lost link

    def suggest(self, addresses: tuple[str, ...]) -> None:
        """Try these addresses, too."""
        if self.suggested != addresses:
            self.suggested = addresses
            self.nudge.set()

    @property
    def link(self) -> Link | None:
        """The link for new requests: the first that is still open."""
        for link in self.links:
            if not link.closed:
                return link
        return None

    @property
    def direct(self) -> bool:
        """Whether it has a link that nobody relays."""
        return any(link.via is None for link in self.links)

    def banned_s(self, now: float) -> float:
        """The remaining time of a ban in seconds; 0.0 without one."""
        return max(0.0, self.banned_until - now)

    def heard(self, at: float) -> None:
        """Bytes arrived from it."""
        self._liveness.heard(at)

    def lost(self, now: float) -> None:
        """Its last link was closed."""
        self._lost_at = now
        self._liveness.lost()

    def up(self, now: float) -> bool:
        """Whether it has a link and was heard recently."""
        return self.link is not None and self.state(now) is PeerState.UP

    def returning(self, now: float) -> bool:
        """Whether it is expected to connect soon: it is not up, and was lost or added less than RETURN_S ago.

        The time of a loss is when this node noticed it, since this node may have been suspended itself.
        """
        return not self.up(now) and (self.link is not None or now - self._lost_at < RETURN_S)

    def expect(self, now: float) -> None:
        """Dial it at once: the network of this node is back, on which it was lost as well."""
        self._lost_at = now
        self.backoff.reset()
        self.nudge.set()

    def state(self, now: float) -> PeerState:
        """Its state as this node sees it."""
        for link in self.links:
            self._liveness.heard(link.heard_at)
        return self._liveness.at(now, 0.0 if self.link is None else self.link.slow_s)

    def silent_s(self, now: float) -> float:
        """The time since it was heard; if never, since it was added."""
        self.state(now)
        return self._liveness.silent_s(now)

    def why_down(self, now: float) -> str:
        """The reason for users; empty if it is up."""
        if self.link is None:
            return self.error
        return "" if self.up(now) else f"nothing heard for {self._liveness.silent_s(now):.0f} s"

    def status(self, now: float) -> PeerLink:
        """Everything for `peers` and the dashboard."""
        state, link = self.state(now), self.link
        return PeerLink(
            state=state.value,
            seen_s=self._liveness.silent_s(now) if self._liveness.was_heard else -1,
            rtt_s=-1 if link is None or link.rtt_s is None else link.rtt_s,
            sent_bytes=link.sent_bytes if link else 0,
            received_bytes=link.received_bytes if link else 0,
            error="" if link else self.error,
            address=link.address if link else self.address,
            banned_s=self.banned_s(now),
            via=link.via if link else None,
        )


_log = logging.getLogger(__name__)
_RETIRE_LOOK_S = 0.5  # between two checks; a link must be idle at both, since a request may be in transit


class Mesh:
    """All links of a node, by NodeId. Also accepts joining nodes and operators, whose requests go to `handler`.

    Every request has a timeout and fails with one of three errors: PeerUnreachable (there is no link, or it broke
    before the answer, so the request may have been executed), PeerTimeout (no answer in time, likewise), or the peer's
    own error (`errors.from_wire`). Timeouts apply to the answer: transferring the data may take minutes on a slow line,
    and a stream without progress is ended by its link (`Timing.stall_s`). Cancelling a call also cancels the peer's
    handler.
    """

    def __init__(
        self,
        *,
        here: NodeId,
        cluster: ClusterId,
        local_hello: Callable[[], HelloFacts],
        handler: Handler,
        notified: Notified,
        clock: Clock,
        random: Random,
        connected: Callable[[NodeId, str], None],
        lost: Callable[[NodeId, str], None],
        addresses_heard: Callable[[NodeId, bytes], None] | None = None,
        judge: Callable[[NodeId, Hello], str] = lambda node, hello: "",
        codecs: tuple[str, ...] = CODECS,
        network: Network,
    ) -> None:
        """`connected(node, address)` and `lost(node, reason)` are called once when a member comes up or goes down.

        `addresses_heard(node, record)` gets the address record of a peer's HELLO, whose signature is not checked yet.
        `judge(node, hello)` returns why a link is refused, or an empty text. All callbacks run in the loop and must not
        block.
        """
        self._here, self._cluster, self._local_hello = here, cluster, local_hello
        self._clock, self._random = clock, random
        self._connected, self._lost, self._addresses_heard = connected, lost, addresses_heard
        self._codecs, self._judge = codecs, judge
        self._removed: dict[NodeId, Member] = {}
        self._members: dict[NodeId, Member] = {}
        self._peers: dict[NodeId, Peer] = {}
        self._authority: tuple[NodeId, bytes] | None = None
        self._guests: set[Link] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._addresses: dict[NodeId, tuple[str, ...]] = {}
        self._bootstraps: set[str] = set()
        self._closed = False
        self._network = network
        self._door: LaneServer | None = None
        self.lanes: LanePool | None = None
        if isinstance(network, TlsNetwork):
            self._door = LaneServer(handler)
            self.lanes = LanePool(self._connect_lane)
            handler = self._door.handle
        handler = RelayServer(handler, here, self.link, network.take_relayed).handle
        self._welcome = Welcome(self._role_at_door, self._hello, handler, notified, self._why_not, self._door)

    # -- configuration

    async def listen(self, host: str, port: int) -> int:
        """Accept links. Returns the port, which the system chooses if `port` is 0. StoreError: it cannot be used."""
        return await self._network.listen(host, port, self._welcome, self._accepted)

    def set_members(self, members: Sequence[Member]) -> None:
        """Apply a member list: certificates, roles and whom to dial. Links to nodes that are no longer listed close
        now.

        Removed members count as not listed. The list may contain this node.
        """
        listed = {member.node: member for member in members if member.listed}
        self._removed = {member.node: member for member in members if not member.listed}
        changed = {
            node
            for node, member in self._members.items()
            if node not in listed or (listed[node].role, listed[node].certificate) != (member.role, member.certificate)
        }
        self._members = listed
        self._trust()
        for node in changed & self._peers.keys():
            self._forget(self._peers.pop(node))
        for guest in [link for link in self._guests if link.peer in changed]:
            guest.drop("it is no longer a member")
        for node, member in listed.items():
            if node == self._here or member.role == "operator":
                continue
            if node in self._peers:
                self._peers[node].member = member
            else:
                peer = self._peers[node] = Peer(member, self._clock.now(), self._random)
                peer.dialling = self._spawn(self._keep(peer), f"dial {peer.node!r}")

    def set_authority(self, certificate: bytes) -> None:
        """Give the owner of this certificate (DER) the role `recovery`; empty: nobody. Links of earlier owners close
        now.

        InvalidInput: it is not a certificate.
        """
        self._authority = (node_id_of_certificate(certificate), certificate) if certificate else None
        self._trust()
        for guest in [link for link in self._guests if link.role == RECOVERY]:
            if guest.peer is None or self._role(guest.peer) != RECOVERY:
                guest.drop("its recovery sheet was replaced by a newer one")

    def _trust(self) -> None:
        # Removed members pass the handshake, too, so that the answer to their HELLO can say that they were removed.
        certificates = [member.certificate for member in (*self._members.values(), *self._removed.values())]
        self._network.trust([*certificates, self._authority[1]] if self._authority else certificates)

    def set_addresses(self, node: NodeId, addresses: Sequence[str]) -> None:
        """Dial `node` at these addresses ("host:port", best first) instead of those in the member list; empty: as
        listed.

        The node is dialled at once if it has no link. It need not be a member yet.
        """
        if self._addresses.get(node, ()) == tuple(addresses):
            return
        self._addresses[node] = tuple(addresses)
        peer = self._peers.get(node)
        if peer is not None:
            peer.backoff.reset()
            peer.nudge.set()

    def shut_out(self, node: NodeId, nonce: bytes, reason: str) -> None:
        """Close the links to all processes of `node` except the one with `nonce`."""
        for link in self.links(node):
            if link.hello.boot_nonce != nonce:
                link.drop(reason)

    def disconnect(self, node: NodeId, reason: str) -> None:
        """Close the links to `node`, which is dialled again at once."""
        for link in self.links(node):
            link.drop(reason)

    def ban(self, node: NodeId, for_s: float) -> None:
        """Refuse links with `node` for this time; 0 ends the ban and dials at once. A restart of this node also ends
        it.
        """
        peer = self._peers.get(node)
        if peer is None:
            return
        peer.banned_until = self._clock.now() + for_s
        if for_s > 0:
            self.disconnect(node, BANNED)
        peer.backoff.reset()
        peer.nudge.set()

    def suggest(self, node: NodeId, addresses: Sequence[str]) -> None:
        """Try these addresses after the node's own. Its key is checked, so they may be wrong."""
        if node in self._peers:
            self._peers[node].suggest(tuple(addresses))

    def add_bootstrap(self, addresses: Sequence[str]) -> None:
        """Dial these addresses of unknown nodes until each has answered with a member's certificate."""
        for address in dict.fromkeys(addresses):
            if address in self._bootstraps:
                continue
            self._bootstraps.add(address)
            self._spawn(self._bootstrap(address), f"bootstrap {address}")

    async def close(self) -> None:
        """Stop listening and dialling, and close all links. Waits for the handlers."""
        self._closed = True
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        links = [link for peer in self._peers.values() for link in peer.links]
        await asyncio.gather(self._network.close(), *(link.close("the node stops") for link in links))
        if self._door is not None:
            self._door.close()
        if self.lanes is not None:
            await self.lanes.close()

    # -- the other members

    def links(self, node: NodeId) -> tuple[Link, ...]:
        """All links to `node`; the first open one is used for new requests."""
        return tuple(self._peers[node].links) if node in self._peers else ()

    def link(self, node: NodeId) -> Link | None:
        """The live link to `node`, or None."""
        peer = self._peers.get(node)
        return peer.link if peer is not None else None

    def alive(self) -> frozenset[NodeId]:
        """Members with a live link that were heard recently. They may be gone already."""
        now = self._clock.now()
        return frozenset(node for node, peer in self._peers.items() if peer.up(now))

    def returning(self) -> frozenset[NodeId]:
        """Members that are expected to connect soon: not alive, and lost or added less than RETURN_S ago."""
        now = self._clock.now()
        return frozenset(node for node, peer in self._peers.items() if peer.returning(now))

    def silences(self) -> dict[NodeId, float]:
        """The seconds since each member that is not alive was heard, by id."""
        now = self._clock.now()
        return {node: self._peers[node].silent_s(now) for node in sorted(self._peers) if not self._peers[node].up(now)}

    # -- requests

    def protocol(self, node: NodeId) -> int:
        """The newest version of the protocol that `node` knows, which says which messages it understands; 0 without a
        link.
        """
        link = self.link(node)
        return 0 if link is None else link.hello.protocol_max

    def slow_s(self, node: NodeId) -> float:
        """What a slow round trip to `node` takes at present, as far as measured; 0.0 without a link."""
        link = self.link(node)
        return 0.0 if link is None else link.slow_s

    def distance_s(self, node: NodeId) -> float:
        """The shortest of the last round trips to `node`, which a busy line or machine hardly changes; 0.0: unknown."""
        link = self.link(node)
        return 0.0 if link is None else link.distance_s

    async def call(self, node: NodeId, request: Message, *, timeout_s: float) -> Message:
        """Send a request and return its reply, of the type `request.reply`.

        PeerUnreachable, PeerTimeout, or the peer's own error.
        """
        return await self._live(node).call(request, timeout_s=timeout_s)

    async def send_bytes(self, node: NodeId, request: Message, data: Buffer, *, timeout_s: float) -> Message:
        """Send a request with data, such as StoreChunk. The data is not copied and must not change until this returns.

        `timeout_s` limits the time for the reply after the data was sent; sending may take as long as it makes
        progress. The peer may answer early (it has the chunk, its disk is full); the rest is then not sent. Errors as
        for `call`.
        """
        async with self._lane(node, request) as lane:
            if lane is not None:
                return await lane.ask(request, data, timeout_s=timeout_s)
        return await send_bytes(self._live(node), request, data, timeout_s=timeout_s)

    def queued_bytes(self, node: NodeId) -> int:
        """The size of the messages that wait for the line to `node`."""
        link = self.link(node)
        return 0 if link is None or link.ended else link.connection.queued_bytes

    def prepare(self, nodes: Iterable[NodeId]) -> None:
        """`send_bytes` to these nodes will follow soon."""
        for node in nodes:
            link = self.link(node)
            if link is not None and self.lanes is not None:
                self.lanes.prepare(link)

    async def fetch_bytes(
        self, node: NodeId, request: Message, *, size_max: int, timeout_s: float
    ) -> tuple[Message, bytearray]:
        """Send a request for data, such as FetchChunk. Returns the reply, and as many bytes as its `size` says.

        `timeout_s` limits the time for the reply; receiving may take as long as it makes progress. RemoteProtocolError:
        `size` is not 0 … size_max, or the stream has another length. Other errors as for `call`.
        """
        async with self._lane(node, request) as lane:
            if lane is not None:
                return await lane.fetch(request, size_max=size_max, timeout_s=timeout_s)
        return await fetch_bytes(self._live(node), request, size_max=size_max, timeout_s=timeout_s)

    def notify(self, node: NodeId, message: msgspec.Struct) -> bool:
        """Send a one-way message. False: there is no link, or too much is queued, and it was not sent.

        One-way messages may be lost, which Raft tolerates.
        """
        link = self.link(node)
        return link is not None and link.notify(message)

    @asynccontextmanager
    async def _lane(self, node: NodeId, request: Message) -> AsyncIterator[Lane | None]:
        """A lane for this request, or None. If it breaks, the block ends and the caller uses the link."""
        link = self._live(node)
        lane = await self.lanes.take(link) if self.lanes is not None and isinstance(request, CARRIED) else None
        try:
            yield lane
        except LaneLost as lost:
            _log.info("%s: a lane broke: %s", link.name, lost)
            if self.lanes is not None:
                self.lanes.rest(link)
        finally:
            if self.lanes is not None and lane is not None:
                self.lanes.give_back(lane)

    def _live(self, node: NodeId) -> Link:
        link = self.link(node)
        if link is None:
            raise PeerUnreachable(str(node), self.why_down(node))
        return link

    def addresses(self, node: NodeId) -> tuple[str, ...]:
        """The addresses at which `node` would be dialled: its newest ones, or those of the member list."""
        member = self._members.get(node)
        return self._addresses.get(node) or (member.addresses if member is not None else ())

    def _listens_at(self, link: Link) -> Sequence[str]:
        """The addresses at which the other end of a link can be dialled."""
        return (link.address,) if link.dialled or link.peer is None else self.addresses(link.peer)

    async def _connect_lane(self, link: Link) -> socket.socket:
        """A connection to the listener at the other end of a link, the same way as that."""
        assert isinstance(self._network, TlsNetwork)
        relay = self.link(link.via) if link.via is not None else None
        if link.via is not None:
            if relay is None or link.peer is None:
                raise PeerUnreachable(link.name, "its relay is gone")
            return self._network.socket_through(await open_way(relay, link.peer))
        addresses = self._listens_at(link)
        if not addresses:
            raise PeerUnreachable(link.name, "no address of it is known")
        host, port = split_host_port(addresses[0])
        return await open_socket(host, port, name=link.name, timeout_s=HELLO_TIMEOUT_S)

    def detours(self) -> dict[NodeId, NodeId]:
        """The members that this node reaches only through another one, and that one."""
        found = {node: peer.link for node, peer in self._peers.items()}
        return {node: link.via for node, link in found.items() if link is not None and link.via is not None}

    def why_down(self, node: NodeId) -> str:
        """The reason why `node` is not alive, for users. Empty if it is."""
        peer = self._peers.get(node)
        return NO_MEMBER.error if peer is None else peer.why_down(self._clock.now())

    def status(self, node: NodeId) -> PeerLink:
        """The connection to `node`."""
        peer = self._peers.get(node)
        return NO_MEMBER if peer is None else peer.status(self._clock.now())

    async def _keep(self, peer: Peer) -> None:
        """Keep a link to `peer` while it is a member."""
        while True:
            peer.nudge.clear()
            if peer.direct:
                await peer.nudge.wait()
                continue
            if (banned_s := peer.banned_s(self._clock.now())) > 0:
                peer.error = BANNED
                await self._rest(banned_s, peer.nudge)
                continue
            if not peer.links and (peer.detouring is None or peer.detouring.done()):
                peer.detouring = self._spawn(self._detour(peer), f"detour {peer.node!r}")
            if await self._dial_any(peer):
                continue
            await self._rest(DIRECT_AGAIN_S if peer.links else peer.backoff.next_s(), peer.nudge)

    async def _detour(self, peer: Peer) -> None:
        """While there is no link to `peer`, look for a member that relays."""
        backoff, last = Backoff(self._random), NodeId(bytes(NodeId.size))
        await self._clock.sleep(DETOUR_AFTER_S)
        while not peer.links and not peer.banned_s(self._clock.now()):
            near = [node for node in sorted(self.alive()) if (link := self.link(node)) is not None and relays(link)]
            asked = [*(node for node in near if node > last), *(node for node in near if node <= last)][:RELAYS_ASKED]
            for relay in asked:
                last = relay
                if await self._dial_through(relay, peer):
                    return
            await self._clock.sleep(DETOUR_AFTER_S + backoff.next_s())

    async def _dial_through(self, relay: NodeId, peer: Peer) -> bool:
        way = self.link(relay)
        if way is None or peer.links:
            return bool(peer.links)
        try:
            exchange = await open_way(way, peer.node)
            link = await self._network.dial_through(exchange, self._welcome, expected=peer.node, role=self._role)
        except DfsError as error:
            _log.debug("%s: not through %s: %s", peer.node, relay.short, error)
            return False
        self._adopt(link)
        return True

    async def _dial_any(self, peer: Peer) -> bool:
        addresses = tuple(dict.fromkeys((*self.addresses(peer.node), *peer.suggested)))
        if not addresses:
            peer.error = "no address of it is known"
        for address in addresses:
            peer.address = address
            try:
                link = await self._network.dial(address, self._welcome, expected=peer.node, role=self._role)
            except PeerUnreachable as error:
                if not peer.links:
                    peer.error = f"{address}: {error.reason}"
                _log.debug("%s: %s", address, error)
                if f"goodbye: {REFUSED}" in error.reason:  # as it would at its other addresses
                    return False
                continue
            self._adopt(link)
            return True
        return False

    async def reach(self, node: NodeId) -> DialResult:
        """Dial `node` at its addresses, whether or not there is a link."""
        failure = "no address of it is known"
        for address in self.addresses(node):
            try:
                link = await self._network.dial(address, self._welcome, expected=node, role=self._role)
            except PeerUnreachable as error:
                failure = f"{address}: {error.reason}"
            else:
                self._adopt(link)  # the other side uses it as well, so both decide which link stays
                return DialResult(address)
        return DialResult(failure=failure)

    async def _bootstrap(self, address: str) -> None:
        """Dial `address` until a member answers, or it turns out to be this node."""
        backoff, owners, said = Backoff(self._random), list[NodeId](), ""

        def role(node: NodeId) -> str | None:
            owners.append(node)
            return None if node == self._here else self._role(node)

        while True:
            if self._members:
                try:
                    link = await self._network.dial(address, self._welcome, expected=None, role=role)
                except PeerUnreachable as error:
                    if self._here in owners:
                        _log.info("bootstrap %s is this node itself", address)
                        return
                    if error.reason != said:  # log each reason once
                        _log.info("bootstrap %s: %s", address, said := error.reason)
                    for node in owners:  # it is there, and may say why it refuses this one
                        self.suggest(node, [address])
                    owners.clear()
                else:
                    self._adopt(link)
                    return
            await self._rest(backoff.next_s(), asyncio.Event())

    async def _rest(self, seconds: float, nudge: asyncio.Event) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await nudge.wait()

    # -- links

    def _role(self, node: NodeId) -> str | None:
        """The role of `node` in the member list, or `recovery` for the recovery authority."""
        if self._authority is not None and node == self._authority[0]:  # first: a member may pretend to have its id
            return RECOVERY
        member = self._members.get(node)
        return member.role if member is not None else None

    def _role_at_door(self, node: NodeId) -> str | None:
        removed = self._removed.get(node)
        return self._role(node) or (removed.role if removed is not None else None)

    def _why_not(self, node: NodeId, hello: Hello) -> str:
        peer = self._peers.get(node)
        if peer is not None and peer.banned_s(self._clock.now()) > 0:
            return BANNED
        return self._judge(node, hello) or ("" if self._role(node) else REMOVED)

    def _hello(self) -> Hello:
        return Hello.of(self._local_hello(), cluster=self._cluster.digest, node=self._here.digest, codecs=self._codecs)

    def _accepted(self, link: Link) -> None:
        if link.role in ("full", "vault"):
            self._adopt(link)
            return
        if link.peer is not None and self._role(link.peer) != link.role:
            link.drop("it is no longer a member")
            return
        self._guests.add(link)
        self._spawn(self._see_out(link), "guest")

    async def _see_out(self, link: Link) -> None:
        await link.wait_closed()
        self._guests.discard(link)

    def _adopt(self, link: Link) -> None:
        """Use a new link to a member, or keep using the existing one."""
        assert link.peer is not None
        peer = self._peers.get(link.peer)
        if peer is None or self._role(link.peer) != link.role or self._closed:
            link.drop("it is no longer a member")
            return
        if peer.banned_s(self._clock.now()) > 0:  # banned after its HELLO was checked
            link.drop(BANNED)
            return
        for old in list(peer.links):
            if old.hello.boot_nonce != link.hello.boot_nonce:
                old.drop("it was restarted")
                self._gone(peer, old, "it was restarted")
        first = not peer.links
        if not any(each.links for each in self._peers.values()):
            for each in self._peers.values():
                each.expect(self._clock.now())
        if peer.link is not None and not stays(link, peer.link, here=self._here, there=peer.node):
            peer.links.append(link)
            self._retire(link)
        else:
            for old in peer.links:
                self._retire(old)
            peer.links.insert(0, link)
        peer.error = ""
        peer.heard(self._clock.now())
        peer.backoff.reset()
        peer.nudge.set()
        self._spawn(self._watch(peer, link), f"watch {peer.node!r}")
        if link.hello.address_record and self._addresses_heard is not None:
            self._addresses_heard(peer.node, link.hello.address_record)
        if first:
            self._connected(peer.node, link.address)

    async def _watch(self, peer: Peer, link: Link) -> None:
        self._gone(peer, link, await link.wait_closed())

    def _gone(self, peer: Peer, link: Link, reason: str) -> None:
        """A link was closed. If it was the last, the peer is lost."""
        if link not in peer.links:
            return
        peer.links.remove(link)
        if not peer.links:
            peer.error = reason
            peer.heard(link.heard_at)
            peer.lost(self._clock.now())
            peer.nudge.set()
            self._lost(peer.node, reason)

    def _retire(self, link: Link) -> None:
        if link.dialled:
            self._spawn(self._close_when_idle(link), "retire")

    async def _close_when_idle(self, link: Link) -> None:
        looks = 0
        while looks < 2 and not link.closed:
            await self._clock.sleep(_RETIRE_LOOK_S)
            looks = looks + 1 if link.idle else 0
        peer = self._peers.get(link.peer) if link.peer is not None else None
        if peer is None or peer.link is not link:  # it is in use again if the other one was closed
            link.drop("another link to the same node is in use")

    def _forget(self, peer: Peer) -> None:
        for task in (peer.dialling, peer.detouring):
            if task is not None:
                task.cancel()
        for link in list(peer.links):
            link.drop("it is no longer a member")
            self._gone(peer, link, "it is no longer a member")

    def _spawn(self, work: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._done)
        return task

    def _done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            message = f"a task of the mesh failed: {task.get_name()}"
            task.get_loop().call_exception_handler({"message": message, "exception": error, "task": task})
