"""Import one bucket: compare both sides, name what cannot be imported, then apply, print or check the difference.

`run` imports, `preview` prints what it would do, and `compare` checks. The methods `_name_*` tell the user about
something. While versions are being added, the settings that would act on a half-written history are *paused*
(`local_bucket.py`). An import that fails leaves them so.
"""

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
        self._client = client
        self._source = source
        self._folder = folder
        self._report = report
        self._progress = progress
        self._options = Options(versions, delete, replace)
        self._aliases = set() if aliases is None else aliases
        self._records = Records(client, folder)

    def _note(self, text: str) -> None:
        self._report(f"{self._folder}: {text}")

    @asynccontextmanager
    async def _compared(self, options: Options) -> AsyncIterator[Comparison]:
        """Compare both sides, and name what cannot be imported or read."""
        comparison = Comparison(self._client, self._source, self._folder, options, self._report, self._progress)
        with confirmed_reads(), closing(comparison.spool):
            try:
                await comparison.run(self._aliases)
                await self._check_prefix(comparison)
                self._name_limitations(comparison)
                yield comparison
            except (asyncio.CancelledError, KeyboardInterrupt):
                for what in sorted(comparison.bucket.paused):  # from memory, so that the command ends at once
                    self._note(f"{_PAUSES[what]} until an import finishes without errors")
                raise

    async def _is_first_import(self, comparison: Comparison) -> bool:
        """Return whether the last import into the folder, if there was any, had another source."""
        record = await self._records.read(FolderRecord)
        return not comparison.origin.is_at(record.url)

    async def _check_prefix(self, comparison: Comparison) -> None:
        """Name a prefix without objects. Unless it was imported before, it is probably mistyped: raise DfsError."""
        if not (self._source.prefix and comparison.is_source_empty):
            return
        text = f"the source has no object below s3://{self._source.name}/{self._source.prefix}"
        if not comparison.imported and await self._is_first_import(comparison):
            raise DfsError(f"{text}: check the prefix")
        self._note(text)

    async def _name_keys(self, comparison: Comparison) -> None:
        """On the first import into the folder, say which access keys reach it."""
        if comparison.keys.notes and await self._is_first_import(comparison):
            for note in comparison.keys.notes:
                self._note(note)

    def _name_limitations(self, comparison: Comparison) -> None:
        for note in comparison.notes:
            self._note(f"cannot be imported: {note}")
        if count := comparison.skipped_versions:
            what = "1 older version or delete marker" if count == 1 else f"{count} older versions or delete markers"
            self._note(f"left out {what} of the source: add --versions to include all versions")
        for loss, count, example in comparison.losses:
            self._note(f"cannot be imported for {counted(count, 'object')}, such as {example}: {loss}")
        for why, count, example in comparison.stats.refused:
            self._note(f"{counted(count, 'object')} cannot be imported, such as {example}: {why}")
        denied_settings = comparison.source_settings.denied if comparison.source_settings else {}
        for what, why in denied_settings.items():
            self._note(f"{LABELS[what]}: the source's access key is not allowed to read this setting ({why})")
            comparison.stats.incomplete += 1
        for what, count, example in comparison.unread:
            self._note(
                f"the source denied access to the {what} of {counted(count, 'object')}, such as {example}: repeat the"
                f" command once the access key has the permission {_PERMISSIONS[what]}"
            )
            comparison.stats.incomplete += count

    def _name_remaining(self, comparison: Comparison) -> None:
        """Name the differences that an import with these options leaves."""
        for what in comparison.settings.kept:
            self._note(f"{LABELS[what]}: changed in the cluster, so not imported; --replace overwrites the change")
        for what in comparison.settings.own:
            self._note(f"{LABELS[what]}: set only in the cluster, and kept")
        for what in comparison.settings.withheld:
            self._note(f"{LABELS[what]}: not imported, because another setting cannot be read")
        for origin, count, example in comparison.only_here:
            self._note(f"kept {counted(count, 'object')}, such as {example}, {_only_here_clause(origin)}")
        if count := comparison.stats.deleted_at_source:
            what = counted(count, "version" if comparison.rules.every_version else "object")
            if count == 1:
                self._note(f"{what} deleted at the source is still here: --delete removes it")
            else:
                self._note(f"{what} deleted at the source are still here: --delete removes them")
        if count := comparison.stats.deleted_here:
            self._note(
                f"did not copy again what was deleted in the cluster ({counted(count, 'object')}):"
                " to import that too, repeat the command with --replace"
            )

    def _name_kept(self, comparison: Comparison, diff: KeyDiff) -> None:
        """Name and count the changes in the cluster that the import of one key leaves."""
        name = comparison.name_of(diff)
        if diff.skip:
            comparison.stats.kept_local += 1
            self._report(f"{name}: {diff.skip.value}, so it is skipped")
        elif diff.purged:
            self._report(f"{name}: {lacks_purged(diff.purged)}, and is imported without that data")
        if diff.keeps_own_lock:
            self._report(f"{name}: keeps a retention or legal hold that was set in the cluster")

    # -- checking and printing

    async def compare(self) -> tuple[ImportStats, str]:
        """Report each difference, changing nothing. Return statistics and a one-line summary."""
        async with self._compared(self._options._replace(hashes=True)) as comparison:
            texts = [f"{LABELS[what]}: differs from the source" for what in comparison.settings.different]
            texts += [f"{_PAUSES[what]} until an import finishes" for what in comparison.local_settings.paused]
            if comparison.has_settings and not comparison.local_settings.exists:
                texts = ["the bucket does not exist in this cluster"]
            for text in texts:
                self._note(text)
            comparison.stats.different += len(texts)
            for diff in comparison.spool.diffs():
                if diff.differences:
                    self._report(f"{comparison.name_of(diff)}: {'; '.join([*diff.differences, *verify_advice(diff)])}")
            return comparison.stats, f"{self._folder}: {comparison.stats.verify_summary()}"

    async def preview(self, show: Callable[[str], None]) -> tuple[ImportStats, str]:
        """Pass each change that `run` would make to `show`, changing nothing. Return statistics and a summary."""
        async with self._compared(self._options) as comparison:
            await self._name_keys(comparison)
            for question in self._open_questions(comparison, await self._confirmed_before(comparison)):
                self._note(f"needs confirmation: {question.text}")
            if comparison.has_settings and not comparison.local_settings.exists:
                show(f"{self._folder}: create the bucket")
            for change in comparison.settings.changes:
                show(f"{self._folder}: {'set' if change.wanted else 'remove'} {LABELS[change.what]}")
            for what in comparison.local_settings.paused:
                show(f"{self._folder}: restore {LABELS[what]} after an unfinished import")
            for diff in comparison.spool.diffs():
                self._name_kept(comparison, diff)
                if diff.steps.changes_key:
                    show(f"{comparison.name_of(diff)}: {comparison.stats.add_planned(diff)}")
            self._name_remaining(comparison)
            return comparison.stats, f"{self._folder}: {comparison.stats.import_summary(dry_run=True)}"

    # -- confirmations

    async def _confirmed_before(self, comparison: Comparison) -> set[str]:
        """Return the keys of the questions that the user has confirmed for this source and this bucket."""
        record = await self._records.read(FolderRecord)
        is_valid = comparison.local_settings.exists and comparison.origin.is_at(record.url)
        return record.confirmed if is_valid else set()

    def _open_questions(self, comparison: Comparison, confirmed: set[str]) -> list[Question]:
        """Return the effects of this run that need a confirmation which the user has not given yet."""
        questions = [change.question for change in comparison.settings.changes if change.question]
        if comparison.stores_objects:
            questions += comparison.settings.exposures
        if count := comparison.to_publish.total():
            objects = f"{counted(count, 'object')}, such as {comparison.to_publish.example()}"
            questions.append(Question(_PUBLIC_OBJECTS, f"{objects}, get an ACL that lets everyone read"))
        removes_most = comparison.to_drop * 2 > comparison.imported
        if removes_most:  # the bucket may have been emptied, or deleted and created again
            questions.append(_mass_removal_question(comparison))
        return [question for question in questions if question.key not in confirmed]

    async def _ask(self, comparison: Comparison, confirm: Callable[[], bool], yes: bool) -> Sequence[Question]:
        """Ask the user about the open questions, remember the answer, and return those that were not confirmed."""
        confirmed_before = await self._confirmed_before(comparison)
        confirmed = confirmed_before & _lasting_questions(comparison)
        questions = self._open_questions(comparison, confirmed)
        for question in questions:
            self._note(f"{'confirmed' if yes else 'needs confirmation'}: {question.text}")
        if questions and (yes or confirm()):
            confirmed |= {question.key for question in questions}
            questions = []
        await self._records.write(FolderRecord(comparison.origin.url, confirmed))
        comparison.stats.unconfirmed = len(questions)
        return questions

    # -- applying

    async def run(self, confirm: Callable[[], bool] = lambda: False, *, yes: bool = False) -> tuple[ImportStats, str]:
        """Run the import, and return its statistics and a one-line summary.

        `confirm` is called at most once, before any change, if the effects that were just reported need a confirmation.
        With `yes`, they are confirmed in advance.
        """
        async with self._compared(self._options) as comparison, comparison.ledger.saving():
            await self._name_keys(comparison)
            declined = await self._ask(comparison, confirm, yes)
            # The bucket's folder entry holds its settings, and says which imported access keys it admits.
            admits_imported_keys = comparison.keys.admitted.all_but
            needs_bucket_entry = comparison.has_settings or admits_imported_keys
            if needs_bucket_entry and not comparison.local_settings.exists:
                await comparison.bucket.create(comparison.origin.created_ms, comparison.keys.admitted)
            await self._ignore_acl_headers(comparison)
            changes = [_as_confirmed(change, declined) for change in comparison.settings.changes]
            if _keeps_deleted(declined):
                comparison.rules = comparison.rules._replace(delete=False)
            are_settings_safe = await self._set_first(comparison, changes)
            if are_settings_safe and not _stops_copying(comparison, declined):
                try:
                    await self._copy(comparison, declined)
                except SourceUnusable:
                    await self._name_paused(comparison)
                    raise
                await self._set_final(comparison, changes)
            else:
                self._note("no objects were copied, because that is not safe with the present settings")
            self._name_remaining(comparison)
            if _keeps_deleted(declined):
                self._note("kept everything that the source no longer has")
            if declined:
                self._note("not confirmed, so left out: repeat the command with --yes, or in a terminal")
            return comparison.stats, f"{self._folder}: {comparison.stats.import_summary()}"

    async def _ignore_acl_headers(self, comparison: Comparison) -> None:
        if comparison.source_settings is None or not comparison.source_settings.is_minio:
            return
        has_changed = await comparison.bucket.ignore_acl_headers()
        if has_changed and comparison.local_settings.exists:
            self._note("from now on, uploads stay private even if they ask for a public ACL, as at MinIO")

    async def _set_first(self, comparison: Comparison, changes: Sequence[SettingChange]) -> bool:
        """Apply the settings that must precede the objects. Returns whether it is safe to copy objects."""
        essential = {POLICY, ACL, LIFECYCLE}
        if comparison.rules.every_version:
            essential.add(VERSIONING)
        changes = [change for change in changes if change.first != change.here]
        for change in changes:
            was_set = await self._set(comparison, change, change.first)
            if not was_set and change.what in essential:
                return False
        local = comparison.local_settings
        if local.public and any(change.what in (POLICY, ACL, BLOCK) for change in changes):
            await settle()
        # A setting that was changed in the cluster to the source's value counts as imported from now on.
        adopted = {what: value for what, value in comparison.settings.equal.items() if local.is_changed(what)}
        if adopted:
            await comparison.bucket.record(adopted)
        return True

    async def _set_final(self, comparison: Comparison, changes: Sequence[SettingChange]) -> None:
        """Apply the settings that grant access or delete data, and restore those that were paused."""
        if not comparison.has_settings:
            return
        changes = [change for change in changes if change.wanted != change.first]
        if comparison.stats.failed or comparison.unread.total():
            for change in changes:
                self._note(f"{LABELS[change.what]}: not imported until all objects are")
            await self._name_paused(comparison)
            return
        await comparison.bucket.resume()
        for change in changes:
            if change.what == ACL and comparison.stats.incomplete:  # the policy that limits it may be missing
                self._note(f"{LABELS[ACL]}: not imported until all other settings are")
            else:
                await self._set(comparison, change, change.wanted)

    async def _name_paused(self, comparison: Comparison) -> None:
        for what in (await comparison.bucket.read()).paused:
            self._note(f"{_PAUSES[what]} until an import finishes without errors")

    async def _set(self, comparison: Comparison, change: SettingChange, value: str) -> bool:
        """Give a setting the value `value`. Returns False, and reports why, if that fails."""
        is_source_value = value == change.wanted and not change.is_partial
        try:
            await comparison.bucket.set(change.what, value, final=is_source_value)
        except (S3Error, DfsError) as error:
            self._note(f"{LABELS[change.what]}: cannot be set: {error}")
            comparison.stats.incomplete += 1
            return False
        if value == CORS_ANY_ORIGIN:
            self._note("CORS allows all origins, as at the source; 'mc cors' can restrict this")
        if value and change.what == LIFECYCLE:
            self._note("lifecycle rules count the age of the imported objects from today")
        return True

    async def _allow_public_objects(self, comparison: Comparison, declined: Sequence[Question]) -> str:
        """Return the permission for the public ACLs of objects, or "" if none is needed, confirmed or possible."""
        if not comparison.to_publish.total() or any(question.subject == _PUBLIC_OBJECTS for question in declined):
            return ""
        try:
            return await comparison.bucket.allow_public_objects()
        except (S3Error, DfsError) as error:
            self._note(f"public ACLs of objects: cannot be set: {error}")
            comparison.stats.incomplete += 1
            return ""

    async def _copy(self, comparison: Comparison, declined: Sequence[Question]) -> None:
        """Carry out the steps of all keys."""
        stats = comparison.stats
        rules = comparison.rules
        permission = await self._allow_public_objects(comparison, declined)
        writer = KeyWriter(
            self._client,
            self._source,
            comparison.describer,
            comparison.origin,
            comparison.bucket,
            self._records,
            comparison.ledger,
            rules,
            stats,
            permission=permission,
        )
        node_errors: list[DfsError] = []

        async def apply(diff: KeyDiff) -> None:
            if _keeps_deleted(declined):  # the rules no longer have --delete
                diff = diff_key(diff.key, diff.source, diff.local, rules)
            try:
                if diff.steps.changes_key or diff.steps.adopted:
                    await writer.apply(diff if permission else _unpublished(diff, comparison))
            except VersionChanged:
                if rules.every_version:  # the history may be half written
                    raise DfsError("it changed in the cluster during the import") from None
                diff = dataclasses.replace(diff, skip=Skip.CHANGED)
            except ObjectGone:
                # That is harmless only if the key now exists on neither side.
                if rules.every_version or diff.local.shown or await self._source.exists(diff.source[-1].listed.key):
                    raise
                self._report(f"{comparison.name_of(diff)}: was deleted at the source during the import")
            except DfsError as error:
                if is_node_unreachable(error):
                    node_errors.append(error)
                raise
            self._name_kept(comparison, diff)
            self._progress(f"{self._folder}: {stats.import_summary()}")

        # Once the node has stayed away, each further object would wait for it. Those in flight must still be reported.
        diffs = takewhile(lambda _: not node_errors, comparison.spool.diffs())
        await for_each(diffs, lambda diff: comparison.guarded(comparison.name_of(diff), apply(diff)))
        if node_errors:
            raise node_errors[0]
        self._name_new_identifiers(comparison)

    def _name_new_identifiers(self, comparison: Comparison) -> None:
        """Name the ETags and version ids that differ from those at the source."""
        stats = comparison.stats
        if stats.etag_changed:
            what = counted(stats.etag_changed, "object")
            self._note(f"{what} got a new ETag: the ETag at the source is not the MD5 of the content")
        if stats.copied and comparison.rules.every_version:
            old = "and their old ids do not work" if comparison.has_numeric_ids else "but their old ids still work"
            self._note(f"imported versions have new ids, {old}; delete markers have today's date")


