"""Carry a bucket's settings and versions over a rename or an undelete, and delete versions from before a rename.

`replication/files/stored_buckets.py` explains former names and stand-ins. Invariant: after a rename, a key that has
versions under a former name also has a row under the present one, so that listings find it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from stat import S_IFDIR

from dfs_core.catalog.query import VERSION_MAX
from dfs_core.encoding.commands import AnyCommand, EndVersion, MarkRemoved
from dfs_core.errors import Refused, VersionChanged
from dfs_core.limits import ENTRY_COMMANDS_MAX
from dfs_core.model.content.manifest import attributes_of
from dfs_core.model.history.file_version import Version
from dfs_core.model.ids import FOLDER_PART, VersionId
from dfs_core.model.s3.s3_versioning import visible
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.files.stored_buckets import KeyHistory, StoredBuckets
from dfs_core.replication.files.version_operations import FileCopier, KeyRemover
from dfs_core.replication.files.writer import BytesSource, FileWriter, WriteRequest
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.files.bucket_settings import BucketSettings


class BucketRenames:
    def __init__(
        self,
        context: FullContext,
        *,
        reader: FileReader,
        writer: FileWriter,
        copier: FileCopier,
        settings: BucketSettings,
    ) -> None:
        self._context, self._catalog, self._remover = context, context.catalog, KeyRemover(context, writer)
        self._reader, self._writer, self._copier = reader, writer, copier
        self._settings, self._deleting = settings, asyncio.Lock()

    async def begin(self, source: str, target: str, author: bytes) -> None:
        """Give `target` the settings of `source`, if moving that folder there renames a bucket."""
        if settings := await asyncio.to_thread(self._settings.for_new_name, source, target):
            await self._create(target, settings, await asyncio.to_thread(self._last_entry, source), author)

    async def before_restore(self, key: str, number: int, author: bytes) -> None:
        """Bring a removed bucket back with its settings, if version `number` of `key` is the first file to return."""
        await catch_up_or_fail(self._context.consensus)
        if settings := await asyncio.to_thread(self._settings.returning_with, key, number):
            bucket = key.partition("/")[0]
            with suppress(VersionChanged):  # the restore of another file was faster
                await self._create(bucket, settings, await asyncio.to_thread(self._last_entry, bucket), author)

    def _last_entry(self, bucket: str) -> Version | None:
        return next((row for row in self._catalog.history(f"{bucket}/{FOLDER_PART}", 2) if not row.removed), None)

    async def _create(self, bucket: str, settings: Mapping[str, str], like: Version | None, author: bytes) -> None:
        """Store the entry of `bucket`, with the time and mode of `like`. Raises VersionChanged if it exists."""
        attributes = attributes_of(settings)
        mtime_ns, mode = (like.mtime_ns, like.mode) if like else (0, S_IFDIR | 0o755)
        key = f"{bucket}/{FOLDER_PART}"
        request = WriteRequest(
            key, self._new_id(), 0, mtime_ns, mode, expects=0, attributes=lambda: attributes, author=author
        )
        await self._writer.store(request, BytesSource(b""), lambda *_: None)

    async def is_rename(self, source: str, target: str) -> bool:
        """Return whether `target` is the bucket that was last called `source`."""
        if "/" in source + target:
            return False
        return (await asyncio.to_thread(StoredBuckets(self._reader).settings, target)).was_renamed_from(source)

    async def end(self, source: str, target: str, author: bytes, *, give_up: bool) -> None:
        """Remove the bucket `source` if all its files have moved, and bring the deleted keys of a renamed one along."""
        entry, is_rename = f"{source}/{FOLDER_PART}", await self.is_rename(source, target)
        left = await asyncio.to_thread(self._catalog.names, f"{source}/", "", 2)
        if "/" in source or set(left) - {entry} or (give_up and not is_rename):
            return
        if is_rename:
            removed = await self._remover.keys_below(source, purge=True)
            await self._mark_removed(await asyncio.to_thread(self._without_rows, removed, target), author)
        if left and (await asyncio.to_thread(StoredBuckets(self._reader).settings, source)).entry:
            await self._remover.remove(await self._settings.removable([entry]), author=author)

    def _without_rows(self, old_keys: Sequence[str], bucket: str) -> list[str]:
        """Return the keys in `bucket` that correspond to `old_keys`, and have S3 versions only under former names."""
        buckets, found = StoredBuckets(self._reader), []
        settings = buckets.settings(bucket)
        for old in old_keys if settings.former_names else ():
            history = buckets.history(key := f"{bucket}/{old.partition('/')[2]}")
            if history.has_own_rows:
                continue
            if visible(settings.spans, [(row.number, row.removed) for row in history.rows(VERSION_MAX)]):
                found.append(key)
        return found

    async def _mark_removed(self, keys: Sequence[str], author: bytes) -> None:
        by = self._writer.stored_by(author)
        for start in range(0, len(keys), ENTRY_COMMANDS_MAX):
            wall_ms, some = int(self._context.clock.wall() * 1000), keys[start : start + ENTRY_COMMANDS_MAX]
            commands: list[AnyCommand] = [MarkRemoved(self._writer.command_id(), key, wall_ms, 0, by) for key in some]
            await self._context.consensus.propose_all(commands)  # refused for a key that has been stored meanwhile

    async def delete_version(self, key: str, number: int, *, bypass: bool) -> None:
        """Permanently delete a version with its stand-ins. The newest remaining version becomes current.

        Raises Refused if the version is locked or does not exist.
        """
        async with self._deleting:  # or one request could copy the version that another one deletes
            await catch_up_or_fail(self._context.consensus)
            rows = await asyncio.to_thread((await self._history(key)).with_stand_ins, number)
            for row in rows:
                await self._writer.propose(EndVersion(self._writer.command_id(), row.key, row.number, bypass))
            await self._add_stand_in(key)
        if not rows:
            raise Refused("missing", f"'{key}' has no version {number}")

    async def _add_stand_in(self, key: str) -> None:
        history = await self._history(key)
        newest = history.newest
        if history.has_own_rows or newest is None:
            return
        if newest.removed:
            await self._mark_removed([key], newest.stored_by)
            return
        opened = await self._reader.find(newest.key, newest.number, stale=False)
        try:
            await self._copier.copy(opened, key, self._new_id(), move=False, expects=0, author=newest.stored_by)
        except VersionChanged:
            return  # the key has been stored meanwhile

    async def _history(self, key: str) -> KeyHistory:
        return await asyncio.to_thread(StoredBuckets(self._reader).history, key)

    def _new_id(self) -> VersionId:
        return VersionId(self._context.token(VersionId.size))
