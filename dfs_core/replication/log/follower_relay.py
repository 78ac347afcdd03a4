"""Pass log entries from one distant (high-latency) follower to the next, so that the leader sends them only once.

This saves bandwidth on a slow uplink. The leader sends a large AppendEntries message only to the nearest distant
follower. That follower sends its response first, since it may need the same uplink, and then forwards the message. The
messages are compressed, because each small file adds hundreds of bytes of metadata to its content. The leader
retransmits whatever is lost along the chain (`model.consensus.raft_leader.Progress`).
"""

from __future__ import annotations

import asyncio
import zlib
from collections import deque
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple, Protocol

import msgspec

from dfs_core.encoding.peer_messages import PassEntries
from dfs_core.errors import RemoteProtocolError
from dfs_core.limits import KIB, MESSAGE_BYTES_MAX
from dfs_core.model.consensus.raft_types import AppendEntries, RaftMessage
from dfs_core.model.ids import NodeId
from dfs_core.model.members.round_trips import FAR_S
from dfs_core.transport.mesh import Mesh

# Send more only while a link's queue is below this: enough to keep a slow uplink busy without delaying heartbeats.
QUEUED_BYTES = 64 * KIB
QUEUE_POLL_S = 0.005
# Queued messages. On overflow the oldest is dropped, such as one whose entries were replaced before they reached the
# disk.
WAITING_MAX = 64


class EntryCipher(Protocol):
    """Encrypts log entries for a witness (a voting vault, which must not read them), and decrypts those it sends back.

    `witness.EntrySealer` implements this interface.
    """

    def is_vault(self, node: bytes) -> bool: ...
    def outgoing(self, to: bytes, message: RaftMessage) -> RaftMessage: ...
    def incoming(self, sender: bytes, message: RaftMessage) -> RaftMessage: ...


class _QueuedMessage(NamedTuple):
    """A message queued for forwarding.

    It is sent once this node has the entry at index `after` on disk. `packed` is its compressed form, if already known.
    """

    after: int
    leader: bytes
    chain: Sequence[bytes]
    message: AppendEntries
    packed: bytes = b""


class EntryForwarder:
    """Sends AppendEntries messages along a chain of distant followers: starts the chain on a leader, or continues
    it.
    """

    def __init__(self, node: NodeId, peers: Mesh, seals: EntryCipher | None, durable_index: Callable[[], int]) -> None:
        self._node, self._peers, self._seals, self._durable_index = node, peers, seals, durable_index
        self._waiting: deque[_QueuedMessage] = deque(maxlen=WAITING_MAX)
        self._wake = asyncio.Event()
        self.proposer: NodeId | None = None  # the node that last proposed commands to this leader

    def chain(self, nodes: Sequence[bytes], voters: Collection[bytes]) -> Sequence[bytes]:
        """Return the high-latency followers among `nodes` in the order in which they forward entries, nearest first.

        The `voters` come first, because the commit waits for them. A follower that proposed the entries comes next: its
        client waits too, but it needs its uplink for more proposals. The learners follow. A witness comes last of all,
        because it receives the entries encrypted and cannot prepare them for other nodes.
        """
        peers, seals = self._peers, self._seals
        if seals is None:  # this node is a witness, which is leader only briefly
            return ()
        linked = [node for node in nodes if peers.is_linked(NodeId(node))]
        distant = [node for node in linked if peers.distance_s(NodeId(node)) >= FAR_S]
        proposer = self.proposer.digest if self.proposer is not None else b""

        def position(node: bytes) -> tuple[bool, bool, bool, float]:
            is_awaited = node in voters or node == proposer
            return seals.is_vault(node), not is_awaited, node == proposer, peers.distance_s(NodeId(node))

        return sorted(distant, key=position)

    def send(self, chain: Sequence[bytes], message: AppendEntries) -> None:
        """Queue the leader's `message` for the first follower in `chain`, which forwards it to the rest."""
        self._waiting.append(_QueuedMessage(0, self._node.digest, chain, message))
        self._wake.set()

    def received(self, passed: PassEntries) -> AppendEntries:
        """Decompress and return a forwarded message, and queue it for the next follower in the chain, if any.

        It is forwarded once its entries are on this node's disk. Raises RemoteProtocolError if it is malformed.
        """
        try:
            unpacking = zlib.decompressobj()
            message = msgspec.msgpack.decode(unpacking.decompress(passed.packed, MESSAGE_BYTES_MAX), type=AppendEntries)
        except (zlib.error, msgspec.DecodeError) as error:
            raise RemoteProtocolError(f"cannot decode forwarded log entries: {error}") from error
        if passed.then:
            end = message.previous_index + len(message.entries)
            self._waiting.append(_QueuedMessage(end, passed.leader, passed.then, message, passed.packed))
        return message

    def written(self) -> None:
        """Wake the forwarding task, because more entries have reached the disk."""
        if self._waiting:
            self._wake.set()

    async def run(self) -> None:
        """Send the queued messages in order. Runs until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            while self._waiting and self._waiting[0].after <= self._durable_index():
                await self._send(self._waiting.popleft())

    async def _send(self, each: _QueuedMessage) -> None:
        to, *then = each.chain
        message = each.message if self._seals is None else self._seals.outgoing(to, each.message)
        packed = each.packed if message is each.message else b""
        packed = packed or await asyncio.to_thread(lambda: zlib.compress(msgspec.msgpack.encode(message), 1))
        while self._peers.queued_bytes(NodeId(to)) > QUEUED_BYTES:  # noqa: ASYNC110 - a link has no event for this
            await asyncio.sleep(QUEUE_POLL_S)
        self._peers.notify(NodeId(to), PassEntries(each.leader, then, packed))
