"""The virtual table: rows, cursor, filter, and which lines are repainted."""

import re
from contextlib import asynccontextmanager

from textual.events import MouseScrollDown, MouseScrollUp
from textual.scrollbar import ScrollTo

from dfs_tui.widgets.cells import Column, cell
from dfs_tui.widgets.filter import parse_rows
from dfs_tui.widgets.input_events import CursorMoved, HeadingClicked, RowChosen
from dfs_tui.widgets.table import VirtualTable
from tests.unit.tui.widget_host import hosted

COLUMNS = (Column("name", "NAME", 10, flex=1), Column("size", "SIZE", 6, align="right"))


class Counted:
    """Cells of rows, and how often they were asked for."""

    def __init__(self):
        self.asked: list[str] = []

    def __call__(self, row):
        self.asked.append(row)
        return {"name": cell(f"row {row}"), "size": cell("7")}


def ids(count):
    return [f"{number:06}" for number in range(count)]


@asynccontextmanager
async def listed(count, follow=""):
    """A table with the focus and so many rows."""
    made, cells = VirtualTable("t", COLUMNS, follow=follow), Counted()
    async with hosted(made) as host:
        made.set_rows(ids(count), cells)
        await host.pilot.pause()
        yield made, host, cells


async def test_only_visible_rows_of_a_hundred_thousand_are_rendered():
    async with listed(100_000) as (made, host, cells):
        assert len(set(cells.asked)) <= 12
        cells.asked.clear()
        await host.press("end")
        assert made.cursor_id == "099999"
        assert "row 099999" in host.text
        assert len(set(cells.asked)) <= 24


async def test_movement_keys_move_the_cursor_and_scroll():
    async with listed(100) as (made, host, _):
        await host.press("j", "j", "down", "k")
        assert made.cursor_id == "000002"
        await host.press("pagedown")
        assert int(made.cursor_id) >= 9
        assert f"row {made.cursor_id}" in host.text
        await host.press("G")
        assert made.cursor_id == "000099"
        await host.press("j")
        assert made.cursor_id == "000099"
        await host.press("g", "k", "ctrl+b")
        assert made.cursor_id == "000000"
        assert [moved.row for moved in host.said(CursorMoved)][:3] == ["000000", "000001", "000002"]


async def test_the_cursor_stays_on_its_row_and_without_it_at_its_position():
    async with listed(20) as (made, host, cells):
        made.select("000005")
        for rows in (["new", *ids(20)], ids(20)[4:], list(reversed(ids(20))), ids(6)):
            made.set_rows(rows, cells)
            assert made.cursor_id == "000005"
        made.set_rows(ids(5), cells)
        assert made.cursor_id == "000004"
        made.set_rows([], cells, empty=[cell("nothing here")])
        await host.pilot.pause()
        assert made.cursor_id == ""
        assert "nothing here" in host.text
        made.set_rows(ids(2), cells)
        assert made.cursor_id == "000000"


async def test_a_table_that_follows_its_end_keeps_the_cursor_there():
    async with listed(30, "end") as (made, host, cells):
        await host.press("end")
        made.set_rows(ids(40), cells)
        await host.pilot.pause()
        assert made.cursor_id == "000039"
        assert "row 000039" in host.text
        await host.press("k")
        made.set_rows(ids(50), cells)
        assert made.cursor_id == "000038"


async def test_a_table_follows_its_start_only_without_the_focus_and_again_after_a_turn_of_the_wheel():
    async with listed(50, "start") as (made, host, cells):
        made.set_rows(["a", *ids(50)], cells)
        assert made.cursor_id == "000000"
        host.app.set_focus(None)
        await host.pilot.pause()
        made.select("a")
        made.set_rows(["b", "a", *ids(50)], cells)
        assert made.cursor_id == "b"
        for kind in (MouseScrollDown, MouseScrollUp):
            wheel(made, kind, 3)
            await host.pilot.pause()
        made.set_rows(["c", "b", "a", *ids(50)], cells)
        assert made.cursor_id == "c"


async def test_enter_and_a_second_click_choose_a_row():
    async with listed(5) as (made, host, _):
        await host.press("j", "enter")
        await host.pilot.click(made, offset=(5, 4))
        assert made.cursor_id == "000002"
        await host.pilot.click(made, offset=(5, 4), times=2)
        await host.pilot.pause()
        chosen = [message.row for message in host.said(RowChosen)]
        assert chosen[0] == "000001"
        assert chosen[-1] == "000002"


async def test_a_resize_computes_the_columns_again():
    async with listed(2) as (made, host, _):
        wide = made.column_width("name")
        await host.pilot.resize_terminal(40, 12)
        while made.column_width("name") == wide:  # pytest's timeout bounds it
            await host.pilot.pause()
        assert made.column_width("name") == wide - 20
        assert made.column_width("nothing") == 0
        assert max(len(line) for line in host.lines) <= 40


