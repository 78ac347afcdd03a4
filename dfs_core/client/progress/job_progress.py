"""The figures with which the progress bar and the dashboard display a job: its amount, rate and remaining time."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from dfs_core.encoding.job_messages import NODE_LOST as NODE_LOST
from dfs_core.encoding.job_messages import PROBLEMS_MAX as PROBLEMS_MAX
from dfs_core.encoding.job_messages import REFUSED as REFUSED
from dfs_core.encoding.job_messages import RUNNING as RUNNING
from dfs_core.encoding.job_messages import Job as Job
from dfs_core.encoding.job_messages import JobProblem as JobProblem
from dfs_core.encoding.job_messages import JobReported as JobReported
from dfs_core.encoding.job_messages import PurgedNames as PurgedNames
from dfs_core.util.format import format_size
from dfs_core.util.rate_estimator import Rate, work, work_rate


def job_name(names: Sequence[str]) -> str:
    """Return one name for several keys or paths, as in "a/, b and 3 more"."""
    return ", ".join(names[:2]) + (f" and {len(names) - 2:,} more" if len(names) > 2 else "")


def has_many_files(job: Job) -> bool:
    return (job.files_done + job.files_failed if job.files < 0 else job.files) > 1


def amount_text(job: Job) -> str:
    """Return how much of a job is done, as in "12 of 80 files", or for one file "1.00 MiB / 4.00 MiB"."""
    if has_many_files(job):
        return f"{job.files_done:,} files" if job.files < 0 else f"{job.files_done:,} of {job.files:,} files"
    return f"{format_size(job.bytes_done)} / {'?' if job.size < 0 else format_size(job.size)}"


class JobProgress(msgspec.Struct, frozen=True):
    """The latest snapshot of a job, with the rates that follow from the earlier ones. Times are monotonic."""

    job: Job
    byte_rate: Rate
    file_rate: Rate

    @classmethod
    def begin(cls, job: Job, now: float) -> JobProgress:
        """Start measuring at `now`."""
        return cls(job, Rate.begin(now, job.bytes_done), Rate.begin(now, job.files_done + job.files_failed))

    def observe(self, job: Job, now: float) -> JobProgress:
        files = job.files_done + job.files_failed
        return JobProgress(job, self.byte_rate.observe(now, job.bytes_done), self.file_rate.observe(now, files))

    @property
    def work(self) -> int:
        """The work of the whole job, which counts files as well as bytes, or -1 if the size is unknown."""
        job = self.job
        return work(job.size, job.files) if job.files > 1 and job.size >= 0 else job.size

    @property
    def done(self) -> Rate:
        """The work that is done, and its rate."""
        return work_rate(self.byte_rate, self.file_rate, many=True) if has_many_files(self.job) else self.byte_rate

    @property
    def is_confirming(self) -> bool:
        """Whether everything has been transferred, and only the outcome is missing."""
        return self.done.total >= self.work > 0

    def remaining_s(self, now: float) -> float | None:
        """Return the estimated seconds until the job ends, or None if there is no estimate."""
        return self.done.remaining_s(self.work, now)
