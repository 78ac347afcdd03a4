"""The rows of the list of transfers: their progress, rate, remaining time and result.

A row is a `TransferRow`, and has one of three origins:

- An *own* job was started by this dashboard, which counts its bytes itself (`tasks.py`). A *job* is all that a user has
  asked for at once, such as one drop or one command.
- The job of another program is known from the reports of nodes (`_apply_job`).
- A *source* is a program that has no jobs, such as the S3 gateway. It has one row for each direction, with only its
  rate and its last file (`apply_sources`). The field `Job.source` is something else: the name of any job's program.

Nodes also report each single request of a job, which adds the progress of replication to the job's row
(`apply_report`). Rows never change: each `apply_` function returns a new mapping. The module ends with the requests
that the upload and download dialogs return.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Awaitable, Collection, Iterable, Mapping
from enum import StrEnum
from operator import attrgetter
from typing import NamedTuple, TypeVar

import msgspec
from msgspec.structs import replace

from dfs_core.client import IfExists
from dfs_core.client import Transfer as NodeTransfer
from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.client.filename_key_mapping import folders_above
from dfs_core.client.progress.job_progress import NODE_LOST, REFUSED, Job, JobProgress, PurgedNames
from dfs_core.util.rate_estimator import Rate
from dfs_core.util.traffic_meter import ClientTraffic
from dfs_tui.cluster import events
from dfs_tui.cluster.shared_value_types import ENDED, Direction, TransferState
from dfs_tui.files.state import leaf_of
from dfs_tui.transfers.upload_plan import NO_EXCLUDES, PlannedUpload


class _Replicated(NamedTuple):
    durable_bytes: int = 0  # on a write quorum of nodes
    copied_bytes: int = 0  # with the target number of copies


class UploadProgress(msgspec.Struct, frozen=True):
    """The replication progress of an upload, according to the node's reports."""

    finished: _Replicated = _Replicated()  # the sum over the files that are stored
    in_progress: Mapping[str, _Replicated] = {}  # by key
    chunks_by_node: Mapping[str, int] = {}  # how many chunks of the last reported file each node has stored

    def with_report(self, report: NodeTransfer) -> UploadProgress:
        """Return the progress updated with a node's report about one file.

        Copies that are made after the file has finished are not counted.
        """
        in_progress = {key: amounts for key, amounts in self.in_progress.items() if key != report.key}
        finished = self.finished
        if report.state not in ENDED:
            in_progress[report.key] = _Replicated(report.bytes_done, report.bytes_copied)
        elif report.state == TransferState.DONE and report.key in self.in_progress:
            # A file that was not in progress is not added: its report is a duplicate, or follows lost reports.
            finished = _Replicated(
                finished.durable_bytes + report.bytes_done, finished.copied_bytes + report.bytes_copied
            )
        return UploadProgress(finished, in_progress, report.copies or self.chunks_by_node)

    @property
    def durable_bytes(self) -> int:
        return self.finished.durable_bytes + sum(file.durable_bytes for file in self.in_progress.values())

    @property
    def copied_bytes(self) -> int:
        return self.finished.copied_bytes + sum(file.copied_bytes for file in self.in_progress.values())


E = TypeVar("E", bound=StrEnum)
REPORTED_S = 5.0  # a node's first report of an own transfer may arrive this long after the transfer has stopped
ENDED_MAX = 500  # finished transfers to keep; the oldest are removed first


