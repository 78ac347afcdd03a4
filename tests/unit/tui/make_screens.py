"""Render every screen of the dashboard as text, as reference files for test_screens.py.

`make refresh` writes them to tests/unit/tui/screens (`stored_screens.py`), at two sizes. Screens that use more space
are also rendered in a large window.

The output is deterministic: the cluster is generated, the clock is manual, and the app redraws only on request. Review
the diff before you commit it, since it is what users will see.
"""

import asyncio
import os
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path
from unittest import mock
from unittest.mock import AsyncMock

from dfs_core.client import KeyDetail, MissingFile, MissingFilesFound
from dfs_core.problems import wordings
from dfs_core.problems.cluster_kinds import GC_PAUSED, UNREACHABLE
from dfs_core.problems.follow_up_kinds import LOST_CHANGES
from dfs_core.problems.health_kinds import FEW_COPIES
from dfs_core.sync.sync_reports import SyncOutcome
from dfs_tui.app import cluster_switcher as clusters_module
from dfs_tui.cluster import events
from dfs_tui.cluster.shared_value_types import Level, LocalNode, NewNode, ProcessState
from dfs_tui.local_pane import tasks
from dfs_tui.local_pane.state import CompareResult, Comparison
from dfs_tui.transfers import open_with
from tests.support.virtual_time import advance_until, virtual_time
from tests.unit.tui import quick_textual
from tests.unit.tui.app_driver import dashboard, make_tree
from tests.unit.tui.states import states
from tests.unit.tui.stored_screens import BARS, FOLDER, Screen, bars_section, capture, screen_files
from tests.unit.tui.values import entry_of, replace
from tests.unit.tui.virtual_pilot import virtual_pilot
from tests.unit.tui.worlds import WALL_S, HandClock, peers, report

LARGE = (200, 60)
SIZES = ((120, 36), (80, 24), LARGE)
HOSTILE = (
    "\x1b[31mred\x1b]0;title\x07.txt",
    "[bold]markup[/bold] [link=x]y.txt",
    "invoice\u202egpj.exe",
    "two\nlines\tand a tab",
    "family \U0001f469\u200d\U0001f469\u200d\U0001f467 \U0001f389.jpg",
    "z" + "\u0301" * 40 + ".txt",
    "\u5bb6\u65cf\u5199\u771f/\u6d77.jpg",
    "long/" + "x" * 4000 + ".bin",
)
LONG = (
    "n3 does not answer: the connection to 127.0.0.1:5000 was refused twice; it counts as down from now on, what it "
    "holds is read from the other nodes, and it is dialled again in 4 seconds"
)


@contextmanager
def fixed_environment():
    """Use a temporary home directory and UTC. Yield a sample directory in the home."""
    with tempfile.TemporaryDirectory() as folder:
        changed = {"HOME": folder, "TZ": "UTC"}
        still_arrows = mock.patch("dfs_tui.home.node_map.FRAME_S", float("inf"))  # they move with each redraw
        with mock.patch.dict(os.environ, changed), still_arrows:
            time.tzset()
            yield make_tree(Path(folder))
    time.tzset()


async def _settle(drive, condition):
    """Update the screen until `condition` is true, without advancing the dashboard's clock."""

    async def look():
        await drive.look()
        return condition()

    await advance_until(look)
    await drive.look()


async def _inspected(drive):
    app = drive.app

    def known():
        detail = app.bridge.key_detail
        if not isinstance(detail, KeyDetail) or detail.entry.key != app.keys.pane.table.cursor_id:
            return isinstance(detail, str)
        return app.bridge.preview is not None

    await _settle(drive, lambda: known() or not app.keys.pane.detail.display)


