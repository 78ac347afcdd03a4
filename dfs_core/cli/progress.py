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
from dfs_core.util.rate_estimator import SETTLED_S, STALLED_S, WINDOW_S

if TYPE_CHECKING:
    from rich.progress import Progress

    from dfs_core.client import NodeStatus, Problem


APPEARS_AFTER_S = 0.4

_FRAMES_PER_S = 8


_PRINT_EVERY_S = 10.0


def format_progress(moved: int, total: int | None, rate: float | None, *, elapsed_s: float, still_s: float) -> str:
    """Format a transfer's rate and remaining time. Unknown values are omitted or shown as a dash.

    `moved` is the number of bytes done, and `still_s` is the time since it last changed.
    """
    if total is not None and moved >= total > 0:
        return "confirming"
    if still_s >= STALLED_S:
        return f"stalled {format_duration(still_s)}"
    rate_text = f"{format_size(round(rate))}/s" if rate else ""
    if elapsed_s < SETTLED_S:
        return rate_text
    left = f"{format_duration((total - moved) / rate)} left" if rate and total is not None else "—"
    return f"{rate_text}  {left}".strip()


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
        self._moved = 0
        self._bar: Progress | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._begun_at = self._moved_at = time.monotonic()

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

    def set_total(self, total: int) -> None:
        self._total = total
        self._update()

    def moved(self, count: int) -> None:
        """Advance the bar by `count` bytes."""
        self.set_position(self._moved + count)

    def set_position(self, so_far: int) -> None:
        """Set the bar's position to `so_far` bytes."""
        if so_far != self._moved:
            self._moved_at = time.monotonic()
        self._moved = so_far
        self._update()

    def _update(self) -> None:
        if self._bar is not None:
            self._bar.update(self._bar.task_ids[0], completed=self._moved, total=self._total)

    def _rate_text(self, rate: float | None) -> str:
        now = time.monotonic()
        since = (now - self._begun_at, now - self._moved_at)
        return format_progress(self._moved, self._total, rate, elapsed_s=since[0], still_s=since[1])

    def _appear(self) -> None:
        from rich.console import Console
        from rich.progress import BarColumn, DownloadColumn, Progress, ProgressColumn, Task, TextColumn
        from rich.table import Column
        from rich.text import Text

        class RateColumn(ProgressColumn):
            """The column of the progress bar that shows the current rate and remaining time."""

            def render(_, task: Task) -> Text:  # noqa: N805 - `self` is the enclosing ProgressBar
                return Text(self._rate_text(task.speed))

            def get_table_column(self) -> Column:
                return Column(no_wrap=True)  # the bar must fit one line, so that printed text can replace it

        self._bar = Progress(
            TextColumn("{task.description}", markup=False),
            BarColumn(),
            DownloadColumn(binary_units=True),
            RateColumn(),
            console=Console(stderr=True),
            transient=True,
            redirect_stdout=False,  # `terminal.out` handles lines that are printed while the bar is shown
            redirect_stderr=False,
            refresh_per_second=_FRAMES_PER_S,
            speed_estimate_period=WINDOW_S,
        )
        self._bar.add_task(self._what, total=self._total, completed=self._moved)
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
        say(problem.text)

    def noted(self, _path: str, text: str) -> None:
        say(text)

    def moved(self, count: int) -> None:
        self.bar.moved(count)


Result = TypeVar("Result")


NOTICE_AFTER_S = 1.0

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
        async with asyncio.timeout(NOTICE_AFTER_S + 1.0):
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
