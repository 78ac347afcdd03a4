"""`dfs-core import --verify`: compare a source bucket with its imported copy, and report each difference."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from blake3 import blake3

from dfs_core.client import KeyEntry
from dfs_core.gateway import checksums
from dfs_core.gateway.key_mapping import FOLDER_PART, object_key
from dfs_core.gateway.metadata import MODIFIED, imported_attributes
from dfs_core.gateway.object_lock import imported_lock
from dfs_core.gateway.tags import TAGGING, tags_of
from dfs_core.model.s3_versioning import visible
from dfs_core.s3_import.objects import ObjectImporter
from dfs_core.s3_import.source import SourceObject
from dfs_core.s3_import.versions import VersionImporter

_NOT_COMPARED = {
    "etag",
    "x-amz-checksum-type",
    TAGGING,
    *checksums.HEADERS,
}  # derived from the content, or compared separately


class ImportVerifier(VersionImporter):
    """An importer that walks the source like an import, but only reports differences and changes nothing."""

    every_version = False

    async def copy(self) -> None:
        """Compare all objects at the source with their local copies. This override copies nothing."""
        await (super().copy() if self.every_version else ObjectImporter.copy(self))

    async def _import_object(self, found: SourceObject) -> None:
        local = await self.newest(self.key_of(found.key))
        if local is None or local.removed:
            await self._headers(found)  # raises ObjectGone if the source does not have it either
        await self._compare_all([local] if local else [], [found])

    async def _import_versions(self, source_versions: Sequence[SourceObject]) -> None:
        local = await self.local_versions(self.key_of(source_versions[0].key))
        spans = self.bucket.spans if self.bucket else ()
        shown: Collection[int] = visible(spans, [(entry.version, entry.removed) for entry in reversed(local)])
        await self._compare_all([entry for entry in local if entry.version in shown], source_versions)

    async def _compare_all(self, local: Sequence[KeyEntry], source_versions: Sequence[SourceObject]) -> None:
        key = source_versions[0].key
        if [entry.removed for entry in local] != [found.removed for found in source_versions]:
            what = (
                "is missing in the cluster"
                if not local or local[-1].removed > source_versions[-1].removed
                else "has different versions"
            )
            self._report_difference(key, what)
            return
        different = [what for pair in zip(local, source_versions, strict=True) for what in await self._compare(*pair)]
        if different:
            self._report_difference(key, f"differs from the source in {', '.join(dict.fromkeys(different))}")
        else:
            self.stats.already_imported += 1

    def _report_difference(self, key: str, what: str) -> None:
        self.stats.different += 1
        self._report(f"{key}: {what}")

    async def _compare(self, local: KeyEntry, found: SourceObject) -> list[str]:
        """Return the aspects (content, metadata, tags, mtime, lock) in which a version differs from its source."""
        if found.removed:
            return []
        headers = await self._headers(found)
        tags = await self._tags(found, headers)
        named = {name: text for name, text in local.attributes.items() if not name.startswith("dfs-")}
        lock = imported_lock(headers)
        until_ms = int(lock.until.timestamp() * 1000) if lock.until else 0
        locked = await self._client.find_lock(local.version) if self.locked else None
        wrong = {
            "content": not await self._has_content(local, found, headers.get("etag", "").strip('"')),
            "metadata": imported_attributes(headers) != {name: named[name] for name in named.keys() - _NOT_COMPARED},
            "tags": tags is not None and tags_of({TAGGING: tags}) != tags_of(local.attributes),
            "mtime": int(local.attributes.get(MODIFIED, local.mtime_ns // 1_000_000)) // 1000
            != found.modified_ms // 1000,
            "lock": locked is not None
            and (locked.mode or "-", locked.until_ms, locked.hold) != (lock.mode, until_ms, lock.hold == 1),
        }
        return [what for what, differs in wrong.items() if differs]

    async def _has_content(self, local: KeyEntry, found: SourceObject, tag: str) -> bool:
        """Return whether the imported version `local` has the same content as the source object `found`.

        Equal MD5 ETags are taken as proof. Otherwise the source object is downloaded and hashed.
        """
        if "-" not in tag and found.has_md5_etag and local.attributes.get("etag") == tag:
            return True
        content, hasher = await self._source.content(found), blake3()
        async for block in content.blocks:
            hasher.update(block)
        return hasher.hexdigest() == local.hash

    async def find_deleted(self) -> None:
        """Report the local objects that do not exist at the source."""
        after = ""
        while True:
            page = await self._client.page_keys(f"{self._folder}/", after, folders=True)
            for entry in page.entries:
                key = object_key(entry.key.removeprefix(self._folder))
                if entry.key != f"{self._folder}/{FOLDER_PART}" and hash(key) not in self._seen:
                    self._report_difference(key, "does not exist at the source")
            after = page.after
            if not after:
                return
