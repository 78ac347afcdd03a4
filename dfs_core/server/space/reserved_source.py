"""The reservation of one upload, which is made before its data is sent and shrinks if the data arrives slowly.

The whole size of an upload is checked when it starts. After `FULL_CLAIM_S`, it keeps only as much as it would use
within `HORIZON_S` at its recent speed. Otherwise a client that announces a large file and sends next to nothing could
keep all others from storing.

An upload that does not fit as a whole, but begins with a stored chunk, reserves space for each new chunk instead. It is
refused as soon as `growth_forecast.py` shows that the rest will not fit.
"""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Collection, Iterable, Mapping
from typing import Protocol

from dfs_core.clock import Clock
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.encoding.space_messages import Reservation
from dfs_core.errors import NotEnoughCopies
from dfs_core.limits import CHUNK_BYTES_MAX, INLINE_BYTES_MAX, MIB
from dfs_core.model.ids import NodeId
from dfs_core.replication.files.chunk_batch import Progress
from dfs_core.replication.files.client_memory import ByteSource
from dfs_core.replication.files.stored_content import StoredContent
from dfs_core.replication.files.writer import WriteRequest
from dfs_core.server.space.growth_forecast import GrowthForecast

STREAM_RESERVATION_BYTES = 256 * MIB  # how much a stream of unknown size reserves at a time
FULL_CLAIM_S = 15.0
SPEED_WINDOW_S = 30.0
HORIZON_S = 120.0
NAMED_MAX = 3  # reservations that an error or a report names


class Reservations(Protocol):
    """The methods of `SpaceReservations` that an upload uses. This is a protocol to avoid a circular import."""

    stored: StoredContent

    async def reserve(self, size: int, copies: int, wanted: int = 0) -> None: ...
    async def request(self, size: int, copies: int, least: int, wanted: int = 0, key: str = "") -> int: ...
    async def room(self, copies: int, wanted: int = 0) -> int: ...
    def record_written(self, size: int) -> None: ...


class ReservedSource:
    """Wraps an upload's source, and reserves space in the cluster before the data is sent."""

    def __init__(
        self,
        reservations: Reservations,
        clock: Clock,
        source: ByteSource,
        request: WriteRequest,
        copies: int,
        wanted: int,
    ) -> None:
        self._reservations, self._clock, self._source = reservations, clock, source
        self.key, self._size, self._copies, self._wanted = request.key, request.size, copies, wanted
        self._reserved = self._read = self._durable = 0  # positions in the file
        self._reading = 0  # the size of the newest read
        self._began = clock.now()
        self._positions = deque([(self._began, 0)])  # the time and position of recent reads, and of the one before them
        self._forecast: GrowthForecast | None = None  # set if it did not fit as a whole, but begins with a stored chunk
        self._room = 0  # the free space at that time, or as much as the leader has confirmed since

    @property
    def left(self) -> int:
        """The bytes that are reserved, not yet durably stored, and likely to be stored soon."""
        end, now = self._reserved, self._clock.now()
        if now - self._began > FULL_CLAIM_S:
            since, position = self._oldest_position(now)
            soon = int((self._read - position) * HORIZON_S / (now - since))
            end = min(end, self._read + max(soon, self._reading))
        return max(0, end - self._durable)

    def _oldest_position(self, now: float) -> tuple[float, int]:
        """Return the time and position of the last read before the window over which the speed is measured."""
        while len(self._positions) > 1 and self._positions[1][0] < now - SPEED_WINDOW_S:
            self._positions.popleft()
        return self._positions[0]

    def track_progress(self, progress: Progress) -> Progress:
        """Wrap the upload's `progress` callback so that the reservation shrinks as bytes become durable."""

        def moved(durable: int, holders: Collection[NodeId], copied: int) -> None:
            self._durable += durable
            if self._forecast is None:
                self._reservations.record_written(durable)
            progress(durable, holders, copied)

        return moved

    async def read_into(self, buffer: memoryview) -> int:
        """Read the next bytes into `buffer`, and reserve space for them if necessary. Return how many were read.

        Raises NotEnoughCopies if the rest of the upload does not fit.
        """
        if self._size > INLINE_BYTES_MAX and not self._reserved and self._forecast is None:
            try:
                await self._reservations.reserve(self._size, self._copies, self._wanted)
            except NotEnoughCopies:  # content that is already stored needs no space
                count = await self._read_next(buffer)
                forecast = GrowthForecast(self._reservations.stored, self._source, self.key, self._size, self._wanted)
                if not count or await forecast.add(buffer[:count]):
                    raise
                self._forecast, self._room = forecast, await self._reservations.room(self._copies, self._wanted)
                return count
            self._reserved = self._size
        count = await self._read_next(buffer)
        if self._size < 0 and self._read > max(self._reserved, INLINE_BYTES_MAX):
            await self._reserve_section(count)
        elif self._forecast is not None and count and (cost := await self._forecast.add(buffer[:count])):
            if excess := await self._forecast.excess(self._room):
                await self._reservations.request(excess, self._copies, excess, self._wanted, self.key)
                self._room += excess  # space has become free
            else:  # as for a stream, the size of the rest is unknown: more of it may be stored already
                await self._reservations.request(2 * cost, self._copies, cost, self._wanted, self.key)
            self._reserved = self._read
        return count

    async def _reserve_section(self, count: int) -> None:
        """Reserve space for the `count` bytes that a stream has just delivered, and more if possible."""
        self._reserved = start = self._read - count
        size = STREAM_RESERVATION_BYTES if start else CHUNK_BYTES_MAX
        self._reserved += await self._reservations.request(size, self._copies, count, self._wanted, self.key)

    async def _read_next(self, buffer: memoryview) -> int:
        self._reading = len(buffer)
        count = await self._source.read_into(buffer)
        self._read += count
        self._positions.append((self._clock.now(), self._read))
        return count


def largest_reservations(reservations: Iterable[Reservation]) -> list[Reservation]:
    """Return the largest of `reservations`, largest first. Those of small files are left out."""
    large = (each for each in reservations if each.bytes >= MIB)
    return heapq.nsmallest(NAMED_MAX, large, key=lambda each: (-each.bytes, each.key))


def reported_reservations(reports: Mapping[NodeId, NodeReport], nodes: Collection[NodeId]) -> list[Reservation]:
    """Return the largest reservations that `nodes` have reported."""
    return largest_reservations(
        Reservation(each.key, each.bytes, str(node))
        for node, report in reports.items()
        if node in nodes
        for each in report.reservations
    )
