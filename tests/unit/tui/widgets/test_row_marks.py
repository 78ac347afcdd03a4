"""Marked rows, visited views, menus, and what can be copied."""

import shlex

from dfs_tui.app import clipboard
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.keymap import DEFAULT_KEY_TABLE
from dfs_tui.logs.state import LogLine
from dfs_tui.widgets.cells import ASCII, text_of
from dfs_tui.widgets.row_marks import NOUNS, VISITS_MAX, Marks, ViewHistory, marked_line
from tests.unit.tui.values import entry_of

ROWS = ["a", "b", "c", "d", "e"]


def test_a_range_can_be_marked_in_both_directions():
    for start, end in (("b", "d"), ("d", "b")):
        marks = Marks()
        assert not marks.mark_range(ROWS, start)
        assert marks.anchor == start
        assert marks.mark_range(ROWS, end)
        assert marks.marked == {"b", "c", "d"}
        assert marks.anchor == ""


def test_marking_up_to_a_row_starts_at_the_last_mark_or_the_top():
    marks = Marks()
    marks.toggle("c")
    marks.mark_up_to(ROWS, "e")
    assert marks.marked == {"c", "d", "e"}
    other = Marks()
    other.mark_up_to(ROWS, "b")
    assert other.marked == {"a", "b"}


def test_clearing_ends_the_range_first_and_then_the_marks():
    marks = Marks()
    marks.toggle("a")
    marks.mark_range(ROWS, "b")
    assert marks.clear()
    assert (marks.anchor, len(marks)) == ("", 1)
    assert marks.clear()
    assert not marks.marked
    assert not marks.clear()
    marks.toggle("a")
    marks.mark_range(ROWS, "b")
    marks.reset()
    assert (marks.anchor, len(marks)) == ("", 0), "both at once"


def test_marks_of_missing_rows_are_forgotten():
    marks = Marks()
    marks.invert(ROWS)
    marks.keep(["a", "x"])
    assert marks.marked == {"a"}


def test_a_range_that_was_begun_says_how_it_ends():
    marks = Marks()
    marks.mark(["a", "b"])
    marks.mark_range(ROWS, "b")
    assert "and press v" in text_of(marked_line(marks, "nodes", 0, ASCII))


def test_every_view_with_marks_has_a_name_for_its_rows():
    assert set(NOUNS) == {*DEFAULT_KEY_TABLE.by_id["mark"].views, "newest"}, "Home has a second list"


def test_views_have_a_history_as_in_a_browser():
    visits = ViewHistory("cluster")
    assert (visits.move(-1), visits.move(1), visits.last) == ("", "", "")
    for view in ("keys", "keys", "logs"):
        visits.go(view)
    assert [visits.move(-1), visits.move(-1), visits.move(-1)] == ["keys", "cluster", ""]
    assert visits.move(1) == "keys"
    visits.go("nodes")
    assert visits.move(1) == "", "what came after is forgotten"
    for expected in ("keys", "nodes", "keys"):
        visits.go(visits.last)
        assert visits.current == expected, "the last two can be switched"
    for number in range(3 * VISITS_MAX):
        visits.go(f"view {number}")
    assert sum(1 for _ in iter(lambda: visits.move(-1), "")) == VISITS_MAX - 1


def test_a_copied_command_quotes_the_key():
    key = "it's \x1b[31m; rm -rf $HOME"
    items = {item.label: item for item in clipboard.items_of(entry_of(key, 7, 1, 0.0, 3))}
    assert items["Name"].id == key
    assert shlex.split(items["Command"].id) == ["dfs-core", "get", key]
    assert "Hash" not in items, "it is not known yet"


def test_missing_values_are_not_offered_for_copying():
    items = clipboard.items_of(LogLine("1", 0.0, Level.INFO, "", "hello"))
    assert [item.label for item in items] == ["Text", "Line"]
