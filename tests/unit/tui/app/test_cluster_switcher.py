"""Switching clusters, reconnecting and quitting."""

import asyncio
from contextlib import asynccontextmanager
from unittest import mock

import pytest

from dfs_tui.cluster.connect import LazySource, attached
from dfs_tui.cluster.events import LinkLost
from dfs_tui.cluster.read_only_source import ReadOnlySource
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.state import ConnectionState
from tests.unit.tui.app_driver import dashboard, screen_lines
from tests.unit.tui.generated.source import GeneratedClient
from tests.unit.tui.worlds import PinnedClock


async def test_w_switches_to_the_other_cluster(drive):
    drive.offer()
    known = drive.app.clusters.known
    known["second"] = second = mock.Mock(side_effect=known["second"])
    assert "nodes 5/5" in drive.text
    await drive.press("w")
    assert "1 of 2 healthy" in drive.text
    assert not second.called, "a source is made when it is chosen"
    await drive.press("enter")
    await drive.sees("nodes 2/2")
    await drive.press("4")
    await drive.sees("3 files")


async def test_the_dashboard_quits_when_the_transfers_are_done(tmp_path, drive):
    await begin(drive, tmp_path)
    await drive.press("q")
    assert "enter/f Finish, then quit" in drive.text
    await drive.press("y")
    assert "Quitting when the transfers are done" in drive.message
    await left(drive)
    assert "big.raw" in drive.cluster.keys


async def test_quitting_asks_one_question_at_a_time_and_enter_loses_nothing(tmp_path, drive):
    close = started(drive)
    await begin(drive, tmp_path)
    drive.app.bridge.own_transfers.toggle_pause("own/000001")
    await drive.press("q")
    assert "Keep running" not in drive.text
    await drive.press("enter")
    assert "enter/k Keep running" in drive.text and "Finish" not in drive.text
    await drive.press("enter")
    await left(drive)
    close.assert_awaited_once_with(stop_nodes=False)
    assert ("big.raw" in drive.cluster.keys, drive.app.return_code, drive.app.unfinished_jobs.last_lines()) == (
        True,
        0,
        [],
    )


async def test_work_that_was_to_be_finished_and_has_failed_is_printed_and_sets_the_exit_code(tmp_path, drive):
    await begin(drive, tmp_path)
    await drive.press("q")
    for transfer in drive.cluster.transfers.values():
        transfer.fails = "the disk is full"
    await drive.press("y")
    await left(drive)
    (line,) = drive.app.unfinished_jobs.last_lines()
    assert (drive.app.return_code, line.startswith("dfs-tui: the upload of big.raw failed")) == (1, True)
    assert line.endswith("the disk is full")


async def begin(drive, folder, *, held=False):
    """A transfer that takes a while. `held`: the picture does not show it."""
    with (folder / "big.raw").open("wb") as file:
        file.truncate(90_000_000)
    await drive.paste(str(folder / "big.raw"))
    await drive.sees("1 file")
    if held:
        drive.app.bridge.freeze()
    await drive.press("enter")
    await drive.until(lambda: bool(drive.cluster.transfers))


async def test_quitting_warns_about_a_running_change_of_keys(monkeypatch):
    go_on = asyncio.Event()

    async def slow(client, keys):
        await go_on.wait()
        raise SourceError("no majority")

    monkeypatch.setattr(GeneratedClient, "remove", slow)
    async with dashboard() as drive:
        drive.offer()
        await drive.press("4", "delete", "y")
        await drive.until(lambda: bool(drive.app.bridge.steps.busy_message))
        await drive.press("w", "enter")
        assert "is still running; press z when it is done. Wait for it" in drive.message
        assert "nodes 5/5" in drive.text
        await drive.press("q")
        assert "Files are still being changed." in drive.text
        await drive.press("enter", "escape")
        go_on.set()
        await drive.until(lambda: not drive.app.bridge.steps.busy_message)
        await drive.press("w", "enter")
        await drive.sees("nodes 2/2")


async def test_attach_switches_to_a_cluster_once_it_answers_and_w_returns(tmp_path, world):
    async with dashboard() as drive:
        drive.offer()
        await drive.app.clusters.attach(str(tmp_path))
        assert "Not attached: no running node uses the data directory" in drive.message
        assert "nodes 5/5" in drive.text
        (tmp_path / "control.sock").symlink_to(world.control)
        await drive.app.clusters.attach(str(tmp_path))
        await drive.until(lambda: drive.app.clusters.shown == str(tmp_path))
        await drive.sees("nodes 1/1")
        await drive.press("w", "enter")
        await drive.sees("nodes 5/5")


