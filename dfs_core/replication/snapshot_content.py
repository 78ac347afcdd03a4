"""The stored form of a catalog snapshot, and how to read it back.

The catalog is written to a file, which is chunked, encrypted and stored like any other file. A snapshot is needed
precisely when there is no catalog, so its manifest cannot be kept there. Instead one more chunk, the *root*, lists the
other chunks with their secrets, and is encrypted with the snapshot secret (`crypto.recovery`). The root's address and
the recovery sheet are enough to restore the catalog.

    root, before sealing    msgpack map: format 1, taken_at, term, size, chunk_bytes, hash (BLAKE3 of the file),
                            epoch, pages: [addresses, page as in `model.content.manifest`] each,
                            spares: [address, secret, length] of each parity chunk, group: chunks per parity chunk,
                            taken_ms: the creation time, by the creating node's clock, files: their current number

From feature level 10 on, a root may have format 3. Its chunks then hold a segment of the log (`snapshot_segments.py`).
The further field `base` has the root of a whole snapshot, and `segments` has those of the segments in between. `hash`
is then the digest of the catalog's rows, and `size` an estimate of its size. In format 2, which release 0.10.0 wrote,
the chunks hold a delta against `base` (`snapshot_delta.py`). The fields `effects` and `reverted` of a segment are only
for other programs (`catalog/command_effects.py`). Releases before 0.16.0 ignore them, and omit them when they write.

The vaults may have only one copy of each chunk, and many snapshots share the chunks of a base, so one bad sector
could damage every snapshot. Each group of consecutive chunks therefore has a parity chunk (a *spare* in the root), from
which any one lost chunk of the group can be reconstructed. It is the XOR of the group with all bits inverted, so that
the parity of a single chunk differs from that chunk.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left, bisect_right
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from itertools import accumulate
from pathlib import Path
from typing import BinaryIO

import msgspec
from blake3 import blake3

from dfs_core.autolock.encrypted_file import open_private
from dfs_core.catalog.apply import Applier
from dfs_core.catalog.command_effects import RecordedVersion
from dfs_core.catalog.untrusted_snapshot import adopt_snapshot, check_untrusted, delete_catalog
from dfs_core.crypto.recovery import open_root
from dfs_core.crypto.seal import open_chunk
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.db.portable import portable_path
from dfs_core.errors import CatalogHalted, DfsError, IntegrityError, InvalidInput
from dfs_core.model.content.manifest import ChunkRef, Page, decode_page
from dfs_core.model.ids import Address, ClusterId, split_addresses
from dfs_core.replication.snapshot_delta import decode_delta
from dfs_core.replication.snapshot_segments import decode_entries
from dfs_core.store.blocking_io import opened_in_thread
from dfs_core.util.shield import finish_future

FORMAT_WHOLE, FORMAT_DELTA, FORMAT_SEGMENT = 1, 2, 3


def combine(blocks: Iterable[bytes | bytearray | memoryview], length: int) -> bytes:
    """Return the inverted XOR of `blocks`, each padded with zeros to `length` bytes.

    For the chunks of a group, this is their parity chunk. For the parity chunk and all but one of the chunks, it is the
    missing chunk.
    """
    total = int.from_bytes(b"\xff" * length, "little")
    for block in blocks:
        total ^= int.from_bytes(block, "little")
    return total.to_bytes(length, "little")


class RootChunk(msgspec.Struct, frozen=True, omit_defaults=True):
    """The decrypted root chunk of a catalog snapshot, which lists all the other chunks and their secrets.

    Each item of `pages` holds the concatenated addresses of one manifest page, and that page without its addresses.
    """

    format: int
    taken_at: int  # log index
    term: int
    size: int
    chunk_bytes: int
    hash: bytes
    epoch: int
    pages: list[tuple[bytes, bytes]]
    spares: list[tuple[bytes, bytes, int]] = []  # the address, secret and length of each parity chunk
    group: int = 0  # the number of consecutive chunks that share a parity chunk
    taken_ms: int = 0  # the creation time, by the creating node's clock
    base: RootChunk | None = None  # unless the snapshot is whole
    segments: list[RootChunk] = []  # between the base and its own segment, oldest first
    effects: bytes = b""  # of the commands in its own segment
    reverted: list[RecordedVersion] = []
    files: int = 0  # the number of current files; releases before 0.18.0 do not state it

    def chunks(self) -> list[tuple[Page, ChunkRef]]:
        """Return the snapshot's chunks in order, each with its manifest page. Raises InvalidInput if a page is
        malformed.
        """
        found = []
        for addresses, plain in self.pages:
            page = decode_page(plain, split_addresses(addresses))
            found += [(page, ref) for ref in page.refs]
        return found

    def stored_bytes(self) -> int:
        """Return the size of the content of its own chunks."""
        return sum(ref.length for _, ref in self.chunks())


_decoder = msgspec.msgpack.Decoder(RootChunk)


# Fetches an encrypted chunk and verifies it against its address. Raises ChunkNotFound or PeerError if it cannot.
Fetch = Callable[[Address], Awaitable[bytes | bytearray]]


def open_snapshot_root(
    sealed: bytes | bytearray, *, secrets: ClusterSecrets, cluster: ClusterId, number: int
) -> RootChunk:
    """Decrypt and decode the root chunk of snapshot `number`.

    Raises SealBroken if it cannot be decrypted, and InvalidInput if it is malformed or has a newer format.
    """
    plain = open_root(sealed, secrets=secrets, cluster=cluster, number=number)
    try:
        root = _decoder.decode(plain)
    except (msgspec.DecodeError, RecursionError) as error:
        raise InvalidInput("the root chunk of a catalog snapshot is malformed") from error
    if root.format not in ((FORMAT_DELTA, FORMAT_SEGMENT) if root.base else (FORMAT_WHOLE,)):
        raise InvalidInput("this catalog snapshot was made by a newer dfs: upgrade dfs on this machine")
    return root


async def unpack_snapshot(root: RootChunk, fetch: Fetch, path: Path, *, cluster: ClusterId) -> None:
    """Download the snapshot that `root` describes into the catalog file `path`, verifying each chunk and the result.

    A missing chunk is reconstructed from its parity chunk and the rest of its group. Raises ChunkNotFound or PeerError
    if several chunks of one group are unavailable, and SealBroken or IntegrityError if the data is corrupt.
    """
    base = root.base if root.format == FORMAT_SEGMENT else None
    await unpack_file(base or root, fetch, path, cluster=cluster)
    if base:
        await asyncio.to_thread(check_untrusted, path)  # writing to it would run any trigger that an attacker has added
        await apply_segments([*root.segments, root], fetch, path, cluster=cluster, result=root)


async def unpack_file(root: RootChunk, fetch: Fetch, path: Path, *, cluster: ClusterId) -> None:
    """Download a snapshot that is whole or a delta into the catalog file `path`. Raises like `unpack_snapshot`."""
    await asyncio.to_thread(delete_catalog, path)
    try:
        async with opened_in_thread(open_private, portable_path(path), "wb") as file:
            await _fetch_file(root, fetch, file, cluster)
        await asyncio.to_thread(adopt_snapshot, path)
    finally:
        await asyncio.to_thread(portable_path(path).unlink, missing_ok=True)


async def apply_segments(
    segments: Sequence[RootChunk], fetch: Fetch, path: Path, *, cluster: ClusterId, result: RootChunk | None = None
) -> None:
    """Download `segments`, and apply them to the catalog `path`, which must have passed `check_untrusted`.

    The catalog must then be that of the snapshot `result`, if one is given. Raises like `unpack_snapshot`.
    """
    applier = await asyncio.to_thread(Applier, path)
    try:
        for segment in segments:
            async for entries in decode_entries(StoredContent(segment, fetch, cluster).read, applier.applied_index):
                await finish_future(asyncio.to_thread(applier.apply, entries))
    except CatalogHalted as error:
        raise IntegrityError(f"the catalog snapshot is invalid, or was made by a newer dfs: {error}") from error
    finally:
        await asyncio.to_thread(applier.close)
    if result and (applier.applied_index, applier.digest) != (result.taken_at, result.hash):
        raise IntegrityError("the catalog snapshot assembled from its segments does not match its digest")


async def _fetch_file(root: RootChunk, fetch: Fetch, target: BinaryIO, cluster: ClusterId) -> None:
    content = StoredContent(root, fetch, cluster)
    parts = decode_delta(content.read, StoredContent(root.base, fetch, cluster).read) if root.base else content.stream()
    whole, size = blake3(), 0
    async for part in parts:
        size += len(part)
        if size > root.size:
            raise IntegrityError("the catalog snapshot is invalid: it is larger than its declared size")
        whole.update(part)
        await asyncio.to_thread(target.write, part)
    if whole.digest() != root.hash:
        raise IntegrityError("the catalog snapshot assembled from its chunks does not match its hash")


class StoredContent:
    """The decrypted chunks that a root lists: a whole catalog, a segment or a delta."""

    def __init__(self, root: RootChunk, fetch: Fetch, cluster: ClusterId) -> None:
        self._root, self._fetch, self._cluster = root, fetch, cluster
        self._reconstructs = root.group > 0  # snapshots of earlier releases have no parity chunks
        self._chunks = root.chunks()
        self._offsets = [0, *accumulate(ref.length for _, ref in self._chunks)]
        self._recent: dict[int, bytes | memoryview] = {}  # the chunks of the last range, which the next one overlaps

    async def stream(self) -> AsyncIterator[bytes | memoryview]:
        """Yield all chunks in order."""
        for position in range(len(self._chunks)):
            yield await self._chunk(position)

    async def read(self, start: int, length: int) -> bytes:
        """Return a range of the content. It is short if the content ends earlier."""
        end = min(start + length, self._offsets[-1])
        if end <= start:
            return b""
        positions = range(bisect_right(self._offsets, start) - 1, bisect_left(self._offsets, end))
        self._recent = {at: self._recent.get(at) or await self._chunk(at) for at in positions}
        offsets = self._offsets
        return b"".join(chunk[max(0, start - offsets[at]) : end - offsets[at]] for at, chunk in self._recent.items())

    async def _chunk(self, position: int) -> bytes | memoryview:
        page, ref = self._chunks[position]
        try:
            return await _fetch_plaintext(ref, page.epoch, self._fetch, self._cluster)
        except DfsError:
            if not self._reconstructs:
                raise
            return await _reconstruct(self._root, self._chunks, position, self._fetch, self._cluster)


async def _fetch_plaintext(ref: ChunkRef, epoch: int, fetch: Fetch, cluster: ClusterId) -> bytes | memoryview:
    sealed = await fetch(Address(ref.address))
    return await asyncio.to_thread(
        open_chunk, sealed, secret=ref.secret, epoch=epoch, cluster_id=cluster, length=ref.length
    )


async def _reconstruct(
    root: RootChunk, chunks: Sequence[tuple[Page, ChunkRef]], position: int, fetch: Fetch, cluster: ClusterId
) -> bytes:
    """Reconstruct the chunk at `position` from its parity chunk and the other chunks of its group."""
    number = position // root.group
    first = number * root.group
    parity = ChunkRef(*root.spares[number])
    others = [each for at, each in enumerate(chunks[first : first + root.group], first) if at != position]
    blocks = [await _fetch_plaintext(parity, root.epoch, fetch, cluster)]
    blocks += [await _fetch_plaintext(ref, page.epoch, fetch, cluster) for page, ref in others]
    return combine(blocks, parity.length)[: chunks[position][1].length]
