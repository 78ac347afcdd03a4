"""The rows of the list of transfers: their progress, rate, remaining time and result.

Each row displays a `Job`. An *own* job was started by this dashboard, which counts its bytes itself. The jobs of other
programs are known from the reports of nodes. Nodes also report each request. A request of a job only adds its
acknowledged chunks to the job's row. A *source* without jobs, such as the S3 gateway, has one row for each direction,
with only its rate and its last file.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Awaitable, Collection, Iterable, Mapping
from enum import StrEnum
from operator import attrgetter
from typing import TypeVar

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
from dfs_tui.transfers.upload_plan import NO_EXCLUDES, Plan


class UploadProgress(msgspec.Struct, frozen=True):
    """The replication progress of an upload, according to the node's reports.

    `done_bytes` and `done_copied` are the durable and the fully replicated bytes of the finished files. `under_way`
    holds the same two numbers for each key in progress. `chunks` maps each node to its number of chunks of the most
    recently reported file.
    """

    done_bytes: int = 0
    done_copied: int = 0
    under_way: Mapping[str, tuple[int, int]] = {}
    chunks: Mapping[str, int] = {}

    def with_report(self, report: NodeTransfer) -> UploadProgress:
        """Return the progress updated with a node's report about one file.

        Copies that are made after the file has finished are not counted.
        """
        rest = {key: found for key, found in self.under_way.items() if key != report.key}
        chunks = report.copies or self.chunks
        if report.state not in ENDED:
            return replace(
                self, under_way={**rest, report.key: (report.bytes_done, report.bytes_copied)}, chunks=chunks
            )
        known = report.key in self.under_way
        if report.state != TransferState.DONE or not known:  # failed, a duplicate, or the earlier reports were lost
            return replace(self, under_way=rest, chunks=chunks)
        return UploadProgress(self.done_bytes + report.bytes_done, self.done_copied + report.bytes_copied, rest, chunks)

    @property
    def durable_bytes(self) -> int:
        return self.done_bytes + sum(safe for safe, _ in self.under_way.values())

    @property
    def copied_bytes(self) -> int:
        return self.done_copied + sum(copied for _, copied in self.under_way.values())


E = TypeVar("E", bound=StrEnum)
REPORTED_S = 5.0  # a node's first report of an own transfer may arrive this long after the transfer has stopped
ENDED_MAX = 500  # finished transfers to keep; the oldest are removed first


class Transfer(msgspec.Struct, frozen=True):
    """One row: a job, or a source without jobs. `begun_at` and `ended_at` are monotonic times."""

    id: str
    measured: JobProgress
    state: TransferState
    begun_at: float
    own: bool
    link: str = ""  # the connection over which it was last reported, unless it is `own`
    ended_at: float = 0.0
    text: str = ""
    path: str = ""  # the full local path of a finished download
    keys: frozenset[str] = frozenset()
    node_progress: UploadProgress = UploadProgress()  # for an upload
    is_source: bool = False

    @property
    def job(self) -> Job:
        return self.measured.job

    @property
    def direction(self) -> Direction:
        return _parse_enum(Direction, self.job.direction, Direction.REPAIR)

    @property
    def name(self) -> str:
        return self.job.name

    @property
    def place(self) -> str:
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
        return self.measured.byte_rate

    @property
    def work(self) -> int:
        return self.measured.work

    @property
    def progress(self) -> Rate:
        return self.measured.done

    @property
    def durable_bytes(self) -> int:
        """The number of bytes of an upload that are known to be durable, that is, on a write quorum of nodes."""
        return min(max(self.job.bytes_complete, self.node_progress.durable_bytes), self.done_bytes)

    @property
    def copied_bytes(self) -> int:
        """The number of bytes of an upload that are known to have their target number of copies."""
        return min(self.node_progress.copied_bytes, self.durable_bytes)

    @property
    def mean_per_s(self) -> float | None:
        """The mean rate in bytes per second, or None if no time has elapsed.

        It is measured until the end of the transfer, starting at the first byte or, after a pause, at the last resume.
        """
        took = self.ended_at - self.begun_at
        return (self.done_bytes - self.rate.first) / took if took > 0 else None

    @property
    def ended(self) -> bool:
        return self.state in ENDED

    @property
    def is_incomplete(self) -> bool:
        """Whether the transfer has ended before all its work was done."""
        return self.state in (TransferState.FAILED, TransferState.CANCELLED, TransferState.STOPPED)


Transfers = Mapping[str, Transfer]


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
            reported = _job_row(event.job.id) if event.job else ""  # by the node, for an earlier dashboard
            return {
                **{name: each for name, each in transfers.items() if name != reported},
                event.id: _queued(event, now),
            }
        case events.FinishedCleared():
            return {
                name: transfer
                for name, transfer in transfers.items()
                if not (transfer.ended and name in (event.rows or transfers))
            }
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


def _queued(event: events.TransferQueued, now: float) -> Transfer:
    job = event.job or Job(event.id, event.direction, event.name, event.place, files=event.files, size=event.size_bytes)
    return Transfer(event.id, JobProgress.begin(job, now), TransferState.QUEUED, now, own=True, keys=event.keys)


def _advanced(transfer: Transfer, event: events.TransferAdvanced, now: float) -> Transfer:
    """Return `transfer` updated with a progress event. The first such event makes it active and starts its clock."""
    if transfer.state is TransferState.PAUSED:
        return transfer
    if transfer.state is TransferState.QUEUED:
        transfer = replace(_restarted(transfer, TransferState.ACTIVE, now), begun_at=now)
    job = replace(
        transfer.job,
        bytes_done=event.done_bytes,
        files_done=event.files_done,
        bytes_complete=event.stored_bytes,
        current=event.current,
    )
    return replace(transfer, measured=transfer.measured.observe(job, now))


def _restarted(transfer: Transfer, state: TransferState, now: float) -> Transfer:
    """Return `transfer` in the new `state`, with rates that are measured from `now`."""
    return replace(transfer, state=state, measured=JobProgress.begin(transfer.job, now))


def _ended(transfer: Transfer, event: events.TransferEnded, now: float) -> Transfer:
    """Return `transfer` marked as ended. A successful one is shown as complete; any other keeps its last progress."""
    job = event.job or transfer.job
    if event.job is None and event.state is TransferState.DONE:
        whole = max(job.size, job.bytes_done)
        job = replace(job, size=whole, bytes_done=whole, files_done=job.files)
    measured = transfer.measured.observe(replace(job, place=event.place or job.place), now)
    return replace(transfer, measured=measured, state=event.state, ended_at=now, text=event.text, path=event.path)


def _job_row(job_id: str) -> str:
    return f"job/{job_id}"


def _apply_job(transfers: Transfers, link: str, job: Job, now: float) -> Transfers:
    """Return `transfers` updated with a node's report of a job. A job that had stopped may go on, through any node."""
    if job.state == REFUSED:
        return {name: each for name, each in transfers.items() if name != _job_row(job.id)}
    known = transfers.get(_job_row(job.id))
    state = _parse_enum(TransferState, job.state, TransferState.ACTIVE)
    if known is None:
        if any(each.own and each.job.id == job.id for each in transfers.values()):
            return transfers
        transfers = {name: each for name, each in transfers.items() if not _is_continued_by(each, job)}
        measured = JobProgress.begin(job, now)
        if state in ENDED:  # its mean rate is known
            measured = JobProgress.begin(replace(job, bytes_done=0), now - job.elapsed_s).observe(job, now)
        known = Transfer(_job_row(job.id), measured, state, now - (job.elapsed_s if state in ENDED else 0), own=False)
    elif job.serial < known.job.serial or (job == known.job and state is known.state and link == known.link):
        return transfers
    elif state is TransferState.ACTIVE and known.state is not state:
        known = replace(known, measured=JobProgress.begin(job, now), begun_at=now)
    measured, ended_at = known.measured.observe(job, now), now if state in ENDED else 0.0
    text = job.error if state is TransferState.STOPPED else failure_text(job)
    changed = replace(known, measured=measured, state=state, link=link, ended_at=ended_at, text=text)
    return _updated(transfers, changed)


