"""Carry out the uploads and downloads of a sync, and set the attributes of files that need no download."""

from __future__ import annotations

import asyncio
import contextlib
import stat
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from functools import partial
from pathlib import Path

import msgspec

from dfs_core.client.concurrent_work import as_async, run_concurrently
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.folders.attribute_merge import with_mode
from dfs_core.client.folders.change_detection import attributes_match
from dfs_core.client.folders.execute.execution import Execution
from dfs_core.client.folders.execute.quota_room import OverQuota, advise_locally
from dfs_core.client.folders.folder_uploader import FolderUploader, UploadCandidate
from dfs_core.client.folders.name_mapping import looks_like_substitute
from dfs_core.client.folders.plan.steps import Step, SyncAction
from dfs_core.client.folders.record.base_entries import uploaded_version
from dfs_core.client.folders.retrieve import LocalFiles, folder_of, retrieve_entries
from dfs_core.client.folders.watchers import FullStoreWatcher
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.atomic_file_swap import seems_unchanged
from dfs_core.client.local_files.content_reuse import SameContent
from dfs_core.client.local_files.file_metadata import set_metadata, where_supported
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.local_files.symlink_following import set_link_mtime
from dfs_core.client.local_files.upload_sources import FileSource
from dfs_core.client.transfers.download import Retrieved
from dfs_core.client.tree import Problem
from dfs_core.client.units.sqlite.snapshot import open_consistent
from dfs_core.client.units.sqlite.sources import open_or_snapshot_blocking
from dfs_core.encoding.control_messages import FileStored, KeyEntry
from dfs_core.errors import FileThere, InvalidInput, NotEnoughCopies, QuotaExceeded

# Encloses the upload of keys, and yields a dict for their new version numbers (`Scheduler.uploading`).
Uploading = Callable[[Collection[str]], AbstractContextManager[dict[str, int]]]


class Downloads:
    """Carries out RETRIEVE and RENAME_FILE steps, and receives their results as their watcher."""

    def __init__(self, run: Execution, moved: Callable[[int], None], recased: Mapping[str, Path] | None = None) -> None:
        """`recased` has the old paths, by key, of the files that have been renamed by `change_cases`."""
        self._run, self.moved, self._recased = run, moved, recased or {}
        self._special: dict[str, Step] = {}  # the steps that have a source or a mode, by key
        self.substituted: dict[str, Path] = {}  # the downloads that got a substitute name, by key

    async def run(self, steps: Sequence[Step]) -> None:
        run, seen = self._run, self._run.seen
        entries = sorted((step.pair.entry for step in steps if step.pair.entry), key=lambda entry: entry.key)
        if not entries:
            return
        self._special = {step.pair.key: step for step in steps if step.source is not None or step.modes.disk}
        local_files = LocalFiles(
            replaced={step.pair.key: step.expects for step in steps if step.expects is not None},
            same={
                key: same for key, step in self._special.items() if key not in self._recased and (same := _same(step))
            },
            may_rename=[entry.key for entry in entries],
            key_of=seen.key_on_disk,
            modes={key: step.modes.disk for key, step in self._special.items() if step.modes.disk},
            similar={step.pair.key: Path(seen.disk_path(step.similar)) for step in steps if step.similar},
        )
        outside_links = seen.options.policy.outside_links
        await retrieve_entries(
            run.client, seen.root.key, seen.folder, entries, self, local_files, outside_links=outside_links
        )
        run.recorder.downloads_ended(step.pair.key for step in steps if step.pair.found is None and not step.is_folder)
        for entry in entries:
            if is_folder_key(entry.key):
                with suppress(InvalidInput):  # a symlink is in its place, which the download has reported
                    self._record(entry, folder_of(seen.folder, seen.root.key, seen.key_on_disk(entry.key)))

    def _record(self, entry: KeyEntry, path: Path) -> None:
        step = self._special.get(entry.key)
        _record_download(self._run, entry, path, step.modes.recorded if step is not None else 0)

    def retrieved(self, outcome: Retrieved) -> None:
        run, entry, path = self._run, outcome.entry, outcome.path
        self._record(entry, path)
        if looks_like_substitute(path.name):
            self.substituted[entry.key] = path
        step = self._special.get(entry.key)
        same = _same(step) if step is not None and entry.key not in self._recased else None
        if outcome.skipped:
            if old := self._recased.get(entry.key):
                run.report.done("rename", entry.key, path, entry.size, old)
        elif same is not None and same.moves and not outcome.length:
            run.recorder.renamed(entry.key)
            run.report.done("rename", entry.key, path, entry.size, same.path)
        elif not is_folder_key(entry.key):
            run.report.done("retrieve", entry.key, path, entry.size)

    def failed(self, problem: Problem) -> None:
        self._run.report.failed(problem, reads_file=False)


def _same(step: Step) -> SameContent | None:
    """Return the local file from which a download is built, if it has one."""
    if step.source is None or (old := step.source.step).pair.found is None or old.expects is None:
        return None
    return SameContent(
        Path(old.pair.found.path), step.source.content, old.expects, step.action is SyncAction.RENAME_FILE
    )


