"""Carry out the steps that make one local key equal to its source (`key_diff.py`)."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial

from dfs_core.client import Client, DfsError, FileStored, FileVersion, NotFound, VersionChanged, VersionLock
from dfs_core.client.connections.connection import with_reconnect
from dfs_core.gateway.s3.acls import PUBLIC_READ
from dfs_core.gateway.s3.buckets import NULL
from dfs_core.gateway.s3.metadata import imported_attributes, mtime_of
from dfs_core.gateway.s3.null_markers import NullMarkers
from dfs_core.gateway.s3.tags import TAGGING, written_tags
from dfs_core.model.s3.default_retention import NO_RETENTION
from dfs_core.model.s3.object_acl import ACL, ACL_PERMISSION
from dfs_core.s3_import.description import CONTENT_ATTRIBUTES, PRIVATE, LocalVersion, Lock, SourceVersion
from dfs_core.s3_import.key_diff import Append, Fate, KeyDiff, LockChange, Rules
from dfs_core.s3_import.ledger import Ledger, fingerprint
from dfs_core.s3_import.local_bucket import LocalBucket
from dfs_core.s3_import.local_description import read_lock
from dfs_core.s3_import.provenance import KeyRecord, Origin, Records
from dfs_core.s3_import.source import Content, ObjectGone, SourceBucket, SourceUnusable
from dfs_core.s3_import.source_checksum import SourceChecksum, parts_to_measure
from dfs_core.s3_import.source_description import SourceDescriber, lock_of
from dfs_core.s3_import.summary import ImportStats

_SHORT_BYTES = 64 * 1024
_FOLDER_MODE = 0o755


class KeyWriter:
    def __init__(
        self,
        client: Client,
        source: SourceBucket,
        describer: SourceDescriber,
        origin: Origin,
        bucket: LocalBucket,
        records: Records,
        ledger: Ledger,
        rules: Rules,
        stats: ImportStats,
        *,
        permission: str,
    ) -> None:
        """`permission` is the id of the permission for public ACLs. Without one, such objects are stored as private."""
        self._client, self._source, self._describer, self._origin = client, source, describer, origin
        self._bucket, self._records, self._rules, self._stats = bucket, records, rules, stats
        self._ledger, self._permission = ledger, permission

    async def apply(self, diff: KeyDiff) -> None:
        """Carry out the steps of `diff`. Raises VersionChanged if the local key has changed since the comparison."""
        newest = diff.local.newest
        if newest is not None and await self._newest_number(diff.key) != newest.number:
            raise VersionChanged("the key has changed since it was compared")
        has_marker = any(step.version.described.removed for step in diff.steps.appends)
        uses_record = has_marker or diff.steps.locks or diff.steps.adopted
        record = await self._records.read(KeyRecord, diff.key) if uses_record else KeyRecord()
        for each in diff.steps.adopted:
            if each.removed:
                record.markers.add(each.number)
            else:
                record.locks[each.number] = [each.described.lock]
        try:
            await self._change_locks(diff, record)
            if diff.steps.null_marker is not None:
                await NullMarkers(self._client).write(diff.key, diff.steps.null_marker)
            await self._append_all(diff, record)
        finally:
            if uses_record:
                await self._records.write(record, diff.key)
        for each in diff.steps.removals:
            await self._remove(each)
        self._stats.removed += diff.count(Fate.DELETED)

    async def _newest_number(self, key: str) -> int:
        return (await self._client.page_history(key, limit=1)).entries[0].version

    # -- locks and removals

    async def _change_locks(self, diff: KeyDiff, record: KeyRecord) -> None:
        if not diff.steps.locks:
            return
        for change in diff.steps.locks:  # after an interruption, either lock must be known as imported
            record.locks[change.version.number] = [_imported_part(change.version), change.imported]
        await self._records.write(record, diff.key)
        for change in diff.steps.locks:
            await self._change_lock(change)
            record.locks[change.version.number] = [change.imported]
            self._stats.metadata_updated += 1

    async def _change_lock(self, change: LockChange) -> None:
        version, lock = change.version, change.lock
        await self._check_lock(version)
        same_retention = lock[:2] == version.described.lock[:2]
        mode, until = ("-", None) if same_retention else (lock.mode, _until(lock))
        await self._client.lock(version.entry.key, version.number, mode, until, hold=int(lock.hold), bypass=True)

    async def _check_lock(self, version: LocalVersion) -> None:
        if await read_lock(self._client, version.number) not in (version.described.lock, Lock()):
            raise VersionChanged("the lock has changed since it was compared")

    async def _remove(self, version: LocalVersion) -> None:
        """Delete a version. If it has a lock, either the source has lifted it, or a newer copy has taken it over."""
        key, lock = version.entry.key, version.described.lock
        if lock != Lock():
            await self._check_lock(version)
        for number in version.hidden:  # or one of them would become visible
            with suppress(NotFound):  # it has expired
                await self._client.forget(key, number)
        if lock.hold:
            await self._client.lock(key, version.number, hold=0)
        await self._client.forget(key, version.number, bypass=bool(lock.mode))

    # -- appends

    async def _append_all(self, diff: KeyDiff, record: KeyRecord) -> None:
        if not diff.steps.appends:
            return
        described = [step.version.described for step in diff.steps.appends]
        await self._bucket.pause(
            versioning=self._rules.every_version,
            # A noncurrent version is current for a moment. Policies and lifecycle rules may depend on unread tags.
            public=any(not each.removed for each in described[:-1]) or any(each.tags is None for each in described),
            lifecycle=self._rules.every_version or any(each.lock != Lock() or each.tags is None for each in described),
        )
        newest = diff.local.newest
        follows = newest.number if newest else 0
        current = follows if newest and not newest.removed else 0
        for step in diff.steps.appends:
            if step.version.described.removed:
                await self._client.mark_removed(diff.key, current)
                follows, current = await self._newest_number(diff.key), 0
                record.markers.add(follows)
                if step.version.listed.version_id == NULL:
                    await NullMarkers(self._client).write(diff.key, follows)
                self._stats.copied += bool(step.version.listed.key)
            elif step.content is None:  # the client cannot repeat a stream, so the download begins again
                stored = await with_reconnect(partial(self._download, diff.key, step, follows, current))
                follows = current = stored.version
            else:
                follows = current = (await self._rewrite(diff.key, step, follows, current)).version

    def _attributes(self, step: Append, follows: int) -> dict[str, str]:
        wanted = step.version.described
        imported = wanted.lock._replace(hold=wanted.lock.hold and not step.own_lock.hold)
        attributes = {**wanted.metadata, **self._origin.attributes(step.version.listed, follows, imported)}
        if wanted.tags:
            attributes[TAGGING] = written_tags(wanted.tags)
        if wanted.acl == PUBLIC_READ and self._permission:
            attributes |= {ACL: PUBLIC_READ, ACL_PERMISSION: self._permission}
        elif wanted.acl != "":
            attributes[ACL] = PRIVATE
        elif follows:
            attributes[ACL] = ""  # or it would inherit a private ACL
        return attributes

    async def _rewrite(self, key: str, step: Append, follows: int, expects: int) -> FileStored:
        """Add a version whose content is already in the cluster."""
        assert step.content is not None
        entry = step.content.entry
        attributes = {name: text for name, text in entry.attributes.items() if name in CONTENT_ATTRIBUTES}
        attributes |= self._attributes(step, follows)
        lock = await self._lock_for(step)
        stored = await self._client.compose(
            key,
            FileVersion(key, entry.version),
            mode=entry.mode,
            mtime_ns=mtime_of(attributes, step.version.listed.modified_ms * 1_000_000),
            attributes=attributes,
            expects=expects,
            lock=lock,
        )
        self._record_imported(stored, step)
        self._stats.already_imported += 1
        self._stats.metadata_updated += not step.only_moves
        return stored

    async def _download(self, key: str, step: Append, follows: int, expects: int) -> FileStored:
        """Add a version with its content from the source."""
        version, content = await self._open(step.version)
        try:
            # The comparison may be hours old. Another upload of the same content has its own tags and ACL.
            if content.headers.get("last-modified", "") != version.served_date:
                version = await self._describer.describe(version.listed)
                if not _is_readable(version):
                    raise DfsError("it changed at the source during the import")
            fresh = version.described._replace(
                metadata=imported_attributes(content.headers), lock=lock_of(content.headers)
            )
            step = step._replace(version=version._replace(described=fresh))
            attributes, found = self._attributes(step, follows), version.listed
            part_sizes = await self._source.part_sizes(found, parts_to_measure(content.headers))
            blocks = self._verified_blocks(content, SourceChecksum(content.headers, part_sizes), attributes)
            mode = _FOLDER_MODE if found.key.endswith("/") else 0
            mtime_ns = mtime_of(attributes, found.modified_ms * 1_000_000)
            lock = await self._lock_for(step)
            if found.size <= _SHORT_BYTES and lock is None:
                data = b"".join([block async for block in blocks])
                stored = await self._client.store(
                    key, data, mode=mode, mtime_ns=mtime_ns, attributes=attributes, expects=expects
                )
            else:
                stored = await self._client.store_stream(
                    blocks,
                    key,
                    size=found.size,
                    mode=mode,
                    mtime_ns=mtime_ns,
                    attributes=attributes,
                    expects=expects,
                    lock=lock,
                )
        finally:
            content.close()
        self._record_imported(stored, step)
        self._stats.copied += 1
        self._stats.bytes += found.size
        return stored

    async def _open(self, version: SourceVersion) -> tuple[SourceVersion, Content]:
        """Start a download. If the object was overwritten after the comparison, describe and download the new one."""
        try:
            content = await self._source.content(version.listed)
            # For an encrypted folder marker, MinIO's HEAD has another ETag than its listing and its GET.
            if not version.served_etag or content.headers.get("etag") in (version.served_etag, version.listed.etag):
                return version, content
            content.close()
            failure = DfsError("it changed at the source during the import")
        except (ObjectGone, SourceUnusable):
            raise
        except DfsError as error:
            failure = error
        newer = await self._describer.overwritten(version)
        if newer is None or not _is_readable(newer):
            raise failure
        return newer, await self._source.content(newer.listed)

    async def _lock_for(self, step: Append) -> VersionLock | None:
        """Return the lock for a new version, or None if it gets none."""
        lock = step.own_lock.raised_to(step.version.described.lock)
        if not lock.mode and (default := await self._bucket.default_lock()):
            retention = (NO_RETENTION, 0) if self._rules.has_locks else (default.mode, default.until_ms)
            return VersionLock(*retention, lock.hold)
        return VersionLock(*lock) if lock != Lock() else None

    def _record_imported(self, stored: FileStored, step: Append) -> None:
        found = step.version.listed
        self._ledger.add([fingerprint(stored.key, found.etag, found.size, found.modified_ms)])

    async def _verified_blocks(
        self, content: Content, checksum: SourceChecksum, attributes: dict[str, str]
    ) -> AsyncIterator[bytes]:
        """Yield the object's blocks while hashing them, and at the end add its ETag and checksum to `attributes`.

        Raises DfsError if the data does not match the source's checksum.
        """
        md5, tag = hashlib.md5(usedforsecurity=False), content.headers.get("etag", "").strip('"')

        def take(block: bytes) -> None:
            md5.update(block)
            checksum.update(block)

        async for block in content.blocks:
            if len(block) > _SHORT_BYTES:
                await asyncio.to_thread(take, block)
            else:
                take(block)
            yield block
        attributes.update(checksum.attributes())
        if "-" in tag or md5.hexdigest() == tag:  # keep multipart and true MD5 ETags; others may be of encrypted data
            attributes["etag"] = tag
        else:
            self._stats.etag_changed += 1


def _is_readable(version: SourceVersion) -> bool:
    """Return whether the source reveals the content, the tags and the ACL of a version."""
    return not version.obstacle and None not in (version.described.tags, version.described.acl)


def _until(lock: Lock) -> datetime | None:
    return datetime.fromtimestamp(lock.until_ms / 1000, UTC) if lock.mode else None


def _imported_part(version: LocalVersion) -> Lock:
    lock, own = version.described.lock, version.own_lock
    return (Lock() if own.mode else lock)._replace(hold=lock.hold and not own.hold)
