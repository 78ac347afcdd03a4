"""Let an upload reuse the version that it replaces: its unchanged chunks, and bases for deltas.

A changed chunk is stored as a delta against up to three chunks of an older version, its bases. A base is never a delta
itself, so reading a chunk takes one step however many versions there are. The new manifest lists the bases among its
addresses, so they are counted, replicated, repaired and garbage collected like all other chunks.

Invariant: a reused chunk is as safe as one that the upload has sent. It is pinned before its copies are counted, it has
the upload's write quorum in copies that their holders have just read, and the log index of that count becomes part of
the commit's `as_of`. A new delta is stored only if decoding it gives the chunk's content.

Reuse only saves space. After any error here, the chunk is stored as if there were no previous version.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain, dropwhile
from typing import NamedTuple

from dfs_core.errors import DfsError, IntegrityError
from dfs_core.limits import CHUNK_BYTES_MAX, KIB, MIB, PAGE_BASES_MAX, PAGE_CHUNKS_MAX
from dfs_core.model.content.chunking import padded_size
from dfs_core.model.content.compression import choose_bases, compress, decompress, make_delta
from dfs_core.model.content.manifest import ChunkRef
from dfs_core.model.ids import Address
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.replication.chunks.outgoing_chunks import ChunkPlacement
from dfs_core.replication.chunks.transfer_limits import Budget
from dfs_core.replication.files.chunk_encoding import COMPRESSED, PLAIN, Encoding, Sealer, ZstdFrame
from dfs_core.replication.files.reader import FileReader, OpenVersion
from dfs_core.store.blocking_io import finish_in_thread
from dfs_core.util.batcher import Batcher

_log = logging.getLogger(__name__)

REUSE_BYTES_MIN = 32 * KIB  # a smaller file or chunk gains too little to be worth reading the previous version
BASES_LENGTH_FACTOR = 4  # bases may be this many times as long as the chunk, so a short rest keeps no large chunk alive
CANDIDATES_MAX = 4  # chunks that are read to choose the bases of one chunk
CANDIDATES_WINDOW_BYTES = 2 * CANDIDATES_MAX * CHUNK_BYTES_MAX  # for all uploads of a node together
READ_TIMEOUT_S = 10.0  # an upload does not wait longer for candidates
MISSES_MAX, RETRY_INTERVAL = 4, 8  # after four unrelated chunks in a row, only every eighth chunk is compared
CACHED_PAGES_MAX = 4  # two consecutive pages, counted from each end of the file
VERIFY_AHEAD_BYTES = 16 * MIB  # old chunks that are verified along with the one that is needed, to save round trips


class _Copies(NamedTuple):
    """The copies of a chunk that has its write quorum. It `is_complete` if every prompt holder has it."""

    placement: ChunkPlacement
    is_complete: bool


class CopyCounter:
    """Counts the copies of existing chunks for uploads with the same write quorum. Concurrent calls share requests."""

    def __init__(self, chunks: ChunkManager, needed: int, copies: int) -> None:
        """`needed` is the write quorum, and `copies` the target number of copies (0 means the cluster's setting)."""
        self._chunks, self._needed, self._copies = chunks, needed, copies
        self._counts = Batcher(partial(self._count_all, verify=False))
        self._verifications = Batcher(partial(self._count_all, verify=True))

    async def count(self, owner: object, addresses: Sequence[Address]) -> Mapping[Address, _Copies]:
        """Pin the chunks for `owner`, and return the copies of those that seem to have the write quorum."""
        self._chunks.pins.pin(owner, addresses)
        return await self._counts.submit(addresses)

    async def verify(self, addresses: Sequence[Address]) -> Mapping[Address, _Copies]:
        """Have the holders read these pinned chunks, and return the intact copies of those that have the quorum."""
        return await self._verifications.submit(addresses)

    def unpin(self, owner: object) -> None:
        self._chunks.pins.unpin(owner)

    async def _count_all(
        self, requests: Sequence[Sequence[Address]], *, verify: bool
    ) -> list[Mapping[Address, _Copies]]:
        chunks, addresses = self._chunks, list(dict.fromkeys(chain.from_iterable(requests)))
        await chunks.pins.wait_for_deletion(addresses)
        as_of = await chunks.fence.as_of(addresses)
        target = chunks.layout().target_copies(self._copies)
        orders = chunks.candidates_by_chunk(addresses, self._copies)
        expected = {address: order[: max(self._needed, target)] for address, order in orders.items()}
        spare = min(map(len, expected.values())) - self._needed
        asked = chain.from_iterable(expected.values())
        held = await chunks.held_by_nodes_not_behind(
            addresses, asked, as_of, needed=self._needed, spare=spare, verify=verify
        )
        found = {}
        for address, nodes in expected.items():
            holders = {node for node in nodes if address in held.get(node, ())}
            if len(holders) >= self._needed:
                placement = ChunkPlacement(address, 0, holders, as_of=as_of, fully_replicated=len(holders) >= target)
                is_complete = all(node in holders or chunks.lagging.is_behind(node) for node in nodes)
                found[address] = _Copies(placement, is_complete)
        return [found] * len(requests)


@dataclass(frozen=True, slots=True, eq=False)
class _CountedPage:
    """A manifest page of the previous version with the copies of its chunks. It has no chunks if it is unusable.

    Only the copies of the chunks in `verified` have been read. An upload of other content never reads the rest.
    """

    refs: Sequence[ChunkRef]
    by_content: Mapping[tuple[bytes, int], ChunkRef]  # by fingerprint and length
    copies: dict[Address, _Copies]
    pin_owner: object
    verified: set[Address] = field(default_factory=set)

    def unverified_from(self, first: ChunkRef, more_bytes: int) -> list[Address]:
        """Return the address of `first`, and those of up to `more_bytes` of the unverified chunks that follow it."""
        found = {Address(first.address): None}
        needed = (each for ref in self.refs for each in ref.needed)
        for ref in dropwhile(lambda each: each.address != first.address, needed):
            address = Address(ref.address)
            if address in self.copies and address not in self.verified and address not in found:
                more_bytes -= ref.stored_length
                if more_bytes < 0:
                    break
                found[address] = None
        return list(found)


class ReuseContext(NamedTuple):
    """What a `PreviousVersion` needs from its upload. `memory` limits the candidates for bases that are in memory."""

    reader: FileReader
    memory: Budget
    sealer: Sealer
    epoch: int  # of the new chunks
    counter: CopyCounter


class PreviousVersion:
    """The version that one upload replaces.

    Call `encoding_of` for each new chunk in order, and `release` when the upload has ended. The caller must pin
    `Encoding.reused` itself before it calls `encoding_of` again.
    """

    def __init__(self, context: ReuseContext, opened: OpenVersion, size: int) -> None:
        """`size` is that of the new version, or -1 if it is unknown."""
        self._reader, self._memory, self._sealer, self._epoch, self._counter = context
        self._opened = opened
        self._growth = size - opened.head.size if size >= 0 else 0
        self._pages: dict[int, _CountedPage] = {}  # by number from 0; the most recently used one is last
        self._last_base: ChunkRef | None = None  # the next chunk needs it too if the content has shifted
        self._cache_key = object()  # of that base's content
        self._page_bases: set[ChunkRef] = set()  # those of the new version's current manifest page
        self._chunks_seen = self._misses = 0
        self._reused_bytes = 0
        self._is_readable = True

    async def encoding_of(self, offset: int, content: memoryview) -> Encoding:
        """Return how to store the chunk with this `content`, which begins at `offset` in the new version."""
        if not self._chunks_seen % PAGE_CHUNKS_MAX:
            self._page_bases.clear()
        self._chunks_seen += 1
        near = await self._near(offset, len(content))
        is_due = self._misses < MISSES_MAX or not self._misses % RETRY_INTERVAL
        self._misses += 1
        # An unchanged chunk without a frame gets its old address anyway, unless it compresses.
        if not is_due and not any(ref.frame_length for ref in near):
            return COMPRESSED
        fingerprint = await finish_in_thread(self._sealer.fingerprint, content, self._epoch)
        same = self._with_content(fingerprint, len(content))
        encoding = await self._unchanged(same) if same else None
        if encoding is None and is_due:
            encoding = await self._delta(content, near)
        if same or (encoding and encoding.reused):
            self._misses = 0
            self._reused_bytes += len(content)
        return replace(encoding or COMPRESSED, fingerprint=fingerprint)

    def release(self) -> None:
        """Unpin the chunks of the previous version."""
        self._reader.recent.drop(self._cache_key)
        while self._pages:
            self._counter.unpin(self._pages.popitem()[1].pin_owner)

    # -- the previous manifest

    async def _near(self, offset: int, length: int) -> list[ChunkRef]:
        """Return the old chunks that overlap this range, counted from the start and from the end of the file."""
        head, near = self._opened.head, list[ChunkRef]()
        for start in dict.fromkeys((offset, offset - self._growth)):
            first, end = max(start, 0), min(start + length, head.size)
            for piece in head.pieces(first, end) if first < end else ():
                near += (await self._page(piece.page)).refs[piece.place : piece.place + 1]
        return list(dict.fromkeys(near))

    async def _page(self, number: int) -> _CountedPage:
        page = self._pages.pop(number, None) or await self._load_page(number)
        self._pages[number] = page
        if len(self._pages) > CACHED_PAGES_MAX:
            self._counter.unpin(self._pages.pop(next(iter(self._pages))).pin_owner)
        return page

    async def _load_page(self, number: int) -> _CountedPage:
        owner = object()
        try:
            page, _ = await self._reader.page(self._opened, number + 1)
            if page.epoch == self._epoch:  # after a rotation, no new version may depend on the old secret
                addresses = [*map(Address, page.addresses)]
                counted = await self._counter.count(owner, addresses)
                copies = {address: counted[address] for address in addresses if address in counted}
                return _CountedPage(page.refs, {(ref.fingerprint, ref.length): ref for ref in page.refs}, copies, owner)
        except DfsError as error:
            _log.info("an upload does not reuse the previous version of its file: %s", error)
        except BaseException:
            self._counter.unpin(owner)
            raise
        return _CountedPage((), {}, {}, owner)

    def _with_content(self, fingerprint: bytes, length: int) -> ChunkRef | None:
        found = (page.by_content.get((fingerprint, length)) for page in self._pages.values())
        return next(filter(None, found), None)

    def _page_with_copies(self, ref: ChunkRef) -> _CountedPage | None:
        return next((page for page in self._pages.values() if Address(ref.address) in page.copies), None)

    async def _intact_copies(self, refs: Sequence[ChunkRef]) -> list[_Copies] | None:
        """Return the verified copies of each of `refs`, or None if one of these chunks lacks the write quorum."""
        found = []
        for ref in refs:
            address, page = Address(ref.address), self._page_with_copies(ref)
            if page is not None and address not in page.verified:
                await self._verify(page, page.unverified_from(ref, min(self._reused_bytes, VERIFY_AHEAD_BYTES)))
            if page is None or address not in page.copies:
                return None
            found.append(page.copies[address])
        return found

    async def _verify(self, page: _CountedPage, addresses: Sequence[Address]) -> None:
        page.verified.update(addresses)
        for address in addresses:
            del page.copies[address]
        try:
            intact = await self._counter.verify(addresses)
        except DfsError as error:
            _log.info("an upload does not reuse chunks that cannot be verified: %s", error)
        else:
            page.copies.update((address, intact[address]) for address in addresses if address in intact)

    def _add_page_bases(self, bases: Sequence[ChunkRef]) -> bool:
        """Count `bases` for the new manifest page. Returns False if the page has no room for them."""
        if len(self._page_bases) + sum(base not in self._page_bases for base in bases) > PAGE_BASES_MAX:
            return False
        self._page_bases.update(bases)
        return True

    # -- unchanged chunks

    async def _unchanged(self, same: ChunkRef) -> Encoding | None:
        """Return how to store the content of `same` again, or None if it needs a new delta.

        A chunk that lacks an intact copy is encoded and sent again, so that storing a file again repairs it.
        """
        copies = await self._intact_copies(same.needed)
        if copies and copies[0].is_complete and self._add_page_bases(same.bases):
            return Encoding(unchanged=same, reused=[each.placement for each in copies])
        if same.bases:
            return None
        return COMPRESSED if same.frame_length else PLAIN

    # -- deltas

    async def _delta(self, content: memoryview, near: Sequence[ChunkRef]) -> Encoding | None:
        """Return an encoding with a delta or another frame, or None if the old chunks `near` are of no use."""
        candidates = [
            ref
            for ref in dict.fromkeys(base for ref in near for base in ref.bases or (ref,))
            if REUSE_BYTES_MIN // 2 <= ref.length <= BASES_LENGTH_FACTOR * len(content) and self._page_with_copies(ref)
        ][:CANDIDATES_MAX]
        if not candidates or len(content) < REUSE_BYTES_MIN or not self._is_readable:
            return None
        size = sum(ref.length for ref in candidates)
        await self._memory.acquire(size)
        try:
            contents = await self._read(candidates)
            frame = await finish_in_thread(_smallest_frame, content, contents, near)
        finally:
            self._memory.release(size)
        if frame is None or (copies := await self._intact_copies(frame.bases)) is None:
            return None
        if not self._add_page_bases(frame.bases):
            return None
        if frame.bases:
            self._last_base = frame.bases[-1]
            self._reader.recent.put(self._cache_key, memoryview(contents[self._last_base]))
        return Encoding(frame=frame, reused=[each.placement for each in copies])

    async def _read(self, candidates: Sequence[ChunkRef]) -> dict[ChunkRef, bytes]:
        """Return the contents of those `candidates` that can be read."""
        known = {self._last_base: self._reader.recent.get(self._cache_key)}
        self._reader.recent.drop(self._cache_key)
        contents = {}
        try:
            async with asyncio.timeout(READ_TIMEOUT_S):
                for ref in candidates:
                    contents[ref] = _as_bytes(known.get(ref) or await self._reader.read_chunk(ref, self._epoch))
        except (DfsError, TimeoutError) as error:
            self._is_readable = False
            _log.info("an upload makes no further deltas, because a chunk cannot be read: %s", str(error) or "timeout")
        return contents


def _as_bytes(view: memoryview) -> bytes:
    return view.obj if isinstance(view.obj, bytes) and len(view.obj) == len(view) else bytes(view)


def _smallest_frame(
    content: memoryview, candidates: Mapping[ChunkRef, bytes], near: Sequence[ChunkRef]
) -> ZstdFrame | None:
    """Return a delta against some of `candidates` if it pays off, else the compressed content if that was tried.

    Each delta repeats all changes since its bases were stored. Once the deltas against these bases have together cost
    as much as the chunk would on its own, the chunk is stored on its own, and becomes the next base.
    """
    refs = list(candidates)
    bases = tuple(refs[index] for index in choose_bases(content, list(candidates.values())))
    bases_length = sum(base.length for base in bases)
    if not 0 < bases_length <= BASES_LENGTH_FACTOR * len(content):
        return None
    base_contents = [candidates[base] for base in bases]
    delta = make_delta(content, base_contents)
    if len(delta) > len(content) // 2:
        return None
    own_cost, alone = padded_size(len(delta)), None
    cost = own_cost + max((ref.delta_cost for ref in near if not set(ref.bases).isdisjoint(bases)), default=0)
    alone_cost = len(content) * sum(base.stored_length for base in bases) // bases_length  # an estimate
    if own_cost * 32 > alone_cost:  # too close to trust the estimate: the bases may never have been compressed
        alone = compress(content)
        alone_cost = len(alone or content)
    if 2 * own_cost <= alone_cost and cost <= alone_cost and _decodes_to(content, delta, base_contents):
        return ZstdFrame(delta, bases, cost)
    return ZstdFrame(alone) if alone else None


def _decodes_to(content: memoryview, delta: bytes, bases: Sequence[bytes]) -> bool:
    """Return whether a reader would get `content` from `delta`. A wrong delta would have a valid seal and address."""
    with suppress(IntegrityError):
        if decompress(delta, len(content), bases).startswith(content):  # `==` compares a memoryview byte by byte
            return True
    _log.warning("a new delta does not decode to its chunk, so the whole chunk is stored; check this machine's memory")
    return False
