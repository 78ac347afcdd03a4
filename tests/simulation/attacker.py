"""Somebody with a member's key: the laptop of an operator was stolen, or a full node is in other hands.

The attacker dials nodes under that member's id and sends what it likes. Nodes see only the id, as they would over TLS.
"""

import asyncio
from collections.abc import Mapping
from functools import cache
from itertools import count
from random import Random
from types import NoneType, UnionType
from typing import Any, get_args, get_origin

import msgspec

from dfs_core.encoding.message import Message
from dfs_core.encoding.messages import ALL_MESSAGES, senders_of
from dfs_core.encoding.peer_messages import AskMembers, AskVerdicts, MembersKnown, VerdictTold
from dfs_core.errors import DfsError, NotAllowed
from dfs_core.model.ids import Address, NodeId
from dfs_core.transport.exchange import Exchange
from dfs_core.transport.hello import Hello, HelloFields, Purpose
from dfs_core.transport.link import Link
from dfs_core.transport.listener import LinkCallbacks
from tests.simulation.cluster import SimCluster, SimNode
from tests.support.memory_network import MemoryDoor
from tests.vectors.make_messages import value_of

ANSWER_S = 20.0
HIGHEST = 2**63 - 1
_fields = cache(msgspec.structs.fields)


class Attacker:
    """Dials as `member`. `verdict`: what it says was condemned, to nodes that ask it."""

    def __init__(self, cluster: SimCluster, member: NodeId, facts: HelloFields | None = None) -> None:
        """`facts`: as a full node tells them about itself; None: it is an operator."""
        self._facts, self.member = facts, member
        self._door = MemoryDoor(cluster.network, member)
        self.verdict: tuple[int, list[Address]] | None = None
        self.told = 0  # verdicts that were fetched

    async def reach(self, place: SimNode) -> Link:
        """A link to this node. PeerUnreachable: it refuses this member."""
        purpose: Purpose = "peer" if self._facts else "control"
        cluster = place.ready.cluster.digest
        hello = Hello.of(self._facts or HelloFields(), cluster=cluster, node=self.member.digest, purpose=purpose)
        welcome = LinkCallbacks(lambda _: "full", lambda: hello, self._answer, lambda *_: None)
        return await self._door.dial(f"10.0.0.{place.number}:7420", welcome, expected=None, role=lambda _: "full")

    async def _answer(self, exchange: Exchange) -> None:
        """Nodes also ask it: it is the only voter, and everything is condemned."""
        request = exchange.request
        if isinstance(request, AskMembers):
            known = MembersKnown(request.revision, 3, [], voters=[self.member.digest])
            await exchange.respond(known)
        elif isinstance(request, AskVerdicts) and self.verdict is not None:
            index, addresses = self.verdict
            self.told += 1
            some = b"".join(each.digest for each in addresses) if request.since < index else b""
            await exchange.respond(VerdictTold(index, some))
        else:
            raise NotAllowed("no")

    async def order(self, place: SimNode, *messages: Message) -> list[object]:
        """Send these one after the other. Returns the answers, or the errors of what was refused."""
        link = await self.reach(place)
        answers: list[object] = []
        for message in messages:
            try:
                answers.append(await link.call(message, timeout_s=ANSWER_S))
            except DfsError as error:
                answers.append(error)
        await link.close("done")
        return answers


async def taken_over(cluster: SimCluster, place: SimNode) -> Attacker:
    """The attacker plays this full node from now on, and says of itself what that node told another one."""
    link = next(each for each in cluster.nodes if each is not place).ready.context.peers.link(place.node_id)
    assert link is not None
    facts = msgspec.convert(link.hello, HelloFields, from_attributes=True)
    await cluster.kill(place, silently=True)
    return Attacker(cluster, place.node_id, facts)


class RandomOrders:
    """Messages of a role whose fields are real addresses, ids and keys, or 0, now and the highest number."""

    def __init__(self, role: str, chances: Random, cluster: SimCluster) -> None:
        self._random, self._cluster = chances, cluster
        self._kinds = [kind for kind in ALL_MESSAGES if role in senders_of(kind)]

    def next(self) -> Message:
        kind = self._random.choice(self._kinds)
        fields = _fields(kind)
        return kind(**{field.name: self._value(field.name, field.type) for field in fields})

    def _value(self, name: str, kind: Any) -> Any:
        random = self._random
        chunks = [address.digest for place in self._cluster.nodes for address in sorted(place.store.chunks)[:50]]
        ids = [place.node_id.digest for place in self._cluster.nodes]
        if kind is bytes:
            some = random.sample(chunks, min(len(chunks), random.choice((1, 1, 20))))
            return random.choice((b"", random.choice(ids), b"".join(some), random.randbytes(16)))
        if kind is int:
            now = int(self._cluster.nodes[0].clock.wall() * 1000)
            return random.choice((0, 1, 1000, now, HIGHEST))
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


async def storm(attacker: Attacker, orders: RandomOrders, places: list[SimNode], chances: Random, number: int) -> None:
    """Send that many orders, each to one of these nodes. Many are refused."""
    for _ in range(number):
        place = chances.choice(places)
        if place.node is None:
            continue
        try:
            async with asyncio.timeout(ANSWER_S):
                await attacker.order(place, orders.next())
        except (DfsError, TimeoutError):
            continue


def had(places: list[SimNode]) -> Mapping[int, set[Address]]:
    """The chunks of each of these nodes, held or not."""
    return {place.number: set(place.store.chunks) for place in places}
