"""Listings with a delimiter, compared with a scan of all keys."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dfs_core.catalog.listing import prefix_upper_bound

PARTS = ["a", "b", "a b", "a-", "a.", "ä", "\ud7ff", "\ue000", "\U0010ffff", "\U0010ffffa", "z/z", "0"]


def walked(keys, prefix, delimiter):
    """What a walk over all keys finds."""
    found = []
    for key in sorted((key for key in keys if key.startswith(prefix)), key=str.encode):
        before, there, _ = key[len(prefix) :].partition(delimiter) if delimiter else (key[len(prefix) :], "", "")
        name = prefix + before + there
        if found[-1:] != [name]:
            found.append(name)
    return found


def paged(reader, prefix, delimiter, limit, **kinds):
    found, after = [], ""
    while page := reader.list_with_delimiter(prefix, after, limit, delimiter=delimiter, **kinds):
        assert len(page) <= limit
        found += [one if isinstance(one, str) else one.key for one in page]
        after = found[-1]
    return found


@pytest.fixture
def many(ledger, drafts):
    """Keys of up to four parts, a part of which was removed."""
    random = drafts.random
    keys = sorted({"/".join(random.choices(PARTS, k=random.randint(1, 4))) for _ in range(300)})
    ledger.results(*(drafts.commit(key) for key in keys))
    gone = set(random.sample(keys, len(keys) // 3))
    ledger.results(*(drafts.remove(key) for key in gone))
    return ledger.reader, set(keys) - gone, gone


@pytest.mark.slow
def test_a_folder_listing_equals_one_computed_from_all_keys(many):
    reader, there, gone = many

    @settings(max_examples=150, deadline=None)
    @given(
        prefix=st.sampled_from(["", "a", "a/", "a/b/", "\U0010ffff", "\U0010ffff/", "z/", "nothing", "a b/a"]),
        delimiter=st.sampled_from(["/", "", "a", "a/", " ", "\U0010ffff"]),
        limit=st.sampled_from([1, 2, 7, 1000]),
        kind=st.sampled_from(["current", "heads", "removed"]),
    )
    def check(prefix, delimiter, limit, kind):
        keys = gone if kind == "removed" else there
        kinds = {} if kind == "current" else {kind: True}
        assert paged(reader, prefix, delimiter, limit, **kinds) == walked(keys, prefix, delimiter)

    check()


def test_a_folder_listing_continues_after_a_key_inside_a_subfolder(ledger, drafts):
    ledger.results(*(drafts.commit(key) for key in ("a", "f/1", "f/2", "g")))
    names = [one if isinstance(one, str) else one.key for one in ledger.reader.list_with_delimiter("", "f/1", 10)]
    assert names == ["f/", "g"], "there are keys of the folder behind f/1"
    assert [one.key for one in ledger.reader.list_with_delimiter("", "f/", 10)] == ["g"]


def test_a_folder_listing_includes_heads_on_request(ledger, drafts):
    ledger.apply(drafts.commit("key"))
    (plain,), (full,) = (
        ledger.reader.list_with_delimiter("", "", 9),
        ledger.reader.list_with_delimiter("", "", 9, heads=True),
    )
    assert (plain.head, full.head[:11]) == (b"", b"sealed head")


@pytest.mark.parametrize(
    ("prefix", "behind"), [("", None), ("a/", "a0"), ("\ud7ff", "\ue000"), ("a\U0010ffff", "b"), ("\U0010ffff", None)]
)
def test_the_end_of_a_prefix_is_the_next_text_in_byte_order(prefix, behind):
    assert prefix_upper_bound(prefix) == behind
