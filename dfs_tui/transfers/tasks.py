"""Run the dashboard's uploads and downloads. Every transfer ends with an event, whatever its outcome.

The number of files in flight is limited across all transfers, and the transfers' priorities decide which file starts
next. A failed file does not stop the others, but an error that affects all of them (no majority, no free space) does. A
retry sends only the missing files.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from typing import TYPE_CHECKING, Any, TypeVar

from msgspec.structs import replace

from dfs_core.client import IfExists
from dfs_core.util.format import shell_line, shell_word
from dfs_core.util.shield import shield
from dfs_tui.cluster import events, local_fs
from dfs_tui.cluster.shared_value_types import Direction, Level, TransferState
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.state import node_names
from dfs_tui.transfers import open_with, scan
from dfs_tui.transfers.progress import (
    DOWNLOAD_ADVICE,
    UPLOAD_ADVICE,
    FolderDownloadTracker,
    ReportProgress,
    UploadTracker,
    with_advice,
)
from dfs_tui.transfers.state import PRIORITY_MAX, DownloadRequest, PendingUpload, UploadRequest
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.shell_commands import operands

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

R = TypeVar("R")


class PauseGate:
    """Pauses a transfer by cancelling its running task, and restarts the task on `resume`.

    The upload or download of a file cannot be suspended halfway, only cancelled. Cancelling is cheap: chunks that have
    arrived are not sent again, and a partial download is resumed.
    """

    def __init__(self) -> None:
        self._open = asyncio.Event()
        self._open.set()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._interrupted: set[asyncio.Task[Any]] = set()  # cancelled by `pause`, and not ended yet

    @property
    def paused(self) -> bool:
        return not self._open.is_set()

    def pause(self) -> None:
        """Cancel the running tasks, and start no new ones until `resume` is called."""
        self._open.clear()
        for task in self._tasks:
            task.cancel()
            self._interrupted.add(task)

    def resume(self) -> None:
        """Let the tasks that `pause` cancelled start again."""
        self._open.set()

    async def run_unpaused(self, operation: Callable[[], Coroutine[Any, Any, R]]) -> R:
        """Run `operation` and return its result. If a pause interrupts it, run it again after the resume.

        Exceptions from `operation` propagate, and so does cancellation of the calling task.
        """
        own = asyncio.current_task()
        assert own is not None
        while True:
            await self._open.wait()
            task = asyncio.create_task(operation())
            self._tasks.add(task)
            try:
                return await task
            except asyncio.CancelledError:
                if own.cancelling() or task not in self._interrupted:  # not cancelled by `pause`
                    raise
            finally:
                self._tasks.discard(task)
                self._interrupted.discard(task)


Rank = Callable[[], int]


class PrioritySlots:
    """A semaphore that gives each free slot to the waiter with the highest priority. Ties go to the oldest waiter.

    Priorities are compared when a slot becomes free, so raising the priority of a waiting transfer takes effect for the
    next slot. Running files keep their slots.
    """

    def __init__(self, concurrency: int) -> None:
        self._free = concurrency
        self._waiting: dict[asyncio.Event, Rank] = {}  # in order of arrival

    @asynccontextmanager
    async def slot(self, rank: Rank) -> AsyncIterator[None]:
        """Wait for a slot and hold it for the duration of the block. A cancelled waiter consumes no slot.

        `rank` returns the caller's current priority.
        """
        mine = asyncio.Event()
        self._waiting[mine] = rank
        self._grant_next()
        try:
            await mine.wait()
            yield
        finally:
            if self._waiting.pop(mine, None) is None:  # no longer waiting, so it was granted a slot
                self._free += 1
                self._grant_next()

    def _grant_next(self) -> None:
        if self._free and self._waiting:
            # `max` picks the oldest among equals
            first = max(self._waiting, key=lambda waiting: self._waiting[waiting]())
            del self._waiting[first]
            self._free -= 1
            first.set()


SAMPLE_DELAY_S = 0.6  # delay before each sample image, so that the user has time to kill a node during the upload
LARGE_CONCURRENCY = 4  # concurrent large files across all transfers; more would only slow each one down
SMALL_CONCURRENCY = 32  # small files are limited by disk and consensus latency, not bandwidth, and overlap well
SMALL_BYTES = 1 << 20
FAILURES_LOGGED_MAX = 20  # the most failed files to log per transfer


class OwnTransfers:
    """Runs and controls the uploads and downloads that this dashboard has started for one cluster."""

    def __init__(self, bridge: Bridge) -> None:
        self.bridge = bridge
        self._serial = 0
        self.in_browser = False  # downloads are sent on to a browser, so their local paths are not shown
        self._large = PrioritySlots(LARGE_CONCURRENCY)
        self._small = PrioritySlots(SMALL_CONCURRENCY)
        self._running: dict[str, asyncio.Task[None]] = {}
        self._gates: dict[str, PauseGate] = {}
        self._priorities: dict[str, int] = {}  # of unfinished transfers; the default is 0
        self._retries: dict[str, UploadRequest | DownloadRequest] = {}

    @property
    def unfinished(self) -> int:
        """The number of this dashboard's unfinished transfers, including those not yet in the view model."""
        return len(self._running)

    async def finished(self) -> None:
        """Wait until all transfers of this dashboard have ended."""
        while self._running:
            await asyncio.wait(self._running.values())

    # -- local files

    async def open_file(self, path: str) -> None:
        """Open a local file in its default application, and report the result."""
        shown = fmt.tilde(path)
        again = "To open a retrieved file, press enter on it in Transfers (5)."
        with self.bridge.track_action(f"{open_with.program()} {fmt.quote_path(shown)}", "Not opened", again) as action:
            await open_with.open_file(path)
            action.message, action.outcome = f"Opened {shown}", "opened"

    async def dropped_paths(self, text: str) -> Sequence[str]:
        """Return the existing paths that a dropped or pasted text names. On a disk error, log it and return ()."""
        try:
            return await scan.dropped_paths(text)
        except SourceError as error:
            self.bridge.note(Level.ERROR, str(error))
            return ()

    # -- controlling running transfers

    def _slot(self, name: str, size_bytes: int) -> AbstractAsyncContextManager[None]:
        """Return a context manager that holds a slot for a file of this size, at the priority of transfer `name`."""
        slots = self._small if size_bytes < SMALL_BYTES else self._large
        return slots.slot(lambda: self._priorities.get(name, 0))

    def cancel(self, name: str) -> bool:
        """Cancel the transfer `name`. Returns False if it has ended or was not started by this dashboard."""
        task = self._running.get(name)
        return task is not None and task.cancel()

    def toggle_pause(self, name: str) -> bool | None:
        """Pause the transfer `name`, or resume it if it is paused. Return whether it is now paused.

        Returns None if it has ended or was not started by this dashboard.
        """
        gate = self._gates.get(name)
        if gate is None:
            return None
        if gate.paused:
            gate.resume()
        else:
            gate.pause()
        self.bridge.receive(events.TransferHeld(name, gate.paused))
        return gate.paused

    def prioritise(self, name: str, step: int) -> int | None:
        """Change the priority of the transfer `name` by `step`, and return the new priority.

        The priority decides which file starts next; running files continue. Returns None if the transfer has ended or
        was not started by this dashboard.
        """
        if name not in self._running:
            return None
        before = self._priorities.get(name, 0)
        priority = self._priorities[name] = min(max(before + step, -PRIORITY_MAX), PRIORITY_MAX)
        self.bridge.receive(events.TransferPrioritised(name, priority))
        return priority

    def take_retry(self, name: str) -> UploadRequest | DownloadRequest | None:
        """Remove and return the request that retries the failed or cancelled transfer `name`, or None if there is
        none.
        """
        return self._retries.pop(name, None)

    # -- uploads and downloads

    async def wait_for_scan(self, pending: PendingUpload, name: str) -> UploadRequest | None:
        """Show `pending` as the queued transfer `name` until its directories are read, and return its request.

        Returns None, after reporting the reason, if the upload cannot start.
        """
        self.bridge.receive(events.TransferQueued(name, Direction.STORE, pending.name, -1, 1))
        self.bridge.note(Level.INFO, f"{pending.name} will be stored as soon as it has been read")
        reading = asyncio.ensure_future(pending.request)
        try:
            with self.track_running(name) as gate:
                request = await gate.run_unpaused(lambda: asyncio.wait_for(shield(reading), None))
        except asyncio.CancelledError:
            reading.cancel()
            self.bridge.receive(events.TransferEnded(name, TransferState.CANCELLED, "nothing was stored"))
            raise
        if isinstance(request, str):
            self.bridge.receive(events.TransferEnded(name, TransferState.FAILED, request))
            self.bridge.note(Level.ERROR, f"{pending.name} was not stored: {request}")
            return None
        plan = request.plan  # the dialog would have shown its totals and the skipped files
        totals = f"{fmt.plural(len(plan.files), 'file')}, {fmt.size(plan.size_bytes)}"
        exist = f"; {fmt.count(plan.existing)} already in the cluster" if plan.existing else ""
        self.bridge.note(Level.INFO, f"Storing {plan.name}: {totals}{exist}")
        if skipped := plan.skipped:
            more = f" and {fmt.count(len(skipped) - 1)} more" if len(skipped) > 1 else ""
            self.bridge.note(Level.WARNING, f"Skipped {fmt.tilde(skipped[0].path)} ({skipped[0].why}){more}")
        return request

    async def store(self, request: UploadRequest, made: dict[str, int] | None = None, name: str = "") -> bool:
        """Upload all files of the request's plan, and return whether all of them were stored.

        If `made` is given, it is filled with the new version number of each key. `name` is the id of the transfer, if
        it already has one.
        """
        plan, name, alone = request.plan, name or self.new_id(), asyncio.Lock()
        keys = frozenset(file.key for file in plan.files)
        origin, many = fmt.tilde(request.origin), len(plan.files)
        self.bridge.receive(
            events.TransferQueued(name, Direction.STORE, plan.name, plan.size_bytes, many, keys, origin)
        )

        @asynccontextmanager
        async def turn(size_bytes: int) -> AsyncIterator[None]:
            async with self._slot(name, size_bytes):
                tracker.moved(0)  # marks the transfer as active instead of queued
                if request.slowly:
                    async with alone:
                        await self.bridge.clock.sleep(SAMPLE_DELAY_S)
                yield

        names = node_names(self.bridge.view)
        tracker = UploadTracker(
            plan.files, plan.folders, self._progress_callback(name), turn, names, compare=plan.compare, roots=plan.roots
        )
        if made is not None:
            tracker.made = made
        with self.bridge.track_action(store_line(request), plan.name, store_again(request)) as action:
            fatal_error = ""  # an error that stopped all remaining files
            try:
                with self.track_running(name) as gate:
                    await gate.run_unpaused(lambda: self.bridge.source.call(tracker.run, wait_s=None))
            except SourceError as error:
                fatal_error = with_advice(error.__cause__, str(error), UPLOAD_ADVICE)
            except asyncio.CancelledError:
                stored = f"{tracker.files_done:,} of {many:,} files were stored" if many > 1 else "nothing was stored"
                self.bridge.receive(events.TransferEnded(name, TransferState.CANCELLED, stored))
                raise
            finally:
                if left := tracker.remaining():
                    self._retries[name] = replace(request, plan=plan.only(left))
            tracker.end()
            for key, why in list(tracker.failures.items())[:FAILURES_LOGGED_MAX]:
                self.bridge.note(Level.ERROR, f"{key} was not stored: {why}")
            if left:
                first = fatal_error or next(iter(tracker.failures.values()))
                action.outcome = first if many == 1 else f"{len(left):,} of {many:,} files were not stored: {first}"
                action.failed = True
                if fatal_error or len(left) > 1:
                    self.bridge.note(Level.ERROR, f"{plan.name}: {action.outcome}")
                self.bridge.receive(events.TransferEnded(name, TransferState.FAILED, action.outcome))
            else:
                self.bridge.receive(events.TransferEnded(name, TransferState.DONE))
                files = f" ({fmt.plural(many, 'file')})" if many > 1 else ""
                same = f"; {fmt.count(len(tracker.same))} already had the same content" if tracker.same else ""
                action.message, action.outcome = f"Stored {plan.name}{files}{same}", fmt.plural(many, "file")
        return not left

    def _progress_callback(self, name: str) -> ReportProgress:
        return lambda *through: self.bridge.receive(events.TransferAdvanced(name, *through))

    async def retrieve(self, request: DownloadRequest) -> str:
        """Download a version of a key, or a folder, and return its local path.

        If the download is skipped because the file exists, return that file's path. If it fails, report the error and
        return "".
        """
        error_prefix = f"{request.key} {'was not fully retrieved' if request.is_folder else 'was not retrieved'}"
        with self.bridge.track_action(retrieve_line(request), error_prefix, retrieve_again(request)) as action:
            place, leaf = local_fs.local_names(request.place, request.base, request.leaf)
            await local_fs.prepare_subdirectories(request.base, place)
            path = await local_fs.prepare_target(place, leaf, request.if_exists, folder=request.is_folder)
            may_replace = request.if_exists is IfExists.REPLACE and not request.is_folder
            replaces = may_replace and await local_fs.existing_paths([path])
            name, shown = self.new_id(), self._shown(path)
            keys = request.keys or frozenset((request.key,))
            self.bridge.receive(
                events.TransferQueued(name, Direction.RETRIEVE, request.key, request.size_bytes, len(keys), keys, shown)
            )
            try:
                with self.track_running(name) as gate:
                    written = await gate.run_unpaused(lambda: self._write(name, request, path))
            except asyncio.CancelledError:
                self._retries[name] = _resume_request(request, path)
                kept = "downloaded files are kept" if request.is_folder else "nothing was written"
                self.bridge.receive(events.TransferEnded(name, TransferState.CANCELLED, kept))
                raise
            except SourceError as error:
                self._retries[name] = _resume_request(request, path)
                why = with_advice(error.__cause__, str(error), DOWNLOAD_ADVICE)
                self.bridge.receive(events.TransferEnded(name, TransferState.FAILED, why))
                raise SourceError(why) from error
            if not written:
                self.bridge.receive(events.TransferEnded(name, TransferState.SKIPPED, f"{shown} exists", shown, path))
                action.message, action.outcome = f"Skipped {request.key}: {shown} exists", "skipped"
                return path
            action.outcome = shown = self._shown(written)
            self.bridge.receive(events.TransferEnded(name, TransferState.DONE, place=shown, path=written))
            action.message = f"Retrieved {request.key} to {shown}" + (
                ", replacing the existing file" if replaces else ""
            )
            if self.in_browser:
                action.message = f"Your browser is downloading {request.key}"
            return written
        return ""

    def _shown(self, path: str) -> str:
        return "your browser" if self.in_browser else fmt.tilde(path)

    async def _write(self, name: str, request: DownloadRequest, path: str) -> str:
        report = self._progress_callback(name)
        async with self._slot(name, request.size_bytes):
            report(0, 0, 0, "")
            if request.is_folder:
                return await self._write_folder(request, path, report)
            if_exists, progress = request.if_exists, lambda moved: report(moved, 0, 0, "")
            done = await self.bridge.source.call(
                lambda client: client.retrieve_path(
                    request.key, path, version=request.version, progress=progress, if_exists=if_exists, follow=False
                ),
                wait_s=None,
            )
            written = str(done.path) if if_exists is IfExists.NUMBER else path  # `done.path` has symlinks resolved
            return "" if done.skipped else written

    async def _write_folder(self, request: DownloadRequest, path: str, report: ReportProgress) -> str:
        tracker = FolderDownloadTracker(request, path, report, node_names(self.bridge.view))
        await self.bridge.source.call(tracker.run, wait_s=None)
        failed = tracker.failures
        for key, why in failed[:FAILURES_LOGGED_MAX]:
            self.bridge.note(Level.ERROR, f"{key} was not retrieved: {why}")
        if failed:
            every = fmt.plural(tracker.files + len(failed), "file")
            raise SourceError(f"{tracker.files:,} of {every} were retrieved. {failed[0][0]}: {failed[0][1]}")
        return path

    @contextmanager
    def track_running(self, name: str) -> Iterator[PauseGate]:
        task = asyncio.current_task()
        assert task is not None
        self._running[name] = task
        gate = self._gates[name] = PauseGate()
        try:
            yield gate
        finally:
            del self._running[name], self._gates[name]
            self._priorities.pop(name, None)

    def new_id(self) -> str:
        self._serial += 1
        return f"own/{self._serial:06}"


