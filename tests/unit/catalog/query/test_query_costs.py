"""The work of a paged query grows no faster than its results. It is counted in SQLite's steps."""

from contextlib import closing
from functools import partial

import pytest

from dfs_core.catalog import content_token_index, trash
from dfs_core.encoding.commands import RaiseLevel
from dfs_core.model.copies.layout import FEATURE_LEVEL
from tests.support.query_steps import counted_steps
from tests.support.work_meter import STEPS, WorkMeter
from tests.unit.catalog.conftest import Ledger
from tests.unit.catalog.test_moves import Files

SMALL, LARGE = 100, 400
PAGE = 10
STORED_MS = 1_700_000_000_000
TOKEN = bytes(32)


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    monkeypatch.setattr(trash, "SORTED_ROWS_MIN", PAGE)


def fill(ledger, drafts, folder, count):
    """Store files in `folder`, and delete every second one a little later, not in the order of their names."""
    keys = [f"{folder}{number:03}" for number in range(count)]
    ledger.results(*map(drafts.commit, keys))
    deleted = drafts.random.sample(keys[::2], count // 2)
    ledger.results(*(drafts.remove(key, wall_ms=STORED_MS + 2) for key in deleted))
    return deleted


def read_pages(read, position_of, position):
    found = []
    while page := read(position):
        found += page
        position = position_of(page[-1])
    return found


def deleted_files(reader, folder):
    pages = read_pages(lambda before: reader.deleted(folder, before, PAGE), lambda last: last[0].number, 0)
    return [row.key for row, _ in pages]


def by_key(read, key_of=lambda last: last.key):
    return lambda reader, folder: read_pages(lambda after: read(reader, folder, after), key_of, "")


LISTINGS = {
    "deleted files": deleted_files,
    "files": by_key(lambda reader, *where: reader.list(*where, PAGE)),
    "tombstones": by_key(lambda reader, *where: reader.list(*where, PAGE, removed=True)),
    "at a date": by_key(lambda reader, *where: reader.list(*where, PAGE, at_ms=STORED_MS + 1)),
    "level at a date": by_key(lambda reader, *where: reader.list_with_delimiter(*where, PAGE, at_ms=STORED_MS + 1)),
    "purge": by_key(lambda reader, *where: reader.names_with_history(*where, PAGE), str),
    "changes": by_key(
        lambda reader, *where: reader.changes(*where, PAGE, from_ms=STORED_MS + 1), lambda last: last[0].key
    ),
}


@pytest.mark.slow
def test_the_cost_of_a_listing_is_proportional_to_its_folder(raised, drafts):
    steps = {}
    for count in (SMALL, LARGE):
        fill(raised, drafts, f"{count}/", count)
        for name, listing in LISTINGS.items():
            with counted_steps(raised.reader) as counted:
                assert len(listing(raised.reader, f"{count}/")) >= count // 2
            steps[name, count] = counted.steps / count
    assert [name for name in LISTINGS if steps[name, LARGE] > 1.3 * steps[name, SMALL]] == []


def test_the_deleted_files_of_a_folder_are_in_order_and_do_not_cost_more_beside_others(raised, drafts):
    deleted, steps = [], []
    for part in "abc":
        deleted += fill(raised, drafts, f"mine/{part}", 2 * PAGE)
        fill(raised, drafts, f"other/{part}", 3 * PAGE)
    for folder in ("x/", "y/"):
        fill(raised, drafts, folder, LARGE)
        with counted_steps(raised.reader) as counted:
            assert deleted_files(raised.reader, "mine/") == deleted[::-1]
        steps.append(counted.steps)
    assert steps[1] <= steps[0]


@pytest.mark.parametrize("is_indexed", [False, True])
def test_finding_a_content_costs_the_same_for_any_number_of_equal_files(ledger, drafts, monkeypatch, is_indexed):
    monkeypatch.setattr(content_token_index, "BATCH_MIN", 1 if is_indexed else 10 * LARGE)
    steps = []
    for count in (SMALL, LARGE):
        entries = [
            ledger.entry(*(drafts.commit(f"{count}/{entry}-{each}", content_token=TOKEN) for each in range(PAGE)))
            for entry in range(count // PAGE)
        ]
        newest = ledger.applier.apply(entries)[-1].outcome.version
        ledger.reader.by_contents([TOKEN])  # the reader loads the tokens of new versions once
        with counted_steps(ledger.reader) as counted:
            assert ledger.reader.by_contents([TOKEN])[TOKEN].number == newest
        steps.append(counted.steps)
    assert steps[1] < 1.3 * steps[0]


def test_the_cost_of_a_history_is_proportional_to_its_versions(raised, drafts):
    steps = []
    for count in (SMALL, LARGE):
        key = str(count)
        raised.results(*(drafts.commit(key) for _ in range(count)))
        with counted_steps(raised.reader) as counted:
            pages = read_pages(partial(raised.reader.file_history, key, PAGE), lambda last: last.number, 0)
        assert len(pages) == count
        steps.append(counted.steps / count)
    assert steps[1] < 1.3 * steps[0]


def test_one_more_rename_back_and_forth_costs_the_same_after_any_number_of_them(tmp_path, drafts):
    steps = []
    with WorkMeter.installed() as meter, closing(Ledger(tmp_path)) as ledger:
        ledger.apply(drafts.found())
        ledger.apply(RaiseLevel(drafts.bytes(), FEATURE_LEVEL, ledger.reader.layout().revision))
        files = Files(ledger, drafts)
        files.store("a")
        for count in (20, 60):
            for _ in range(count):
                with meter.counting() as work:
                    files.move("a", "b")
                    files.move("b", "a")
            steps.append(sum(amount for item, amount in work.items() if item.unit == STEPS))
    assert steps[1] < 1.1 * steps[0]
