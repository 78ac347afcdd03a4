"""A simulated attacker who has a member's private key, from a stolen operator laptop or a compromised full node.

The attacker connects to simulated nodes under that member's id and sends arbitrary messages. As with TLS, the nodes see
only the id.
"""

import asyncio
from collections.abc import Mapping
from functools import cache
from itertools import count
from random import Random
from types import NoneType, UnionType
from typing import Any, get_args, get_origin

import msgspec

from dfs_core.encoding.message_base import Message
from dfs_core.encoding.messages import ALL_MESSAGES, senders_of
from dfs_core.encoding.peer_messages import AskMembers, AskVerdicts, MembersKnown, VerdictTold
from dfs_core.errors import DfsError, NotAllowed
from dfs_core.model.ids import Address, NodeId
from dfs_core.transport.exchange import Exchange
from dfs_core.transport.hello import Hello, HelloFields, Purpose
from dfs_core.transport.link import Link
from dfs_core.transport.listener import LinkCallbacks
from tests.soak.simulation.cluster import SimCluster, SimNode
from tests.support.memory_network import MemoryDoor
from tests.vectors.make_messages import value_of

RESPONSE_TIMEOUT_S = 20.0
INT64_MAX = 2**63 - 1
_fields = cache(msgspec.structs.fields)


class Attacker:
    """An attacker that connects as `member`.

    Set `deletion_record` to a log index and addresses to serve a forged deletion record to nodes that request one.
    """

    def __init__(self, cluster: SimCluster, member: NodeId, hello_fields: HelloFields | None = None) -> None:
        """`hello_fields` is what a full node reports about itself in the handshake. Pass None to act as an operator."""
        self._hello_fields, self.member = hello_fields, member
        self._endpoint = MemoryDoor(cluster.network, member)
        self.deletion_record: tuple[int, list[Address]] | None = None
        self.records_served = 0  # how often a node fetched the forged record

    async def connect(self, node: SimNode) -> Link:
        """Open a link to `node`. Raises PeerUnreachable if the node refuses this member."""
        purpose: Purpose = "peer" if self._hello_fields else "control"
        cluster = node.ready.cluster.digest
        hello = Hello.of(self._hello_fields or HelloFields(), cluster=cluster, node=self.member.digest, purpose=purpose)
        callbacks = LinkCallbacks(lambda _: "full", lambda: hello, self._respond, lambda *_: None)
        return await self._endpoint.dial(f"10.0.0.{node.number}:7420", callbacks, expected=None, role=lambda _: "full")

    async def _respond(self, exchange: Exchange) -> None:
        """Respond to a node's request with lies: claim to be the only voter, and serve the forged deletion record."""
        request = exchange.request
        if isinstance(request, AskMembers):
            known = MembersKnown(request.revision, 3, [], voters=[self.member.digest])
            await exchange.respond(known)
        elif isinstance(request, AskVerdicts) and self.deletion_record is not None:
            index, addresses = self.deletion_record
            self.records_served += 1
            some = b"".join(each.digest for each in addresses) if request.since < index else b""
            await exchange.respond(VerdictTold(index, some))
        else:
            raise NotAllowed("no")

    async def send(self, node: SimNode, *messages: Message) -> list[object]:
        """Send `messages` to `node` one by one. Return the response to each, or the error if it was refused."""
        link = await self.connect(node)
        responses: list[object] = []
        for message in messages:
            try:
                responses.append(await link.call(message, timeout_s=RESPONSE_TIMEOUT_S))
            except DfsError as error:
                responses.append(error)
        await link.close("done")
        return responses


async def compromise_node(cluster: SimCluster, node: SimNode) -> Attacker:
    """Kill the full node `node` and return an attacker that impersonates it with the same handshake fields."""
    link = next(each for each in cluster.nodes if each is not node).ready.context.peers.link(node.node_id)
    assert link is not None
    hello_fields = msgspec.convert(link.hello, HelloFields, from_attributes=True)
    await cluster.kill(node, silently=True)
    return Attacker(cluster, node.node_id, hello_fields)


class RandomRequests:
    """A generator of random messages of the types that `role` may send.

    Fields get real chunk addresses, node ids and keys, or boundary values: 0, the current time and the largest integer.
    """

    def __init__(self, role: str, rng: Random, cluster: SimCluster) -> None:
        self._random, self._cluster = rng, cluster
        self._kinds = [kind for kind in ALL_MESSAGES if role in senders_of(kind)]

    def next(self) -> Message:
        kind = self._random.choice(self._kinds)
        fields = _fields(kind)
        return kind(**{field.name: self._value(field.name, field.type) for field in fields})

    def _value(self, name: str, kind: Any) -> Any:
        random = self._random
        chunks = [address.digest for node in self._cluster.nodes for address in sorted(node.store.chunks)[:50]]
        ids = [node.node_id.digest for node in self._cluster.nodes]
        if kind is bytes:
            some = random.sample(chunks, min(len(chunks), random.choice((1, 1, 20))))
            return random.choice((b"", random.choice(ids), b"".join(some), random.randbytes(16)))
        if kind is int:
            now = int(self._cluster.nodes[0].clock.wall() * 1000)
            return random.choice((0, 1, 1000, now, INT64_MAX))
        if kind is str:
            return random.choice(("", "file 70000", "grace_ms", "joined", "vault", random.choice(ids).hex()))
        if kind is bool:
            return random.random() < 0.5
        if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
            return kind(**{each.name: self._value(each.name, each.type) for each in _fields(kind)})
        if get_origin(kind) is list:
            return [self._value(name, get_args(kind)[0]) for _ in range(random.choice((0, 1, 3)))]
        if get_origin(kind) is UnionType:
            return self._value(name, random.choice(get_args(kind)))
        return None if kind is NoneType else value_of(kind, count(1))


async def send_many(
    attacker: Attacker, requests: RandomRequests, nodes: list[SimNode], rng: Random, number: int
) -> None:
    """Send `number` random requests, each to a random one of `nodes`. Refusals and timeouts are ignored."""
    for _ in range(number):
        node = rng.choice(nodes)
        if node.instance is None:
            continue
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                await attacker.send(node, requests.next())
        except (DfsError, TimeoutError):
            continue


def chunks_by_node(nodes: list[SimNode]) -> Mapping[int, set[Address]]:
    """Return the chunk addresses of each node by node number, including chunks in a deletion hold."""
    return {node.number: set(node.store.chunks) for node in nodes}
