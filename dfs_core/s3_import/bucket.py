"""The move of one bucket: what cannot come is named first, then the settings come, then the objects."""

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

Kind = TypeVar("Kind", bound=Objects)


class BucketImport:
    def __init__(
        self,
        client: Client,
        there: ForeignBucket,
        folder: str,
        say: Callable[[str], None],
        progress: Callable[[str], None] = lambda _: None,
        *,
        replace: bool = False,
        delete: bool = False,
        versions: bool = False,
    ) -> None:
        """`say` gets each line for people, and `progress` often how far it is. The others are as for `Objects`;
        `versions`: all of them, not the newest.
        """
        self._client, self._there, self._folder, self._say = client, there, folder, say
        self._progress = progress
        self._replace, self._delete, self._versions = replace, delete, versions
        self._buckets = Buckets(client)
        # What is set for a bucket means all of it.
        self._settings = Settings(client, there, folder) if not there.prefix and "/" not in folder else None

    async def run(self) -> tuple[Done, str]:
        """What was done, also as a line."""
        self._versions = self._versions and await self._there.has_versions()
        objects = self._made(Versions if self._versions else Objects)
        await self._survey(objects)
        async with AsyncExitStack() as stack:
            if (settings := self._settings) is not None:
                for note in await settings.bring(replace=self._replace):
                    self._tell(note)
                if self._versions:
                    await stack.enter_async_context(settings.keeping_versions())
                objects.locked = settings.locks()
            await self._find_bucket(objects)
            await objects.copy()
        await objects.look_for_gone()
        self._tell_differences(objects.done)
        return objects.done, f"{self._folder}: {_summary(objects.done)}"

    async def compare(self) -> tuple[Done, str]:
        """As `run`, but change nothing, and name what differs."""
        objects = self._made(Comparison)
        objects.every_version = self._versions and await self._there.has_versions()
        if (settings := self._settings) is not None:
            await settings.survey()
            for note in await settings.compare():
                self._tell(note)
                objects.done.different += 1
            objects.locked = settings.locks()
        await self._find_bucket(objects)
        await objects.copy()
        await objects.look_for_gone()
        done = objects.done
        failed = f", {done.failed} could not be compared" if done.failed else ""
        return done, f"{self._folder}: {counted(done.known, 'object')} equal, {done.different} different{failed}"

    def _made(self, kind: type[Kind]) -> Kind:
        locks = Kept(self._client, self._buckets, Listings(self._client, self._buckets)).locks
        return kind(
            self._client,
            locks,
            self._there,
            self._folder,
            self._say,
            lambda done: self._progress(f"{self._folder}: {_summary(done)}"),
            replace=self._replace,
            delete=self._delete,
        )

    async def _find_bucket(self, objects: Objects) -> None:
        with suppress(S3Error):  # a folder in a bucket, or one that S3 does not show
            objects.bucket = await self._buckets.get(self._folder)

    def _tell(self, note: str) -> None:
        self._say(f"{self._folder}: {note}")

    async def _survey(self, objects: Objects) -> None:
        """Name what cannot come."""
        if self._settings is not None:
            await self._settings.survey()
            for note in self._settings.notes:
                self._tell(f"cannot come: {note}")
        await objects.survey()
        for why, count in objects.done.refused.items():
            self._tell(f"{counted(count, 'object')} cannot come: {why}, such as {objects.done.examples[why]}")
        if not self._versions and self._settings is not None and self._settings.found[VERSIONING].document:
            older = 0
            async for versions in self._there.versions():
                older += len(versions) - (not versions[-1].removed)
            if older:
                self._tell(f"{counted(older, 'older version')} and delete markers stay there: --versions copies them")

    def _tell_differences(self, done: Done) -> None:
        """What is not as it was there."""
        if done.untold:
            self._tell(
                f"the service does not tell the tags of {counted(done.untold, 'object')}: repeat the command when its"
                " access key has the right s3:GetObjectTagging"
            )
        if done.other_tag:
            self._tell(f"{counted(done.other_tag, 'object')} got another ETag: theirs is not made of the content")
        if done.gone:
            what = "version" if self._versions else "object"
            self._tell(f"{counted(done.gone, what)} that were deleted there are still here: --delete removes them")
        if not done.copied:
            return
        if self._versions:
            self._tell("versions have new ids, and are also found by their old ones; delete markers have today's date")
        if self._settings is not None and self._settings.found["lifecycle"].document:
            self._tell("lifecycle rules count the age of these objects from today on")
        ownership = self._settings.found["ownershipControls"].document if self._settings else ""
        if ownership and "BucketOwnerEnforced" not in ownership:
            self._tell("ACLs of single objects are not copied")


def _summary(done: Done) -> str:
    parts = [f"{done.copied} copied ({format_size(done.bytes)})", f"{done.known} were here already"]
    if done.described:
        parts.append(f"{done.described} of them got new tags, metadata or locks")
    if done.removed:
        parts.append(f"{done.removed} removed")
    if done.kept:
        parts.append(f"{done.kept} stay as they are here: --replace copies them, too")
    if done.failed:
        parts.append(f"{done.failed} failed: repeat the command")
    return ", ".join(parts)
