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
from dfs_core.s3_import.description import Author, LocalHistory, LocalVersion, SourceVersion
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
_ERROR_CHARACTERS_MAX = 300
_SOON_AFTER_UPLOAD_MS = 2000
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
    keys: KeyReach  # which access keys reach the folder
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
        self._client = client
        self._source = source
        self._folder = folder
        self._options = options
        self._report = report
        self._progress = progress
        # Settings apply to a whole bucket, so they are imported only from a whole bucket into a top-level folder.
        self.has_settings = not source.prefix and "/" not in folder
        self.bucket = LocalBucket(client, folder.partition("/")[0], managed=self.has_settings)
        self.source_settings: SourceSettings | None = None
        self.spool = Spool()
        self.stats = ImportStats()
        self.ledger = Ledger(client, self.bucket.name, self.spool)
        self.notes: list[str] = []  # what cannot be imported, apart from single objects
        self.losses = Tally()  # what single objects cannot bring along
        self.unread = Tally()  # objects whose "tags" or "ACL" the source's access key may not read
        self.only_here = Tally()  # keys that the source does not have, by origin
        self.to_publish = Tally()  # versions that would get a public ACL
        self.foreign = Tally()  # keys with data that no import of this source stored
        self.imported = 0  # versions with data that imports of this source stored
        self.to_drop = 0  # those of them that --delete would remove
        self.skipped_versions = 0  # older versions and delete markers of the source that only --versions copies
        self.is_source_empty = True
        self.stores_objects = False  # the import would add a version with data
        self.has_numeric_ids = False  # the gateway takes such ids of the source for its own
        self._lists_versions = False
        self._with_older = 0  # see `Bystanders`
        # By name, the listed versions of each key of which the source did not return a version.
        self._not_returned: dict[str, list[SourceObject]] = {}
        self._requests = asyncio.Semaphore(CONCURRENCY)

    async def run(self, aliases: set[str]) -> None:
        """Compute the difference. See `Origin` for `aliases`."""
        await self._prepare(aliases)
        await self.ledger.load()
        async for batch in self._source_keys():
            if batch:
                self.is_source_empty = False
            await for_each(batch, self._compare_listed)
        await self._compare_not_returned()
        await self._compare_local_keys()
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
        source = self._source
        options = self._options
        self.local_settings = await self.bucket.read()
        if self.has_settings:
            self.source_settings = await read_settings(self._client, source, self._folder)
            self.notes += self.source_settings.notes
        local_settings = self.local_settings
        source_settings = self.source_settings or SourceSettings()
        created_ms = await source.service.created_ms(source.name)
        self.origin = Origin(source, created_ms, aliases)

        self._lists_versions = options.versions and await source.has_versions()
        # A bucket that was created again without versioning has lost the versions that were imported from it.
        was_versioned = self.has_settings and bool(local_settings.spans) and VERSIONING in local_settings.record
        every_version = self._lists_versions or (options.versions and was_versioned)
        # An import with settings gives the bucket the source's versioning. Any other depends on the present one.
        keeps_versions = self.has_settings or local_settings.values[VERSIONING] == ENABLED
        has_locks = bool(source_settings.values.get(OBJECT_LOCK))
        self.rules = Rules(every_version, options.delete, options.replace, keeps_versions, has_locks)
        if every_version and not keeps_versions:
            self.notes.append("versioning: the folder keeps older versions only as long as the cluster keeps history")

        public_acl = bool(local_settings.values[ACL] or source_settings.values.get(ACL))
        self.describer = SourceDescriber(source, _object_acls(source_settings), public_bucket_acl=public_acl)
        self._local = LocalDescriber(
            self._client,
            self._folder,
            self.origin,
            self.bucket,
            local_settings,
            public_bucket_acl=public_acl,
            plain_history=every_version and not keeps_versions,
        )

    async def _note_skipped(self) -> None:
        """Name what the source has besides the compared versions."""
        source_settings = self.source_settings
        if source_settings is not None and source_settings.values.get(VERSIONING) and not self._lists_versions:
            async for versions in self._source.versions():
                skipped = versions if versions[-1].removed else versions[:-1]
                self.skipped_versions += len(skipped)
        if source_settings is None:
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
                yield [[current] for current in page]
            return
        batch: list[list[SourceObject]] = []
        version_count = 0
        async for versions in self._source.versions():
            batch.append(versions)
            version_count += len(versions)
            if version_count >= _BATCH_VERSIONS:
                yield batch
                batch = []
                version_count = 0
        yield batch

    async def _compare_listed(self, listed: list[SourceObject]) -> None:
        name = listed[0].key
        if not name:  # the folder entry that it would overwrite holds the bucket's settings
            if any(version.size for version in listed):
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
        listed_again: dict[str, list[SourceObject]] = {}
        async for batch in self._source_keys():
            listed_again |= {listed[0].key: listed for listed in batch if listed[0].key in self._not_returned}
        deleted_names = await self._with_delete_marker(listed_again)

        async def compare(name: str) -> None:
            if name in deleted_names:
                listed = []
                self._report(f"{self._folder}/{name}: the source still lists it, but has a delete marker for it")
            else:
                listed = listed_again.get(name, [])
                if _version_ids(self._not_returned[name]) - _version_ids(listed):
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
        deleted_names: set[str] = set()
        with suppress(DfsError):  # then each of them is reported as a failure
            if names and not self._lists_versions and await self._source.has_versions():
                async for versions in self._source.versions():
                    if versions[-1].removed and versions[-1].key in names:
                        deleted_names.add(versions[-1].key)
        return deleted_names

    async def _compare_local_keys(self) -> None:
        """Compare the local keys that the source has not listed."""
        async for keys in self._local.keys():
            unlisted = []
            for key in keys:
                is_new = self.spool.add_key(key)
                if is_new:
                    unlisted.append(key)
            await for_each(unlisted, self._compare_unlisted)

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
            lines = str(error).splitlines() or [type(error).__name__]
            self._report(f"{name}: {lines[0][:_ERROR_CHARACTERS_MAX]}")

    async def _compare(self, key: str, listed: Sequence[SourceObject]) -> None:
        name = self._local.source_key(key)
        local = await self._local.describe(key, listed)
        described: dict[int, SourceVersion] = {}  # by index in `listed`

        async def describe(index: int) -> None:
            async with self._requests:
                version = await self._describe(listed[index], local)
                described[index] = version._replace(purged=self._is_purged(key, version.listed, local))

        self.ledger.add(local.fingerprints)  # an older release or an interrupted import may not have recorded them
        await for_each(range(len(listed)), describe)
        diff = diff_key(key, [described[index] for index in sorted(described)], local, self.rules)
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
        imported_ids = []
        if self._lists_versions:
            imported_ids = [version.described.id for version in local.shown if _is_imported_data(version)]
        # An import without --versions records no id, so its version may be below any delete marker.
        lacks_id = "" in imported_ids
        current_id = ""  # asks for the current version
        for version_id in dict.fromkeys([current_id, *imported_ids]):
            if await self._source.exists(name, version_id, or_marker=lacks_id):
                return True
        return False

    def _is_purged(self, key: str, listed: SourceObject, local: LocalHistory) -> bool:
        """Return whether a listed version was imported before, and is no longer in the history of `key`."""
        possible = possible_fingerprints(key, listed.etag, listed.size, listed.modified_ms)
        return not listed.removed and possible.isdisjoint(local.fingerprints) and self.ledger.has_any(possible)

    async def _describe(self, listed: SourceObject, local: LocalHistory) -> SourceVersion:
        """Describe a listed version. Raises ObjectGone if the source does not return it."""
        version = await self.describer.describe(listed)
        if not listed.removed and not version.obstacle and self._needs_hash(version, local):
            return await self.describer.with_hash(version)
        return version

    def _needs_hash(self, version: SourceVersion, local: LocalHistory) -> bool:
        """Return whether only a download can show that the local copy of a version has the same content."""
        listed = version.listed
        has_whole_seconds = listed.modified_ms % 1000 == 0
        has_vague_identity = has_whole_seconds and not listed.has_md5_etag
        if not (self._options.hashes or has_vague_identity):
            return False
        copy = _newest_copy(version, local)
        if copy is None or copy.author is Author.LOCAL:
            return False
        is_multipart = "-" in listed.etag
        if not is_multipart and copy.entry.attributes.get("etag") == listed.etag.strip('"'):
            return False  # the import found the ETag to be the MD5 of the content
        if self._options.hashes:
            return True
        # If mtimes have whole seconds, an object that was imported right after its upload may have changed unnoticed.
        return copy.entry.stored_ms - listed.modified_ms < _SOON_AFTER_UPLOAD_MS

    # -- counting

    def _count(self, name: str, diff: KeyDiff) -> None:
        self._count_limitations(name, diff)
        self._count_source_versions(name, diff)
        self._count_local_versions(name, diff)
        if diff.differences:
            self.stats.different += 1
        elif diff.source and not _refused_versions(diff):
            self.stats.equal += 1
        if diff.is_deleted_here:
            self.stats.deleted_here += 1

    def _count_limitations(self, name: str, diff: KeyDiff) -> None:
        """Count the parts of a key that cannot be imported or read."""
        for version in _refused_versions(diff):
            self.stats.refused.add(version.obstacle, name)
        for loss in diff.limitations.union(*(version.losses for version in diff.source)):
            self.losses.add(loss, name)
        if any(version.described.tags is None for version in diff.source):
            self.unread.add("tags", name)
        if any(version.described.acl is None for version in diff.source):
            self.unread.add("ACL", name)

    def _count_source_versions(self, name: str, diff: KeyDiff) -> None:
        self.stats.already_imported += diff.count(Fate.EQUAL)
        for append in diff.steps.appends:
            if not append.version.described.removed:
                self.stores_objects = True
            if append.version.described.acl == PUBLIC_READ:
                self.to_publish.add("", name)
        if any(version.described.id.isdecimal() for version in diff.source):
            self.has_numeric_ids = True

    def _count_local_versions(self, name: str, diff: KeyDiff) -> None:
        if diff.foreign:
            self.foreign.add("", f"{self._folder}/{name}")
        if self._stays_only_here(diff):
            self.only_here.add(diff.foreign, name)
        compared = diff.local.shown if self.rules.every_version else diff.local.shown[-1:]
        self.imported += len([version for version in compared if _is_imported_data(version)])
        self.to_drop += len([version for version in diff.versions(Fate.DELETED) if not version.removed])
        self.stats.deleted_at_source += diff.count(Fate.NEEDS_DELETE)
        if self._keeps_uncompared_versions(diff):
            self._with_older += 1

    def _stays_only_here(self, diff: KeyDiff) -> bool:
        """Return whether data or a delete marker of the cluster remains a difference of a key that is not skipped."""
        if not diff.differences or diff.skip:
            return False
        if diff.has(Fate.OWN_MARKER):
            return True
        if not diff.foreign:
            return False
        if self.rules.every_version:
            return True
        # Only the current version counts. It is the cluster's own if the source neither has it nor has deleted it.
        return not diff.source and not _is_gone_at_source(diff)

    def _keeps_uncompared_versions(self, diff: KeyDiff) -> bool:
        """Return whether the key will have older versions that the source may have deleted."""
        if self.rules.every_version:
            return diff.has_leftovers
        source_values = self.source_settings.values if self.source_settings else {}
        has_versioning = bool(self.local_settings.spans or source_values.get(VERSIONING))
        current_becomes_older = has_versioning and bool(diff.steps.appends)
        older = diff.local.shown if current_becomes_older else diff.local.shown[:-1]
        return any(not version.removed for version in older)


