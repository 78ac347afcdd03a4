"""Background work of the local pane: read local directories, and compare and sync them with the cluster."""

from __future__ import annotations

import asyncio
import os
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client import KeyEntry
from dfs_core.client.filename_key_mapping import is_folder_key, key_part
from dfs_core.client.progress.error_text import plain_message
from dfs_core.client.progress.jobs import RunningJob, sync_job
from dfs_core.client.texts.change_preview_text import SYNC_ACTION_WORDS
from dfs_core.client.texts.permission_text import permission_refusal
from dfs_core.client.transfers.upload_scope import track_uploads
from dfs_tui.cluster import local_fs
from dfs_tui.cluster.events import KeysListed
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.files.key_row import KeyRow
from dfs_tui.files.state import KeyIndex, Order
from dfs_tui.files.tasks import load_preview
from dfs_tui.key_names import KEY_OF
from dfs_tui.local_pane.state import CompareResult, Comparison
from dfs_tui.transfers.own_job import OwnJob
from dfs_tui.transfers.progress import SOURCE
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.shell_commands import path_and_key

if TYPE_CHECKING:
    from dfs_core.client import Client, Found, Problem, StoreSettled
    from dfs_core.sync.check import Mismatch
    from dfs_core.sync.plan.steps import Step
    from dfs_core.sync.sync import Synchroniser, Unconfirmed
    from dfs_core.sync.sync_options import SyncOptions
    from dfs_core.sync.sync_reports import SyncOutcome
    from dfs_tui.app.event_bridge import Bridge
    from dfs_tui.files.preview import FilePreview, PieceMissing
    from dfs_tui.widgets.filter import Filter

    Answering = Callable[[SyncOptions], SyncOptions]  # adds the user's answer to the options of a sync

SYNC_TIMEOUT_S = 7 * 86400.0  # timeout for a comparison or sync, which may have to read or send every file
PROBLEMS_LOGGED_MAX = 20


# -- local directories


async def read_directory(path: str, order: Order, filtered: Filter, wall_s: float) -> KeyIndex:
    """List the local directory `path`, sorted and filtered.

    Raises SourceError if it cannot be read or the disk does not respond in time.
    """
    return await local_fs.with_deadline(local_fs.READ_S, lambda: _read_folder(path, order, filtered, wall_s))


def _read_folder(path: str, order: Order, filtered: Filter, wall_s: float) -> KeyIndex:
    try:
        with os.scandir(path) as listed:
            found = sorted(_entries(listed), key=lambda entry: entry.key)
    except OSError as error:
        raise SourceError(f"{path}: {error.strerror or error}") from error
    index = KeyIndex()
    index.set_order(order, wall_s)
    index.apply([KeysListed(tuple(found), complete=True)], wall_s)
    index.set_filter(filtered, wall_s)
    return index


def _entries(listed: Iterator[os.DirEntry[str]]) -> Iterator[KeyEntry]:
    for each in listed:
        try:
            is_folder, stat = each.is_dir(), each.stat()
        except OSError:  # a dangling symlink
            try:
                is_folder, stat = False, each.stat(follow_symlinks=False)
            except OSError:  # the file has just been removed
                continue
        size = 0 if is_folder else stat.st_size
        name = each.name if each.name.isascii() else key_part(each.name)  # fast path for large directories
        yield KeyEntry(f"{name}/" if is_folder else name, 0, size, max(stat.st_mtime_ns, 0), 0, 0, 0, copies=-1)


async def preview_file(path: str, entry: KeyRow, width: int, height: int, text_bytes: int) -> FilePreview | str:
    """Return the preview of a local file for a window of this size, or an error message."""

    def read(piece: PieceMissing) -> Awaitable[bytes]:
        return local_fs.with_deadline(local_fs.DISK_TIMEOUT_S, lambda: _read_piece(path, piece))

    return await load_preview(entry, read, width, height, text_bytes)