def _is_continued_by(row: Transfer, job: Job) -> bool:
    """Return whether `job` repeats the unfinished command in `row`, and so takes its place."""
    same = attrgetter("source", "direction", "name", "place")
    is_unfinished = row.is_incomplete and not row.own
    # The same command through another node comes from another machine, unless the first node was lost.
    is_repeated = same(row.job) == same(job) and (row.job.node == job.node or row.text == NODE_LOST)
    return is_unfinished and is_repeated and not job.syncs and job.serial > row.job.serial


def failure_text(job: Job, *, is_settled: bool = False) -> str:
    """Return why a job has failed and, if it has several files, how many are missing. Returns "" for any other job.

    `is_settled` says that the outcome of each file is known.
    """
    first = job.error or next((problem.why for problem in job.problems if not problem.skipped), "")
    if job.state != TransferState.FAILED or job.files < 2 or job.files == job.files_done:
        return first if job.state == TransferState.FAILED else ""
    bound = "up to " if may_have_stored_more(job) and not is_settled else ""
    return f"{bound}{job.files - job.files_done:,} of {job.files:,} files were not {done_word(job)}: {first}"


def may_have_stored_more(job: Job) -> bool:
    """Return whether an upload may have ended without learning the outcome of its files in flight."""
    is_cut_off = bool(job.error) or (job.state == TransferState.CANCELLED and job.is_command)
    return is_cut_off and job.direction == Direction.STORE and job.files > job.files_done + job.files_failed


