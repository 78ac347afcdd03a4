"""Import one bucket: first report what cannot be imported, then copy the bucket's settings, then its objects."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from typing import TypeVar

from dfs_core.client import Client
from dfs_core.client.read_scope import confirmed_reads
from dfs_core.gateway.buckets import Buckets
from dfs_core.gateway.errors import S3Error
from dfs_core.gateway.listing import Listings
from dfs_core.gateway.objects import Objects as Kept
from dfs_core.s3_import.bucket_config import VERSIONING, BucketConfigImporter
from dfs_core.s3_import.objects import ImportStats, ObjectImporter
from dfs_core.s3_import.source import SourceBucket
from dfs_core.s3_import.verify import ImportVerifier
from dfs_core.s3_import.versions import VersionImporter
from dfs_core.util.format import counted, format_size

Importer = TypeVar("Importer", bound=ObjectImporter)


class BucketImport:
    def __init__(
        self,
        client: Client,
        source: SourceBucket,
        folder: str,
        report: Callable[[str], None],
        progress: Callable[[str], None] = lambda _: None,
        *,
        replace: bool = False,
        delete: bool = False,
        versions: bool = False,
    ) -> None:
        """Prepare the import of the bucket `source` into `folder`.

        `report` receives each message for the user, and `progress` frequent status lines. With `versions`, all versions
        are copied instead of only the newest. See `ObjectImporter` for `replace` and `delete`.
        """
        self._client, self._source, self._folder, self._report = client, source, folder, report
        self._progress = progress
        self._replace, self._delete, self._versions = replace, delete, versions
        self._buckets = Buckets(client)
        # Settings apply to a whole bucket, so import them only from a whole bucket into a top-level folder.
        self._settings = (
            BucketConfigImporter(client, source, folder) if not source.prefix and "/" not in folder else None
        )

    async def run(self) -> tuple[ImportStats, str]:
        """Run the import, and return its statistics and a one-line summary."""
        with confirmed_reads():
            return await self._import()

    async def _import(self) -> tuple[ImportStats, str]:
        self._versions = self._versions and await self._source.has_versions()
        objects = self._new_importer(VersionImporter if self._versions else ObjectImporter)
        await self._survey(objects)
        async with AsyncExitStack() as stack:
            if (settings := self._settings) is not None:
                for note in await settings.apply(replace=self._replace):
                    self._report_note(note)
                if self._versions:
                    await stack.enter_async_context(settings.versioning_enabled())
                objects.locked = settings.has_object_lock()
            await self._find_bucket(objects)
            await objects.copy()
        await objects.find_deleted()
        self._report_differences(objects.stats)
        return objects.stats, f"{self._folder}: {_summary(objects.stats)}"

    async def compare(self) -> tuple[ImportStats, str]:
        """Report how the source differs from its imported copy, changing nothing. Return statistics and a summary."""
        with confirmed_reads():
            return await self._compare()

    async def _compare(self) -> tuple[ImportStats, str]:
        objects = self._new_importer(ImportVerifier)
        objects.every_version = self._versions and await self._source.has_versions()
        if (settings := self._settings) is not None:
            await settings.survey()
            for note in await settings.compare():
                self._report_note(note)
                objects.stats.different += 1
            objects.locked = settings.has_object_lock()
        await self._find_bucket(objects)
        await objects.copy()
        await objects.find_deleted()
        done = objects.stats
        failed = f", {done.failed} could not be compared" if done.failed else ""
        return (
            done,
            f"{self._folder}: {counted(done.already_imported, 'object')} equal, {done.different} different{failed}",
        )

    def _new_importer(self, kind: type[Importer]) -> Importer:
        locks = Kept(self._client, self._buckets, Listings(self._client, self._buckets)).locks
        return kind(
            self._client,
            locks,
            self._source,
            self._folder,
            self._report,
            lambda done: self._progress(f"{self._folder}: {_summary(done)}"),
            replace=self._replace,
            delete=self._delete,
        )

    async def _find_bucket(self, objects: ObjectImporter) -> None:
        with suppress(S3Error):  # the folder is not a bucket: it is nested, or the S3 gateway does not expose it
            objects.bucket = await self._buckets.get(self._folder)

    def _report_note(self, note: str) -> None:
        self._report(f"{self._folder}: {note}")

    async def _survey(self, objects: ObjectImporter) -> None:
        """Report the settings, objects and versions that will not be imported."""
        if self._settings is not None:
            await self._settings.survey()
            for note in self._settings.notes:
                self._report_note(f"cannot be imported: {note}")
        await objects.survey()
        for why, count in objects.stats.refused.items():
            self._report_note(
                f"{counted(count, 'object')} cannot be imported, such as {objects.stats.examples[why]}: {why}"
            )
        if not self._versions and self._settings is not None and self._settings.source_settings[VERSIONING].document:
            older = 0
            async for versions in self._source.versions():
                older += len(versions) - (not versions[-1].removed)
            if older:
                self._report_note(
                    f"{counted(older, 'older version')} and delete markers are skipped: --versions copies them"
                )

    def _report_differences(self, stats: ImportStats) -> None:
        """Report how the imported objects differ from those at the source."""
        if stats.tags_denied:
            self._report_note(
                f"the source denied access to the tags of {counted(stats.tags_denied, 'object')}: repeat the command"
                " once the access key has the permission s3:GetObjectTagging"
            )
        if stats.etag_changed:
            self._report_note(
                f"{counted(stats.etag_changed, 'object')} got a new ETag: the ETag at the source is not the MD5 of the"
                " content"
            )
        if stats.deleted_at_source:
            what = "version" if self._versions else "object"
            self._report_note(
                f"{counted(stats.deleted_at_source, what)} deleted at the source are still here: --delete removes them"
            )
        if not stats.copied:
            return
        if self._versions:
            self._report_note(
                "imported versions have new ids, but their old ids still work; delete markers have today's date"
            )
        if self._settings is not None and self._settings.source_settings["lifecycle"].document:
            self._report_note("lifecycle rules count the age of the imported objects from today")
        ownership = self._settings.source_settings["ownershipControls"].document if self._settings else ""
        if ownership and "BucketOwnerEnforced" not in ownership:
            self._report_note("ACLs of individual objects are not copied")


def _summary(stats: ImportStats) -> str:
    parts = [f"{stats.copied} copied ({format_size(stats.bytes)})", f"{stats.already_imported} already imported"]
    if stats.metadata_updated:
        parts.append(f"{stats.metadata_updated} of them got new tags, metadata or locks")
    if stats.removed:
        parts.append(f"{stats.removed} removed")
    if stats.kept_local:
        parts.append(f"{stats.kept_local} skipped because they were changed in the cluster: --replace overwrites them")
    if stats.failed:
        parts.append(f"{stats.failed} failed: repeat the command")
    return ", ".join(parts)
