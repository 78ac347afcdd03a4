"""Make the thumbnails of a drive in at most two child processes, and keep the latest ones in memory.

They must never be written to a disk, where they would be plaintext beside an encrypted store and survive a purge. The
cache is shared by all access keys, so a caller must authorize the file before every use.

The cache holds only what a decoder has answered. A failure of the decoder is not remembered, so the time limit and the
rule that a file occupies one decoder at most are all that keeps a hostile file from holding up the others.
"""

from __future__ import annotations

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import aclosing
from weakref import WeakValueDictionary

from dfs_core.client import KeyEntry
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.thumbnail_process import DecoderFailed, DecoderTimedOut, ThumbnailProcess
from dfs_core.gateway.s3.request import S3Response
from dfs_core.util.pictures import reads_heic

CACHE_BYTES = {320: 64 * 2**20, 1600: 32 * 2**20}  # for each side, so that previews do not evict tiles
HEIC_EXTENSIONS = ("heic", "heif")
FILE_BYTES_MAX = 64 * 2**20
_ENTRY_BYTES = 512  # the cost of an entry besides its JPEG, which also bounds the number of remembered refusals
_PROCESSES_MAX = 2
_IDLE_S = 60.0

_Read = Callable[[], Awaitable[S3Response]]

log = logging.getLogger("dfs.drive")


class _Cache:
    """The thumbnails of one side that were used last, by the hash of the file. A refusal is an empty thumbnail."""

    def __init__(self, side: int) -> None:
        self._side = side
        self._jpegs: OrderedDict[str, bytes] = OrderedDict()
        self._bytes = 0

    def get(self, file_hash: str) -> bytes | None:
        if file_hash in self._jpegs:
            self._jpegs.move_to_end(file_hash)
        return self._jpegs.get(file_hash)

    def add(self, file_hash: str, jpeg: bytes) -> None:
        self._jpegs[file_hash] = jpeg
        self._bytes += len(jpeg) + _ENTRY_BYTES
        while self._bytes > CACHE_BYTES[self._side]:
            _, oldest = self._jpegs.popitem(last=False)
            self._bytes -= len(oldest) + _ENTRY_BYTES


class Thumbnails:
    """`extensions` are those of the files that can have a thumbnail. There are none unless `enabled`."""

    def __init__(self, *, enabled: bool) -> None:
        self.enabled = enabled
        self.extensions = ["gif", "jpeg", "jpg", "png", "webp"] if enabled else []
        if enabled and reads_heic():
            self.extensions += HEIC_EXTENSIONS
        self._caches = {side: _Cache(side) for side in CACHE_BYTES}
        self._file_turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._turns = asyncio.Semaphore(_PROCESSES_MAX)
        self._idle: dict[ThumbnailProcess, asyncio.TimerHandle] = {}

    async def get(self, entry: KeyEntry, side: int, read: _Read, check_wanted: Callable[[], None]) -> bytes:
        """Return the JPEG for a version whose content `read` returns, or b"" if it cannot have one.

        `check_wanted` is called after the wait for a decoder. Raises DriveError if the decoder fails.
        """
        if not 0 < entry.size <= FILE_BYTES_MAX:
            return b""
        cache = self._caches[side]
        if (jpeg := cache.get(entry.hash)) is not None:
            return jpeg
        async with self._file_turns.setdefault(entry.hash, asyncio.Lock()), self._turns:
            check_wanted()
            if (jpeg := cache.get(entry.hash)) is not None:
                return jpeg
            try:
                jpeg = await self._make(entry, side, read)
            except DecoderFailed as error:
                log.warning("no thumbnail was made of %r: %s", entry.key, error)
                raise DriveError(503, "The drive cannot show this picture at the moment. Try again later.") from None
            cache.add(entry.hash, jpeg)
            return jpeg

    def close(self) -> None:
        for process in list(self._idle):
            self._retire(process)

    async def _make(self, entry: KeyEntry, side: int, read: _Read) -> bytes:
        if used := self._take_idle():
            try:
                return await self._decode(used, entry, side, read)
            except DecoderTimedOut:  # a second try would double the time for which a file can occupy a decoder
                raise
            except DecoderFailed as error:  # earlier pictures may have used up its memory
                log.info("a new decoder takes over %r: %s", entry.key, error)
        return await self._decode(await ThumbnailProcess.start(), entry, side, read)

    async def _decode(self, process: ThumbnailProcess, entry: KeyEntry, side: int, read: _Read) -> bytes:
        try:
            async with aclosing((await read()).blocks()) as blocks:
                jpeg = await process.thumbnail(blocks, entry.size, side)
        except BaseException:
            process.stop()  # it may be in the middle of a picture
            raise
        self._idle[process] = asyncio.get_running_loop().call_later(_IDLE_S, self._retire, process)
        return jpeg

    def _take_idle(self) -> ThumbnailProcess | None:
        while self._idle:
            process, timer = self._idle.popitem()
            timer.cancel()
            if process.is_running:
                return process
            process.stop()
        return None

    def _retire(self, process: ThumbnailProcess) -> None:
        self._idle.pop(process).cancel()
        process.stop()
