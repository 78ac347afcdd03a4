"""Report a client's jobs, and the name of its program, to its node.

Reports are only for display. They never dial, and their errors are ignored.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

from dfs_core.encoding.job_messages import JOBS_MAX, ReportJobs
from dfs_core.errors import DfsError, InvalidInput, KeyNotFound, VersionNotFound
from dfs_core.limits import REQUEST_TIMEOUT_S

if TYPE_CHECKING:
    from dfs_core.client.progress.jobs import RunningJob
    from dfs_core.transport.link import Link

WATCHED_INTERVAL_S, UNWATCHED_INTERVAL_S = 0.25, 1.0
LAST_REPORT_S = 2.0  # how long a program waits for the node to take the outcome of its job


class JobReporter:
    """The jobs of one client. `link` returns its current connection."""

    def __init__(self, link: Callable[[], Link]) -> None:
        self._link = link
        self.source, self.has_jobs = "", False
        self._jobs: list[RunningJob] = []
        self._reports: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._interval_s = WATCHED_INTERVAL_S

    def introduce(self, source: str, *, has_jobs: bool = False) -> None:
        """Name the program. With `has_jobs`, its transfers are never listed apart from jobs."""
        self.source, self.has_jobs = source, has_jobs
        self.report()

    def add(self, job: RunningJob, source: str) -> None:
        """Report `job`, which the program `source` runs, from now until it has ended."""
        if job not in self._jobs:
            self._jobs.append(job)
        job.on_end = self.report
        self.introduce(source, has_jobs=True)

    @asynccontextmanager
    async def running(self, job: RunningJob, source: str) -> AsyncIterator[None]:
        """Report `job` during the block, and end it with the block's outcome."""
        self.add(job, source)
        try:
            await asyncio.sleep(0)  # lets the report go first, or the node would take the first request for no job's
            yield
        except BaseException as error:
            is_mistake = isinstance(error, InvalidInput | KeyNotFound | VersionNotFound)
            if is_mistake and not (job.bytes_done or job.files_done or job.problems):
                job.refuse()
            else:
                job.end(error)
            raise
        else:
            job.end()
        finally:
            if self._reports:
                await asyncio.wait(self._reports, timeout=LAST_REPORT_S)

    def report(self) -> None:
        """Send a report ahead of the next request. Call this also when the client has a new connection."""
        self._stop_timer()
        jobs, link = self._jobs[:JOBS_MAX], self._link()
        self._jobs = [job for job in self._jobs if not job.has_ended]
        if self.source and not link.ended:
            task = asyncio.create_task(self._send(link, jobs), name="jobs")
            self._reports.add(task)
            task.add_done_callback(self._on_sent)

    async def _send(self, link: Link, jobs: list[RunningJob]) -> None:
        with suppress(DfsError):
            request = ReportJobs(self.source, self.has_jobs, [job.snapshot() for job in jobs])
            reply = await link.call(request, timeout_s=REQUEST_TIMEOUT_S)
            self._interval_s = WATCHED_INTERVAL_S if reply.watched else UNWATCHED_INTERVAL_S
            for job in jobs if reply.watched else ():
                job.is_shown.set()

    def _on_sent(self, task: asyncio.Task[None]) -> None:
        self._reports.discard(task)
        if self._jobs and not self._reports and self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(self._interval_s, self.report)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
