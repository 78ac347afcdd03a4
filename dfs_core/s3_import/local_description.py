"""Describe the versions of local keys, and tell those that an import stored from all others."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import suppress

from dfs_core.client import Client, KeyEntry, KeyNotFound
from dfs_core.gateway.s3.acls import PUBLIC_READ
from dfs_core.gateway.s3.key_mapping import FOLDER_PART, IMPORTED, SOURCE_VERSION_ID, object_key
from dfs_core.gateway.s3.metadata import MODIFIED
from dfs_core.gateway.s3.null_markers import NullMarkers
from dfs_core.gateway.s3.tags import TAGGING, tags_of
from dfs_core.model.s3.object_acl import ACL, has_public_acl
from dfs_core.model.s3.s3_versioning import has_id, visible
from dfs_core.s3_import.description import (
    COMPLIANCE,
    CONTENT_ATTRIBUTES,
    PRIVATE,
    Author,
    LocalHistory,
    LocalVersion,
    Lock,
    Version,
)
from dfs_core.s3_import.ledger import fingerprint
from dfs_core.s3_import.local_bucket import LocalBucket, LocalSettings
from dfs_core.s3_import.provenance import FOLLOWS, KeyRecord, Origin, Records, lock_at_import
from dfs_core.s3_import.source import SourceObject


class LocalDescriber:
    def __init__(
        self,
        client: Client,
        folder: str,
        origin: Origin,
        bucket: LocalBucket,
        settings: LocalSettings,
        *,
        public_bucket_acl: bool,
        plain_history: bool,
    ) -> None:
        """Prepare to describe the keys in `folder`, which is in `bucket` or is that bucket.

        With `plain_history`, all versions are described, also those that S3 does not show. See `SourceDescriber` for
        `public_bucket_acl`.
        """
        self._client, self._folder, self._origin, self._bucket = client, folder, origin, bucket
        self._spans, self._records = settings.spans, Records(client, folder)
        self._public_bucket_acl, self._plain_history = public_bucket_acl, plain_history

    async def keys(self) -> AsyncIterator[list[str]]:
        """Yield the folder's keys, one page at a time. Removed keys are included if they can have visible versions."""
        for removed in (False, True) if self._spans or self._plain_history else (False,):
            after = ""
            while True:
                page = await self._client.page_keys(f"{self._folder}/", after, removed=removed, folders=True)
                yield [entry.key for entry in page.entries if entry.key != f"{self._folder}/{FOLDER_PART}"]
                if not (after := page.after):
                    break

    def source_key(self, key: str) -> str:
        """Return the key that the local key `key` has at the source."""
        return object_key(key.split("/", self._folder.count("/"))[-1])

    async def describe(self, key: str, listed: Sequence[SourceObject] = ()) -> LocalHistory:
        """Describe the history of `key`. `listed` are its versions at the source."""
        # The cluster may return a key in another Unicode normal form. S3 treats that as a different object.
        entries = [entry for entry in reversed(await read_history(self._client, key)) if entry.key == key]
        if not entries:
            return LocalHistory()
        numbers: Collection[int] = {entry.version for entry in entries}
        if not self._plain_history:
            numbers = visible(self._spans, [(entry.version, entry.removed) for entry in reversed(entries)])
        wanted = [entry for entry in entries if entry.version in numbers or entry is entries[-1]]
        locks = {each.version: await read_lock(self._client, each.version) for each in wanted if not each.removed}
        has_record = len(locks) < len(wanted) or any(lock != Lock() for lock in locks.values())
        record = await self._records.read(KeyRecord, key) if has_record else KeyRecord()
        authors = self._authors(entries, listed, record)
        found = []
        for entry in wanted:
            version = LocalVersion(Version(removed=True), entry, authors[entry.version])
            if not entry.removed:
                version = await self._with_details(version, locks[entry.version], record)
            found.append(self._with_hidden(version, entries, authors))
        shown = tuple(each for each in found if each.number in numbers)
        null_marker = await NullMarkers(self._client).read(key) if any(each.removed for each in shown) else 0
        imported = (each for each in entries if not each.removed and authors[each.version] is not Author.LOCAL)
        return LocalHistory(shown, found[-1], null_marker, frozenset(map(self._fingerprint, imported)))

    def _fingerprint(self, entry: KeyEntry) -> bytes:
        return fingerprint(entry.key, self._imported_etag(entry) or "", entry.size, _modified_ms(entry))

    def _authors(
        self, entries: Sequence[KeyEntry], listed: Sequence[SourceObject], record: KeyRecord
    ) -> dict[int, Author]:
        """Return who stored each of a key's versions, by version number."""
        there = {(found.etag, str(found.modified_ms)) for found in listed}
        authors: dict[int, Author] = {}
        previous = 0
        for entry in entries:
            attributes, etag = entry.attributes, self._imported_etag(entry)
            follows = attributes.get(FOLLOWS, "")
            if entry.removed:
                authors[entry.version] = Author.THIS_SOURCE if entry.version in record.markers else Author.LOCAL
            elif etag is None or (follows.isdecimal() and int(follows) < previous):
                authors[entry.version] = Author.LOCAL
            elif not follows and any(each.attributes == attributes for each in entries if each.version < entry.version):
                authors[entry.version] = Author.LOCAL  # a restored version that an older release had imported
            else:
                still_there = (etag, attributes.get(MODIFIED)) in there
                authors[entry.version] = self._origin.author_of(attributes, still_there=still_there)
            previous = entry.version
        return authors

    def _imported_etag(self, entry: KeyEntry) -> str | None:
        """Return the ETag that a version had at the source, or None if it was not imported to its present key.

        A moved or copied file keeps its attributes, so the key in them is compared too.
        """
        etag, _, key = entry.attributes.get(IMPORTED, "").partition(" ")
        return etag if key and key == self.source_key(entry.key) else None

    async def _with_details(self, version: LocalVersion, lock: Lock, record: KeyRecord) -> LocalVersion:
        entry, attributes = version.entry, version.entry.attributes
        is_public = has_public_acl(attributes) and await self._bucket.has_public_acl(entry)
        is_private = self._public_bucket_acl and attributes.get(ACL) == PRIVATE
        etag = self._imported_etag(entry)
        described = Version(
            id=attributes.get(SOURCE_VERSION_ID, ""),
            size=entry.size if etag is not None else -1,
            etag=etag or "",
            modified_ms=_modified_ms(entry),
            metadata={name: text for name, text in attributes.items() if _is_metadata(name)},
            tags=tags_of(attributes),
            acl=PUBLIC_READ if is_public else PRIVATE if is_private else "",
            lock=lock,
            hash=entry.hash,
        )
        imported = record.locks.get(entry.version, [lock_at_import(attributes)])
        is_ours = version.author is not Author.LOCAL
        return version._replace(
            described=described,
            own_lock=_own_part(lock, imported if is_ours else []),
            revoked=has_public_acl(attributes) and not is_public,
        )

    def _with_hidden(
        self, version: LocalVersion, entries: Sequence[KeyEntry], authors: dict[int, Author]
    ) -> LocalVersion:
        if self._plain_history or has_id(self._spans, version.number):
            return version
        hidden = [each for each in entries if each.version < version.number and not has_id(self._spans, each.version)]
        return version._replace(
            is_null=True,
            hidden=tuple(each.version for each in hidden),
            hides_own=any(not each.removed and authors[each.version] is not Author.THIS_SOURCE for each in hidden),
        )


