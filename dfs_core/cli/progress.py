"""Progress output: the progress bar of transfers, and the notice that a command is waiting for the cluster."""

from __future__ import annotations

import asyncio
import sys
import time
import weakref
from collections.abc import Coroutine
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeVar

from dfs_core.cli.terminal import ProgressBarState, say
from dfs_core.client.client import Client
from dfs_core.errors import DfsError
from dfs_core.util.format import counted, format_duration, format_size, short_id
from dfs_core.util.rate_estimator import Rate, format_file_rate, work, work_rate

if TYPE_CHECKING:
    from rich.progress import Progress

    from dfs_core.client import NodeStatus, Problem


APPEARS_AFTER_S = 0.4

_FRAMES_PER_S = 8


_PRINT_EVERY_S = 10.0


def format_progress(byte_rate: Rate, file_rate: Rate, total_work: int | None, now: float) -> str:
    """Format a transfer's rates and remaining time. Unknown values are omitted or shown as a dash."""
    done = work_rate(byte_rate, file_rate)
    if total_work is not None and done.total >= total_work > 0:
        return "confirming"
    if (still_s := done.stalled_s(now)) is not None:
        return f"stalled {format_duration(still_s)}"
    parts = [f"{format_size(round(byte_rate.per_s))}/s" if byte_rate.per_s else "", format_file_rate(file_rate.per_s)]
    if done.settled(now):
        left_s = done.remaining_s(-1 if total_work is None else total_work, now)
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
            say(f"{done:,} of {counted(total, self._what)} {self._done}")


class ProgressBar:
    """A progress bar with rate and remaining time, shown only on a terminal.

    It shows the same values as the dashboard. It appears after a short delay, so that quick transfers do not import
    `rich`. Use it as a context manager inside a running event loop.
    """

    def __init__(self, what: str, total: int | None = None, *, data_on_stdout: bool = False) -> None:
        """Create a bar with the label `what`, which must already be escaped for the terminal.

        Set `data_on_stdout` if the file's content goes to standard output. The bar is then hidden if that is a
        terminal.
        """
        self._hidden = data_on_stdout and sys.stdout.isatty()
        self._what, self._total = what, total
        self._moved = self._files_done = 0
        self._files = 0  # the total number of files, or 0 if only bytes are counted
        self._bar: Progress | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._byte_rate = self._file_rate = Rate.begin(time.monotonic())

    def __enter__(self) -> Self:
        if sys.stderr.isatty() and not self._hidden:
            self._timer = asyncio.get_running_loop().call_later(APPEARS_AFTER_S, self._appear)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._bar is not None:
            ProgressBarState.shown = False
            self._bar.stop()

    @property
    def visible(self) -> bool:
        """Whether the bar will be displayed. If not, callers can skip computing the total."""
        return self._timer is not None

    def set_total(self, total: int, files: int = 0) -> None:
        """Set the size of the transfer. If it has several `files`, the caller reports each one with `file_done`."""
        self._total, self._files = total, files if files > 1 else 0
        self._update()

    def moved(self, count: int) -> None:
        """Advance the bar by `count` bytes."""
        self.set_position(self._moved + count)

    def file_done(self) -> None:
        """Advance the bar by one file, which was transferred, was skipped or has failed."""
        self._files_done += 1
        self._update()

    def set_position(self, so_far: int) -> None:
        """Set the bar's position to `so_far` bytes."""
        self._moved = so_far
        self._update()

    def _total_work(self) -> int | None:
        return None if self._total is None else work(self._total, self._files)

    def _counted_files(self) -> int:
        return self._files_done if self._total is None else min(self._files_done, self._files)

    def _update(self) -> None:
        if self._bar is not None:
            done = work(self._moved, self._counted_files())
            self._bar.update(self._bar.task_ids[0], completed=done, total=self._total_work())

    def _status_text(self) -> str:
        """Measure the rates, and return the text after the bar."""
        now = time.monotonic()
        self._byte_rate = self._byte_rate.observe(now, self._moved)
        self._file_rate = self._file_rate.observe(now, self._counted_files())
        amount = f"{format_size(self._moved)} / {'?' if self._total is None else format_size(self._total)}"
        if self._files:
            amount = f"{self._counted_files():,} of {self._files:,} files"
        return f"{amount}  {format_progress(self._byte_rate, self._file_rate, self._total_work(), now)}"

    def _appear(self) -> None:
        from rich.console import Console
        from rich.progress import BarColumn, Progress, ProgressColumn, Task, TextColumn
        from rich.table import Column
        from rich.text import Text

        class RateColumn(ProgressColumn):
            """The column of the progress bar that shows the amount done, the rates and the remaining time."""

            def render(_, task: Task) -> Text:  # noqa: N805 - `self` is the enclosing ProgressBar
                return Text(self._status_text())

            def get_table_column(self) -> Column:
                return Column(no_wrap=True)  # the bar must fit one line, so that printed text can replace it

        self._bar = Progress(
            TextColumn("{task.description}", markup=False),
            BarColumn(),
            RateColumn(),
            console=Console(stderr=True),
            transient=True,
            redirect_stdout=False,  # `terminal.out` handles lines that are printed while the bar is shown
            redirect_stderr=False,
            refresh_per_second=_FRAMES_PER_S,
        )
        self._bar.add_task(self._what, total=None)
        self._update()
        self._bar.start()
        ProgressBarState.shown = self._bar.console.is_terminal and not self._bar.console.is_dumb_terminal


class Report:
    """Base class of the progress reporters of transfers.

    It advances the progress bar, prints failures, and collects the errors that determine the exit code.
    """

    def __init__(self, what: str) -> None:
        self.bar = ProgressBar(what)
        self.errors: list[DfsError] = []

    def failed(self, problem: Problem) -> None:
        self.errors.append(problem.error)
        self.bar.file_done()
        say(problem.text)

    def noted(self, _path: str, text: str) -> None:
        say(text)

    def moved(self, count: int) -> None:
        self.bar.moved(count)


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
    missing = [name_by_id.get(voter) or short_id(voter) for voter in missing]
    names = f"{', '.join(missing)} {'is' if len(missing) == 1 else 'are'} not running"
    return f"waiting for a majority of the {len(status.voters)} voters: {names}"
