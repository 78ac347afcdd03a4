"""The Raft log on disk: saving, replacing, compacting and reading entries, and its durability."""

import errno
import os
from dataclasses import replace
from random import Random

import pytest

from dfs_core.catalog.log import LogStore
from dfs_core.db import page_checksums
from dfs_core.errors import FileDamaged, StoreError, StoreFull
from dfs_core.model.consensus.raft_types import (
    COMMAND,
    CONFIGURATION,
    NOOP,
    Configuration,
    HardState,
    LogEntry,
    LogStart,
    SnapshotPlace,
)
from tests.support.autolock import also_with_encrypted_databases
from tests.support.crash_disk import recorded_sqlite

pytestmark = also_with_encrypted_databases

ALICE, BOB, CAROL = (bytes([name]) * 32 for name in b"abc")
FOUNDING = Configuration.of([ALICE])


@pytest.fixture
def path(tmp_path):
    return tmp_path / "log.sqlite"


@pytest.fixture
def log(path):
    store = LogStore(path)
    yield store
    store.close()


def entries(first, last, term=1, kind=COMMAND):
    return [LogEntry(index, term, kind, b"entry %d" % index) for index in range(first, last + 1)]


def everything(log, applied=0):
    start = log.load(applied).start
    return log.read(start.first_index, start.last_index, 10**9)


def test_an_empty_log_starts_at_index_one(log):
    loaded = log.load(0)
    assert loaded.hard_state == HardState(0, None)
    assert (loaded.first_index, loaded.last_index, loaded.start.terms, loaded.start.before_term) == (1, 0, (), 0)
    assert loaded.configurations == ((0, Configuration()),)
    assert log.read(1, 10, 1000) == []


def test_saved_entries_are_there_after_reopening(path):
    first = LogStore(path)
    first.save(HardState(3, ALICE), entries(1, 4))
    first.close()
    second = LogStore(path)
    assert everything(second) == entries(1, 4)
    assert second.load(2).hard_state == HardState(3, ALICE)
    assert second.load(2).start.applied == 2
    second.save(None, entries(5, 6))
    second.save(HardState(4, None), [])
    assert (second.load(0).hard_state, second.load(0).last_index) == (HardState(4, None), 6)
    second.close()


@pytest.mark.parametrize(
    "wrong", [entries(7, 8), [*entries(6, 6), *entries(8, 8)], [*entries(6, 7), *entries(6, 6)], entries(0, 1)]
)
def test_entries_that_would_leave_a_gap_are_refused(log, wrong):
    log.save(None, entries(1, 5))
    with pytest.raises(ValueError, match=r"cannot write entry|not contiguous"):
        log.save(HardState(9, None), wrong)
    assert everything(log) == entries(1, 5)
    assert log.load(0).hard_state == HardState(0, None)


