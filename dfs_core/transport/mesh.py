"""The mesh: maintains a link (connection) to every other cluster member, and sends requests over these links.

Both sides dial, so it is enough if one of the two has an open port. If both succeed, `replaces_link` decides which link
is used for new requests; the other finishes its open requests and is then closed by its dialler. If neither side can be
dialled, a third member relays (see `relay`), and a direct connection is retried once a minute.

Trust: the TLS contexts contain the certificates of the member list and are rebuilt when it changes. Accepted links are
checked against the current list. `set_members` closes the links to removed members before it returns.
"""

from __future__ import annotations

import asyncio
import dataclasses
import logging
import socket
from collections.abc import AsyncIterator, Callable, Collection, Coroutine, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from random import Random
from typing import Any, NamedTuple, cast

import msgspec

from dfs_core.clock import Clock
from dfs_core.crypto.identity import node_id_of_certificate
from dfs_core.encoding.message_base import Message, Reply, RequestFor
from dfs_core.encoding.peer_messages import FetchChunk, FetchChunks, StoreChunk, StoreChunks
from dfs_core.errors import DfsError, NoCommonProtocol, PeerUnreachable, RemoteProtocolError
from dfs_core.limits import (
    CHUNK_BYTES_MIN,
    DIAL_BACKOFF_S_MAX,
    DIAL_BACKOFF_S_MIN,
    HELLO_TIMEOUT_S,
    RECONNECT_WAIT_S,
    SUSPECT_AFTER_S,
)
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.model.members.liveness import Liveness, PeerState
from dfs_core.model.members.member import Member, split_host_port
from dfs_core.problems.text_parsers import OTHER_RESTORE, REMOVED, decode_refusal, names_privacy_setting
from dfs_core.problems.too_old import Absence, too_old
from dfs_core.transport.data_lanes import Lane, LaneLost, LanePool, LaneServer
from dfs_core.transport.dial_slots import DialSlots
from dfs_core.transport.exchange import Buffer, Handler
from dfs_core.transport.hello import CODECS, Hello, HelloFields
from dfs_core.transport.link import Link, Notified
from dfs_core.transport.listener import KeyRequests, LinkCallbacks, Network, TlsNetwork
from dfs_core.transport.progress import call_with_progress
from dfs_core.transport.relay import RelayServer, is_direct, open_tunnel
from dfs_core.transport.sender_authorization import RECOVERY
from dfs_core.transport.sockets import open_socket
from dfs_core.transport.too_old_members import TooOldMembers

RELAY_AFTER_S = 2.0  # time without a link before looking for a relay: most lost peers soon come back
DIRECT_RETRY_S = 60.0  # between attempts to replace a relayed link with a direct one
RELAYS_PER_ROUND = 3  # members tried as relays before the next pause
SEARCHES_AT_FULL_RATE = 4  # if more peers are missing, their searches for a relay share the rate of so many
LANE_REQUESTS = (StoreChunk, StoreChunks, FetchChunk, FetchChunks)  # sent over a lane if there is one


async def send_bytes(link: Link, request: RequestFor[Reply], data: Buffer, *, timeout_s: float) -> Reply:
    """Send a request followed by `data` over the main connection `link`, and return the reply."""
    async with await link.open(request, timeout_s=timeout_s) as exchange:
        await exchange.send(data, last=True)
        return await exchange.reply(timeout_s=timeout_s)


async def fetch_bytes(
    link: Link, request: RequestFor[Reply], *, size_max: int, timeout_s: float
) -> tuple[Reply, bytearray]:
    """Send a request over the main connection `link`, and return the reply and the data that follows it."""
    async with await link.open(request, timeout_s=timeout_s) as exchange:
        reply = await exchange.reply(timeout_s=timeout_s)
        size = getattr(reply, "size", -1)
        if not 0 <= size <= size_max:
            raise RemoteProtocolError(
                f"malformed reply: the peer announced {size} bytes of data, but at most {size_max} are allowed"
            )
        data = bytearray(size)
        if await exchange.read_into(data) != size or await exchange.read(1):
            raise RemoteProtocolError(
                f"malformed reply: the peer announced {size} bytes of data, but sent more or fewer"
            )
        return reply, data


class DialResult(NamedTuple):
    """The result of dialling a node: the first `address` that responded, or the reason for the `failure`."""

    address: str = ""
    failure: str = ""


def replaces_link(new: Link, old: Link, *, here: NodeId, there: NodeId) -> bool:
    """Return whether `new` should replace `old` as the link for new requests between the nodes `here` and `there`.

    A direct link beats a relayed one. Otherwise the link dialled by the smaller NodeId wins. If the same node dialled
    both, the newer one wins, since that node would not have dialled unless it had lost the older one.

    Both nodes reach the same decision. The losing link is closed only by the node that dialled it, so it does not
    matter in which order each node sees the two links.
    """
    if (new.via is None) != (old.via is None):
        return new.via is None
    if new.dialled == old.dialled:
        return True
    return new.dialled == (here < there)


