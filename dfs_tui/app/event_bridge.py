"""Connects a source with the screen: events come in, a picture goes out, and actions of the user are carried out.

Events are only appended to a list. `pump` applies them with `reduce`, at most four times a second. Five thousand events
a second therefore cost no more than a few drawings. What is done with the cluster are coroutines of its parts, which
the app starts as workers. Each one ends in an event, and none touches a widget.
"""

from __future__ import annotations

from asyncio import CancelledError
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import TypeVar

from dfs_tui.app.view_model import KNOWN, ClusterData, Sample, ViewModel
from dfs_tui.cluster import events
from dfs_tui.cluster.source import Clock, Source, SourceError
from dfs_tui.cluster.state import reduce
from dfs_tui.cluster.trends import copy_counts, key_counts
from dfs_tui.cluster.types import Level
from dfs_tui.files.tasks import FileWork
from dfs_tui.files.undo import Steps
from dfs_tui.keymap import MACHINE
from dfs_tui.nodes.state import node_counts
from dfs_tui.transfers.state import after, link_gone, summarise
from dfs_tui.transfers.tasks import OwnTransfers
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Glyphs
from dfs_tui.widgets.row_marks import Marks

R = TypeVar("R")
# Rare, and somebody waits for them.
URGENT = (events.LocalNodesListed, events.LinkOpened, events.LinkLost, events.SourceFailed)
SAMPLES = 240
SAMPLE_S = 0.5
FROZEN_MAX = 200_000  # events that may wait while the picture is frozen: forty seconds of a very busy cluster


class RunningAction:
    """An action under way. Set `said`, its result for the log; `outcome` is the one for Activity, if it differs.

    `trouble` comes before the reason if it fails.
    """

    said = outcome = trouble = ""
    level = Level.INFO
    failed = False

    def __init__(self, tell: Callable[[str], None]) -> None:
        self._tell = tell

    def advance(self, done: int, of: int, did: str) -> None:
        """Show how many keys are `did` so far."""
        if done < of:
            self._tell(f"{fmt.count(done)} of {fmt.plural(of, 'key')} {did}")


