"""The table of all keys behaves like a sorted dictionary, however its keys are spread over pages."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs_core.client import KeyEntry
from dfs_tui.cluster.events import KeyStored
from dfs_tui.files import key_index
from dfs_tui.files.key_index import KeyEntryTable, KeySequence
from dfs_tui.files.key_row import KeyRow
from tests.unit.tui.values import replace
from tests.unit.tui.worlds import index_of

NAMES = st.text("aB/ß0", min_size=1, max_size=3)


@pytest.fixture(autouse=True, scope="module")
def _small_pages() -> object:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(key_index, "PAGE_KEYS", 2)
        yield


def entry(key: str, size: int = 1) -> KeyRow:
    return KeyRow(key, size + 1, size, 1000 * size, size % 4, author=f"n{size % 3}")


def test_a_row_has_the_listed_value_of_each_field_that_it_has():
    fields = msgspec.structs.fields(KeyEntry)
    listed = KeyEntry(**{field.name: field.type(at) for at, field in enumerate(fields, 1) if field.type in (int, str)})
    stored = replace(listed, key="z")
    index = index_of(listed)
    index.apply([KeyStored(stored)], 0.0)
    for whole in (listed, stored):
        row = msgspec.structs.asdict(index.entries[whole.key])
        assert row == {name: getattr(whole, name) for name in row}


@given(st.lists(st.one_of(st.tuples(NAMES, st.integers(-1, 9)), st.lists(NAMES, max_size=7).map(sorted)), max_size=20))
def test_the_table_behaves_like_a_dictionary(steps):
    table, wanted = KeyEntryTable(), dict[str, KeyRow]()
    for step in steps:
        if isinstance(step, list):
            page = [entry(key) for key in step]
            between = [key for key in wanted if step and step[0] <= key <= step[-1]]
            assert table.try_add(page) == (len(step) == len(set(step)) and not between)
            wanted |= {} if between or len(step) > len(set(step)) else {each.key: each for each in page}
        elif step[1] < 0:
            assert (table.pop(step[0], None) is None) == (wanted.pop(step[0], None) is None)
        else:
            table[step[0]] = wanted[step[0]] = entry(*step)
        keys = sorted(wanted)
        assert (len(table), list(table)) == (len(keys), keys)
        assert list(table.values()) == [table[key] for key in keys] == [wanted[key] for key in keys]
        assert [table.name(at) for at in range(len(keys))] == table.names(range(len(keys))) == keys
        assert table.sizes(["", "zz/zz/zz/zz", *keys[::-2]]) == {key: wanted[key].size for key in keys[::-2]}
        for folder in ("", "a/", "B/", "a/a/"):
            below = [key for key in keys if key.startswith(folder)]
            assert table.names(table.below(folder)) == below
            assert list(table.column("size", table.below(folder))) == [wanted[key].size for key in below]
        for words in ([], ["b"], ["ss"], ["a", "/"]):
            found = [key for key in keys if all(word in key.casefold() for word in words)]
            assert [table.name(at) for at in table.search(words, (), range(len(table)))] == found


def test_rows_are_found_in_any_order():
    table = KeyEntryTable()
    table.update({key: entry(key) for key in "edcba"})
    for positions in (range(5), range(5)[::-1], [3, 0, 4]):
        rows = KeySequence(table, positions)
        assert [rows.index(name) for name in rows] == list(range(len(rows)))
        assert list(rows[1:]) == [*rows][1:]
    assert "b" not in rows
    assert "x" not in rows
    with pytest.raises(ValueError, match="not in"):
        rows.index("b")


def test_impossible_names_and_numbers_do_no_harm():
    table = KeyEntryTable()
    table["a"] = entry("a", 1 << 70)
    table["a\0b"] = entry("a\0b")
    assert not table.try_add([entry("b\0c")])
    assert list(table) == ["a"]
    assert table["a"].size > 1 << 60
    index = index_of(entry("a"), entry("b\0c"))
    assert ([*index.visible], index.size_bytes) == (["a"], 1)
