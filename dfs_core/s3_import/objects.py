"""Import the current objects of a bucket, with their metadata, tags and locks.

Each imported version carries a marker attribute with the ETag and key that the object had at the source. From the
markers, a later run can tell what it has already copied, what has changed at the source since, and what has been
changed locally. Local changes are not overwritten unless `replace` is set.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections import Counter
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Mapping
from dataclasses import dataclass, field

from dfs_core.client import Client, DfsError, FileStored, FileVersion, KeyEntry, KeyNotFound, VersionChanged
from dfs_core.gateway import checksums
from dfs_core.gateway.buckets import Bucket
from dfs_core.gateway.errors import S3Error
from dfs_core.gateway.key_mapping import IMPORTED, SOURCE_VERSION_ID, dfs_key
from dfs_core.gateway.metadata import ARCHIVES, MODIFIED, imported_attributes, mtime_of
from dfs_core.gateway.object_lock import ObjectLocks, RequestedLock, imported_lock, requested_lock
from dfs_core.gateway.tags import TAGGING, tags_of
from dfs_core.s3_import.source import Content, ObjectGone, SourceBucket, SourceObject

CONCURRENCY = 16
_SHORT_BYTES = 64 * 1024
_FOLDER_MODE = 0o755
_FROM = "dfs-imported-from"  # the attribute that names the source bucket
_CONTENT_ATTRIBUTES = {"etag", "x-amz-checksum-type", *checksums.HEADERS}  # attributes derived from the content

Report = Callable[[str], None]


@dataclass
class ImportStats:
    """The statistics of one import or verification run."""

    copied: int = 0
    bytes: int = 0
    already_imported: int = 0  # already imported; in a verification, equal to the source
    metadata_updated: int = 0  # already imported, but their tags, metadata or locks were updated
    kept_local: int = 0  # skipped because they were changed locally
    different: int = 0  # differ from the source (verification only)
    failed: int = 0
    removed: int = 0
    deleted_at_source: int = 0  # deleted at the source, but still present locally
    tags_denied: int = 0  # the source denied access to their tags
    etag_changed: int = 0  # their ETag at the source is not the MD5 of the content
    refused: Counter[str] = field(default_factory=Counter)  # objects that cannot be imported, counted by reason
    examples: dict[str, str] = field(default_factory=dict)

    def refuse(self, key: str, why: str) -> None:
        self.refused[why] += 1
        self.examples.setdefault(why, key)


class ObjectImporter:
    def __init__(
        self,
        client: Client,
        locks: ObjectLocks,
        source: SourceBucket,
        folder: str,
        report: Report,
        progress: Callable[[ImportStats], None],
        *,
        replace: bool = False,
        delete: bool = False,
    ) -> None:
        """Prepare to import the objects of `source` into `folder`.

        With `replace`, local changes are overwritten. With `delete`, imported objects that no longer exist at the
        source are removed.
        """
        self._client, self._locks, self._source, self._folder = client, locks, source, folder
        self._report, self._progress, self._replace, self._delete = report, progress, replace, delete
        self.locked = False  # whether the source bucket has object lock
        self.bucket: Bucket | None = None  # the local bucket, if `folder` is one
        self._slots = asyncio.Semaphore(CONCURRENCY)
        self._seen: set[int] = set()  # hashes of the keys listed at the source
        self.stats = ImportStats()

    # -- listing the source

    async def survey(self) -> None:
        """List the source, and count the objects that cannot be imported in `stats.refused`."""
        async for page in self._source.objects():
            for found in page:
                if why := self.refusal_reason(found):
                    self.stats.refuse(found.key, why)

    def refusal_reason(self, found: SourceObject) -> str:
        """Return the reason why an object cannot be imported, or "" if it can."""
        if found.storage_class in ARCHIVES:
            return "archived at the source; restore them first"
        try:
            self.key_of(found.key)
        except S3Error:
            return "the name is not a valid key in dfs"
        return ""

    def key_of(self, key: str) -> str:
        """Return the local key for a source object's key. Raises S3Error if that name cannot be stored."""
        return dfs_key(self._folder, key)

    async def copy(self) -> None:
        """Copy all objects that have not been imported yet or have changed at the source."""
        async for page in self._source.objects():
            self._seen.update(hash(found.key) for found in page)
            # Skip the empty key: it would overwrite the folder entry that holds the bucket's settings.
            await self.run_concurrently(
                self._import_or_report(found) for found in page if found.key and not self.refusal_reason(found)
            )

    async def run_concurrently(self, tasks: Iterable[Coroutine[None, None, None]]) -> None:
        async def one(task: Coroutine[None, None, None]) -> None:
            async with self._slots:
                await task
            self._progress(self.stats)

        await asyncio.gather(*map(one, tasks))

    async def _import_or_report(self, found: SourceObject) -> None:
        try:
            await self._import_object(found)
        except VersionChanged:
            self._skip_local_change(found, "changed")
        except ObjectGone:
            self._seen.discard(hash(found.key))
        except (DfsError, S3Error, OSError) as error:
            self.fail(found, error)

    def fail(self, found: SourceObject, error: BaseException) -> None:
        self.stats.failed += 1
        self._report(f"{found.key}: {(str(error).splitlines() or [type(error).__name__])[0][:300]}")

    def _skip_local_change(self, found: SourceObject, what: str) -> None:
        self.stats.kept_local += 1
        self._report(f"{found.key}: was {what} in the cluster, so it is skipped")

    async def _import_object(self, found: SourceObject) -> None:
        local = await self.newest(self.key_of(found.key))
        if local is not None and is_same(local, found) and not _may_have_changed(local, found):
            self.stats.already_imported += 1
            await self.update_tags_and_lock(local, found)
            return
        if local is not None and not self._replace and not is_import(local, found.key):
            self._skip_local_change(found, "deleted" if local.removed else "changed")
            return
        current = local.version if local is not None and not local.removed else 0
        if local is not None and is_import(local, found.key) and _has_content_of(local, found):
            await self._reimport_metadata(local, found)
            self.stats.already_imported += 1
        else:
            await self.store(found, current)

    async def newest(self, key: str) -> KeyEntry | None:
        """Return the newest version or tombstone of `key` in the cluster, or None if it has none.

        The cluster's lookup may return a key in another Unicode normal form. S3 treats that as a different object, so
        such a result is ignored.
        """
        try:
            (found,) = (await self._client.page_history(key, limit=1, hashes=True)).entries
        except KeyNotFound:
            return None
        return found if found.key == key else None

    # -- copying one object

    async def store(self, found: SourceObject, expects: int) -> FileStored:
        """Copy one object with its metadata, tags and lock.

        Raises VersionChanged if the current local version is not `expects`.
        """
        content = await self._source.content(found)
        try:
            tags = await self._tags(found, content.headers)
            attributes = {
                **self._marker_attributes(found),
                **imported_attributes(content.headers),
                **({TAGGING: tags} if tags else {}),
            }
            blocks = self._verified_blocks(content, attributes)
            key, mode = self.key_of(found.key), _FOLDER_MODE if found.key.endswith("/") else 0
            mtime_ns = mtime_of(attributes, found.modified_ms * 1_000_000)
            size = int(content.headers.get("content-length", found.size))
            if size <= _SHORT_BYTES:
                data = b"".join([block async for block in blocks])
                stored = await self._client.store(
                    key, data, mode=mode, mtime_ns=mtime_ns, attributes=attributes, expects=expects
                )
            else:
                stored = await self._client.store_stream(
                    blocks,
                    key,
                    size=size,
                    mode=mode,
                    mtime_ns=mtime_ns,
                    attributes=attributes,
                    expects=expects,
                )
        finally:
            content.close()
        await self._locks.apply(stored, self._lock(content.headers))
        self.stats.copied += 1
        self.stats.bytes += size
        return stored

    def _marker_attributes(self, found: SourceObject) -> dict[str, str]:
        version = {SOURCE_VERSION_ID: found.version_id} if found.version_id else {}
        return {IMPORTED: _marker(found), _FROM: self._source.url, MODIFIED: str(found.modified_ms), **version}

    def _lock(self, headers: Mapping[str, str]) -> RequestedLock:
        """Return the object lock to set on a newly imported version.

        This is the source object's lock if the source bucket has object lock, and otherwise the local bucket's default.
        """
        if self.locked or self.bucket is None:
            return imported_lock(headers)
        return requested_lock({}, self.bucket)

    async def _tags(self, found: SourceObject, headers: Mapping[str, str]) -> str | None:
        text = await self._source.tags(found, headers)
        self.stats.tags_denied += text is None
        return text

    async def _verified_blocks(self, content: Content, attributes: dict[str, str]) -> AsyncIterator[bytes]:
        """Yield the object's blocks while hashing them, and at the end add its ETag and checksum to `attributes`.

        Raises DfsError if the data does not match the source's checksum.
        """
        headers = content.headers
        md5, tag = hashlib.md5(usedforsecurity=False), headers.get("etag", "").strip('"')
        header = next((name for name in checksums.HEADERS if name in headers), "")
        multipart = "-" in headers.get(header, "")
        hasher = checksums.hasher(checksums.HEADERS[header]) if header and not multipart else None

        def take(block: bytes) -> None:
            md5.update(block)
            if hasher:
                hasher.update(block)

        async for block in content.blocks:
            if len(block) > _SHORT_BYTES:
                await asyncio.to_thread(take, block)
            else:
                take(block)
            yield block
        if hasher and checksums.encoded(hasher.digest()) != headers[header]:
            raise DfsError("the downloaded data does not match the source's checksum")
        if header:
            attributes[header] = headers[header]
            attributes["x-amz-checksum-type"] = "COMPOSITE" if multipart else "FULL_OBJECT"
        if "-" in tag or md5.hexdigest() == tag:  # keep multipart and true MD5 ETags; others may be of encrypted data
            attributes["etag"] = tag
        else:
            self.stats.etag_changed += 1

    # -- updating the metadata of imported objects

    async def update_tags_and_lock(self, local: KeyEntry, found: SourceObject) -> None:
        """Copy the current tags and lock of a source object to the version that was imported earlier.

        This is needed because at the source they can change without a new ETag or mtime.
        """
        if MODIFIED not in local.attributes:  # imported by release 0.7.0, which copied less metadata
            await self._reimport_metadata(local, found)
            return
        headers = await self._headers(found)
        tags = await self._tags(found, headers)
        changed = tags is not None and tags_of({TAGGING: tags}) != tags_of(local.attributes)
        lock = imported_lock(headers)
        if changed:
            attributes = {name: text for name, text in {**local.attributes, TAGGING: tags or ""}.items() if text}
            await self._replace_metadata(local, attributes, lock)
        elif self.locked and await self._update_lock(local, lock):
            self.stats.metadata_updated += 1

    async def _headers(self, found: SourceObject) -> Mapping[str, str]:
        response = await self._source.head(found)
        if response.status != 200:
            raise (ObjectGone if response.status == 404 else DfsError)(response.error_message)
        return response.headers

    async def _reimport_metadata(self, local: KeyEntry, found: SourceObject) -> None:
        """Import all metadata of an object again, without copying its unchanged content."""
        headers = await self._headers(found)
        tags = await self._tags(found, headers)
        if tags is None:
            tags = local.attributes.get(TAGGING, "")
        kept = {name: text for name, text in local.attributes.items() if name in _CONTENT_ATTRIBUTES}
        attributes = {
            **kept,
            **self._marker_attributes(found),
            **imported_attributes(headers),
            **({TAGGING: tags} if tags else {}),
        }
        await self._replace_metadata(local, attributes, self._lock(headers))

    async def _replace_metadata(self, local: KeyEntry, attributes: Mapping[str, str], lock: RequestedLock) -> None:
        stored = await self._client.compose(
            local.key,
            FileVersion(local.key, local.version),
            mode=local.mode,
            mtime_ns=mtime_of(attributes, int(attributes.get(MODIFIED, local.mtime_ns // 1_000_000)) * 1_000_000),
            attributes=attributes,
            expects=local.version,
        )
        await self._locks.apply(stored, lock)
        self.stats.metadata_updated += 1

    async def _update_lock(self, local: KeyEntry, lock: RequestedLock) -> bool:
        """Set the local version's lock to `lock`, and return whether that changed it.

        A lock in compliance mode is never shortened or removed.
        """
        found = await self._client.find_lock(local.version)
        until_ms = int(lock.until.timestamp() * 1000) if lock.until else 0
        mode = "" if lock.mode == "-" else lock.mode
        if (found.mode, found.until_ms, found.hold) == (mode, until_ms, lock.hold == 1):
            return False
        if found.mode == "compliance" and (mode != found.mode or until_ms < found.until_ms):
            return False
        await self._client.lock(local.key, local.version, mode, lock.until, hold=int(lock.hold == 1), bypass=True)
        return True

    # -- objects deleted at the source

    async def find_deleted(self) -> None:
        """Find imported objects that no longer exist at the source. Remove them if `delete` is set; else count them."""
        after = ""
        while True:
            page = await self._client.page_keys(f"{self._folder}/", after, folders=True, hashes=True)
            candidates = [
                entry
                for entry in page.entries
                if is_import(entry, key := _source_key(entry)) and hash(key) not in self._seen
            ]
            await self.run_concurrently(
                self._handle_deleted(entry) for entry in candidates if self._is_original_import(entry)
            )
            after = page.after
            if not after:
                return

    def _is_original_import(self, entry: KeyEntry) -> bool:
        """Return whether the entry was imported from this bucket directly to its present key.

        The attributes that mark an import do not prove that alone, since a copy made within the cluster inherits them.
        """
        try:
            return entry.attributes.get(_FROM) == self._source.url and self.key_of(_source_key(entry)) == entry.key
        except S3Error:
            return False

    async def _handle_deleted(self, entry: KeyEntry) -> None:
        found = SourceObject(_source_key(entry), 0, "", 0)
        try:
            if await self._source.exists(found.key):  # created since the listing, or the listing missed it
                return
            if not self._delete:
                self.stats.deleted_at_source += 1
                return
            newest = await self.newest(entry.key)
            if newest is not None and newest.version == entry.version:
                await self._client.remove(entry.key)
                self.stats.removed += 1
        except (DfsError, OSError) as error:
            self.fail(found, error)


def _marker(found: SourceObject) -> str:
    return f"{found.etag} {found.key}"


def _source_key(local: KeyEntry) -> str:
    return local.attributes.get(IMPORTED, "").partition(" ")[2]


def is_import(local: KeyEntry, key: str) -> bool:
    """Return whether this local version was imported from the source object `key`.

    A moved or copied file keeps the attribute that marks it as imported, so the source key in it is compared too.
    """
    return not local.removed and IMPORTED in local.attributes and _source_key(local) == key


def is_same(local: KeyEntry, found: SourceObject) -> bool:
    """Return whether this local version was imported from `found`, and the source object has not changed since."""
    if local.removed or local.size != found.size or local.attributes.get(IMPORTED) != _marker(found):
        return False
    known_ms = int(local.attributes.get(MODIFIED, local.mtime_ns // 1_000_000))  # release 0.7.0 kept it in the mtime
    return abs(known_ms - found.modified_ms) <= 1


def _may_have_changed(local: KeyEntry, found: SourceObject) -> bool:
    """Return whether the source object could have changed since its import and still have the same mtime.

    Some services report mtimes in whole seconds. A change can then go unnoticed if the object was imported right after
    it was written.
    """
    return not found.modified_ms % 1000 and local.stored_ms - found.modified_ms < 2000


def _has_content_of(local: KeyEntry, found: SourceObject) -> bool:
    tag = local.attributes.get(IMPORTED, "").partition(" ")[0]
    return found.has_md5_etag and local.size == found.size and tag == found.etag