class TransferRow(msgspec.Struct, frozen=True):
    """One row: a job, or a source without jobs. `begun_at` and `ended_at` are monotonic times."""

    id: str
    job_progress: JobProgress  # the job's latest counts, and their rates
    state: TransferState
    begun_at: float
    own: bool  # whether this dashboard runs the job
    link: str = ""  # the dashboard's connection over which the row was last reported, unless it is `own`
    ended_at: float = 0.0
    text: str = ""  # the outcome, such as the reason for a failure
    path: str = ""  # the full local path of a finished download
    keys: frozenset[str] = frozenset()  # the files and folders of an own job
    node_progress: UploadProgress = UploadProgress()  # for an upload
    is_source: bool = False

    @property
    def job(self) -> Job:
        return self.job_progress.job

    @property
    def direction(self) -> Direction:
        return _parse_enum(Direction, self.job.direction, Direction.REPAIR)

    @property
    def name(self) -> str:
        return self.job.name

    @property
    def place(self) -> str:
        """The local path, as it is displayed."""
        return self.job.place

    @property
    def size_bytes(self) -> int:
        """The total size, or -1 if it is unknown."""
        return self.job.size

    @property
    def files(self) -> int:
        return self.job.files

    @property
    def files_done(self) -> int:
        return self.job.files_done

    @property
    def done_bytes(self) -> int:
        return self.job.bytes_done

    @property
    def rate(self) -> Rate:
        return self.job_progress.byte_rate

    @property
    def total_work(self) -> int:
        """The size in bytes plus an allowance for each file, so that many small files move the progress bar evenly."""
        return self.job_progress.work

    @property
    def work_done(self) -> int:
        """The part of `total_work` that is done."""
        return self.work_rate.total

    @property
    def work_rate(self) -> Rate:
        """The measurement of how fast `work_done` grows."""
        return self.job_progress.done

    @property
    def durable_bytes(self) -> int:
        """The number of bytes of an upload that are known to be durable, that is, on a write quorum of nodes."""
        in_finished_files = self.job.bytes_complete  # the node's reports also cover the files in progress
        return min(max(in_finished_files, self.node_progress.durable_bytes), self.done_bytes)

    @property
    def copied_bytes(self) -> int:
        """The number of bytes of an upload that are known to have their target number of copies."""
        return min(self.node_progress.copied_bytes, self.durable_bytes)

    @property
    def mean_per_s(self) -> float | None:
        """The mean rate in bytes per second, or None if no time has elapsed.

        It is measured until the end of the transfer, starting at the first byte or, after a pause, at the last resume.
        """
        elapsed_s = self.ended_at - self.begun_at
        bytes_at_start = self.rate.first  # the first count that the rate has observed
        return (self.done_bytes - bytes_at_start) / elapsed_s if elapsed_s > 0 else None

    @property
    def ended(self) -> bool:
        return self.state in ENDED

    @property
    def is_incomplete(self) -> bool:
        """Whether the transfer has ended before all its work was done."""
        return self.state in (TransferState.FAILED, TransferState.CANCELLED, TransferState.STOPPED)

    def is_moving(self, now: float) -> bool:
        """Return whether the transfer is active and not stalled."""
        return self.state is TransferState.ACTIVE and self.work_rate.stalled_s(now) is None


Transfers = Mapping[str, TransferRow]


def apply_event(transfers: Transfers, event: events.TransferEvent, now: float) -> Transfers:
    """Return `transfers` updated with `event`. `now` is monotonic time.

    Events about unknown or finished transfers are ignored.
    """
    match event:
        case events.TransferReported():
            return apply_report(transfers, event.transfer, now)
        case events.JobReported():
            return _apply_job(transfers, event.link, event.job, now)
        case events.TransferQueued():
            # If an earlier dashboard began the job, the node has already reported it as another program's.
            duplicate_id = _job_row_id(event.job.id) if event.job else ""
            return {**_without(transfers, duplicate_id), event.id: _queued(event, now)}
        case events.FinishedCleared():
            cleared = event.rows or transfers.keys()  # an event without rows clears all that have ended
            return {row_id: row for row_id, row in transfers.items() if not (row.ended and row_id in cleared)}
    transfer = transfers.get(event.id)
    if transfer is None or transfer.ended:
        return transfers
    match event:
        case events.TransferAdvanced():
            transfer = _advanced(transfer, event, now)
        case events.TransferEnded():
            transfer = _ended(transfer, event, now)
        case events.TransferHeld():
            state = TransferState.PAUSED if event.paused else TransferState.QUEUED  # a resumed transfer is queued again
            transfer = _restarted(transfer, state, now)
    return _updated(transfers, transfer)


def _without(transfers: Transfers, row_id: str) -> Transfers:
    return {row.id: row for row in transfers.values() if row.id != row_id}


def _queued(event: events.TransferQueued, now: float) -> TransferRow:
    job = event.job or Job(event.id, event.direction, event.name, event.place, files=event.files, size=event.size_bytes)
    return TransferRow(event.id, JobProgress.begin(job, now), TransferState.QUEUED, now, own=True, keys=event.keys)


