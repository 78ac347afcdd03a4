"""The listing of one folder, with totals for its subfolders."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs_core.client import KeyEntry
from dfs_tui.cluster.events import KeyRemoved, KeyStored
from dfs_tui.files import folder_listing
from dfs_tui.files.folder_listing import FOLDER_SORTS, PARENT, FolderList, folder_cells, folder_summary
from dfs_tui.files.state import KeyIndex, Order
from dfs_tui.files.target_copies_lookup import TargetCopiesLookup
from dfs_tui.key_names import KEY_OF
from dfs_tui.widgets import filter as filters
from dfs_tui.widgets.cells import ASCII, text_of
from tests.unit.tui.values import entry_of
from tests.unit.tui.worlds import WALL_S, index_of


def entry(key: str, size: int = 10, copies: int = 3, age_s: float = 60.0) -> KeyEntry:
    return entry_of(key, 1, size, WALL_S - age_s, copies)


def summary(row, index, folders):
    return folder_summary(row, index, folders, ASCII, stale=False, working_key=KEY_OF.get)


def made() -> tuple[FolderList, KeyIndex]:
    inner = entry("a/y/1", 100, copies=2, age_s=9), entry("a/y/2", 1)
    return FolderList(), index_of(entry("a/x", 5), *inner, entry("a0", 70), entry("b/1", 80))


def test_folders_come_before_files_and_have_totals_and_an_open_one_has_a_row_that_leads_back():
    folders, index = made()
    assert list(folders.rows(index)) == ["a/", "b/", "a0"]
    found = folders.totals["a/"]
    assert (found.keys, found.size_bytes, found.copies, found.modified_s) == (3, 106, 2, WALL_S - 9)
    assert (folders.all.keys, folders.all.size_bytes) == (5, 256)
    folders.path = "a/"
    assert list(folders.rows(index)) == [PARENT, "a/y/", "a/x"]
    assert folders.all.size_bytes == 106


def test_each_column_sorts_and_reverses():
    folders, index = made()
    expected = {
        "key": ["a/", "b/", "a0"],
        "size": ["a/", "b/", "a0"],
        "keys": ["a/", "a0", "b/"],
        "copies": ["a/", "a0", "b/"],
        "age": ["a/", "a0", "b/"],
    }
    assert expected.keys() == set(FOLDER_SORTS)
    for column, rows in expected.items():
        folders.order = Order(column)
        assert list(folders.rows(index)) == rows, column
        folders.order = Order(column, reverse=True)
        assert list(folders.rows(index)) == (["b/", "a/", "a0"] if column == "key" else rows[::-1]), column


def test_totals_follow_the_cluster_and_an_emptied_folder_is_left():
    folders, index = made()
    folders.path, folders.order = "a/y/", Order("size")
    assert list(folders.rows(index)) == [PARENT, "a/y/1", "a/y/2"]
    index.apply([KeyStored(entry_of("a/y/2", 2, 500, WALL_S, 3))], WALL_S)
    index.refresh(WALL_S)
    assert list(folders.rows(index)) == [PARENT, "a/y/2", "a/y/1"]
    index.apply([KeyRemoved("a/y/1"), KeyRemoved("a/y/2")], WALL_S)
    index.refresh(WALL_S)
    assert list(folders.rows(index)) == [PARENT, "a/x"]
    assert folders.path == "a/"


def test_a_filter_and_the_flat_list_show_the_keys_of_all_folders():
    folders, index = made()
    assert folders.is_shown(index)
    index.set_filter(filters.parse("y"), WALL_S)
    assert not folders.is_shown(index)
    index.set_filter(filters.parse(""), WALL_S)
    folders.flat = True
    assert not folders.is_shown(index)


def test_a_row_shows_the_name_in_the_folder_and_the_detail_says_what_is_in_it():
    folders, index = made()
    folders.path = "a/"
    folders.rows(index)
    row = folder_cells("a/y/", folders, WALL_S, ASCII, stale=False, width=20)
    assert [text_of(row[name]) for name in ("key", "size", "keys", "age")] == ["y/", "101 B", "2", "9 s"]
    assert text_of(folder_cells(PARENT, folders, WALL_S, ASCII, stale=False)["key"]) == "../"
    said = "\n".join(text_of(line) for line in summary("a/y/", index, folders))
    assert "95% of a/" in said
    assert "enter open" in said


def test_copies_are_compared_with_the_target_of_the_nearest_folder():
    folders, index = made()

    def shown(**chosen: int) -> dict[str, str]:
        folders.target_copies = TargetCopiesLookup(
            3, {path.replace("_", "/"): number for path, number in chosen.items()}
        )
        rows = [row for row in folders.rows(index) if row != PARENT]
        return {row: text_of(folder_cells(row, folders, WALL_S, ASCII, stale=False)["copies"]) for row in rows}

    assert shown() == {"a/": "##.", "a0": "###", "b/": "###"}
    assert shown(a_y=2)["a/"] == "###", "what lacks nothing does not count"
    assert shown(a=4, a_y=2)["a/"] == "###."
    assert shown(a=2, a_y_1=3)["a/"] == "##.", "a single file"
    assert shown(a0=1) == {"a/": "##.", "a0": "#", "b/": "###"}
    folders.target_copies = TargetCopiesLookup(3, {"a": 2})
    said = ["".join(map(text_of, summary(row, index, folders))) for row in ("a/", "b/")]
    assert "target  2  set here" in said[0]
    assert "target  3  cluster setting" in said[1]
    folders.path = "a/"
    folders.rows(index)
    assert "target  2  from a/" in "".join(map(text_of, summary("a/y/", index, folders)))


@pytest.mark.parametrize("order", [Order(), Order("key", reverse=True), Order("size"), Order("age", reverse=True)])
def test_a_folder_too_large_for_natural_order_has_the_same_rows(order, monkeypatch):
    keys = [f"top/{number:04}{'/inner' * (number % 400 == 7)}" for number in range(1000)]
    index = index_of(entry("a"), *(entry(key, at * 7 % 1000, age_s=at) for at, key in enumerate(keys)), entry("z"))

    def rows(wanted=""):
        folders = FolderList()
        folders.path, folders.order = "top/", order
        index.set_filter(filters.parse(wanted, "top/"), WALL_S)
        return folders.rows(index)

    expected = rows()
    monkeypatch.setattr(folder_listing, "NATURAL_ROWS_MAX", 10)
    assert list(lazy := rows()) == expected
    assert [lazy.index(row) for row in expected] == list(range(1001))
    assert (lazy[0], lazy[-1], lazy[:3]) == (expected[0], expected[-1], expected[:3])
    assert not any(row in lazy for row in ("a", "top/0007", "top/0007/inner"))
    matching = [row for row in expected if "07" in row]
    assert list(lazy := rows("07")) == matching
    assert [row for row in expected if row in lazy] == matching


names = st.lists(st.sampled_from("ab"), min_size=1, max_size=4).map("/".join)


@given(st.dictionaries(names, st.integers(0, 99)), st.sampled_from(["key", "size"]))
def test_every_key_is_counted_once_on_each_level(sizes, order):
    folders, index = FolderList(), index_of(*(entry(key, size) for key, size in sizes.items()))
    index.set_order(Order(order), WALL_S)
    left = [""]
    seen: list[str] = []
    while left:
        folders.path = left.pop()
        rows = [row for row in folders.rows(index) if row != PARENT]
        below = [size for key, size in sizes.items() if key.startswith(folders.path)]
        assert sum(folders.totals[row].size_bytes for row in rows) == folders.all.size_bytes == sum(below)
        left += [row for row in rows if row.endswith("/")]
        seen += [row for row in rows if not row.endswith("/")]
    assert sorted(seen) == sorted(sizes)