def store_line(request: UploadRequest) -> str:
    """Return the `dfs-core store` command line that is equivalent to `request`, for the activity log."""
    files, path = request.plan.files, fmt.quote_path(fmt.tilde(request.origin))
    if len(files) == 1 and files[0].path == request.origin:
        return f"dfs-core store {path} --key {shell_word(files[0].key)}"
    if not request.origin:
        path = " ".join(fmt.quote_path(fmt.tilde(root)) for root in request.plan.roots)
    folder = request.folder.strip("/")
    prefix = f" --prefix {shell_word(folder)}" if folder else ""
    excluded = "".join(f" --exclude {shell_word(pattern)}" for pattern in request.excluded.patterns)
    return f"dfs-core store -r {path}{prefix}{excluded}{' --exclude-caches' * request.excluded.caches}"


def store_again(request: UploadRequest) -> str:
    """Return the dashboard command that reopens the upload dialog with the same path and destination folder.

    If the upload came from several paths, return instructions for the user instead.
    """
    if not request.origin:
        return "To repeat this upload of several paths, drop them again or press s."
    file = request.plan.files[0]
    folder = file.key.rpartition("/")[0] if file.path == request.origin else request.folder.strip("/")
    options = [word for pattern in request.excluded.patterns for word in ("--exclude", pattern)]
    options += ["--exclude-caches"] * request.excluded.caches + (["as", f"{folder}/"] if folder else [])
    return f":{shell_line(['store', fmt.tilde(request.origin), *options])}"


