"""Run one download job: choose a local path for each requested file or folder, then write them concurrently.

`tasks.py` defines jobs, rows, records and slots. The job's requests are in `OwnJob.downloads`. Each is updated there
when it gets its path and when it is done, so a job that continues writes only the rest, and to the same paths.
"""

from __future__ import annotations

import asyncio
import posixpath
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractContextManager
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from msgspec.structs import replace

from dfs_core.client import IfExists, Place
from dfs_core.client.progress.job_progress import job_name
from dfs_core.client.progress.jobs import RunningJob
from dfs_core.util.format import shell_word
from dfs_tui.cluster import local_fs
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.state import node_names
from dfs_tui.key_names import KEY_OF
from dfs_tui.transfers.own_job import FAILURES_LOGGED_MAX, OwnJob
from dfs_tui.transfers.progress import DOWNLOAD_ADVICE, SOURCE, FolderDownloadTracker, hint_for, with_hint
from dfs_tui.transfers.state import DownloadRequest
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.shell_commands import operands

if TYPE_CHECKING:
    from dfs_core.client import Client, Retrieved
    from dfs_tui.app.event_bridge import RunningAction
    from dfs_tui.transfers.tasks import OwnTransfers

R = TypeVar("R")
OnWritten = Callable[[str], Awaitable[None]]  # gets the local path of each request that this run completes


class _Written(NamedTuple):
    """The outcome of the download of one file or folder."""

    path: str
    is_skipped: bool = False  # the local file exists and was kept
    replaces: bool = False  # it has overwritten a local file