def _advanced(transfer: TransferRow, event: events.TransferAdvanced, now: float) -> TransferRow:
    """Return `transfer` updated with a progress event. The first such event makes it active and starts its clock."""
    if transfer.state is TransferState.PAUSED:
        return transfer
    if transfer.state is TransferState.QUEUED:
        transfer = replace(_restarted(transfer, TransferState.ACTIVE, now), begun_at=now)
    job = replace(
        transfer.job,
        bytes_done=event.done_bytes,
        files_done=event.files_done,
        bytes_complete=event.stored_bytes,  # both mean the size of the files that are done
        current=event.current,
    )
    return replace(transfer, job_progress=transfer.job_progress.observe(job, now))


def _restarted(transfer: TransferRow, state: TransferState, now: float) -> TransferRow:
    """Return `transfer` in the new `state`, with rates that are measured from `now`."""
    return replace(transfer, state=state, job_progress=JobProgress.begin(transfer.job, now))


def _ended(transfer: TransferRow, event: events.TransferEnded, now: float) -> TransferRow:
    """Return `transfer` marked as ended. A successful one is shown as complete; any other keeps its last progress."""
    job = event.job or transfer.job
    if event.job is None and event.state is TransferState.DONE:
        size = max(job.size, job.bytes_done)
        job = replace(job, size=size, bytes_done=size, files_done=job.files)
    job_progress = transfer.job_progress.observe(replace(job, place=event.place or job.place), now)
    return replace(
        transfer, job_progress=job_progress, state=event.state, ended_at=now, text=event.text, path=event.path
    )


def _job_row_id(job_id: str) -> str:
    """Return the id of the row for another program's job."""
    return f"job/{job_id}"


def _apply_job(transfers: Transfers, link: str, job: Job, now: float) -> Transfers:
    """Return `transfers` updated with a node's report of a job. A job that had stopped may go on, through any node."""
    if job.state == REFUSED:  # its program has withdrawn it
        return _without(transfers, _job_row_id(job.id))
    row = transfers.get(_job_row_id(job.id))
    state = _parse_enum(TransferState, job.state, TransferState.ACTIVE)
    if row is None:
        is_own_job = any(each.own and each.job.id == job.id for each in transfers.values())
        if is_own_job:
            return transfers
        transfers = {row_id: each for row_id, each in transfers.items() if not _is_continued_by(each, job)}
        row = _new_job_row(job, state, now)
    else:
        is_outdated = job.serial < row.job.serial
        is_unchanged = job == row.job and state is row.state and link == row.link
        if is_outdated or is_unchanged:
            return transfers
        if state is TransferState.ACTIVE and row.state is not TransferState.ACTIVE:  # measure its rate anew
            row = replace(row, job_progress=JobProgress.begin(job, now), begun_at=now)
    row = replace(
        row,
        job_progress=row.job_progress.observe(job, now),
        state=state,
        link=link,
        ended_at=now if state in ENDED else 0.0,
        text=job.error if state is TransferState.STOPPED else failure_text(job),
    )
    return _updated(transfers, row)


def _new_job_row(job: Job, state: TransferState, now: float) -> TransferRow:
    """Return the row for the first report of another program's job."""
    begun_at = now - job.elapsed_s  # measure from the job's real start, so that the row has a rate at once
    at_start = replace(job, bytes_done=0, files_done=0, files_failed=0)
    job_progress = JobProgress.begin(at_start, begun_at).observe(job, now)
    return TransferRow(_job_row_id(job.id), job_progress, state, begun_at, own=False)


def _is_continued_by(row: TransferRow, job: Job) -> bool:
    """Return whether `job` repeats the unfinished command in `row`, and so takes its place."""
    if row.own or not row.is_incomplete or job.syncs:
        return False
    command_of = attrgetter("source", "direction", "name", "place")
    # The same command through another node comes from another machine, unless the first node was lost.
    is_same_machine = row.job.node == job.node or row.text == NODE_LOST
    is_later = job.serial > row.job.serial
    return command_of(row.job) == command_of(job) and is_same_machine and is_later