def done_word(job: Job) -> str:
    return "synced" if job.syncs else {"store": "stored", "retrieve": "retrieved"}.get(job.direction, "repaired")


def purged_rows(transfers: Transfers, keys: Collection[str]) -> tuple[str, ...]:
    """Return the finished rows that would show the names of the purged `keys`."""
    purged = PurgedNames(keys)
    ended = (row for row in transfers.values() if row.ended)
    return tuple(row.id for row in ended if purged.ends(row.job) or (row.is_source and row.job.current in keys))


def new_failure(before: Transfers, after: Transfers, job_id: str) -> Transfer | None:
    """Return the row of another program's job if it has just failed or stopped, unless `before` has the same failure.

    A synced folder repeats its failure with every pass.
    """
    row = after.get(_job_row(job_id))
    if row is None or row.state not in (TransferState.FAILED, TransferState.STOPPED):
        return None
    failure = attrgetter("state", "name", "text", "job.node")
    earlier = (each for each in before.values() if each.id == row.id or each.job.syncs)
    return None if any(failure(each) == failure(row) for each in earlier) else row


def row_of_request(transfers: Transfers, report: NodeTransfer, now: float) -> Transfer | None:
    """Return the row of the job to which a request belongs, or None if there is none."""
    if report.source and not report.job:
        return None
    return transfers.get(_job_row(report.job)) or _match_own_transfer(transfers.values(), report, now)


def apply_report(transfers: Transfers, report: NodeTransfer, now: float) -> Transfers:
    """Return `transfers` with the chunks that a node reports for one request added to the row of its job."""
    row = row_of_request(transfers, report, now)
    if row is None:
        return transfers
    return {**transfers, row.id: replace(row, node_progress=row.node_progress.with_report(report))}


def apply_sources(transfers: Transfers, link: str, traffic: Mapping[str, ClientTraffic], now: float) -> Transfers:
    """Return `transfers` with the busy sources in `traffic`, by node id. The other sources of `link` become idle."""
    busy: set[str] = set()
    for node, counters in traffic.items():
        for each in counters.sources:
            name = f"source/{node}/{each.direction}/{each.source}"
            job = Job(name, each.direction, each.source, current=each.key, node=node)
            measured = JobProgress(job, replace(Rate.begin(now), per_s=each.bytes_s), Rate())
            begun_at = transfers[name].begun_at if name in transfers else now
            row = Transfer(name, measured, TransferState.ACTIVE, begun_at, own=False, link=link, is_source=True)
            transfers = _updated(transfers, row)
            busy.add(name)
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


def _unreported(row: Transfer, now: float) -> Transfer:
    if row.is_source:
        return replace(row, state=TransferState.IDLE, ended_at=now)
    return replace(row, state=TransferState.STOPPED, ended_at=now, text=NODE_LOST)


def _match_own_transfer(transfers: Iterable[Transfer], report: NodeTransfer, now: float) -> Transfer | None:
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


