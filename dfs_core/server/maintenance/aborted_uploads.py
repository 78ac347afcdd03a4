"""Deletes the chunks of stores that failed or were cancelled, and of uploads in parts that were ended.

They were never part of a file, so nobody needs the grace time (`replication/workers/gc.py`). They go at once if
the store found no room, and otherwise after an hour, in which it may be repeated without sending them again. If another
store needs the room, it gets it at once: until then, they count as free space.

Another store of the same content may have found them on their holders. So all full nodes are asked whether one of their
stores counts on them. A node that answers no lets new stores wait until the verdict is in the log; then they send the
chunks again. While a node cannot be asked, the chunks stay, at most for the grace time.

No mistake here takes a chunk from a file: applying `Condemn` checks all references, and the log refuses a store whose
chunks were condemned after it had counted them (`catalog/apply_gc.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from itertools import compress, islice

from dfs_core.clock import awake
from dfs_core.encoding.commands import Condemn
from dfs_core.encoding.message import Done
from dfs_core.encoding.space_messages import AskRelied, MakeRoom, ReliedTold
from dfs_core.errors import DfsError, RemoteProtocolError
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.manager import ChunkManager
from dfs_core.replication.chunks.pins import answer, ask_all
from dfs_core.replication.log.context import FullContext
from dfs_core.replication.workers.gc import CONDEMNED_AT_ONCE, ID_BYTES
from dfs_core.server.api.dispatch import answers
from dfs_core.server.peer_api import addresses_in
from dfs_core.transport.exchange import Exchange

GONE_LOOK_S, GONE_LOOKS = 0.05, 20  # how often, and how many times, to look whether all holders have deleted them
AGAIN_S = 10.0  # until a node that could not be asked is tried again; sooner at first
TRIES = 90
KEPT_S, KEPT_MAX = 3600.0, 256  # for how long, and of how many stores
LATE_S = (0.5, 2.0, 15.0)  # after which holders may have written copies that were on their way


class AbortedUploads:
    """One for each full node."""

    def __init__(
        self, context: FullContext, chunks: ChunkManager, send_report: Callable[[NodeId], Awaitable[None]]
    ) -> None:
        """`send_report(node)` sends that node a fresh report of this one."""
        self._context, self._chunks, self._send_report = context, chunks, send_report
        # The bytes that each failed store has left. The event is set once they are to be deleted.
        self._left: dict[asyncio.Event, int] = {}

    def left_over_bytes(self) -> int:
        """What this node's failed stores have left, each chunk counted once. Whoever needs the room can have it."""
        return sum(self._left.values())

    @answers(MakeRoom)
    async def _answer(self, exchange: Exchange, _: MakeRoom) -> None:
        assert exchange.link.peer is not None, "only full nodes ask"
        await self.make_room(exchange.link.peer)
        await exchange.respond(Done())

    async def make_room(self, node: NodeId) -> None:
        """Delete now what is kept for now. Then tell `node`, which may be this one, how much room is here."""
        self.hurry()
        for _ in range(GONE_LOOKS):
            if not self.left_over_bytes():
                break
            await self._context.clock.sleep(GONE_LOOK_S)
        await self._send_report(node)

    def hurry(self) -> None:
        """Delete now what is kept for now."""
        for wanted in self._left:
            wanted.set()

    @answers(AskRelied)
    async def _ask_relied(self, exchange: Exchange, request: AskRelied) -> None:
        addresses = addresses_in(request.addresses, CONDEMNED_AT_ONCE)
        if request.copies and len(request.copies) != len(addresses):
            raise RemoteProtocolError(f"{len(addresses)} addresses with {len(request.copies)} numbers of copies")
        await exchange.respond(ReliedTold(bytes(await answer(self._chunks, request))))

    async def discard(self, chunks: Mapping[bytes, int], *, at_once: bool, insists: bool = False) -> None:
        """Delete these chunks, given with their sizes, that no file needs any more.

        `insists`: also if a node cannot be asked. A store of the same content there may fail, and can be repeated.
        """
        wanted = asyncio.Event()
        if at_once or sum(not other.is_set() for other in self._left) >= KEPT_MAX:
            wanted.set()
        self._left[wanted] = sum(chunks.values())
        try:
            with suppress(TimeoutError):
                async with awake(KEPT_S):
                    await wanted.wait()
            await self._delete({Address(each): size for each, size in sorted(chunks.items())}, wanted, insists=insists)
        finally:
            del self._left[wanted]

    async def _delete(self, chunks: Mapping[Address, int], counted: asyncio.Event, *, insists: bool) -> None:
        """Delete these chunks, and copies of them that come late. They are `counted` until they are deleted."""
        self._chunks.late.forget(chunks)
        left = chunks
        for look, late_s in enumerate(LATE_S):
            if left:
                await self._condemn(left, counted, insists=insists)
                # The holders have carried it out when they answer.
                await self._chunks.held_by([next(iter(left))], self._chunks.reachable(), self._chunks.fence.newest)
                self._left[counted] = 0
            await self._context.clock.sleep(late_s)
            # Copies that would be synced later are found only if they are synced.
            held = await self._chunks.held_by(list(chunks), self._chunks.reachable(), 0, settle=True)
            left = {address: size for address, size in chunks.items() if any(address in of for of in held.values())}
            if look and not left:
                return
        await self._condemn(left, counted, insists=insists)

    async def _condemn(self, chunks: Mapping[Address, int], counted: asyncio.Event, *, insists: bool) -> None:
        rest = iter(chunks.items())
        while part := dict(islice(rest, CONDEMNED_AT_ONCE)):
            for attempt in range(TRIES):
                try:
                    request = AskRelied(b"".join(address.digest for address in part))
                    if free := [*compress(part, await ask_all(self._chunks, request, insists=insists, only_here=True))]:
                        packed = b"".join(address.digest for address in free)
                        command = Condemn(self._context.token(ID_BYTES), packed, [part[address] for address in free])
                        await self._context.consensus.propose(command)
                    break
                except DfsError:
                    self._left[counted] = 0  # nobody knows when they can be deleted
                    await self._context.clock.sleep(min(AGAIN_S, 0.5 * 2**attempt))
