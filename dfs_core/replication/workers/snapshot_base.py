"""Decide whether a catalog snapshot is stored as a delta, and write that delta.

A base is always a whole snapshot, so there are no chains. A delta's snapshot references the chunks and parity chunks of
its base itself. They are therefore kept, repaired and counted on vaults even after the base's own snapshot is dropped.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from blake3 import blake3

from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.commands import ManifestPage
from dfs_core.errors import DfsError
from dfs_core.limits import KIB
from dfs_core.model.ids import Address, split_addresses
from dfs_core.replication.chunks.gc_race_recovery import recount_copies
from dfs_core.replication.files.writer import FileWriter
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.snapshot_content import Root, StoredContent, open_snapshot_root
from dfs_core.replication.snapshot_delta import encode_delta

_log = logging.getLogger(__name__)

WHOLE_BELOW_BYTES = 256 * KIB
# Purged rows stay in a base while it is used, and all its deltas fail with it. A weekly new base limits both, and
# leaves several independent ones in a vault's deletion hold.
BASE_AGE_MS_MAX = 7 * 86_400_000
BASE_PAGES_MAX = 16  # the manifest pages of a base must fit in the command that registers a delta
DELTA_PART_MAX = 16  # a delta may have a sixteenth of the catalog's size, since each later one repeats its changes
DELTA_BYTES_ALLOWED = 64 * KIB  # however small the catalog is


class Delta(NamedTuple):
    """A delta in a local file, and the base that it needs."""

    path: Path
    size: int
    hash: bytes  # of the catalog that it describes
    base: Root
    pages: Sequence[ManifestPage]  # list the chunks and parity chunks of the base
    as_of: int  # the log index as of which their copies were confirmed


def addresses_in(pages: Sequence[ManifestPage]) -> list[Address]:
    """Return the distinct chunks that `pages` list."""
    return list(dict.fromkeys(Address(each) for page in pages for each in split_addresses(page.addresses)))


class DeltaMaker:
    """Writes the delta between a copy of the catalog and the cluster's last whole snapshot."""

    def __init__(self, context: FullContext, writer: FileWriter) -> None:
        self._context, self._catalog, self._writer = context, context.catalog, writer

    async def write(self, copy: Path, target: Path, secrets: ClusterSecrets, epoch: int, needed: int) -> Delta | None:
        """Write the delta of `copy` to `target`, and make sure that its base has `needed` copies.

        Returns None if the snapshot must be stored whole, which includes every failure to read the base.
        """
        try:
            size = (await asyncio.to_thread(copy.stat)).st_size
            found = await self._find_base(size, secrets, epoch)
            if found is None:
                return None
            base, pages = found
            written = await self._encode(copy, target, base, max(DELTA_BYTES_ALLOWED, size // DELTA_PART_MAX))
            if written is None:
                return None
            writer = self._writer
            as_of = await recount_copies(addresses_in(pages), needed, chunks=writer.chunks, window=writer.window)
            return Delta(target, written, await asyncio.to_thread(_hash_of, copy), base, pages, as_of)
        except (DfsError, OSError) as error:
            _log.warning("the catalog snapshot is stored whole, because no delta could be made: %s", error)
            return None

    async def _find_base(
        self, size: int, secrets: ClusterSecrets, epoch: int
    ) -> tuple[Root, list[ManifestPage]] | None:
        """Return the base for a catalog of `size` bytes and its manifest pages, or None if there is no suitable one."""
        catalog, compression = self._catalog, self._writer.compression
        kept = await asyncio.to_thread(catalog.snapshots)
        if not kept or size < WHOLE_BELOW_BYTES or compression is None or not await compression.allows_deltas():
            return None
        last = kept[-1]
        then, now = await asyncio.to_thread(lambda: (catalog.generation(last.log_index), catalog.generation()))
        if last.epoch != epoch or then.number != now.number:
            return None
        sealed = await self._writer.chunks.fetch(Address(last.root))
        root = open_snapshot_root(sealed, secrets=secrets, cluster=self._context.cluster, number=last.number)
        base = root.base or root
        age_ms = self._context.clock.wall() * 1000 - base.taken_ms
        has_shrunk = size < base.size * 3 // 4
        if abs(age_ms) >= BASE_AGE_MS_MAX or has_shrunk or not base.spares or len(base.pages) > BASE_PAGES_MAX:
            return None
        # In both forms, the base's pages and its page of parity chunks come just before the page of the root.
        pages = (await asyncio.to_thread(catalog.pages, last.snapshot_id))[-len(base.pages) - 2 : -1]
        wanted = {ref.address for _, ref in base.chunks()} | {address for address, _, _ in base.spares}
        return (base, pages) if wanted == {each.digest for each in addresses_in(pages)} else None

    async def _encode(self, copy: Path, target: Path, base: Root, size_max: int) -> int | None:
        """Write the delta and return its size. Returns None as soon as it is larger than `size_max`."""
        # A base that has already lost a chunk gets no further dependants.
        content = StoredContent(base, self._writer.chunks.fetch, self._context.cluster, reconstructs=False)
        size = 0
        with await asyncio.to_thread(copy.open, "rb") as file, await asyncio.to_thread(target.open, "wb") as delta:
            async for record in encode_delta(file, content.read):
                size += await asyncio.to_thread(delta.write, record)
                if size > size_max:
                    return None
        return size


def _hash_of(path: Path) -> bytes:
    return blake3().update_mmap(path).digest()