async def test_attach_keeps_read_only_mode_and_completes_known_clusters(drive, monkeypatch):
    source = drive.app.bridge.source
    # The demo would start processes.
    monkeypatch.setattr("dfs_tui.app.cluster_switcher.source_at", lambda *_, **__: source)
    drive.offer()
    await drive.press("colon")
    await drive.type("attach ")
    await drive.sees("attach 127.0.0.1:7000")
    assert "attach second" in drive.text
    assert "attach first" not in drive.text, "one exists"
    await drive.clear()
    drive.app.read_only = True
    await drive.enter("attach demo")
    await drive.until(lambda: drive.app.clusters.shown == "demo")
    assert isinstance(drive.app.bridge.source, ReadOnlySource)


async def test_quitting_asks_about_nodes_started_in_other_clusters(drive):
    first = drive.app.bridge.source
    drive.offer()
    first.started_here, first.close = ("n1", "n2"), mock.AsyncMock()
    await drive.press("w", "enter")
    await drive.until(lambda: first.close.await_args == mock.call(stop_nodes=False))
    await drive.press("q")
    assert "n1 of another cluster" in drive.text
    await drive.press("tab", "y")
    await drive.until(lambda: first.close.await_args == mock.call(stop_nodes=True))


async def test_all_clusters_are_listed_and_one_that_does_not_answer_blocks_nothing(tmp_path, world):
    (tmp_path / "control.sock").symlink_to(world.control)
    async with dashboard(size=(140, 36)) as drive:
        drive.offer()
        drive.app.clusters.known |= {"nas": drive.app.clusters.known["second"], "gone": lambda: None}
        drive.app.clusters.locations = {"nas": str(tmp_path), "gone": str(tmp_path / "gone"), "second": "demo"}
        await drive.press("w")
        await drive.sees("no such file or directory:")
        await drive.until(lambda: any("nas" in line and "HEALTHY" in line for line in drive.text.splitlines()))
        assert any("first  shown" in line and "5/5" in line for line in drive.text.splitlines())
        await drive.press("1")
        assert not [worker for worker in drive.app.workers if worker.group == "looks" and worker.is_running]


async def test_read_only_mode_disables_all_changes(tmp_path, drive):
    (tmp_path / "a.raw").write_bytes(b"x")
    drive.app.read_only = True
    for key in ("s", "ctrl+k", "S", "a"):
        await drive.press(key)
        assert "--read-only" in drive.message, key
        assert len(drive.app.screen_stack) == 1
    await drive.paste(str(tmp_path / "a.raw"))
    await drive.sees("opened with --read-only")
    assert len(drive.app.screen_stack) == 1
    drive.app.preferences.change(drop="instant")
    await drive.paste(str(tmp_path / "a.raw"))
    await drive.pass_time(1.0)
    assert not drive.app.bridge.transfers
    await drive.press("4", "delete")
    assert "--read-only" in drive.message
    await drive.press("R")
    assert "Retrieve" in drive.text


@asynccontextmanager
async def looking(place):
    """Run a dashboard that is attached to this control socket."""
    clock = PinnedClock()
    source = attached(clock, control=str(place))
    async with dashboard(source=source, clock=clock) as drive:
        drive.app.clusters.known = {str(place): lambda: attached(clock, control=str(place))}
        yield drive


def hints(drive):
    return screen_lines(drive.app)[-1].strip()


async def lost(drive):
    await drive.until(lambda: drive.app.bridge.view.connection is ConnectionState.LOST)
    await drive.look()


async def test_while_reconnecting_other_keys_work_and_escape_clears_a_filter(tmp_path):
    async with looking(tmp_path / "s") as drive:
        await lost(drive)
        await drive.press("6", "exclamation_mark")
        assert "warnings" in drive.text, "Logs have their own keys"
        await drive.press("2", "H")
        assert "History works only in" in drive.message
        await drive.press("s")
        assert "Cannot store files: no node is reachable" in drive.message
        drive.app.lists.filter_by("n3")
        await drive.press("escape")
        assert not drive.app.pane.main_table().filter
        assert "RECONNECTING" in drive.text
        await drive.press("x")
        await drive.sees("NOT CONNECTED")


@pytest.mark.parametrize("keys", [("R",), ("ctrl+l", "enter")], ids=["R", "the same address"])
async def test_after_giving_up_r_or_the_same_address_tries_to_connect_again(keys, tmp_path, world):
    async with looking(tmp_path / "s") as drive:
        await lost(drive)
        await drive.press("x")
        await drive.sees("NOT CONNECTED")
        assert hints(drive) == "R Retry now  ctrl+l Edit address  ? Help  q Quit"
        await drive.press("5", "escape")
        assert "[1 Home]" in drive.text, "escape backs out again"
        (tmp_path / "s").symlink_to(world.control)
        await drive.pass_time(60.0)
        assert "NOT CONNECTED" in drive.text
        await drive.press(*keys)
        await drive.sees("HEALTHY")
        assert "Edit address" not in hints(drive)


