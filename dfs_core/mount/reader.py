"""Read the contents of versions in blocks: from memory, from the disk cache, or else from the cluster.

A jump into a file fetches only the blocks that are read. The longer a program reads in sequence, the more is fetched
ahead of it. Likewise, the more small files it reads in a row, the more of their neighbours come with one request.
"""

from __future__ import annotations

import asyncio
import errno
import time
from collections import OrderedDict
from collections.abc import Coroutine, Sequence
from dataclasses import dataclass
from typing import Any

from blake3 import blake3

from dfs_core.client import Client, KeyEntry, VersionNotFound
from dfs_core.client.transfers.download import check_received
from dfs_core.mount.connection import ReconnectingClient, is_offline_error, os_error
from dfs_core.mount.disk_cache import DiskCache
from dfs_core.mount.listings import Listings
from dfs_core.mount.pages import Place, Version
from dfs_core.mount.tree import File, Folder
from dfs_core.util.shield import shield

BLOCK_BYTES = 256 << 10
_RUN_BLOCKS = 16  # the default size of a chunk, which a node reads and decrypts as a whole
_AHEAD_BLOCKS_MAX = 4 * _RUN_BLOCKS
_MEMORY_MAX = 32 << 20
_BLOCK_OVERHEAD = 512
_SMALL_BYTES = 128 << 10
_NEIGHBOUR_BYTES_MAX = 1 << 20  # a batch reports no progress, so it must meet its deadline on a slow line
_NEIGHBOURS = (0, 0, 8, 64, 500)  # by the number of small files that were fetched in a row
_IN_A_ROW_S = 1.0
_FAILURE_KEPT_S = 2.0  # the kernel repeats a failed read, which must not wait a second time

_Block = tuple[Version, int]


@dataclass(slots=True)
class OpenFile:
    """A file that a program has opened, and how much of it the program has read in sequence."""

    file: File
    position: int = 0
    sequential_bytes: int = 0
    requested_until: int = 0  # the first block after those that were read ahead

    def record_read(self, start: int, end: int) -> None:
        if abs(start - self.position) <= 2 * BLOCK_BYTES:  # the kernel's own read-ahead arrives out of order
            self.sequential_bytes += end - start
        else:
            self.sequential_bytes = self.requested_until = 0
        self.position = end


