"""Compare a source bucket with its local folder, in both directions, and change nothing.

The result is complete before anything is copied. An import can therefore name every limitation and ask every question
first, and a listing that fails halfway changes nothing.
"""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import suppress
from typing import NamedTuple, TypeVar

from dfs_core.client import Client, DfsError
from dfs_core.gateway.s3.acls import PUBLIC_READ
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.key_mapping import dfs_key
from dfs_core.model.s3.s3_versioning import ENABLED
from dfs_core.s3_import.description import Author, LocalHistory, SourceVersion
from dfs_core.s3_import.key_comparison import diff_key
from dfs_core.s3_import.key_diff import Fate, KeyDiff, Rules
from dfs_core.s3_import.key_reach import KeyReach, key_reach
from dfs_core.s3_import.ledger import Ledger, possible_fingerprints
from dfs_core.s3_import.local_bucket import LocalBucket, LocalSettings
from dfs_core.s3_import.local_description import LocalDescriber
from dfs_core.s3_import.provenance import Origin
from dfs_core.s3_import.settings_diff import Bystanders, SettingsDiff, diff_settings
from dfs_core.s3_import.source import ObjectGone, SourceBucket, SourceObject, SourceUnusable
from dfs_core.s3_import.source_description import ARCHIVED, ObjectAcls, SourceDescriber
from dfs_core.s3_import.source_settings import (
    ACL,
    BLOCK,
    OBJECT_LOCK,
    OWNERSHIP,
    POLICY,
    VERSIONING,
    SourceSettings,
    read_settings,
)
from dfs_core.s3_import.spool import Spool
from dfs_core.s3_import.summary import ImportStats, Tally

CONCURRENCY = 16
_BATCH_VERSIONS = 1000
_ARCHIVED_AND_MISSING = "is archived at the source, and missing in the cluster"
T = TypeVar("T")


class Options(NamedTuple):
    """The options of an import. With `hashes`, content is downloaded and compared unless an MD5 proves it equal."""

    versions: bool = False
    delete: bool = False
    replace: bool = False
    hashes: bool = False


