"""Small test data for the dashboard: status reports and views of a three-node cluster, and clocks."""

import asyncio
import heapq
import time
from dataclasses import dataclass, field
from typing import TypeVar

from dfs_core.client import DfsError
from dfs_core.client.progress.jobs import RunningJob
from dfs_core.sync.folder_uploader import no_turn
from dfs_tui.app.view_model import ViewModel
from dfs_tui.cluster import events
from dfs_tui.cluster.shared_value_types import LocalNode, ProcessState
from dfs_tui.cluster.source import ClusterSource, SystemClock, to_source_error
from dfs_tui.cluster.state import ClusterView, reduce
from dfs_tui.files.state import KeyIndex
from dfs_tui.logs.state import EventLog
from dfs_tui.transfers.own_job import OwnJob
from dfs_tui.transfers.progress import UploadTracker
from dfs_tui.transfers.state import UploadRequest, apply_event
from dfs_tui.transfers.upload_plan import NO_EXCLUDES, PlannedUpload
from dfs_tui.transfers.upload_preview import Preview
from dfs_tui.widgets.cells import ASCII
from tests.unit.tui.values import peer_of, status_of

R = TypeVar("R")
N1, N2, N3 = "1" * 64, "2" * 64, "3" * 64
IDS = {"n1": N1, "n2": N2, "n3": N3}
WALL_S = 1_760_000_000.0


def peers(seen_by, **liveness):
    """Return the status of all three nodes as `seen_by` reports it. A node is "up" unless `liveness` overrides it."""
    return tuple(
        peer_of(
            node=node,
            liveness="self" if name == seen_by else liveness.get(name, "up"),
            address=f"127.0.0.1:{3000 + number}",
            chunks=10 * number,
            size_bytes=number << 20,
            capacity_bytes=100 << 30,
            free_bytes=90 << 30,
            seen_s=0.0 if liveness.get(name, "up") == "up" else 4.0,
            rtt_ms=0.5,
        )
        for number, (name, node) in enumerate(IDS.items(), 1)
    )


def report(name, *, leader=N1, health="HEALTHY", problems=(), files=0, **liveness):
    """Return the `NodeStatus` of node `name` in a cluster of three."""
    return status_of(
        node=IDS[name],
        name=name,
        role="full",
        version="0.1.0",
        listen=f"127.0.0.1:300{name[1]}",
        pid=4000 + int(name[1]),
        up_s=60.0,
        health=health,
        problems=problems,
        copies=3,
        leader=leader,
        keys=files,
        logical_bytes=files << 20,
        chunks=100,
        size_bytes=5 << 20,
        capacity_bytes=100 << 30,
        free_bytes=90 << 30,
        peers=peers(name, **liveness),
    )


def local(name, state=ProcessState.RUNNING, error=""):
    """Return the `LocalNode` for `name`, with its fixed id, process id and port."""
    pid = 4000 + int(name[1]) if state is ProcessState.RUNNING else 0
    return LocalNode(name, IDS.get(name, ""), state, pid, f"127.0.0.1:300{name[1]}", error)


class RealSource(ClusterSource):
    """A source that sends its calls to a real node through `client`."""

    def __init__(self, client):
        self.client = client

    async def call(self, use, link="", *, wait_s=0.0):
        try:
            return await use(self.client)
        except DfsError as error:
            raise to_source_error(error, str(error)) from error


def view_of(*happened, now=0.0):
    """Return the `ClusterView` that results from the events `happened`."""
    view = ClusterView()
    for event in happened:
        view = reduce(view, event, now)
    return view


HEALTHY = (
    events.SourceOpened("local", can_run_nodes=True),
    events.LocalNodesListed(tuple(local(name) for name in IDS)),
    *(events.LinkOpened(name) for name in IDS),
    *(events.NodeReported(name, report(name)) for name in IDS),
)


def healthy(now=0.0):
    """Return the view of a healthy cluster of three running local nodes."""
    return view_of(*HEALTHY, now=now)


def transfers_of(*happened, before=None, now=0.0):
    """Return the transfers by id after applying the events `happened` to `before`."""
    found = before or {}
    for event in happened:
        found = apply_event(found, event, now)
    return found


def notes(bridge):
    """Process pending events, and return the texts of all lines in the dashboard's log."""
    bridge.pump()
    return [line.text for line in bridge.log.lines.values()]


def index_of(*entries, loading=False):
    """Return a `KeyIndex` with these entries. If `loading` is set, the listing is not complete yet."""
    index = KeyIndex()
    index.apply([events.KeysListed(entries, complete=not loading)], WALL_S)
    index.refresh(WALL_S)
    return index


def picture_of(view, keys=None, log=None, *, now=0.0, glyphs=ASCII, samples=(), transfers=None):
    """Return the `ViewModel` that a pane would draw for this cluster view."""
    known = {"view": view, "keys": keys or index_of(), "log": log or EventLog(), "samples": samples}
    known["transfers"] = transfers or {}
    return ViewModel(now=now, wall_s=WALL_S + now, glyphs=glyphs, **known)


class PinnedClock(SystemClock):
    """The event loop's clock, starting at a fixed date."""

    def __init__(self):
        self._wall_ahead_s = WALL_S + 1000.0 - self.now()

    def wall(self):
        return self.now() + self._wall_ahead_s


@dataclass
class HandClock:
    """A clock that stands still until it is set or advanced, for screens and recordings with exact times."""

    time: float = 1000.0
    _waiting: list[tuple[float, int, asyncio.Future[None]]] = field(default_factory=list)
    _serial: int = 0

    def now(self):
        return self.time

    def wall(self):
        return WALL_S + self.time

    async def sleep(self, seconds):
        self._serial += 1
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        heapq.heappush(self._waiting, (self.time + seconds, self._serial, future))
        await future

    async def advance(self, seconds):
        """Advance the time by `seconds`. Sleeping tasks wake in order, and each gets to run before the time moves
        on.
        """
        end = self.time + seconds
        while self._waiting and self._waiting[0][0] <= end + 1e-9:
            due, _, future = heapq.heappop(self._waiting)
            self.time = max(self.time, due)
            if not future.done():
                future.set_result(None)
            for _ in range(5):
                await asyncio.sleep(0)
        self.time = end


def hang_until(answers):
    """Block a thread as a hanging disk does, until the event `answers` is set. `Event.wait` would stop the clock."""
    while not answers.is_set():
        time.sleep(0.1)


async def request_of(client, *paths, typed="", excluded=NO_EXCLUDES, **choices):
    """Return the request that the upload dialog makes for `paths`."""
    preview = Preview(PlannedUpload(tuple(map(str, paths)), typed, **choices), excluded)
    await preview.run(client)
    return UploadRequest(preview.plan(), str(paths[0]) if len(paths) == 1 else "", typed, excluded)


def tracker_of(*paths, typed="", turn=no_turn, job=None, **choices):
    """Return the `UploadTracker` of a job that stores `paths` at the destination `typed`."""
    job = job or RunningJob()
    job.done = {}
    return UploadTracker(
        UploadRequest(PlannedUpload(tuple(map(str, paths)), typed, **choices), ""), OwnJob("", job), turn, {}
    )


async def store(source, *paths, **options):
    """Upload `paths` through `source` without a limit on concurrency, and return the `UploadTracker`."""
    tracker = tracker_of(*paths, **options)
    await source.call(tracker.run, wait_s=None)
    return tracker
