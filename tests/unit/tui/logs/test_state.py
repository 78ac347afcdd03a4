"""The event log: its size limit, line ids, filters, wrapping and export."""

import time

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rich.cells import cell_len

from dfs_tui.cluster.events import Noted
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.logs.render import TIMES, LogOptions, LogRows, fold, line_of, time_text
from dfs_tui.logs.state import LINES_MAX, EventLog
from dfs_tui.widgets.cells import ASCII, text_of
from tests.unit.tui.worlds import WALL_S


def log_of(*notes: Noted) -> EventLog:
    log = EventLog()
    log.add(notes, WALL_S)
    return log


NOTES = (
    Noted(Level.INFO, "connected to n2", "n1"),
    Noted(Level.WARNING, "lost n3: reset", "n1"),
    Noted(Level.ERROR, "a damaged copy", "n2"),
    Noted(Level.INFO, "Stored notes/q3.md"),
)


def shown(log: EventLog) -> list[str]:
    return [log.lines[name].text for name in log.visible]


def test_lines_are_ordered_and_have_the_time_of_their_event():
    log = log_of(*NOTES, Noted(Level.INFO, "timed", wall_s=5.0))
    assert shown(log) == ["timed", *(note.text for note in NOTES)]
    assert [log.lines[name].wall_s for name in log.visible] == [5.0, *[WALL_S] * 4]
    assert log.nodes == ["n1", "n2"]


@pytest.mark.parametrize(
    ("words", "level", "node", "places"),
    [
        ("", Level.WARNING, "", [1, 2]),
        ("", Level.ERROR, "", [2]),
        ("N1 lost", Level.INFO, "", [1]),
        ("!n1", Level.INFO, "", [2, 3]),
        ("copy !n1 !LOST", Level.INFO, "", [2]),
        ("!", Level.INFO, "", [0, 1, 2, 3]),  # the beginning of something
        ("~cnnctd", Level.INFO, "", [0]),  # letters in this order
        ("", Level.INFO, "n1", [0, 1]),
        ("lost", Level.INFO, "n1", [1]),
    ],
)
def test_old_and_new_lines_can_be_limited_to_words_a_level_and_a_node(words, level, node, places):
    log = log_of(*NOTES[:2])
    log.show(words, level)
    log.show_node(node)
    log.add(NOTES[2:], WALL_S)
    assert shown(log) == [NOTES[place].text for place in places]


def test_the_oldest_lines_are_deleted_and_the_others_keep_their_numbers():
    log = EventLog()
    log.add([Noted(Level.INFO, str(number)) for number in range(LINES_MAX)], WALL_S)
    last = log.visible[-1]
    log.add([Noted(Level.INFO, "more")] * 3, WALL_S)
    assert len(log.lines) == len(log.visible) == LINES_MAX
    assert log.lines[last].text == str(LINES_MAX - 1)
    assert log.lines[log.visible[0]].text == "3"


def test_lines_older_than_the_time_window_are_hidden():
    log = log_of(Noted(Level.INFO, "old", wall_s=WALL_S - 100), Noted(Level.INFO, "young", wall_s=WALL_S - 10))
    log.show_since(60.0, WALL_S)
    assert shown(log) == ["young"]
    log.show("", Level.INFO)
    log.hide_expired(WALL_S)
    assert shown(log) == ["young"], "another filter does not bring them back"
    log.hide_expired(WALL_S + 60)
    assert shown(log) == []
    log.show_since(0.0, WALL_S + 60)
    assert shown(log) == ["old", "young"]


def test_marks_and_the_latest_lines_ignore_the_filter_and_the_latest_lines_omit_marks():
    log = log_of(*NOTES)
    log.mark(WALL_S)
    log.show("damaged", Level.ERROR)
    log.show_node("n2")
    assert [log.lines[name].mark for name in log.visible] == [False, True]
    assert [line.text for line in log.latest_news(2)] == ["Stored notes/q3.md", "a damaged copy"]
    assert log.latest_news(0) == []
    log.show_since(60.0, WALL_S + 61)
    assert shown(log) == [], "but it grows old as the lines around it do"


def test_the_shown_lines_are_exported_without_control_characters(monkeypatch):
    monkeypatch.setenv("TZ", "UTC")
    time.tzset()
    log = log_of(NOTES[0], Noted(Level.ERROR, "\x1b[2J gone\nand on", "\x1b]0;n\x07"))
    log.mark(WALL_S)
    log.show("", Level.ERROR)
    said, mark = log.text.splitlines()
    assert said == "2025-10-09 08:53:20.000 ERROR   \\x1b]0;n\\x07 \\x1b[2J gone\\nand on"
    assert mark == "---- mark 08:53:20 ----"