class Comparison:
    """The difference between a source bucket and a local folder. `run` computes it."""

    origin: Origin
    rules: Rules
    describer: SourceDescriber
    local_settings: LocalSettings
    settings: SettingsDiff
    keys: KeyReach
    _local: LocalDescriber

    def __init__(
        self,
        client: Client,
        source: SourceBucket,
        folder: str,
        options: Options,
        report: Callable[[str], None],
        progress: Callable[[str], None],
    ) -> None:
        self._client, self._source, self._folder, self._options = client, source, folder, options
        self._report, self._progress = report, progress
        # Settings apply to a whole bucket, so they are imported only from a whole bucket into a top-level folder.
        self.has_settings = not source.prefix and "/" not in folder
        self.bucket = LocalBucket(client, folder.partition("/")[0], managed=self.has_settings)
        self.source_settings: SourceSettings | None = None
        self.spool, self.stats = Spool(), ImportStats()
        self.ledger = Ledger(client, self.bucket.name, self.spool)
        self.notes: list[str] = []  # what cannot be imported, apart from single objects
        self.losses = Tally()  # what single objects cannot bring along
        self.unread = Tally()  # the permissions that the source's access key lacks
        self.only_here = Tally()  # keys that the source does not have, by origin
        self.to_publish = Tally()  # versions that would get a public ACL
        self.foreign = Tally()  # keys with data that no import of this source stored
        self.imported = self.to_drop = 0  # versions with data that imports stored, and those that --delete would remove
        self.skipped_versions = 0  # older versions and delete markers of the source that only --versions copies
        self.is_source_empty = True
        self.stores_objects = self._lists_versions = False
        self.has_numeric_ids = False  # the gateway takes such ids of the source for its own
        self._with_older = 0
        self._not_returned: dict[str, list[SourceObject]] = {}  # by name, the listed versions of such keys
        self._requests = asyncio.Semaphore(CONCURRENCY)

    async def run(self, aliases: set[str]) -> None:
        """Compute the difference. See `Origin` for `aliases`."""
        await self._prepare(aliases)
        await self.ledger.load()
        async for batch in self._source_keys():
            self.is_source_empty &= not batch
            await for_each(batch, self._compare_listed)
        await self._compare_not_returned()
        async for keys in self._local.keys():
            await for_each([key for key in keys if self.spool.add_key(key)], self._compare_unlisted)
        bystanders = Bystanders(
            self.foreign.total(), self.foreign.example(), self.stats.deleted_at_source, self._with_older
        )
        self.settings = diff_settings(
            self.source_settings, self.local_settings, self._folder, bystanders, replace=self._options.replace
        )
        self.keys = await key_reach(self._client, self._source, self._folder, self.local_settings)
        self.settings.exposures += self.keys.questions
        self.notes += self.settings.limitations
        await self._note_skipped()

    async def _prepare(self, aliases: set[str]) -> None:
        """Read the settings of both sides, which decide how the keys are described and compared."""
        source, options = self._source, self._options
        here = self.local_settings = await self.bucket.read()
        there = SourceSettings()
        if self.has_settings:
            there = self.source_settings = await read_settings(self._client, source, self._folder)
            self.notes += there.notes
        self.origin = Origin(source, await source.service.created_ms(source.name), aliases)
        self._lists_versions = options.versions and await source.has_versions()
        # A bucket that was created again without versioning has lost the versions that were imported from it.
        was_versioned = self.has_settings and bool(here.spans) and VERSIONING in here.record
        every_version = self._lists_versions or (options.versions and was_versioned)
        keeps_versions = self.has_settings or here.values[VERSIONING] == ENABLED
        has_locks = bool(there.values.get(OBJECT_LOCK))
        self.rules = Rules(every_version, options.delete, options.replace, keeps_versions, has_locks)
        if every_version and not keeps_versions:
            self.notes.append("versioning: the folder keeps older versions only as long as the cluster keeps history")
        public_acl = bool(here.values[ACL] or there.values.get(ACL))
        self.describer = SourceDescriber(source, _object_acls(there), public_bucket_acl=public_acl)
        self._local = LocalDescriber(
            self._client,
            self._folder,
            self.origin,
            self.bucket,
            here,
            public_bucket_acl=public_acl,
            plain_history=every_version and not keeps_versions,
        )

    async def _note_skipped(self) -> None:
        """Name what the source has besides the compared versions."""
        there = self.source_settings
        if there is not None and there.values.get(VERSIONING) and not self._lists_versions:
            async for versions in self._source.versions():
                self.skipped_versions += len(versions) - (not versions[-1].removed)
        if there is None:
            self.notes.append("bucket settings and object ACLs: they come only with a whole bucket in its own folder")
        if uploads := await self._source.unfinished_uploads():
            self.notes.append(f"unfinished multipart uploads, such as {uploads[0]}: finish or repeat them")
        elif uploads is None:
            self.notes.append("unfinished multipart uploads, if there are any (the access key may not list them)")

    # -- keys

    async def _source_keys(self) -> AsyncIterator[list[list[SourceObject]]]:
        """Yield the source's keys in batches, each key as the list of its versions."""
        if not self._lists_versions:
            async for page in self._source.objects():
                yield [[found] for found in page]
            return
        batch, size = list[list[SourceObject]](), 0
        async for versions in self._source.versions():
            batch.append(versions)
            if (size := size + len(versions)) >= _BATCH_VERSIONS:
                yield batch
                batch, size = [], 0
        yield batch

    async def _compare_listed(self, listed: list[SourceObject]) -> None:
        name = listed[0].key
        if not name:  # the folder entry that it would overwrite holds the bucket's settings
            if any(each.size for each in listed):
                self.notes.append(f"the data of the object {self._source.prefix}: import the whole bucket to get it")
            return
        try:
            key = dfs_key(self._folder, name)
        except S3Error:
            self.stats.refused.add("the name is not a valid key in dfs", name)
            return
        if not self.spool.add_key(key):
            raise DfsError(f"the source lists {name!r} twice")
        await self.guarded(f"{self._folder}/{name}", self._compare_or_postpone(key, listed))

    async def _compare_or_postpone(self, key: str, listed: list[SourceObject]) -> None:
        try:
            await self._compare(key, listed)
        except ObjectGone:
            self._not_returned[listed[0].key] = listed

    async def _compare_not_returned(self) -> None:
        """Compare the keys of which the source has listed a version that it did not return.

        Only another listing shows whether the version was deleted meanwhile. It must be a whole one, because a source
        that lists a name in a wrong encoding finds nothing under that name as a prefix either.
        """
        if not self._not_returned:
            return
        again: dict[str, list[SourceObject]] = {}
        async for batch in self._source_keys():
            again |= {listed[0].key: listed for listed in batch if listed[0].key in self._not_returned}
        marked = await self._with_delete_marker(again)

        async def compare(name: str) -> None:
            listed = [] if name in marked else again.get(name, [])
            if name in marked:
                self._report(f"{self._folder}/{name}: the source still lists it, but has a delete marker for it")
            elif {each.version_id for each in self._not_returned[name]} - {each.version_id for each in listed}:
                what = "a version was" if listed else "was"
                self._report(f"{self._folder}/{name}: {what} deleted at the source during the import")
            try:
                await self._compare(dfs_key(self._folder, name), listed)
            except ObjectGone as error:
                raise DfsError(f"the source lists it, but does not return it: {error}") from None

        await for_each(self._not_returned, lambda name: self.guarded(f"{self._folder}/{name}", compare(name)))

    async def _with_delete_marker(self, names: Collection[str]) -> set[str]:
        """Return those of the listed `names` whose newest version is a delete marker, as far as the source tells.

        SeaweedFS keeps listing an object from before versioning after it was deleted.
        """
        found: set[str] = set()
        with suppress(DfsError):  # then each of them is reported as a failure
            if names and not self._lists_versions and await self._source.has_versions():
                async for versions in self._source.versions():
                    if versions[-1].removed and versions[-1].key in names:
                        found.add(versions[-1].key)
        return found

    async def _compare_unlisted(self, key: str) -> None:
        await self.guarded(f"{self._folder}/{self._local.source_key(key)}", self._compare(key, []))

    def name_of(self, diff: KeyDiff) -> str:
        """Return an object's name for messages: its local folder, and its key at the source."""
        return f"{self._folder}/{self._local.source_key(diff.key)}"

    async def guarded(self, name: str, work: Awaitable[None]) -> None:
        """Await the work on the object `name`. Count and report its failure, unless that would affect all objects."""
        try:
            await work
        except SourceUnusable:
            raise
        except (DfsError, S3Error, OSError) as error:
            self.stats.failed += 1
            self._report(f"{name}: {(str(error).splitlines() or [type(error).__name__])[0][:300]}")

    async def _compare(self, key: str, listed: Sequence[SourceObject]) -> None:
        name, local = self._local.source_key(key), await self._local.describe(key, listed)
        described: dict[int, SourceVersion] = {}

        async def describe(at: int) -> None:
            async with self._requests:
                version = await self._describe(listed[at], local)
                described[at] = version._replace(purged=self._is_purged(key, version.listed, local))

        self.ledger.add(local.fingerprints)  # an older release or an interrupted import may not have recorded them
        await for_each(range(len(listed)), describe)
        diff = diff_key(key, [described[at] for at in sorted(described)], local, self.rules)
        if not listed and _is_gone_at_source(diff) and await self._is_still_there(name, local):
            self.losses.add("changes, because the source has the object but does not list it", name)
            return
        # Unlike other obstacles, this one can be removed.
        if any(version.obstacle == ARCHIVED for version in _refused_versions(diff)):
            diff = dataclasses.replace(diff, differences=[*diff.differences, _ARCHIVED_AND_MISSING])
        self._count(name, diff)
        if diff.differences or diff.steps.changes_key or diff.steps.adopted:
            self.spool.add_diff(diff)
        self._progress(f"{self._folder}: {self.stats.equal + self.stats.different} compared")

    async def _is_still_there(self, name: str, local: LocalHistory) -> bool:
        """Return whether the source has an object that it did not list, even if only below a delete marker."""
        compared = local.shown if self._lists_versions else ()
        ids = [each.described.id for each in compared if each.author is Author.THIS_SOURCE and not each.removed]
        for version_id in dict.fromkeys(["", *ids]):
            # An import without --versions records no id, so its version may be below any delete marker.
            if await self._source.exists(name, version_id, or_marker="" in ids):
                return True
        return False

    def _is_purged(self, key: str, found: SourceObject, local: LocalHistory) -> bool:
        """Return whether a listed version was imported before, and is no longer in the history of `key`."""
        possible = possible_fingerprints(key, found.etag, found.size, found.modified_ms)
        return not found.removed and possible.isdisjoint(local.fingerprints) and self.ledger.has_any(possible)

    async def _describe(self, found: SourceObject, local: LocalHistory) -> SourceVersion:
        """Describe a listed version. Raises ObjectGone if the source does not return it."""
        version = await self.describer.describe(found)
        if not found.removed and not version.obstacle and self._needs_hash(version, local):
            return await self.describer.with_hash(version)
        return version

    def _needs_hash(self, version: SourceVersion, local: LocalHistory) -> bool:
        """Return whether only a download can show that the local copy of a version has the same content."""
        found = version.listed
        has_vague_mtime = not found.modified_ms % 1000 and not found.has_md5_etag
        if not (self._options.hashes or has_vague_mtime):
            return False
        copy = next((each for each in reversed(local.shown) if each.described.is_same(version.described)), None)
        if copy is None or copy.author is Author.LOCAL:
            return False
        if "-" not in found.etag and copy.entry.attributes.get("etag") == found.etag.strip('"'):
            return False
        # If mtimes have whole seconds, an object that was imported right after its upload may have changed unnoticed.
        return self._options.hashes or copy.entry.stored_ms - found.modified_ms < 2000

    def _count(self, name: str, diff: KeyDiff) -> None:
        stats = self.stats
        refused = _refused_versions(diff)
        for each in refused:
            stats.refused.add(each.obstacle, name)
        for loss in diff.limitations.union(*(each.losses for each in diff.source)):
            self.losses.add(loss, name)
        if any(each.described.tags is None for each in diff.source):
            self.unread.add("tags", name)
        if any(each.described.acl is None for each in diff.source):
            self.unread.add("ACL", name)
        if diff.foreign:
            self.foreign.add("", f"{self._folder}/{name}")
        if (
            diff.differences
            and not diff.skip
            and (diff.has(Fate.OWN_MARKER) or (diff.foreign and self._names_foreign(diff)))
        ):
            self.only_here.add(diff.foreign, name)
        for step in diff.steps.appends:
            self.stores_objects |= not step.version.described.removed
            if step.version.described.acl == PUBLIC_READ:
                self.to_publish.add("", name)
        stats.different += bool(diff.differences)
        stats.equal += bool(diff.source) and not diff.differences and not refused
        stats.already_imported += diff.count(Fate.EQUAL)
        stats.deleted_at_source += diff.count(Fate.NEEDS_DELETE)
        stats.deleted_here += diff.is_deleted_here
        compared = diff.local.shown if self.rules.every_version else diff.local.shown[-1:]
        self.imported += sum(not each.removed and each.author is Author.THIS_SOURCE for each in compared)
        self.to_drop += sum(not version.removed for version in diff.versions(Fate.DELETED))
        self._with_older += self._keeps_uncompared_versions(diff)
        self.has_numeric_ids |= any(each.described.id.isdecimal() for each in diff.source)

    def _keeps_uncompared_versions(self, diff: KeyDiff) -> bool:
        """Return whether the key will have older versions that the source may have deleted."""
        if self.rules.every_version:
            return diff.has_leftovers
        there = self.source_settings.values if self.source_settings else {}
        keeps_replaced = bool(self.local_settings.spans or there.get(VERSIONING))
        older = diff.local.shown if diff.steps.appends and keeps_replaced else diff.local.shown[:-1]
        return any(not each.removed for each in older)

    def _names_foreign(self, diff: KeyDiff) -> bool:
        """Return whether the key's foreign data remains a difference after the import."""
        return self.rules.every_version or not (diff.source or _is_gone_at_source(diff))


