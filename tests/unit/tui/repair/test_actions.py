"""Actions on connections, background workers, the repair limit, gateways and the recovery sheet."""

from unittest import mock

from dfs_tui.cluster.events import LinkLost
from dfs_tui.cluster.source import SourceError
from dfs_tui.peers.state import peer_links
from dfs_tui.sharing.actions import POLL_S
from tests.unit.tui.app_driver import Drive, dashboard
from tests.unit.tui.values import replace


async def on_link(drive: Drive, by: str, name: str) -> None:
    await drive.press("2", "tab")

    def select() -> bool:
        found = [link.id for link in peer_links(drive.app.bridge.view) if (link.seen_by, link.name) == (by, name)]
        return bool(found) and drive.app.pane.main_table().select(found[0])

    await drive.until(select)
    await drive.look()


async def test_a_ban_is_explained_shown_at_both_ends_and_on_the_home_screen_and_lifted(drive):
    await on_link(drive, "n1", "n3")
    await drive.act("Ban")
    assert "Make n1 ban n3?" in drive.text
    assert "n1 is the leader: n3 will miss all changes" in drive.text
    await drive.press("tab", "y")
    await on_link(drive, "n3", "n1")
    await drive.sees("n1 refuses n3: banned, 59 min")
    await drive.press("1")
    await drive.sees("on n1: n3 is banned on this node for another 59 min")
    await on_link(drive, "n1", "n3")
    assert "○ banned" in drive.text
    await drive.act("Ban")
    await drive.sees("n1 accepts n3 again")
    assert len(drive.app.screen_stack) == 1, "lifting a ban asks nothing"
    await drive.until(lambda: "○ banned" not in drive.text)
    await drive.press("at")
    n3 = drive.cluster.nodes["n3"].node
    lines = [action.line for action in drive.app.bridge.activity.entries.values()]
    assert lines[0] == f"dfs-core peers ban {n3[:12]} --for 1h  # on n1"
    assert "dfs-core peers ban" in drive.text


async def test_a_ban_that_is_refused_or_cannot_be_asked_for_says_why(drive):
    await on_link(drive, "n1", "n3")
    drive.answer(ban_peer=mock.AsyncMock(side_effect=SourceError("it would reach no majority")))
    await drive.act("Ban")
    await drive.press("y")
    await drive.until(lambda: "n1 to n3: it would reach no majority" in drive.app.bridge.log.text)
    await drive.press("space")
    drive.app.bridge.receive(LinkLost("n1", "silent for 5 s", drive.clock.now() + 60.0))
    await drive.look()
    drive.app.perform("ban")  # the menu omits it now
    await drive.look()
    assert "n1 is not responding, so its connections cannot be changed." in drive.message
    assert len(drive.app.bridge.row_marks["peers"]) == 1, "it stays marked"


async def test_commands_ask_the_same_questions_as_keys(drive):
    await drive.command("peers ban n2 n4")
    await drive.sees("Make n2 ban n4?")
    await drive.press("y")
    await drive.until(lambda: bool(drive.cluster.nodes["n2"].bans))
    await drive.sees("○ banned")
    await drive.command("peers ban n2 n4")
    assert "n2 has already banned n4." in drive.message
    await drive.command("peers allow n2 n4")
    await drive.sees("n2 accepts n4 again")
    await drive.command("peers disconnect n2 n4")
    await drive.sees("Disconnect n2 from n4?")
    await drive.press("y")
    await drive.sees("n2 dropped its connection to n4")
    await drive.command("peers ban n2 n9")
    assert "There is no connection from n2 to n9" in drive.message


async def on_worker(drive: Drive, row: str) -> None:
    await drive.press("2", "tab", "tab")
    await drive.until(lambda: drive.app.pane.main_table().select(row))
    await drive.look()


def paused(drive: Drive) -> set[str]:
    return {f"{name}/{worker}" for name, node in drive.cluster.nodes.items() for worker in node.paused}


async def test_a_worker_can_be_paused_and_resumed(drive):
    await on_worker(drive, "n3/scrub")
    await drive.press("P")
    await drive.sees("scrub on n3 is paused")
    assert paused(drive) == {"n3/scrub"}
    await drive.until(lambda: drive.app.bridge.view.workers["n3"]["scrub"].paused)
    await drive.press("1")
    await drive.sees("on n3: the worker scrub is paused")
    await on_worker(drive, "n3/scrub")
    assert "1 paused" in drive.text
    await drive.press("P")
    await drive.sees("scrub on n3 has resumed")
    assert not paused(drive)
    await drive.press("at")
    assert ":workers pause scrub n3" in drive.text


async def test_marked_workers_are_changed_together_with_a_chosen_pace(drive):
    await on_worker(drive, "n2/scrub")
    await drive.press("space", "space", "P")
    await drive.until(lambda: paused(drive) == {"n2/scrub", "n3/scrub"})
    assert "marked" not in drive.text
    await on_worker(drive, "n4/scrub")
    await drive.act("Throttle")
    assert "Throttle scrub on n4" in drive.text
    await drive.choose("20")
    await drive.sees("now idles 20 times as long")
    assert drive.cluster.nodes["n4"].paces == {"scrub": 20.0}


