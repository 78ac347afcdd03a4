"""Keep the jobs of all clients of the cluster, so that any dashboard can show their progress.

A *job* is a group of transfers that a user has asked for at once, such as one `put -r`. A client reports its jobs to
its node (`ReportJobs`). The node publishes each report to its *watchers*, the attached dashboards, and includes a
shortened copy in its own report to its peers (`to_share`). The peers pass that copy to `publish` in turn.

A job's `node` is "" if its client is attached to this node. A client that reconnects may go on reporting the same job
to another node; the job's `serial`, which grows with each report, then shows which report is the newest.

Jobs exist only in memory. Their number and the length of their texts are limited, whatever the clients send.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from itertools import islice
from typing import NamedTuple
from weakref import WeakKeyDictionary

from msgspec.structs import asdict, replace

from dfs_core.clock import Clock
from dfs_core.encoding.job_messages import (
    JOBS_MAX,
    PROBLEMS_MAX,
    REFUSED,
    RUNNING,
    UNLISTED_JOB,
    Job,
    JobProblem,
    JobReported,
    JobsNoted,
    PurgedNames,
    ReportJobs,
)
from dfs_core.errors import InvalidInput
from dfs_core.replication.event_bus import EventBus
from dfs_core.server.dispatch import answers
from dfs_core.transport.exchange import Exchange
from dfs_core.transport.link import Link

RUNNING_MAX = 256  # further jobs are ignored
ENDED_KEPT = 50
TEXT_LENGTH_MAX = 1000
# Peers get this many running and as many ended jobs, with fewer details.
SHARED_MAX = 32
SHARED_TEXT_LENGTH_MAX = 250
SHARED_PROBLEMS_MAX = 3
ENDED_SHARED_S = 30.0  # how long an ended job stays in the reports to peers


class Origin(NamedTuple):
    """The program that has requested a transfer, and the id of the job, as in `Transfer`."""

    source: str = ""
    job: str = ""


class _Program(NamedTuple):
    """A client as it has described itself. With `has_jobs`, all its transfers belong to jobs."""

    name: str = ""
    has_jobs: bool = False


_UNNAMED_PROGRAM = _Program()


class _RunningJob(NamedTuple):
    job: Job
    link: Link  # to the client that reports the job


class _EndedJob(NamedTuple):
    job: Job
    ended_at: float


class Jobs:
    """The running jobs of this node's clients and of its peers' clients, and the jobs that ended most recently."""

    def __init__(self, clock: Clock, events: EventBus) -> None:
        self._clock = clock
        self._events = events
        self._programs: WeakKeyDictionary[Link, _Program] = WeakKeyDictionary()
        # These three are by job id.
        self._running: dict[str, _RunningJob] = {}
        self._running_on_peers: dict[str, Job] = {}
        self._ended_to_share: dict[str, _EndedJob] = {}
        # By `_work_of`, oldest first. A job that repeats the same work replaces the earlier one.
        self._ended: dict[tuple[str, ...], _EndedJob] = {}
        self._watchers = 0
        self.is_watched_elsewhere = False

    @property
    def has_watchers(self) -> bool:
        return self._watchers > 0

    @property
    def is_watched(self) -> bool:
        """Whether a dashboard is attached to this node or to another."""
        return self.has_watchers or self.is_watched_elsewhere

    @answers(ReportJobs)
    async def _report_jobs(self, exchange: Exchange, request: ReportJobs) -> None:
        if len(request.jobs) > JOBS_MAX:
            raise InvalidInput(f"malformed request: a report can have at most {JOBS_MAX} jobs")
        link = exchange.link
        self._programs[link] = _Program(request.source[:TEXT_LENGTH_MAX], request.has_jobs)
        self.stop_abandoned()
        for job in request.jobs:
            local_job = replace(job, source=self._source_of(link), node="")  # only the jobs of peers name a node
            self._record(_bounded(local_job), link)
        await exchange.respond(JobsNoted(self.is_watched))

    def _record(self, job: Job, link: Link) -> None:
        """Record and publish the new state of a job of the client on `link`."""
        self._ended_to_share.pop(job.id, None)
        if job.state in RUNNING:
            if job.id not in self._running and len(self._running) >= RUNNING_MAX:
                return
            self._running[job.id] = _RunningJob(job, link)
        else:
            self._running.pop(job.id, None)
            self._ended_to_share[job.id] = _EndedJob(_shorten_for_peers(job), self._clock.now())
            if len(self._ended_to_share) > SHARED_MAX:
                oldest = next(iter(self._ended_to_share))
                del self._ended_to_share[oldest]
        self.publish(job)

    def _is_outdated(self, job: Job) -> bool:
        """Return whether the job's client has since sent a newer report of the job to another node."""
        known_jobs = [running.job for running in self._running.values()]
        known_jobs += [ended.job for ended in self._ended.values()]
        known_jobs += self._running_on_peers.values()
        return any(other.id == job.id and other.node != job.node and other.serial > job.serial for other in known_jobs)

    def publish(self, job: Job) -> None:
        """Send a job of this node or of a peer to the watchers, and keep it for watchers that attach later."""
        if self._is_outdated(job):
            return
        self._keep(job)
        if self._watchers:
            self._events.publish(JobReported(job))

    def _keep(self, job: Job) -> None:
        """Bring the lists of the peers' running jobs and of the ended jobs up to date with `job`."""
        self._running_on_peers.pop(job.id, None)
        if job.node and job.state in RUNNING:
            self._running_on_peers[job.id] = job
        work = _work_of(job)
        self._ended.pop(work, None)  # an earlier job that `job` repeats
        # `job` itself may have ended before, and then have been continued through another node.
        self._ended = {other: ended for other, ended in self._ended.items() if ended.job.id != job.id}
        is_withdrawn = job.state == REFUSED  # by its own client, which wants the job to be forgotten
        if job.state not in RUNNING and not is_withdrawn:
            self._ended[work] = _EndedJob(job, self._clock.now())
            if len(self._ended) > ENDED_KEPT:
                oldest = next(iter(self._ended))
                del self._ended[oldest]

    def forget_purged(self, keys: Collection[str]) -> None:
        """Forget the ended jobs that would show the names of the purged `keys`."""
        purged = PurgedNames(keys)
        self._ended = {work: ended for work, ended in self._ended.items() if not purged.hides(ended.job)}
        self._ended_to_share = {
            id_: ended for id_, ended in self._ended_to_share.items() if not purged.hides(ended.job)
        }

    def to_share(self) -> list[Job]:
        """Return the running and the recently ended jobs of this node's clients, for the node's report to its peers."""
        self.stop_abandoned()
        since = self._clock.now() - ENDED_SHARED_S
        ended = [job for job, ended_at in self._ended_to_share.values() if ended_at >= since]
        running = [_shorten_for_peers(job) for job, _ in islice(self._running.values(), SHARED_MAX)]
        return ended + running

    def stop_abandoned(self) -> None:
        """Mark a running job as stopped if its client has disconnected."""
        abandoned = [running for running in self._running.values() if running.link.ended]
        for job, link in abandoned:
            self._record(replace(job, state="stopped"), link)

    def _source_of(self, link: Link) -> str:
        """Return the name that users see for the client on `link`: its program, and its machine if that is remote."""
        name = self._programs.get(link, _UNNAMED_PROGRAM).name
        if link.peer is None:
            return name or "local programs"
        machine = self._events.name_nodes(link.peer.short)
        return f"{name} on {machine}" if name else machine

    def traffic_label(self, link: Link, *, only_named: bool) -> str:
        """Return the name under which dashboards list the traffic of the client on `link`, or "" if they should not.

        A client with jobs gets no label, because its jobs show its traffic already. With `only_named`, neither does a
        client that has not sent the name of its program.
        """
        program = self._programs.get(link, _UNNAMED_PROGRAM)
        if program.has_jobs or (only_named and not program.name):
            return ""
        return self._source_of(link)

    def origin(self, link: Link, key: str, direction: str) -> Origin:
        """Return the program and the job to which a transfer of `key` on `link` belongs.

        The job is "" if the client has no jobs, and UNLISTED_JOB if it has not reported that job to this node.
        """
        if not self._programs.get(link, _UNNAMED_PROGRAM).has_jobs:
            return Origin(self._source_of(link))
        jobs = [job for job, job_link in self._running.values() if job_link is link]
        if len(jobs) > 1:  # a job is named after the key or folder that it transfers
            jobs = [job for job in jobs if key.startswith(job.name)]
            jobs.sort(key=lambda job: job.direction != direction)
        return Origin(self._source_of(link), jobs[0].id if jobs else UNLISTED_JOB)

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Count one more watcher during the block. Jobs are published as events only while there is a watcher."""
        self._watchers += 1
        try:
            yield
        finally:
            self._watchers -= 1

    def listing(self, since: float) -> list[Job]:
        """Return all known jobs, except those that succeeded before the time `since`."""
        self.stop_abandoned()
        ended = [job for job, ended_at in self._ended.values() if ended_at >= since or job.state != "done"]
        running = [job for job, _ in self._running.values()]
        return [*ended, *running, *self._running_on_peers.values()]


def _work_of(job: Job) -> tuple[str, ...]:
    """Return the fields that stay the same when a job is repeated, such as by each pass of a synced folder."""
    is_turning = job.syncs and job.is_command  # a synced folder has a job for each direction instead
    return job.node, job.source, "" if is_turning else job.direction, job.name, job.place


def _shorten_for_peers(job: Job) -> Job:
    failures_first = sorted(job.problems, key=lambda problem: problem.skipped)
    return _bounded(replace(job, problems=failures_first[:SHARED_PROBLEMS_MAX]), SHARED_TEXT_LENGTH_MAX)


def _bounded(job: Job, length_max: int = TEXT_LENGTH_MAX) -> Job:
    """Return `job` with truncated texts and valid numbers, since it is kept in memory and shown to other clients."""
    fields = asdict(job)
    texts = {name: value[:length_max] for name, value in fields.items() if isinstance(value, str)}
    counts = {name: max(value, -1) for name, value in fields.items() if type(value) is int}  # -1 means unknown
    problems = [
        JobProblem(problem.name[:length_max], problem.why[:length_max], problem.skipped)
        for problem in job.problems[:PROBLEMS_MAX]
    ]
    elapsed_s = max(job.elapsed_s, 0.0) if math.isfinite(job.elapsed_s) else 0.0
    return replace(job, **texts, **counts, problems=problems, elapsed_s=elapsed_s)