async def screens(size):
    """Return every screen at this size, by name."""
    found: dict[str, Screen] = {}

    async def keep(name, drive):
        await drive.look()
        app = drive.app
        if app.view_name == "keys" and app.keys.pane.table.cursor_id in app.bridge.listed.entries:
            await _inspected(drive)
        found[name] = capture(drive)

    with fixed_environment() as tree:
        if size == LARGE:
            async with dashboard(clock=HandClock(), size=size) as drive:
                await _large(drive, keep)
            await _local_pane(size, tree, keep)
            return found
        async with dashboard(clock=HandClock(), size=size) as drive:
            await _views(drive, keep)
            await _clusters(drive, keep)
            await _dialogs(drive, tree, keep)
            await _repair(drive, keep)
            await _lost(drive, keep)
        async with dashboard(clock=HandClock(), size=size) as drive:
            await _space(drive, keep)
            await _to_do(drive, keep)
        async with dashboard(clock=HandClock(), size=size, keys=0) as drive:
            for key, name in (("1", "empty-cluster"), ("4", "empty-keys"), ("5", "empty-transfers")):
                await drive.press(key)
                await keep(name, drive)
            await _log(drive, keep)
            for number, name in enumerate(HOSTILE):
                _announce(drive, entry_of(name, number + 1, 100 << number, WALL_S, 3))
            drive.app.bridge.note(Level.ERROR, f"not stored: {HOSTILE[0]}")
            await drive.press("4")
            await _inspected(drive)
            await keep("keys-hostile", drive)
            await drive.press("delete")
            await keep("dialog-delete-hostile", drive)
        await _local_pane(size, tree, keep)
        async with dashboard(clock=HandClock(), size=(50, 12)) as drive:
            await keep("too-small", drive)
        await states(size, keep)
    return found


async def _large(drive, keep):
    """Capture the large-window screens after 30 s of transfers, so that the graphs have data."""
    drive.cluster.busy = True
    for _ in range(30):
        await drive.pass_time(1.0)
    for key, name in (("2", "nodes"), ("1", "cluster"), ("5", "transfers"), ("6", "logs"), ("7", "gateways")):
        await drive.press(key)
        await keep(name, drive)
    await drive.press("u")
    await _settle(drive, lambda: "Old versions" in drive.text)
    await keep("space", drive)


def _announce(drive, entry):
    for event in drive.cluster.announce([entry]):
        drive.app.bridge.receive(event)


async def _local_pane(size, tree, keep):
    """Capture the local pane next to the cluster's folder of the same name, their comparison, and the sync dialog."""
    async with dashboard(clock=HandClock(), size=size, keys=0, folders=True) as drive:
        for name in ("a b.raw", "sub/c.raw", "sub/d.raw", "theirs.txt"):
            _announce(drive, entry_of(f"pics/{name}", 1, 3000, WALL_S, 3))
        drive.app.preferences.change(machine=str(tree))
        await drive.press("4")
        drive.app.folders.open("pics/")
        await drive.press("m")
        await _settle(drive, lambda: bool(drive.app.local_pane.folder.path))
        await keep("keys-beside", drive)
        drive.app.local_pane.show_comparison(found := Comparison(str(tree), "pics/"))
        found.at_s = drive.clock.wall()
        results = {
            "a b.raw": CompareResult.NEWER,
            "sub/c.raw": CompareResult.SAME,
            "sub/d.raw": CompareResult.THERE,
            "theirs.txt": CompareResult.THERE,
        }
        for name, result in results.items():
            found.record(f"pics/{name}", result)
        await drive.press("j", "space", "tab")
        await keep("keys-compared", drive)
        steps = [SyncOutcome("store", "pics/a b.raw", "", 3000), SyncOutcome("remove", "pics/theirs.txt", "", 3000)]
        with mock.patch.object(tasks, "preview_sync", mock.AsyncMock(return_value=tasks.SyncPreview(steps, []))):
            await drive.press("tab", "ctrl+s")
            await _settle(drive, lambda: "The sync will" in drive.text)
            await keep("dialog-synchronise", drive)
            await drive.press("escape")


async def _views(drive, keep):
    drive.clock.time += 20  # let the first message expire
    keys = {"cluster": "1", "nodes": "2", "peers": "tab", "repair": "tab", "keys": "4", "transfers": "5", "logs": "6"}
    for name, key in keys.items():
        await drive.press(key)
        if name == "keys":
            await _inspected(drive)
        await keep(name, drive)
    await drive.press("1", "t")
    await keep("timeline-before", drive)
    await drive.press("2", "slash")
    await drive.type("chunks>3500 !n5")
    await keep("nodes-filtered", drive)
    await drive.press("enter", "space", "space")
    await keep("nodes-marked", drive)
    await drive.press("D")
    await _settle(drive, lambda: len(drive.app.screen_stack) > 1)
    await keep("dialog-drain-several", drive)
    await drive.press("escape", "escape", "escape", "4", "slash")
    await drive.type("notes")
    await drive.press("enter", "space", "space")
    await _inspected(drive)
    await keep("keys-filtered-marked", drive)
    await drive.press("escape", "escape", "slash")
    await drive.type("no such thing")
    await drive.press("enter")
    await keep("keys-nothing-found", drive)
    await drive.press("escape", "f")
    await _inspected(drive)
    await keep("keys-frozen", drive)
    await drive.press("f", "plus")
    await _inspected(drive)
    drive.app.bridge.note(Level.WARNING, "a name with \x1b[31m, [b]markup[/b] and \u202ebidi in it")
    await keep("keys-detail", drive)
    await drive.press("underscore")