class Backoff:
    """Exponential backoff with jitter for redialling a peer."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._ceiling_s = DIAL_BACKOFF_S_MIN

    def reset(self) -> None:
        """Go back to the shortest delay."""
        self._ceiling_s = DIAL_BACKOFF_S_MIN

    def next_s(self) -> float:
        """Return the next delay in seconds: a random 50 to 100% of a ceiling that doubles with each call.

        The jitter keeps the nodes of a cluster from dialling at the same moment.
        """
        ceiling_s, self._ceiling_s = self._ceiling_s, min(2 * self._ceiling_s, DIAL_BACKOFF_S_MAX)
        return ceiling_s * (0.5 + self._random.random() / 2)


@dataclass(frozen=True, slots=True)
class PeerLink:
    """The status of the connection to one member. `state` is "up", "suspect", "down" or "unknown"."""

    state: str
    seen_s: float  # seconds since data was last received from it; -1 if never
    rtt_s: float  # -1 if unknown
    sent_bytes: int  # on the current link
    received_bytes: int
    error: str  # why there is no link; empty if there is one
    address: str  # of the current link or the last attempt
    banned_s: float = 0.0  # remaining time of a ban
    via: NodeId | None = None  # the member that relays the link


BANNED = "it is banned on this node for a while ('dfs-core peers ban')"
NO_MEMBER = PeerLink("unknown", -1, -1, 0, 0, "it is not a member", "")


class Peer:
    """The mesh's state for one other member: its links, its liveness, and when to dial it."""

    def __init__(
        self, member: Member, now: float, random: Random, rejection: Callable[[NodeId], str] = lambda node: ""
    ) -> None:
        """Start tracking `member`. Until data arrives from it, it counts as silent since `now`."""
        self.member = member
        self.node = member.node
        self.links: list[Link] = []  # the open links; the first is used for new requests
        self.error = "not connected yet"  # why there is no link
        self.dial_reason: dict[
            str, str
        ] = {}  # maps the `error` of the last failed dial to its text without the address
        self.address = ""  # the address that was last dialled
        self.connected_at = now  # when it last got a link after having none
        self.banned_until = float("-inf")
        self.is_of_other_restore = False  # such a vault does not know this node's certificate, and so gives no reason
        self.suggested: tuple[str, ...] = ()  # more addresses to try, from other nodes or the local network
        self.backoff = Backoff(random)
        self.nudge = asyncio.Event()  # wakes the dial loop when a link opens or closes, or the addresses change
        self.dialling: asyncio.Task[None] | None = None
        self.relay_search: asyncio.Task[None] | None = None  # the task that looks for a relay
        self._rejection = rejection
        self._liveness = Liveness(now)
        self._lost_at = now  # a new peer is expected to connect soon, as after a lost link

    def suggest(self, addresses: tuple[str, ...]) -> None:
        """Set additional addresses to try when dialling this peer."""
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
        """Whether the peer has a direct link, rather than only relayed ones."""
        return any(link.via is None for link in self.links)

    def banned_s(self, now: float) -> float:
        """Return the remaining seconds of the peer's ban, or 0.0 if it is not banned."""
        return max(0.0, self.banned_until - now)

    def record_activity(self, at: float) -> None:
        """Record that data was received from the peer at time `at`."""
        self._liveness.record_message(at)

    def lost(self, now: float) -> None:
        """Record that the last link to the peer was closed."""
        self._lost_at = now
        self._liveness.record_link_lost()

    def up(self, now: float) -> bool:
        """Return whether the peer has a link and has sent data recently."""
        link = self.link
        if link is None:
            return False
        return now - link.heard_at < SUSPECT_AFTER_S or self.state(now) is PeerState.UP  # the first is much cheaper

    def returning(self, now: float) -> bool:
        """Return whether the peer is not up but is expected back soon.

        A peer is expected back while it still has a link, and for RECONNECT_WAIT_S after it was disconnected or added.
        That period starts when this node notices the disconnection, since this node may itself have been suspended.
        """
        return not self.up(now) and (self.link is not None or now - self._lost_at < RECONNECT_WAIT_S)

    def expect_reconnect(self, now: float) -> None:
        """Redial the peer immediately and expect it back soon, because this node has regained network connectivity."""
        self._lost_at = now
        self.backoff.reset()
        self.nudge.set()

    def state(self, now: float) -> PeerState:
        """Return the peer's liveness state, judged by when data last arrived from it."""
        for link in self.links:
            self._liveness.record_message(link.heard_at)
        return self._liveness.at(now, 0.0 if self.link is None else self.link.slow_s)

    def silent_s(self, now: float) -> float:
        """Return the seconds since data last arrived from the peer, or since it was added if none ever did."""
        self.state(now)
        return self._liveness.silent_s(now)

    def why_down(self, now: float) -> str:
        """Return a human-readable reason why the peer is down, or "" if it is up."""
        if self.link is None:
            # A rejected node exits, so the latest error would only say that nothing listens at its address.
            refusal = decode_refusal(self.error)
            if self.is_of_other_restore and refusal.is_given_up:  # the vault's advice fits only a real restore
                return OTHER_RESTORE
            if refusal.by_peer and refusal.reason:
                return self.error
            return OTHER_RESTORE if self.is_of_other_restore else self._rejection(self.node) or self.error
        return "" if self.up(now) else f"no response for {self._liveness.silent_s(now):.0f} s"

    def status(self, now: float) -> PeerLink:
        """Return the connection status that `dfs-core peers` and the dashboard show for this peer."""
        state, link = self.state(now), self.link
        return PeerLink(
            state=state.value,
            seen_s=self._liveness.silent_s(now) if self._liveness.was_seen else -1,
            rtt_s=-1 if link is None or link.rtt_s is None else link.rtt_s,
            sent_bytes=link.sent_bytes if link else 0,
            received_bytes=link.received_bytes if link else 0,
            error="" if link else self.why_down(now),
            address=link.address if link else self.address,
            banned_s=self.banned_s(now),
            via=link.via if link else None,
        )


