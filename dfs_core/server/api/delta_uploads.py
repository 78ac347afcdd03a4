"""The node's side of uploads from remote clients: find and sign bases, and rebuild files from delta streams.

A *base* is a stored version that probably resembles the client's file. Its *signature* lists checksums of its blocks,
from which the client builds a *delta stream*: the new bytes, and references to ranges of the base.

A rebuilt file goes through the same writer as any other, even if all of it comes from its base. Conditions,
reservations and the write quorum therefore apply as usual, and storing a file again restores its missing copies. If a
base cannot be read, the upload is refused with BASE_UNUSABLE, and the client sends the whole file.

Bases are looked up in the whole cluster. For an operator that is limited to folders, `server/folder_limits/` takes out
those that it may not read. S3 access keys, which can be write-only, do not get here: they are not clients of a node,
and a gateway is a local client, which sends whole files.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import aclosing, contextmanager, suppress

from blake3 import blake3

from dfs_core.encoding.control_messages import FileMoved, FileVersion
from dfs_core.encoding.delta_messages import (
    BASE_UNUSABLE,
    BATCH_BASES_BYTES_MAX,
    BaseQuery,
    BasesFound,
    BaseVersion,
    FindBases,
    SignVersions,
    StoreDelta,
    StoreFilesDelta,
)
from dfs_core.encoding.message_base import Done
from dfs_core.errors import DfsError, FileChanged, InvalidInput, Refused
from dfs_core.limits import BATCH_BYTES_MAX, CLIENT_BLOCK_BYTES, KIB, MIB, SMALL_FILES_MAX
from dfs_core.model.content.block_matching import BlockLayout, sign
from dfs_core.model.history.file_version import Version
from dfs_core.replication.chunks.transfer_limits import Budget
from dfs_core.replication.files.batch_reader import read_opened_batch
from dfs_core.replication.files.batch_writer import BATCHED_FILE_BYTES_MAX
from dfs_core.replication.files.client_memory import Section
from dfs_core.replication.files.reader import FileReader, OpenVersion
from dfs_core.replication.files.writer import BytesSource
from dfs_core.server.dispatch import answers
from dfs_core.server.files.key_lookup import Lookup
from dfs_core.server.files.transfer_places import TransferPlaces
from dfs_core.server.files.upload_receipts import Receipts
from dfs_core.transport.delta_stream import DeltaDecoder
from dfs_core.transport.exchange import Exchange

_SECTION_BYTES = 4 * MIB  # a base is read in sections of this size, or of one chunk if that is larger
_SECTIONS_IN_USE = 3  # going back to one of the last sections is no jump
# A file that jumps around in its base costs a section for each jump. Beyond this, the whole file is cheaper.
_SECTIONS_FREE = 64  # the sections that any file may read
_READ_AMPLIFICATION_MAX = 8  # the further bytes that it may read for each byte that it uses
_STREAM_SLACK_BYTES = 4 * KIB
_BATCHES_BYTES = BATCH_BASES_BYTES_MAX + BATCH_BYTES_MAX  # for the batches that are being signed, or being rebuilt


class BasesApi:
    """Handles the requests with which a client prepares a delta upload."""

    def __init__(self, lookup: Lookup, reader: FileReader, places: TransferPlaces) -> None:
        self._lookup = lookup
        self._reader = reader
        self._places = places
        self._signing = Budget(_BATCHES_BYTES)

    @answers(FindBases)
    async def _find_bases(self, exchange: Exchange, request: FindBases) -> None:
        files = request.files
        _check_count(files)
        is_single_unhashed_file = len(files) == 1 and not files[0].hash
        if not is_single_unhashed_file and any(len(file.hash) != blake3.digest_size for file in files):
            raise InvalidInput("malformed request: a content hash must have 32 bytes")
        currents = await self._lookup.find_currents([file.key for file in files])
        pairs = list(zip(files, currents, strict=True))
        changed_hashes = [file.hash for file, current in pairs if _has_other_content(file, current)]
        by_hash: dict[bytes, Version] = {}
        with suppress(DfsError):  # an upload needs no base
            by_hash = await self._reader.versions_with_contents(changed_hashes)
        bases = [await self._base_for(file, current, by_hash.get(file.hash)) for file, current in pairs]
        await exchange.respond(BasesFound(bases))

    async def _base_for(self, file: BaseQuery, current: OpenVersion | DfsError, equal: Version | None) -> BaseVersion:
        """Choose between the `current` version of the file's key, and a version of any key with `equal` content."""
        base = current if isinstance(current, OpenVersion) else None
        if equal is not None and _has_other_content(file, current):
            with suppress(DfsError):
                base = await self._reader.open(equal)
        size_exists = False
        if not file.hash:  # hashing the file is worthwhile only if some version has its size
            size_exists = await asyncio.to_thread(self._reader.catalog.has_size, file.size)
        if base is None:
            return BaseVersion(size_exists=size_exists)
        is_same = base.head.content_hash == file.hash and base.head.size == file.size
        return BaseVersion(base.version.key, base.version.number, base.head.size, is_same, size_exists)

    @answers(SignVersions)
    async def _sign_versions(self, exchange: Exchange, request: SignVersions) -> None:
        _check_count(request.files)
        if request.rate:
            exchange.give_up_credit()
        versions = await _open_bases(self._lookup, request.files)
        async with self._places.place_for(exchange):
            await exchange.respond(Done())
            if len(versions) > 1:
                await exchange.send(await self._sign_batch(versions))
            else:
                await self._send_signature(exchange, versions[0])

    async def _sign_batch(self, versions: Sequence[OpenVersion]) -> bytes:
        async with self._signing.holding(_size_of_bases(versions)):
            return await asyncio.to_thread(_sign_each, await _read_bases(self._reader, versions))

    async def _send_signature(self, exchange: Exchange, version: OpenVersion) -> None:
        layout = BlockLayout.of(version.head.size)
        partial_block = b""  # the end of the previous part, which is signed with the next one
        async with aclosing(self._reader.stream(version, 0, layout.signed_bytes)) as parts:
            while part := await _next_part(parts):
                data = memoryview(partial_block + part) if partial_block else part
                signature = await asyncio.to_thread(sign, data, layout.block_bytes)
                signed_bytes = len(data) - len(data) % layout.block_bytes
                partial_block = bytes(data[signed_bytes:])
                del part, data  # see `FileReader.stream`
                await exchange.send(signature)


