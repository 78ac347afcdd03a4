"""Keep the jobs that clients and peers report, pass them on to watchers, and attribute transfers to them."""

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

RUNNING_MAX, ENDED_KEPT = 256, 50
TEXT_LENGTH_MAX = 1000
# Peers get this many running and as many ended jobs, with fewer details.
SHARED_MAX = 32
SHARED_TEXT_LENGTH_MAX = 250
SHARED_PROBLEMS_MAX = 3
ENDED_SHARED_S = 30.0


class Origin(NamedTuple):
    """The program that has requested a transfer, and the id of the job, as in `Transfer`."""

    source: str = ""
    job: str = ""


class Jobs:
    """The running jobs of this node's clients and of its peers', and those that ended most recently."""

    def __init__(self, clock: Clock, events: EventBus) -> None:
        self._clock, self._events = clock, events
        self._programs: WeakKeyDictionary[Link, tuple[str, bool]] = WeakKeyDictionary()  # `source` and `has_jobs`
        self._running: dict[str, tuple[Job, Link]] = {}
        self._ended: dict[tuple[str, ...], tuple[Job, float]] = {}  # with the time; a repetition replaces its entry
        self._running_on_peers: dict[str, Job] = {}
        self._ended_to_share: dict[str, tuple[Job, float]] = {}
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
        self._programs[link] = request.source[:TEXT_LENGTH_MAX], request.has_jobs
        self.stop_abandoned()
        for job in request.jobs:
            self._note(_bounded(replace(job, source=self._source_of(link), node="")), link)
        await exchange.respond(JobsNoted(self.is_watched))

    def _note(self, job: Job, link: Link) -> None:
        self._ended_to_share.pop(job.id, None)
        if job.state not in RUNNING:
            self._running.pop(job.id, None)
            self._ended_to_share[job.id] = _shared(job), self._clock.now()
            if len(self._ended_to_share) > SHARED_MAX:
                del self._ended_to_share[next(iter(self._ended_to_share))]
        elif job.id in self._running or len(self._running) < RUNNING_MAX:
            self._running[job.id] = job, link
        else:
            return
        self.publish(job)

    def _is_outdated(self, job: Job) -> bool:
        """Return whether the job's client has since reported it to another node."""
        known = [each for each, _ in (*self._running.values(), *self._ended.values())]
        known += self._running_on_peers.values()
        return any(each.id == job.id and each.node != job.node and each.serial > job.serial for each in known)

    def publish(self, job: Job) -> None:
        """Send a job through any node to the watchers, and keep it for later ones."""
        if self._is_outdated(job):
            return
        self._running_on_peers.pop(job.id, None)
        if job.node and job.state in RUNNING:
            self._running_on_peers[job.id] = job
        work = job.node, job.source, job.direction, job.name, job.place
        self._ended = {other: entry for other, entry in self._ended.items() if other != work and entry[0].id != job.id}
        if job.state not in RUNNING and job.state != REFUSED:
            self._ended[work] = job, self._clock.now()
            if len(self._ended) > ENDED_KEPT:
                del self._ended[next(iter(self._ended))]
        if self._watchers:
            self._events.publish(JobReported(job))

    def forget_purged(self, keys: Collection[str]) -> None:
        """Forget the ended jobs that would show the names of the purged `keys`."""
        purged = PurgedNames(keys)
        self._ended = {work: entry for work, entry in self._ended.items() if not purged.ends(entry[0])}
        self._ended_to_share = {id_: entry for id_, entry in self._ended_to_share.items() if not purged.ends(entry[0])}

    def to_share(self) -> list[Job]:
        """Return the jobs of this node's clients for its report: those that have just ended, and the running ones."""
        self.stop_abandoned()
        since = self._clock.now() - ENDED_SHARED_S
        ended = [job for job, at in self._ended_to_share.values() if at >= since]
        return ended + [_shared(job) for job, _ in islice(self._running.values(), SHARED_MAX)]

    def stop_abandoned(self) -> None:
        """Mark the jobs as stopped whose client has gone."""
        for job, link in [each for each in self._running.values() if each[1].ended]:
            self._note(replace(job, state="stopped"), link)

    def _source_of(self, link: Link) -> str:
        program = self._programs.get(link, ("", False))[0]
        if link.peer is None:
            return program or "local programs"
        machine = self._events.name_nodes(link.peer.short)
        return f"{program} on {machine}" if program else machine

    def source_without_jobs(self, link: Link, *, only_named: bool) -> str:
        """Return the program on `link`, or "" if it reports jobs or, with `only_named`, has not named itself."""
        program, has_jobs = self._programs.get(link, ("", False))
        return "" if has_jobs or (only_named and not program) else self._source_of(link)

    def origin(self, link: Link, key: str) -> Origin:
        """Return the origin of a transfer of `key`. If several jobs share the connection, their names decide."""
        if not self._programs.get(link, ("", False))[1]:
            return Origin(self._source_of(link))
        jobs = [job for job, own in self._running.values() if own is link]
        jobs = jobs if len(jobs) == 1 else [job for job in jobs if key.startswith(job.name)]
        return Origin(self._source_of(link), jobs[0].id if jobs else UNLISTED_JOB)

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Publish the reports during the block."""
        self._watchers += 1
        try:
            yield
        finally:
            self._watchers -= 1

    def listing(self, since: float) -> list[Job]:
        """Return the jobs that are not done, and those that were done after the time `since`."""
        self.stop_abandoned()
        ended = [job for job, at in self._ended.values() if at >= since or job.state != "done"]
        return [*ended, *(job for job, _ in self._running.values()), *self._running_on_peers.values()]


def _shared(job: Job) -> Job:
    failures_first = sorted(job.problems, key=lambda problem: problem.skipped)
    return _bounded(replace(job, problems=failures_first[:SHARED_PROBLEMS_MAX]), SHARED_TEXT_LENGTH_MAX)


def _bounded(job: Job, length_max: int = TEXT_LENGTH_MAX) -> Job:
    """Return `job` with limited texts and possible numbers, since it is kept in memory and shown to other clients."""
    texts = {name: value[:length_max] for name, value in asdict(job).items() if isinstance(value, str)}
    counts = {name: max(value, -1) for name, value in asdict(job).items() if type(value) is int}
    problems = [
        JobProblem(one.name[:length_max], one.why[:length_max], one.skipped) for one in job.problems[:PROBLEMS_MAX]
    ]
    elapsed_s = max(job.elapsed_s, 0.0) if math.isfinite(job.elapsed_s) else 0.0
    return replace(job, **texts, **counts, problems=problems, elapsed_s=elapsed_s)