async def test_the_menu_can_change_the_worker_on_all_nodes(drive):
    await on_worker(drive, "n3/resync")
    await drive.act("Pause on all")
    await drive.sees("resync on 5 nodes is paused, even across restarts; repair needs it")
    assert paused(drive) == {f"n{number}/resync" for number in range(1, 6)}
    await drive.act("Scrub on all")
    await drive.sees("5 nodes are scrubbing their chunks")
    await drive.act("Collect now")
    await drive.sees("0 chunks (0 B) are being freed")


async def test_commands_change_workers_and_name_unknown_ones(drive):
    await drive.press("2", "tab", "tab")
    await drive.sees("audit")
    await drive.command("workers pause scrub n3")
    await drive.until(lambda: paused(drive) == {"n3/scrub"})
    await drive.command("workers resume all")
    await drive.until(lambda: not paused(drive))
    await drive.command("workers pause nothing")
    assert "There is no worker nothing; choose from audit, collect, resync, scrub." in drive.message
    await drive.command("scrub n9")
    assert "Node n9 is unknown" in drive.message
    await drive.command("scrub n2")
    await drive.sees("n2 is scrubbing its chunks")


async def hurt(drive: Drive) -> None:
    drive.cluster.kill("n2")
    await drive.sees("Outage of n2")
    await drive.sees("too few copies")


async def test_in_the_recovery_view_the_menu_changes_the_repair_limit(drive):
    await hurt(drive)
    await drive.act("Slower")
    await drive.act("Slower")
    assert "repair speed up to 512 MiB/s per node" in drive.text
    await drive.until(lambda: drive.cluster.repair_limit == 512 << 20)
    await drive.act("Faster")
    await drive.act("Faster")
    await drive.act("Faster")
    await drive.until(lambda: drive.cluster.repair_limit == 0)
    assert "Repair cannot go faster" in drive.message
    await drive.press("at")
    assert "dfs-core settings repair_bytes_s 536870912" in drive.text
    drive.answer(change_setting=mock.AsyncMock(side_effect=SourceError("no majority")))
    await drive.press("1")
    await drive.act("Slower")
    await drive.sees("not changed: no majority")
    assert "repair speed up to" not in drive.text


async def test_with_read_only_neither_workers_nor_the_repair_limit_are_changed(drive):
    drive.app.read_only = True
    await hurt(drive)
    assert "limits it" not in drive.text
    await drive.press("a")
    assert "disabled by --read-only" in drive.message
    await on_worker(drive, "n3/scrub")
    for key in ("P", "a"):
        await drive.press(key)
        assert "--read-only" in drive.message
    await drive.command("collect")
    assert "--read-only" in drive.message
    assert not paused(drive)


async def test_copies_on_a_restarted_node_are_reported_as_returned(drive):
    await drive.press("2")
    drive.app.pane.main_table().select("n2")
    await drive.look()
    await drive.press("ctrl+k", "y", "1", "t")
    await drive.sees("copies are missing")
    await drive.press("2", "S", "1", "t")
    await drive.sees("n2 is up again")
    await drive.sees("the cluster is healthy again")
    await drive.until(lambda: drive.app.bridge.timeline.current is None)
    (incident,) = drive.app.bridge.timeline.incidents
    assert "all files stayed readable" in incident.outcome
    await drive.press("6")
    (ending,) = (line for line in drive.app.bridge.log.text.splitlines() if "- The cluster is healthy again" in line)
    assert "n2" not in ending, "the node may be gone for good"
    await drive.press("at")
    await drive.sees("Killed n2; the cluster is healthy")


async def test_the_recovery_sheet_is_confirmed_and_leaves_no_trace():
    async with dashboard(paints=True) as drive:
        drive.cluster.recovery_confirmed = False
        await drive.sees("E shows it")
        await drive.press("E", "y")
        await drive.sees("demod emode")
        picture = drive.app.export_screenshot()
        assert "Recovery" in picture and "emode" not in picture
        await drive.press("y")
        await drive.sees("demod emode")
        await drive.press("tab", "y")
        await drive.sees("Confirmed: the recovery sheet is in a safe place")
        await drive.until(lambda: "E shows it" not in drive.text)
        await drive.press("at")
        assert "dfs-core recovery show" in drive.text
        for text in (drive.text, drive.app.bridge.log.text, repr(drive.app.bridge.activity.entries)):
            assert "emode" not in text


async def test_gateways_access_keys_and_operators_are_listed(drive):
    await drive.press("2", "plus")
    await drive.sees("invited by laptop, seen")
    operator = drive.app.bridge.view.operators[0]
    many = tuple(replace(operator, name=f"phone{number}") for number in range(30))
    drive.app.bridge.view = replace(drive.app.bridge.view, operators=many)
    drive.app.draw()
    assert "phone0 " in drive.text
    assert "more; the menu (a) lists them" in drive.text
    await drive.home()
    await drive.press("j", "7")
    await drive.sees("DEMOLAPTOP0000000002")
    assert "http://127.0.0.1:7480" in drive.text
    await drive.press("y")
    assert "Address" in drive.text
    await drive.press("escape", "tab", "down", "y")
    assert "DEMOBACKUPS000000001 --by id" in drive.text
    drive.answer(list_access=mock.AsyncMock(side_effect=SourceError("no majority")))
    await drive.press("escape")
    await drive.pass_time(POLL_S)
    await drive.sees("Could not list the access keys: no majority")