def _record_download(run: Execution, entry: KeyEntry, path: Path, recorded_mode: int) -> None:
    run.recorder.downloaded(entry, path, recorded_mode)
    if recorded_mode:  # another pass uploads the local change of the mode
        run.report.retry()


async def touch_files(run: Execution, steps: Sequence[Step]) -> None:
    """Carry out TOUCH steps: set the stored mtime and permissions on local files that have the stored content."""

    async def touch(step: Step) -> None:
        key, found, entry = step.pair
        assert found is not None and entry is not None
        with run.report.per_file_errors(found.path):
            if await asyncio.to_thread(_touch, step, found, entry):
                run.report.done("touch", key, found.path, found.facts.st_size)
            _record_download(run, entry, Path(found.path), step.modes.recorded)

    await run_concurrently(as_async(steps), touch)


def _touch(step: Step, found: Found, entry: KeyEntry) -> bool:
    """Set the attributes, and return whether the file has them now. Does blocking I/O."""
    path, mode = Path(found.path), step.modes.disk or entry.mode
    if step.expects is None or not seems_unchanged(path, step.expects):
        raise FileThere(found.path, "it was modified during the sync")
    if disk.is_link(path) and not stat.S_ISLNK(entry.mode):
        return False  # the symlink may point outside the synced folder
    with where_supported():
        if stat.S_ISLNK(entry.mode):
            set_link_mtime(path, entry.mtime_ns)
        else:
            set_metadata(path, mode=mode, mtime_ns=entry.mtime_ns)
    return attributes_match(found._replace(facts=disk.lstat(path)), msgspec.structs.replace(entry, mode=mode))


class Uploads:
    """Carries out STORE steps, and receives their results as their watcher."""

    def __init__(self, run: Execution, moved: Callable[[int], None], uploading: Uploading | None) -> None:
        self._run, self.moved, self._uploading = run, moved, uploading
        self.noted = run.report.noted
        self._steps: dict[str, Step] = {}
        self.refused: list[Step] = []  # those for which the cluster had no room
        self.over_quota: OverQuota = {}
        self._modes: dict[str, int | None] = {}
        self.versions: dict[str, int] = {}  # those that were created, by key

    async def run(self, steps: Sequence[Step]) -> None:
        """Upload the files of these steps without comparing them again."""
        run = self._run
        if not steps:
            return
        if any(step.modes.disk for step in steps):
            steps = await asyncio.to_thread(lambda: [_with_merged_mode(step) for step in steps])
        self._steps = {step.pair.key: step for step in steps}
        self._modes = {step.pair.key: step.modes.stored for step in steps if step.modes.stored is not None}
        with contextlib.ExitStack() as stack:
            if self._uploading is not None:
                self.versions = stack.enter_context(
                    self._uploading([one.pair.key for one in steps if not one.is_folder])
                )
            record = run.recorder.uploads_commit if run.seen.is_two_way else None
            uploader = FolderUploader(
                run.client, FullStoreWatcher(self), run.seen.options.policy, before_commit=record, refusals=run.refusals
            )
            await uploader.run(as_async(map(upload_candidate, steps)))

    def failed(self, problem: Problem) -> None:
        if isinstance(problem.error, QuotaExceeded):
            advise_locally(self._run, problem.error)
            self.over_quota[problem.key] = self._steps[problem.key], problem.error
        elif isinstance(problem.error, NotEnoughCopies):
            self.refused.append(self._steps[problem.key])
        self._run.report.failed(problem)

    def stored(self, found: Found, outcome: FileStored) -> None:
        self.stored_folder(found, outcome)
        self.versions[found.key] = outcome.version
        self._run.report.done("store", found.key, found.path, outcome.size, sent=outcome.sent_bytes)

    def stored_folder(self, found: Found, outcome: FileStored) -> None:
        self._run.recorder.synced(found, uploaded_version(found, outcome, self._modes.get(found.key)))

    def unchanged(self, found: Found, entry: KeyEntry) -> None:
        self._run.recorder.synced(found, entry)


def upload_candidate(step: Step) -> UploadCandidate:
    (key, found, entry), unit = step.pair, step.database
    assert found is not None
    opener = partial(open_consistent, replaces="" in unit.stored) if unit is not None else None
    if step.similar:
        opener = partial(_open_with_similar, step.similar)
    found = found if found.key == key else found._replace(key=key)
    return UploadCandidate(found, entry, mode=step.modes.stored, opener=opener, attributes=step.attributes)


def _open_with_similar(key: str, found: Found) -> FileSource:
    source = open_or_snapshot_blocking(found)
    source.similar_key = key
    return source


def _with_merged_mode(step: Step) -> Step:
    """Give the file of an upload the mode that was changed in the cluster meanwhile. Does blocking I/O."""
    found, mode = step.pair.found, step.modes.disk
    if found is not None and mode:
        with contextlib.suppress(OSError):  # the mode on disk then stays different, as on a FAT disk
            disk.chmod(found.path, stat.S_IMODE(mode))
            if disk.lstat(found.path).st_mode == mode:
                return step._replace(pair=step.pair._replace(found=with_mode(found, mode)))
    return step
