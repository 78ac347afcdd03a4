"""Permanently delete one version of an S3 object."""

from __future__ import annotations

from dfs_core.client import Client, KeyEntry, NotFound
from dfs_core.gateway.s3.buckets import Bucket
from dfs_core.gateway.s3.request_object_scope import without_taken_away


async def delete_version(client: Client, bucket: Bucket, entry: KeyEntry, *, bypass: bool = False) -> None:
    """Permanently delete a version that is visible through S3, and any older versions that it hides.

    dfs also keeps the versions that were written while S3 versioning was off, but S3 shows only the newest of them (the
    null version). The older ones are deleted first, so that an interruption cannot make one of them current. Raises
    Refused if the version is locked.
    """
    numbers = [entry.version]
    if not bucket.has_id(entry.version):
        before = entry.version
        while before:
            page = await client.page_history(entry.key, before, in_bucket=bucket.is_renamed, latest_keys=True)
            older = await without_taken_away(page.entries)
            numbers[:0] = [each.version for each in reversed(older) if not bucket.has_id(each.version)]
            before = page.before
        if "object-lock" in bucket.documents:
            lock = await client.find_lock(entry.version)
            if lock.mode or lock.hold:
                numbers.reverse()  # try the locked version first, so that a refusal deletes nothing
    for number in numbers:
        try:
            await client.forget(entry.key, number, bypass=bypass, in_bucket=bucket.is_renamed)
        except NotFound:
            continue  # another request has already deleted it
