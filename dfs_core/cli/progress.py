"""Progress output: the progress bar of transfers, and the notice that a command is waiting for the cluster."""

from __future__ import annotations

import asyncio
import sys
import time
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeVar

from dfs_core.cli.quiet import is_quiet, say_note
from dfs_core.cli.terminal import ProgressBarState, StatusLine, say
from dfs_core.client.api.client import Client
from dfs_core.client.progress.job_progress import JobProgress, amount_text, has_many_files
from dfs_core.client.progress.jobs import RunningJob
from dfs_core.client.routine_notes import SpecialFileSkipped
from dfs_core.errors import DfsError
from dfs_core.util.format import counted, format_duration, format_size, short_id
from dfs_core.util.rate_estimator import format_file_rate

if TYPE_CHECKING:
    from rich.progress import Progress

    from dfs_core.client import NodeStatus, Problem


APPEARS_AFTER_S = 0.4

FRAMES_PER_S = 8


_PRINT_EVERY_S = 10.0


def format_progress(progress: JobProgress, now: float) -> str:
    """Format a job's rates and remaining time. Unknown values are omitted or shown as a dash."""
    if progress.is_confirming:
        return "confirming"
    if (still_s := progress.done.stalled_s(now)) is not None:
        return f"stalled {format_duration(still_s)}"
    parts = [f"{format_size(round(progress.byte_rate.per_s))}/s" if progress.byte_rate.per_s else ""]
    if has_many_files(progress.job):
        parts.append(format_file_rate(progress.file_rate.per_s))
    if progress.done.settled(now):
        left_s = progress.remaining_s(now)
        parts.append("—" if left_s is None else f"{format_duration(left_s)} left")
    return "  ".join(filter(None, parts))


class PeriodicProgress:
    """A progress callback for slow operations, which prints a line at most every ten seconds."""

    def __init__(self, what: str, done: str) -> None:
        """Set the wording of the progress line: `what="file"` and `done="compared"` give "3 of 7 files compared"."""
        self._what, self._done = what, done
        self._printed_at = time.monotonic()

    def __call__(self, done: int, total: int) -> None:
        if time.monotonic() - self._printed_at >= _PRINT_EVERY_S:
            self._printed_at = time.monotonic()
            StatusLine().remove()
            say(f"{self._amount(done, total)} {self._done}")

    def _amount(self, done: int, total: int) -> str:
        return f"{done:,} of {counted(total, self._what)}"


class SnapshotDownloadProgress(PeriodicProgress):
    """The progress of fetching a catalog snapshot, which counts bytes."""

    def __init__(self) -> None:
        super().__init__("the list of files", "fetched")

    def _amount(self, done: int, total: int) -> str:
        return f"{format_size(done)} of {format_size(total)} of {self._what}"


class ProgressBar:
    """Displays a job as a progress bar with rate and remaining time, but only on a terminal.

    It appears after a short delay, so that quick transfers do not import `rich`. Use it as a context manager inside a
    running event loop.
    """

    def __init__(self, what: str, job: RunningJob, *, data_on_stdout: bool = False) -> None:
        """Create a bar with the label `what`, which must already be escaped for the terminal.

        Set `data_on_stdout` if the file's content goes to standard output. The bar is then hidden if that is a
        terminal.
        """
        self._hidden = data_on_stdout and sys.stdout.isatty()
        self._what, self._job = what, job
        self._bar: Progress | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._progress = JobProgress.begin(job.snapshot(0), time.monotonic())

    def __enter__(self) -> Self:
        if sys.stderr.isatty() and not self._hidden and not is_quiet():
            self._timer = asyncio.get_running_loop().call_later(APPEARS_AFTER_S, self._appear)
            self._job.is_shown.set()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._bar is not None:
            ProgressBarState.shown = False
            self._bar.stop()

    def _appear(self) -> None:
        from rich.console import Console
        from rich.progress import BarColumn, Progress, TextColumn
        from rich.table import Column

        # The bar must fit one line, so that printed text can replace it.
        status = TextColumn("{task.fields[status]}", markup=False, table_column=Column(no_wrap=True))
        self._bar = Progress(
            TextColumn("{task.description}", markup=False),
            BarColumn(),
            status,
            console=Console(stderr=True),
            transient=True,
            redirect_stdout=False,  # `terminal.out` handles lines that are printed while the bar is shown
            redirect_stderr=False,
            refresh_per_second=FRAMES_PER_S,
        )
        self._bar.add_task(self._what, total=None, status="")
        self._measure()
        self._bar.start()
        ProgressBarState.shown = self._bar.console.is_terminal and not self._bar.console.is_dumb_terminal

    def _measure(self) -> None:
        """Give the bar the job's current state, and repeat that for every frame."""
        assert self._bar is not None
        now = time.monotonic()
        progress = self._progress = self._progress.observe(self._job.snapshot(0), now)
        status = f"{amount_text(progress.job)}  {format_progress(progress, now)}"
        total = progress.work if progress.work >= 0 else None
        self._bar.update(self._bar.task_ids[0], completed=progress.done.total, total=total, status=status)
        self._timer = asyncio.get_running_loop().call_later(1 / FRAMES_PER_S, self._measure)


