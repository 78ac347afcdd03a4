"""Carry out the uploads and downloads of a sync, and set the attributes of files that need no download."""

from __future__ import annotations

import asyncio
import contextlib
import stat
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path

import msgspec

from dfs_core.client.concurrent_work import as_async, run_concurrently
from dfs_core.client.filename_key_mapping import is_folder_key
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
from dfs_core.sync.attribute_merge import with_mode
from dfs_core.sync.change_detection import attributes_match
from dfs_core.sync.execute.execution import Execution
from dfs_core.sync.execute.quota_room import OverQuota, advise_locally
from dfs_core.sync.folder_uploader import FolderUploader, UploadCandidate
from dfs_core.sync.name_mapping import looks_like_substitute
from dfs_core.sync.plan.steps import Step, SyncAction
from dfs_core.sync.record.base_entries import uploaded_version
from dfs_core.sync.retrieve import LocalFiles, folder_of, retrieve_entries
from dfs_core.sync.watchers import FullStoreWatcher

# Encloses the upload of keys, and yields a dict for their new version numbers (`Scheduler.uploading`).
Uploading = Callable[[Collection[str]], AbstractContextManager[dict[str, int]]]


class Downloads:
    """Carries out RETRIEVE and RENAME_FILE steps, and receives their results as their watcher."""

    def __init__(
        self, execution: Execution, moved: Callable[[int], None], recased: Mapping[str, Path] | None = None
    ) -> None:
        """`moved` is called with the number of bytes whenever some have been transferred.

        `recased` has the old paths, by key, of the files that `change_cases` has renamed to another letter case.
        """
        self._execution = execution
        self.moved = moved
        self._recased = recased or {}
        self._local_sources: dict[str, SameContent] = {}  # the local files that save a download, by the new key
        self._renames: dict[str, Step] = {}  # by the new key
        self._recorded_modes: dict[str, int] = {}  # see `StepModes.recorded`
        self.substituted: dict[str, Path] = {}  # the downloads that got a substitute name, by key

    async def run(self, steps: Sequence[Step]) -> None:
        execution = self._execution
        seen = execution.seen
        entries = sorted((step.pair.entry for step in steps if step.pair.entry), key=lambda entry: entry.key)
        if not entries:
            return
        self._local_sources = _local_sources(step for step in steps if step.pair.key not in self._recased)
        self._recorded_modes = {
            step.pair.key: step.modes.recorded for step in steps if step.source is not None or step.modes.disk
        }
        self._renames = {step.pair.key: step for step in steps if step.action is SyncAction.RENAME_FILE}
        await asyncio.to_thread(execution.recorder.directories_begin, (entry.key for entry in entries))
        local_files = LocalFiles(
            replaced={step.pair.key: step.expects for step in steps if step.expects is not None},
            same=self._local_sources,
            may_rename=[entry.key for entry in entries],
            key_of=seen.key_on_disk,
            modes={step.pair.key: step.modes.disk for step in steps if step.modes.disk},
            similar={step.pair.key: Path(seen.disk_path(step.similar)) for step in steps if step.similar},
            before_writing=partial(execution.recorder.downloads_begin, recorded_modes=self._recorded_modes),
        )
        outside_links = seen.options.policy.outside_links
        await retrieve_entries(
            execution.client, seen.root.key, seen.folder, entries, self, local_files, outside_links=outside_links
        )
        new_keys = (step.pair.key for step in steps if step.pair.found is None and not step.is_folder)
        execution.recorder.downloads_ended(new_keys)
        for entry in entries:
            if is_folder_key(entry.key):
                with contextlib.suppress(InvalidInput):  # a symlink is in its place, which the download has reported
                    self._record(entry, folder_of(seen.folder, seen.root.key, seen.key_on_disk(entry.key)))

    def _record(self, entry: KeyEntry, path: Path) -> None:
        _record_download(self._execution, entry, path, self._recorded_modes.get(entry.key, 0))

    def retrieved(self, outcome: Retrieved) -> None:
        report = self._execution.report
        entry = outcome.entry
        path = outcome.path
        self._record(entry, path)
        if looks_like_substitute(path.name):
            self.substituted[entry.key] = path
        if outcome.skipped:  # the file was already in place
            if old_path := self._recased.get(entry.key):
                report.done("rename", entry.key, path, entry.size, old_path)
            return
        source = self._local_sources.get(entry.key)
        if source is not None and source.moves and outcome.length == 0:  # the source was moved, and nothing downloaded
            self._execution.recorder.renamed(self._renames[entry.key])
            report.done("rename", entry.key, path, entry.size, source.path)
        elif not is_folder_key(entry.key):
            report.done("retrieve", entry.key, path, entry.size)

    def failed(self, problem: Problem) -> None:
        self._execution.report.failed(problem, reads_file=False)


def _local_sources(steps: Iterable[Step]) -> dict[str, SameContent]:
    """Return by key the local file from which a download is built, for the steps that have one."""
    sources = {}
    for step in steps:
        if step.source is None:
            continue
        source_step, content = step.source
        source_file = source_step.pair.found
        if source_file is not None and source_step.expects is not None:
            moves = step.action is SyncAction.RENAME_FILE
            sources[step.pair.key] = SameContent(Path(source_file.path), content, source_step.expects, moves)
    return sources


def _record_download(execution: Execution, entry: KeyEntry, path: Path, recorded_mode: int) -> None:
    execution.recorder.downloaded(entry, path, recorded_mode)
    if recorded_mode:  # another pass uploads the local change of the mode
        execution.report.retry()


