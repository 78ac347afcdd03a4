"""The stored form of a catalog snapshot, and how to read it back.

The catalog is written to a file, which is chunked, encrypted and stored like any other file. A snapshot is needed
precisely when there is no catalog, so its manifest cannot be kept there. Instead one more chunk, the *root*, lists the
other chunks with their secrets, and is encrypted with the snapshot secret (`crypto.recovery`). The root's address and
the recovery sheet are enough to restore the catalog.

    root, before sealing    msgpack map: format 1, taken_at, term, size, chunk_bytes, hash (BLAKE3 of the file),
                            epoch, pages: [addresses, page as in `model.manifest`] each,
                            spares: [address, secret, length] of each parity chunk, group: chunks per parity chunk,
                            taken_ms: the creation time, by the creating node's clock

From feature level 9 on, a root may have format 2. Its chunks then hold a delta (`snapshot_delta.py`), and the further
field `base` has the root of the whole snapshot that the delta needs. `size` and `hash` are always those of the catalog.

The vaults may have only one copy of each chunk, and all deltas share the chunks of their base, so one bad sector
could damage every snapshot. Each group of consecutive chunks therefore has a parity chunk (a *spare* in the root), from
which any one lost chunk of the group can be reconstructed. It is the XOR of the group with all bits inverted, so that
the parity of a single chunk differs from that chunk.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left, bisect_right
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from itertools import accumulate
from typing import Protocol

import msgspec
from blake3 import blake3

from dfs_core.crypto.recovery import open_root
from dfs_core.crypto.seal import open_chunk
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.errors import DfsError, IntegrityError, InvalidInput
from dfs_core.model.ids import Address, ClusterId, split_addresses
from dfs_core.model.manifest import ChunkRef, Page, decode_page
from dfs_core.replication.snapshot_delta import decode_delta

FORMAT_WHOLE, FORMAT_DELTA = 1, 2


def combine(blocks: Iterable[bytes | bytearray | memoryview], length: int) -> bytes:
    """Return the inverted XOR of `blocks`, each padded with zeros to `length` bytes.

    For the chunks of a group, this is their parity chunk. For the parity chunk and all but one of the chunks, it is the
    missing chunk.
    """
    total = int.from_bytes(b"\xff" * length, "little")
    for block in blocks:
        total ^= int.from_bytes(block, "little")
    return total.to_bytes(length, "little")


class Root(msgspec.Struct, frozen=True, omit_defaults=True):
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
    base: Root | None = None  # only in a delta

    def chunks(self) -> list[tuple[Page, ChunkRef]]:
        """Return the snapshot's chunks in order, each with its manifest page. Raises InvalidInput if a page is
        malformed.
        """
        found = []
        for addresses, plain in self.pages:
            page = decode_page(plain, split_addresses(addresses))
            found += [(page, ref) for ref in page.refs]
        return found


_decoder = msgspec.msgpack.Decoder(Root)


# Fetches an encrypted chunk and verifies it against its address. Raises ChunkNotFound or PeerError if it cannot.
Fetch = Callable[[Address], Awaitable[bytes | bytearray]]


class Target(Protocol):
    """A writable binary file that receives a downloaded snapshot."""

    def write(self, data: bytes | memoryview, /) -> int: ...


def open_snapshot_root(sealed: bytes | bytearray, *, secrets: ClusterSecrets, cluster: ClusterId, number: int) -> Root:
    """Decrypt and decode the root chunk of snapshot `number`.

    Raises SealBroken if it cannot be decrypted, and InvalidInput if it is malformed or has a newer format.
    """
    plain = open_root(sealed, secrets=secrets, cluster=cluster, number=number)
    try:
        root = _decoder.decode(plain)
    except (msgspec.DecodeError, RecursionError) as error:
        raise InvalidInput("the root chunk of a catalog snapshot is malformed") from error
    if root.format != (FORMAT_DELTA if root.base else FORMAT_WHOLE):
        raise InvalidInput("this catalog snapshot was made by a newer dfs: upgrade dfs on this machine")
    return root


async def fetch_snapshot(root: Root, fetch: Fetch, target: Target, *, cluster: ClusterId) -> None:
    """Download the snapshot that `root` describes and write it to `target`, verifying each chunk and the whole file.

    A missing chunk is reconstructed from its parity chunk and the rest of its group. Raises ChunkNotFound or PeerError
    if several chunks of one group are unavailable, and SealBroken or IntegrityError if the data is corrupt.
    """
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
    """The decrypted chunks that a root lists: a whole catalog, or a delta."""

    def __init__(self, root: Root, fetch: Fetch, cluster: ClusterId, *, reconstructs: bool = True) -> None:
        """Unless `reconstructs` is set, a missing chunk is an error even if its parity chunk could replace it."""
        self._root, self._fetch, self._cluster = root, fetch, cluster
        self._reconstructs = reconstructs and root.group > 0  # snapshots of earlier releases have no parity chunks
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
    root: Root, chunks: Sequence[tuple[Page, ChunkRef]], position: int, fetch: Fetch, cluster: ClusterId
) -> bytes:
    """Reconstruct the chunk at `position` from its parity chunk and the other chunks of its group."""
    number = position // root.group
    first = number * root.group
    parity = ChunkRef(*root.spares[number])
    others = [each for at, each in enumerate(chunks[first : first + root.group], first) if at != position]
    blocks = [await _fetch_plaintext(parity, root.epoch, fetch, cluster)]
    blocks += [await _fetch_plaintext(ref, page.epoch, fetch, cluster) for page, ref in others]
    return combine(blocks, parity.length)[: chunks[position][1].length]
