"""Import all versions of each object in order, including delete markers.

S3 cannot insert a version between others. The local versions are therefore matched against the source's from the oldest
onwards, and the missing ones are appended.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress

from dfs_core.client import DfsError, KeyEntry, KeyNotFound, Refused, VersionChanged
from dfs_core.gateway.errors import S3Error
from dfs_core.gateway.key_mapping import SOURCE_VERSION_ID, object_key
from dfs_core.gateway.object_lock import RequestedLock
from dfs_core.s3_import.objects import ObjectImporter, is_import, is_same
from dfs_core.s3_import.source import SourceObject


class VersionImporter(ObjectImporter):
    """An importer that copies every version and delete marker of a versioned bucket, not just the current objects."""

    async def survey(self) -> None:
        async for versions in self._source.versions():
            for found in versions:
                if not found.removed and (why := self.refusal_reason(found)):
                    self.stats.refuse(found.key, why)

    async def copy(self) -> None:
        batch: list[list[SourceObject]] = []
        async for versions in self._source.versions():
            self._seen.add(hash(versions[0].key))
            batch.append([found for found in versions if found.removed or not self.refusal_reason(found)])
            if len(batch) == 1000:
                await self._copy_batch(batch)
                batch = []
        await self._copy_batch(batch)

    async def _copy_batch(self, keys: Sequence[list[SourceObject]]) -> None:
        await self.run_concurrently(self._import_key(versions) for versions in keys if versions and versions[0].key)

    async def _import_key(self, versions: list[SourceObject]) -> None:
        try:
            await self._import_versions(versions)
        except VersionChanged:
            self._skip_local_change(versions[-1], "changed")
        except (DfsError, S3Error, OSError) as error:  # stop here, or later versions would be stored out of order
            self.fail(versions[-1], error)

    async def _import_versions(self, source_versions: Sequence[SourceObject]) -> None:
        key = self.key_of(source_versions[0].key)
        local = await self.local_versions(key)
        matched, known, surplus = _match_versions(local, source_versions)
        self.stats.already_imported += known
        rest = source_versions[known:]
        unmatched = local[matched:]
        if rest and any(not is_import(entry, source_versions[0].key) for entry in unmatched):
            if not self._replace:
                self._skip_local_change(source_versions[-1], "changed")
                return
        elif not rest and local and not local[-1].removed and is_same(local[-1], source_versions[-1]):
            await self.update_tags_and_lock(local[-1], source_versions[-1])
        current = local[-1].version if local and not local[-1].removed else 0
        for found in rest:
            if found.removed:
                await self._client.mark_removed(key, current)
                current = 0
                self.stats.copied += 1
            else:
                current = (await self.store(found, current)).version
        await self._handle_deleted_versions(key, [*surplus, *unmatched] if rest else surplus)

    async def _replace_metadata(self, local: KeyEntry, attributes: Mapping[str, str], lock: RequestedLock) -> None:
        """Store a version with the new metadata, and delete the version that it replaces.

        In S3, changing tags or locks creates no new version, so the history must not grow here either.
        """
        await super()._replace_metadata(local, attributes, lock)
        with suppress(Refused):  # the old version is locked
            await self._client.forget(local.key, local.version)

    async def find_deleted(self) -> None:
        for removed in (False, True):
            after = ""
            while True:
                page = await self._client.page_keys(f"{self._folder}/", after, removed=removed, folders=True)
                keys = {entry.key: object_key(entry.key.removeprefix(self._folder)) for entry in page.entries}
                await self.run_concurrently(
                    self._handle_deleted_key(key, source_key)
                    for key, source_key in keys.items()
                    if source_key and hash(source_key) not in self._seen
                )
                after = page.after
                if not after:
                    break

    async def _handle_deleted_key(self, key: str, source_key: str) -> None:
        try:
            if not await self._source.exists(source_key):  # otherwise it was created after the listing
                await self._handle_deleted_versions(key, await self.local_versions(key))
        except (DfsError, OSError) as error:
            self.fail(SourceObject(source_key, 0, "", 0), error)

    async def local_versions(self, key: str) -> list[KeyEntry]:
        """Return all local versions and removals of `key`, oldest first."""
        found: list[KeyEntry] = []
        before = 0
        while True:
            try:
                page = await self._client.page_history(key, before, hashes=True)
            except KeyNotFound:
                break
            found += page.entries
            before = page.before
            if not before:
                break
        return [entry for entry in reversed(found) if entry.key == key]

    async def _handle_deleted_versions(self, key: str, entries: Sequence[KeyEntry]) -> None:
        """Delete the imported versions that no longer exist at the source if `delete` is set; otherwise count them."""
        for entry in entries:
            if entry.removed or not self._is_original_import(entry):
                continue
            if not self._delete:
                self.stats.deleted_at_source += 1
                continue
            await self._client.forget(key, entry.version)
            self.stats.removed += 1


def _match_versions(
    local: Sequence[KeyEntry], source_versions: Sequence[SourceObject]
) -> tuple[int, int, list[KeyEntry]]:
    """Find out how many of a key's source versions are already imported, by matching both lists oldest first.

    Matching stops at the first source version that is missing in `local`. Returns the number of local entries consumed,
    the number of source versions matched, and the local entries that no longer exist at the source.
    """
    at, surplus = 0, list[KeyEntry]()
    for number, found in enumerate(source_versions):
        match = next((i for i in range(at, len(local)) if _is_version(local[i], found)), None)
        if match is None:
            return at, number, surplus
        surplus += local[at:match]
        at = match + 1
        while at < len(local) and local[at].attributes.get(SOURCE_VERSION_ID) == found.version_id:
            at += 1  # the same version with updated tags; its predecessor is locked and could not be deleted
    return at, len(source_versions), [*surplus, *local[at:]]


def _is_version(local: KeyEntry, found: SourceObject) -> bool:
    if found.removed:
        return local.removed
    return is_same(local, found) and local.attributes.get(SOURCE_VERSION_ID, found.version_id) == found.version_id
