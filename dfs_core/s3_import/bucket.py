"""Import one bucket: compare both sides, name what cannot be imported, then apply, print or check the difference."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, closing
from itertools import takewhile

from dfs_core.client import Client, DfsError, VersionChanged
from dfs_core.client.connections.connection import is_node_unreachable
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.gateway.s3.acls import PUBLIC_READ
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.s3_import.comparison import Comparison, Options, for_each
from dfs_core.s3_import.history_comparison import lacks_purged
from dfs_core.s3_import.key_comparison import diff_key
from dfs_core.s3_import.key_diff import KeyDiff, Skip
from dfs_core.s3_import.key_writer import KeyWriter
from dfs_core.s3_import.local_bucket import digest, settle
from dfs_core.s3_import.provenance import FolderRecord, Records
from dfs_core.s3_import.settings_diff import Question, SettingChange
from dfs_core.s3_import.source import ObjectGone, SourceBucket, SourceUnusable
from dfs_core.s3_import.source_settings import ACL, BLOCK, CORS_ANY_ORIGIN, LABELS, LIFECYCLE, POLICY, VERSIONING
from dfs_core.s3_import.summary import ImportStats, verify_advice
from dfs_core.s3_import.version_comparison import IN_CLUSTER
from dfs_core.util.format import counted

_PUBLIC_OBJECTS = "public objects"
_MASS_REMOVAL = "mass removal"
_PERMISSIONS = {"tags": "s3:GetObjectTagging", "ACL": "s3:GetObjectAcl and may read the bucket's settings"}
_PAUSES = {BLOCK: "public access is blocked", LIFECYCLE: "lifecycle rules are off", VERSIONING: "versioning is enabled"}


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
        aliases: set[str] | None = None,
    ) -> None:
        """Prepare the import of the bucket `source` into `folder`.

        `report` receives each message for the user, and `progress` frequent status lines. With `versions`, all versions
        are copied instead of only the newest. With `replace`, local changes are overwritten. With `delete`, imported
        objects that no longer exist at the source are removed. See `Origin` for `aliases`.
        """
        self._client, self._source, self._folder = client, source, folder
        self._report, self._progress = report, progress
        self._options, self._aliases = Options(versions, delete, replace), set() if aliases is None else aliases
        self._records = Records(client, folder)

    def _note(self, text: str) -> None:
        self._report(f"{self._folder}: {text}")

    @asynccontextmanager
    async def _compared(self, options: Options) -> AsyncIterator[Comparison]:
        """Compare both sides, and name what cannot be imported or read."""
        found = Comparison(self._client, self._source, self._folder, options, self._report, self._progress)
        with confirmed_reads(), closing(found.spool):
            try:
                await found.run(self._aliases)
                await self._check_prefix(found)
                self._name_limitations(found)
                yield found
            except (asyncio.CancelledError, KeyboardInterrupt):
                for what in sorted(found.bucket.paused):  # from memory, so that the command ends at once
                    self._note(f"{_PAUSES[what]} until an import finishes without errors")
                raise

    async def _check_prefix(self, found: Comparison) -> None:
        """Name a prefix without objects. Unless it was imported before, it is probably mistyped: raise DfsError."""
        if not (self._source.prefix and found.is_source_empty):
            return
        text = f"the source has no object below s3://{self._source.name}/{self._source.prefix}"
        if not (found.imported or found.origin.is_at((await self._records.read(FolderRecord)).url)):
            raise DfsError(f"{text}: check the prefix")
        self._note(text)

    async def _name_keys(self, found: Comparison) -> None:
        """On the first import into the folder, say which access keys reach it."""
        if found.keys.notes and not found.origin.is_at((await self._records.read(FolderRecord)).url):
            for note in found.keys.notes:
                self._note(note)

    def _name_limitations(self, found: Comparison) -> None:
        for note in found.notes:
            self._note(f"cannot be imported: {note}")
        if count := found.skipped_versions:
            what = "1 older version or delete marker" if count == 1 else f"{count} older versions or delete markers"
            self._note(f"left out {what} of the source: add --versions to include all versions")
        for loss, count, example in found.losses:
            self._note(f"cannot be imported for {counted(count, 'object')}, such as {example}: {loss}")
        for why, count, example in found.stats.refused:
            self._note(f"{counted(count, 'object')} cannot be imported, such as {example}: {why}")
        for what in found.source_settings.denied if found.source_settings else ():
            self._note(f"{LABELS[what]}: the source's access key is not allowed to read this setting")
            found.stats.incomplete += 1
        for what, count, example in found.unread:
            self._note(
                f"the source denied access to the {what} of {counted(count, 'object')}, such as {example}: repeat the"
                f" command once the access key has the permission {_PERMISSIONS[what]}"
            )
            found.stats.incomplete += count

    def _name_remaining(self, found: Comparison) -> None:
        """Name the differences that an import with these options leaves."""
        for what in found.settings.kept:
            self._note(f"{LABELS[what]}: changed in the cluster, so not imported; --replace overwrites the change")
        for what in found.settings.own:
            self._note(f"{LABELS[what]}: set only in the cluster, and kept")
        for what in found.settings.withheld:
            self._note(f"{LABELS[what]}: not imported, because another setting cannot be read")
        for origin, count, example in found.only_here:
            what = "with a delete marker from the cluster or an older release, which --delete --replace removes"
            if origin:
                what = "with data that is only in the cluster"
                what += "" if origin == IN_CLUSTER else f", imported from {origin}, which may be another source"
            self._note(f"kept {counted(count, 'object')}, such as {example}, {what}")
        if count := found.stats.deleted_at_source:
            what = counted(count, "version" if found.rules.every_version else "object")
            verb, pronoun = ("is", "it") if count == 1 else ("are", "them")
            self._note(f"{what} deleted at the source {verb} still here: --delete removes {pronoun}")
        if count := found.stats.deleted_here:
            self._note(
                f"did not copy again what was deleted in the cluster ({counted(count, 'object')}):"
                " to import that too, repeat the command with --replace"
            )

    def _name_kept(self, found: Comparison, diff: KeyDiff) -> None:
        if diff.skip:
            found.stats.kept_local += 1
            self._report(f"{found.name_of(diff)}: {diff.skip.value}, so it is skipped")
        elif diff.purged:
            self._report(f"{found.name_of(diff)}: {lacks_purged(diff.purged)}, and is imported without that data")
        if diff.keeps_own_lock:
            self._report(f"{found.name_of(diff)}: keeps a retention or legal hold that was set in the cluster")

    # -- checking and printing

    async def compare(self) -> tuple[ImportStats, str]:
        """Report each difference, changing nothing. Return statistics and a one-line summary."""
        async with self._compared(self._options._replace(hashes=True)) as found:
            texts = [f"{LABELS[what]}: differs from the source" for what in found.settings.different]
            texts += [f"{_PAUSES[what]} until an import finishes" for what in found.local_settings.paused]
            if found.has_settings and not found.local_settings.exists:
                texts = ["the bucket does not exist in this cluster"]
            for text in texts:
                self._note(text)
            found.stats.different += len(texts)
            for diff in found.spool.diffs():
                if diff.differences:
                    self._report(f"{found.name_of(diff)}: {'; '.join([*diff.differences, *verify_advice(diff)])}")
            return found.stats, f"{self._folder}: {found.stats.verify_summary()}"

    async def preview(self, show: Callable[[str], None]) -> tuple[ImportStats, str]:
        """Pass each change that `run` would make to `show`, changing nothing. Return statistics and a summary."""
        async with self._compared(self._options) as found:
            await self._name_keys(found)
            for question in self._open_questions(found, await self._confirmed_before(found)):
                self._note(f"needs confirmation: {question.text}")
            if found.has_settings and not found.local_settings.exists:
                show(f"{self._folder}: create the bucket")
            for change in found.settings.changes:
                show(f"{self._folder}: {'set' if change.wanted else 'remove'} {LABELS[change.what]}")
            for what in found.local_settings.paused:
                show(f"{self._folder}: restore {LABELS[what]} after an unfinished import")
            for diff in found.spool.diffs():
                self._name_kept(found, diff)
                if diff.steps.changes_key:
                    show(f"{found.name_of(diff)}: {found.stats.add_planned(diff)}")
            self._name_remaining(found)
            return found.stats, f"{self._folder}: {found.stats.import_summary(dry_run=True)}"

    # -- confirmations

    async def _confirmed_before(self, found: Comparison) -> set[str]:
        record = await self._records.read(FolderRecord)
        is_valid = found.local_settings.exists and found.origin.is_at(record.url)
        return record.confirmed if is_valid else set()

    def _open_questions(self, found: Comparison, confirmed: set[str]) -> list[Question]:
        """Return the effects of this run that need a confirmation which the user has not given yet."""
        questions = [change.question for change in found.settings.changes if change.question]
        questions += found.settings.exposures if found.stores_objects else []
        if count := found.to_publish.total():
            text = (
                f"{counted(count, 'object')}, such as {found.to_publish.example()}, get an ACL that lets everyone read"
            )
            questions.append(Question(_PUBLIC_OBJECTS, text))
        if found.to_drop * 2 > found.imported:  # the bucket may have been emptied, or deleted and created again
            verb, noun = ("permanently deletes", "version") if found.rules.every_version else ("removes", "object")
            share = f"{found.to_drop} of {counted(found.imported, f'imported {noun}')}"
            questions.append(Question(_MASS_REMOVAL, f"--delete {verb} {share}, which the source no longer has"))
        return [question for question in questions if question.key not in confirmed]

    async def _ask(self, found: Comparison, confirm: Callable[[], bool], yes: bool) -> Sequence[Question]:
        """Ask the user about the open questions, remember the answer, and return those that were not confirmed."""
        standing = [*(change.question for change in found.settings.changes), *found.settings.exposures]
        keys = {question.key for question in standing if question}
        if found.local_settings.public & {"OBJECTS", "ACL"}:
            keys.add(digest(_PUBLIC_OBJECTS))
        confirmed = await self._confirmed_before(found) & keys  # a confirmation ends with its cause
        questions = self._open_questions(found, confirmed)
        for question in questions:
            self._note(f"{'confirmed' if yes else 'needs confirmation'}: {question.text}")
        if questions and (yes or confirm()):
            confirmed |= {question.key for question in questions}
            questions = []
        await self._records.write(FolderRecord(found.origin.url, confirmed))
        found.stats.unconfirmed = len(questions)
        return questions

    # -- applying

    async def run(self, confirm: Callable[[], bool] = lambda: False, *, yes: bool = False) -> tuple[ImportStats, str]:
        """Run the import, and return its statistics and a one-line summary.

        `confirm` is called at most once, before any change, if the effects that were just reported need a confirmation.
        With `yes`, they are confirmed in advance.
        """
        async with self._compared(self._options) as found, found.ledger.saving():
            await self._name_keys(found)
            declined = await self._ask(found, confirm, yes)
            if not found.local_settings.exists and (found.has_settings or found.keys.admitted.all_but):
                await found.bucket.create(found.origin.created_ms, found.keys.admitted)
            await self._ignore_acl_headers(found)
            changes = [_unconfirmed(each) if _is_declined(each, declined) else each for each in found.settings.changes]
            if _keeps_deleted(declined):
                found.rules = found.rules._replace(delete=False)
            if await self._set_first(found, changes) and not _stops_copying(found, declined):
                try:
                    await self._copy(found, declined)
                except SourceUnusable:
                    await self._name_paused(found)
                    raise
                await self._set_final(found, changes)
            else:
                self._note("no objects were copied, because that is not safe with the present settings")
            self._name_remaining(found)
            if _keeps_deleted(declined):
                self._note("kept everything that the source no longer has")
            if declined:
                self._note("not confirmed, so left out: repeat the command with --yes, or in a terminal")
            return found.stats, f"{self._folder}: {found.stats.import_summary()}"

    async def _ignore_acl_headers(self, found: Comparison) -> None:
        if found.source_settings is None or not found.source_settings.is_minio:
            return
        if await found.bucket.ignore_acl_headers() and found.local_settings.exists:
            self._note("from now on, uploads stay private even if they ask for a public ACL, as at MinIO")

    async def _set_first(self, found: Comparison, changes: Sequence[SettingChange]) -> bool:
        """Apply the settings that must precede the objects. Returns whether it is safe to copy objects."""
        essential = {POLICY, ACL, LIFECYCLE, *([VERSIONING] if found.rules.every_version else [])}
        changes = [change for change in changes if change.first != change.here]
        for change in changes:
            if not await self._set(found, change, change.first) and change.what in essential:
                return False
        if found.local_settings.public and any(change.what in (POLICY, ACL, BLOCK) for change in changes):
            await settle()
        local = found.local_settings
        if adopted := {what: value for what, value in found.settings.equal.items() if local.is_changed(what)}:
            await found.bucket.record(adopted)
        return True

    async def _set_final(self, found: Comparison, changes: Sequence[SettingChange]) -> None:
        """Apply the settings that grant access or delete data, and restore those that were paused."""
        if not found.has_settings:
            return
        changes = [change for change in changes if change.wanted != change.first]
        if found.stats.failed or found.unread.total():
            for change in changes:
                self._note(f"{LABELS[change.what]}: not imported until all objects are")
            await self._name_paused(found)
            return
        await found.bucket.resume()
        for change in changes:
            if change.what == ACL and found.stats.incomplete:  # the policy that limits it may be missing
                self._note(f"{LABELS[ACL]}: not imported until all other settings are")
            else:
                await self._set(found, change, change.wanted)

    async def _name_paused(self, found: Comparison) -> None:
        for what in (await found.bucket.read()).paused:
            self._note(f"{_PAUSES[what]} until an import finishes without errors")

    async def _set(self, found: Comparison, change: SettingChange, value: str) -> bool:
        """Give a setting the value `value`. Returns False, and reports why, if that fails."""
        try:
            await found.bucket.set(change.what, value, final=value == change.wanted and not change.is_partial)
        except (S3Error, DfsError) as error:
            self._note(f"{LABELS[change.what]}: cannot be set: {error}")
            found.stats.incomplete += 1
            return False
        if value == CORS_ANY_ORIGIN:
            self._note("CORS allows all origins, as at the source; 'mc cors' can restrict this")
        if value and change.what == LIFECYCLE:
            self._note("lifecycle rules count the age of the imported objects from today")
        return True

    async def _allow_public_objects(self, found: Comparison, declined: Sequence[Question]) -> str:
        """Return the permission for the public ACLs of objects, or "" if none is needed, confirmed or possible."""
        if not found.to_publish.total() or any(each.subject == _PUBLIC_OBJECTS for each in declined):
            return ""
        try:
            return await found.bucket.allow_public_objects()
        except (S3Error, DfsError) as error:
            self._note(f"public ACLs of objects: cannot be set: {error}")
            found.stats.incomplete += 1
            return ""

    async def _copy(self, found: Comparison, declined: Sequence[Question]) -> None:
        stats, rules = found.stats, found.rules
        permission = await self._allow_public_objects(found, declined)
        writer = KeyWriter(
            self._client,
            self._source,
            found.describer,
            found.origin,
            found.bucket,
            self._records,
            found.ledger,
            rules,
            stats,
            permission=permission,
        )
        node_errors: list[DfsError] = []

        async def apply(diff: KeyDiff) -> None:
            if _keeps_deleted(declined):
                diff = diff_key(diff.key, diff.source, diff.local, rules)
            try:
                if diff.steps.changes_key or diff.steps.adopted:
                    await writer.apply(diff if permission else _unpublished(diff, found))
            except VersionChanged:
                if rules.every_version:  # the history may be half written
                    raise DfsError("it changed in the cluster during the import") from None
                diff = dataclasses.replace(diff, skip=Skip.CHANGED)
            except ObjectGone:
                if rules.every_version or diff.local.shown or await self._source.exists(diff.source[-1].listed.key):
                    raise
                self._report(f"{found.name_of(diff)}: was deleted at the source during the import")
            except DfsError as error:
                if is_node_unreachable(error):
                    node_errors.append(error)
                raise
            self._name_kept(found, diff)
            self._progress(f"{self._folder}: {stats.import_summary()}")

        # Once the node has stayed away, each further object would wait for it. Those in flight must still be reported.
        diffs = takewhile(lambda _: not node_errors, found.spool.diffs())
        await for_each(diffs, lambda diff: found.guarded(found.name_of(diff), apply(diff)))
        if node_errors:
            raise node_errors[0]
        if stats.etag_changed:
            what = counted(stats.etag_changed, "object")
            self._note(f"{what} got a new ETag: the ETag at the source is not the MD5 of the content")
        if stats.copied and rules.every_version:
            old = "and their old ids do not work" if found.has_numeric_ids else "but their old ids still work"
            self._note(f"imported versions have new ids, {old}; delete markers have today's date")


def _stops_copying(found: Comparison, declined: Sequence[Question]) -> bool:
    """Return whether objects must wait for a confirmation. Without versioning, each version would replace the last."""
    no_versioning = any(each.what == VERSIONING and each.question in declined for each in found.settings.changes)
    return any(each.stops_copying for each in declined) or (no_versioning and found.rules.every_version)


def _keeps_deleted(declined: Sequence[Question]) -> bool:
    return any(each.subject == _MASS_REMOVAL for each in declined)


def _is_declined(change: SettingChange, declined: Sequence[Question]) -> bool:
    """Return whether a change lacks its confirmation. New lifecycle rules could delete the objects that are kept."""
    return change.question in declined or (change.what == LIFECYCLE and _keeps_deleted(declined))


def _unconfirmed(change: SettingChange) -> SettingChange:
    return change._replace(wanted=change.safe, first=change.safe, is_partial=True)


def _unpublished(diff: KeyDiff, found: Comparison) -> KeyDiff:
    """Return the steps for a key whose public ACLs were not confirmed, so that nothing is rewritten in vain."""
    if all(step.version.described.acl != PUBLIC_READ for step in diff.steps.appends):
        return diff
    source = [
        each._replace(described=each.described._replace(acl=found.describer.not_public))
        if each.described.acl == PUBLIC_READ
        else each
        for each in diff.source
    ]
    return diff_key(diff.key, source, diff.local, found.rules)
