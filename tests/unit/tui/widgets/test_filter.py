"""Filter lines and the order of lists."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs_tui.files.key_index import KeyEntryTable
from dfs_tui.widgets.cells import Column, Row, cell
from dfs_tui.widgets.filter import Ordering, example, parse, parse_rows, parse_size, rank
from tests.unit.tui.values import entry_of, matches

NOW = 1_000_000.0
KEYS = [
    entry_of("photos/2024/Beach.raw", 1, 2 << 30, NOW - 3600, copies=3),
    entry_of("photos/2023/dunes.raw", 2, 4 << 20, NOW - 40 * 86400, copies=2),
    entry_of("notes/q3.md", 3, 900, NOW - 60, copies=-1),
    entry_of("size>1g", 4, 1, NOW, copies=3),
]


def found(text: str) -> list[str]:
    return [entry.key.rpartition("/")[2] for entry in KEYS if matches(parse(text), entry, NOW)]


@pytest.mark.parametrize(
    ("text", "keys"),
    [
        ("", ["Beach.raw", "dunes.raw", "q3.md", "size>1g"]),
        ("photos", ["Beach.raw", "dunes.raw"]),
        ("beach", ["Beach.raw"]),
        ("raw 2024", ["Beach.raw"]),
        ("photos !2024", ["dunes.raw"]),
        ("~phbch", ["Beach.raw"]),
        ("*.RAW", ["Beach.raw", "dunes.raw"]),
        ("*.ra", []),
        ("p*", []),
        ("[b-c]*", ["Beach.raw"]),
        ("q?.md", ["q3.md"]),
        ("2023/*", ["dunes.raw"]),
        ("/photos/*.raw size>1g", ["Beach.raw"]),
        ("!*.raw", ["q3.md", "size>1g"]),
        ("size>1g", ["Beach.raw"]),
        ("size<1k", ["q3.md", "size>1g"]),
        ("size>=4mib size<1g", ["dunes.raw"]),
        ("copies<3", ["dunes.raw"]),
        ("copies=3", ["Beach.raw", "size>1g"]),
        ("age<1d raw", ["Beach.raw"]),
        ("age>30d", ["dunes.raw"]),
        ("nothing like it", []),
        ("!", ["Beach.raw", "dunes.raw", "q3.md", "size>1g"]),
        ("size>1parsec", []),
        ("copies<3x", []),
    ],
)
def test_a_filter_selects_these_rows(text, keys):
    assert found(text) == keys


@given(st.lists(st.sampled_from(["raw", "!2024", "~ph", "size>1g", "photos", "BEACH", "age<1d"]), max_size=3))
def test_short_and_long_filters_select_the_same_rows(parts):
    wanted = parse(" ".join(parts))
    entries = KeyEntryTable()
    entries.update({entry.key: entry for entry in KEYS})
    found = {entries.name(at) for at in wanted.select(entries, NOW)}
    assert found == {entry.key for entry in KEYS if matches(wanted, entry, NOW)}


@given(st.text())
def test_any_text_is_a_valid_filter(text):
    for entry in KEYS:
        matches(parse(text), entry, NOW)


@given(st.text(alphabet="abc.*[]()\\", max_size=6))
def test_letters_of_a_fuzzy_word_are_not_a_pattern(text):
    assert matches(parse(f"~{text}"), entry_of(text or "x", 1, 1, NOW), NOW)


def test_a_size_is_parsed_in_common_notations():
    assert [parse_size(text) for text in ("80M", "1.5g", "4096", "2MiB/s", "0")] == [
        80 << 20,
        3 << 29,
        4096,
        2 << 20,
        0,
    ]
    assert [parse_size(text) for text in ("", "fast", "8x", "-1", "1 M")] == [None] * 5


@pytest.mark.parametrize(
    "rising",
    [
        ("7", "12", "3,356"),
        ("900 B", "1.50 KiB", "26.5 MiB", "1.04 GiB", "1.71 TiB"),
        ("0.5 ms", "40.0 ms", "1.2 s", "59 s", "1 min 42 s", "3 h 05 min", "2 d"),
        ("0 B/s", "12.0 KiB/s", "3.1 MiB/s"),
        ("2 %", "71 %"),
        ("n2", "n10", "n11"),
        ("127.0.0.1:3000", "127.0.0.1:3001", "127.0.0.1:10000"),
        ("3", "word", "-"),
        ("\u25cf 4", "\u25cb 5"),
        ("1", "\u2014"),
        ("1", ""),
    ],
)
def test_rows_are_sorted_by_value_and_not_by_text(rising):
    falling = list(reversed(rising))
    assert sorted(falling, key=rank) == list(rising)


def test_rows_without_a_value_come_last_in_both_directions():
    rows: dict[str, Row] = {name: {"size": cell(text)} for name, text in (("a", "2"), ("b", "10"), ("c", "2"))}
    rows |= {"none": {}, "wide": {">size": cell("gone")}}
    names, cells = ["a", "none", "b", "c", "wide"], rows.__getitem__
    assert Ordering("size").sort(names, cells) == ["a", "c", "b", "wide", "none"]
    assert Ordering("size", True).sort(names, cells) == ["wide", "b", "a", "c", "none"]
    assert Ordering().sort(["b", "a"], cells) == ["b", "a"]


def test_clicking_a_heading_sorts_reverses_and_resets():
    first = Ordering().clicked("size", numbers=True)
    assert first == Ordering("size", True), "large ones first"
    second = first.clicked("size", numbers=True)
    assert second == Ordering("size", False)
    assert second.clicked("size", numbers=True) == Ordering()
    assert second.clicked("name", numbers=False) == Ordering("name")
    assert Ordering().reversed_order() == Ordering()
    assert second.reversed_order() == first


@given(st.text(max_size=20), st.text(max_size=20))
def test_any_two_texts_can_be_compared(one, other):
    assert (rank(one) < rank(other)) or (rank(other) <= rank(one))


COLUMNS = (
    Column("node", "NODE", 8),
    Column("state", "STATE", 8),
    Column("chunks", "CHUNKS", 7, align="right"),
    Column("bytes", "BYTES", 9, align="right"),
    Column("rtt", "ROUND TRIP", 9, align="right"),
    Column("up", "UP FOR", 9, align="right"),
)


def row(name, *texts):
    others = {column.name: cell(text) for column, text in zip(COLUMNS[1:], texts, strict=True)}
    return {"node": ((name, "strong"), (" \u2605", "")), **others}


ROWS = {
    "n1": row("n1", "\u25cf up", "3,356", "3.26 GiB", "0.4 ms", "1 h 00 min"),
    "n2": row("n2", "\u25cf up", "12", "300 KiB", "7.0 ms", "4 min 10 s"),
    "n3": {"node": cell("n3"), "state": cell("\u2716 down"), ">chunks": cell("last heard 4 s ago on up-link")},
}


@pytest.mark.parametrize(
    ("text", "rows"),
    [
        ("", ["n1", "n2", "n3"]),
        ("n2", ["n2"]),
        ("UP", ["n1", "n2", "n3"]),
        ("state:up", ["n1", "n2"]),
        ("state=up", ["n1", "n2"]),
        ("state=u", []),
        ("!state:up", ["n3"]),
        ("!down", ["n1", "n2"]),
        ("up !n1 !down", ["n2"]),
        ("~lsthrd", ["n3"]),
        ("node=n1", ["n1"]),
        ("chunks>100", ["n1"]),
        ("chunks<=12", ["n2"]),
        ("!chunks>100", ["n2", "n3"]),
        ("bytes>1g", ["n1"]),
        ("bytes<1m", ["n2"]),
        ("up>5m", ["n1"]),
        ("up<300", ["n2"]),
        ("rtt>5", ["n2"]),
        ("round>0.5ms", ["n2"]),
        ("nosuch>5", []),
        ("chunks>many", []),
    ],
)
def test_a_log_filter_selects_these_lines(text, rows):
    assert parse_rows(text, COLUMNS).select(list(ROWS), ROWS.__getitem__) == rows


@given(st.text(alphabet=st.sampled_from("!~<>=:nu3 chunksrate5gm\u2716(["), max_size=12))
def test_any_text_is_a_valid_log_filter_and_a_blank_one_selects_all(text):
    found = parse_rows(text, COLUMNS)
    for each in ROWS.values():
        assert found or found.passes(each)
        found.passes(each)


def test_a_filter_sees_the_complete_value_of_a_clipped_cell():
    cut: Row = {"node": cell("a\u2026z"), "=node": cell("a long name of it z")}
    assert parse_rows("long", COLUMNS).passes(cut)
    assert parse_rows("node:name", COLUMNS).passes(cut)
    assert not parse_rows("long", COLUMNS).passes({"node": cell("a\u2026z")})


def test_the_filter_field_shows_what_can_be_typed():
    assert "node:word" in example(COLUMNS)
    assert "chunks>10" in example(COLUMNS)
    assert example(()) == "words   !without   ~fzy"