def failure_text(job: Job, *, is_settled: bool = False) -> str:
    """Return why a job has failed and, if it has several files, how many are missing. Returns "" for any other job.

    `is_settled` says that the outcome of each file is known.
    """
    if job.state != TransferState.FAILED:
        return ""
    reason = job.error or next((problem.why for problem in job.problems if not problem.skipped), "")
    missing = job.files - job.files_done
    if job.files < 2 or not missing:
        return reason
    up_to = "up to " if may_have_stored_more(job) and not is_settled else ""
    return f"{up_to}{missing:,} of {job.files:,} files were not {done_word(job)}: {reason}"


def may_have_stored_more(job: Job) -> bool:
    """Return whether an upload may have ended without learning the outcome of its files in flight."""
    # A dashboard still asks the cluster for those outcomes after a cancellation, so only a command is cut off by one.
    is_cut_off = bool(job.error) or (job.state == TransferState.CANCELLED and job.is_command)
    return is_cut_off and job.direction == Direction.STORE and job.files > job.files_done + job.files_failed


def done_word(job: Job) -> str:
    if job.syncs:
        return "synced"
    return {"store": "stored", "retrieve": "retrieved"}.get(job.direction, "repaired")


def purged_rows(transfers: Transfers, keys: Collection[str]) -> tuple[str, ...]:
    """Return the ids of the finished rows that show a name of the purged `keys`. A purge must leave no name behind."""
    purged = PurgedNames(keys)
    ended = (row for row in transfers.values() if row.ended)
    return tuple(row.id for row in ended if purged.hides(row.job) or (row.is_source and row.job.current in keys))


def new_failure(before: Transfers, after: Transfers, job_id: str) -> TransferRow | None:
    """Return the row of another program's job if it has just failed or stopped, unless `before` has the same failure.

    A synced folder repeats its failure with every pass.
    """
    row = after.get(_job_row_id(job_id))
    if row is None or row.state not in (TransferState.FAILED, TransferState.STOPPED):
        return None
    failure_of = attrgetter("state", "name", "text", "job.node")
    earlier_rows = (each for each in before.values() if each.id == row.id or each.job.syncs)
    is_repeated = any(failure_of(each) == failure_of(row) for each in earlier_rows)
    return None if is_repeated else row


def row_of_request(transfers: Transfers, report: NodeTransfer, now: float) -> TransferRow | None:
    """Return the row of the job to which a request belongs, or None if there is none."""
    if report.source and not report.job:  # the request of a source, such as the S3 gateway
        return None
    return transfers.get(_job_row_id(report.job)) or _match_own_transfer(transfers.values(), report, now)


def apply_report(transfers: Transfers, report: NodeTransfer, now: float) -> Transfers:
    """Return `transfers` with the chunks that a node reports for one request added to the row of its job."""
    row = row_of_request(transfers, report, now)
    if row is None:
        return transfers
    return {**transfers, row.id: replace(row, node_progress=row.node_progress.with_report(report))}


def apply_sources(transfers: Transfers, link: str, traffic: Mapping[str, ClientTraffic], now: float) -> Transfers:
    """Return `transfers` with an active row for each source in `traffic`, which maps node ids to their counters.

    The other sources that were reported over `link` become idle.
    """
    busy: set[str] = set()
    for node, counters in traffic.items():
        for each in counters.sources:
            row_id = f"source/{node}/{each.direction}/{each.source}"
            job = Job(row_id, each.direction, name=each.source, current=each.key, node=node)
            byte_rate = replace(Rate.begin(now), per_s=each.bytes_s)
            job_progress = JobProgress(job, byte_rate, file_rate=Rate())
            begun_at = transfers[row_id].begun_at if row_id in transfers else now
            row = TransferRow(
                row_id, job_progress, TransferState.ACTIVE, begun_at, own=False, link=link, is_source=True
            )
            transfers = _updated(transfers, row)
            busy.add(row_id)
    for row in transfers.values():
        if row.is_source and not row.ended and row.link == link and row.id not in busy:
            transfers = _updated(transfers, _unreported(row, now))
    return transfers


def _parse_enum(kind: type[E], word: str, otherwise: E) -> E:
    """Return the member of the enum `kind` with the value `word`, or `otherwise` for a value from a newer node."""
    return next((each for each in kind if each == word), otherwise)


def stop_lost_transfers(transfers: Transfers, link: str, now: float) -> Transfers:
    """Return `transfers` after ending those of other programs that were reported over the lost connection `link`."""
    lost = {
        transfer.id: _unreported(transfer, now)
        for transfer in transfers.values()
        if not transfer.own and not transfer.ended and transfer.link == link
    }
    return {**transfers, **lost} if lost else transfers


