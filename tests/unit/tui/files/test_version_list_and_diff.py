"""How the comparison of two versions is rendered."""

import pytest

from dfs_tui.files.version_list_and_diff import Comparison, compare, comparison_lines
from dfs_tui.widgets.cells import text_of
from tests.unit.tui.values import version_of

OLD = version_of(3, 10, 1000.0, digest="aa" * 32)
NEW = version_of(7, 14, 2000.0, digest="bb" * 32)


def said(found: Comparison) -> str:
    return "\n".join(text_of(line) for line in comparison_lines(found, "->"))


def test_changes_of_a_text_are_shown_line_by_line():
    found = compare("k", OLD, b"one\ntwo\n", NEW, b"one\n2\x1b[2J\n")
    text = said(found)
    for part in ("-two", "+2\\x1b[2J", "4 B more", "#3  ->  #7"):
        assert part in text


def test_equal_contents_are_reported_as_equal():
    same = version_of(7, 10, 2000.0, digest=OLD.hash)
    assert "The contents are identical" in said(compare("k", OLD, b"x", same, b"x"))


@pytest.mark.parametrize(
    ("before", "after", "why"),
    [(b"\xff\0", b"x", "not text"), (b"a\0b", b"x", "not text"), (None, b"x", "a version is over")],
)
def test_binary_or_long_contents_are_compared_by_size_and_time(before, after, why):
    found = compare("k", OLD, before, NEW, after)
    assert found.text is None
    assert why in said(found)


def test_a_removal_is_compared_as_an_empty_file():
    text = said(compare("k", OLD, b"tea\n", version_of(8, 0, 3000.0, removed=True), b""))
    assert "removed" in text
    assert "-tea" in text


@pytest.mark.parametrize(
    ("after", "text", "why"),
    [
        ("fur\n".encode("utf-16"), ("@@ -1 +1 @@", "-für", "+fur"), ""),
        ("für\n".encode("utf-8-sig"), (), "only the encodings differ"),
        ("für\n".encode("cp1252"), None, "a version is not UTF-8 text: not compared line by line"),
    ],
    ids=["utf-16", "utf-8-sig", "cp1252"],
)
def test_versions_are_compared_as_text_in_their_encodings(after, text, why):
    found = compare("k", OLD, "für\n".encode(), NEW, after)
    assert (found.text, found.why) == (text, why)
