"""Names are sorted as in a file manager."""

from dfs_core.natural_order import sorted_naturally

IN_ORDER = [
    "9",
    "10",
    "a/z",
    "a b",
    "bundle",
    "chapter 02",
    "chapter 2",
    "Chapter 10",
    "Éclair",
    "end",
    "Zebra",
    "日本",
]


def test_numbers_sort_by_value_and_case_and_accents_are_ignored():
    assert sorted_naturally(IN_ORDER[::-1]) == IN_ORDER
    assert sorted_naturally(IN_ORDER, reverse=True) == IN_ORDER[::-1]
    assert sorted_naturally([]) == []
