"""Compute the BLAKE3 hash of each multipart upload while its parts arrive.

A version needs the hash of its whole content. If the gateway cannot supply it, the node reads all parts again at
completion while the client waits. Parts arrive concurrently but must be hashed in order, so later parts are buffered in
memory, up to BUFFERED_BYTES_MAX for all uploads together. The gateway has no hash if an upload exceeds that limit, if a
part was copied, replaced or omitted, or if the gateway restarted during the upload.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from blake3 import blake3

BUFFERED_BYTES_MAX = 128 * 1024 * 1024  # common clients have at most 10 parts of 8 MiB in flight
IDLE_TIMEOUT_S = 60.0  # stop tracking an upload that receives no data for this long


class _Upload:
    """The hash state of one multipart upload.

    `hashed` lists the versions of parts 1, 2, … that `hasher` has consumed. `waiting` maps the number of each buffered
    part to its version and blocks.
    """

    def __init__(self) -> None:
        self.hasher = blake3()
        self.hashed: list[int] = []
        self.waiting: dict[int, tuple[int, list[bytes]]] = {}
        self.lock = asyncio.Lock()
        self.buffered = 0
        self.timer: asyncio.TimerHandle | None = None


class RunningHashes:
    """The running hashes of all multipart uploads in progress, keyed by each upload's hidden folder."""

    def __init__(self) -> None:
        self._uploads: dict[str, _Upload] = {}
        self.buffered = 0  # bytes buffered for all uploads

    def begin(self, folder: str) -> None:
        """Start tracking a newly created upload."""
        self._uploads[folder] = _Upload()
        self._restart_timer(folder)

    def forget(self, folder: str) -> None:
        """Stop tracking an upload and release its memory. Does nothing if it is not tracked."""
        upload = self._uploads.pop(folder, None)
        if upload is not None:
            self.buffered -= upload.buffered
            if upload.timer is not None:
                upload.timer.cancel()

    def arriving(self, folder: str) -> ArrivingPart:
        """Return a buffer for the blocks of a part that is about to be uploaded."""
        return ArrivingPart(self, folder, self._uploads.get(folder))

    def hash_of(self, folder: str, versions: Sequence[int]) -> str:
        """Return the hex hash of an upload's whole content, given the `versions` of its parts in order.

        Returns "" if the parts that were hashed are not exactly these.
        """
        upload = self._uploads.get(folder)
        return upload.hasher.hexdigest() if upload is not None and upload.hashed == list(versions) else ""

    def _restart_timer(self, folder: str) -> None:
        upload = self._uploads[folder]
        if upload.timer is not None:
            upload.timer.cancel()
        upload.timer = asyncio.get_running_loop().call_later(IDLE_TIMEOUT_S, self.forget, folder)

    def reserve(self, folder: str, upload: _Upload, size: int) -> bool:
        """Reserve `size` more bytes of buffer for `upload`, and return whether that succeeded.

        Returns False if the upload is no longer tracked. An upload that would exceed the memory limit is dropped.
        """
        if self._uploads.get(folder) is not upload:
            return False
        if self.buffered + size > BUFFERED_BYTES_MAX:
            self.forget(folder)
            return False
        self.buffered += size
        upload.buffered += size
        self._restart_timer(folder)
        return True

    def release(self, folder: str, upload: _Upload, size: int) -> None:
        """Return `size` bytes of buffer that `reserve` granted to `upload`."""
        if self._uploads.get(folder) is upload:
            self.buffered -= size
            upload.buffered -= size


class ArrivingPart:
    """Buffers the blocks of one part of a multipart upload until they can be hashed.

    Use it as a context manager: on exit, the buffer is released unless `stored` has passed it on to the upload.
    """

    def __init__(self, hashes: RunningHashes, folder: str, upload: _Upload | None) -> None:
        self._hashes, self._folder, self._upload = hashes, folder, upload
        self._blocks: list[bytes] = []
        self._size = 0

    def __enter__(self) -> ArrivingPart:
        return self

    def __exit__(self, *_: object) -> None:
        if self._upload is not None:
            self._hashes.release(self._folder, self._upload, self._size)

    def add_block(self, block: bytes) -> None:
        """Buffer the next block of the part. The block is not copied, so it must not change afterwards."""
        if self._upload is None:
            return
        if self._hashes.reserve(self._folder, self._upload, len(block)):
            self._blocks.append(block)
            self._size += len(block)
        else:
            self._upload, self._blocks = None, []

    async def stored(self, number: int, version: int) -> None:
        """Record that this part was stored as `version`, and hash all buffered parts that are next in order."""
        upload = self._upload
        if upload is None:
            return
        if number <= len(upload.hashed):  # it replaces a part that is already hashed
            self._hashes.forget(self._folder)
            return
        known, _ = upload.waiting.get(number, (0, []))
        if version < known:  # the part was uploaded twice concurrently, and the newer version wins
            return
        self._drop(upload, number)
        upload.waiting[number] = version, self._blocks
        self._size = 0  # the upload now owns the buffered bytes
        try:
            async with upload.lock:
                while (following := len(upload.hashed) + 1) in upload.waiting:
                    version, blocks = upload.waiting[following]
                    await asyncio.to_thread(_update, upload.hasher, blocks)
                    upload.hashed.append(version)
                    self._drop(upload, following)
        except asyncio.CancelledError:  # the thread keeps running, so the state of the hash is unknown
            self._hashes.forget(self._folder)
            raise

    def _drop(self, upload: _Upload, number: int) -> None:
        _, blocks = upload.waiting.pop(number, (0, []))
        self._hashes.release(self._folder, upload, sum(map(len, blocks)))


def _update(hasher: blake3, blocks: Sequence[bytes]) -> None:
    for block in blocks:
        hasher.update(block)
