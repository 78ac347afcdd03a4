"""One job of this dashboard, from its start until it is done or the user forgets it."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack
from dataclasses import dataclass, field

from msgspec.structs import replace

from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.progress.job_progress import Job
from dfs_core.client.progress.jobs import RunningJob
from dfs_tui.cluster.shared_value_types import Direction
from dfs_tui.files.undo import UndoStep
from dfs_tui.transfers.job_records import JobRecord, Work
from dfs_tui.transfers.pause_gate import PauseGate
from dfs_tui.transfers.state import DownloadRequest, UploadRequest
from dfs_tui.transfers.upload_history import UploadHistory

FAILURES_LOGGED_MAX = 20  # the most failed files to log per transfer


@dataclass
class OwnJob:
    """A job with its row, and all that is needed to continue it.

    `job` has the live counters, which the transfer advances. A *snapshot* is a frozen copy of them, and is what events
    and records carry in their own field `job`. A job that was adopted from an earlier dashboard, and has not run since,
    has only its `recorded_snapshot`. `state` is the snapshot of either kind of job.
    """

    row: str
    job: RunningJob
    keys: frozenset[str] = frozenset()
    work: Work = None  # the request of an upload, or the requests of a download
    advice: str = ""  # how to start it again, if it has no `work`
    is_temporary: bool = False  # its local files are deleted when the dashboard exits
    recorded_snapshot: Job | None = None  # its state according to the record of an earlier dashboard
    record: JobRecord | None = None
    task: asyncio.Task[object] | None = None  # while it is running
    gate: PauseGate = field(default_factory=PauseGate)
    is_continued: bool = False  # it has taken the place of an unfinished attempt
    is_cancelled: bool = False  # by the user, and not by the end of the dashboard
    until_end: ExitStack = field(default_factory=ExitStack)  # closed when the job has ended
    history: UploadHistory = field(default_factory=UploadHistory)
    undo: UndoStep | None = None  # for the files that its attempts in this dashboard have stored
    text: str = ""  # the outcome as its row shows it
    hint: str = ""  # what the user can do here about its failure; other dashboards and the exit do not show it
    path: str = ""  # what a download of one file or folder has written

    @property
    def state(self) -> Job:
        """A snapshot of the job's counts and outcome."""
        return self.recorded_snapshot or self.job.snapshot()

    @property
    def is_running(self) -> bool:
        return self.task is not None

    @property
    def downloads(self) -> list[DownloadRequest]:
        """The requests of a download (`work` itself, not a copy). Any other job has none."""
        return self.work if isinstance(self.work, list) else []

    def start_listing_finished_files(self) -> None:
        """Make the counters enter each finished file in `job.done`, which is needed to continue the job."""
        self.job.done = {}  # while it is None, they only count

    def save_state(self, **fields: object) -> None:
        self.save(job=self.state, **fields)

    def save(self, **fields: object) -> None:
        if (record := self.record) is not None:
            record.write(**fields)

    def delete_record(self) -> None:
        """Keep later dashboards from offering the job."""
        if self.record is not None:
            self.record.delete()
            self.record = None

    def save_work(self) -> None:
        """Record what another dashboard needs to continue the job."""
        if isinstance(self.work, UploadRequest):
            request = replace(self.work, plan=replace(self.work.plan, skipped=(), counted=b""))
            self.save(request=request, history=self.history, done=self.job.done)
        else:
            self.save(downloads=self.work, done=self.job.done)

    def take_over(self, before: OwnJob) -> None:
        """Take the place of the unfinished attempt `before`, with its totals and what it has done."""
        job, earlier = self.job, before.state
        self.row = before.row
        job.id = earlier.id
        self.is_continued, self.undo = True, before.undo
        if job.syncs:  # the totals of a sync are only of what is left
            return
        job.continue_from(before.job.done or {}, earlier.bytes_done)
        for key in self.history.own_versions:  # a dashboard that was killed has recorded only these
            if not is_folder_key(key):
                job.carry(key)
        if job.direction == "retrieve":  # the dashboard may not have listed the whole folder yet
            job.set_total(max(job.size, earlier.size), max(job.files, earlier.files))

    def is_covered_by(self, other: OwnJob) -> bool:
        """Return whether `other` does all of this job's work, because the user has started the same again."""
        mine, new = self.state, other.state
        is_same_way = mine.direction == new.direction or (mine.syncs and new.direction == Direction.BOTH)
        is_same = is_same_way and (mine.name, mine.place) == (new.name, new.place)
        if isinstance(self.work, UploadRequest) and isinstance(other.work, UploadRequest):
            old_plan = self.work.plan
            new_plan = other.work.plan
            is_same_place = old_plan.typed.strip("/") == new_plan.typed.strip("/")
            has_all = {*old_plan.roots} <= {*new_plan.roots} and new_plan.left_out <= old_plan.left_out
            return (is_same or is_same_place) and has_all
        return is_same and mine.syncs == new.syncs
