"""The list of keys, its order, and the detail of one key."""

import unicodedata

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs_core.client import KeyDetail, KeyEntry
from dfs_tui.app.view_model import ViewModel
from dfs_tui.cluster.events import KeyEvent, KeyRemoved, KeysListed, KeysRestarted, KeyStored
from dfs_tui.files import state
from dfs_tui.files.detail import chunk_map, key_detail, key_preview
from dfs_tui.files.key_row import KeyRow
from dfs_tui.files.preview import FilePreview
from dfs_tui.files.render import key_cells
from dfs_tui.files.state import COLUMNS, KeyIndex, KeyLocations, Order
from dfs_tui.widgets import filter as filters
from dfs_tui.widgets.cells import ASCII, cell, text_of
from dfs_tui.widgets.filter import parse
from tests.unit.tui.values import entry_of, facts_of, matches, replace, version_of
from tests.unit.tui.worlds import N1, N2, N3, WALL_S, healthy, index_of, picture_of


def rank(column: str, entry: KeyEntry) -> tuple[float, str]:
    """The order of a column: large keys, keys with few copies and new keys first, ties by name."""
    return {"key": 0.0, "size": -entry.size, "copies": entry.copies, "age": -entry.mtime_ns}[column], entry.key


def entry(key: str, version: int = 1, size: int = 10, copies: int = 3, age_s: float = 60.0) -> KeyEntry:
    return entry_of(key, version, size, WALL_S - age_s, copies)


def apply(index: KeyIndex, *events: KeyEvent) -> KeyIndex:
    index.apply(events, WALL_S)
    index.refresh(WALL_S)
    return index


def test_a_late_event_neither_replaces_a_newer_version_nor_brings_back_a_removed_key():
    index = index_of(entry("a", 5, size=50), entry("b"))
    apply(index, KeyStored(entry("a", 4, size=40)), KeysListed((entry("a", 3, size=30),), complete=False))
    assert index.entries["a"].size == 50
    apply(index, KeyRemoved("a", 6), KeyStored(entry("a", 5)))
    assert [*index.visible] == ["b"]
    for late in (KeyStored(entry("a", 7)), KeyRemoved("a", 6)):
        assert [*apply(index, late).visible] == ["a", "b"]


def test_a_change_without_a_count_keeps_the_known_copies():
    index = index_of(entry("a", 5, copies=2))
    apply(index, KeyStored(entry("a", 5, copies=-1)), KeysListed((entry("a", 5, copies=-1),), complete=False))
    assert index.entries["a"].copies == 2
    apply(index, KeyStored(entry("a", 6, copies=-1)))
    assert index.entries["a"].copies == -1


def test_reading_the_list_again_removes_missing_keys():
    index = index_of(entry("a"), entry("b"), entry("c"))
    apply(index, KeysRestarted(), KeysListed((entry("a"),), complete=False))
    assert ([*index.visible], index.loading) == (["a", "b", "c"], True), "the listing has not reached b and c"
    apply(index, KeyStored(entry("b", 2)), KeysListed((), complete=True))
    assert ([*index.visible], index.loading) == (["a", "b"], False)


def test_a_new_listing_replaces_all_but_the_changes_that_came_after_its_start():
    index = index_of(*(entry(f"{number:04}", 9) for number in range(1000)))
    apply(index, KeyRemoved("0700", 12), KeysRestarted(), KeyStored(entry("0300", 13)), KeyRemoved("0600", 14))
    apply(index, KeysListed((entry("0001", 9), entry("0600", 9), entry("0700", 2), entry("0800", 3)), complete=True))
    assert {key: one.version for key, one in index.entries.items()} == {"0001": 9, "0300": 13, "0700": 2, "0800": 3}


operation = st.one_of(
    st.builds(
        lambda key, version, size: KeyStored(entry(key, version, size)),
        st.sampled_from("abcdef"),
        st.integers(1, 9),
        st.integers(0, 99),
    ),
    st.builds(KeyRemoved, st.sampled_from("abcdef"), st.integers(0, 9)),
    st.builds(lambda: KeysRestarted()),
    st.builds(
        lambda keys, complete: KeysListed(tuple(entry(key) for key in keys), complete),
        st.lists(st.sampled_from("abcdef"), max_size=4),
        st.booleans(),
    ),
)


@given(
    st.lists(operation, max_size=30),
    st.sampled_from(COLUMNS),
    st.booleans(),
    st.sampled_from(["", "a", "!b", "size>50"]),
)
def test_the_shown_keys_always_match_filter_and_order(events, column, reverse, text):
    index = KeyIndex()
    wanted = filters.parse(text)
    index.set_order(Order(column, reverse), WALL_S)
    index.set_filter(wanted, WALL_S)
    for event in events:
        apply(index, event)
        shown = [key for key, found in index.entries.items() if matches(wanted, found, WALL_S)]
        assert sorted(shown) == sorted(index.visible)
        ranks = [rank(column, index.entries[key]) for key in index.visible]
        assert ranks == sorted(ranks, reverse=reverse)
        assert index.size_bytes == sum(found.size for found in index.entries.values())
        assert sum(index.by_copies.values()) == len(index.entries)