def _version_ids(listed: Iterable[SourceObject]) -> set[str]:
    return {version.version_id for version in listed}


def _is_imported_data(version: LocalVersion) -> bool:
    return version.author is Author.THIS_SOURCE and not version.removed


def _is_gone_at_source(diff: KeyDiff) -> bool:
    """Return whether --delete removes something from the key, or would do so."""
    return diff.has(Fate.DELETED) or diff.has(Fate.NEEDS_DELETE)


def _refused_versions(diff: KeyDiff) -> list[SourceVersion]:
    """Return the versions of the source that cannot be imported, and that the cluster does not have."""
    return [version for version in diff.source if version.obstacle and _newest_copy(version, diff.local) is None]


def _newest_copy(version: SourceVersion, local: LocalHistory) -> LocalVersion | None:
    """Return the newest local version that is the same upload as `version`, or None if there is none."""
    for copy in reversed(local.shown):
        if copy.described.is_same(version.described):
            return copy
    return None


def _object_acls(settings: SourceSettings) -> ObjectAcls:
    """Return how the ACLs of the source's objects can be found out."""
    if not settings.object_acls:
        return ObjectAcls.IGNORED
    if {ACL, BLOCK, OWNERSHIP, POLICY} & set(settings.denied):
        return ObjectAcls.UNKNOWN
    # With a policy that opens objects, an anonymous request could succeed for this machine only.
    if settings.values[ACL] and not settings.policy_opens_objects:
        return ObjectAcls.PROBED
    return ObjectAcls.READ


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
        for task in workers:
            task.cancel()
        await asyncio.gather(*workers, return_exceptions=True)