async def touch_files(execution: Execution, steps: Sequence[Step]) -> None:
    """Carry out TOUCH steps: set the stored mtime and permissions on local files that have the stored content."""

    async def touch(step: Step) -> None:
        key, local_file, entry = step.pair
        assert local_file is not None and entry is not None
        with execution.report.per_file_errors(local_file.path):
            if await asyncio.to_thread(_touch, step, local_file, entry):
                execution.report.done("touch", key, local_file.path, local_file.facts.st_size)
            _record_download(execution, entry, Path(local_file.path), step.modes.recorded)

    await run_concurrently(as_async(steps), touch)


def _touch(step: Step, local_file: Found, entry: KeyEntry) -> bool:
    """Set the attributes, and return whether the file has them now. Does blocking I/O."""
    path = Path(local_file.path)
    mode = step.modes.disk or entry.mode
    if step.expects is None or not seems_unchanged(path, step.expects):
        raise FileThere(local_file.path, "it was modified during the sync")
    if disk.is_link(path) and not stat.S_ISLNK(entry.mode):
        return False  # the symlink may point outside the synced folder
    with where_supported():
        if stat.S_ISLNK(entry.mode):
            set_link_mtime(path, entry.mtime_ns)
        else:
            set_metadata(path, mode=mode, mtime_ns=entry.mtime_ns)
    return attributes_match(local_file._replace(facts=disk.lstat(path)), msgspec.structs.replace(entry, mode=mode))


class Uploads:
    """Carries out STORE steps, and receives their results as their watcher."""

    def __init__(self, execution: Execution, moved: Callable[[int], None], uploading: Uploading | None) -> None:
        self._execution = execution
        self.moved = moved
        self._uploading = uploading
        self.noted = execution.report.noted
        self._steps: dict[str, Step] = {}  # by key
        self._stored_modes: dict[str, int | None] = {}  # see `StepModes.stored`
        self.refused: list[Step] = []  # those for which the cluster had no room
        self.over_quota: OverQuota = {}
        self.versions: dict[str, int] = {}  # those that were created, by key

    async def run(self, steps: Sequence[Step]) -> None:
        """Upload the files of these steps without comparing them again."""
        execution = self._execution
        if not steps:
            return
        if any(step.modes.disk for step in steps):
            steps = await asyncio.to_thread(lambda: [_with_merged_mode(step) for step in steps])
        self._steps = {step.pair.key: step for step in steps}
        self._stored_modes = {step.pair.key: step.modes.stored for step in steps if step.modes.stored is not None}
        with contextlib.ExitStack() as stack:
            if self._uploading is not None:
                file_keys = [step.pair.key for step in steps if not step.is_folder]
                self.versions = stack.enter_context(self._uploading(file_keys))
            before_commit = execution.recorder.uploads_commit if execution.seen.is_two_way else None
            watcher = FullStoreWatcher(self)
            policy = execution.seen.options.policy
            uploader = FolderUploader(
                execution.client, watcher, policy, before_commit=before_commit, refusals=execution.refusals
            )
            await uploader.run(as_async(map(upload_candidate, steps)))

    def failed(self, problem: Problem) -> None:
        if isinstance(problem.error, QuotaExceeded):
            advise_locally(self._execution, problem.error)
            self.over_quota[problem.key] = self._steps[problem.key], problem.error
        elif isinstance(problem.error, NotEnoughCopies):
            self.refused.append(self._steps[problem.key])
        self._execution.report.failed(problem)

    def stored(self, found: Found, outcome: FileStored) -> None:
        self.stored_folder(found, outcome)
        self.versions[found.key] = outcome.version
        self._execution.report.done("store", found.key, found.path, outcome.size, sent=outcome.sent_bytes)

    def stored_folder(self, found: Found, outcome: FileStored) -> None:
        entry = uploaded_version(found, outcome, self._stored_modes.get(found.key))
        self._execution.recorder.synced(found, entry)
        self._execution.recorder.committed(entry.key)

    def unchanged(self, found: Found, entry: KeyEntry) -> None:
        self._execution.recorder.synced(found, entry)


def upload_candidate(step: Step) -> UploadCandidate:
    key, local_file, entry = step.pair
    assert local_file is not None
    if local_file.key != key:  # the cluster spells the name differently
        local_file = local_file._replace(key=key)
    opener = None
    if step.similar:
        opener = partial(_open_with_similar, step.similar)
    elif step.database is not None:
        is_stored = "" in step.database.stored  # "" stands for the database file, as opposed to its side files
        opener = partial(open_consistent, replaces=is_stored)
    return UploadCandidate(local_file, entry, mode=step.modes.stored, opener=opener, attributes=step.attributes)


def _open_with_similar(key: str, local_file: Found) -> FileSource:
    source = open_or_snapshot_blocking(local_file)
    source.similar_key = key
    return source


def _with_merged_mode(step: Step) -> Step:
    """Give the file of an upload the mode that was changed in the cluster meanwhile. Does blocking I/O."""
    local_file = step.pair.found
    mode = step.modes.disk
    if local_file is not None and mode:
        with contextlib.suppress(OSError):  # the mode on disk then stays different, as on a FAT disk
            disk.chmod(local_file.path, stat.S_IMODE(mode))
            if disk.lstat(local_file.path).st_mode == mode:
                return step._replace(pair=step.pair._replace(found=with_mode(local_file, mode)))
    return step
