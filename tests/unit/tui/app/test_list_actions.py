"""Filtering, sorting, marking and copying in tables and in the log."""

from dfs_core.client import KeyDetail
from dfs_tui.app.cluster_status_text import NOTICE_S
from dfs_tui.cluster.events import Noted, TransferQueued
from dfs_tui.cluster.shared_value_types import Direction, Level, ProcessState
from dfs_tui.files.state import Order
from dfs_tui.transfers.store_dialog import StoreDialog
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.table import VirtualTable
from tests.unit.tui.app_driver import Drive, dashboard


async def test_keys_are_filtered_while_typing_and_letters_trigger_no_command(drive):
    await drive.press("4", "slash")
    await drive.type("notes !todo")
    assert "/notes !todo" in drive.text
    assert "photos/" not in drive.text.replace("/photos", "")
    await drive.press("enter")
    assert drive.app.focused is drive.app.pane.main_table()
    assert drive.app.bridge.keys.filter.text == "notes !todo"
    await drive.press("escape")
    assert "40 files" in drive.text
    await drive.press("4", "slash")
    await drive.type("qKtaS")
    assert drive.app.is_running
    assert len(drive.app.screen_stack) == 1
    assert "No file matches qKtaS" in drive.text


async def test_keys_that_are_waiting_behind_enter_go_to_the_filtered_list(drive):
    await drive.press("4", "slash")
    await drive.burst("notes\rj")
    await drive.look()
    table = drive.app.pane.main_table()
    assert drive.app.bridge.keys.filter.text == "notes"
    assert table.cursor_id == table.ids[1]


async def test_keys_are_sorted_by_a_menu_or_a_heading_which_shows_it(drive):
    await drive.press("4", "o")
    await drive.choose("Size")
    assert "▼ SIZE" in drive.text, "as in all other lists"
    sizes = [drive.app.bridge.keys.entries[key].size for key in drive.app.bridge.keys.visible]
    assert sizes == sorted(sizes, reverse=True)
    await drive.press("O")
    assert "▲ SIZE" in drive.text
    sizes = [drive.app.bridge.keys.entries[key].size for key in drive.app.bridge.keys.visible]
    assert sizes == sorted(sizes)
    await drive.press("4")
    for reverse in (False, True):
        await drive.click("SIZE")
        assert drive.app.bridge.keys.order == Order("size", reverse)


async def test_dropped_files_on_the_filter_field_open_the_store_dialog(tmp_path, drive):
    (tmp_path / "x.raw").write_bytes(b"x")
    await drive.press("4", "slash")
    await drive.paste("just words")
    await drive.until(lambda: drive.app.bridge.keys.filter.text == "just words")
    await drive.paste(str(tmp_path / "x.raw"))
    await drive.until(lambda: isinstance(drive.app.screen, StoreDialog))


async def test_other_tables_can_be_sorted_by_heading_or_menu(drive):
    await drive.press("2")
    table = drive.app.pane.main_table()
    await drive.click("BYTES")
    largest = list(table.ids)
    assert largest != sorted(largest)
    await drive.press("O")
    assert list(table.ids) == largest[::-1]
    await drive.press("o")
    await drive.choose("Default")
    assert list(table.ids) == sorted(largest)
    await drive.press("o", "j", "enter", "O")
    assert list(table.ids) == sorted(largest, reverse=True)


async def test_every_table_is_filtered_while_typing(drive):
    for view, typed, said, other in (
        ("cluster", "n3", "1 of 5 · /n3", " n2 "),
        ("nodes", "chunks>4000", "2 of 5", "n1 "),
        ("peers", "n1 !n2", "6 of 20", "n1 → n2"),
        ("repair", "node:n4 audit", "1 of ", "n2        audit"),
    ):
        drive.app.enter(view)
        await drive.sees(other)
        table = drive.app.pane.main_table()
        await drive.press("slash")
        await drive.type(typed)
        await drive.look()
        assert said in drive.text
        assert all(other not in line for line in drive.text.splitlines()[table.region.y : table.region.bottom])
        await drive.press("enter")
        assert drive.app.focused is table
        await drive.press("escape")
        assert other in drive.text
        assert drive.app.pane.part == view


