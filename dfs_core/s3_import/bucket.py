"""Import one bucket: first report what cannot be imported, then copy the bucket's settings, then its objects."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from typing import TypeVar

from dfs_core.client import Client
from dfs_core.gateway.buckets import Buckets
from dfs_core.gateway.errors import S3Error
from dfs_core.gateway.listing import Listings
from dfs_core.gateway.objects import Objects as Kept
from dfs_core.s3_import.bucket_config import VERSIONING, Settings
from dfs_core.s3_import.objects import Done, Objects
from dfs_core.s3_import.source import ForeignBucket
from dfs_core.s3_import.verify import Comparison
from dfs_core.s3_import.versions import Versions
from dfs_core.util.format import counted, format_size

Importer = TypeVar("Importer", bound=Objects)


class BucketImport:
    def __init__(
        self,
        client: Client,
        source: ForeignBucket,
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
        self._settings = Settings(client, source, folder) if not source.prefix and "/" not in folder else None

    async def run(self) -> tuple[Done, str]:
        """Run the import, and return its statistics and a one-line summary."""
        self._versions = self._versions and await self._source.has_versions()
        objects = self._new_importer(Versions if self._versions else Objects)
        await self._survey(objects)
        async with AsyncExitStack() as stack:
            if (settings := self._settings) is not None:
                for note in await settings.bring(replace=self._replace):
                    self._report_note(note)
                if self._versions:
                    await stack.enter_async_context(settings.keeping_versions())
                objects.locked = settings.locks()
            await self._find_bucket(objects)
            await objects.copy()
        await objects.look_for_gone()
        self._report_differences(objects.done)
        return objects.done, f"{self._folder}: {_summary(objects.done)}"

    async def compare(self) -> tuple[Done, str]:
        """Report how the source differs from its imported copy, changing nothing. Return statistics and a summary."""
        objects = self._new_importer(Comparison)
        objects.every_version = self._versions and await self._source.has_versions()
        if (settings := self._settings) is not None:
            await settings.survey()
            for note in await settings.compare():
                self._report_note(note)
                objects.done.different += 1
            objects.locked = settings.locks()
        await self._find_bucket(objects)
        await objects.copy()
        await objects.look_for_gone()
        done = objects.done
        failed = f", {done.failed} could not be compared" if done.failed else ""
        return done, f"{self._folder}: {counted(done.known, 'object')} equal, {done.different} different{failed}"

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

    async def _find_bucket(self, objects: Objects) -> None:
        with suppress(S3Error):  # the folder is not a bucket: it is nested, or the S3 gateway does not expose it
            objects.bucket = await self._buckets.get(self._folder)

    def _report_note(self, note: str) -> None:
        self._report(f"{self._folder}: {note}")

    async def _survey(self, objects: Objects) -> None:
        """Report the settings, objects and versions that will not be imported."""
        if self._settings is not None:
            await self._settings.survey()
            for note in self._settings.notes:
                self._report_note(f"cannot be imported: {note}")
        await objects.survey()
        for why, count in objects.done.refused.items():
            self._report_note(
                f"{counted(count, 'object')} cannot be imported, such as {objects.done.examples[why]}: {why}"
            )
        if not self._versions and self._settings is not None and self._settings.found[VERSIONING].document:
            older = 0
            async for versions in self._source.versions():
                older += len(versions) - (not versions[-1].removed)
            if older:
                self._report_note(
                    f"{counted(older, 'older version')} and delete markers are skipped: --versions copies them"
                )

    def _report_differences(self, stats: Done) -> None:
        """Report how the imported objects differ from those at the source."""
        if stats.untold:
            self._report_note(
                f"the source denied access to the tags of {counted(stats.untold, 'object')}: repeat the command once"
                " the access key has the permission s3:GetObjectTagging"
            )
        if stats.other_tag:
            self._report_note(
                f"{counted(stats.other_tag, 'object')} got a new ETag: the source's is not the content's MD5"
            )
        if stats.gone:
            what = "version" if self._versions else "object"
            self._report_note(
                f"{counted(stats.gone, what)} deleted at the source are still here: --delete removes them"
            )
        if not stats.copied:
            return
        if self._versions:
            self._report_note("versions have new ids, but their old ids still work; delete markers have today's date")
        if self._settings is not None and self._settings.found["lifecycle"].document:
            self._report_note("lifecycle rules count the age of these objects from today")
        ownership = self._settings.found["ownershipControls"].document if self._settings else ""
        if ownership and "BucketOwnerEnforced" not in ownership:
            self._report_note("ACLs of individual objects are not copied")


def _summary(stats: Done) -> str:
    parts = [f"{stats.copied} copied ({format_size(stats.bytes)})", f"{stats.known} already imported"]
    if stats.described:
        parts.append(f"{stats.described} of them got new tags, metadata or locks")
    if stats.removed:
        parts.append(f"{stats.removed} removed")
    if stats.kept:
        parts.append(f"{stats.kept} skipped because of local changes: --replace overwrites them")
    if stats.failed:
        parts.append(f"{stats.failed} failed: repeat the command")
    return ", ".join(parts)
