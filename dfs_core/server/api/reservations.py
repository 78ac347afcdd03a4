"""Room that is promised to stores, so that nothing is sent that does not fit.

A store asks before it reads its file, and a stream before each larger part of it. The leader answers, and subtracts
what other stores still need. Each node reports that every second; what was promised since counts until then. So a
promise ends with its store, with the link of its node, and with a restart. Nothing depends on promises but the moment
at which a store fails.

Short stores ask nobody while there is plenty of room. Nodes that reach no leader that knows promises go without.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from typing import NamedTuple

from dfs_core.advice import MAKE_ROOM, START, advised
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.encoding.space_messages import KNOWS_SPACE, MakeRoom, PromiseRoom, RoomPromised
from dfs_core.errors import NO_ROOM, NotAllowed, NotEnoughCopies, PeerError, StaleLayout
from dfs_core.limits import CHUNK_BYTES_MAX, FILE_BYTES_MAX, INLINE_BYTES_MAX, MIB
from dfs_core.model.capacity import Fit, fit
from dfs_core.model.ids import NodeId
from dfs_core.model.member import Member
from dfs_core.replication.files.chunk_batch import Progress
from dfs_core.replication.files.writer import ByteSource
from dfs_core.replication.log.context import FullContext
from dfs_core.server.api.dispatch import answers
from dfs_core.server.cluster_space import free_spaces, whole_spaces
from dfs_core.transport.exchange import Exchange
from dfs_core.util.format import format_size

SHORT_BYTES = CHUNK_BYTES_MAX  # a store that asks the leader only if there is little room
AHEAD_BYTES = 256 * MIB  # of a stream, for which it asks at once
LOOK_S = 1.0  # as often as nodes report
WAIT_S = 3.0  # before a store is refused: something may just have been deleted …
FREEING_S = 8.0  # … or chunks of failed stores are being deleted
AT_ONCE = 2  # looks at reports: after these chunks are deleted, and after all nodes have reported that
REPORTED_S = 2.5  # so much later, the report of a node has what was promised to it
ANSWER_S = 10.0
SPARE = 64  # the part of the room that padding, encryption and the log may take


class _Given(NamedTuple):
    """A promise to a store of `node`. `at`: the time of the report that the node had sent by then."""

    node: NodeId
    size: int
    at: float


class SpaceReservations:
    """One for each full node: it asks for its own stores, and answers others while it leads."""

    def __init__(
        self,
        context: FullContext,
        reports: Callable[[], Mapping[NodeId, NodeReport]],
        is_stored: Callable[[Sequence[memoryview]], Awaitable[bool]],
        make_room: Callable[[NodeId], Awaitable[None]],
    ) -> None:
        """`reports()`: the newest of each node, also of this one. `is_stored(contents)`: see `FileWriter`.

        `make_room(node)` deletes what failed stores of this node have left, and then reports to `node`.
        """
        self._make_room = make_room
        self._context, self._reports, self._clock = context, reports, context.clock
        self.is_stored = is_stored
        self._given: list[_Given] = []
        self._stores: set[ReservedSource] = set()
        self._of_groups = 0  # bytes of small files that are being stored
        self._written: deque[tuple[float, int]] = deque()
        self._short_bytes, self._looked_at = 0, -LOOK_S  # what short stores may use until the next look

    def coming(self) -> int:
        """What the stores of this node still need, and what they wrote a moment ago: reports of holders may lack it."""
        while self._written and self._written[0][0] < self._clock.now() - LOOK_S:
            self._written.popleft()
        return sum(store.left for store in self._stores) + self._of_groups + sum(size for _, size in self._written)

    def wrote(self, size: int) -> None:
        """A store has written so many bytes."""
        self._written.append((self._clock.now(), size))

    # -- the side of a store

    @contextmanager
    def of_store(self, source: ByteSource, size: int, copies: int, wanted: int = 0) -> Iterator[ReservedSource]:
        """The same source, which asks for room before it is read. `size`: -1 if it is unknown. `copies`: how many of
        each chunk the store needs; `wanted`: how many are to be made; 0: the setting.
        """
        store = ReservedSource(self, source, size, copies, wanted)
        self._stores.add(store)
        try:
            yield store
        finally:
            self._stores.discard(store)

    async def check(self, size: int, copies: int, wanted: int = 0) -> None:
        """Ask for room for a whole file or group, unless it is short and there is plenty. NotEnoughCopies."""
        if size > SHORT_BYTES or not await self._is_plenty(size, copies):
            await self.ask(size, copies, size, wanted)

    @asynccontextmanager
    async def of_group(self, contents: Sequence[memoryview], copies: int, wanted: int = 0) -> AsyncIterator[None]:
        """Have room while small files are stored. NotEnoughCopies: they do not fit, and some are not stored yet."""
        size = sum(map(len, contents))
        try:
            if size:
                await self.check(size, copies, wanted)
        except NotEnoughCopies:
            if not await self.is_stored(contents):
                raise
        self._of_groups += size
        try:
            yield
        finally:
            self._of_groups -= size
            self.wrote(size)

    async def ask(self, size: int, copies: int, least: int, wanted: int = 0) -> int:
        """Have room for `size` bytes promised, or for fewer, but at least `least`. NotEnoughCopies: they do not fit."""
        leader, request = self._context.consensus.leader, PromiseRoom(size, least, copies, wanted)
        if leader == self._context.node:
            return await self._give(leader, request)
        if leader is None or self._context.peers.protocol(leader) < KNOWS_SPACE:
            return size
        try:
            answer = await self._context.peers.call(leader, request, timeout_s=ANSWER_S)
        except (PeerError, NotAllowed, StaleLayout):  # the store will notice whatever is wrong
            return size
        assert isinstance(answer, RoomPromised)
        return answer.size

    async def _is_plenty(self, size: int, copies: int) -> bool:
        now = self._clock.now()
        if now - self._looked_at >= LOOK_S:
            self._looked_at = now
            self._short_bytes = (await self._fit(copies)).stored_bytes // 4 - self._needed()
        self._short_bytes -= size
        return self._short_bytes >= 0

    # -- the side of the leader

    @answers(PromiseRoom)
    async def _promise(self, exchange: Exchange, request: PromiseRoom) -> None:
        assert exchange.link.peer is not None, "only full nodes ask"
        await exchange.respond(RoomPromised(await self._give(exchange.link.peer, request)))

    async def _give(self, node: NodeId, request: PromiseRoom) -> int:
        begun, looks, all_told = self._clock.now(), 0, True
        while True:
            looks += 1
            found = await self._fit(request.copies, request.wanted)
            needed = self._needed()
            given = min(request.size, found.stored_bytes - needed)
            if given >= request.least:
                self._given.append(_Given(node, given, _time_of(self._reports().get(node))))
                return given
            left_over = sum(report.left_over for report in self._reports().values())
            moving = needed + left_over  # while that is written or deleted, it counts as neither free nor stored
            waits_s = FREEING_S if left_over or not all_told else WAIT_S
            is_late = looks > AT_ONCE and self._clock.now() - begun >= waits_s  # the first reports may count twice
            if is_late or not await self._may_fit_soon(request, moving):
                raise self._does_not_fit(request, found, needed)
            if looks >= AT_ONCE:
                await self._clock.sleep(LOOK_S)
            all_told = await self._have_room_made()  # each time: another store may have failed meanwhile

    async def _have_room_made(self) -> bool:
        """Then full nodes have reported what their stores still need, so nothing depends on what they were promised.

        False: one has not answered, and what it was promised may be free.
        """
        peers, here = self._context.peers, self._context.node
        asked = [node for node in peers.alive() if self._context.members.layout.has_role(node, "full")]
        able = [node for node in asked if peers.protocol(node) >= KNOWS_SPACE]
        calls = (peers.call(node, MakeRoom(), timeout_s=ANSWER_S / 4) for node in able)
        answers = await asyncio.gather(self._make_room(here), *calls, return_exceptions=True)
        told = {
            node for node, answer in zip((here, *able), answers, strict=True) if not isinstance(answer, BaseException)
        }
        self._given = [each for each in self._given if each.node not in told]
        return len(told) == len(able) + 1

    async def _may_fit_soon(self, request: PromiseRoom, moving: int) -> bool:
        """Whether it would fit if nothing was stored, and these bytes were free."""
        layout, reports = self._context.members.layout, self._reports()
        whole = await asyncio.to_thread(
            fit, layout, whole_spaces(layout, reports, layout), request.copies, request.wanted
        )
        return request.least <= whole.stored_bytes + moving

    def _needed(self) -> int:
        """What stores under way still need, on all nodes."""
        reports, here = self._reports(), self._here()
        self._given = [
            each
            for each in self._given
            if each.node in here and 0 <= _time_of(reports.get(each.node)) - each.at < REPORTED_S
        ]
        return sum(
            max(
                reports[node].coming if node in reports else 0,
                sum(each.size for each in self._given if each.node == node),
            )
            for node in here
        )

    def _here(self) -> frozenset[NodeId]:
        """The nodes that are here, or will be in a moment."""
        return self._context.peers.alive() | self._context.peers.returning() | {self._context.node}

    async def _fit(self, copies: int, wanted: int = 0) -> Fit:
        layout, here = self._context.members.layout, self._here()
        storing = layout.without_guests.storing()
        if sum(each.node in here for each in storing) < min(copies, len(storing)):
            return Fit(FILE_BYTES_MAX, frozenset(), 0)  # not room is missing, but nodes: the store will name them
        spaces = {node: space for node, space in free_spaces(layout, self._reports()).items() if node in here}
        found = await asyncio.to_thread(fit, layout, spaces, copies, wanted)
        return found._replace(stored_bytes=found.stored_bytes - found.stored_bytes // SPARE)

    def _does_not_fit(self, request: PromiseRoom, found: Fit, needed: int) -> NotEnoughCopies:
        missing = request.least - max(0, found.stored_bytes - needed)
        full, here, layout = sorted(found.full), self._here(), self._context.members.layout
        wanted = min(request.wanted or layout.copies, layout.wanted_copies())
        even = f", even with {request.copies} of {wanted} copies" if request.copies < wanted else ""
        if request.least < request.size:  # a stream, whose size nobody knows
            fact = f"the rest of it does not fit{even}: {_names(full)} would be full"
        else:
            fact = f"{format_size(request.least)} do not fit{even}: {_names(full)} would be full, "
            fact += f"{format_size(missing)} are missing"
            if needed:
                fact += f", and other stores need {format_size(needed)}"
        away = [each for each in sorted(layout.keeping - here) if not _is_draining(layout.member(each))]
        error = NotEnoughCopies(request.copies, 0, dict.fromkeys(map(str, full), NO_ROOM))
        error.args = (advised(fact, START(it=_names(away)) if away else "", MAKE_ROOM()),)
        return error


class ReservedSource:
    """The content of a store, of which no more is read than there is room for."""

    def __init__(self, promises: SpaceReservations, source: ByteSource, size: int, copies: int, wanted: int) -> None:
        self._promises, self._source, self._size, self._copies = promises, source, size, copies
        self._wanted = wanted
        self._promised = self._read = self._safe = 0

    @property
    def left(self) -> int:
        """What was promised and is not on the disks yet."""
        return max(0, self._promised - self._safe)

    def following(self, progress: Progress) -> Progress:
        """The progress of the store, which tells what is on the disks."""

        def moved(safe: int, holders: Collection[NodeId], copied: int) -> None:
            self._safe += safe
            self._promises.wrote(safe)
            progress(safe, holders, copied)

        return moved

    async def read_into(self, buffer: memoryview) -> int:
        """As `ByteSource`. NotEnoughCopies: what comes next does not fit."""
        if self._size > INLINE_BYTES_MAX and not self._promised:
            try:
                await self._promises.check(self._size, self._copies, self._wanted)
            except NotEnoughCopies:  # it needs no room if it is stored already, which its first chunk tells
                count = await self._source.read_into(buffer)
                if not await self._promises.is_stored([buffer[:count]]):
                    raise
                self._promised, self._read = self._size, count
                return count
            self._promised = self._size
        elif self._size < 0 and self._read + len(buffer) > self._promised:
            least, size = (SHORT_BYTES, AHEAD_BYTES) if self._read else (len(buffer), SHORT_BYTES)
            self._promised = self._read + await self._promises.ask(size, self._copies, least, self._wanted)
        count = await self._source.read_into(buffer)
        self._read += count
        return count


def _time_of(report: NodeReport | None) -> float:
    """When the node sent this, by its own clock, which begins anew with it."""
    return report.started_s if report is not None else 0.0


def _is_draining(member: Member | None) -> bool:
    return member is not None and member.state == "draining"


def _names(nodes: list[NodeId]) -> str:
    return ", ".join(node.short for node in nodes) or "all nodes"
