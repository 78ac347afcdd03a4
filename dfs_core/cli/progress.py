"""The progress bar of transfers, and what a command says while it waits for the cluster."""

from __future__ import annotations

import asyncio
import sys
import time
import weakref
from collections.abc import Coroutine
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeVar

from dfs_core.cli.terminal import Overwritten, say
from dfs_core.client.client import Client
from dfs_core.errors import DfsError
from dfs_core.util.format import counted, format_duration, format_size, short_id
from dfs_core.util.rate import SETTLED_S, STALLED_S, WINDOW_S

if TYPE_CHECKING:
    from rich.progress import Progress

    from dfs_core.client import NodeStatus, Problem


APPEARS_AFTER_S = 0.4

_FRAMES_PER_S = 8


_SAID_EVERY_S = 10.0


def format_progress(moved: int, total: int | None, rate: float | None, *, elapsed_s: float, still_s: float) -> str:
    """The rate and the remaining time in words. Unknown values are left out, or shown as a dash."""
    if total is not None and moved >= total > 0:
        return "confirming"
    if still_s >= STALLED_S:
        return f"stalled {format_duration(still_s)}"
    said = f"{format_size(round(rate))}/s" if rate else ""
    if elapsed_s < SETTLED_S:
        return said
    left = f"{format_duration((total - moved) / rate)} left" if rate and total is not None else "—"
    return f"{said}  {left}".strip()


class Slowly:
    """Says every ten seconds how far something is that takes long."""

    def __init__(self, what: str, done: str) -> None:
        """In words: "3 of 7 files compared"."""
        self._what, self._done = what, done
        self._said_at = time.monotonic()

    def __call__(self, done: int, total: int) -> None:
        if time.monotonic() - self._said_at >= _SAID_EVERY_S:
            self._said_at = time.monotonic()
            say(f"{done:,} of {counted(total, self._what)} {self._done}")


class ProgressBar:
    """A progress bar with rate and remaining time, on a terminal only.

    It shows the same values as the dashboard. It appears only after a moment, so that short transfers do not import
    its library. Use it with `with` in a running event loop.
    """

    def __init__(self, what: str, total: int | None = None, *, beside_data: bool = False) -> None:
        """`what` is the text before the bar and must be safe to show.

        `beside_data`: standard output receives the file itself; if that is a terminal, there is no bar.
        """
        self._hidden = beside_data and sys.stdout.isatty()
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
            Overwritten.shown = False
            self._bar.stop()

    @property
    def watched(self) -> bool:
        """Whether anybody can see the bar, so that counting a total is useful."""
        return self._timer is not None

    def set_total(self, total: int) -> None:
        self._total = total
        self._update()

    def moved(self, count: int) -> None:
        """`count` more bytes are done."""
        self.at(self._moved + count)

    def at(self, so_far: int) -> None:
        """`so_far` bytes are done in all."""
        if so_far != self._moved:
            self._moved_at = time.monotonic()
        self._moved = so_far
        self._update()

    def _update(self) -> None:
        if self._bar is not None:
            self._bar.update(self._bar.task_ids[0], completed=self._moved, total=self._total)

    def _pace(self, rate: float | None) -> str:
        now = time.monotonic()
        since = (now - self._begun_at, now - self._moved_at)
        return format_progress(self._moved, self._total, rate, elapsed_s=since[0], still_s=since[1])

    def _appear(self) -> None:
        from rich.console import Console
        from rich.progress import BarColumn, DownloadColumn, Progress, ProgressColumn, Task, TextColumn
        from rich.table import Column
        from rich.text import Text

        class PaceColumn(ProgressColumn):
            """The text of `format_progress` for the current moment."""

            def render(_, task: Task) -> Text:  # noqa: N805 - `self` is the bar's
                return Text(self._pace(task.speed))

            def get_table_column(self) -> Column:
                return Column(no_wrap=True)  # the bar must be one line, which the next line of text replaces

        self._bar = Progress(
            TextColumn("{task.description}", markup=False),
            BarColumn(),
            DownloadColumn(binary_units=True),
            PaceColumn(),
            console=Console(stderr=True),
            transient=True,
            redirect_stdout=False,  # `terminal` handles lines that are printed meanwhile
            redirect_stderr=False,
            refresh_per_second=_FRAMES_PER_S,
            speed_estimate_period=WINDOW_S,
        )
        self._bar.add_task(self._what, total=self._total, completed=self._moved)
        self._bar.start()
        Overwritten.shown = self._bar.console.is_terminal and not self._bar.console.is_dumb_terminal


class Report:
    """What all watchers of transfers do: move the bar, say what failed, and keep the errors for the exit code."""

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


SAID_AFTER_S = 1.0

# clients that have already been told; a verb may send several requests
_told: weakref.WeakSet[Client] = weakref.WeakSet()


async def decision_of(client: Client, work: Coroutine[Any, Any, Result]) -> Result:
    """Await `work`, a request that needs the cluster's decision. After a second, say what it waits for.

    Without a majority, the cluster tries for some seconds before it fails. The text is shown once, and only on a
    terminal: for scripts, standard error contains one line at the end.
    """
    task = asyncio.ensure_future(work)
    try:
        if sys.stderr.isatty() and client not in _told:
            await asyncio.wait({task}, timeout=SAID_AFTER_S)
            if not task.done() and (waits := await _describe_delay(client)) and not task.done():
                if client not in _told:  # another task may have told the user meanwhile
                    say(waits)
                _told.add(client)
        return await task
    finally:
        task.cancel()


async def _describe_delay(client: Client) -> str:
    try:
        async with asyncio.timeout(SAID_AFTER_S + 1.0):
            return describe_wait(await client.status())
    except (DfsError, TimeoutError):
        return "waiting for the node to answer"


def describe_wait(status: NodeStatus) -> str:
    """What a decision waits for, as far as the node knows."""
    up = {peer.node for peer in status.peers if peer.liveness in ("self", "up")}
    missing = [voter for voter in status.voters if voter not in up]
    if not missing or 2 * len(missing) < len(status.voters):
        return "waiting for the nodes to answer" if status.leader else "waiting for the nodes to elect a leader"
    called = {peer.node: peer.name for peer in status.peers}
    missing = [called.get(voter) or short_id(voter) for voter in missing]
    names = f"{', '.join(missing)} {'is' if len(missing) == 1 else 'are'} not running"
    return f"waiting for a majority of the {len(status.voters)} voters: {names}"