async def test_a_filter_that_hides_all_rows_is_cleared_by_a_key_or_by_opening_one(drive):
    await drive.press("2", "slash")
    await drive.type("no such thing")
    assert "No node matches no such thing." in drive.text
    assert "esc clears the filter" in drive.text
    await drive.press("enter", "ctrl+k")
    assert "No node is selected" in drive.message
    await drive.press("escape")
    assert "5 on this machine" not in drive.message
    assert len(drive.app.pane.main_table().ids) == 5
    await drive.press("2")
    await drive.filter("n2")
    await drive.press("1", "j", "enter")
    assert drive.app.view_name == "nodes"
    assert drive.app.pane.main_table().cursor_id == "n3"
    assert len(drive.app.pane.main_table().ids) == 5


async def test_the_filter_applies_to_the_focused_table(drive):
    for name in ("a.raw", "b.raw"):
        drive.app.bridge.receive(TransferQueued(f"own/{name}", Direction.STORE, name, 10, 1, frozenset((name,)), name))
    await drive.look()
    transfers = drive.app.pane.query_one("#home-transfers-table", VirtualTable)
    transfers.focus()
    await drive.press("slash")
    await drive.type("b.raw")
    assert list(transfers.ids) == ["own/b.raw"]
    assert len(drive.app.pane.main_table().ids) == 5
    await drive.press("enter", "escape")
    assert len(transfers.ids) == 2


async def test_marked_keys_show_number_and_size_and_share_an_action(drive):
    await drive.press("4", "space", "space")
    first, second = sorted(drive.cluster.keys)[:2]
    size = fmt.size(sum(drive.cluster.keys[key].entry.size for key in (first, second)))
    assert f"2 marked · {size}" in drive.text
    assert "▸ ✔" not in drive.text
    assert drive.app.keys.selected() == [first, second]
    await drive.press("delete")
    assert "Delete 2 files" in drive.text
    await drive.press("y")
    await drive.sees(f"Removed {first} and {second}")
    assert first not in drive.cluster.keys
    assert "marked" not in drive.text


async def test_keys_are_marked_by_range_inversion_and_up_to_the_cursor_and_unmarked_by_escape():
    async with dashboard(keys=10) as drive:
        await drive.press("4", "v", "j", "j", "v")
        assert "3 marked" in drive.text
        await drive.press("asterisk")
        assert "7 marked" in drive.text
        await drive.press("escape")
        assert "marked" not in drive.text
        assert drive.app.view_name == "keys"
        await drive.press("g", "space", "j", "j", "ctrl+@")
        assert "4 marked" in drive.text


def running(drive: Drive) -> list[str]:
    return [name for name, node in drive.cluster.nodes.items() if node.state is ProcessState.RUNNING]


async def test_marked_nodes_are_stopped_after_one_question_and_only_stopped_ones_are_started(drive):
    await drive.pass_time(NOTICE_S)
    await drive.press("j", "space", "space")
    assert "2 marked: actions apply to the marked nodes" in drive.message
    assert drive.text.count("✔ n") == 2
    await drive.press("2")
    await drive.act("Stop")
    assert "Stop n2 and n3?" in drive.text
    await drive.press("y")
    await drive.until(lambda: running(drive) == ["n1", "n4", "n5"])
    assert "marked" not in drive.text
    assert "✔" not in drive.app.pane.main_table().render_line(1).text
    await drive.sees("○ stopped")
    await drive.press("asterisk", "S")
    await drive.until(lambda: len(running(drive)) == 5)


async def test_stopping_a_majority_requires_typing_all_names(drive):
    await drive.press("v", "j", "j", "v", "ctrl+k")
    assert "Kill n1 n2 n3?" in drive.text
    assert "Too few nodes would be left" in drive.text
    await drive.enter("n1 n2")
    assert len(running(drive)) == 5
    await drive.enter(" n3")
    await drive.until(lambda: running(drive) == ["n4", "n5"])


async def test_several_nodes_are_drained_after_one_question_and_removed_one_by_one_by_typing_their_names(drive):
    await drive.press("2", "j", "space", "space", "D")
    await drive.sees("Drain n2 and n3?")
    await drive.press("escape")
    await drive.act("Remove")
    await drive.sees("Remove n2?")
    assert "Next, you will be asked about n3." in drive.text
    await drive.press("enter")
    assert "n2" in drive.cluster.nodes
    await drive.enter("n2")
    await drive.sees("Remove n3?")
    await drive.press("escape")
    await drive.until(lambda: "n2" not in drive.cluster.nodes)
    assert "n3" in drive.cluster.nodes


