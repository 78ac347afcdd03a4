"""Copies the versions of objects in their order, with delete markers.

S3 cannot insert a version between others. So those that are here are compared with those there from the oldest one on,
and what is missing is added at the end.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress

from dfs_core.client import DfsError, KeyEntry, KeyNotFound, Refused, VersionChanged
from dfs_core.gateway.errors import S3Error
from dfs_core.gateway.key_mapping import VERSION_THERE, object_key
from dfs_core.gateway.object_lock import RequestedLock
from dfs_core.s3_import.objects import Objects, is_import, is_same
from dfs_core.s3_import.source import SourceObject


class Versions(Objects):
    """As `Objects`, for a bucket with versioning."""

    async def survey(self) -> None:
        async for versions in self._there.versions():
            for found in versions:
                if not found.removed and (why := self.why_not(found)):
                    self.done.refuse(found.key, why)

    async def copy(self) -> None:
        some: list[list[SourceObject]] = []
        async for versions in self._there.versions():
            self._seen.add(hash(versions[0].key))
            some.append([found for found in versions if found.removed or not self.why_not(found)])
            if len(some) == 1000:
                await self._copy_some(some)
                some = []
        await self._copy_some(some)

    async def _copy_some(self, keys: Sequence[list[SourceObject]]) -> None:
        await self.together(self._key(versions) for versions in keys if versions and versions[0].key)

    async def _key(self, versions: list[SourceObject]) -> None:
        try:
            await self._bring_all(versions)
        except VersionChanged:
            self._keep(versions[-1], "changed")
        except (DfsError, S3Error, OSError) as error:  # the later ones would come in a wrong order
            self.fail(versions[-1], error)

    async def _bring_all(self, there: Sequence[SourceObject]) -> None:
        key = self.key_of(there[0].key)
        here = await self.all_of(key)
        matched, known, surplus = _compared(here, there)
        self.done.known += known
        rest = there[known:]
        behind = here[matched:]
        if rest and any(not is_import(entry, there[0].key) for entry in behind):
            if not self._replace:
                self._keep(there[-1], "changed")
                return
        elif not rest and here and not here[-1].removed and is_same(here[-1], there[-1]):
            await self.describe(here[-1], there[-1])
        current = here[-1].version if here and not here[-1].removed else 0
        for found in rest:
            if found.removed:
                await self._client.mark_removed(key, current)
                current = 0
                self.done.copied += 1
            else:
                current = (await self.store(found, current)).version
        await self._end_versions(key, [*surplus, *behind] if rest else surplus)

    async def _replace_description(self, here: KeyEntry, attributes: Mapping[str, str], lock: RequestedLock) -> None:
        """S3 makes no new version for this."""
        await super()._replace_description(here, attributes, lock)
        with suppress(Refused):  # it is locked
            await self._client.forget(here.key, here.version)

    async def look_for_gone(self) -> None:
        for removed in (False, True):
            after = ""
            while True:
                page = await self._client.page_keys(f"{self._folder}/", after, removed=removed, folders=True)
                keys = {entry.key: object_key(entry.key.removeprefix(self._folder)) for entry in page.entries}
                await self.together(
                    self._end_all(key, there) for key, there in keys.items() if there and hash(there) not in self._seen
                )
                after = page.after
                if not after:
                    break

    async def _end_all(self, key: str, there: str) -> None:
        try:
            if not await self._there.exists(there):  # otherwise it has come since
                await self._end_versions(key, await self.all_of(key))
        except (DfsError, OSError) as error:
            self.fail(SourceObject(there, 0, "", 0), error)

    async def all_of(self, key: str) -> list[KeyEntry]:
        """The versions of a key here, oldest first."""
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

    async def _end_versions(self, key: str, entries: Sequence[KeyEntry]) -> None:
        """Delete versions that an import stored and nobody has there any more, or count them."""
        for entry in entries:
            if entry.removed or not self._is_in_place(entry):
                continue
            if not self._delete:
                self.done.gone += 1
                continue
            await self._client.forget(key, entry.version)
            self.done.removed += 1


def _compared(here: Sequence[KeyEntry], there: Sequence[SourceObject]) -> tuple[int, int, list[KeyEntry]]:
    """Up to where both have the same versions: the number of entries here and of versions there. With it the entries
    before that which are gone there.
    """
    at, surplus = 0, list[KeyEntry]()
    for number, found in enumerate(there):
        match = next((i for i in range(at, len(here)) if _is_version(here[i], found)), None)
        if match is None:
            return at, number, surplus
        surplus += here[at:match]
        at = match + 1
        while at < len(here) and here[at].attributes.get(VERSION_THERE) == found.version_id:
            at += 1  # the same version with other tags, since the one before is locked
    return at, len(there), [*surplus, *here[at:]]


def _is_version(here: KeyEntry, found: SourceObject) -> bool:
    if found.removed:
        return here.removed
    return is_same(here, found) and here.attributes.get(VERSION_THERE, found.version_id) == found.version_id
