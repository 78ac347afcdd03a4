"""Compares a bucket with what was made of it here, and names each difference."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from blake3 import blake3

from dfs_core.client import KeyEntry
from dfs_core.gateway import checksums
from dfs_core.gateway.key_mapping import FOLDER_PART, object_key
from dfs_core.gateway.metadata import MODIFIED, told
from dfs_core.gateway.object_lock import told_lock
from dfs_core.gateway.tags import TAGGING, tags_of
from dfs_core.model.s3_versioning import visible
from dfs_core.s3_import.objects import Objects
from dfs_core.s3_import.source import SourceObject
from dfs_core.s3_import.versions import Versions

_NOT_COMPARED = {
    "etag",
    "x-amz-checksum-type",
    TAGGING,
    *checksums.HEADERS,
}  # they follow from the content, or have own rules


class Comparison(Versions):
    """It looks for objects as an import does, and changes nothing."""

    every_version = False

    async def copy(self) -> None:
        """Compare all objects there with those here."""
        await (super().copy() if self.every_version else Objects.copy(self))

    async def _bring(self, found: SourceObject) -> None:
        here = await self.newest(self.key_of(found.key))
        if here is None or here.removed:
            await self._headers(found)  # Gone: it is not there, either
        await self._compare_all([here] if here else [], [found])

    async def _bring_all(self, there: Sequence[SourceObject]) -> None:
        here = await self.all_of(self.key_of(there[0].key))
        spans = self.bucket.spans if self.bucket else ()
        shown: Collection[int] = visible(spans, [(entry.version, entry.removed) for entry in reversed(here)])
        await self._compare_all([entry for entry in here if entry.version in shown], there)

    async def _compare_all(self, here: Sequence[KeyEntry], there: Sequence[SourceObject]) -> None:
        key = there[0].key
        if [entry.removed for entry in here] != [found.removed for found in there]:
            what = "is not here" if not here or here[-1].removed > there[-1].removed else "has other versions here"
            self._differ(key, what)
            return
        different = [what for pair in zip(here, there, strict=True) for what in await self._compare(*pair)]
        if different:
            self._differ(key, f"has {', '.join(dict.fromkeys(different))} here")
        else:
            self.done.known += 1

    def _differ(self, key: str, what: str) -> None:
        self.done.different += 1
        self._say(f"{key}: {what}")

    async def _compare(self, here: KeyEntry, found: SourceObject) -> list[str]:
        """In what both differ."""
        if found.removed:
            return []
        headers = await self._headers(found)
        tags = await self._tags(found, headers)
        named = {name: text for name, text in here.attributes.items() if not name.startswith("dfs-")}
        lock = told_lock(headers)
        until_ms = int(lock.until.timestamp() * 1000) if lock.until else 0
        locked = await self._client.find_lock(here.version) if self.locked else None
        wrong = {
            "another content": not await self._has_content(here, found, headers.get("etag", "").strip('"')),
            "other metadata": told(headers) != {name: named[name] for name in named.keys() - _NOT_COMPARED},
            "other tags": tags is not None and tags_of({TAGGING: tags}) != tags_of(here.attributes),
            "another date": int(here.attributes.get(MODIFIED, here.mtime_ns // 1_000_000)) // 1000
            != found.modified_ms // 1000,
            "another lock": locked is not None
            and (locked.mode or "-", locked.until_ms, locked.hold) != (lock.mode, until_ms, lock.hold == 1),
        }
        return [what for what, differs in wrong.items() if differs]

    async def _has_content(self, here: KeyEntry, found: SourceObject, tag: str) -> bool:
        """Whether the bytes are equal. Only an MD5 tells it without reading them again."""
        if "-" not in tag and found.names_content and here.attributes.get("etag") == tag:
            return True
        content, hasher = await self._there.content(found), blake3()
        async for block in content.blocks:
            hasher.update(block)
        return hasher.hexdigest() == here.hash

    async def look_for_gone(self) -> None:
        """Name what is only here."""
        after = ""
        while True:
            page = await self._client.page_keys(f"{self._folder}/", after, folders=True)
            for entry in page.entries:
                key = object_key(entry.key.removeprefix(self._folder))
                if entry.key != f"{self._folder}/{FOLDER_PART}" and hash(key) not in self._seen:
                    self._differ(key, "is only here")
            after = page.after
            if not after:
                return