async def _space(drive, keep):
    await drive.press("u")
    await _settle(drive, lambda: "Old versions" in drive.text)
    await keep("space", drive)


async def _clusters(drive, keep):
    """Capture the list of clusters with four entries: the current one, a degraded, an unreachable and a pending one."""
    problems = [UNREACHABLE("attic is offline"), FEW_COPIES("some data has 2 of 3 copies")]
    office = replace(report("n1", health="DEGRADED", problems=problems), keys=18_204, peers=peers("n1", n3="down"))
    statuses = {"office": office, "nas.lan:7420": "nas.lan:7420: no connection within 5 s"}

    async def poll(place, _, __, report_status):
        if place in statuses:
            report_status(statuses[place])

    clusters = drive.app.clusters
    before, source = clusters.known, drive.app.bridge.source
    clusters.known = dict.fromkeys(("demo", "office", "nas.lan:7420", "cabin"), lambda: source)
    with mock.patch.object(clusters_module, "poll_status", poll):
        await drive.press("w")
        await _settle(drive, lambda: "no answer" in drive.text)
        await keep("dialog-clusters", drive)
        await drive.press("4")
    clusters.known = before


async def _dialogs(drive, tree, keep):
    drive.clock.time += 20
    for keys, name in (
        (("question_mark",), "help"),
        (("colon",), "command"),
        (("y",), "copy"),
        (("o",), "sort"),
        (("r",), "retrieve"),
        (("delete",), "delete"),
        (("H",), "history"),
        (("a",), "file-actions"),
    ):
        await drive.press(*keys)
        await _settle(drive, lambda: len(drive.app.screen_stack) > 1)
        await keep(f"dialog-{name}", drive)
        await drive.press("escape")
    await drive.press("1")
    for key, name in (
        ("a", "node-actions"),
        ("ctrl+k", "kill"),
        ("D", "drain"),
        ("A", "add"),
        ("a G enter", "remove-node"),
    ):
        await drive.press(*key.split())
        await _settle(drive, lambda: len(drive.app.screen_stack) > 1)
        if name == "add":
            await _settle(drive, lambda: "90% of" in drive.text)
        await keep(f"dialog-{name}", drive)
        await drive.press("escape")
    await _add(drive, keep)
    await drive.press("E")
    await keep("dialog-recovery", drive)
    await drive.press("y")
    await _settle(drive, lambda: "demod" in drive.text)
    await keep("dialog-recovery-shown", drive)
    await drive.press("escape")
    drive.app.chaos.run_command(("30s", "7"))
    await keep("dialog-chaos", drive)
    await drive.press("escape")
    await drive.paste(str(tree))
    await _settle(drive, lambda: "2 files" in drive.text)
    await keep("dialog-store", drive)
    await drive.press("ctrl+l", "space")
    await keep("dialog-store-list", drive)
    await drive.press("escape", "escape")
    await _conflicts(drive, tree, keep)
    await drive.look()  # Home has new files, and its scrollbar follows one frame later
    with mock.patch.object(open_with, "why_unavailable", lambda: ""):  # as if there were a desktop
        await drive.app.transfers.open_path(str(tree.parent / "setup.sh"))
    await keep("dialog-open", drive)
    await drive.press("escape")


async def _conflicts(drive, tree, keep):
    """Capture the upload dialog when two of its keys exist already, one of them with a different size."""
    for name, size in (("a b.raw", 3000), ("sub/c.raw", 4000)):
        _announce(drive, entry_of(f"pics/{name}", 1, size, WALL_S, 3))
    (tree / "new.raw").write_bytes(b"new" * 1000)
    drive.app.pump()
    with mock.patch.object(drive.app.bridge.source, "current", drive.app.bridge.keys.entries.get):
        await drive.paste(str(tree))
        await _settle(drive, lambda: "2 files exist: new versions if changed" in drive.text)
    await keep("dialog-store-conflicts", drive)
    await drive.press("escape")
    (tree / "new.raw").unlink()
    for name in ("a b.raw", "sub/c.raw"):
        drive.app.bridge.receive(events.KeyRemoved(f"pics/{name}"))


