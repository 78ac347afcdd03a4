"""The BLAKE3 hashes of uploads in parts, computed while the parts arrive.

A version needs the hash of its complete content. Without it, the node reads all parts again when an upload is
completed, and the client waits. Parts arrive several at a time, so those whose turn has not come are kept in memory, up
to HELD_BYTES_MAX for all uploads. There is no hash if an upload needs more memory, if a part was copied, replaced or
left out, or if the gateway was restarted meanwhile; the node then reads the parts.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from blake3 import blake3

HELD_BYTES_MAX = 128 * 1024 * 1024  # the usual clients send at most 10 parts of 8 MiB at once
QUIET_S = 60.0  # an upload without a new block for so long is forgotten


class _Upload:
    """`hashed`: the versions of parts 1, 2, … that `hasher` contains. `waiting`: later parts, by number."""

    def __init__(self) -> None:
        self.hasher = blake3()
        self.hashed: list[int] = []
        self.waiting: dict[int, tuple[int, list[bytes]]] = {}
        self.turn = asyncio.Lock()
        self.held = 0
        self.timer: asyncio.TimerHandle | None = None


class RunningHashes:
    """The hashes of all uploads under way, by their folder."""

    def __init__(self) -> None:
        self._uploads: dict[str, _Upload] = {}
        self.held = 0  # bytes of all parts in memory

    def begin(self, folder: str) -> None:
        """An upload was created."""
        self._uploads[folder] = _Upload()
        self._keep(folder)

    def forget(self, folder: str) -> None:
        """Release the memory of an upload. Does nothing if it is not known."""
        upload = self._uploads.pop(folder, None)
        if upload is not None:
            self.held -= upload.held
            if upload.timer is not None:
                upload.timer.cancel()

    def arriving(self, folder: str) -> ArrivingPart:
        """A part of which the first block is about to arrive."""
        return ArrivingPart(self, folder, self._uploads.get(folder))

    def hash_of(self, folder: str, versions: Sequence[int]) -> str:
        """The hash of the parts with these versions in hexadecimal. Empty: it is not known."""
        upload = self._uploads.get(folder)
        return upload.hasher.hexdigest() if upload is not None and upload.hashed == list(versions) else ""

    def _keep(self, folder: str) -> None:
        upload = self._uploads[folder]
        if upload.timer is not None:
            upload.timer.cancel()
        upload.timer = asyncio.get_running_loop().call_later(QUIET_S, self.forget, folder)

    def hold(self, folder: str, upload: _Upload, size: int) -> bool:
        """Count `size` more bytes in memory. False: the upload is forgotten, or was it now for lack of memory."""
        if self._uploads.get(folder) is not upload:
            return False
        if self.held + size > HELD_BYTES_MAX:
            self.forget(folder)
            return False
        self.held += size
        upload.held += size
        self._keep(folder)
        return True

    def release(self, folder: str, upload: _Upload, size: int) -> None:
        """Count fewer bytes."""
        if self._uploads.get(folder) is upload:
            self.held -= size
            upload.held -= size


class ArrivingPart:
    """The blocks of one part. Use it in `with`: a part that was not `stored` by the end is released."""

    def __init__(self, hashes: RunningHashes, folder: str, upload: _Upload | None) -> None:
        self._hashes, self._folder, self._upload = hashes, folder, upload
        self._blocks: list[bytes] = []
        self._size = 0

    def __enter__(self) -> ArrivingPart:
        return self

    def __exit__(self, *_: object) -> None:
        if self._upload is not None:
            self._hashes.release(self._folder, self._upload, self._size)

    def take(self, block: bytes) -> None:
        """The next block, which must not change."""
        if self._upload is None:
            return
        if self._hashes.hold(self._folder, self._upload, len(block)):
            self._blocks.append(block)
            self._size += len(block)
        else:
            self._upload, self._blocks = None, []

    async def stored(self, number: int, version: int) -> None:
        """The part is complete, and stored as this version. Hashes all parts whose turn has come."""
        upload = self._upload
        if upload is None:
            return
        if number <= len(upload.hashed):  # it replaces one that is in the hash
            self._hashes.forget(self._folder)
            return
        known, _ = upload.waiting.get(number, (0, []))
        if version < known:  # of two simultaneous uploads of this part, the other one counts
            return
        self._drop(upload, number)
        upload.waiting[number] = version, self._blocks
        self._size = 0  # from now on, they belong to the upload
        try:
            async with upload.turn:
                while (following := len(upload.hashed) + 1) in upload.waiting:
                    version, blocks = upload.waiting[following]
                    await asyncio.to_thread(_update, upload.hasher, blocks)
                    upload.hashed.append(version)
                    self._drop(upload, following)
        except asyncio.CancelledError:  # the thread goes on: nobody knows what is in the hash
            self._hashes.forget(self._folder)
            raise

    def _drop(self, upload: _Upload, number: int) -> None:
        _, blocks = upload.waiting.pop(number, (0, []))
        self._hashes.release(self._folder, upload, sum(map(len, blocks)))


def _update(hasher: blake3, blocks: Sequence[bytes]) -> None:
    for block in blocks:
        hasher.update(block)