def test_the_line_for_a_time_is_the_first_that_is_not_older():
    log = log_of(*(Noted(Level.INFO, str(ago), wall_s=WALL_S - ago) for ago in (30, 20, 10)))
    assert log.lines[log.line_at(WALL_S - 25)].text == "20"
    assert log.lines[log.line_at(WALL_S)].text == "10"
    assert EventLog().line_at(0.0) == ""


LONG = "one two three four five six seven"


def test_times_use_the_chosen_format():
    said = {times: time_text(WALL_S, times, WALL_S + 125) for times in TIMES}
    assert len(said["clock"]) == 8
    assert said["exact"].endswith(f"{said['clock']}.000")
    assert (said["ago"], said["none"]) == ("2 min", "")
    assert [len(LogOptions(times).columns) for times in TIMES] == [4, 4, 4, 3]


@given(st.text(alphabet="ab \u5bb6\u00e9-", max_size=60), st.integers(2, 20))
def test_wrapped_text_joins_to_the_original(text, width):
    pieces = fold(text, width)
    assert all(cell_len(piece) <= width for piece in pieces)
    assert "".join(pieces).replace(" ", "") == text.replace(" ", "")
    assert len(pieces) == 1 or all(piece for piece in pieces[1:])


def test_text_is_wrapped_between_words_if_possible():
    assert fold(LONG, 14) == ["one two three", "four five six", "seven"]
    assert fold("x" * 25, 10) == ["x" * 10, "x" * 10, "x" * 5]
    assert fold("", 10) == [""]


def test_all_rows_of_a_wrapped_line_refer_to_that_line():
    log, rows = log_of(Noted(Level.INFO, "short", "n1"), Noted(Level.INFO, LONG, "n1")), LogRows()
    rows.lay_out(log.lines, log.visible, 14)
    assert len(rows.ids) == 4
    assert [line_of(row) for row in rows.ids] == [log.visible[0]] + [log.visible[1]] * 3
    look = LogOptions(wrapped=True)
    line = log.lines[log.visible[1]]
    drawn = [rows.cells(line, row, look, WALL_S, ASCII) for row in rows.ids[1:]]
    assert [text_of(row["text"]) for row in drawn] == ["one two three", "four five six", "seven"]
    assert ["node" in row for row in drawn] == [True, False, False]


def test_rows_are_computed_again_for_a_new_width_or_new_lines():
    log, rows = log_of(Noted(Level.INFO, LONG, "n1")), LogRows()
    for width, count in ((14, 3), (40, 1), (14, 3), (0, 1)):
        rows.lay_out(log.lines, log.visible, width)
        assert len(rows.ids) == count
    log.add([Noted(Level.INFO, LONG)], WALL_S)
    rows.lay_out(log.lines, log.visible, 14)
    assert len(rows.ids) == 6


def test_a_cluster_event_reported_by_several_nodes_is_listed_once():
    told = [Noted(Level.INFO, "alert sent: AT RISK", node, WALL_S - 60) for node in ("n1", "n2", "n3")]
    log = log_of(*told[:2])
    log.add([told[2], Noted(Level.INFO, told[0].text, "n1", WALL_S)], WALL_S)
    assert [line.wall_s for line in log.lines.values()] == [WALL_S - 60, WALL_S]


def test_lines_from_before_the_dashboard_was_opened_are_sorted_by_time():
    log = log_of(Noted(Level.INFO, "now"))
    for _ in range(2):  # again after a lost link
        log.add([Noted(Level.INFO, str(ago), node, WALL_S - ago) for node in ("n1", "n2") for ago in (30, 10)], WALL_S)
    assert shown(log) == ["30", "10", "now"]


def test_a_change_of_health_is_listed_once_although_every_node_reports_it():
    reports = [("DEGRADED", 1), ("HEALTHY", 20), ("DEGRADED", 40), ("DEGRADED", 4000)]
    log = EventLog()
    for delay, node in ((0.5, "n2"), (0.0, "n1")):  # each node sends its whole history
        log.add([Noted(Level.INFO, f"the cluster is {state}", node, at + delay) for state, at in reports], WALL_S)
    assert [log.lines[name].wall_s for name in log.visible] == [1, 20, 40, 4000]
    log.show_node("n2")
    assert len(log.visible) == len(reports)