def _only_here_clause(origin: str) -> str:
    """Return in words what a key has that the source lacks. `origin` is `KeyDiff.foreign`."""
    if not origin:
        return "with a delete marker from the cluster or an older release, which --delete --replace removes"
    if origin == IN_CLUSTER:
        return "with data that is only in the cluster"
    return f"with data that is only in the cluster, imported from {origin}, which may be another source"


def _mass_removal_question(comparison: Comparison) -> Question:
    if comparison.rules.every_version:
        effect = f"permanently deletes {comparison.to_drop} of {counted(comparison.imported, 'imported version')}"
    else:
        effect = f"removes {comparison.to_drop} of {counted(comparison.imported, 'imported object')}"
    return Question(_MASS_REMOVAL, f"--delete {effect}, which the source no longer has")


def _lasting_questions(comparison: Comparison) -> set[str]:
    """Return the keys of the questions whose cause still exists. A confirmation ends with its cause."""
    keys = {change.question.key for change in comparison.settings.changes if change.question}
    keys |= {question.key for question in comparison.settings.exposures}
    if comparison.local_settings.public & {"OBJECTS", "ACL"}:
        keys.add(digest(_PUBLIC_OBJECTS))
    return keys


def _stops_copying(comparison: Comparison, declined: Sequence[Question]) -> bool:
    """Return whether objects must wait for a confirmation. Without versioning, each version would replace the last."""
    if any(question.stops_copying for question in declined):
        return True
    changes = comparison.settings.changes
    lacks_versioning = any(change.what == VERSIONING and change.question in declined for change in changes)
    return lacks_versioning and comparison.rules.every_version


def _keeps_deleted(declined: Sequence[Question]) -> bool:
    """Return whether the user has not confirmed that --delete removes most of the imported objects."""
    return any(question.subject == _MASS_REMOVAL for question in declined)


def _as_confirmed(change: SettingChange, declined: Sequence[Question]) -> SettingChange:
    """Return `change`, or only its safe part if it lacks a confirmation."""
    may_delete_kept_objects = change.what == LIFECYCLE and _keeps_deleted(declined)
    if change.question in declined or may_delete_kept_objects:
        return change._replace(wanted=change.safe, first=change.safe, is_partial=True)
    return change


def _unpublished(diff: KeyDiff, comparison: Comparison) -> KeyDiff:
    """Return the steps for a key whose public ACLs were not confirmed, so that nothing is rewritten in vain."""
    if all(step.version.described.acl != PUBLIC_READ for step in diff.steps.appends):
        return diff
    source = []
    for version in diff.source:
        described = version.described
        if described.acl == PUBLIC_READ:
            described = described._replace(acl=comparison.describer.not_public)
        source.append(version._replace(described=described))
    return diff_key(diff.key, source, diff.local, comparison.rules)