def _unreported(row: TransferRow, now: float) -> TransferRow:
    """Return `row` as ended, because no node reports it any more."""
    if row.is_source:
        return replace(row, state=TransferState.IDLE, ended_at=now)
    return replace(row, state=TransferState.STOPPED, ended_at=now, text=NODE_LOST)


def _match_own_transfer(transfers: Iterable[TransferRow], report: NodeTransfer, now: float) -> TransferRow | None:
    """Return this dashboard's transfer that `report` is about, or None if it is about another client's transfer.

    Another client may transfer the same keys later. So a report of a running transfer matches only a transfer that is
    active or was active recently. A report of a finished transfer matches at any time, because it may be about copies
    that were made much later.
    """
    for transfer in transfers:
        if (
            transfer.own
            and (transfer.direction == report.direction or transfer.job.syncs)
            and (report.state in ENDED or _recently_active(transfer, now))
            and (_is_among(transfer.keys, report.key) or _matches_batch(transfer.keys, report.key))
        ):
            return transfer
    return None


def _recently_active(transfer: TransferRow, now: float) -> bool:
    """Return whether `transfer` is active, or was queued, paused, resumed or ended within the last REPORTED_S.

    Queueing, pausing and resuming each restart the rate measurement, so `rate.begun_at` gives their time.
    """
    changed_at = max(transfer.ended_at, transfer.rate.begun_at)
    return transfer.state is TransferState.ACTIVE or now - changed_at < REPORTED_S


def _is_among(keys: frozenset[str], key: str) -> bool:
    """Return whether `key` is one of `keys`, or below one of them that is a folder."""
    return key in keys or any(f"{folder}/" in keys for folder in folders_above(key))


def _matches_batch(keys: frozenset[str], folder: str) -> bool:
    """Return whether a node's report about `folder` could refer to some of `keys`.

    A node reports a batch of small files under the deepest folder that contains them all, or under "/" if there is
    none.
    """
    if folder != "/":
        return folder.endswith("/") and any(key.startswith(folder) for key in keys)
    return len(keys) > 1 and not _have_common_folder(keys)


def _have_common_folder(keys: frozenset[str]) -> bool:
    any_key = next(iter(keys))
    top_folder = any_key.partition("/")[0] + "/"
    return all(key.startswith(top_folder) for key in keys)


def _updated(transfers: Transfers, changed: TransferRow) -> Transfers:
    """Return `transfers` with the transfer `changed`, and without the oldest finished ones beyond ENDED_MAX."""
    result = {**transfers, changed.id: changed}
    if changed.ended and len(result) > ENDED_MAX:
        finished = sorted([each for each in result.values() if each.state in ENDED], key=attrgetter("ended_at"))
        for each in finished[:-ENDED_MAX]:
            del result[each.id]
    return result


_RANK = {TransferState.ACTIVE: 0, TransferState.PAUSED: 0, TransferState.QUEUED: 1}
_RANK_OF_FINISHED = 2


def in_order(transfers: Iterable[TransferRow]) -> list[TransferRow]:
    """Sort transfers for display: active and paused by start time, then queued, then finished.

    Finished transfers are sorted newest first.
    """
    return sorted(transfers, key=_sort_key)


def _sort_key(transfer: TransferRow) -> tuple[int, float, str]:
    rank = _RANK.get(transfer.state, _RANK_OF_FINISHED)
    time = -transfer.ended_at if transfer.ended else transfer.begun_at
    return rank, time, transfer.id


def path_retrieved_to(key: str, transfers: Transfers) -> str:
    """Return the local path to which `key` was last downloaded, or "" if `transfers` has no such download."""
    downloads = in_order(row for row in transfers.values() if row.path and key in row.keys)
    return downloads[0].path if downloads else ""


class Summary(msgspec.Struct, frozen=True):
    """Totals over all transfers, for the summary line."""

    active: int
    queued: int
    failed: int
    paused: int
    left_bytes: int
    store_rate: float
    retrieve_rate: float
    share: float | None  # the completed fraction of the unfinished transfers of known size, if there are any
    remaining_s: float | None

    @property
    def under_way(self) -> int:
        return self.active + self.queued + self.paused