class Bridge(ClusterData):
    """What is known of one cluster, and what is done with it.

    Work that has begun goes on with its own bridge, also after another cluster was brought on screen.
    """

    def __init__(self, source: Source, clock: Clock, *, read_only: bool = False) -> None:
        super().__init__()
        self.source = source
        if read_only:
            from dfs_tui.cluster.read_only_source import ReadOnlySource  # rarely needed

            self.source = ReadOnlySource(source)
        self.clock = clock
        self._opened_s = clock.wall()
        self._pending: list[tuple[float, events.SourceEvent]] = []
        self._serial = 0  # of entries in Activity
        self.refresh_now: Callable[[], None] = lambda: None  # draw now instead of at the next pump
        self.tap: Callable[[events.SourceEvent], None] | None = None  # receives every event as well (the recorder)
        self.files = FileWork(self)
        self.steps = Steps(self)
        self.own = OwnTransfers(self)
        nodes = Marks()  # shared with the home screen
        self.row_marks = {"keys": self.marks, "transfers": Marks(), "repair": Marks(), "peers": Marks()}
        self.row_marks[MACHINE] = Marks()
        self.row_marks |= {"nodes": nodes, "cluster": nodes}
        self._notices: deque[events.Noted] = deque(maxlen=20)
        self.samples: deque[Sample] = deque(maxlen=SAMPLES)
        self._sampled_at = -1.0
        self._frozen_at: tuple[float, float] | None = None
        self._noticed = 0  # while frozen: how many waiting events were searched for messages

    # -- reporting

    def receive(self, event: events.SourceEvent) -> None:
        """Add an event. It is on screen after the next `pump`."""
        self._pending.append((self.clock.now(), event))  # rates need the time of the event, not of the drawing
        if self.tap is not None:
            self.tap(event)
        if isinstance(event, URGENT) or not self.view.reports:  # the first data is shown at once
            self.refresh_now()

    def note(self, level: Level, text: str) -> None:
        """Show a text in the log and in the message line."""
        self.receive(events.Noted(level, text))

    def begin(self, line: str, again: str = "") -> str:
        """Begin an entry in Activity; see events.ActivityBegun. Returns the entry's id."""
        self._serial += 1
        name = f"{self._serial:06}"
        self.receive(events.ActivityBegun(name, line, again or line * line.startswith(":")))
        return name

    def end(self, name: str, outcome: str, *, failed: bool = False) -> None:
        """Set the outcome of an entry."""
        self.receive(events.ActivityEnded(name, outcome, failed))

    @contextmanager
    def doing(self, line: str, trouble: str, again: str = "") -> Iterator[RunningAction]:
        """Report an action that the block carries out. `line`, `again`: see events.ActivityBegun.

        A SourceError ends the block and is reported after `trouble`, which says what was not done.
        """
        name = self.begin(line, again)
        act = RunningAction(lambda text: self.receive(events.ActivityAdvanced(name, text)))
        act.trouble = trouble
        try:
            yield act
        except SourceError as error:
            act.failed = True
            self.note(Level.ERROR, f"{act.trouble}: {error}")
            self.end(name, str(error), failed=True)
        except CancelledError:
            self.end(name, "cancelled", failed=True)
            raise
        else:
            if act.said:
                self.note(act.level, act.said)
            self.end(name, act.outcome or act.said, failed=act.failed)

    @staticmethod
    async def answer(call: Awaitable[R]) -> R | str:
        """What a source answers, or why it does not."""
        try:
            return await call
        except SourceError as error:
            return str(error)

    def wall(self) -> float:
        """Seconds since 1970."""
        return self.clock.wall()

    def now(self) -> float:
        """Monotonic seconds."""
        return self.clock.now()

    # -- events

    @property
    def frozen(self) -> bool:
        """Is the picture frozen?"""
        return self._frozen_at is not None

    @property
    def waiting(self) -> bool:
        """Are there events to apply at once? Reports without news can wait while nothing is wrong."""
        return any(self._matters(event) for _, event in self._pending)

    def _matters(self, event: events.SourceEvent) -> bool:
        if isinstance(event, events.WorkersReported):
            return False
        if isinstance(event, events.KeysListed):
            return event.complete  # copies are counted regularly
        if not isinstance(event, events.NodeReported) or self.timeline.current is not None:
            return True
        known = self.view.reports.get(event.link)
        return known is None or known.report.health != event.report.health or bool(event.report.repair.left)

    def freeze(self) -> bool:
        """Freeze the picture, or continue. True if it is frozen afterwards. No event is lost."""
        self._frozen_at = None if self.frozen else (self.now(), self.wall())
        self._noticed = 0
        return self.frozen

    def _wait_frozen(self) -> bool:
        """Show messages of the dashboard while other events wait. False: too many wait, so the picture continues."""
        if len(self._pending) > FROZEN_MAX:
            self.freeze()
            self.note(Level.WARNING, "No longer frozen: too many events were waiting")
            return False
        fresh, self._noticed = self._pending[self._noticed :], len(self._pending)
        self._notices.extend(event for _, event in fresh if isinstance(event, events.Noted) and not event.node)
        return True

    def pump(self) -> bool:
        """Apply new events. True if anything changed. The cost depends on their number, not on the cluster's size."""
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
            elif isinstance(event, events.TransferEvent):
                transfers = after(transfers, event, at)
            else:
                if isinstance(event, (events.LinkLost, events.LinkDropped)):
                    transfers = link_gone(transfers, event.link, at)
                view = reduce(view, event, at)
        changed = view is not self.view or transfers is not self.transfers
        if changed:
            self.view, self.transfers = view, transfers
            self.traffic.observe(view)
            self.timeline.observe(view, now, wall_s)
            for incident in self.timeline.take_ended():
                notes.append(events.Noted(Level.INFO, f"{incident.title}: {incident.outcome}"))
                activity += self.activity.add_result(f":node kill {incident.title}", incident.outcome)
            self.changes.observe(node_counts(view), now)
            self.changes.observe(copy_counts(view), now)
        loading = self.keys.loading
        if self.keys.apply(keys, wall_s):
            self.keys.settle(wall_s)
            self.changes.observe(key_counts(self.keys.by_copies), now, quiet=self.keys.loading or loading)
            changed = True
        self.timeline.recall(notes, self._opened_s)
        if self.log.add(notes, wall_s):
            changed = True
            self._notices.extend(note for note in notes if not note.node)
        if self.activity.add(activity, wall_s):
            changed = True
        self._sample(now)
        return changed

    def take_notices(self) -> list[events.Noted]:
        """Messages of the dashboard since the last call, oldest first."""
        taken = list(self._notices)
        self._notices.clear()
        return taken

    def picture(self, glyphs: Glyphs) -> ViewModel:
        """What to draw now."""
        now, wall_s = self._frozen_at or (self.now(), self.wall())
        return ViewModel(now=now, wall_s=wall_s, glyphs=glyphs, **{name: getattr(self, name) for name in KNOWN})

    def _sample(self, now: float) -> None:
        due = 1 if self._sampled_at < 0 else int((now - self._sampled_at) / SAMPLE_S)  # no pump while all is quiet
        if due < 1:
            return
        self._sampled_at = now if due == 1 else self._sampled_at + due * SAMPLE_S
        moving = summarise(self.transfers.values(), now)
        newest = self.view.freshest
        repair = newest.report.repair.rate if newest is not None and newest.report.repair.left else 0.0
        self.samples.extend([Sample(moving.store_rate, moving.retrieve_rate, repair)] * min(due, SAMPLES))

    async def watch(self) -> None:
        """Watch the source until cancelled."""
        try:
            await self.source.watch(self.receive)
        except SourceError as error:
            self.receive(events.SourceFailed(str(error)))

    async def close(self, *, stop_nodes: bool) -> None:
        """Close the source. A failure to stop a node is reported, not raised."""
        try:
            await self.source.close(stop_nodes=stop_nodes)
        except SourceError as error:
            self.note(Level.ERROR, str(error))