def _read_piece(path: str, piece: PieceMissing) -> bytes:
    try:
        # Without O_NONBLOCK, opening a named pipe would hang.
        with open(path, "rb", opener=lambda name, flags: os.open(name, flags | os.O_NONBLOCK)) as file:
            file.seek(piece.start)
            found = file.read(piece.end - piece.start)
    except OSError as error:
        raise SourceError(error.strerror or str(error)) from error
    if len(found) < piece.end - piece.start:
        raise SourceError("the file changed while it was being read; try again")
    return found


async def nearest_directory(path: str) -> str:
    """Return `path` if it is a directory, otherwise its nearest existing ancestor.

    Raises SourceError if the disk does not respond in time, or if `path` is relative and the working directory is gone.
    """

    def nearest() -> str:
        try:
            folder = Path(path).absolute()
        except OSError as error:  # the working directory has been deleted
            raise SourceError(f"{path}: {error.strerror}") from error
        while not folder.is_dir() and folder != folder.parent:
            folder = folder.parent
        return str(folder)

    return await local_fs.with_deadline(local_fs.DISK_TIMEOUT_S, nearest)


# -- comparing


class _ComparisonWatcher:
    """A watcher for `check_folder` that records each result in a `Comparison`."""

    def __init__(self, bridge: Bridge, found: Comparison) -> None:
        self._bridge, self._found = bridge, found

    def same(self, found: Found) -> None:
        self._found.record(found.key, CompareResult.SAME)

    def differs(self, difference: Mismatch) -> None:
        changed = {"folder": CompareResult.NEWER, "store": CompareResult.OLDER}.get(
            difference.newer, CompareResult.OTHER
        )
        self._found.record(
            difference.key, {"added": CompareResult.HERE, "removed": CompareResult.THERE}.get(difference.kind, changed)
        )

    def failed(self, problem: Problem) -> None:
        self._found.failed += 1
        if self._found.failed <= PROBLEMS_LOGGED_MAX:
            self._bridge.note(Level.WARNING, f"Not compared: {problem.text}")

    def noted(self, path: str, text: str) -> None:
        self._bridge.note(Level.WARNING, text)


async def compare(bridge: Bridge, found: Comparison, summarise: Callable[[Comparison], str]) -> None:
    """Compare a local directory with a cluster folder, and record the results in `found`.

    This works like `dfs-core check`, but reads only files that may have changed. `summarise` formats the result for the
    log.
    """
    shown = fmt.tilde(found.path)
    line, again = (
        f"dfs-core check {path_and_key(shown, found.key)}",
        f"To compare again, press {KEY_OF['compare']} in Files ({KEY_OF['view_keys']}).",
    )
    with bridge.track_action(line, f"{shown} was not compared", again) as action:
        await nearest_directory(found.path)  # fails quickly if the disk does not respond
        await bridge.source.call(lambda client: _compare(client, bridge, found), wait_s=SYNC_TIMEOUT_S)
        found.at_s = bridge.wall()
        action.outcome = summarise(found)
        action.message = f"{shown} and {found.key}: {action.outcome}"


async def _compare(client: Client, bridge: Bridge, found: Comparison) -> None:
    from dfs_core.client.tree import Root
    from dfs_core.sync.check import check_folder  # imported here: loading SQLite would slow the start
    from dfs_core.sync.store import open_stat_cache

    async with open_stat_cache(client, is_needed=True) as seen:
        root = Root(found.path, found.key.rstrip("/"), folder=True)
        await check_folder(client, root, _ComparisonWatcher(bridge, found), stat_cache=seen)


# -- syncing


class FolderPair(NamedTuple):
    """A local directory (`path`) and the cluster folder to compare or sync it with (`key`, ending in a slash)."""

    path: str
    key: str

    @property
    def shown(self) -> str:
        return f"{fmt.tilde(self.path)} and {self.key}"


class SyncRequest(NamedTuple):
    """The options of a sync. `direction` is "up", "down" or "both", and `removes` corresponds to `--delete`."""

    direction: str
    removes: bool = False

    def line(self, pair: FolderPair) -> str:
        """Return the equivalent `dfs-core sync` command line for `pair`."""
        way = "" if self.direction == "up" else f" --{self.direction}"
        return f"dfs-core sync {path_and_key(fmt.tilde(pair.path), pair.key, way + ' --delete' * self.removes)}"