async def _add(drive, keep):
    """Capture a node whose creation failed, and the dialog for adding it again with a port that is in use."""
    request = NewNode("tea", "/srv/disk2/a folder with a long name/tea", 7421, 3 << 40, replaces="tea")
    why = "port 7421 is in use by another program; 7422 is free"
    failed = LocalNode("tea", "", ProcessState.FAILED, error=why, wish=request)
    drive.app.bridge.receive(events.LocalNodesListed((*drive.cluster.local_nodes().nodes, failed)))
    await drive.press("2", "g")
    await keep("node-not-made", drive)
    await drive.press("enter", "down", "down")
    await drive.clear()
    await drive.type("3000")
    await _settle(drive, lambda: "3001 is free" in drive.text)
    await keep("dialog-add-again", drive)
    await drive.press("escape")
    drive.app.bridge.receive(drive.cluster.local_nodes())
    await drive.press("1")


async def _repair(drive, keep):
    await drive.press("1", "j", "ctrl+k", "y")
    for step in range(1, 26):
        await drive.pass_time(1.0)
        if step == 12:
            await keep("healing", drive)
            await drive.press("2")
            await keep("healing-nodes", drive)
            await drive.press("tab", "tab")
            await keep("healing-repair", drive)
            await drive.press("1")
    await drive.press("t")
    await keep("timeline", drive)
    await drive.press("6")
    await keep("logs-after-incident", drive)
    await drive.press("at")
    await keep("activity", drive)
    await drive.press("2", "tab", "j")
    await keep("peers-one-down", drive)
    await drive.press("g", "j")
    await drive.act("Ban")
    await keep("dialog-ban", drive)
    await drive.press("y")
    await drive.sees("banned, 9 min")
    await keep("peers-banned", drive)


async def _to_do(drive, keep):
    await drive.home()
    view = drive.app.bridge.view
    problems = [
        wordings.unconfirmed_sheet(),
        wordings.damaged_copies(2),
        wordings.paused_worker("scrub"),
        wordings.relaxed_durability(),
    ]
    drive.app.bridge.receive(events.NodeReported(view.reference_link, replace(view.reference, problems=problems)))
    await keep("problems", drive)
    await drive.press("C")
    await keep("dialog-to-do", drive)
    steps = [LOST_CHANGES("the recovery may have undone your latest changes"), GC_PAUSED("nothing is deleted")]
    drive.app.bridge.receive(events.NodeReported(view.reference_link, replace(view.reference, problems=steps)))
    drive.answer(missing_files=AsyncMock(return_value=MissingFilesFound([MissingFile("tax/2026.pdf", "lost")], 1)))
    await drive.press("escape", "C", "enter")
    await keep("dialog-steps", drive)


async def _log(drive, keep):
    drive.app.bridge.log.mark(drive.clock.wall())
    drive.app.bridge.receive(events.Noted(Level.WARNING, LONG, "n2", drive.clock.wall()))
    await drive.press("6")
    await drive.act("Time")
    drive.clock.time += 20
    await keep("logs-wrapped", drive)
    for name in ("window", "save"):
        await drive.act(name.capitalize())
        await keep(f"dialog-{name}", drive)
        await drive.press("escape")


async def _lost(drive, keep):
    await drive.press("1")
    for name in drive.cluster.nodes:
        drive.app.bridge.receive(events.LinkLost(name, "silent for 5 s", drive.clock.now() + 4.0))
    drive.clock.time += 12.0
    await keep("reconnecting", drive)


def files():
    """Return the text of each file in tests/unit/tui/screens by path, and None for those that are no longer needed."""
    quick_textual.install()
    found = dict.fromkeys(FOLDER.glob("*.txt"))
    bars = ""
    with virtual_time(), virtual_pilot():
        for size in SIZES:
            drawn = asyncio.run(screens(size))
            found |= screen_files(drawn, size)
            bars += bars_section(drawn, size)
    found[BARS] = bars
    return found
