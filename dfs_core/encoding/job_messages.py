"""Jobs, which a client reports to its node so that dashboards can show them (`client/progress/jobs.py`)."""

from __future__ import annotations

import re
from collections.abc import Collection

import msgspec

from dfs_core.encoding.message_base import ClientRequest, Message
from dfs_core.util.traffic_meter import ClientTraffic

JOBS_MAX = 64  # in one report
PROBLEMS_MAX = 20  # of one job in a report
RUNNING = frozenset({"queued", "active", "paused"})
REFUSED = "refused"  # the last state of a command that was a mistake and has transferred nothing; nobody keeps it
NODE_LOST = "its node no longer reports it, so the outcome is unknown"  # the `error` of such a stopped job
UNLISTED_JOB = "-"  # `Transfer.job` if the job was reported to another node, or not yet


class JobProblem(msgspec.Struct, frozen=True):
    """A path or key that has failed or, with `skipped`, was left out from the start."""

    name: str
    why: str
    skipped: bool = False


class Job(msgspec.Struct, frozen=True):
    """The transfers that a user has asked for at once: one drop, one command, or one direction of a sync pass.

    Each of its `files` is done, has failed, or has not been reached. A job is "done" only if all of them are. It is
    "stopped" if its client has gone without reporting an outcome.
    """

    id: str
    direction: str  # store | retrieve | both (only a sync)
    name: str  # the key or folder in the cluster
    place: str = ""  # the local path
    source: str = ""  # the program, and its machine if that is not the node's; set by the node
    syncs: bool = False  # the job belongs to a sync
    state: str = "active"  # queued | active | paused | done | failed | cancelled | stopped | refused
    files: int = -1  # -1 until they have been counted
    size: int = -1
    files_done: int = 0
    files_unchanged: int = 0  # those of `files_done` that needed no transfer
    files_failed: int = 0
    files_skipped: int = 0  # not among `files`
    bytes_done: int = 0
    bytes_complete: int = 0  # the size of the files that are done
    current: str = ""  # the key of a file that is being transferred
    error: str = ""  # why the whole job has failed
    problems: list[JobProblem] = msgspec.field(default_factory=list)  # a report has only the first ones
    elapsed_s: float = 0.0
    serial: int = 0  # the client's time in µs, which orders its reports: they may go to another node
    is_command: bool = False  # repeating the command continues the job
    node: str = ""  # the id of the node that it goes through; empty for the reporting node


class ClientActivity(msgspec.Struct, frozen=True):
    """The part of a node's report that is about its clients. `watched` says whether one of them shows jobs."""

    watched: bool = False
    jobs: list[Job] = []
    traffic: ClientTraffic = ClientTraffic()


class JobsNoted(Message, frozen=True, tag="jobs_noted"):
    """The response to ReportJobs. `watched` says whether a client of any node shows jobs."""

    watched: bool


class ReportJobs(ClientRequest, frozen=True, tag="report_jobs"):
    """A request to note the state of the client's jobs. A job that is running when the connection ends is stopped.

    `source` names the program. With `has_jobs`, all later transfers on this connection belong to jobs.
    """

    source: str
    has_jobs: bool
    jobs: list[Job]
    reply = JobsNoted
    right = "read"


class JobReported(Message, frozen=True, tag="job_reported"):
    """An event: a job has started, made progress or ended."""

    job: Job


class PurgedNames:
    """The keys of a purge, which no list of ended jobs may go on showing."""

    def __init__(self, keys: Collection[str]) -> None:
        self._keys = keys
        self._folders = {key[: slash.end()] for key in keys for slash in re.finditer("/", key)}

    def hides(self, job: Job) -> bool:
        """Return whether an ended job must be forgotten. The failure of a folder stays, as its other files need it."""
        names = {job.name, *re.sub(r" and [\d,]+ more$", "", job.name).split(", ", 1)}
        is_settled = job.state in ("done", "cancelled")
        return any(name in self._keys or (is_settled and name in self._folders) for name in names)
