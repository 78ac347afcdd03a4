"""The bridge between a cluster and the screen: it turns events into the data to draw, and runs the user's actions.

Events come from a *source*, which is a live cluster or a recording, and are only appended to a list when they arrive.
`pump` applies them in batches with `reduce`, at most four times a second, so five thousand events a second cost only a
few redraws. Operations on the cluster are coroutines of the bridge's components, which the app runs as workers. Each
one reports its result as an event and never touches a widget.
"""

from __future__ import annotations

from asyncio import CancelledError, create_task
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, contextmanager
from itertools import count
from typing import TYPE_CHECKING, TypeVar

from msgspec.structs import replace

from dfs_tui.app.view_model import DATA_FIELDS, ClusterData, Sample, ViewModel
from dfs_tui.cluster import events
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import Clock, ClusterSource, SourceError
from dfs_tui.cluster.state import node_names, reduce
from dfs_tui.cluster.trends import copy_counts
from dfs_tui.files.copy_counter import CopyCounter
from dfs_tui.files.key_backlog import KeyBacklog, is_awaited
from dfs_tui.files.list_check import ListCheck
from dfs_tui.files.tasks import FileOperations
from dfs_tui.files.undo import UndoStack
from dfs_tui.keymap import MACHINE, NEWEST
from dfs_tui.nodes.state import RESPONDING, node_counts, node_rows
from dfs_tui.transfers.cluster_traffic import connected_nodes
from dfs_tui.transfers.render import failure_line
from dfs_tui.transfers.state import (
    apply_event,
    apply_sources,
    new_failure,
    purged_rows,
    stop_lost_transfers,
)
from dfs_tui.transfers.tasks import OwnTransfers
from dfs_tui.transfers.traffic_graphs import SAMPLE_S, SAMPLES
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Glyphs
from dfs_tui.widgets.row_marks import Marks

if TYPE_CHECKING:
    from dfs_core.client import LinkEntry

R = TypeVar("R")
# These events are rare and the user is waiting for them, so they trigger an immediate redraw.
URGENT = (events.LocalNodesListed, events.LinkOpened, events.LinkLost, events.SourceFailed, events.NewestChangesListed)
PROGRESS_STEP_MAX = 100  # an action reports its progress after every percent, or after this many files
FROZEN_MAX = 200_000  # events that may queue up while the screen is frozen: forty seconds of a very busy cluster