async def read_history(client: Client, key: str) -> list[KeyEntry]:
    """Return all versions and removals of `key` with their attributes, newest first, or [] if it has none."""
    entries, before = list[KeyEntry](), 0
    with suppress(KeyNotFound):
        while True:
            page = await client.page_history(key, before, hashes=True)
            entries += page.entries
            if not (before := page.before):
                break
    return entries


async def read_lock(client: Client, number: int) -> Lock:
    """Return the lock of the local version `number`."""
    found = await client.find_lock(number)
    return (
        Lock(found.mode, found.until_ms, found.hold) if found.until_ms > time.time() * 1000 else Lock(hold=found.hold)
    )


def _modified_ms(entry: KeyEntry) -> int:
    """Return the modification time that an imported version had at the source."""
    modified = entry.attributes.get(MODIFIED, "")
    return int(modified) if modified.isdecimal() else entry.mtime_ns // 1_000_000  # release 0.7.0


def _own_part(lock: Lock, imported: Sequence[Lock]) -> Lock:
    """Return the part of `lock` that an import must not weaken, given the locks that imports have set."""
    hold = lock.hold and not any(each.hold for each in imported)
    is_own = lock.mode == COMPLIANCE or all(each[:2] != lock[:2] for each in imported)
    return lock._replace(hold=hold) if is_own else Lock(hold=hold)


def _is_metadata(name: str) -> bool:
    return not name.startswith("dfs-") and name != TAGGING and name not in CONTENT_ATTRIBUTES