async def test_an_action_on_marked_links_names_all_of_them(drive):
    await drive.press("2", "tab", "space", "space")
    await drive.act("Disconnect")
    assert "Drop 2 connections?" in drive.text
    assert "n1>n2, n1>n3" in drive.text
    await drive.press("escape")
    await drive.act("Ban")
    assert "Ban 2 connections?" in drive.text
    await drive.press("y")
    await drive.until(lambda: len(drive.cluster.nodes["n1"].bans) == 2)
    assert "marked" not in drive.text
    await drive.until(lambda: drive.text.count("○ banned") == 2)
    await drive.press("g", "space", "space")
    await drive.act("Ban")
    await drive.until(lambda: not drive.cluster.nodes["n1"].bans)


async def test_marks_hidden_by_a_filter_still_count_and_are_mentioned(drive):
    await drive.pass_time(NOTICE_S)
    await drive.press("2", "space", "space")
    await drive.filter("n2")
    assert "2 marked, 1 of them hidden by the filter" in drive.message
    await drive.act("Stop")
    assert "Stop n2 and n1?" in drive.text
    await drive.press("escape", "escape")
    assert "marked" not in drive.text
    assert "1 of 5" in drive.text, "the filter goes after the marks"
    await drive.press("escape")
    assert "1 of 5" not in drive.text


async def test_marks_are_for_nodes_that_exist_and_not_for_a_command_that_names_others(drive):
    await drive.press("tab", "tab", "space")
    assert "Only nodes can be marked here" in drive.message
    assert not drive.app.bridge.row_marks["nodes"]
    await drive.press("2", "G", "space", "g", "space")
    assert "2 marked" in drive.text
    drive.cluster.remove_node("n5")
    await drive.until(lambda: "n5" not in drive.app.pane.main_table().ids)
    assert drive.app.bridge.row_marks["nodes"].marked == {"n1"}
    await drive.command("node kill n4")
    await drive.sees("Kill n4?")
    await drive.press("escape")
    await drive.command("node stop n3 n4")
    await drive.sees("Stop n3 and n4?")


async def copied(drive: Drive, label: str = "") -> str:
    await drive.press("y")
    if label:
        await drive.choose(label)
    await drive.look()
    return drive.app.clipboard


async def test_keys_their_hashes_and_commands_can_be_copied(drive):
    await drive.press("4")
    await drive.until(lambda: isinstance(drive.app.bridge.key_detail, KeyDetail))
    key = sorted(drive.cluster.keys)[0]
    await drive.press("y")
    assert "Copy what?" in drive.text
    await drive.press("escape")
    assert await copied(drive, "Name") == key
    assert f"Copied {key}" in drive.message
    assert await copied(drive, "Command") == f"dfs-core get {key}"
    facts = drive.app.bridge.key_detail
    assert await copied(drive, "Hash") == facts.entry.hash
    await drive.press("4", "space", "space")
    assert await copied(drive) == "\n".join(sorted(drive.cluster.keys)[:2])


async def test_other_rows_offer_their_values_for_copying(drive):
    assert await copied(drive, "Name") == "n1"
    await drive.press("2", "tab")
    assert await copied(drive, "Connection") == "n1 > n2"
    await drive.press("6")
    assert "This is a demo" in await copied(drive, "Text")
    await drive.press("5")
    await drive.press("y")
    assert "nothing to copy" in drive.message
    path = "/old/caf\udce9.jpg"
    drive.app.bridge.receive(TransferQueued("own/1", Direction.STORE, "a", 1, 1, frozenset(("a",)), path))
    await drive.press("5", "y")
    await drive.choose("Path")
    await drive.until(lambda: "Copied" in drive.message)
    assert drive.app.clipboard == "/old/caf?.jpg"


LONG = " ".join(f"word{number}" for number in range(30))


def say(drive: Drive, text: str, node: str = "", *, ago: float = 0.0) -> None:
    drive.app.bridge.receive(Noted(Level.INFO, text, node, drive.clock.wall() - ago if ago else 0.0))