class RunningAction:
    """The handle through which a running user action reports its progress and result.

    Set `message` to the result for the log, and `outcome` if the list of actions should show a different text. If the
    action fails, `error_prefix` is put in front of the error message. `side_effect` is added to either as a warning.
    `advice` names a key for the next step. It follows the message, but not in Home's Events, where it would get old.
    `stops` names a node that goes offline on purpose, so that Events does not report that too.
    """

    message = outcome = error_prefix = side_effect = advice = stops = ""
    level = Level.INFO
    failed = False

    def __init__(self, report_progress: Callable[[str], None]) -> None:
        self._report_progress = report_progress

    def advance(self, done: int, total: int, participle: str) -> None:
        """Report the action's progress, as in "3 of 10 files removed". `participle` is the last word of that text."""
        if done < total:
            self._report_progress(f"{fmt.count(done)} of {fmt.plural(total, 'file')} {participle}")

    def start_counting(self, total: int, participle: str) -> Callable[[], None]:
        """Report that none of `total` files is done yet, and return a function to call for each finished file."""
        finished, step = count(1), min(max(total // 100, 1), PROGRESS_STEP_MAX)

        def count_file() -> None:
            if (done := next(finished)) % step == 0:
                self.advance(done, total, participle)

        self.advance(0, total, participle)
        return count_file


class Bridge(ClusterData):
    """Holds the dashboard's state for one cluster, updates it from events, and runs operations on that cluster.

    A running operation keeps using its own bridge, even after the dashboard has switched to another cluster.
    """

    def __init__(self, source: ClusterSource, clock: Clock, *, read_only: bool = False) -> None:
        super().__init__()
        self.source = source
        if read_only:
            from dfs_tui.cluster.read_only_source import ReadOnlySource  # rarely needed

            self.source = ReadOnlySource(source)
        self.clock = clock
        self._opened_s = clock.wall()
        self._pending: list[tuple[float, events.SourceEvent]] = []
        self._serial = 0  # number of the last Activity entry
        self.refresh_now: Callable[[], None] = lambda: None  # draw now instead of at the next pump
        self.tap: Callable[[events.SourceEvent], None] | None = None  # receives every event as well (the recorder)
        self.files = FileOperations(self)
        self.counter = CopyCounter(self)
        self._backlog = KeyBacklog(self.keys)
        self._list_check = ListCheck()
        self.steps = UndoStack(self)
        self.own_transfers = OwnTransfers(self)
        nodes = Marks()  # shared with the home screen
        self.row_marks = {"keys": self.marks, "transfers": Marks(), "repair": Marks(), "peers": Marks()}
        self.row_marks |= {MACHINE: Marks(), NEWEST: Marks()}
        self.row_marks |= {"nodes": nodes, "cluster": nodes}
        self._notices: deque[events.Noted] = deque(maxlen=20)
        self.samples: deque[Sample] = deque(maxlen=SAMPLES)
        self._sampled_at = -1.0
        self._started: set[str] = set()  # the ids of the nodes whose start is in the log
        self._frozen_at: tuple[float, float] | None = None
        self._scanned = 0  # while frozen: how many queued events were already scanned for messages

    # -- reporting

    def receive(self, event: events.SourceEvent) -> None:
        """Queue an event. It takes effect on screen at the next `pump`."""
        self._pending.append((self.clock.now(), event))  # rates need the arrival time, not the time of drawing
        if self.tap is not None:
            self.tap(event)
        if isinstance(event, URGENT) or is_awaited(event) or not self.view.reports:  # show the first data immediately
            self.refresh_now()

    def note(self, level: Level, text: str) -> None:
        """Show a text in the log and in the message line."""
        self.receive(events.Noted(level, text))

    def announce(self, text: str) -> None:
        """Like `note`, for work whose result gets another line in Home's Events."""
        self.receive(events.Noted(Level.INFO, text, news=""))

    def begin(self, line: str, again: str = "") -> str:
        """Add an entry to the list of actions and return its id. See `events.ActivityBegun` for the arguments."""
        self._serial += 1
        self.steps.is_last_action = False
        name = f"{self._serial:06}"
        self.receive(events.ActivityBegun(name, line, again or line * line.startswith(":")))
        return name

    def end(self, name: str, outcome: str, *, failed: bool = False) -> None:
        """Set the outcome of the Activity entry with the id `name`."""
        self.receive(events.ActivityEnded(name, outcome, failed))

    @contextmanager
    def track_action(
        self, line: str, error_prefix: str, again: str = "", *, is_transfer: bool = False
    ) -> Iterator[RunningAction]:
        """Track the user action in the `with` block as an entry in the list of actions, and report its result.

        If the block raises SourceError, the error is caught and logged with `error_prefix` in front, which states what
        was not done. `line` is the equivalent command, and `again` the dashboard command that repeats the action.
        """
        name = self.begin(line, again)
        began_s = 0.0 if is_transfer else self.wall()  # nodes log nothing about a transfer
        action = RunningAction(lambda text: self.receive(events.ActivityAdvanced(name, text)))
        action.error_prefix = error_prefix
        try:
            yield action
        except SourceError as error:
            action.failed = True
            self._note_result(action, Level.ERROR, f"{action.error_prefix}: {error}")
            self.end(name, str(error), failed=True)
        except CancelledError:
            self._note_result(action, Level.INFO, "")
            self.end(name, "cancelled")
            raise
        else:
            self._note_result(action, action.level, action.message, action.advice, began_s)
            self.end(name, action.outcome or action.message, failed=action.failed)

    def _note_result(
        self, action: RunningAction, level: Level, text: str, advice: str = "", began_s: float = 0.0
    ) -> None:
        if action.side_effect:  # it comes first, because the message line cuts off a long text
            level = level if level is Level.ERROR else Level.WARNING
            text = f"{action.side_effect} {text}".rstrip()
        if text:
            advised = f"{text}; {advice}" if advice else text
            self.receive(events.Noted(level, advised, news=text, began_s=began_s, stops=action.stops))

    def noting_paused_links(self, action: RunningAction) -> AbstractAsyncContextManager[None]:
        """Return a block for changes to files. The links that they pause are named in the result of `action`."""
        from dfs_core.client.api.link_pauses import LinksPaused, reporting_paused_links  # for a faster start

        async def list_paused() -> Sequence[LinkEntry]:
            # Without a timeout, the call goes to the node that has made the changes. Another may not have them yet.
            listing = self.source.call(lambda client: client.list_paused_links(), wait_s=None)
            listed = await self.result_or_error(listing)
            return () if isinstance(listed, str) else listed

        def report(paused: LinksPaused) -> None:
            action.side_effect = fmt.sentence(paused.statement)

        return reporting_paused_links(list_paused, report)

    @staticmethod
    async def result_or_error(call: Awaitable[R]) -> R | str:
        """Await `call` and return its result, or the error message if it raises SourceError."""
        try:
            return await call
        except SourceError as error:
            return str(error)

    def wall(self) -> float:
        """Return the wall-clock time in seconds since 1970."""
        return self.clock.wall()

    def now(self) -> float:
        """Return the monotonic time in seconds."""
        return self.clock.now()

    # -- events

    @property
    def frozen(self) -> bool:
        """True if the user has frozen the screen, so that events are queued but not applied."""
        return self._frozen_at is not None

    @property
    def has_urgent_events(self) -> bool:
        """True if any queued event should be applied at the next tick. Routine reports can wait while all is well."""
        if self._backlog or self.client_traffic.is_moving:
            return True
        return any(self._needs_redraw(event) for _, event in self._pending)

    def _needs_redraw(self, event: events.SourceEvent) -> bool:
        if isinstance(event, events.WorkersReported):
            return False
        if not isinstance(event, events.NodeReported) or self.timeline.current is not None:
            return True
        if self.client_traffic.has_news(event):
            return True
        known = self.view.reports.get(event.link)
        return known is None or known.report.health != event.report.health or bool(event.report.repair.left)

    def show_changes_soon(self) -> None:
        """Apply the next changes to files without the delay that a very long list has."""
        self._backlog.hurry(self.now())

    def freeze(self) -> bool:
        """Freeze or unfreeze the screen, and return whether it is now frozen. Events queue up while it is frozen."""
        self._frozen_at = None if self.frozen else (self.now(), self.wall())
        self._scanned = 0
        return self.frozen

    def _wait_frozen(self) -> bool:
        """Keep events queued while the screen is frozen, but pass the dashboard's own messages to the message line.

        Returns True, unless too many events are queued. The screen is then unfrozen, and the result is False.
        """
        if len(self._pending) > FROZEN_MAX:
            self.freeze()
            self.note(Level.WARNING, "The screen is no longer frozen: too many events were waiting")
            return False
        fresh, self._scanned = self._pending[self._scanned :], len(self._pending)
        self._notices.extend(event for _, event in fresh if isinstance(event, events.Noted) and not event.node)
        return True

    def pump(self) -> bool:
        """Apply the queued events and return whether anything changed.

        The cost depends on the number of events, not on the size of the cluster.
        """
        if self.frozen and self._wait_frozen():
            return False
        pending, self._pending = self._pending, []
        now, wall_s = self.now(), self.wall()
        view, transfers = self.view, self.transfers
        keys: list[events.KeyEvent] = []
        notes: list[events.Noted] = []
        activity: list[events.ActivityEvent] = []
        for at, event in pending:
            if isinstance(event, events.KeyEvent):
                keys.append(event)
            elif isinstance(event, events.Noted):
                notes.append(event)
            elif isinstance(event, events.ActivityEvent):
                activity.append(event)
            elif isinstance(event, events.JobReported):
                notes += self._apply_job(event, at)
            elif isinstance(event, events.TransferEvent):
                self._apply_transfer(event, at)
            else:
                self._apply_cluster(event, at)
        if purged := {event.key for event in keys if isinstance(event, events.KeyRemoved) and not event.version}:
            self._forget_purged(purged, now)
        changed = view is not self.view or transfers is not self.transfers
        if changed:
            view = self.view
            self.traffic.observe(view, self.client_traffic.counters)
            self.timeline.observe(view, now, wall_s)
            notes += self._new_starts(wall_s)
            for incident in self.timeline.take_ended():
                notes.append(events.Noted(Level.INFO, fmt.sentence(incident.outcome)))
                activity += self.activity.add_result(f":node kill {incident.title}", incident.outcome)
            self.changes.observe(node_counts(view), now)
            self.changes.observe(copy_counts(view), now)
        changed |= self._apply_keys(keys, now, wall_s)
        self.timeline.load_history(notes, self._opened_s)
        if self.log.add(notes, wall_s):
            changed = True
            self._notices.extend(note for note in notes if not note.node)
        if self.activity.add(activity, wall_s):
            changed = True
        changed |= self.client_traffic.is_moving
        self._sample(now)
        return changed

    def _new_starts(self, wall_s: float) -> Iterator[events.Noted]:
        """Yield a line about the start of each node that runs for the first time in this dashboard."""
        for row in node_rows(self.view):
            if row.state in RESPONDING and row.up_s > 0 and row.node not in self._started:
                self._started.add(row.node)
                yield events.Noted(
                    Level.INFO, f"started ({row.address})", row.name, wall_s - row.up_s, news=f"{row.name} started"
                )

    def _forget_purged(self, keys: set[str], now: float) -> None:
        if rows := purged_rows(self.transfers, keys):
            self.own_transfers.forget(rows)
            self.transfers = apply_event(self.transfers, events.FinishedCleared(rows), now)

    def _apply_job(self, event: events.JobReported, at: float) -> list[events.Noted]:
        """Apply the report of a job, and return a line for the log if the job has failed."""
        job = event.job
        if job.node in connected_nodes(self.view):  # that node reports the job itself
            return []
        if not job.node and event.link in self.view.reports:
            job = replace(job, node=self.view.reports[event.link].report.node)
        before = self.transfers
        self.transfers = apply_event(before, replace(event, job=job), at)
        failed = new_failure(before, self.transfers, job.id)
        if failed is None:
            return []
        node = node_names(self.view).get(job.node, event.link)
        reported_s = job.serial / 1e6  # the job may have ended long before the dashboard started
        wall_s = reported_s if 0 < reported_s < self._opened_s else self.wall()
        return [events.Noted(Level.WARNING, failure_line(failed), node, wall_s)]

    def _apply_transfer(self, event: events.TransferEvent, at: float) -> None:
        self.transfers = apply_event(self.transfers, event, at)

    def _apply_cluster(self, event: events.ClusterEvent, at: float) -> None:
        self.view = reduce(self.view, event, at)
        if isinstance(event, events.NodeReported):
            traffic = self.client_traffic.observe(self.view, event, at)
            self.transfers = apply_sources(self.transfers, event.link, traffic, at)
        elif isinstance(event, events.LinkLost | events.LinkDropped):
            self.transfers = stop_lost_transfers(self.transfers, event.link, at)

    def _apply_keys(self, pending: list[events.KeyEvent], now: float, wall_s: float) -> bool:
        """Apply the events about keys, and discard old counts of copies in the frame that outdates them."""
        behind = self.keys.behind
        changed = self.keys.apply(self._backlog.take_due(pending, now), wall_s) or behind != self.keys.behind
        if self.source.counts_on_request and (reset := self.counter.observe(now)) is not None:
            self._backlog.discard_counts()
            if self.tap is not None:
                self.tap(reset)
            changed = self.keys.apply([reset], wall_s)
        if self.source.counts_on_request and self._list_check.is_listing_due(self.keys, self.view.reference, now):
            self.source.refresh()
        if changed:
            self.keys.refresh(wall_s)
        return changed

    def take_notices(self) -> list[events.Noted]:
        """Return and clear the dashboard's own messages that arrived since the last call, oldest first."""
        taken = list(self._notices)
        self._notices.clear()
        return taken

    def view_model(self, glyphs: Glyphs) -> ViewModel:
        """Return the current data as a view model. Its clock stands still while the screen is frozen."""
        now, wall_s = self._frozen_at or (self.now(), self.wall())
        return ViewModel(now=now, wall_s=wall_s, glyphs=glyphs, **{name: getattr(self, name) for name in DATA_FIELDS})

    def _sample(self, now: float) -> None:
        due = 1 if self._sampled_at < 0 else int((now - self._sampled_at) / SAMPLE_S)  # no pump runs while idle
        if due < 1:
            return
        self._sampled_at = now if due == 1 else self._sampled_at + due * SAMPLE_S
        report = self.view.reference if self.view.live else None  # an old report says nothing about the present rate
        repair = report.repair.rate if report is not None and report.repair.left else 0.0
        for age in reversed(range(min(due, SAMPLES))):
            stored, retrieved = self.client_traffic.sample(self._sampled_at - age * SAMPLE_S)
            self.samples.append(Sample(stored, retrieved, repair))

    async def watch(self) -> None:
        """Receive events from the source until cancelled. A SourceError is turned into a SourceFailed event."""
        counting = create_task(self.counter.run(), name="copies")
        try:
            await self.source.watch(self.receive)
        except SourceError as error:
            self.receive(events.SourceFailed(str(error)))
        finally:
            counting.cancel()

    async def close(self, *, stop_nodes: bool) -> None:
        """Close the source. A failure to stop a node is reported, not raised."""
        await self.own_transfers.close()
        try:
            await self.source.close(stop_nodes=stop_nodes)
        except SourceError as error:
            self.note(Level.ERROR, str(error))