class SyncPreview(NamedTuple):
    """The result of a sync's dry run: the planned steps, and notes about needed confirmations and unreadable files."""

    steps: list[SyncOutcome]
    notes: list[str]
    newer: Collection[str] = ()  # keys that would be overwritten by a local file with an older mtime
    kept: int = 0  # files that exist only at the destination and would be kept
    replaced_local: Collection[str] = ()  # keys whose local file would be overwritten


class _SyncWatcher:
    """Collects the steps, notes and errors that a `Synchroniser` reports.

    The transfers are counted in the job `own`. `sizes` has the planned ones, by key.
    """

    def __init__(self, own: OwnJob, sizes: Mapping[str, int]) -> None:
        self.steps: list[SyncOutcome] = []
        self.counts: Counter[str] = Counter()
        self.notes: list[str] = []
        self.failures: list[Problem] = []
        self._job = own.job
        self._history = own.history
        self._sizes = sizes
        self._moved = 0  # the bytes of this attempt that belong to no finished file

    @property
    def problems(self) -> list[str]:
        return [problem.text for problem in self.failures]

    def begin(self) -> None:
        """Reset for a new attempt, as after a pause. Completed steps are kept, because they are not reported again."""
        self.moved(-self._moved)
        self.failures.clear()
        self.notes.clear()

    def synced(self, done: SyncOutcome, sent: int) -> None:
        self.steps.append(done)
        self._history.in_flight.pop(done.key, None)
        self._count(done.act, done.key, done.size)

    def _count(self, act: str, key: str, size: int) -> None:
        self.counts[act] += 1
        if act in ("store", "retrieve") and not is_folder_key(key):
            self._moved -= size
            self._job.file_done(key, size)

    def sending(self, upload_ids: dict[str, bytes]) -> None:
        self._history.in_flight |= {key: each for key, each in upload_ids.items() if key in self._sizes}

    async def settle(self, client: Client) -> None:
        """Count the files in flight that the cluster has stored, because the next attempt finds them in sync."""
        self.moved(-self._moved)
        await self._history.settle(client, self._settled)

    def _settled(self, key: str, outcome: StoreSettled) -> None:
        if outcome.stored:
            self.moved(self._sizes[key])
            self._count("store", key, self._sizes[key])

    def failed(self, problem: Problem) -> None:
        self.failures.append(problem)

    def noted(self, path: str, text: str) -> None:
        self.notes.append(text)

    def begins(self, total: int, files: int) -> None:
        """Do nothing. The size of the sync is already known from the preview."""

    def moved(self, count: int) -> None:
        self._moved += count
        self._job.moved(count)


def _synchroniser(
    client: Client,
    pair: FolderPair,
    request: SyncRequest,
    watcher: _SyncWatcher,
    *,
    dry_run: bool = False,
    answer: Answering | None = None,
) -> Synchroniser:
    from dfs_core.sync.comparison_policy import Direction, sync_policy
    from dfs_core.sync.sync import Synchroniser
    from dfs_core.sync.sync_options import SyncOptions

    options = SyncOptions(
        sync_policy(Direction(request.direction), delete=request.removes),
        dry_run=dry_run,
        suggests_options=False,
    )
    return Synchroniser(client, Path(pair.path), pair.key, answer(options) if answer else options, watcher)


async def preview_sync(bridge: Bridge, pair: FolderPair, request: SyncRequest) -> SyncPreview | str:
    """Do a dry run of the sync and return what it would change, or an error message."""
    from dfs_core.sync.change_detection import newer_side

    needed = "read" if request.direction == "down" else "store"
    if refusal := permission_refusal(bridge.source.permission, needed, "this direction"):
        return fmt.sentence(refusal)
    watcher = _SyncWatcher(OwnJob("", RunningJob()), {})
    planned: list[Step] = []

    async def run(client: Client) -> int:
        synchroniser = await asyncio.to_thread(_synchroniser, client, pair, request, watcher, dry_run=True)
        synchroniser.on_plan = planned.extend
        await synchroniser.run()
        return synchroniser.kept_count

    async def ask() -> SyncPreview:
        await nearest_directory(pair.path)  # fails quickly if the disk does not respond
        kept = await bridge.source.call(run, wait_s=SYNC_TIMEOUT_S)
        both = [step.pair[1:] for step in planned if step.intended == "store"]
        newer = {entry.key for found, entry in both if found and entry and newer_side(found, entry) == "store"}
        # A sync in both directions keeps a changed local file as a conflict copy.
        replacing = planned if request.direction == "down" else ()
        local = {step.pair.key for step in replacing if step.intended in ("retrieve", "conflict") and step.pair.found}
        return SyncPreview(watcher.steps, [*watcher.notes, *watcher.problems], newer, kept, local)

    return await bridge.result_or_error(ask())


