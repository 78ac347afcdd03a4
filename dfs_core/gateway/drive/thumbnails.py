"""Make the thumbnails of a drive in at most two child processes, and keep the latest ones in memory.

They must never be written to a disk, where they would be plaintext beside an encrypted store and survive a purge. The
cache is shared by all access keys, so a caller must authorize the file before every use.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager
from typing import NamedTuple

from dfs_core.client import KeyEntry
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.thumbnail_process import DecoderFailed, ThumbnailProcess
from dfs_core.gateway.request import S3Response
from dfs_core.util.pictures import reads_heic

CACHE_BYTES = 64 * 2**20
FILE_BYTES_MAX = 64 * 2**20
_ENTRY_BYTES = 512  # the cost of an entry besides its JPEG, which also bounds the number of remembered failures
_PROCESSES_MAX = 2
_IDLE_S = 60.0
_RETRY_S = 600.0  # after a decoder has failed, since a busy machine may have been the reason

log = logging.getLogger("dfs.drive")


class _Result(NamedTuple):
    jpeg: bytes
    expires: float = math.inf


class _Cache:
    """The results that were used last, by the hash of the file and the side of the thumbnail."""

    def __init__(self) -> None:
        self._results: OrderedDict[tuple[str, int], _Result] = OrderedDict()
        self._bytes = 0

    def get(self, key: tuple[str, int]) -> _Result | None:
        result = self._results.get(key)
        if result is None or result.expires < asyncio.get_running_loop().time():
            return None
        self._results.move_to_end(key)
        return result

    def put(self, key: tuple[str, int], result: _Result) -> None:
        if key in self._results:
            self._remove(key)
        self._results[key] = result
        self._bytes += len(result.jpeg) + _ENTRY_BYTES
        while self._bytes > CACHE_BYTES:
            self._remove(next(iter(self._results)))

    def _remove(self, key: tuple[str, int]) -> None:
        self._bytes -= len(self._results.pop(key).jpeg) + _ENTRY_BYTES


class Thumbnails:
    """`extensions` are those of the files that can have a thumbnail. There are none unless `enabled`."""

    def __init__(self, *, enabled: bool) -> None:
        self.extensions = ["gif", "jpeg", "jpg", "png", "webp"] if enabled else []
        if enabled and reads_heic():
            self.extensions += ["heic", "heif"]
        self._cache = _Cache()
        self._turns = asyncio.Semaphore(_PROCESSES_MAX)
        self._idle: dict[ThumbnailProcess, asyncio.TimerHandle] = {}

    async def get(
        self,
        entry: KeyEntry,
        side: int,
        read: Callable[[], Awaitable[S3Response]],
        check_wanted: Callable[[], None],
    ) -> bytes:
        """Return the JPEG for a version whose content `read` returns, or b"" if it cannot have one.

        `check_wanted` is called after the wait for a decoder. Its errors and those of `read` are not remembered.
        """
        if not 0 < entry.size <= FILE_BYTES_MAX:
            return b""
        key = (entry.hash, side)
        if result := self._cache.get(key):
            return result.jpeg
        async with self._turns:
            check_wanted()
            result = self._cache.get(key) or await self._make(entry, side, read)
            self._cache.put(key, result)
            return result.jpeg

    def close(self) -> None:
        for process in list(self._idle):
            self._retire(process)

    async def _make(self, entry: KeyEntry, side: int, read: Callable[[], Awaitable[S3Response]]) -> _Result:
        try:
            async with self._process() as process, aclosing((await read()).blocks()) as blocks:
                return _Result(await process.thumbnail(blocks, entry.size, side))
        except DecoderFailed as error:
            log.warning("%r has no thumbnail: %s", entry.key, error)
            return _Result(b"", asyncio.get_running_loop().time() + _RETRY_S)

    @asynccontextmanager
    async def _process(self) -> AsyncIterator[ThumbnailProcess]:
        process = self._take_idle() or await _start_process()
        try:
            yield process
        except BaseException:
            process.stop()  # it may be in the middle of a picture
            raise
        self._idle[process] = asyncio.get_running_loop().call_later(_IDLE_S, self._retire, process)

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


async def _start_process() -> ThumbnailProcess:
    try:
        return await ThumbnailProcess.start()
    except (DecoderFailed, OSError) as error:
        log.error("the process for thumbnails cannot start: %s", error)
        raise DriveError(503, "The drive cannot make thumbnails at the moment.") from None
