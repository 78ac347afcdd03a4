"""The totals of folders are maintained, and equal what reading all versions gives."""

import random
from contextlib import closing
from functools import partial

import pytest

from dfs_core.catalog import physical_size, size_index, tree_sizes
from dfs_core.catalog.query import totals
from dfs_core.catalog.schema import open_catalog
from dfs_core.encoding.commands import EndVersion
from dfs_core.model.ids import FOLDER_PART
from tests.support.virtual_time import advance
from tests.world import own_world  # noqa: F401

LATER_MS = 2**50  # a query about a point in time reads the versions
KEYS = ["top", "a/1", "a/2", "a/b/1", "a/b/c/1", "a.b/1", "é/1", f"a/empty/{FOLDER_PART}"]


@pytest.fixture
def small_batches(monkeypatch):
    monkeypatch.setattr(size_index, "BATCH_MIN", 2)
    monkeypatch.setattr(size_index, "BATCH_MAX", 4)
    monkeypatch.setattr(size_index, "SAMPLED_BELOW", 256)


def is_counted(ledger):
    with closing(open_catalog(ledger.path)) as connection:
        return size_index.subfolders(connection, "") is not None


def check(ledger):
    reader = ledger.reader
    for prefix in ("", "a/", "a/b/"):
        assert reader.folder_sums(prefix) == reader.folder_sums(prefix, at_ms=LATER_MS)
        assert reader.physical_folder_sizes(prefix) == reader.physical_folder_sizes(prefix, LATER_MS)
    old, after = reader.old_histories("", 2)
    while after:
        more, after = reader.old_histories(after, 2)
        old = [*old, *more]
    assert old == reader.histories("", 1000)[0]


@pytest.mark.slow
def test_the_totals_follow_every_change(small_batches, monkeypatch, raised, drafts):
    monkeypatch.setattr(physical_size, "READ_MAX", 0)  # with every chunk in the sample, the estimate is exact
    rng, pages = random.Random(5), [drafts.page(1, 2) for _ in range(4)]

    def change():
        key, other = rng.sample(KEYS, 2)
        current, content = raised.reader.current(key), rng.choice([[], [rng.choice(pages)]])
        content += [drafts.page(2)] if content and rng.random() < 0.3 else []
        if current is None or rng.random() < 0.4:
            return drafts.commit(key, content, size=rng.randrange(1000))
        moved = drafts.commit(other, content, source_key=key, source_version=current.number, moves=True)
        ended = EndVersion(drafts.bytes(), key, current.number)
        return rng.choice([drafts.remove(key), drafts.remove(key, purge=True), moved, ended])

    for _ in range(120):
        raised.results(*(change() for _ in range(rng.randint(1, 3))))
        assert is_counted(raised)
        check(raised)
        with closing(open_catalog(raised.path)) as connection:
            inline = connection.execute("SELECT total(size) FROM version WHERE page_count = 0").fetchall()[0][0]
            assert size_index.inline_bytes(connection) == inline
    raised.results(*(drafts.remove(key) for key in KEYS))
    assert raised.execute("SELECT key FROM folder_size UNION SELECT key FROM folder_chunk") == []
    raised.results(*(drafts.remove(key, purge=True) for key in KEYS * 2))
    assert raised.execute("SELECT key FROM key_with_history") == []


def test_a_catalog_that_was_changed_without_the_totals_is_counted_again(small_batches, raised, drafts):
    ledger = raised
    for key in KEYS * 2:
        ledger.apply(drafts.commit(key, [drafts.page()], size=size_index.LARGE_BYTES + len(key)))
    ledger.execute("UPDATE size_upto SET digest = x'00'; UPDATE folder_size SET files = 99; DELETE FROM large_size")
    ledger.reopen()
    assert not is_counted(ledger)
    for _ in range(4):
        check(ledger)
        assert [ledger.reader.has_size(size_index.LARGE_BYTES + more) for more in (3, 4)] == [True, False]
        ledger.apply(drafts.tick())
    assert is_counted(ledger)
    check(ledger)


@pytest.mark.slow
def test_the_savings_of_large_folders_are_estimated_and_small_folders_are_read(monkeypatch, raised, drafts):
    ledger = raised
    monkeypatch.setattr(physical_size, "READ_MAX", 500)
    pages, small = [drafts.page(1, 20) for _ in range(400)], drafts.page()
    files = {f"{folder}/{number}": page for folder in ("a", "b/1", "b/2") for number, page in enumerate(pages)}
    ledger.results(*(drafts.commit(key, [page]) for key, page in {**files, "c/1": small, "c/2": small}.items()))
    sizes, exact = ledger.reader.physical_folder_sizes(""), ledger.reader.physical_folder_sizes("", LATER_MS)
    assert sizes["c/"] == exact["c/"]
    assert sizes == pytest.approx(exact, rel=0.01)
    assert sizes[""] != exact[""], "it is an estimate"


@pytest.mark.slow
def test_a_tree_with_more_chunks_than_are_remembered_is_estimated_in_its_large_folders(monkeypatch, raised, drafts):
    pages, small = [drafts.page(1, 20) for _ in range(100)], drafts.page()
    files = {f"{folder}/{number}": page for folder in ("a", "b/1", "b/2") for number, page in enumerate(pages)}
    raised.results(*(drafts.commit(key, [page]) for key, page in {**files, "c/1": small, "c/2": small}.items()))

    def measure():
        return {folder.name: folder.physical_bytes for folder in raised.reader.tree_sizes("", 2, LATER_MS, 10)}

    exact = measure()
    monkeypatch.setattr(tree_sizes, "RECENT_CHUNKS", 100)
    sizes = measure()
    assert sizes["c/"] == exact["c/"]
    assert sizes == pytest.approx(exact, rel=0.01)
    assert sizes[""] != exact[""], "it is an estimate"


def test_a_tree_is_not_read_if_it_has_too_many_folders_or_few_large_ones(small_batches, monkeypatch, raised, drafts):
    monkeypatch.setattr(tree_sizes, "READ_MAX", 0)
    raised.results(*(drafts.commit(f"top/a/b/{number}/file") for number in range(10)))
    measure = partial(raised.reader.tree_sizes, "top/")
    assert measure(2, 0, 100) == []
    assert len(measure(2, LATER_MS, 100)) == 3, "the past cannot be estimated"
    for at_ms in (0, LATER_MS):
        assert [len(measure(3, at_ms, folders_max)) for folders_max in (9, 12, 13)] == [0, 0, 13]


async def test_an_idle_cluster_of_an_older_release_counts_its_catalog(small_batches, monkeypatch, own_world):  # noqa: F811
    monkeypatch.setattr(totals, "INDEXED_ROWS_MIN", 20)
    with monkeypatch.context() as patch:
        await own_world.found_at_level(0, patch)
        await own_world.put(*map(str, range(20)))
    catalog = own_world.node.full.catalog
    assert catalog.lacks_indexes()
    async with own_world.stopped():
        pass
    catalog = own_world.node.full.catalog
    await advance(5)
    assert not catalog.lacks_indexes()