def _is_gone_at_source(diff: KeyDiff) -> bool:
    """Return whether --delete removes something from the key, or would do so."""
    return diff.has(Fate.DELETED) or diff.has(Fate.NEEDS_DELETE)


def _refused_versions(diff: KeyDiff) -> list[SourceVersion]:
    """Return the versions of the source that cannot be imported, and that the cluster does not have."""
    return [version for version in diff.source if version.obstacle and not _is_here(version, diff.local)]


def _is_here(version: SourceVersion, local: LocalHistory) -> bool:
    return any(each.described.is_same(version.described) for each in local.shown)


def _object_acls(there: SourceSettings) -> ObjectAcls:
    if not there.object_acls:
        return ObjectAcls.IGNORED
    if {ACL, BLOCK, OWNERSHIP, POLICY} & set(there.denied):
        return ObjectAcls.UNKNOWN
    # With such a policy, an anonymous request could succeed for this machine only.
    return ObjectAcls.PROBED if there.values[ACL] and not there.policy_opens_objects else ObjectAcls.READ


async def for_each(items: Iterable[T], work: Callable[[T], Awaitable[None]]) -> None:
    """Await `work` for each item, several at a time. The first exception cancels the rest, and is raised."""
    pending = iter(items)

    async def worker() -> None:
        for item in pending:
            await work(item)

    count = min(len(items), CONCURRENCY) if isinstance(items, Sequence) else CONCURRENCY
    workers = [asyncio.ensure_future(worker()) for _ in range(count)]
    try:
        await asyncio.gather(*workers)
    finally:
        for each in workers:
            each.cancel()
        await asyncio.gather(*workers, return_exceptions=True)