async def test_the_text_of_an_empty_table_is_wrapped():
    made = VirtualTable("t", COLUMNS)
    async with hosted(made) as host:
        room = made.size.width - 2
        made.set_rows([], Counted(), empty=[cell("word " * (room // 5) + "and the end")])
        await host.pilot.pause()
        assert "and the end" in host.text
        assert made.full_height == 5
        long = "x" * (room - 2)
        made.set_rows([], Counted(), empty=[cell(f"a {long} b")])
        await host.pilot.pause()
        assert long in host.text, "a line that is exactly full is not cut"


async def test_a_click_on_a_heading_sorts_and_the_cursor_stays_on_its_row():
    made = VirtualTable("t", COLUMNS, sorts="rows")
    sizes = {"a": "5", "b": "70", "c": "6"}

    def show():
        made.set_rows(list(sizes), lambda row: {"name": cell(row), "size": cell(sizes[row])})

    async with hosted(made) as host:
        show()
        made.select("a")
        await host.click_heading("SIZE")
        show()
        assert list(made.ids) == ["b", "c", "a"]
        assert made.cursor_id == "a"
        await host.click_heading("SIZE")
        show()
        assert list(made.ids) == ["a", "c", "b"]
        await host.click_heading("NAME")
        show()
        assert list(made.ids) == ["a", "b", "c"]
        assert [(said.column) for said in host.said(HeadingClicked)] == ["size", "size", "name"]


async def test_a_heading_of_an_unsortable_table_does_nothing():
    async with listed(3) as (made, host, _):
        await host.click_heading("SIZE")
        assert not host.said(HeadingClicked)
        assert not made.ordering.column


NAMES = ["apple", "plum", "pear"]


def cells(row):
    return {"name": cell(row)}


async def test_a_filtered_table_shows_matching_rows_and_the_total():
    made = VirtualTable("t", COLUMNS, noun="fruit")
    made.styles.border = ("round", "white")
    async with hosted(made) as host:
        made.set_rows(NAMES, cells)
        made.set_title("Fruit", "ripe")
        made.set_filter(parse_rows("p !u", COLUMNS))
        await host.pilot.pause()
        assert list(made.ids) == ["apple", "pear"]
        assert "2 of 3 · /p !u · ripe" in host.text
        made.set_rows([*NAMES, "peach"], cells)
        assert list(made.ids) == ["apple", "pear", "peach"], "what comes later is filtered, too"
        assert made.hidden(["apple", "plum"]) == 1
        made.set_filter(parse_rows("", COLUMNS))
        await host.pilot.pause()
        assert len(made.ids) == 4
        assert made.hidden(["apple", "plum"]) == 0
        assert " of " not in host.text


async def test_a_filter_without_matches_is_explained_and_keeps_the_height():
    made = VirtualTable("t", COLUMNS, noun="fruit")
    async with hosted(made) as host:
        made.set_rows(NAMES, cells)
        before = made.full_height
        made.set_filter(parse_rows("nut", COLUMNS))
        await host.pilot.pause()
        assert "No fruit matches nut." in host.text
        assert made.full_height == before
        assert made.select("plum"), "what leads to a row takes the filter away"
        assert len(made.ids) == 3
        made.set_filter(parse_rows("nut", COLUMNS))
        assert not made.select("nothing of the kind")
        assert made.filter


def rows(host):
    return re.findall(r"row \d+", host.text)


def wheel(made, kind, times):
    for _ in range(times):
        made.post_message(kind(made, 5, 5, 0, 0, 0, False, False, False))


async def test_new_rows_do_not_move_what_was_scrolled_to_with_the_wheel():
    async with listed(50, "end") as (made, host, cells):
        await host.press("end")
        wheel(made, MouseScrollUp, 5)
        await host.pilot.pause()
        seen = rows(host)
        assert "row 000049" not in seen
        made.set_rows(ids(60), cells)
        await host.pilot.pause()
        assert rows(host) == seen
        wheel(made, MouseScrollDown, 30)
        await host.pilot.pause()
        made.set_rows(ids(70), cells)
        await host.pilot.pause()
        assert "row 000069" in host.text, "at the end, new rows are followed again"


async def test_a_row_above_does_not_move_what_was_scrolled_to_with_the_scrollbar():
    async with listed(50) as (made, host, cells):
        made.post_message(ScrollTo(y=20.0))
        await host.pilot.pause()
        assert rows(host)[0] == "row 000020"
        made.set_rows(["new", *ids(50)], cells)
        await host.pilot.pause()
        assert "row 000020" in rows(host)


async def test_the_wheel_does_not_move_the_cursor_of_a_list_that_fits():
    async with listed(4, "end") as (made, host, _):
        await host.press("home")
        wheel(made, MouseScrollUp, 1)
        await host.pilot.pause()
        assert made.cursor_id == "000000"
