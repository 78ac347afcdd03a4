"""What an upload job has stored, so that it can tell its own versions from those of others when it continues.

The cluster's version number at the start reveals later edits, renames and deletions. A purge leaves no trace, so the
job also remembers which of its keys have existed.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterable
from hashlib import blake2b
from typing import TYPE_CHECKING

import msgspec

from dfs_core.client.connections.paged_listing import pages
from dfs_core.client.connections.read_scope import own_folders_only

if TYPE_CHECKING:
    from dfs_core.client import Client, KeyEntry, StoreSettled

NOT_OWN = 0  # in place of the version of a key that has existed, but is not known to be the job's
SETTLED_AT_ONCE = 256  # the log commits this many queries in one batch
_CHECKPOINT_ID = b"dashboard upload"  # the node keeps a checkpoint for each id, so all jobs share one


def _digest(key: str) -> int:
    return int.from_bytes(blake2b(key.encode(), digest_size=8).digest())


class UploadHistory(msgspec.Struct):
    """The start of a job, and the effects of all its attempts."""

    begun_ms: int = 0
    begun_version: int | None = None  # None if no node has named it; the clocks decide then
    versions: dict[str, int] = {}  # by key: the version that the job has stored, or NOT_OWN
    in_flight: dict[str, bytes] = {}  # by key: the id of an upload whose outcome is not known
    existing: dict[str, int] | None = None  # by key: the version that the job replaces; None if that is not known
    listed: bytes = b""  # the sorted digests of the keys that existed at the start; the keys would take ten times more

    def note_listed(self, keys: Iterable[str]) -> None:
        self.listed = array("Q", sorted(map(_digest, keys))).tobytes()

    def has_existed(self, key: str) -> bool:
        """Return whether `key` is known to have existed at the start or since."""
        if key in self.versions:
            return True
        digests, wanted = memoryview(self.listed).cast("Q"), _digest(key)
        at = bisect_left(digests, wanted)
        return at < len(digests) and digests[at] == wanted

    @property
    def own_versions(self) -> dict[str, int]:
        return {key: version for key, version in self.versions.items() if version != NOT_OWN}

    def has_stored(self, key: str) -> bool:
        return self.versions.get(key, NOT_OWN) != NOT_OWN

    def note_replaced(self, versions: dict[str, int]) -> dict[str, int]:
        """Add those of the `versions` by key that are not 0 or the job's own to `existing`, and return them."""
        added = {key: version for key, version in versions.items() if version and not self.has_stored(key)}
        if self.existing is not None:
            self.existing |= added
        return added

    async def begin(self, client: Client) -> None:
        """Note the cluster's newest version number."""
        with own_folders_only():
            await client.page_keys(limit=1)  # makes the node catch up
        self.begun_version = await client.sync_checkpoint(_CHECKPOINT_ID, advance=True)

    async def settle(self, client: Client, settled: Callable[[str, StoreSettled], None]) -> None:
        """Call `settled` with each key in flight and its outcome. A file that is not stored by now never will be."""
        from dfs_core.client.concurrent_work import as_async, run_concurrently  # imported here for a faster start

        async def settle_one(key: str) -> None:
            outcome = await client.settle(self.in_flight[key])
            del self.in_flight[key]
            settled(key, outcome)

        await run_concurrently(as_async([*self.in_flight]), settle_one, SETTLED_AT_ONCE)

    async def note_removals(self, client: Client, prefix: str) -> None:
        """Note the keys below `prefix` that were deleted or renamed after the start."""
        async for page in pages(client, prefix, removed=True):
            for tombstone in filter(self._is_after_start, page.entries):
                self.versions.setdefault(tombstone.key, NOT_OWN)

    def is_changed_by_others(self, key: str, current: KeyEntry | None) -> bool:
        """Return whether somebody else has changed `key` since the start. Call `note_removals` first."""
        if current is None:
            return self.has_existed(key)
        return self._is_after_start(current) and not self.is_own(current)

    def is_own(self, entry: KeyEntry) -> bool:
        return entry.version == self.versions.get(entry.key)

    def _is_after_start(self, entry: KeyEntry) -> bool:
        if self.begun_version is None:
            return entry.stored_ms >= self.begun_ms
        return entry.version > self.begun_version
