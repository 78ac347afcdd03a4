"""Tell a file that the cluster lost in an unnoticed rollback from one that a user has purged, or that has expired.

A node cannot notice that its whole disk was restored from an image, and then assigns version numbers a second time. So
after a sync, the catalog records its last version number as the *checkpoint* of the sync base. A rollback takes
that checkpoint back too. The cluster has therefore had every version of the sync base up to the checkpoint. A later one
is looked up, and counts as lost if the cluster does not have it now. Its file is then new to the sync, and is kept.

Without a checkpoint, all versions are looked up. That can bring back a file whose history is gone, but never loses one.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, islice

from dfs_core.client.api.client import Client
from dfs_core.client.concurrent_work import as_async, run_concurrently
from dfs_core.client.connections.paged_listing import pages
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import DfsError, KeyNotFound
from dfs_core.limits import METADATA_OPS_IN_FLIGHT
from dfs_core.sync.observe.observation import Checkpoint, Observation
from dfs_core.sync.state.sync_base import SyncBase
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry

SINGLE_LOOKUPS_MAX = 100  # for more versions, the folder is listed first

Row = tuple[str, SyncBaseEntry]  # a key with its entry


async def verify_base(client: Client, seen: Observation, sync_base: SyncBase, *, has_steps: bool) -> bool:
    """Set `seen.checkpoint`. Return False if the cluster turns out to have lost versions, so that `seen` is invalid.

    A node that was restored from a backup records them only once it has a leader, which the listing waits for. A dry
    run leaves the sync base as it is, and always returns True.
    """
    if seen.summary.stale:
        return True
    before, may_correct = sync_base.lost, not seen.options.dry_run
    checkpoint = await read_checkpoint(client, sync_base)
    seen.checkpoint = Checkpoint(checkpoint or 0)
    later: Iterator[Row] = iter(()) if checkpoint is None else sync_base.entries_after(checkpoint)
    first = await asyncio.to_thread(list, islice(later, SINGLE_LOOKUPS_MAX + 1))
    if not has_steps and not first:
        return True
    sync_base.lost = (await client.status()).versions_lost
    if may_correct and list(before[:-1]) != sync_base.lost[:-1]:  # the last range moves with each new version
        return False
    is_few = len(first) <= SINGLE_LOOKUPS_MAX
    suspects = dict(first) if is_few else await _not_current(client, seen.root.key, chain(first, later))
    missing = await _missing_versions(client, suspects)
    seen.checkpoint = Checkpoint(checkpoint or 0, checkpoint is not None and not missing)
    if missing and may_correct:
        await asyncio.to_thread(sync_base.forget_versions, missing)
        return False
    return True


async def read_checkpoint(client: Client, sync_base: SyncBase) -> int | None:
    """Return the checkpoint of `sync_base`, or None if the sync base is unusable."""
    if base_id := await asyncio.to_thread(sync_base.base_id):
        return await client.sync_checkpoint(base_id)
    return None


async def advance_checkpoint(client: Client, base_id: bytes, *, defer: bool = False) -> None:
    """Record that the cluster has had all versions of a sync base. If that fails, the next sync looks them up."""
    if base_id:
        with contextlib.suppress(DfsError):
            await client.sync_checkpoint(base_id, advance=True, defer=defer)


async def advance_if_behind(
    client: Client, sync_base: SyncBase, checkpoint: Checkpoint, *, has_news: bool = False, defer: bool = False
) -> None:
    """Advance the `checkpoint` that a pass began with, if it is verified and the sync base has later versions.

    `has_news` says that the pass has seen a change that no entry shows. Other passes must not cause a log entry.
    """
    if checkpoint.is_verified and (has_news or await asyncio.to_thread(sync_base.newest_version) > checkpoint.number):
        await advance_checkpoint(client, await asyncio.to_thread(sync_base.base_id), defer=defer)


async def _not_current(client: Client, prefix: str, rows: Iterable[Row]) -> dict[str, SyncBaseEntry]:
    """Return those `rows` whose versions a listing of `prefix` lacks. They are sorted, and never all in memory."""
    others: dict[str, SyncBaseEntry] = {}
    remaining = iter(rows)
    row = await asyncio.to_thread(next, remaining, None)

    def skip_current(entries: Sequence[KeyEntry]) -> None:
        nonlocal row
        for entry in entries:
            while row is not None and row[0] <= entry.key:
                key, recorded = row
                if key != entry.key or not _is_version(recorded, entry):
                    others[key] = recorded
                row = next(remaining, None)

    async for page in pages(client, f"{prefix}/"):
        await asyncio.to_thread(skip_current, page.entries)
    if row is not None:
        await asyncio.to_thread(others.update, chain([row], remaining))
    return others


async def _missing_versions(client: Client, rows: dict[str, SyncBaseEntry]) -> dict[str, int]:
    """Return, by key, the version numbers of those `rows` that the cluster does not have."""
    missing = {key: row.version for key, row in rows.items()}

    async def look_up(key: str) -> None:
        row = rows[key]
        with contextlib.suppress(KeyNotFound):
            page = await client.page_history(key, row.version + 1, 1, hashes=True)
            if any(_is_version(row, entry) for entry in page.entries):
                del missing[key]

    await run_concurrently(as_async(list(missing)), look_up, METADATA_OPS_IN_FLIGHT)
    return missing


def _is_version(row: SyncBaseEntry, entry: KeyEntry) -> bool:
    """Return whether `entry` is the version that `row` records, and not another one with the same number."""
    if entry.removed or entry.version != row.version:
        return False
    if row.hash and entry.hash:
        return row.hash == entry.hash
    return entry.mtime_ns == row.stored_mtime_ns if row.is_complete else entry.size in (0, row.size)