def _has_other_content(file: BaseQuery, current: OpenVersion | DfsError) -> bool:
    """Return whether the file's hash is known, and is not that of its key's `current` version."""
    return bool(file.hash) and (isinstance(current, DfsError) or current.head.content_hash != file.hash)


def _check_count(files: Sequence[object]) -> None:
    if not 0 < len(files) <= SMALL_FILES_MAX:
        raise InvalidInput(f"malformed request: it must name 1 to {SMALL_FILES_MAX} files")


def _sign_each(contents: Sequence[bytes]) -> bytes:
    return b"".join(sign(content, BlockLayout.of(len(content)).block_bytes) for content in contents)


@contextmanager
def _reading_base() -> Iterator[None]:
    try:
        yield
    except DfsError as error:
        raise Refused(BASE_UNUSABLE, f"the older version cannot be read: {error}") from error


async def _next_part(parts: AsyncIterator[memoryview]) -> memoryview | None:
    with _reading_base():
        return await anext(parts, None)


async def _open_bases(lookup: Lookup, files: Sequence[FileVersion]) -> list[OpenVersion]:
    if not files:
        return []
    with _reading_base():
        return await lookup.find_all([(file.key, file.version) for file in files])


async def _read_range(reader: FileReader, version: OpenVersion, start: int, end: int) -> bytes | memoryview:
    with _reading_base():
        parts = [part async for part in reader.stream(version, start, end)]
    return parts[0] if len(parts) == 1 else await asyncio.to_thread(b"".join, parts)


def _size_of_bases(versions: Sequence[OpenVersion]) -> int:
    size = sum(version.head.size for version in versions)
    if size > BATCH_BASES_BYTES_MAX:
        raise InvalidInput(f"malformed request: the bases of a batch can have at most {BATCH_BASES_BYTES_MAX} bytes")
    return size


async def _read_bases(reader: FileReader, versions: Sequence[OpenVersion]) -> list[bytes]:
    """Return the contents of the bases of a batch."""
    # The batch reader takes only versions with at most one manifest page. Those that it leaves out are read singly.
    batched = [version if version.version.page_count <= 1 else None for version in versions]
    with _reading_base():
        async with read_opened_batch(reader, batched) as files:
            batch_contents = await asyncio.to_thread(
                lambda: [b"".join(file.content) if file else b"" for file in files]
            )
    contents = []
    for version, content in zip(versions, batch_contents, strict=True):
        if content:
            contents.append(content)
        else:
            contents.append(bytes(await _read_range(reader, version, 0, version.head.size)))
    return contents


class _BaseReader:
    """Reads ranges of a stored version in any order, with its last sections in the node's `RecentContent`."""

    def __init__(self, reader: FileReader, version: OpenVersion) -> None:
        self._reader = reader
        self._version = version
        self._section_bytes = max(_SECTION_BYTES, version.head.chunk_bytes)
        self._in_use: deque[int] = deque(maxlen=_SECTIONS_IN_USE)  # their offsets, the most recently used last
        self._allowed_bytes = _SECTIONS_FREE * self._section_bytes

    async def read(self, offset: int, length: int) -> memoryview:
        """Return up to `length` bytes from `offset`, or none if that is outside the version."""
        if offset >= self._version.head.size:
            return memoryview(b"")
        start = offset - offset % self._section_bytes
        self._count_use(start)
        section = self._reader.recent.get((self, start)) or await self._load(start)
        part = section[offset - start : offset - start + length]
        self._allowed_bytes += _READ_AMPLIFICATION_MAX * len(part)
        return part

    def _count_use(self, start: int) -> None:
        """Charge for the section at `start`, unless it was used recently. Raises Refused if too much was read."""
        if start in self._in_use:
            self._in_use.remove(start)
        else:
            self._allowed_bytes -= self._section_bytes
        if self._allowed_bytes < 0:
            raise Refused(BASE_UNUSABLE, "the file uses too many scattered ranges of the older version")
        self._in_use.append(start)

    async def _load(self, start: int) -> memoryview:
        end = min(start + self._section_bytes, self._version.head.size)
        section = memoryview(await _read_range(self._reader, self._version, start, end))
        self._reader.recent.put((self, start), section)
        return section


