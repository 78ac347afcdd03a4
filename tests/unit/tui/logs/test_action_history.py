"""The activity list: the user's actions as commands, with their results."""

import pytest

from dfs_tui.cluster.events import ActivityBegun, ActivityEnded
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.logs.action_history import (
    ENTRIES_MAX,
    Activity,
    ActivityEntry,
    CannotRepeat,
    activity_cells,
    activity_lines,
    record_lines,
    repeating_command,
)
from dfs_tui.logs.state import LogLine
from dfs_tui.widgets.cells import ASCII, text_of
from tests.unit.tui.worlds import WALL_S


def test_an_action_is_running_until_its_outcome_is_known():
    book = Activity()
    assert book.add([ActivityBegun("1", "dfs-core rm a"), ActivityBegun("2", "dfs-core rm \x1b[2J")], 10.0)
    assert "running" in text_of(activity_cells(book.entries["1"], ASCII)["outcome"])
    book.add([ActivityEnded("1", "1 key removed"), ActivityEnded("2", "no majority", True)], 12.0)
    assert [(entry.took_s, entry.failed) for entry in book.entries.values()] == [(2.0, False), (2.0, True)]
    done, failed = (activity_cells(entry, ASCII) for entry in book.entries.values())
    assert text_of(done["outcome"]) == "+ 1 key removed"
    assert text_of(failed["outcome"]) == "X no majority"
    assert text_of(failed["line"]) == "dfs-core rm \\x1b[2J"


def test_actions_are_limited_to_the_newest():
    book = Activity()
    book.add([ActivityBegun(str(number), "x") for number in range(ENTRIES_MAX + 5)], 0.0)
    assert len(book.entries) == ENTRIES_MAX
    assert [*book.entries][-1] == str(ENTRIES_MAX + 4)
    assert not book.add([], 0.0)
    book.add([ActivityEnded("0", "done")], 0.0)
    assert "0" not in book.entries, "it is forgotten"


def test_an_action_is_repeated_by_its_command_once_it_is_over():
    assert repeating_command(ActivityEntry("1", 0.0, "dfs-core rm a", ":rm a", "1 key removed")) == ":rm a"
    with pytest.raises(CannotRepeat, match="still running"):
        repeating_command(ActivityEntry("1", 0.0, "dfs-core rm a", ":rm a"))


def test_a_long_action_is_wrapped_without_losing_words():
    text = " ".join(f"word{number}" for number in range(60))
    lines = [text_of(line) for line in record_lines(LogLine("1", 0.0, Level.WARNING, "n1", text), 40)]
    assert " ".join(lines[4:]) == text
    assert max(len(line) for line in lines[4:]) <= 40
    assert "warning" in lines[1]
    assert "n1" in lines[2]
    own = record_lines(LogLine("1", 0.0, Level.INFO, "", "x"), 40)
    assert "this dashboard" in "\n".join(map(text_of, own))


def test_the_details_of_an_action_are_complete():
    line = "dfs-core rm " + "word " * 30
    entry = ActivityEntry("1", WALL_S, line, "", "it was \x1b[2J refused", failed=True, took_s=2.5)
    lines = activity_lines(entry, 40)
    text = "\n".join(text_of(line) for line in lines)
    assert all(len(text_of(line)) <= 40 for line in lines)
    assert "took   2.5 s" in text
    assert text.count("word") == 30
    assert "\x1b" not in text
    assert lines[-1][0][1] == "bad"
    assert "still running" in "".join(text_of(line) for line in activity_lines(ActivityEntry("1", WALL_S, ":up"), 40))
