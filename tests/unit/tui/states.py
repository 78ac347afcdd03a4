"""Capture the views in their edge states for the reference screens: loading, empty, filtered, stale, failed,
read-only.
"""

from contextlib import asynccontextmanager
from functools import partial

from dfs_tui.cluster import events
from dfs_tui.cluster.shared_value_types import Direction, Level, ProcessState, TransferState
from dfs_tui.cluster.source import ClusterSource
from dfs_tui.keymap import CLUSTERS, VIEW_NAMES
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.values import entry_of, replace, transfer_of
from tests.unit.tui.worlds import HEALTHY, IDS, WALL_S, HandClock, local, report

WHY = "no node could be started: port 3000 is taken by another program; free it, or choose others with --base-port"
NAS = "nas.lan:3000"
UNREACHABLE = "nas.lan:3000: no connection within 3 s"
REFUSED = (
    "/data/operator is not an operator directory (No such file or directory): create one with 'dfs-core join' and an "
    "invitation from 'dfs-core invite --role operator'"
)


class SilentSource(ClusterSource):
    """A source that emits no events, so that a test can inject its own."""

    refusal = "nobody is there"

    async def watch(self, emit):
        """Return without emitting anything."""


@asynccontextmanager
async def _dashboard_after(size, *happened, read_only=False):
    async with dashboard(clock=HandClock(), size=size, source=SilentSource()) as drive:
        drive.app.read_only = read_only
        for event in happened:
            drive.app.bridge.receive(event)
        drive.clock.time += 1.0
        yield drive


PANE_NAMES = [name for name in VIEW_NAMES if name != CLUSTERS]
LAYOUTS = ("cluster", "nodes", "keys")  # one view of each layout: several boxes, two boxes, one box


async def _keep_views(drive, keep, state, views):
    for view in views:
        drive.app.enter(view)
        await keep(f"{state}-{view}", drive)


async def states(size, keep, *, read_only=False):
    """Put the dashboard into each state, and call `keep(name, drive)` for each screen to capture.

    A window wider than 80 columns shows the same texts, so only some screens are captured there, unless `read_only` is
    set.
    """
    large = size[0] > 80
    views = LAYOUTS if large and not read_only else PANE_NAMES
    after = partial(_dashboard_after, size, read_only=read_only)
    page = tuple(entry_of(f"photos/{number:04}.raw", number + 1, 1 << 20, WALL_S, 3) for number in range(40))
    filled = (events.NodeReported(name, report(name, files=len(page))) for name in IDS)
    async with after(*HEALTHY, *filled, events.KeysRestarted()) as drive:
        await _keep_views(drive, keep, "loading", ("cluster", "keys"))
        drive.app.bridge.receive(events.KeysListed(page, complete=False))
        await _keep_views(drive, keep, "loading-some", ("keys",))
        drive.app.bridge.receive(events.KeysListed((), complete=True))
        drive.app.bridge.receive(events.LinkLost("n3", "silent for 5 s", drive.clock.now() + 4.0))
        drive.app.bridge.receive(events.NodeReported("n1", report("n1", health="DEGRADED", files=40, n3="down")))
        await _keep_views(drive, keep, "partial", views)
        await _filtered(drive, keep)
        for name in IDS:
            drive.app.bridge.receive(events.LinkLost(name, "the connection was refused", drive.clock.now() + 14.0))
        drive.clock.time += 12.0
        await _keep_views(drive, keep, "stale", views)
        drive.app.bridge.receive(events.LocalNodesListed(tuple(local(name, ProcessState.STOPPED) for name in IDS)))
        await _keep_views(drive, keep, "stopped", ("cluster", "nodes", "keys"))
    async with after(*HEALTHY, events.KeysListed((), True)) as drive:
        await _transfers(drive, keep)
    if large and not read_only:
        return
    async with after() as drive:
        await _keep_views(drive, keep, "opening", ("cluster", "keys"))
    starting = events.LocalNodesListed(tuple(local(name, ProcessState.STARTING) for name in IDS))
    async with after(HEALTHY[0], starting) as drive:
        await _keep_views(drive, keep, "starting", PANE_NAMES)
    async with after(*HEALTHY, events.KeysListed((), True)) as drive:
        await _keep_views(drive, keep, "empty", ("peers", "logs", "repair", "activity"))
    async with after(HEALTHY[0], events.SourceFailed(WHY)) as drive:
        await _keep_views(drive, keep, "error", LAYOUTS)
    opened = events.SourceOpened(NAS, can_run_nodes=False, attached=NAS)
    async with after(opened, events.LinkLost(NAS, REFUSED, 1009.0, denied=True, advised=True)) as drive:
        await _keep_views(drive, keep, "denied", LAYOUTS)
    async with after(opened, events.LinkLost(NAS, UNREACHABLE, 1009.0)) as drive:
        await _keep_views(drive, keep, "away", ("cluster", "logs"))
        await drive.press("ctrl+l")
        await keep("dialog-address", drive)
        await drive.press("escape")
        drive.app.bridge.receive(events.LinkLost(NAS, UNREACHABLE, -1.0))
        await _keep_views(drive, keep, "away-given-up", ("cluster", "keys"))
    async with after(events.SourceFailed("no such file or directory: /srv/node7")) as drive:
        await _keep_views(drive, keep, "nothing-there", ("cluster",))
    if read_only:
        return
    async with dashboard(clock=HandClock(), size=size) as drive:
        drive.app.read_only = True
        for view, key in (
            ("cluster", "s"),
            ("nodes", "ctrl+k"),
            ("keys", "delete"),
            ("transfers", "s"),
            ("repair", "P"),
        ):
            drive.app.enter(view)
            drive.app.action_press(key)
            await keep(f"read-only-{view}", drive)


