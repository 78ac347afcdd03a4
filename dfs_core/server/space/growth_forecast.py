"""Predict the space for an upload that does not fit as a whole, but begins like a stored file.

Up to the size of that file, the upload may consist of stored chunks and small deltas, which only the upload itself can
show. What exceeds that size is its *growth*. The growth may also be stored already, repeat itself or compress, so its
cost is extrapolated: from a sample if the node can read the file at any offset, and otherwise from the first new
chunks. The forecast errs on the low side, because it is used only to refuse an upload.
"""

from __future__ import annotations

from typing import Protocol, runtime_checkable

from dfs_core.limits import MIB
from dfs_core.replication.files.stored_content import ChunkForms, StoredContent

SAMPLE_CHUNKS = 64
SAMPLE_MARGIN = 0.8  # for the error of a sample that is not the whole growth
# A stream is judged only after its new chunks have used this part of the free space, or the given size.
TRIAL_DIVISOR, TRIAL_BYTES_MAX = 8, 1024 * MIB


@runtime_checkable
class SeekableSource(Protocol):
    """A `ByteSource` that can also be read ahead."""

    async def read_at(self, buffer: memoryview, offset: int) -> int:
        """Fill `buffer` from `offset` without moving the stream's position, and return how many bytes were read."""
        ...


class GrowthForecast:
    """The forecast for one upload. Pass each chunk to `add`, in order."""

    def __init__(self, stored: StoredContent, source: object, key: str, size: int, wanted: int) -> None:
        """`wanted` is the upload's target number of copies, or 0 for the cluster's setting."""
        self._stored, self._source, self._key, self._size, self._wanted = stored, source, key, size, wanted
        self._first: ChunkForms | None = None
        self._may_search = not isinstance(source, SeekableSource)  # a sample finds stored chunks by itself
        self._seen: set[ChunkForms] = set()
        self._position = self._chunk_bytes = 0
        self._base_size = 0  # of the largest stored file that the upload is known to resemble
        self._tried = self._spent = 0  # the bytes of the upload that show how it grew, and their cost
        self._sampled: int | None = None

    async def add(self, chunk: memoryview) -> int:
        """Return how much space the next chunk of the upload needs at most."""
        forms, is_stored = await self._stored.examine(self._key, self._position, chunk, self._wanted)
        if self._first is None:
            self._first, self._chunk_bytes = forms, len(chunk)
            self._base_size = await self._stored.current_size(self._key)
        self._position += len(chunk)
        cost = 0 if is_stored or forms in self._seen else forms.size
        self._seen.add(forms)
        if is_stored and not self._tried:
            self._base_size = max(self._base_size, self._position)
        elif not is_stored or self._position > self._base_size:
            self._tried, self._spent = self._tried + len(chunk), self._spent + cost
        return cost

    async def excess(self, room: int) -> int:
        """Return the space that the rest needs, from the last chunk on, if the upload needs more than `room` in all.

        Returns 0 if the upload may fit, or if it is too early to tell.
        """
        assert self._first is not None
        cost = await self._growth_cost(room)
        if cost > room and self._may_search:  # it may be the copy of a large file under another key
            self._may_search = False
            self._base_size = await self._stored.largest_beginning_with(self._first, self._base_size)
            cost = await self._growth_cost(room)
        return max(0, cost - max(0, self._spent - self._chunk_bytes)) if cost > room else 0

    async def _growth_cost(self, room: int) -> int:
        growth = self._size - self._base_size
        if growth <= room:
            return 0
        if isinstance(self._source, SeekableSource):
            if self._sampled is None:
                self._sampled = await self._sample(self._source)
            return self._sampled
        if self._spent <= min(room // TRIAL_DIVISOR, TRIAL_BYTES_MAX):
            return 0
        return growth * self._spent // self._tried

    async def _sample(self, source: SeekableSource) -> int:
        step = self._chunk_bytes
        offsets = range(-(-self._base_size // step) * step, self._size, step)
        chosen = offsets[:: max(1, -(-len(offsets) // SAMPLE_CHUNKS))]
        buffer, new = memoryview(bytearray(step)), set[ChunkForms]()
        for offset in chosen:
            chunk = buffer[: await source.read_at(buffer, offset)]
            if not chunk:  # the file has shrunk, which the upload will report
                return 0
            forms, is_stored = await self._stored.examine(self._key, offset, chunk, self._wanted)
            if not is_stored:
                new.add(forms)
        cost = sum(each.size for each in new)
        return cost if len(chosen) == len(offsets) else int(cost * SAMPLE_MARGIN * len(offsets) / len(chosen))