PAGES = st.lists(st.lists(st.text("abc/", min_size=1, max_size=4), max_size=6, unique=True).map(sorted), max_size=6)


@given(PAGES, st.sampled_from(["", "a", "b !c"]), st.lists(st.text("abc/", min_size=1, max_size=4), max_size=4))
def test_adding_a_page_equals_adding_its_keys_one_by_one(pages, text, before):
    whole, single = KeyIndex(), KeyIndex()
    for index in (whole, single):
        index.set_filter(filters.parse(text), WALL_S)
        apply(index, *(KeyStored(entry(key, 2)) for key in before))
    for page in pages:
        entries = tuple(entry(key, size=len(key)) for key in page)
        apply(whole, KeysListed(entries, complete=False))
        apply(single, *(KeyStored(one) for one in entries))
        assert [*whole.visible] == [*single.visible]
        assert (whole.size_bytes, whole.by_copies) == (single.size_bytes, single.by_copies)


def test_a_longer_filter_narrows_the_list_and_a_shorter_one_widens_it():
    index = index_of(*(entry(key) for key in ("alps.raw", "alp.txt", "beach.raw")))
    for text, shown in [
        ("al", ["alp.txt", "alps.raw"]),
        ("alp", ["alp.txt", "alps.raw"]),
        ("alps", ["alps.raw"]),
        ("al", ["alp.txt", "alps.raw"]),
        ("al raw", ["alps.raw"]),
        ("raw", ["alps.raw", "beach.raw"]),
    ]:
        index.set_filter(filters.parse(text), WALL_S)
        assert [*index.visible] == shown
    apply(index, KeyStored(entry("alpen.raw")))
    assert [*index.visible] == ["alpen.raw", "alps.raw", "beach.raw"]


def test_below_returns_all_keys_in_a_folder():
    index = index_of(entry("a/c"), entry("ab"), entry("a/b"), entry("a!"))
    assert index.below("a/") == ["a/b", "a/c"]
    apply(index, KeyStored(entry("a/a/a")), KeyRemoved("a/b"))
    assert index.below("a/") == ["a/a/a", "a/c"]
    assert index.below("") == ["a!", "a/a/a", "a/c", "ab"]


def test_old_data_is_dimmed():
    row = key_cells(KeyRow.of(entry("a")), 3, WALL_S, ASCII, stale=True)
    assert {tone for spans in row.values() for _, tone in spans} == {"dim"}


A, B, C = (entry_of(name, 7, 100, WALL_S, 3) for name in ("a", "b", "c"))
ENTRIES = {entry.key: entry for entry in (A, B, C)}


def test_holders_are_known_only_for_the_reported_version_and_copies():
    known = KeyLocations()
    assert known.of(A) is None
    assert [known.record(A, ["n1", "abcdef012345"]) for _ in range(2)] == [True, False], "what is new"
    assert known.of(A) == {"n1", "abcdef012345"}
    assert known.of(replace(A, version=8)) is known.of(replace(A, copies=2)) is None


def test_keys_are_divided_by_whether_a_node_holds_them():
    known = KeyLocations()
    known.record(A, ["n1", "N2"])
    known.record(B, ["n3", "abcdef012345"])
    assert known.split_by_location("abc", ENTRIES, ["n1"]) == (["a"], ["c"])
    assert known.split_by_location("abc", ENTRIES, ["n1", "n2"]) == (["a"], ["c"])
    assert known.split_by_location("abc", ENTRIES, ["abcdef"]) == (["b"], ["c"])
    assert known.split_by_location("abc", ENTRIES, ["abc"]) == ([], ["c"]), "so few letters are no id"


def test_the_number_of_cached_locations_is_limited(monkeypatch):
    monkeypatch.setattr(state, "LOCATIONS_MAX", 2)
    known = KeyLocations()
    for entry in (A, B, C):
        known.record(entry, ["n1"])
    assert [known.of(entry) is None for entry in (A, B, C)] == [True, False, False]


def test_a_filter_by_node_lists_the_keys_with_unknown_holders():
    index = index_of(A, B, C)
    assert not index.record_location("a", 7, ["n1"]), "nobody filters by it"
    index.set_filter(parse("node:n1"), WALL_S)
    assert ([*index.visible], index.unlocated) == (["a"], ["b", "c"])
    assert index.record_location("b", 7, ["n1"])
    assert not index.record_location("c", 6, ["n1"]), "an older version"
    index.refresh(WALL_S)
    assert ([*index.visible], index.unlocated) == (["a", "b"], ["c"])
    index.set_filter(parse("node:n1 b"), WALL_S)
    assert ([*index.visible], index.unlocated) == (["b"], [])
    index.set_filter(parse(""), WALL_S)
    assert ([*index.visible], index.unlocated) == (["a", "b", "c"], [])