class DeltaSource:
    """An upload source that rebuilds a file from the delta stream of a `StoreDelta` request.

    `confirm` is for `WriteRequest.confirm`. It is None for a small file, which could otherwise not share a batch with
    other uploads. The source then has the hash confirmed itself, before it reports the end of the file.
    """

    def __init__(self, exchange: Exchange, size: int, base: _BaseReader | None, receipts: Receipts | None) -> None:
        self._exchange = exchange
        self._size = size  # negative if the client has not announced it
        self._decoder = DeltaDecoder(
            exchange.read_into, base.read if base else None, redeem=receipts.redeem if receipts else None
        )
        is_small = 0 <= size <= BATCHED_FILE_BYTES_MAX
        self._hasher = blake3() if is_small else None
        self.confirm = None if is_small else self._confirm
        self._rebuilt_bytes = 0

    @classmethod
    async def open(
        cls, exchange: Exchange, request: StoreDelta, lookup: Lookup, reader: FileReader, receipts: Receipts
    ) -> DeltaSource:
        bases = await _open_bases(lookup, [request.base] if request.base else [])
        base = _BaseReader(reader, bases[0]) if bases else None
        return cls(exchange, request.size, base, receipts if request.receipts else None)

    async def read_into(self, buffer: memoryview) -> int:
        """Fill `buffer` and return the number of bytes, which is smaller only at the end of the file."""
        buffer = memoryview(buffer)
        filled = 0
        while filled < len(buffer):
            count = await self._decoder.read_into(buffer[filled : filled + CLIENT_BLOCK_BYTES])
            if not count:
                break
            filled += count
            self._rebuilt_bytes += count
            if self._size >= 0 and self._rebuilt_bytes > self._size:
                raise FileChanged("the client sent more bytes than it had announced; nothing was stored")
            has_completed_block = self._rebuilt_bytes % CLIENT_BLOCK_BYTES < count
            if has_completed_block:
                await self._exchange.event(FileMoved(self._rebuilt_bytes))
        hasher = self._hasher
        if hasher is not None:
            await asyncio.to_thread(hasher.update, buffer[:filled])
            if filled < len(buffer):  # the file has ended
                self._hasher = None
                await self._confirm(hasher.digest())
        return filled

    async def _confirm(self, content_hash: bytes) -> None:
        """Send the hash of the rebuilt file, and wait until the client confirms it by ending its stream."""
        await self._exchange.event(FileMoved(self._rebuilt_bytes, content_hash.hex()))
        if await self._exchange.read(1):
            raise InvalidInput("malformed delta stream: data follows its end")


class BatchRebuilder:
    """Rebuilds batches from their delta streams. It reads bases only for a stream that has arrived completely."""

    def __init__(self, lookup: Lookup, reader: FileReader) -> None:
        self._lookup = lookup
        self._reader = reader
        self._memory = Budget(_BATCHES_BYTES)

    @staticmethod
    def stream_bytes(size: int) -> int:
        """Return the size of a buffer for the stream of `size` bytes of files. Clients send only shorter streams."""
        return size + _STREAM_SLACK_BYTES

    async def rebuild(self, request: StoreFilesDelta, section: Section) -> None:
        """Replace the stream in `section` by the contents of the batch. Raises Refused if they have another hash."""
        if len(request.bases) > len(request.files):
            raise InvalidInput("malformed request: a batch has more bases than files")
        if section.length == len(section.buffer):
            raise InvalidInput("malformed delta stream: it is longer than its files")
        versions = await _open_bases(self._lookup, request.bases)
        into = section.buffer[: sum(request.sizes)]
        async with self._memory.holding(_size_of_bases(versions) + len(into)):
            await self._decode(bytes(section.buffer[: section.length]), versions, into)
        section.length = len(into)
        if (await asyncio.to_thread(blake3, into)).digest() != request.hash:
            raise Refused(BASE_UNUSABLE, "the rebuilt files do not have the announced hash; nothing was stored")

    async def _decode(self, stream: bytes, versions: Sequence[OpenVersion], into: memoryview) -> None:
        base = memoryview(await asyncio.to_thread(b"".join, await _read_bases(self._reader, versions)))

        async def read_base(offset: int, length: int) -> memoryview:
            return base[offset : offset + length]

        decoder = DeltaDecoder(BytesSource(stream).read_into, read_base)
        is_too_short = await decoder.read_into(into) != len(into)
        one_more_byte = memoryview(bytearray(1))
        if is_too_short or await decoder.read_into(one_more_byte):
            raise InvalidInput("malformed delta stream: it does not have the announced length")
