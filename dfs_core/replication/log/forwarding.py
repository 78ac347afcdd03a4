"""Log entries that far members pass on to each other, so that a slow line carries them once.

The leader sends large messages to the nearest far member only. That one sends them to the next after its own answer,
which may use the same line. They are compressed, since a small file has hundreds of bytes beside its content. Whatever
gets lost on the way, the leader sends again (`model.raft_leader.Progress`).
"""

from __future__ import annotations

import asyncio
import zlib
from collections import deque
from collections.abc import Callable, Sequence
from typing import NamedTuple, Protocol

import msgspec

from dfs_core.encoding.peer_messages import PassEntries
from dfs_core.errors import RemoteProtocolError
from dfs_core.limits import KIB, MESSAGE_BYTES_MAX
from dfs_core.model.ids import NodeId
from dfs_core.model.raft_types import AppendEntries, RaftMessage
from dfs_core.model.round_trips import FAR_S
from dfs_core.transport.mesh import Mesh

PASSES_ENTRIES = 7  # the first version of the protocol with PassEntries
QUEUED_BYTES = 64 * KIB  # on a link, before more follows: a slow line keeps carrying, and heartbeats wait for little
QUEUE_LOOK_S = 0.005
WAITING_MAX = 64  # messages; the oldest gets lost, such as one whose entries were replaced before they were on disk


class Seals(Protocol):
    """Changes messages to and from members that may not read the log (`witness.Sealing`)."""

    def is_vault(self, node: bytes) -> bool: ...
    def outgoing(self, to: bytes, message: RaftMessage) -> RaftMessage: ...
    def incoming(self, sender: bytes, message: RaftMessage) -> RaftMessage: ...


class _Waiting(NamedTuple):
    """`after`: the entry that must be on disk here before. `packed`: the message if it is packed already."""

    after: int
    leader: bytes
    chain: Sequence[bytes]
    message: AppendEntries
    packed: bytes = b""


class EntryForwarder:
    """A node's part in this."""

    def __init__(self, node: NodeId, peers: Mesh, seals: Seals | None, durable_index: Callable[[], int]) -> None:
        self._node, self._peers, self._seals, self._durable_index = node, peers, seals, durable_index
        self._waiting: deque[_Waiting] = deque(maxlen=WAITING_MAX)
        self._wake = asyncio.Event()
        self.proposer: NodeId | None = None  # the last one that sent commands to this node

    def chain(self, nodes: Sequence[bytes]) -> Sequence[bytes]:
        """The far ones of these members, nearest first.

        Who has sent the commands needs its line for further ones and comes last. Only a witness comes behind it, since
        it could not seal entries for others.
        """
        peers, seals = self._peers, self._seals
        if seals is None:  # a witness leads only for a moment
            return ()
        able = [node for node in nodes if peers.protocol(NodeId(node)) >= PASSES_ENTRIES]
        far = [node for node in able if peers.distance_s(NodeId(node)) >= FAR_S]
        proposer = self.proposer.digest if self.proposer is not None else b""
        return sorted(far, key=lambda node: (seals.is_vault(node), node == proposer, peers.distance_s(NodeId(node))))

    def send(self, chain: Sequence[bytes], message: AppendEntries) -> None:
        """As the leader, send a message to these members."""
        self._waiting.append(_Waiting(0, self._node.digest, chain, message))
        self._wake.set()

    def received(self, passed: PassEntries) -> AppendEntries:
        """The message, which is passed on once its entries are on disk here. RemoteProtocolError."""
        try:
            unpacking = zlib.decompressobj()
            message = msgspec.msgpack.decode(unpacking.decompress(passed.packed, MESSAGE_BYTES_MAX), type=AppendEntries)
        except (zlib.error, msgspec.DecodeError) as error:
            raise RemoteProtocolError(f"not packed entries: {error}") from error
        if passed.then:
            end = message.previous_index + len(message.entries)
            self._waiting.append(_Waiting(end, passed.leader, passed.then, message, passed.packed))
        return message

    def written(self) -> None:
        """There are more entries on disk."""
        if self._waiting:
            self._wake.set()

    async def run(self) -> None:
        """Send what waits, in order, for ever."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            while self._waiting and self._waiting[0].after <= self._durable_index():
                await self._send(self._waiting.popleft())

    async def _send(self, each: _Waiting) -> None:
        to, *then = each.chain
        message = each.message if self._seals is None else self._seals.outgoing(to, each.message)
        packed = each.packed if message is each.message else b""
        packed = packed or await asyncio.to_thread(lambda: zlib.compress(msgspec.msgpack.encode(message), 1))
        while self._peers.queued_bytes(NodeId(to)) > QUEUED_BYTES:  # noqa: ASYNC110 - a link does not tell this
            await asyncio.sleep(QUEUE_LOOK_S)
        self._peers.notify(NodeId(to), PassEntries(each.leader, then, packed))