async def test_the_log_can_be_limited_to_a_node_to_a_level_to_words_and_to_the_last_minutes(drive):
    say(drive, "apples", "n1", ago=400.0)
    say(drive, "pears", "n2", ago=30.0)
    await drive.look()
    await drive.press("6")
    await drive.filter("!apples")
    assert "pears" in drive.text
    assert "n1        apples" not in drive.text
    await drive.press("escape", "n")
    assert "only n1" in drive.text
    assert "apples" in drive.text
    assert "pears" not in drive.text
    await drive.press("n")
    assert "only n2" in drive.text
    await drive.press("escape")
    await drive.act("Window")
    await drive.choose("5 minutes")
    assert "last 5 minutes" in drive.text
    assert "pears" in drive.text
    assert "apples" not in drive.text
    await drive.pass_time(300.0)
    assert "pears" not in drive.text
    await drive.press("escape")
    assert "apples" in drive.text
    await drive.press("exclamation_mark")
    assert "warnings and errors" in drive.text
    assert "apples" not in drive.text


async def test_a_wrapped_log_line_is_still_one_line_and_the_log_can_be_paused():
    async with dashboard(size=(80, 24)) as drive:
        say(drive, LONG, "n1")
        await drive.look()
        await drive.press("6")
        assert "word29" in drive.text
        table = drive.app.pane.main_table()
        assert table.cursor_id.endswith(("+3", "+4"))
        await drive.press("l")
        assert "Record" in drive.text
        await drive.press("escape", "y")
        assert "Copy what?" in drive.text
        await drive.press("escape")
        await drive.act("Wrap")
        assert "word29" not in drive.text
        await drive.act("Follow")
        assert "not following" in drive.text
        here = table.cursor_id
        say(drive, "later")
        await drive.look()
        assert table.cursor_id == here
        await drive.act("Follow")
        assert table.cursor_id != here, "it continues at the end"


async def test_the_format_of_times_can_be_changed_and_a_mark_stays_visible(drive):
    say(drive, "before", "n1", ago=125.0)
    await drive.look()
    await drive.press("6")
    await drive.act("Separator")
    assert "mark " in drive.text
    for said in ("date and time", "the age of each line", "no times", "the time of day"):
        await drive.act("Time")
        assert f"The log shows {said}." in drive.message
        assert ("2 min " in drive.text) == (said == "the age of each line")
    await drive.filter("nowhere")
    assert "before" not in drive.text
    assert "mark " in drive.text
    await drive.press("g", "l")
    assert "Record" not in drive.text, "there is nothing more to a mark"


async def test_the_shown_log_lines_can_be_exported(tmp_path, drive):
    drive.app.transfers.download_dir = f"{tmp_path}/"
    say(drive, "apples", "n1")
    say(drive, "pears", "n2")
    await drive.look()
    await drive.press("6")
    await drive.filter("pears")
    await drive.act("Save")
    assert "Write 1 line of the log" in drive.text
    await drive.press("enter")
    await drive.sees("Wrote 1 line to")
    [written] = tmp_path.iterdir()
    assert written.name.startswith("dfs-log-")
    assert written.read_text(encoding="utf-8").endswith("INFO    n2 pears\n")
    await drive.filter("nothing")
    await drive.press("a")
    assert "Save" not in {item.label for item in drive.menu_items}


async def test_enter_on_the_timeline_opens_the_log_at_that_time(drive):
    await drive.press("ctrl+k", "y")
    await drive.until(lambda: bool(drive.app.bridge.timeline.incidents))
    await drive.press("t", "enter")
    await drive.until(lambda: drive.app.view_name == "logs" and not drive.app.logs.pane.follows)
    assert drive.app.logs.pane.line in drive.app.bridge.log.lines
    await drive.press("at", "enter")
    assert "Action" in drive.text
    assert ":node kill n1" in drive.text
    await drive.press("escape", "y")
    assert "Copy what?" in drive.text


async def test_after_a_click_in_the_list_messages_are_visible_beside_a_filter(drive):
    await drive.press("4", "slash")
    await drive.type("alps")
    await drive.pilot.click("#keys-table", offset=(10, 3))
    await drive.look()
    await drive.press("1", "L")
    assert "Share works only in Files." in drive.message
    await drive.press("4")
    assert drive.app.bridge.keys.filter.text == "alps"
