"""Upload to a node on another machine only the bytes that the cluster lacks, compressed.

The client first requests a base: a version with the same content or, failing that, the key's current version. It then
sends a delta stream (`transport/delta_stream.py`). A base is only a shortcut. If it cannot be read, or the rebuilt file
has the wrong hash, nothing is stored and the file is sent again without one. Data that has no base and does not
compress is sent as from a local client.

For a large file, the node also issues receipts (`upload_journal.py`). A later attempt sends them in place of the
sections that still have the same content. They are a shortcut like a base, and are given up in the same way.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

import msgspec
from blake3 import blake3

from dfs_core.client.connections.connection import is_own_link_error
from dfs_core.client.local_files.upload_sources import FileSource, Source
from dfs_core.client.transfers import rate_limit, upload
from dfs_core.client.transfers.batch_stream import send_batch
from dfs_core.client.transfers.upload import OutcomeQueries, Progress
from dfs_core.client.transfers.upload_journal import UploadJournal
from dfs_core.client.transfers.upload_scope import record_uploads
from dfs_core.encoding.control_messages import FileMoved, FilesStored, FileStored, FileVersion, SmallFile, StoreFile
from dfs_core.encoding.delta_messages import (
    BASE_UNUSABLE,
    BATCH_BASES_BYTES_MAX,
    BaseQuery,
    BaseVersion,
    FindBases,
    SectionStored,
    SignVersions,
    StoreDelta,
    StoreFilesDelta,
)
from dfs_core.errors import DfsError, NotFound, PeerError, Refused, RemoteProtocolError
from dfs_core.limits import (
    CHUNK_BYTES_MAX,
    CLIENT_REPLY_TIMEOUT_S,
    FILE_BYTES_MAX,
    KIB,
    MIB,
    REQUEST_TIMEOUT_S,
    UNRECEIPTED_BYTES_MAX,
    UNRECEIPTED_BYTES_MIN,
    WINDOW_RECENT_S,
)
from dfs_core.model.content.block_matching import BlockLayout, BlockMatcher, Copy, Piece
from dfs_core.transport.delta_stream import END, Segment, compress, encode, encode_next, encode_receipt, send_segment
from dfs_core.transport.window import Window

if TYPE_CHECKING:
    from dfs_core.transport.exchange import Exchange
    from dfs_core.transport.link import Link

LOOKUP_BYTES_MIN = 512  # a smaller file of a batch costs less than the query for its base
PROBE_BYTES_MIN = 256 * MIB  # a larger file is read twice only if some version has its size
_SAMPLES, _SAMPLE_BYTES = 64, 4 * KIB
# A few bytes of the stream can stand for minutes of the node's work. If the client ran further ahead than this, the
# stream would fill up and count as stalled.
_AHEAD_BYTES_MAX = 128 * MIB
_COPY_BYTES = 64 * MIB


class _Base(NamedTuple):
    """A version to refer to. `signature` is None if it has the same content as the upload."""

    version: FileVersion
    size: int
    signature: bytes | None


async def _find_bases(link: Link, queries: Sequence[BaseQuery]) -> list[BaseVersion]:
    reply = await link.call(FindBases(list(queries)), timeout_s=CLIENT_REPLY_TIMEOUT_S)
    if len(reply.bases) != len(queries) or not all(0 <= base.size <= FILE_BYTES_MAX for base in reply.bases):
        raise RemoteProtocolError("malformed reply: the node did not name one valid base for each file")
    return reply.bases


def _is_useful(base: BaseVersion, size: int) -> bool:
    """Return whether referring to `base` can save more than its signature costs, for a file of `size` bytes."""
    layout = BlockLayout.of(base.size)
    return base.same or (layout.blocks > 1 and size > 2 * max(layout.signature_bytes, layout.block_bytes))


async def _with_signatures(link: Link, bases: Sequence[BaseVersion]) -> list[_Base]:
    """Fetch the signatures of those `bases` whose content differs from the upload."""
    signatures: dict[BaseVersion, bytes] = {}
    if differing := [base for base in bases if not base.same]:
        request = SignVersions([FileVersion(base.key, base.version) for base in differing], rate_limit.current_rate())
        async with await link.open(request, timeout_s=REQUEST_TIMEOUT_S, last=True) as exchange:
            await exchange.reply(timeout_s=CLIENT_REPLY_TIMEOUT_S)
            sizes = [BlockLayout.of(base.size).signature_bytes for base in differing]
            reader = rate_limit.StreamReader(exchange, sum(sizes))
            for base, size in zip(differing, sizes, strict=True):
                signature = memoryview(bytearray(size))
                if await reader.read_into(signature) != size:
                    raise RemoteProtocolError("malformed reply: a signature is too short")
                signatures[base] = bytes(signature)
    return [_Base(FileVersion(base.key, base.version), base.size, signatures.get(base)) for base in bases]


def _is_base_error(error: DfsError) -> bool:
    return isinstance(error, Refused) and error.reason == BASE_UNUSABLE


# -- one file


async def store(
    link: Link,
    request: StoreFile,
    source: Source,
    client: OutcomeQueries,
    progress: Progress | None = None,
    attributes: Mapping[str, str] | None = None,
) -> FileStored:
    """Upload `source` like `upload.store`. A source that can be read only once is compressed, but gets no base."""

    async def send(base: _Base | None, content: _Content) -> FileStored:
        receipts = content.journal is not None
        delta = StoreDelta(**msgspec.structs.asdict(request), base=base.version if base else None, receipts=receipts)
        exchange = await link.open(delta, timeout_s=REQUEST_TIMEOUT_S)
        describe = partial(upload.describe, link, delta, attributes)
        transfer = _DeltaTransfer(exchange, content, progress or (lambda _: None), describe)
        stored = await upload.run_transfer(exchange, delta, transfer.send, lambda: transfer.end_sent, client)
        if content.journal is not None:
            await asyncio.to_thread(content.journal.delete)
        return stored

    if not isinstance(source, FileSource):
        return await send(None, _Content(source))
    base, content_hash = await _base_of(link, request.key, source)
    journal = None
    if source.size > CHUNK_BYTES_MAX:
        journal = await asyncio.to_thread(UploadJournal, link.hello.cluster, request.key)
    if base is not None or (journal is not None and journal.sections):
        try:
            return await send(base, _Content(source, base, content_hash, journal))
        except Refused as error:
            if not _is_base_error(error):
                raise
        source.rewind()
        if journal is not None:
            await asyncio.to_thread(journal.delete)
        request = msgspec.structs.replace(request, id=upload.new_upload_id())  # the node may have barred the old one
        record_uploads([request])
    if journal is not None or await asyncio.to_thread(_seems_compressible, source):
        return await send(None, _Content(source, journal=journal))
    return await upload.store(link, request, source, client, progress, attributes)


async def _base_of(link: Link, key: str, source: FileSource) -> tuple[_Base | None, str]:
    """Return the base for a file, if there is one, and the file's hash, if it had to be calculated."""
    content_hash, found = "", None
    try:
        if source.size >= PROBE_BYTES_MIN:
            (found,) = await _find_bases(link, [BaseQuery(key, source.size)])
        if found is None or found.size_exists:
            content_hash = await source.hash_ahead()
            (found,) = await _find_bases(link, [BaseQuery(key, source.size, bytes.fromhex(content_hash))])
        if not found.version and source.similar_key:
            (found,) = await _find_bases(link, [BaseQuery(source.similar_key, source.size)])
        if _is_useful(found, source.size):
            return (await _with_signatures(link, [found]))[0], content_hash
    except DfsError as error:  # the upload itself reports any other error that matters
        if isinstance(error, PeerError) and link.ended and is_own_link_error(error, link):
            raise upload.not_stored(key, error) from error
    return None, content_hash