async def test_a_new_address_replaces_the_old_one_once_it_answers(tmp_path, world):
    async with looking(tmp_path / "old") as drive:
        await lost(drive)
        await drive.press("ctrl+l")
        assert "Where is the cluster?" in drive.text
        assert drive.app.focused.value == str(tmp_path / "old")
        await drive.enter(str(tmp_path / "new"), instead=True)
        await drive.sees("Not attached: no such file or directory:")
        assert "RECONNECTING" in drive.text
        (tmp_path / "new").symlink_to(world.control)
        await drive.press("ctrl+l")
        await drive.enter(str(tmp_path / "new"), instead=True)
        await drive.sees("HEALTHY")
        assert tuple(drive.app.clusters.known) == (str(tmp_path / "new"),)
        assert "w goes back" not in drive.text, "there is nothing to go back to"


async def test_a_cluster_never_reached_can_be_tried_again(tmp_path, world):
    clock = PinnedClock()
    nothing = mock.Mock(side_effect=SourceError("no such file or directory: /srv/node7"))
    async with dashboard(source=LazySource(nothing), clock=clock) as drive:
        drive.app.clusters.known = {"node": lambda: attached(clock, data_dir=str(tmp_path))}
        await drive.sees("There is no cluster to show.")
        assert hints(drive) == "R Retry now  ctrl+l Edit address  ? Help  q Quit"
        (tmp_path / "control.sock").symlink_to(world.control)
        await drive.press("R")
        await drive.sees("HEALTHY")


async def test_a_local_cluster_offers_to_start_and_no_other_address():
    async with dashboard(nodes=2) as drive:
        for name in drive.cluster.nodes:
            drive.app.bridge.receive(LinkLost(name, "silent for 5 s", drive.clock.now() + 60.0))
        await drive.look()
        assert "RECONNECTING" in drive.text
        await drive.press("ctrl+l")
        assert "Edit address works only while no node answers" in drive.message
        await drive.press("x")
        assert "NOT CONNECTED" not in drive.text


async def test_reconnecting_is_possible_in_read_only_mode(tmp_path):
    clock = PinnedClock()
    source = ReadOnlySource(attached(clock, control=str(tmp_path / "s")))
    async with dashboard(source=source, clock=clock) as drive:
        drive.app.read_only = True
        await lost(drive)
        for key in ("R", "ctrl+l", "escape", "x"):
            await drive.press(key)
            assert "--read-only" not in drive.message, key
        await drive.sees("NOT CONNECTED")


def started(drive):
    """The dashboard has started three nodes. Returns what is awaited at its end."""
    source = drive.app.bridge.source
    source.started_here, source.close = ("n1", "n2", "n3"), mock.AsyncMock()
    return source.close


async def left(drive):
    await drive.until(lambda: not drive.app.is_running or drive.app.return_code is not None)


@pytest.mark.parametrize(
    ("option", "key", "stopped"), [("", "y", False), ("", "tab y", True), ("leave", "", False), ("stop", "", True)]
)
async def test_quitting_asks_whether_started_nodes_keep_running_unless_an_option_says_so(option, key, stopped):
    async with dashboard() as drive:
        close = started(drive)
        drive.app.clusters.nodes_on_exit = option
        await drive.press("q")
        if key:
            assert "n1, n2, n3 were started by this dashboard" in drive.text
            await drive.press(*key.split())
        await left(drive)
    close.assert_awaited_once_with(stop_nodes=stopped)


async def test_escape_cancels_quitting_and_ctrl_c_asks_even_in_a_field():
    async with dashboard() as drive:
        close = started(drive)
        await drive.press("q", "escape")
        assert drive.app.is_running
        await drive.press("4", "slash", "ctrl+c")
        assert "Quit?" in drive.text
        await drive.press("ctrl+c")
        assert drive.text.count("Quit?") == 1
        await drive.press("escape")
    close.assert_not_awaited()


@pytest.mark.parametrize("held", [False, True], ids=["picture moves", "picture is held"])
async def test_a_running_transfer_is_not_cancelled_without_a_warning(held, tmp_path, drive):
    drive.offer()
    await begin(drive, tmp_path, held=held)
    await drive.press("w", "enter")
    assert "Transfers to this cluster are still running" in drive.message
    assert "nodes 5/5" in drive.text
    await drive.press("q")
    assert "1 transfer is running: big.raw" in drive.text and "the next start offers" in drive.text
    await drive.press("escape")
    drive.app.clusters.known = {"demo": lambda: drive.app.bridge.source}
    await drive.press("q")
    assert "1 transfer is running" in drive.text
    assert "the next start" not in drive.text, "nothing is left of the demo"
    await drive.press("tab", "y")
    await left(drive)