_log = logging.getLogger(__name__)
_RETIRE_POLL_S = 0.5  # a link must be idle at two consecutive checks, since a request may be in transit


class Mesh:
    """Manages a node's links to all other members, and sends requests to them by NodeId.

    It also accepts links from joining nodes and operators, whose requests go to `handler`.

    Every request has a timeout and fails with one of three errors: PeerUnreachable (there is no link, or it broke
    before the reply, so the request may have been executed), PeerTimeout (no reply in time; again it may have been
    executed), or the peer's own error (`errors.from_wire`). Timeouts apply only to the reply: transferring the data may
    take minutes on a slow network, and the link aborts a stream that makes no progress (`Timing.stall_s`). Cancelling a
    call also cancels the peer's handler.
    """

    def __init__(
        self,
        *,
        here: NodeId,
        cluster: ClusterId,
        local_hello: Callable[[], HelloFields],
        handler: Handler,
        notified: Notified,
        clock: Clock,
        random: Random,
        connected: Callable[[NodeId, str], None],
        lost: Callable[[NodeId, str], None],
        on_address_record: Callable[[NodeId, bytes], None] | None = None,
        judge: Callable[[NodeId, Hello], str] = lambda node, hello: "",
        rejection: Callable[[NodeId], str] = lambda node: "",
        name: Callable[[NodeId], str] = lambda node: node.short,
        releases: TooOldMembers | None = None,
        codecs: Collection[str] = CODECS,
        network: Network,
    ) -> None:
        """Create the mesh for the node `here`. All callbacks run on the event loop and must not block.

        `connected(node, address)` and `lost(node, reason)` are called once each time a member comes up or goes down.
        `on_address_record(node, record)` receives the address record from a peer's HELLO, whose signature has not been
        verified yet. `judge(node, hello)` returns a reason to reject a link, or "" to accept it. `rejection(node)`
        returns the reason if `judge` has rejected the node permanently, or "". `name(node)` returns a member's name.
        """
        self.releases = releases or TooOldMembers()
        self._here, self._cluster, self._local_hello = here, cluster, local_hello
        self._clock, self._random = clock, random
        self._connected, self._lost, self._on_address_record = connected, lost, on_address_record
        self._codecs, self._judge, self._rejection = codecs, judge, rejection
        self._removed: dict[NodeId, Member] = {}
        self._members: dict[NodeId, Member] = {}
        self._peers: dict[NodeId, Peer] = {}
        self._authority: tuple[NodeId, bytes] | None = None
        self._client_links: set[Link] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._addresses: dict[NodeId, tuple[str, ...]] = {}
        self._bootstraps: set[str] = set()
        self._reassigned: set[str] = set()  # addresses of members at which another member has responded
        self._dials = DialSlots()
        self._closed = False
        self._network = network
        self._lane_server: LaneServer | None = None
        self.lanes: LanePool | None = None
        if isinstance(network, TlsNetwork):
            self._lane_server = LaneServer(handler)
            self.lanes = LanePool(self._connect_lane)
            handler = self._lane_server.handle
        handler = RelayServer(handler, here, self.link, network.take_relayed).handle
        self._callbacks = LinkCallbacks(
            self._role_including_removed,
            self._hello,
            handler,
            notified,
            self._check_hello,
            self._lane_server,
            name,
            self.record_refusal,
        )

    # -- configuration

    async def listen(self, host: str, port: int, key_requests: KeyRequests | None = None) -> int:
        """Start accepting links, and return the port (chosen by the system if `port` is 0).

        Raises StoreError if the address cannot be bound.
        """
        callbacks = dataclasses.replace(self._callbacks, key_requests=key_requests)
        return await self._network.listen(host, port, callbacks, self._accepted)

    def set_members(self, members: Sequence[Member]) -> None:
        """Apply a new member list, which determines the trusted certificates, the roles and the nodes to dial.

        Links to nodes that are no longer listed, or are marked as removed, are closed immediately. The list may contain
        this node.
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
            self._remove_peer(self._peers.pop(node))
        for client in [link for link in self._client_links if link.peer in changed]:
            client.drop("the node is no longer a member of the cluster")
        # Each node dials its successors first, so that the nodes do not all begin with the same peer.
        for node, member in sorted(listed.items(), key=lambda each: (each[0] < self._here, each[0])):
            if node == self._here or member.role == "operator":
                continue
            if node in self._peers:
                self._peers[node].member = member
            else:
                peer = self._peers[node] = Peer(member, self._clock.now(), self._random, self._rejection)
                peer.dialling = self._spawn(self._dial_loop(peer), f"dial {peer.node!r}")

    def set_authority(self, certificate: bytes) -> None:
        """Grant the role `recovery` to the owner of this certificate (DER), or to no one if `certificate` is empty.

        Links of previous owners are closed immediately. Raises InvalidInput if the certificate is malformed.
        """
        self._authority = (node_id_of_certificate(certificate), certificate) if certificate else None
        self._trust()
        for client in [link for link in self._client_links if link.role == RECOVERY]:
            if client.peer is None or self._role(client.peer) != RECOVERY:
                client.drop("the recovery sheet used for this connection was replaced by a newer one")

    def _trust(self) -> None:
        # Removed members also pass the TLS handshake, so that the reply to their HELLO can report their removal.
        certificates = [member.certificate for member in (*self._members.values(), *self._removed.values())]
        self._network.trust([*certificates, self._authority[1]] if self._authority else certificates)

    def set_addresses(self, node: NodeId, addresses: Sequence[str]) -> None:
        """Dial `node` at these addresses ("host:port", best first) instead of those in the member list.

        An empty sequence goes back to the listed addresses. The node is dialled immediately if it has no link. It need
        not be a member yet.
        """
        if self._addresses.get(node, ()) == tuple(addresses):
            return
        self._addresses[node] = tuple(addresses)
        peer = self._peers.get(node)
        if peer is not None:
            peer.backoff.reset()
            peer.nudge.set()

    def shut_out(self, node: NodeId, nonce: bytes, reason: str) -> None:
        """Disconnect clones of `node`: close every link to it whose handshake has a boot nonce other than `nonce`.

        The boot nonce is a random value that identifies one process of a node.
        """
        for link in self.links(node):
            if link.hello.boot_nonce != nonce:
                link.drop(reason)

    def disconnect(self, node: NodeId, reason: str) -> None:
        """Close the links to `node`. It is then redialled immediately."""
        for link in self.links(node):
            link.drop(reason)

    def ban(self, node: NodeId, for_s: float) -> None:
        """Close and reject all links with `node` for `for_s` seconds.

        A value of 0 lifts the ban and redials immediately. Restarting this node also lifts it.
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
        """Also try these addresses for `node`, after its own. They may be wrong, since the node's key is verified."""
        if node in self._peers:
            self._peers[node].suggest(tuple(addresses))

    def add_bootstrap(self, addresses: Sequence[str]) -> None:
        """Keep dialling each of these addresses, whose node is unknown, until a cluster member responds there."""
        for address in dict.fromkeys(addresses):
            if address in self._bootstraps:
                continue
            self._bootstraps.add(address)
            self._spawn(self._bootstrap(address), f"bootstrap {address}")

    async def close(self) -> None:
        """Stop listening and dialling, close all links, and wait for their handlers to finish."""
        self._closed = True
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        links = [link for peer in self._peers.values() for link in peer.links]
        await asyncio.gather(self._network.close(), *(link.close("the node is stopping") for link in links))
        if self._lane_server is not None:
            self._lane_server.close()
        if self.lanes is not None:
            await self.lanes.close()

    # -- the other members

    def links(self, node: NodeId) -> tuple[Link, ...]:
        """Return all links to `node`. The first open one is used for new requests."""
        return tuple(self._peers[node].links) if node in self._peers else ()

    def link(self, node: NodeId) -> Link | None:
        """Return the link to use for new requests to `node`, or None if there is no open link."""
        peer = self._peers.get(node)
        return peer.link if peer is not None else None

    def alive(self) -> frozenset[NodeId]:
        """Return the members that have an open link and have sent data recently. Any of them may have failed since."""
        now = self._clock.now()
        return frozenset(node for node, peer in self._peers.items() if peer.up(now))

    def returning(self) -> frozenset[NodeId]:
        """Return the members that are not reachable now but are expected soon, such as those just disconnected or
        added.
        """
        now = self._clock.now()
        return frozenset(node for node, peer in self._peers.items() if peer.returning(now))

    def silences(self) -> dict[NodeId, float]:
        """Map each member that is not alive to the seconds since data last arrived from it."""
        now = self._clock.now()
        silent = sorted(node for node, peer in self._peers.items() if not peer.up(now))
        return {node: self._peers[node].silent_s(now) for node in silent}

    def connected_s(self, node: NodeId) -> float | None:
        """Return the seconds since `node` has connected, or None if there is no link to it."""
        return None if self.link(node) is None else self._clock.now() - self._peers[node].connected_at

    # -- requests

    def is_linked(self, node: NodeId) -> bool:
        """Return whether there is an open link to `node`."""
        return self.link(node) is not None

    def supports(self, node: NodeId, kind: type[msgspec.Struct], field: str = "") -> bool:
        """Return whether there is a link to `node` and its release knows this message class (see `Link.supports`)."""
        link = self.link(node)
        return link is not None and link.supports(kind, field)

    def slow_s(self, node: NodeId) -> float:
        """Return a pessimistic estimate of the round trip time to `node` in seconds, or 0.0 if there is no link."""
        link = self.link(node)
        return 0.0 if link is None else link.slow_s

    def distance_s(self, node: NodeId) -> float:
        """Return the shortest recent round trip time to `node`, which load hardly affects, or 0.0 if unknown."""
        link = self.link(node)
        return 0.0 if link is None else link.distance_s

    def is_on_this_machine(self, node: NodeId) -> bool:
        """Return whether there is a link to `node` that passes no network port."""
        link = self.link(node)
        return link is not None and link.wire.is_within_machine

    async def call(self, node: NodeId, request: RequestFor[Reply], *, timeout_s: float) -> Reply:
        """Send a request to `node` and return its reply, of the type `request.reply`.

        Raises PeerUnreachable if there is no link or it breaks, PeerTimeout if no reply arrives in time, or the error
        that the peer's handler raised. Raises PeerTooOld if the node's release does not know the request.
        """
        return await self._live(node).call(request, timeout_s=timeout_s)

    async def call_with_progress(
        self, node: NodeId, request: RequestFor[Reply], progress: Callable[[str], None], *, timeout_s: float
    ) -> Reply:
        """Send a request like `call`, but begin the timeout again with each report of progress."""
        return await call_with_progress(self._live(node), request, progress, timeout_s=timeout_s)

    async def send_bytes(self, node: NodeId, request: RequestFor[Reply], data: Buffer, *, timeout_s: float) -> Reply:
        """Send a request with data, such as StoreChunk, and return the reply.

        The data is not copied and must not change until this returns. `timeout_s` limits the wait for the reply after
        the data was sent; sending may take any time as long as it makes progress. The peer may reply early (it has the
        chunk, or its disk is full), and the rest is then not sent. Raises the same errors as `call`.
        """
        self.expect_load(len(data))
        async with self._lane(node, cast("Message", request)) as lane:
            if lane is not None:
                return await lane.send_request(request, data, timeout_s=timeout_s)
        return await send_bytes(self._live(node), request, data, timeout_s=timeout_s)

    def expect_load(self, size_bytes: int) -> None:
        """Record that a transfer of this size passes this node's port, in either direction, and may delay pings."""
        if size_bytes >= CHUNK_BYTES_MIN:  # less fills no queue
            for link in filter(None, map(self.link, self.alive())):
                link.connection.deadlines.trips.expect_load()

    def queued_bytes(self, node: NodeId) -> int:
        """Return the total size of the messages in the send queue to `node`."""
        link = self.link(node)
        return 0 if link is None or link.ended else link.connection.queued_bytes

    def prepare(self, nodes: Iterable[NodeId]) -> None:
        """Start opening data connections (lanes) to these nodes, because chunks will be sent to them soon."""
        for node in nodes:
            link = self.link(node)
            if link is not None and self.lanes is not None:
                self.lanes.prepare(link)

    async def fetch_bytes(
        self, node: NodeId, request: RequestFor[Reply], *, size_max: int, timeout_s: float
    ) -> tuple[Reply, bytearray]:
        """Send a request for data, such as FetchChunk. Return the reply and the `reply.size` bytes that follow it.

        `timeout_s` limits the wait for the reply; receiving may take any time as long as it makes progress. Raises
        RemoteProtocolError if the size is not within 0 … `size_max` or the stream has another length, and otherwise the
        same errors as `call`.
        """
        self.expect_load(size_max)
        async with self._lane(node, cast("Message", request)) as lane:
            if lane is not None:
                return await lane.fetch(request, size_max=size_max, timeout_s=timeout_s)
        return await fetch_bytes(self._live(node), request, size_max=size_max, timeout_s=timeout_s)

    def notify(self, node: NodeId, message: msgspec.Struct, *, within_s: float = 0.0) -> bool:
        """Send a one-way message. Returns False, without sending, if there is no link or it refuses the message.

        One-way messages may be lost, which Raft tolerates. `within_s` is as in `Link.notify`.
        """
        link = self.link(node)
        return link is not None and link.notify(message, within_s=within_s)

    @asynccontextmanager
    async def _lane(self, node: NodeId, request: Message) -> AsyncIterator[Lane | None]:
        """Yield a data connection (lane) for this request, or None if the request must use the main link.

        LaneLost is suppressed, so that the caller continues after the block and retries over the link.
        """
        link = self._live(node)
        link.connection.check_understood(request)  # a lane encodes its messages itself
        lane = await self.lanes.acquire(link) if self.lanes is not None and isinstance(request, LANE_REQUESTS) else None
        try:
            yield lane
        except LaneLost as lost:
            _log.info("%s: a data connection broke: %s", link.name, lost)
            if self.lanes is not None:
                self.lanes.back_off(link)
        finally:
            if self.lanes is not None and lane is not None:
                self.lanes.release(lane)

    def _live(self, node: NodeId) -> Link:
        link = self.link(node)
        if link is None:
            raise PeerUnreachable(str(node), self.why_down(node))
        return link

    def addresses(self, node: NodeId) -> tuple[str, ...]:
        """Return the addresses at which `node` is dialled: those from `set_addresses`, or else from the member list."""
        member = self._members.get(node)
        return self._addresses.get(node) or (member.addresses if member is not None else ())

    def _listens_at(self, link: Link) -> Sequence[str]:
        """Return the addresses at which the peer of `link` accepts connections."""
        return (link.address,) if link.dialled or link.peer is None else self.addresses(link.peer)

    async def _connect_lane(self, link: Link) -> socket.socket:
        """Open a socket for a lane to the link's peer, by the same route as the link: directly or through its relay."""
        assert isinstance(self._network, TlsNetwork)
        relay = self.link(link.via) if link.via is not None else None
        if link.via is not None:
            if relay is None or link.peer is None:
                raise PeerUnreachable(link.name, "the relay through which this peer is connected is unreachable")
            return self._network.socket_through(await open_tunnel(relay, link.peer))
        addresses = self._listens_at(link)
        if not addresses:
            raise PeerUnreachable(link.name, "no network address is known for it")
        host, port = split_host_port(addresses[0])
        return await open_socket(host, port, name=link.name, timeout_s=HELLO_TIMEOUT_S)

    def relayed_peers(self) -> dict[NodeId, NodeId]:
        """Map each member that this node reaches through a relay to the member that relays."""
        found = {node: peer.link for node, peer in self._peers.items()}
        return {node: link.via for node, link in found.items() if link is not None and link.via is not None}

    def why_down(self, node: NodeId) -> str:
        """Return a human-readable reason why `node` is not alive, or "" if it is."""
        peer = self._peers.get(node)
        return NO_MEMBER.error if peer is None else self._upgrade_message(node) or peer.why_down(self._clock.now())

    def without_address(self, node: NodeId, why: str) -> str:
        """Return `why`, a failure of `node`, without the address that was dialled, so that equal reasons are equal."""
        if node in self.too_old():
            return too_old("it").problem
        peer = self._peers.get(node)
        return why if peer is None else peer.dial_reason.get(why, why)

    def bans(self) -> dict[NodeId, float]:
        """Map each banned member to the remaining seconds of its ban."""
        now = self._clock.now()
        return {node: peer.banned_s(now) for node, peer in self._peers.items() if peer.banned_until > now}

    def rejected(self) -> frozenset[NodeId]:
        """Return the disconnected members that this node has rejected permanently. Starting them cannot help."""
        return frozenset(node for node, peer in self._peers.items() if peer.link is None and self._rejection(node))

    def mark_other_restore(self, vaults: Collection[NodeId]) -> None:
        """Record that exactly these vaults are absent because they belong to another restore of the cluster."""
        for node, peer in self._peers.items():
            peer.is_of_other_restore = node in vaults

    def of_other_restore(self) -> frozenset[NodeId]:
        """Return the disconnected members that belong to another restore of the cluster. Starting them cannot help."""
        return frozenset(
            node
            for node, peer in self._peers.items()
            if peer.link is None and (peer.is_of_other_restore or decode_refusal(peer.error).is_other_restore)
        )

    def status(self, node: NodeId) -> PeerLink:
        """Return the status of the connection to `node`."""
        peer = self._peers.get(node)
        if peer is None:
            return NO_MEMBER
        status = peer.status(self._clock.now())
        return replace(status, error=message) if (message := self._upgrade_message(node)) else status

    # -- members whose release shares no protocol with this one

    def record_refusal(self, node: NodeId, error: NoCommonProtocol) -> None:
        """Record that a handshake with `node` has failed with `error`."""
        if node not in self._members or node == self._here or self.is_linked(node):  # beside a link, it is a clone
            return
        if error.is_peer_older:
            self.releases.record_too_old(node, self._clock.now())
        elif node in self._peers:  # a newer operator does not keep this node from working
            self.releases.record_newer(node)

    def too_old(self) -> list[NodeId]:
        """Return the members, operators included, that cannot connect until they are upgraded."""
        others = (node for node in self.releases.nodes if node in self._members and node != self._here)
        return sorted(node for node in others if not self.is_linked(node))

    def too_new(self) -> list[NodeId]:
        """Return the nodes that cannot connect until this node is upgraded."""
        return sorted(self.releases.newer & self._peers.keys())

    def awaiting_upgrade(self) -> frozenset[NodeId]:
        """Return the nodes that are absent because they or this node must be upgraded. Starting them cannot help."""
        return frozenset(node for node in (*self.too_old(), *self.too_new()) if node in self._peers)

    def absence(self, nodes: Iterable[NodeId]) -> Absence:
        """Return why the disconnected `nodes` are absent, for the advice on them."""
        nodes, old, new = list(nodes), self.too_old(), self.too_new()
        to_upgrade = [node for node in nodes if node in old]
        if any(node in new for node in nodes):
            to_upgrade.append(self._here)
        offline = [node for node in nodes if node not in old and node not in new]
        return Absence([node.short for node in offline], [node.short for node in to_upgrade])

    def _upgrade_message(self, node: NodeId) -> str:
        if node in self.releases.newer:
            return str(too_old(self._here.short, newer=node.short))
        is_too_old = node in self.releases.nodes and not self.is_linked(node)
        return str(too_old(node.short)) if is_too_old else ""

    # -- dialling

    async def _dial_loop(self, peer: Peer) -> None:
        """Keep `peer` connected, redialling with backoff whenever it has no direct link, until cancelled."""
        while True:
            peer.nudge.clear()
            if peer.direct:
                await peer.nudge.wait()
                continue
            if (banned_s := peer.banned_s(self._clock.now())) > 0:
                peer.error = BANNED
                await self._wait_for_nudge(banned_s, peer.nudge)
                continue
            if not peer.links and (peer.relay_search is None or peer.relay_search.done()):
                peer.relay_search = self._spawn(self._find_relay(peer), f"detour {peer.node!r}")
            async with self._dials.slot():
                if peer.direct or await self._dial_any(peer):
                    continue
            await self._wait_for_nudge(DIRECT_RETRY_S if peer.links else peer.backoff.next_s(), peer.nudge)

    async def _find_relay(self, peer: Peer) -> None:
        """While there is no link to `peer`, try to reach it through other members as relays."""
        backoff, last = Backoff(self._random), self._here
        await self._clock.sleep(RELAY_AFTER_S)
        while not peer.links and not peer.banned_s(self._clock.now()):
            for relay in self._relays_after(last):
                last = relay
                async with self._dials.slot():
                    if await self._dial_through(relay, peer):
                        return
            missing = sum(not each.links for each in self._peers.values())
            await self._clock.sleep((RELAY_AFTER_S + backoff.next_s()) * max(1, missing / SEARCHES_AT_FULL_RATE))

    def _relays_after(self, last: NodeId) -> list[NodeId]:
        """Return the next few members that can relay, in round-robin order."""
        able = [node for node in self.alive() if (link := self.link(node)) is not None and is_direct(link)]
        return sorted(able, key=lambda node: (node <= last, node))[:RELAYS_PER_ROUND]

    async def _dial_through(self, relay: NodeId, peer: Peer) -> bool:
        relay_link = self.link(relay)
        # While direct dials are slow but succeed, a relay would only add a second handshake, and load a third node.
        if relay_link is None or peer.links or self._dials.are_slow:
            return bool(peer.links)
        try:
            exchange = await open_tunnel(relay_link, peer.node)
            link = await self._network.dial_through(exchange, self._callbacks, expected=peer.node, role=self._role)
        except NoCommonProtocol as error:
            self.record_refusal(peer.node, error)
            return False
        except DfsError as error:
            _log.debug("%s: not reachable through the relay %s: %s", peer.node, relay.short, error)
            return False
        self._adopt(link)
        return True

    async def _dial_any(self, peer: Peer) -> bool:
        addresses = tuple(dict.fromkeys((*self.addresses(peer.node), *peer.suggested)))
        if not addresses:
            peer.error = "no network address is known for it"
        is_blocked = False  # by macOS; the errors of further addresses must not replace that advice

        def role(node: NodeId) -> str | None:
            if node != peer.node:
                self._reassigned.add(peer.address)
            return self._role(node)

        for address in addresses:
            peer.address = address
            try:
                link = await self._dial(address, peer.node, role)
            except NoCommonProtocol as error:
                self.record_refusal(peer.node, error)
                return False
            except PeerUnreachable as error:
                is_refused = decode_refusal(error.reason).by_peer
                if not peer.links and (is_refused or not is_blocked):
                    peer.error, is_blocked = f"{address}: {error.reason}", names_privacy_setting(error.reason)
                    peer.dial_reason = {peer.error: error.reason}
                _log.debug("%s: %s", address, error)
                if is_refused:  # also at its other addresses
                    self.releases.record_compatible(peer.node)  # it has got as far as judging this node
                    return False
                continue
            self._adopt(link)
            return True
        return False

    async def _dial(self, address: str, expected: NodeId | None, role: Callable[[NodeId], str | None]) -> Link:
        return await self._dials.timed(self._network.dial(address, self._callbacks, expected=expected, role=role))

    async def reach(self, node: NodeId) -> DialResult:
        """Test whether `node` can be dialled at one of its addresses, even if a link to it already exists."""
        failure = "no network address is known for it"
        for address in self.addresses(node):
            try:
                link = await self._network.dial(address, self._callbacks, expected=node, role=self._role)
            except PeerUnreachable as error:
                failure = f"{address}: {error.reason}"
            except NoCommonProtocol as error:
                failure = str(error)
            else:
                self._adopt(link)  # the peer adopts it too, so both must decide which link to keep
                return DialResult(address)
        return DialResult(failure=failure)

    async def _bootstrap(self, address: str) -> None:
        """Keep dialling `address` until a member responds there, or it turns out to be this node.

        The address of a member is left to its dial loop, which saves a handshake, until another member responds there.
        """
        backoff, owners, logged_reason = Backoff(self._random), list[NodeId](), ""

        def role(node: NodeId) -> str | None:
            owners.append(node)
            return None if node == self._here else self._role(node)

        while True:
            try:
                async with self._dials.slot():  # first, because links open and members arrive during the wait
                    expected = [peer for peer in self._peers.values() if address in self.addresses(peer.node)]
                    if any(peer.direct for peer in expected):
                        return
                    if self._members and (not expected or address in self._reassigned):
                        self._adopt(await self._dial(address, None, role))
                        return
            except NoCommonProtocol as error:
                self.record_refusal(owners.pop(), error)
            except PeerUnreachable as error:
                if self._here in owners:
                    _log.info("ignoring the bootstrap address %s: it is this node itself", address)
                    return
                if error.reason != logged_reason:  # log each reason once
                    _log.info("bootstrap %s: %s", address, logged_reason := error.reason)
                for node in owners:  # a member is there: dialling it as a peer shows why it rejects this node
                    self.suggest(node, [address])
                owners.clear()
            await self._wait_for_nudge(backoff.next_s(), asyncio.Event())

    async def _wait_for_nudge(self, seconds: float, nudge: asyncio.Event) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await nudge.wait()

    # -- links

    def _role(self, node: NodeId) -> str | None:
        """Return the role of `node` in the member list, `recovery` for the recovery authority, or None if unknown."""
        if self._authority is not None and node == self._authority[0]:  # first, since a member may claim this id
            return RECOVERY
        member = self._members.get(node)
        return member.role if member is not None else None

    def _role_including_removed(self, node: NodeId) -> str | None:
        removed = self._removed.get(node)
        return self._role(node) or (removed.role if removed is not None else None)

    def _check_hello(self, node: NodeId, hello: Hello) -> str:
        self.releases.record_compatible(node)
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
            link.drop("the node is no longer a member of the cluster")
            return
        self._client_links.add(link)
        self._spawn(self._watch_client_link(link), "guest")

    async def _watch_client_link(self, link: Link) -> None:
        await link.wait_closed()
        self._client_links.discard(link)

    def _adopt(self, link: Link) -> None:
        """Register a new link to a member, and decide whether it or an existing link is used for new requests."""
        assert link.peer is not None
        peer = self._peers.get(link.peer)
        if peer is None or self._role(link.peer) != link.role or self._closed:
            link.drop("the node is no longer a member of the cluster")
            return
        if peer.banned_s(self._clock.now()) > 0:  # banned after its HELLO was checked
            link.drop(BANNED)
            return
        for old in list(peer.links):
            if old.hello.boot_nonce != link.hello.boot_nonce:
                old.drop("it was restarted")
                self._on_link_closed(peer, old, "it was restarted")
        first = not peer.links
        if not any(each.links for each in self._peers.values()):
            for each in self._peers.values():
                each.expect_reconnect(self._clock.now())
        if peer.link is not None and not replaces_link(link, peer.link, here=self._here, there=peer.node):
            peer.links.append(link)
            self._retire(link)
        else:
            for old in peer.links:
                self._retire(old)
            peer.links.insert(0, link)
        peer.error = ""
        peer.record_activity(self._clock.now())
        peer.backoff.reset()
        peer.nudge.set()
        self._spawn(self._watch(peer, link), f"watch {peer.node!r}")
        if link.hello.address_record and self._on_address_record is not None:
            self._on_address_record(peer.node, link.hello.address_record)
        if first:
            peer.connected_at = self._clock.now()
            self._connected(peer.node, link.address)

    async def _watch(self, peer: Peer, link: Link) -> None:
        self._on_link_closed(peer, link, await link.wait_closed())

    def _on_link_closed(self, peer: Peer, link: Link, reason: str) -> None:
        """Remove a closed link from `peer`. If it was the last one, report the peer as lost."""
        if link not in peer.links:
            return
        peer.links.remove(link)
        if not peer.links:
            peer.error = reason
            peer.record_activity(link.heard_at)
            peer.lost(self._clock.now())
            peer.nudge.set()
            self._lost(peer.node, reason)

    def _retire(self, link: Link) -> None:
        if link.dialled:
            self._spawn(self._close_when_idle(link), "retire")

    async def _close_when_idle(self, link: Link) -> None:
        idle_checks = 0
        while idle_checks < 2 and not link.closed:
            await self._clock.sleep(_RETIRE_POLL_S)
            idle_checks = idle_checks + 1 if link.idle else 0
        peer = self._peers.get(link.peer) if link.peer is not None else None
        if peer is None or peer.link is not link:  # it is in use again if the other link has closed
            link.drop("closing a duplicate connection: another one to the same node is in use")

    def _remove_peer(self, peer: Peer) -> None:
        for task in (peer.dialling, peer.relay_search):
            if task is not None:
                task.cancel()
        for link in list(peer.links):
            link.drop("the node is no longer a member of the cluster")
            self._on_link_closed(peer, link, "the node is no longer a member of the cluster")

    def _spawn(self, work: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._done)
        return task

    def _done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            message = f"internal error: a task that maintains peer connections failed: {task.get_name()}"
            task.get_loop().call_exception_handler({"message": message, "exception": error, "task": task})