ENTRY = entry_of("a/\x1b[2Jb", 9, 3 << 20, WALL_S - 60, 2, N1)
CURRENT = version_of(9, 3 << 20, WALL_S - 60, N1, digest="ab" * 32)
FACTS = facts_of(
    ENTRY.key,
    CURRENT,
    3,
    ((N1, 3, 3), (N2, 1, 3), (N3, 0, 3)),
    (2, 1, 1),
    (CURRENT, version_of(4, 5, WALL_S - 90, N1), version_of(3, 0, WALL_S - 99, N1, removed=True)),
)


def said(facts: KeyDetail | str | None, entry: KeyEntry = ENTRY) -> str:
    picture: ViewModel = replace(picture_of(healthy()), key_detail=facts)
    return "\n".join(text_of(line) for line in key_detail(KeyRow.of(entry), picture, 48, 30))


@pytest.mark.parametrize(
    ("facts", "words"),
    [
        (None, "asking the nodes"),
        (facts_of("other", CURRENT, 3), "asking the nodes"),
        ("no node answers; start one", "no node answers"),
        (replace(FACTS, stale=True), "too few nodes are reachable"),
    ],
    ids=["no answer yet", "another key's", "a failure", "old"],
)
def test_known_details_are_shown_with_what_the_nodes_say(facts, words):
    text = said(facts)
    for part in ("a/\\x1b[2Jb", "3.00 MiB", words):
        assert part in text


def test_details_show_copies_by_node_the_worst_chunks_and_all_versions():
    text = said(FACTS)
    for part in (
        "1 of 3 complete",
        " 100%",
        " 33%",
        " 0%",
        "b3:abab",
        "removed",
        "211",
    ):  # the last one is the chunk map
        assert part in text


def test_whole_copies_may_be_spread_over_more_nodes_than_copies():
    spread = tuple((name, 3, 3) for name in (N1, N2, N3, "4" * 64))
    assert "3 of 3 complete" in said(facts_of(ENTRY.key, CURRENT, 4, spread, (3, 3, 3, 3)))
    assert "3 of 3 complete" in said(facts_of(ENTRY.key, CURRENT, 4, spread)), "too many for the map"


def test_a_cell_for_several_chunks_shows_the_worst_of_them():
    copies = [3] * 4000
    copies[1999] = 1
    lines = [text_of(line) for line in chunk_map(facts_of("a", CURRENT, 4000, (), tuple(copies)), 3, ASCII, 48)]
    assert "each cell is" in lines[0]
    assert len(lines) <= 5
    assert "".join(lines[1:]).count("1") == 1
    assert chunk_map(facts_of("a", CURRENT, 4000), 3, ASCII, 48) == []


def test_a_file_stored_in_the_catalog_lacks_no_copies():
    text = said(facts_of(ENTRY.key, CURRENT, 0))
    assert "on every full node" in text
    assert "complete" not in text
    assert "PARTS" not in text


def test_the_preview_comes_first_and_all_details_follow_only_if_there_is_room():
    looked = FilePreview("40 lines", [cell(f"line {number}") for number in range(40)])
    picture = replace(picture_of(healthy()), key_detail=FACTS, preview=looked)
    for height, content in ((20, 15), (70, 40)):
        lines = [text_of(line) for line in key_preview(KeyRow.of(ENTRY), picture, 48, height)]
        assert (len(lines), lines[:content]) == (height, [f"line {number}" for number in range(content)])
        assert any("1 of 3 complete" in line for line in lines)
        assert any("HISTORY" in line for line in lines) == (height == 70)


@pytest.mark.parametrize("whole", [True, False])
def test_impossibly_large_numbers_do_no_harm(whole):
    strange = entry("k", size=2**64, copies=2**63)
    index = apply(KeyIndex(), KeysListed((strange,), complete=True) if whole else KeyStored(strange))
    apply(index, KeyRemoved("k", 2))
    assert (len(index.entries), index.size_bytes, index.by_copies) == (0, 0, {})


@pytest.mark.parametrize("typed", ["müller", "~mülr", "MÜLLER size>1"])
def test_a_name_is_found_in_either_spelling_of_its_accents(typed):
    names = [unicodedata.normalize(form, "Müller.pdf") for form in ("NFC", "NFD")]
    index = apply(KeyIndex(), KeysListed((entry("Muller.pdf"), *map(entry, sorted(names))), complete=True))
    for form in ("NFC", "NFD"):
        index.set_filter(parse(unicodedata.normalize(form, typed)), WALL_S)
        assert sorted(index.visible) == sorted(names)


@pytest.mark.parametrize(
    ("facts", "words"),
    [
        (replace(FACTS, stale=True), "may be out of date"),
        (facts_of(ENTRY.key, CURRENT, 3), "no reachable node has any"),
    ],
)
def test_the_preview_warns_of_old_figures_and_of_a_file_without_holders(facts, words):
    preview = None if facts.stale else "cannot be read"
    picture = replace(picture_of(healthy()), key_detail=facts, preview=preview)
    assert words in "\n".join(map(text_of, key_preview(KeyRow.of(ENTRY), picture, 48, 30)))
