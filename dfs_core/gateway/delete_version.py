"""Deleting one version of an object for ever."""

from __future__ import annotations

from dfs_core.client import Client, KeyEntry, NotFound
from dfs_core.gateway.buckets import Bucket


async def forget_version(client: Client, bucket: Bucket, entry: KeyEntry, *, bypass: bool = False) -> None:
    """Delete a version that S3 shows, and those that are hidden behind it.

    Of the versions without an id, S3 shows only the newest. The hidden ones go first, so that none of them becomes
    current when the shown one is gone, whatever interrupts this. Refused: the version is locked.
    """
    numbers = [entry.version]
    if not bucket.has_id(entry.version):
        hidden = [each.version async for each in client.history(entry.key) if not bucket.has_id(each.version)]
        numbers = [*reversed([number for number in hidden if number < entry.version]), entry.version]
        if "object-lock" in bucket.documents:
            lock = await client.find_lock(entry.version)
            if lock.mode or lock.hold:
                numbers.reverse()  # a refusal comes before anything is deleted
    for number in numbers:
        try:
            await client.forget(entry.key, number, bypass=bypass)
        except NotFound:
            continue  # somebody else was faster
