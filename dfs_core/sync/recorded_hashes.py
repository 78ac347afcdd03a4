"""Give a repeated `store -r` the hashes of the stored versions in the way that a sync gets them.

A listing with hashes costs a node three times as much as one without, because it must decrypt the metadata of each
file. The sync base of the previous upload has most of these hashes, so only the others are fetched.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path

import msgspec

from dfs_core.client.api.client import Client
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.tree import Root
from dfs_core.sync.change_detection import KnownFile
from dfs_core.sync.content_comparison import with_hashes
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.record.sync_checkpoint import read_checkpoint
from dfs_core.sync.state.sync_base import SyncBase, SyncBaseCursor, has_sync_base


class RecordedHashes:
    """Adds hashes to the listing of one directory's keys."""

    def __init__(self, client: Client, prefix: str, rows: SyncBaseCursor, checkpoint: int) -> None:
        self._client, self._prefix = client, prefix
        self._rows, self._checkpoint = rows, checkpoint

    async def added_to(self, pairs: Sequence[Pair], cached: Mapping[str, KnownFile]) -> list[Pair]:
        """Return `pairs` with the hashes of their stored versions. The calls must follow the order of the keys.

        `cached` has their records from the stat cache.
        """
        pairs = await asyncio.to_thread(lambda: [self._with_recorded(pair, cached) for pair in pairs])
        lacking = [entry for key, _, entry in pairs if entry is not None and not entry.hash and not is_folder_key(key)]
        fetched = {entry.key: entry for entry in await with_hashes(self._client, self._prefix, lacking)}
        return [pair._replace(entry=fetched[pair.key]) if pair.key in fetched else pair for pair in pairs]

    def _with_recorded(self, pair: Pair, cached: Mapping[str, KnownFile]) -> Pair:
        key, found, entry = pair
        if entry is None or entry.hash:  # a key in another spelling has its hash, and is out of order
            return pair
        row = self._rows.at(key)
        if row is None or row.version != entry.version or row.is_version_reused(entry):
            return pair
        # After a rollback, a number beyond the checkpoint may be that of another version (see `sync_checkpoint`). That
        # matters only if the file is compared with the hash.
        if row.version > self._checkpoint and not (key in cached and cached[key].version == row.version):
            return pair
        return Pair(key, found, msgspec.structs.replace(entry, hash=row.hash))


@contextlib.asynccontextmanager
async def recorded_hashes(client: Client, root: Root) -> AsyncIterator[RecordedHashes | None]:
    """Yield the hashes that earlier transfers of the directory `root` have recorded, or None if there are none."""
    place = (await client.status()).cluster, Path(root.path), root.key
    if not await asyncio.to_thread(has_sync_base, *place):
        yield None
        return
    sync_base = await asyncio.to_thread(SyncBase, *place, for_transfer=True)
    try:
        if await asyncio.to_thread(sync_base.has_files_below, root.key):
            checkpoint = await read_checkpoint(client, sync_base) or 0
            yield RecordedHashes(client, f"{root.key}/", await asyncio.to_thread(sync_base.below, root.key), checkpoint)
        else:
            yield None
    finally:
        await asyncio.to_thread(sync_base.close)
