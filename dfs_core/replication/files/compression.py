"""Decide how the chunks of an upload are stored: plain, compressed, or with the help of the previous version."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Protocol

from dfs_core.errors import DfsError
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.replication.chunks.transfer_limits import Budget
from dfs_core.replication.files.chunk_encoding import COMPRESSED, PLAIN, Encoding, Sealer
from dfs_core.replication.files.previous_version import (
    CANDIDATES_WINDOW_BYTES,
    REUSE_BYTES_MIN,
    CopyCounter,
    PreviousVersion,
    ReuseContext,
)
from dfs_core.replication.files.reader import FileReader
from dfs_core.store.blocking_io import finish_in_thread


class FileEncoder(Protocol):
    """Chooses the encodings of one file's chunks. `PreviousVersion` describes the calls."""

    async def encoding_of(self, offset: int, content: memoryview) -> Encoding: ...
    def release(self) -> None: ...


class _SealingWriter(Sealer, Protocol):
    chunks: ChunkManager


class Compression:
    """Applies the setting `compress` to the uploads of one node."""

    def __init__(self, is_enabled: Callable[[], bool], reader: FileReader) -> None:
        self.is_enabled, self._reader = is_enabled, reader
        self._memory = Budget(CANDIDATES_WINDOW_BYTES)

    def default_encoding(self) -> Encoding:
        """Return the encoding for contents that have no previous version."""
        return COMPRESSED if self.is_enabled() else PLAIN

    async def encoder(
        self, writer: _SealingWriter, key: str, size: int, epoch: int, needed: int, copies: int
    ) -> FileEncoder:
        """Return the encoder for one upload. The arguments are as for `encoders`."""
        return (await self.encoders(writer, [(key, size)], epoch, needed, copies)).get(0) or _FirstVersion(self)

    async def encoders(
        self, writer: _SealingWriter, files: Sequence[tuple[str, int]], epoch: int, needed: int, copies: int
    ) -> dict[int, FileEncoder]:
        """Return, by position, an encoder for each of `files` that replaces a version which may be of use.

        `files` are the keys and sizes (-1 if unknown) of uploads that are encrypted with `epoch`, and that have the
        write quorum `needed` and the target number of copies `copies`.
        """
        large = [at for at, (_, size) in enumerate(files) if size < 0 or size >= REUSE_BYTES_MIN]
        if not large or not self.is_enabled():
            return {}
        versions = await self._reader.current_versions([files[at][0] for at in large])
        usable = {at: version for at, version in zip(large, versions, strict=True) if version and version.page_count}
        if not usable:
            return {}
        context = ReuseContext(self._reader, self._memory, writer, epoch, CopyCounter(writer.chunks, needed, copies))
        found: dict[int, FileEncoder] = {}
        for at, version in usable.items():
            with suppress(DfsError):  # a damaged version must not prevent its own replacement
                found[at] = PreviousVersion(context, await self._reader.open(version), files[at][1])
        return found

    async def is_in_current_version(
        self, sealer: Sealer, key: str, offset: int, content: memoryview, epoch: int
    ) -> bool:
        """Return whether an upload to `key` can reuse an unchanged chunk for the `content` at `offset`."""
        if not self.is_enabled() or not content:
            return False
        with suppress(DfsError):
            opened = await self._reader.find(key, 0, stale=False)
            for piece in opened.head.pieces(offset, offset + 1) if opened.version.page_count else ():
                ref = (await self._reader.page(opened, piece.page + 1))[0].refs[piece.place]
                fingerprint = await finish_in_thread(sealer.fingerprint, content, epoch)
                return (ref.fingerprint, ref.length) == (fingerprint, len(content))
        return False


class _FirstVersion:
    """The encoder of a file that has no previous version."""

    def __init__(self, compression: Compression) -> None:
        self._compression = compression

    async def encoding_of(self, offset: int, content: memoryview) -> Encoding:
        return self._compression.default_encoding()

    def release(self) -> None:
        """Do nothing, since no chunk was pinned."""