def summarise(transfers: Iterable[TransferRow], now: float) -> Summary:
    """Add up the counts and bytes of `transfers`. The rates include only active transfers that are not stalled."""
    rows = list(transfers)
    states = Counter(map(attrgetter("state"), rows))
    unfinished = [row for row in rows if row.state not in ENDED]
    of_known_size = [row for row in unfinished if row.size_bytes >= 0]
    total_work = sum(row.total_work for row in of_known_size)
    work_done = sum(min(row.work_done, row.total_work) for row in of_known_size)
    moving = [row for row in unfinished if row.is_moving(now)]
    return Summary(
        active=states[TransferState.ACTIVE],
        queued=states[TransferState.QUEUED],
        failed=states[TransferState.FAILED],
        paused=states[TransferState.PAUSED],
        left_bytes=sum(max(row.size_bytes - row.done_bytes, 0) for row in of_known_size),
        store_rate=sum(row.rate.per_s for row in moving if row.direction is Direction.STORE),
        retrieve_rate=sum(row.rate.per_s for row in moving if row.direction is Direction.RETRIEVE),
        share=work_done / total_work if total_work else None,
        remaining_s=_remaining_s(moving, total_work - work_done, now),
    )


def _remaining_s(moving: Collection[TransferRow], work_left: int, now: float) -> float | None:
    """Estimate how long the `moving` transfers need for `work_left`. Returns None if there is no estimate yet."""
    rate = sum(row.work_rate.per_s for row in moving if row.size_bytes >= 0)
    has_steady_rate = any(row.rate.settled(now) for row in moving)
    if has_steady_rate and rate > 0 and work_left > 0:
        # Rates are not shared evenly, so all transfers together take at least as long as the slowest.
        slowest_s = max(row.job_progress.remaining_s(now) or 0.0 for row in moving)
        return max(work_left / rate, slowest_s)
    return None


class UploadRequest(msgspec.Struct, frozen=True):
    """An upload that the user has requested.

    It is saved in the records of unfinished jobs, so do not rename the fields.
    """

    plan: PlannedUpload
    origin: str  # the local path that was chosen, or "" if there were several
    folder: str = ""  # the destination as typed
    excluded: Excluded = NO_EXCLUDES
    is_temporary: bool = False  # the local files are deleted when the dashboard exits
    expected: dict[str, int] = {}  # by key: the version that it must still have to be stored, or 0 if it must not exist


class PendingUpload(msgspec.Struct, frozen=True):
    """An upload that the user has confirmed while its directories were still being read.

    `request` gives the request once they are read, or the reason why the upload cannot start. `unscanned` is the
    request without any count, or None while the practice pictures to upload are still being made.
    """

    name: str
    request: Awaitable[UploadRequest | str]
    unscanned: UploadRequest | None = None


class DownloadRequest(msgspec.Struct, frozen=True):
    """A download of one key or folder that the user has requested.

    - `key` is a folder if it ends in a slash. `keys` then holds the keys below it.
    - `place` is the local directory or file path as typed, and may start with `~`.
    - `version` is 0 for the current version.
    - `name` is the file name to use inside `place`, or "" for the last part of the key.
    - `base` is the directory that the user chose, if several keys are written below it.
    - `if_exists` says what to do if the local file already exists.
    - `path` is the absolute local path, once it has been chosen, and `is_done` says that all has been written there.
    - `begun_ns` is the Unix time of the job's first start. Files that have changed since then are not overwritten.
    """

    key: str
    size_bytes: int
    place: str
    version: int = 0
    name: str = ""
    base: str = ""
    if_exists: IfExists = IfExists.NUMBER
    keys: frozenset[str] = frozenset()
    at_s: float = 0.0  # for a folder: download it as it was at this Unix time; 0 means its current state
    path: str = ""
    is_done: bool = False
    begun_ns: int = 0

    def has_changed(self, facts: os.stat_result) -> bool:
        """Return whether a local file has changed since the user agreed to overwrite it."""
        return facts.st_ctime_ns > self.begun_ns

    @property
    def is_folder(self) -> bool:
        return self.key.endswith("/")

    @property
    def leaf(self) -> str:
        """The local name of the downloaded file or folder, used if `place` is a directory."""
        return self.name or leaf_of(self.key)