class DownloadRunner:
    """One run of a download job. If `row` has an unfinished job, this run continues that job."""

    def __init__(
        self, transfers: OwnTransfers, requests: Sequence[DownloadRequest], row: str, *, is_temporary: bool
    ) -> None:
        self._transfers = transfers
        self._bridge = transfers.bridge
        now_ns = time.time_ns()
        work = [replace(request, begun_ns=request.begun_ns or now_ns) for request in requests]
        job = RunningJob("retrieve", job_name([request.key for request in requests]))
        self._own_job = OwnJob(row, job, work=work, is_temporary=is_temporary)
        self._keys_without_path: set[str] = set()  # of the requests that have failed in `_prepare_paths`

    async def run(self, on_written: OnWritten | None = None) -> list[str]:
        """Download all requests. Return the local path of each, even if skipped, or "" after a reported failure."""
        own_job, job = self._own_job, self._own_job.job
        request_count = len(own_job.downloads)
        await self._prepare_paths()
        if job.files_failed == request_count:
            return [""] * request_count
        self._set_place_and_totals()
        async with self._transfers.track(own_job):
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(self._complete(index, on_written)) for index in range(request_count)]
            paths = [task.result() for task in tasks]
            if request_count == 1 and paths[0]:
                own_job.path = paths[0]
                job.place = self._shown_path(paths[0])
            job.end(job.error or None)
        return paths

    async def _prepare_paths(self) -> None:
        """Give each request its local path. A failure is counted and reported, and does not stop the others."""
        requests = self._own_job.downloads
        for index, request in enumerate(requests):
            try:
                requests[index] = await self._with_path(request)
            except SourceError as error:
                self._keys_without_path.add(request.key)
                self._own_job.job.file_failed(request.key, str(error))
                self._report_failure(request, error)

    async def _with_path(self, request: DownloadRequest) -> DownloadRequest:
        """Return `request` with its local path, whose directory then exists. Raises SourceError."""
        if request.path:
            await local_fs.prepare_subdirectories(request.base, posixpath.dirname(request.path))
            return request
        place, leaf = local_fs.local_names(request.place, request.base, request.leaf)
        await local_fs.prepare_subdirectories(request.base, place)
        path = await continued_path(self._transfers, request)
        path = path or await local_fs.prepare_target(place, leaf, request.if_exists, folder=request.is_folder)
        if not request.base:
            return replace(request, path=path)
        # Make `base` absolute too, because the job may continue in another working directory.
        *subdirectories, _ = place[len(request.base) :].split("/")  # base "out/", place "out/a/b/": ["a", "b"]
        absolute_base = Path(path).parents[len(subdirectories)]  # path "/home/me/out/a/b/file": "/home/me/out"
        return replace(request, path=path, base=f"{absolute_base}/")

    def _set_place_and_totals(self) -> None:
        job, requests = self._own_job.job, self._own_job.downloads
        paths = [request.path for request in requests if request.path]
        job.place = self._shown_path(paths[0] if len(requests) == 1 else posixpath.commonpath(paths))
        file_keys = [key for request in requests for key in request.keys or (request.key,)]
        job.set_total(sum(request.size_bytes for request in requests), len(file_keys))
        self._own_job.keys = frozenset(file_keys)

    async def _complete(self, index: int, on_written: OnWritten | None) -> str:
        """Download the request at `index` unless it is done. Returns its local path, or "" if it has failed."""
        request = self._own_job.downloads[index]
        if request.is_done:
            _count_as_done(self._own_job.job, request)
            return request.path
        if request.key in self._keys_without_path:
            return ""
        path = await self._retrieve(request)
        if not path:
            return ""
        self._own_job.downloads[index] = replace(request, is_done=True)
        self._own_job.save(download=self._own_job.downloads[index], index=index)
        if on_written is not None:
            await on_written(path)
        return path

    def _download_action(self, request: DownloadRequest) -> AbstractContextManager[RunningAction]:
        """Return a context that lists a download among the user's actions. It logs and suppresses a SourceError."""
        error_prefix = f"{request.key} {'was not fully retrieved' if request.is_folder else 'was not retrieved'}"
        return self._bridge.track_action(
            retrieve_line(request), error_prefix, retrieve_again(request), is_transfer=True
        )

    def _report_failure(self, request: DownloadRequest, error: SourceError) -> None:
        """List and log a download that could not begin, just like one that fails later."""
        with self._download_action(request):
            raise error

    async def _retrieve(self, request: DownloadRequest) -> str:
        """Download one file or folder and report the outcome. Returns its local path, or "" if it has failed."""
        write = self._write_folder if request.is_folder else self._write_file
        with self._download_action(request) as action:
            try:
                written = await write(request)
            except SourceError as error:
                hint = hint_for(error.__cause__, DOWNLOAD_ADVICE)
                self._own_job.hint = self._own_job.hint or hint
                raise SourceError(with_hint(str(error), hint)) from error
            shown = self._shown_path(written.path)
            action.outcome = "skipped" if written.is_skipped else shown
            if written.is_skipped:
                action.message = f"Skipped {request.key}: {shown} exists"
            elif self._transfers.in_browser:
                action.message = f"Your browser is downloading {request.key}"
            elif written.replaces:
                action.message = f"Retrieved {request.key} to {shown}, replacing the existing file"
            else:
                action.message = f"Retrieved {request.key} to {shown}"
            return written.path
        return ""  # the context has logged and suppressed a SourceError

    def _shown_path(self, path: str) -> str:
        return "your browser" if self._transfers.in_browser else fmt.tilde(path)

    async def _run_in_slot(self, size_bytes: int, download: Callable[[Client], Awaitable[R]]) -> R:
        """Call `download` as soon as a slot is free, and again after each pause."""

        async def attempt() -> R:
            async with self._transfers.hold_slot(self._own_job.job, size_bytes):
                return await self._bridge.source.call(download, wait_s=None)

        async def on_pause() -> None:
            self._transfers.show(self._own_job)  # the counts now include the files that were still being written
            self._transfers.show_pause(self._own_job)

        return await self._own_job.gate.run_unpaused(attempt, on_pause)

    async def _write_file(self, request: DownloadRequest) -> _Written:
        job = self._own_job.job
        key, path, if_exists = request.key, request.path, request.if_exists
        progress, notes = job.file_progress(), list[str]()

        async def download(client: Client) -> Retrieved:
            from dfs_core.client.transfers.download_target import replacing_unless  # imported here for a faster start
            from dfs_core.sync.downloaded_rules import DownloadedRules

            client.jobs.add(job, SOURCE)
            job.started(key)
            place = Place(Path(path), if_exists)
            if if_exists is IfExists.REPLACE:  # but not a file that has changed since the user agreed
                place = await asyncio.to_thread(replacing_unless, request.has_changed, place.path)
            async with DownloadedRules(if_exists, lambda _, text: notes.append(text)) as rules:
                await rules.protect(place.path)
                return await client.retrieve_path(
                    key,
                    path,
                    version=request.version,
                    progress=progress,
                    if_exists=place.if_exists,
                    follow=False,
                    replaces=place.replaces,
                )

        try:
            replaces = if_exists is IfExists.REPLACE and bool(await local_fs.existing_paths([path]))
            done = await self._run_in_slot(request.size_bytes, download)
        except SourceError as error:
            job.file_failed(key, str(error))
            raise
        for text in notes:
            self._bridge.note(Level.INFO, text)
        progress(request.size_bytes)
        job.file_done(key, request.size_bytes, unchanged=done.skipped)
        # `done.path` has its symlinks resolved, so it is shown only if the client may have added a number to the name.
        written_path = str(done.path) if if_exists is IfExists.NUMBER else path
        return _Written(written_path, is_skipped=done.skipped, replaces=replaces)

    async def _write_folder(self, request: DownloadRequest) -> _Written:
        tracker = FolderDownloadTracker(
            request, self._own_job.job, node_names(self._bridge.view), is_new=not self._own_job.is_continued
        )
        try:
            await self._run_in_slot(request.size_bytes, tracker.run)
        except SourceError as error:
            self._own_job.job.error = str(error)
            raise
        finally:
            failed = tracker.end()
        for text in tracker.notes:
            self._bridge.note(Level.INFO, text)
        for key, why in islice(failed.items(), FAILURES_LOGGED_MAX):
            self._bridge.note(Level.ERROR, f"{key} was not retrieved: {why}")
        if failed:
            first_key = next(iter(failed))
            all_files = fmt.plural(len(tracker.written) + len(failed), "file")
            message = f"{len(tracker.written):,} of {all_files} were retrieved. {first_key}: {failed[first_key]}"
            raise SourceError(message) from tracker.failures[first_key]
        return _Written(request.path)