def _recently_active(transfer: Transfer, now: float) -> bool:
    """Return whether `transfer` is active, or was queued, paused, resumed or ended within the last REPORTED_S.

    Queueing, pausing and resuming each restart the rate measurement, so `rate.begun_at` gives their time.
    """
    changed = max(transfer.ended_at, transfer.rate.begun_at)
    return transfer.state is TransferState.ACTIVE or now - changed < REPORTED_S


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
    top = next(iter(keys), "").partition("/")[0] + "/"
    return len(keys) > 1 and not all(key.startswith(top) for key in keys)


def _updated(transfers: Transfers, changed: Transfer) -> Transfers:
    """Return `transfers` with the transfer `changed`, and without the oldest finished ones beyond ENDED_MAX."""
    result = {**transfers, changed.id: changed}
    if changed.ended and len(result) > ENDED_MAX:
        finished = sorted([each for each in result.values() if each.state in ENDED], key=attrgetter("ended_at"))
        for each in finished[:-ENDED_MAX]:
            del result[each.id]
    return result


_RANK = {TransferState.ACTIVE: 0, TransferState.PAUSED: 0, TransferState.QUEUED: 1}


def in_order(transfers: Iterable[Transfer]) -> list[Transfer]:
    """Sort transfers for display: active and paused by start time, then queued, then finished.

    Finished transfers are sorted newest first.
    """
    return sorted(transfers, key=_sort_key)


def _sort_key(transfer: Transfer) -> tuple[int, float, str]:
    rank = _RANK.get(transfer.state, 2)
    return rank, -transfer.ended_at if transfer.ended else transfer.begun_at, transfer.id


def path_retrieved_to(key: str, transfers: Transfers) -> str:
    """Return the local path to which `key` was last downloaded, or "" if `transfers` has no such download."""
    found = (t for t in transfers.values() if t.path and key in t.keys)
    return next((transfer.path for transfer in in_order(found)), "")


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


def summarise(transfers: Iterable[Transfer], now: float) -> Summary:
    """Add up the counts and bytes of `transfers`. The rates include only active transfers that are not stalled."""
    every = list(transfers)
    states = Counter(map(attrgetter("state"), every))
    unfinished = [transfer for transfer in every if transfer.state not in ENDED]
    sized = [transfer for transfer in unfinished if transfer.size_bytes >= 0]
    total = sum(transfer.work for transfer in sized)
    done = sum(min(transfer.progress.total, transfer.work) for transfer in sized)
    left = sum(max(transfer.size_bytes - transfer.done_bytes, 0) for transfer in sized)
    moving = [t for t in unfinished if t.state is TransferState.ACTIVE and t.progress.stalled_s(now) is None]
    rates = {way: sum(t.rate.per_s for t in moving if t.direction is way) for way in Direction}
    rate = sum(transfer.progress.per_s for transfer in moving if transfer.size_bytes >= 0)
    settled = any(transfer.rate.settled(now) for transfer in moving)
    # Rates are not shared evenly, so all transfers together take at least as long as the slowest.
    slowest = max((transfer.measured.remaining_s(now) or 0.0 for transfer in moving), default=0.0)
    return Summary(
        active=states[TransferState.ACTIVE],
        queued=states[TransferState.QUEUED],
        failed=states[TransferState.FAILED],
        paused=states[TransferState.PAUSED],
        left_bytes=left,
        store_rate=rates[Direction.STORE],
        retrieve_rate=rates[Direction.RETRIEVE],
        share=done / total if total else None,
        remaining_s=max((total - done) / rate, slowest) if settled and rate > 0 and done < total else None,
    )


class RequestedUpload(msgspec.Struct, frozen=True):
    """An upload that the user has requested.

    `origin` is the local path that was chosen, or "" if there were several. `folder` is the destination as typed. If
    `is_temporary` is set, its files are deleted when the dashboard exits. A key in `expected` is stored only if it
    still has that version, or with 0, if it does not exist.
    """

    plan: Plan
    origin: str
    folder: str = ""
    excluded: Excluded = NO_EXCLUDES
    is_temporary: bool = False
    expected: dict[str, int] = {}


class PendingUpload(msgspec.Struct, frozen=True):
    """An upload that the user has confirmed while its directories were still being read.

    `request` gives the request once they are read, or the reason why the upload cannot start. `choices` is the
    request without any count, or None while its files are being generated.
    """

    name: str
    request: Awaitable[RequestedUpload | str]
    choices: RequestedUpload | None = None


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
