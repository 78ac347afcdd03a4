"""The totals that a reader keeps in memory equal those of a reader that has just been opened."""

from contextlib import closing
from random import Random

from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.running_sum import RunningSum
from dfs_core.catalog.schema import open_catalog
from dfs_core.encoding.commands import EndVersion
from dfs_core.model.ids import FOLDER_PART

from .conftest import Ledger

KEYS = ["a", "b", "c", FOLDER_PART, f"d/{FOLDER_PART}", f"e/{FOLDER_PART}"]


def some_change(reader, drafts, random):
    key, other = random.sample(KEYS, 2)
    current = reader.current(key)
    kind = random.choices(["store", "remove", "move", "purge", "forget"], [6, 5, 5, 1, 1])[0] if current else "store"
    if kind == "store":
        return drafts.commit(key, [drafts.page()], size=random.randrange(5000, 9000))
    if kind == "move":
        source = {"source_key": key, "source_version": current.number, "content_token": current.content_token}
        return drafts.commit(other, [drafts.page()], size=current.size, moves=True, **source)
    return EndVersion(drafts.bytes(), key, current.number) if kind == "forget" else drafts.remove(key, kind == "purge")


def test_the_totals_follow_stores_removals_renames_and_deletions(raised, drafts):
    random, hidden, repeated = Random(1), set(), set()
    for _ in range(80):
        for _ in range(random.randint(1, 3)):
            raised.apply(some_change(raised.reader, drafts, random))
        counts, sizes = raised.reader.counts(), raised.reader.data_size()
        with closing(CatalogReader(raised.path)) as fresh:
            assert (counts, sizes) == (fresh.counts(), fresh.data_size())
        hidden.add(counts.hidden)
        repeated.add(counts.history_bytes - sizes[0])
    assert len(hidden) > 2 and len(repeated) > 10


def test_a_catalog_with_another_history_is_counted_again(ledger, drafts, tmp_path):
    (tmp_path / "other").mkdir()
    keys = RunningSum("SELECT count(*) FROM current", "SELECT count(*) FROM version WHERE log_index > ?")
    with closing(Ledger(tmp_path / "other")) as other:
        other.apply(drafts.found())
        for catalog, names in ((ledger, "a"), (other, "xyz")):
            catalog.results(*(drafts.commit(name) for name in names))
            with closing(open_catalog(catalog.path)) as connection:
                assert keys.of(connection, deleted=0) == len(names)