async def continued_path(transfers: OwnTransfers, request: DownloadRequest) -> str:
    """Return the directory of an unfinished download of the same folder to the same place, or "".

    With IfExists.NUMBER, the repeated download would otherwise start again in a directory with the next number.
    """
    if not request.is_folder or request.if_exists is not IfExists.NUMBER:
        return ""
    unfinished = [each for own_job in transfers.ended for each in own_job.downloads if not each.is_done]
    earlier_paths = [
        each.path
        for each in unfinished
        if each.key == request.key and each.at_s == request.at_s and each.if_exists == IfExists.NUMBER
    ]
    if not earlier_paths:
        return ""
    place, leaf = local_fs.local_names(request.place, request.base, request.leaf)
    # The path of a new download shows in which directory the user wants the folder, even if a file has its name.
    target, _ = await local_fs.find_target(place, leaf, IfExists.NUMBER, folder=True)
    new_path = Path(target)
    if not new_path.name.startswith(leaf):  # not "photos" or "photos (2)": the user has typed another name
        return ""
    for path in earlier_paths:
        if Path(path).parent == new_path.parent and await local_fs.is_directory(path):
            return path
    return ""


def _count_as_done(job: RunningJob, request: DownloadRequest) -> None:
    """Count the files of a download that an earlier attempt has completed."""
    first_key, *other_keys = request.keys or (request.key,)
    job.moved(request.size_bytes)
    for key in other_keys:
        job.file_done(key, 0)
    job.file_done(first_key, request.size_bytes)  # only the total size is known, so one file stands for all of it


def retrieve_again(request: DownloadRequest) -> str:
    """Return the dashboard command that repeats a download, or instructions if it was of an older version.

    For a folder, or a download that overwrites a file, the command omits the destination, so that the dialog asks for
    it.
    """
    if request.version:
        return (
            f"To retrieve this older version again, press {KEY_OF['history']}"
            f" on the file in Files ({KEY_OF['view_keys']}), then {KEY_OF['retrieve']}."
        )
    command = f":get {shell_word(request.key)}"
    if request.is_folder or request.if_exists is IfExists.REPLACE:
        return command
    return f"{command} --if-exists {request.if_exists} to {shell_word(request.place)}"


def retrieve_line(request: DownloadRequest) -> str:
    """Return the `dfs-core get` command line that is equivalent to `request`, for the activity log."""
    if request.is_folder:
        place = request.place + (request.leaf if request.place.endswith("/") else "")
        options = f"-o {fmt.quote_path(place)}"
        if request.if_exists is IfExists.SKIP:
            options += " --if-exists skip"
        elif request.if_exists is IfExists.REPLACE:
            options += " --if-exists replace"
        if request.at_s:
            options += f" --at '{fmt.exact_time(request.at_s)}'"
        return f"dfs-core get -r {operands(request.key, options=options)}"
    version = f" --version {request.version}" if request.version else ""
    choice = "replace" if request.if_exists is IfExists.REPLACE else request.if_exists
    options = f"-o {fmt.quote_path(request.place)}{version} --if-exists {choice}"
    return f"dfs-core get {operands(request.key, options=options)}"
