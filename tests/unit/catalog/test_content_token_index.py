"""The index that finds versions by content: its batching, and catalogs from older releases."""

import itertools
import random

import pytest

from dfs_core.catalog import content_token_index


@pytest.fixture
def small_batches(monkeypatch):
    monkeypatch.setattr(content_token_index, "BATCH_MIN", 5)


def rows_of(ledger):
    return ledger.execute("SELECT count(*) FROM content")[0][0]


def test_every_content_is_found_whether_its_version_is_new_old_replaced_or_deleted(small_batches, ledger, drafts):
    rng = random.Random(3)
    tokens = [drafts.bytes(32) for _ in range(8)]
    current, history = {}, {}  # key: (number, token); number: token
    for step in range(150):
        key = rng.choice("abcdef")
        if rng.random() < 0.25 and key in current:
            purge = rng.random() < 0.5
            ledger.apply(drafts.remove(key, purge=purge))
            del current[key]
            if purge:
                history = {number: one for number, one in history.items() if one[0] != key}
        else:
            token = rng.choice(tokens)
            number = ledger.apply(drafts.commit(key, content_token=token)).version
            current[key], history[number] = (number, token), (key, token)
        by_token = ledger.reader.by_contents(tokens)
        for token in tokens:
            now = [number for number, its in current.values() if its == token]
            ever = [number for number, (_, its) in history.items() if its == token]
            found = by_token.get(token)
            assert (found and found.number) == (max(now) if now else max(ever, default=None)), step
    assert 0 < rows_of(ledger) <= len(history), "most versions are in the table, and no deleted one"


def test_versions_are_added_in_batches_that_grow_with_the_catalog(small_batches, ledger, drafts):
    counted = []
    for number in range(200):
        ledger.apply(drafts.commit(f"{number}"))
        counted.append(rows_of(ledger))
    batches = [after - before for before, after in itertools.pairwise(counted) if after != before]
    assert batches == sorted(batches)
    assert (batches[0], batches[-1]) == (6, 200 // 16)


def test_the_catalog_of_an_older_program_gets_the_table_and_finds_everything(small_batches, ledger, drafts):
    token = drafts.bytes(32)
    ledger.results(*(drafts.commit(f"{number}") for number in range(9)), drafts.commit("wanted", content_token=token))
    ledger.execute(
        "DROP INDEX version_by_entry; DROP TABLE content; DROP TABLE content_upto;"
        "CREATE INDEX version_by_content ON version (content_token, number) WHERE removed = 0"
    )
    ledger.reopen()
    assert ledger.reader.by_contents([token])[token].key == "wanted"
    ledger.apply(drafts.commit("one more"))
    assert rows_of(ledger) == 11
    assert ledger.reader.by_contents([token])[token].key == "wanted"
    names = {name for (name,) in ledger.execute("SELECT name FROM sqlite_schema")}
    assert "version_by_entry" in names
    assert "version_by_content" not in names


def test_the_newest_version_as_of_an_entry_is_known(ledger, drafts):
    assert ledger.reader.newest_version() == 0
    indexes = []
    for number in range(6):
        ledger.results(drafts.commit("a"), drafts.commit(f"{number}"))
        indexes.append(ledger.applier.applied_index)
    assert [ledger.reader.newest_version(index) for index in indexes] == [2, 4, 6, 8, 10, 12]
    assert (ledger.reader.newest_version(indexes[0] - 1), ledger.reader.newest_version()) == (0, 12)