async def _filtered(drive, keep):
    drive.app.bridge.receive(events.Noted(Level.INFO, "n1 leads the log", "n1", WALL_S))
    for view in ("keys", "logs", "nodes", "peers", "repair"):
        drive.app.enter(view)
        drive.app.lists.filter_by("no such thing")
        await keep(f"filtered-{view}", drive)
        drive.app.lists.filter_by("")
    queued = events.TransferQueued("own/1", Direction.STORE, "a.txt", 10, 1, frozenset(("a.txt",)), "~/a.txt")
    drive.app.bridge.receive(queued)
    drive.app.enter("transfers")
    drive.app.lists.filter_by("no such thing")
    await keep("filtered-transfers", drive)
    drive.app.lists.filter_by("")
    drive.app.bridge.receive(events.TransferEnded("own/1", TransferState.DONE))
    drive.app.bridge.receive(events.FinishedCleared())


async def _transfers(drive, keep):
    """Capture the Transfers view with a running, a stalled, a queued, a finished and a failed transfer."""
    await drive.press("5")
    receive, mib = drive.app.bridge.receive, 1 << 20
    for number, name in enumerate(("beach.raw", "dunes.raw", "alps.raw", "home.tar"), 2):
        way = Direction.RETRIEVE if name == "home.tar" else Direction.STORE
        keys = frozenset((name,))
        receive(events.TransferQueued(f"own/{number}", way, name, 400 * mib, 1, keys, f"~/photos/{name}"))
    trip = frozenset(("trip/1.raw",))
    receive(events.TransferQueued("own/45", Direction.RETRIEVE, "trip/", 400 * mib, 12, trip, "~/photos/trip"))
    receive(events.TransferAdvanced("own/45", 0, 0))
    for number in (2, 3, 5):
        receive(events.TransferAdvanced(f"own/{number}", 0, 0))
        receive(events.TransferAdvanced(f"own/{number}", 20 * number * mib, 0))
    drive.clock.time += 12.0
    receive(events.TransferAdvanced("own/2", 300 * mib, 0))
    chunks = {IDS["n1"]: 201, IDS["n2"]: 199, IDS["n3"]: 130}
    moving = transfer_of("t", Direction.STORE, "beach.raw", TransferState.ACTIVE, 200 * mib, 400 * mib, copies=chunks)
    receive(events.TransferReported("n1", replace(moving, bytes_copied=130 * mib)))
    why = (
        "n2: chunk 5f0c71aa93de is on no reachable node (n2 no link to it; n3 no link to it). "
        "Downloaded data is kept; once the missing nodes run, R in Transfers (5) retries"
    )
    receive(events.TransferEnded("own/45", TransferState.DONE))
    receive(events.TransferEnded("own/5", TransferState.FAILED, why))
    await drive.look()
    drive.app.draw()
    await keep("transfers-moving", drive)
    await drive.press("2")
    await keep("nodes-docked", drive)
    await drive.press("5", "G", "l")
    await keep("dialog-transfer", drive)