def _seems_compressible(source: FileSource) -> bool:
    """Return whether a part of the file is likely to compress, judging by samples. Does blocking I/O."""
    starts = range(0, source.size, max(_SAMPLE_BYTES, source.size // _SAMPLES))
    samples = [source.read_at(start, _SAMPLE_BYTES) for start in starts]
    return any(compress(memoryview(b"".join(samples[at : at + 8]))) for at in range(0, len(samples), 8))


class _Content:
    """The segments of one upload. `hash` is that of the file, once the last segment has been yielded."""

    def __init__(
        self, source: Source, base: _Base | None = None, content_hash: str = "", journal: UploadJournal | None = None
    ) -> None:
        self._source, self._base, self.hash, self.journal = source, base, content_hash, journal

    def segments(self) -> AsyncGenerator[Segment, None]:
        return self._copied() if self._base is not None and self._base.signature is None else self._read()

    async def _copied(self) -> AsyncGenerator[Segment, None]:
        source = self._source
        assert isinstance(source, FileSource)
        for start in range(0, source.size, _COPY_BYTES):
            yield encode([Copy(start, min(_COPY_BYTES, source.size - start))])[0]
        if source.descriptor >= 0:
            await source.check_read(self.hash)

    async def _read(self) -> AsyncGenerator[Segment, None]:
        source, base, hasher = self._source, self._base, blake3()
        matcher = await asyncio.to_thread(BlockMatcher, base.signature or b"", base.size) if base else None

        earlier = _EarlierSections(self.journal.sections if self.journal else {})

        def encode_block(block: bytes, last: bool = False) -> list[Segment]:
            if not isinstance(source, FileSource):  # which hashes what it reads
                hasher.update(block)
            segments, rest = earlier.feed(block, last=last)
            return segments + encode_next(matcher, rest, last=last)

        async for block in source.blocks():
            for segment in await asyncio.to_thread(encode_block, block):
                yield segment
        for segment in await asyncio.to_thread(encode_block, b"", True):
            yield segment
        self.hash = source.content_hash() if isinstance(source, FileSource) else hasher.hexdigest()


class _EarlierSections:
    """Encodes the beginning of a file, as far as earlier uploads have receipts for it."""

    def __init__(self, sections: Mapping[int, SectionStored]) -> None:
        self._sections, self._at, self._held = sections, 0, bytearray()

    def feed(self, block: bytes, *, last: bool) -> tuple[list[Segment], bytes]:
        """Return the segments for the sections that `block` completes, and the bytes after all sections. CPU-bound."""
        if self._at not in self._sections:
            return [], block
        self._held += block
        segments: list[Segment] = []
        while (section := self._sections.get(self._at)) and len(self._held) >= section.length:
            data = bytes(self._held[: section.length])
            del self._held[: section.length]
            is_same = blake3(data).digest() == section.hash
            segments += [encode_receipt(section.receipt, len(data))] if is_same else encode([memoryview(data)])
            self._at += section.length
        return segments, bytes(self._held) if section is None or last else b""


class _DeltaTransfer:
    """The transfer of one delta stream. Once `end_sent` is true, the node may commit the file."""

    def __init__(
        self,
        exchange: Exchange[FileStored],
        content: _Content,
        progress: Progress,
        describe: Callable[[], Awaitable[None]],
    ) -> None:
        self._exchange, self._content, self._progress, self._describe = exchange, content, progress, describe
        self._window = Window(UNRECEIPTED_BYTES_MIN, UNRECEIPTED_BYTES_MAX, WINDOW_RECENT_S)
        self._rebuilt = self._receipted = self._reported = 0  # positions in the file
        self._unreceipted: deque[tuple[int, int]] = deque()  # the end in the file and the size of each such segment
        self._unreceipted_bytes = 0
        self._moved = asyncio.Event()
        self.end_sent = False

    async def send(self) -> FileStored:
        """Send the segments, confirm the hash of the file that the node has rebuilt, and return the node's reply."""
        rebuilding = asyncio.create_task(self._follow_node())
        try:
            await self._send_segments(rebuilding)
            if await rebuilding != self._content.hash:
                raise Refused(BASE_UNUSABLE, "the node has rebuilt a file with another hash; nothing was stored")
        finally:
            rebuilding.cancel()
            await asyncio.gather(rebuilding, return_exceptions=True)
        self.end_sent = True
        await self._exchange.finish()
        return await self._exchange.reply(timeout_s=CLIENT_REPLY_TIMEOUT_S)

    async def _send_segments(self, rebuilding: asyncio.Task[str]) -> None:
        sent = 0

        def on_piece(count: int) -> None:
            self._report(sent + count)

        async with contextlib.aclosing(self._content.segments()) as segments:
            async for segment in segments:
                while self._is_too_far_ahead(sent, segment) and not rebuilding.done():
                    self._moved.clear()
                    await self._moved.wait()
                if rebuilding.done():  # the node has refused the upload
                    return
                weight = segment.new_bytes / segment.size
                await send_segment(partial(rate_limit.send, self._exchange, on_piece=on_piece, weight=weight), segment)
                sent += segment.length
                if self._content.journal is not None:
                    self._unreceipted.append((sent, segment.size))
                    self._unreceipted_bytes += segment.size
        with contextlib.suppress(NotFound):  # the node has aborted this upload, and its reply carries the reason
            await self._describe()
        await self._exchange.send(END)

    def _report(self, done: int) -> None:
        self._reported = max(self._reported, done)
        self._progress(self._reported)

    def _is_too_far_ahead(self, sent: int, segment: Segment) -> bool:
        """Return whether `segment`, which begins at the offset `sent` of the file, must wait for the node."""
        while self._unreceipted and self._unreceipted[0][0] <= self._receipted:
            size = self._unreceipted.popleft()[1]
            self._unreceipted_bytes -= size
            self._window.delivered(size, asyncio.get_running_loop().time())
        expects_receipt = bool(self._unreceipted) and sent - self._receipted >= CHUNK_BYTES_MAX
        is_full = self._unreceipted_bytes + segment.size > self._window.size
        return (expects_receipt and is_full) or sent - self._rebuilt > _AHEAD_BYTES_MAX

    async def _follow_node(self) -> str:
        """Report the node's progress, and return the hash of the file that it has rebuilt."""
        try:
            while (moved := await self._exchange.interim()) is not None:
                if isinstance(moved, SectionStored) and self._content.journal is not None:
                    await asyncio.to_thread(self._content.journal.add, moved)
                    self._receipted = moved.start + moved.length
                    self._moved.set()
                elif isinstance(moved, FileMoved):
                    self._rebuilt = moved.done
                    self._moved.set()
                    self._report(moved.done)
                    if moved.hash:
                        return moved.hash
        finally:
            self._moved.set()
        raise RemoteProtocolError("malformed reply: the node ended the upload before its hash was confirmed")


# -- batches


async def store_batch(link: Link, files: Sequence[SmallFile]) -> FilesStored | None:
    """Upload a batch as a delta stream. Returns None, with nothing stored, if that would save no bytes."""
    try:
        return await _send_batch(link, files, await _bases_of_batch(link, files))
    except Refused as error:
        if not _is_base_error(error):
            raise
    return await _send_batch(link, files, {})


async def _bases_of_batch(link: Link, files: Sequence[SmallFile]) -> dict[int, _Base]:
    """Return the bases of the files that have one, by the file's index."""
    large = {index: file for index, file in enumerate(files) if len(file.content) >= LOOKUP_BYTES_MIN}
    queries = await asyncio.to_thread(
        lambda: [BaseQuery(file.key, len(file.content), blake3(file.content).digest()) for file in large.values()]
    )
    chosen: dict[int, BaseVersion] = {}
    bytes_left = BATCH_BASES_BYTES_MAX
    for index, query, base in zip(large, queries, await _find_bases(link, queries) if large else [], strict=True):
        if _is_useful(base, query.size) and base.size <= bytes_left:
            chosen[index] = base
            bytes_left -= base.size
    return dict(zip(chosen, await _with_signatures(link, list(chosen.values())), strict=True))


async def _send_batch(link: Link, files: Sequence[SmallFile], bases: Mapping[int, _Base]) -> FilesStored | None:
    encoded = await asyncio.to_thread(_encode_batch, files, bases)
    if encoded is None:
        return None
    request, segments = encoded
    return await send_batch(link, request, [part for segment in segments for part in (segment.head, segment.body)])


def _encode_batch(
    files: Sequence[SmallFile], bases: Mapping[int, _Base]
) -> tuple[StoreFilesDelta, list[Segment]] | None:
    """Return the request and the stream for a batch, or None if the stream is no shorter than the files. CPU-bound."""
    pieces: list[Piece] = []
    start = 0  # of the next base, in the concatenation of all
    for index, file in enumerate(files):
        base = bases.get(index)
        for piece in _pieces_of(file.content, base):
            pieces.append(Copy(start + piece.offset, piece.length) if isinstance(piece, Copy) else piece)
        start += base.size if base else 0
    segments, sizes = encode(pieces), [len(file.content) for file in files]
    if sum(segment.size for segment in segments) >= sum(sizes):
        return None
    hasher = blake3()
    for file in files:
        hasher.update(file.content)
    described = [msgspec.structs.replace(file, content=b"") for file in files]
    return StoreFilesDelta(described, sizes, [base.version for base in bases.values()], hasher.digest()), segments


def _pieces_of(content: bytes, base: _Base | None) -> list[Piece]:
    if base is None:
        return [memoryview(content)]
    if base.signature is None:
        return [Copy(0, len(content))]
    return BlockMatcher(base.signature, base.size).feed(content, last=True)