def test_the_known_terms_match_the_entries_after_any_saves(log):
    random, model = Random(7), []
    for term in range(1, 60):
        first = random.randint(max(1, len(model) - 5), len(model) + 1)
        fresh = entries(first, first + random.randint(0, 4), term=term // random.choice([1, 2]) + 1)
        model = [*model[: first - 1], *fresh]
        log.save(None, fresh)
        start = log.load(0).start
        runs = [
            (entry.index, entry.term)
            for before, entry in zip([None, *model], model, strict=False)
            if not before or before.term != entry.term
        ]
        assert everything(log) == model
        assert (start.terms, start.last_index) == (tuple(runs), len(model))


def test_a_read_is_limited_in_bytes_but_returns_at_least_one_entry(log):
    log.save(None, [LogEntry(index, 1, COMMAND, bytes(1_000)) for index in range(1, 11)])
    size = LogEntry(1, 1, COMMAND, bytes(1_000)).size_bytes
    assert [entry.index for entry in log.read(3, 9, 2 * size)] == [3, 4]
    assert [entry.index for entry in log.read(3, 9, 2 * size - 1)] == [3]
    assert [entry.index for entry in log.read(3, 9, 0)] == [3]
    assert [entry.index for entry in log.read(9, 12, 10**9)] == [9, 10]
    assert log.read(11, 12, 10**9) == []


def test_a_compacted_log_knows_its_first_index_and_its_configuration(path):
    log = LogStore(path)
    voting = Configuration.of([ALICE, BOB])
    log.save(HardState(2, BOB), entries(1, 3))
    log.save(None, [LogEntry(4, 2, CONFIGURATION, voting.encode()), *entries(5, 9, term=2)])
    log.save(None, entries(10, 12, term=5))
    log.cut(6)
    log.cut(2)  # was cut off already
    for _ in range(2):
        loaded = log.load(8)
        assert loaded.start == LogStart(7, 2, 12, ((7, 2), (10, 5)), 8)
        assert loaded.configurations == ((6, voting),)
        assert everything(log, 8) == [*entries(7, 9, term=2), *entries(10, 12, term=5)]
        assert log.size_bytes == sum(entry.size_bytes for entry in everything(log, 8))
        log.close()
        log = LogStore(path)
    log.save(None, entries(11, 11, term=6))
    assert log.size_bytes == sum(entry.size_bytes for entry in everything(log, 8))
    assert log.read(6, 9, 10**9) == [], "the first one was deleted"
    for applied in (5, 12):  # the catalog is behind what was deleted, or ahead of the log
        with pytest.raises(StoreError, match="were lost or replaced"):
            log.load(applied)
    log.close()


def test_a_log_continues_after_all_its_entries_were_deleted(log):
    log.save(None, entries(1, 3, term=4))
    log.cut(3)
    assert log.load(3).start == LogStart(4, 4, 3, (), 3)
    log.save(None, entries(4, 5, term=4))
    assert log.load(3).start == LogStart(4, 4, 5, ((4, 4),), 3)
    with pytest.raises(ValueError, match="ends at 5"):
        log.cut(6)


def test_the_bytes_to_keep_are_counted_from_the_end(log):
    log.save(None, entries(1, 9))
    size = entries(9, 9)[0].size_bytes
    assert [log.tail_start(bytes_kept) for bytes_kept in (0, size, 3 * size, 10**9)] == [10, 9, 7, 1]


PLACE = SnapshotPlace(7, 3, Configuration.of([ALICE], [BOB]), 6)


@pytest.mark.parametrize(
    ("held", "keeps_tail", "kept"),
    [
        (entries(1, 4), True, []),
        (entries(1, 9, term=3), True, entries(8, 9, term=3)),
        (entries(1, 9, term=3), False, []),
        (entries(1, 9, term=2), True, []),  # another entry there: what follows it is not what follows the snapshot
        ([], True, []),
    ],
)
def test_a_log_starts_after_an_installed_snapshot(log, held, keeps_tail, kept):
    log.save(HardState(3, BOB), held)
    for _ in range(2):  # once more after a crash
        log.install(replace(PLACE, keeps_tail=keeps_tail))
        loaded = log.load(7)
        assert (loaded.start.first_index, loaded.start.before_term) == (8, 3)
        assert loaded.configurations == ((7, PLACE.configuration),)
        assert loaded.hard_state == HardState(3, BOB)
        assert log.read(8, 20, 10**9) == kept
        assert log.size_bytes == sum(entry.size_bytes for entry in kept)
    log.save(None, entries(8, 8, term=9))
    assert log.load(7).start.terms == ((8, 9),)


def test_a_missing_row_is_detected(log, path):
    log.save(None, entries(1, 5))
    page_checksums.connect(path, mode="rw").execute('DELETE FROM entry WHERE "index" = 3')
    with pytest.raises(FileDamaged, match="entry 3 is missing"):
        log.read(1, 5, 10**9)


def test_the_founder_is_the_voter_before_the_first_entry(path):
    log = LogStore(path)
    log.found(FOUNDING)
    log.found(FOUNDING)
    log.close()
    log = LogStore(path)
    with pytest.raises(StoreError, match="already"):
        log.found(Configuration.of([BOB]))
    assert log.load(0).configurations == ((0, FOUNDING),)
    log.save(None, entries(1, 1))
    log.found(FOUNDING)
    log.close()


def test_a_cluster_is_not_created_on_a_log_with_entries(log):
    log.save(None, entries(1, 1))
    with pytest.raises(StoreError, match="already"):
        log.found(FOUNDING)


def test_configurations_are_read_from_the_last_applied_one_on(log):
    log.found(FOUNDING)
    two, three = Configuration.of([ALICE, BOB]), Configuration.of([ALICE, BOB, CAROL])
    log.save(None, [*entries(1, 2), LogEntry(3, 1, CONFIGURATION, two.encode()), *entries(4, 5)])
    log.save(None, [LogEntry(6, 1, CONFIGURATION, three.encode()), LogEntry(7, 1, NOOP)])
    assert log.load(2).configurations == ((0, FOUNDING), (3, two), (6, three))
    assert log.load(3).configurations == ((3, two), (6, three))
    assert log.load(7).configurations == ((6, three),)
    log.save(None, entries(6, 6, term=2))
    assert log.load(4).configurations == ((3, two),), "a configuration that was replaced is gone"


def test_on_a_full_disk_nothing_is_saved_and_the_log_continues_later(opened, log):
    log.save(HardState(1, None), entries(1, 3))
    (pages,) = opened[0].execute("PRAGMA page_count").fetchone()
    opened[0].execute(f"PRAGMA max_page_count = {pages + 1}")
    large = [LogEntry(index, 2, COMMAND, bytes(100_000)) for index in (2, 3, 4)]
    with pytest.raises(StoreFull):
        log.save(HardState(2, ALICE), large)
    assert everything(log) == entries(1, 3)
    assert log.load(0).hard_state == HardState(1, None)
    opened[0].execute("PRAGMA max_page_count = 100000")
    log.save(HardState(2, ALICE), large)
    assert everything(log) == [*entries(1, 1), *large]


def test_every_save_is_synced(path):
    steps = []
    with recorded_sqlite(steps):
        log = LogStore(path)
        log.save(None, entries(1, 1))
    assert [step[:2] for step in steps[-2:]] == [("write", f"{path}-wal"), ("sync", f"{path}-wal")]
    log.close()


def test_closing_twice_is_harmless(path):
    log = LogStore(path)
    log.close()
    log.close()
    with pytest.raises(StoreError):
        log.read(1, 2, 3)


def test_a_log_opens_although_its_end_marker_has_a_bad_sector(path, monkeypatch):
    log = LogStore(path)
    log.save(HardState(1, None), entries(1, 3))
    log.close()
    read, note = os.pread, path.with_suffix(".end").stat().st_ino

    def bad_sector(file, *place):
        if os.fstat(file).st_ino == note:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return read(file, *place)

    monkeypatch.setattr(os, "pread", bad_sector)
    log = LogStore(path)
    assert log.load(0).last_index == 3
    log.close()
