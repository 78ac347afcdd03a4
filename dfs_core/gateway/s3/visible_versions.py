"""Read the versions of one object that are visible through S3, without reading the rest of its history.

These are the versions that have a version id, and the newest of the others (the null version).
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from dfs_core.client import Client, KeyEntry, KeyNotFound, VersionPage
from dfs_core.gateway.s3.buckets import Bucket
from dfs_core.gateway.s3.key_mapping import dfs_key
from dfs_core.gateway.s3.request_object_scope import without_taken_away
from dfs_core.model.s3.s3_versioning import run_start, visible

_PAGE_MAX = 1024  # a page of a listing, and the row that shows that it is truncated


class VisibleVersions:
    def __init__(self, client: Client, bucket: Bucket, key: str) -> None:
        self._client, self._bucket, self._stored_key = client, bucket, dfs_key(bucket.name, key)

    async def read(self, count: int = 0, before: int = 0) -> list[KeyEntry]:
        """Return the newest `count` versions with numbers below `before`, newest first. 0 sets no limit."""
        found: list[KeyEntry] = []
        null: list[KeyEntry] = []  # the newest row without an id, once such a row was met
        is_from_newest = not before
        limit = min(count or _PAGE_MAX, _PAGE_MAX)
        with suppress(KeyNotFound):
            while not count or len(found) < count:
                page = await self._page(before, limit)
                without_id = [entry for entry in page.entries if not self._bucket.has_id(entry.version)]
                if without_id and not null:
                    null = without_id[:1] if is_from_newest else await self._newest_without_id()
                found += await self._shown(page.entries, null)
                before = page.before
                if before and not self._bucket.has_id(before):  # the older rows of this run are hidden
                    before = run_start(self._bucket.spans, before)
                if not before:
                    break
                limit = min(2 * limit, _PAGE_MAX)
        return found[: count or None]

    async def _shown(self, entries: Sequence[KeyEntry], null: Sequence[KeyEntry]) -> list[KeyEntry]:
        numbers = visible(self._bucket.spans, [(entry.version, entry.removed) for entry in (*null, *entries)])
        return await without_taken_away([entry for entry in entries if entry.version in numbers])

    async def _newest_without_id(self) -> list[KeyEntry]:
        entries = (await self._page(0, 1)).entries
        while entries and self._bucket.has_id(entries[0].version):
            entries = (await self._page(run_start(self._bucket.spans, entries[0].version), 1)).entries
        return entries

    async def _page(self, before: int, limit: int) -> VersionPage:
        return await self._client.page_history(
            self._stored_key, before, limit, hashes=True, in_bucket=self._bucket.is_renamed, latest_keys=True
        )