class Reader:
    """Returns the bytes of versions. Each block is fetched only once, however many programs wait for it."""

    def __init__(self, connection: ReconnectingClient, cache: DiskCache, listings: Listings) -> None:
        self._connection, self._cache, self._listings = connection, cache, listings
        self._blocks: OrderedDict[_Block, bytes] = OrderedDict()
        self._memory = 0
        self._coming: dict[_Block, asyncio.Future[bytes | OSError]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._small_in_a_row, self._small_fetched_at = 0, float("-inf")

    async def read(self, opened: OpenFile, offset: int, size: int) -> list[memoryview]:
        """Return the pieces of a byte range. They are short only at the end of the file. Raises OSError."""
        version = opened.file.version
        end = min(offset + size, version.size)
        if offset >= end:
            return []
        wanted = range(offset // BLOCK_BYTES, (end - 1) // BLOCK_BYTES + 1)
        opened.record_read(offset, end)
        self._request(opened.file, wanted)
        self._read_ahead(opened, wanted.stop)
        pieces = []
        for index in wanted:
            start = index * BLOCK_BYTES
            pieces.append(memoryview(await self._block(opened.file, index))[max(0, offset - start) : end - start])
        return pieces

    def note_opened(self, file: File) -> None:
        """Make sure that the file can be found again without a connection."""
        self._start(self._listings.save_path(file.version.key, file.view.use()))

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()

    def _read_ahead(self, opened: OpenFile, first: int) -> None:
        read_blocks = opened.sequential_bytes // BLOCK_BYTES
        if read_blocks < 2:
            return
        stop = -(-(first + min(2 * read_blocks, _AHEAD_BLOCKS_MAX)) // _RUN_BLOCKS) * _RUN_BLOCKS
        stop = min(stop, -(-opened.file.version.size // BLOCK_BYTES))
        start = max(first, opened.requested_until)
        while start < stop:
            run_end = min(stop, (start // _RUN_BLOCKS + 1) * _RUN_BLOCKS)
            self._request(opened.file, range(start, run_end))
            start = opened.requested_until = run_end

    async def _block(self, file: File, index: int) -> bytes:
        block = file.version, index
        if (data := self._blocks.get(block)) is not None:
            self._blocks.move_to_end(block)
            return data
        self._request(file, range(index, index + 1))
        result = await shield(self._coming[block])
        if isinstance(result, OSError):
            raise os_error(result.errno or errno.EIO)
        return result

    def _request(self, file: File, indexes: range) -> None:
        """Start to load those of the blocks that are neither in memory nor on their way."""
        blocks = [(file.version, index) for index in indexes]
        if missing := [block for block in blocks if block not in self._blocks and block not in self._coming]:
            waiting = {block: asyncio.get_running_loop().create_future() for block in missing}
            self._coming |= waiting
            self._start(self._load(file, waiting))

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _load(self, file: File, waiting: dict[_Block, asyncio.Future[bytes | OSError]]) -> None:
        """Complete the futures in `waiting`. Another fetch may deliver some blocks, even before this task starts."""
        failure = os_error(errno.EIO)
        try:
            missing = await self._load_from_disk(list(waiting))
            if missing and file.version.size <= _SMALL_BYTES:
                await self._fetch_with_neighbours(file)
            if indexes := [index for version, index in missing if not waiting[version, index].done()]:
                await self._fetch(file.version, indexes[0], indexes[-1] + 1)
        except OSError as error:
            failure = error
        finally:
            for block, future in waiting.items():
                if not future.done():
                    future.set_result(failure)
                    asyncio.get_running_loop().call_later(_FAILURE_KEPT_S, self._forget_failure, block, future)

    def _forget_failure(self, block: _Block, future: asyncio.Future[bytes | OSError]) -> None:
        if self._coming.get(block) is future:
            del self._coming[block]

    async def _load_from_disk(self, blocks: Sequence[_Block]) -> list[_Block]:
        """Load the blocks that the disk cache has, and return the others."""
        values = await self._cache.get([self._cache_name(block) for block in blocks])
        for block, value in zip(blocks, values, strict=True):
            if value is not None:
                self._deliver(block, value)
        return [block for block, value in zip(blocks, values, strict=True) if value is None]

    async def _fetch(self, version: Version, first: int, stop: int) -> None:
        """Fetch a range of blocks. The node authenticates each chunk, and a whole file is also checked here."""
        end = min(stop * BLOCK_BYTES, version.size)

        async def download(client: Client) -> None:
            start, received = first * BLOCK_BYTES, []
            async with client.retrieve_stream(version.key, version=version.number, start=start, end=end) as file:
                if (file.entry.size, file.entry.stored_ms) != (version.size, version.stored_ms):
                    raise VersionNotFound(version.key, version.number)
                for index in range(first, stop):
                    data = bytearray(min(BLOCK_BYTES, end - index * BLOCK_BYTES))
                    if await file.read_into(memoryview(data)) != len(data):
                        raise os_error(errno.EIO)
                    self._connection.note_progress()
                    if file.whole:
                        received.append(((version, index), bytes(data)))
                    else:
                        await self._keep([((version, index), bytes(data))])
            if received:
                check_received(file.entry, blake3(b"".join(data for _, data in received)).hexdigest())
                await self._keep(received)

        await self._connection.call(download)

    async def _fetch_with_neighbours(self, file: File) -> None:
        """Fetch a small file together with others in its directory, if the program seems to read them all."""
        in_a_row = time.monotonic() - self._small_fetched_at < _IN_A_ROW_S
        self._small_in_a_row = min(self._small_in_a_row + 1, len(_NEIGHBOURS) - 1) if in_a_row else 0
        try:
            neighbours = self._neighbours(file, _NEIGHBOURS[self._small_in_a_row])
            blocks = [(file.version, 0), *await self._load_from_disk([(version, 0) for version in neighbours])]
            if len(blocks) > 1:
                entries = [KeyEntry(one.key, one.number, one.size, 0, 0, 0, 0) for one, _ in blocks]
                contents = await self._connection.call(lambda client: client.retrieve_files(entries))
                pairs = zip(blocks, contents, strict=True)
                await self._keep(
                    [(block, one.content) for block, one in pairs if one.known and len(one.content) == block[0].size]
                )
        except OSError as error:  # it may concern a neighbour, so the caller fetches the file alone
            if is_offline_error(error):
                raise
        self._small_fetched_at = time.monotonic()

    def _neighbours(self, file: File, count: int) -> list[Version]:
        """Return up to `count` small files near `file` that are not in memory, beginning with those after it."""
        if not count or not isinstance(file.parent, Folder):
            return []
        place, name = Place(file.parent.prefix, file.view.use()), file.version.key.rpartition("/")[2]
        found, size = list[Version](), file.version.size
        for one in self._listings.files_near(place, name):
            if 0 < one.size <= _SMALL_BYTES and (one, 0) not in self._blocks and (one, 0) not in self._coming:
                size += one.size
                if size > _NEIGHBOUR_BYTES_MAX or len(found) == count:
                    break
                found.append(one)
        return found

    async def _keep(self, blocks: Sequence[tuple[_Block, bytes]]) -> None:
        for block, data in blocks:
            self._deliver(block, data)
        await self._cache.put([(self._cache_name(block), data) for block, data in blocks])

    def _deliver(self, block: _Block, data: bytes) -> None:
        if (future := self._coming.pop(block, None)) is not None and not future.done():
            future.set_result(data)
        if block not in self._blocks:
            self._blocks[block] = data
            self._memory += len(data) + _BLOCK_OVERHEAD
        while self._memory > _MEMORY_MAX:
            self._memory -= len(self._blocks.popitem(last=False)[1]) + _BLOCK_OVERHEAD

    def _cache_name(self, block: _Block) -> str:
        version, index = block
        return f"block {self._connection.cluster} {version.number} {version.stored_ms} {index} {version.key}"