def retrieve_again(request: DownloadRequest) -> str:
    """Return the dashboard command that repeats a download, or instructions if it was of an older version.

    For a folder, or a download that overwrites a file, the command omits the destination, so that the dialog asks for
    it.
    """
    if request.version:
        return "To retrieve this older version again, press H on the file in Files (4), then r."
    place = f" --if-exists {request.if_exists} to {shell_word(request.place)}"
    asks = request.is_folder or request.if_exists is IfExists.REPLACE
    return f":retrieve {shell_word(request.key)}{'' if asks else place}"


def _resume_request(request: DownloadRequest, path: str) -> DownloadRequest:
    """Return the request that resumes an interrupted download to `path`.

    A folder continues in the same directory, instead of in a new one with a number appended to its name.
    """
    if not request.is_folder:
        return request
    folder, _, name = path.rpartition("/")
    choice = IfExists.SKIP if request.if_exists is IfExists.SKIP else IfExists.REPLACE
    return replace(request, place=f"{folder}/", name=name, base="", if_exists=choice)


def retrieve_line(request: DownloadRequest) -> str:
    """Return the `dfs-core retrieve` command line that is equivalent to `request`, for the activity log."""
    if request.is_folder:
        place = request.place + (request.leaf if request.place.endswith("/") else "")
        choices = {IfExists.SKIP: " --if-exists skip", IfExists.REPLACE: " --if-exists replace"}
        choice, at = choices.get(request.if_exists, ""), f" --at '{fmt.exact_time(request.at_s)}'" * bool(request.at_s)
        return f"dfs-core retrieve -r {operands(request.key, options=f'-o {fmt.quote_path(place)}{choice}{at}')}"
    version = f" --version {request.version}" if request.version else ""
    choice = "replace" if request.if_exists is IfExists.REPLACE else request.if_exists
    options = f"-o {fmt.quote_path(request.place)}{version} --if-exists {choice}"
    return f"dfs-core retrieve {operands(request.key, options=options)}"