async def synchronise(
    bridge: Bridge, pair: FolderPair, request: SyncRequest, sizes: Mapping[str, int], answer: Answering | None = None
) -> Unconfirmed | None:
    """Sync `pair` as a transfer that can be paused and cancelled. Running it again continues where it stopped.

    `sizes` maps the keys to transfer to their sizes, for the progress bar.

    Returns None, or the `Unconfirmed` error if the sync held back changes that the user must confirm, such as a mass
    deletion. To confirm them, call this again with an `answer`.
    """
    from dfs_core.sync.sync import Unconfirmed

    job = sync_job(request.direction, pair.key, fmt.tilde(pair.path))
    job.set_total(sum(sizes.values()), max(len(sizes), 1))
    own = OwnJob(
        "",
        job,
        frozenset(sizes),
        advice=f"To resume the sync, press {KEY_OF['synchronise']} in Files ({KEY_OF['view_keys']}).",
    )
    watcher = _SyncWatcher(own, sizes)
    transfers = bridge.own_transfers
    questions: list[Unconfirmed] = []
    began = time.monotonic()

    async def run(client: Client) -> None:
        client.jobs.add(job, SOURCE)
        watcher.begin()
        synchroniser = await asyncio.to_thread(_synchroniser, client, pair, request, watcher, answer=answer)
        synchroniser.on_direction = job.turn
        try:
            with track_uploads(watcher.sending):
                await synchroniser.run()
        except Unconfirmed as question:
            questions.append(question)

    with bridge.track_action(
        request.line(pair), f"{pair.shown} are not in sync yet", own.advice, is_transfer=True
    ) as action:
        async with bridge.noting_paused_links(action), transfers.track(own):
            job.moved(0)
            try:
                await transfers.run_attempts(
                    own, run, watcher.settle, lambda: transfers.show(own), wait_s=SYNC_TIMEOUT_S
                )
            except SourceError as error:
                own.text = f"{error}. {KEY_OF['synchronise']} in Files resumes the sync"
                raise
            finally:
                for problem in watcher.failures:
                    job.file_failed(problem.name, problem.worded(plain_message(problem.error)))
            own.text = "" if watcher.failures else describe_steps(watcher.counts)
            if questions:
                own.text = ""
                job.end("some changes need your confirmation")
        for text in (*watcher.problems, *watcher.notes)[:PROBLEMS_LOGGED_MAX]:
            bridge.note(Level.WARNING, text)
        if (more := len(watcher.notes) + len(watcher.problems) - PROBLEMS_LOGGED_MAX) > 0:
            bridge.note(Level.WARNING, f"{pair.shown}: {fmt.plural(more, 'more warning')} not logged")
        action.outcome = describe_steps(watcher.counts)
        action.message = f"{pair.shown}: {action.outcome} in {fmt.duration(time.monotonic() - began)}"
        if watcher.problems:
            action.failed, action.level = True, Level.ERROR
            action.outcome = f"{fmt.plural(len(watcher.problems), 'file')} not synced: {watcher.problems[0]}"
    return questions[0] if questions else None


def describe_steps(counts: Counter[str], *, would: bool = False) -> str:
    """Summarise the steps of a sync in one line: as done or, if `would` is set, as planned."""
    words = {action: forms[would] for action, forms in SYNC_ACTION_WORDS.items()}
    parts = [words[action].format(fmt.plural(counts[action], "file")) for action in words if counts[action]]
    return ", ".join(parts) or "no changes were needed"