@asynccontextmanager
async def shown_job(
    client: Client,
    job: RunningJob,
    what: str,
    count: Callable[[], Awaitable[tuple[int, int]]] | None = None,
    *,
    data_on_stdout: bool = False,
) -> AsyncIterator[None]:
    """Run the block as `job`, which a `ProgressBar` and the dashboards show.

    `count` returns the job's size and its number of files. It runs beside the block, and only if somebody sees the job.
    """

    async def set_total() -> None:
        if count is not None:
            await job.is_shown.wait()
            with suppress(DfsError):  # the job itself reports any real problem
                job.set_total(*await count())

    job.is_command = True
    async with client.jobs.running(job, "command line"):
        counting = asyncio.create_task(set_total())
        try:
            with ProgressBar(what, job, data_on_stdout=data_on_stdout):
                yield
        finally:
            counting.cancel()


class Report:
    """Base class of the progress reporters of transfers.

    It counts in `job`, prints failures, and collects the errors that determine the exit code.
    """

    def __init__(self, job: RunningJob | None = None, *, names_special_files: bool = False) -> None:
        """Set `names_special_files` if the command lists each file. Otherwise only its summary mentions them."""
        self.job = job or RunningJob()
        self.errors: list[DfsError] = []
        self._names_special_files = names_special_files
        self._special_files: set[str] = set()

    def failed(self, problem: Problem) -> None:
        from dfs_core.client.tree import UnreadFolder  # `cat` starts faster without it

        self.errors.append(problem.error)
        if isinstance(problem, UnreadFolder):
            self.job.folder_failed(problem.name, problem.text)
        else:
            self.job.file_failed(problem.name, problem.error, problem.key)
        say(problem.text)

    def noted(self, path: str, text: str) -> None:
        if isinstance(text, SpecialFileSkipped) and not self._names_special_files:
            self._special_files.add(path)
        else:
            say_note(text)

    def skipped_parts(self) -> list[str]:
        """Return the part of a summary that counts the sockets, pipes and devices, if there are any."""
        count = len(self._special_files)
        what = "socket, pipe or device" if count == 1 else "sockets, pipes or devices"
        return [f"skipped {count:,} {what}"] if count else []

    def moved(self, count: int) -> None:
        self.job.moved(count)

    def started(self, key: str) -> None:
        self.job.started(key)


Result = TypeVar("Result")


NOTICE_AFTER_S = 1.0
STATUS_TIMEOUT_S = 2.0  # for the request that finds the reason of the delay

# Clients for which the waiting notice was already shown. A command may send several requests.
_notified: weakref.WeakSet[Client] = weakref.WeakSet()


async def with_wait_notice(client: Client, work: Coroutine[Any, Any, Result]) -> Result:
    """Await `work`, a request that needs a majority. If it takes over a second, print what it is waiting for.

    Without a majority, the cluster retries for several seconds before the request fails. The notice is shown once per
    client, and only on a terminal, so that scripts see just the final error on standard error.
    """
    task = asyncio.ensure_future(work)
    try:
        if sys.stderr.isatty() and client not in _notified:
            await asyncio.wait({task}, timeout=NOTICE_AFTER_S)
            if not task.done() and (notice := await _describe_delay(client)) and not task.done():
                if client not in _notified:  # another task may have shown the notice in the meantime
                    say(notice)
                _notified.add(client)
        return await task
    finally:
        task.cancel()


async def _describe_delay(client: Client) -> str:
    try:
        async with asyncio.timeout(STATUS_TIMEOUT_S):
            return describe_wait(await client.status())
    except (DfsError, TimeoutError):
        return "waiting for the node to respond"


def describe_wait(status: NodeStatus) -> str:
    """Return a message that explains why a request is slow: slow nodes, a leader election, or missing voters."""
    up = {peer.node for peer in status.peers if peer.liveness in ("self", "up")}
    missing = [voter for voter in status.voters if voter not in up]
    if not missing or 2 * len(missing) < len(status.voters):
        return "waiting for the nodes to respond" if status.leader else "waiting for the nodes to elect a leader"
    name_by_id = {peer.node: peer.name for peer in status.peers}
    too_old = [peer.node for peer in status.peers if peer.too_old and peer.node in missing]
    absent = [name_by_id.get(voter) or short_id(voter) for voter in too_old or missing]
    state = "too old to connect" if too_old else "not running"
    names = f"{', '.join(absent)} {'is' if len(absent) == 1 else 'are'} {state}"
    return f"waiting for a majority of the {len(status.voters)} voters: {names}"
