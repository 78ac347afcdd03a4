"""Applying log entries: the rows do not depend on transaction boundaries, and an unreadable entry halts the node."""

import threading

import apsw
import msgspec
import pytest

from dfs_core.catalog import apply as apply_module
from dfs_core.catalog.apply import Applier
from dfs_core.encoding.commands import Tick, encode_batch, encode_command
from dfs_core.errors import CatalogHalted, StoreError, StoreFull
from dfs_core.model.consensus.raft_types import COMMAND, CONFIGURATION, NOOP, Configuration, LogEntry
from dfs_core.model.ids import partition_of, split_addresses
from tests.support.autolock import also_with_encrypted_databases

from .conftest import rows_of


def busy_log(ledger, drafts, count=60):
    """Entries that store, remove, purge, abandon, copy and are refused."""
    random, uploads, keys = drafts.random, [], [f"key {number}" for number in range(6)]
    shared = drafts.addresses(5)
    for _ in range(count):
        page = drafts.page(1, random.sample(shared, 2) + drafts.addresses(1))
        choices = [
            lambda page=page: drafts.commit(random.choice(keys), [page]),
            lambda: drafts.remove(random.choice(keys), purge=random.random() < 0.4),
            lambda: drafts.settle(drafts.bytes()),
            lambda: drafts.set_setting("copies", random.randrange(1, 5)),
            lambda page=page: drafts.refer(uploads.append(drafts.bytes()) or uploads[-1], page),
            lambda: drafts.abandon(random.choice(uploads or [drafts.bytes()])),
            lambda: drafts.commit(
                random.choice(keys), version_id=random.choice(uploads or [b""]) or None, page_count=1
            ),
        ]
        commands = [random.choice(choices)() for _ in range(random.randrange(4))]
        ledger.entry(*commands, elapsed_ms=random.randrange(70_000))
    return ledger.entries


def test_applied_entries_are_skipped(ledger, drafts):
    entries = busy_log(ledger, drafts, 10)
    ledger.applier.apply(entries[:6])
    digest = ledger.applier.digest
    assert ledger.applier.apply(entries[:6]) == []
    assert ledger.applier.digest == digest
    indexes = {applied.index for applied in ledger.applier.apply(entries)}
    assert indexes and min(indexes) > 6
    assert ledger.applier.applied_index == len(entries)


def test_a_catalog_that_is_reopened_between_runs_of_entries_is_as_after_one_run(ledger, drafts, tmp_path):
    entries = busy_log(ledger, drafts)
    ledger.applier.apply(entries)
    path = tmp_path / "split"
    for stop in (7, 8, 30, len(entries)):
        applier = Applier(path)
        applier.apply(entries[applier.applied_index : stop])
        applier.close()
    reopened = Applier(path)
    assert (reopened.applied_index, reopened.applied_term, reopened.digest) == (len(entries), 1, ledger.applier.digest)
    reopened.close()
    assert rows_of(path) == rows_of(ledger.path)
    assert len(rows_of(path)) > 60


def test_no_statement_is_compiled_again_for_each_file(ledger, drafts, opened):
    compiled = []

    def note(*what):
        compiled.append(what)
        return apsw.SQLITE_OK

    ledger.reopen()
    opened[0].set_authorizer(note)  # called whenever SQLite compiles a statement
    for number in range(3):
        ledger.results(drafts.commit(f"a/{number}"), drafts.commit(f"a/{number}"), drafts.remove(f"a/{number}"))
        known, compiled[:] = list(compiled), []
        assert bool(known) == (number == 0), known


def test_a_gap_between_entries_is_a_programming_error(ledger, drafts):
    ledger.entry(drafts.tick())
    with pytest.raises(ValueError, match="does not follow"):
        ledger.applier.apply([ledger.entry(drafts.tick())])
    assert ledger.applier.applied_index == 1


def test_empty_and_configuration_entries_are_applied_too(ledger):
    digest = ledger.applier.digest
    assert ledger.applier.apply([]) == ledger.applier.apply([LogEntry(2, 3, NOOP)]) == []
    assert ledger.applier.digest == digest
    voting = Configuration.of([bytes(32)])
    assert ledger.applier.apply([LogEntry(3, 4, CONFIGURATION, voting.encode())]) == []
    assert ledger.reader.applied() == (3, 4)
    assert ledger.applier.configuration() == (3, voting)


KNOWN = encode_command(Tick(b"i" * 16))


@pytest.mark.parametrize(
    "bad",
    [
        LogEntry(2, 1, COMMAND, b"\xc1"),
        LogEntry(2, 1, COMMAND, b""),
        LogEntry(2, 1, COMMAND, encode_batch(0, [msgspec.msgpack.encode({"type": "dance"})])),
        LogEntry(2, 1, COMMAND, encode_batch(0, [KNOWN, b"\x81\xa2id"])),
        LogEntry(2, 1, COMMAND, encode_batch(0, [msgspec.msgpack.encode({"type": "tick", "id": 5})])),
        LogEntry(2, 1, 77, b""),
    ],
    ids=["not a batch", "empty", "unknown command", "broken command", "wrong type", "unknown kind"],
)
def test_an_entry_that_cannot_be_read_halts_and_is_never_skipped(ledger, bad):
    before = rows_of(ledger.path)
    for _ in range(2):
        with pytest.raises(CatalogHalted, match="log entry 2") as halted:
            ledger.applier.apply([bad])
        assert halted.value.index == 2
    assert rows_of(ledger.path) == before
    assert ledger.applier.applied_index == 1


def test_no_entry_of_a_group_with_an_unreadable_one_is_applied(ledger, drafts):
    before = (rows_of(ledger.path), ledger.applier.digest)
    good, bad = ledger.entry(drafts.commit("key", [drafts.page()])), LogEntry(3, 1, COMMAND, b"")
    with pytest.raises(CatalogHalted):
        ledger.applier.apply([good, bad])
    assert (rows_of(ledger.path), ledger.applier.digest) == before
    ledger.applier.apply([good])
    assert ledger.reader.current("key") is not None
    ledger.reader.check()


def test_an_applied_entry_repeated_with_another_term_halts(ledger):
    with pytest.raises(CatalogHalted, match="term 1, but was received again with term 2"):
        ledger.applier.apply([LogEntry(1, 2, NOOP)])


def test_log_time_grows_by_at_most_a_minute_for_each_entry(ledger, drafts):
    for elapsed_ms in (5, -7, 61_000, 60_000, 10**30 % 2**63):
        ledger.entry(elapsed_ms=elapsed_ms)
    ledger.applier.apply(ledger.entries)
    assert ledger.reader.cluster().log_ms == 5 + 0 + 60_000 + 60_000 + 60_000


def test_all_commands_of_an_entry_have_its_log_time(ledger, drafts):
    first, second = drafts.commit("a"), drafts.commit("b")
    ledger.results(first, second, elapsed_ms=1_000)
    assert [version.log_ms for version in ledger.reader.list()] == [1_000, 1_000]


@also_with_encrypted_databases
def test_on_a_full_disk_nothing_is_applied_and_the_entries_can_be_applied_later(ledger, drafts, opened):
    ledger.reopen()
    connection, before = opened[0], rows_of(ledger.path)
    entry = ledger.entry(*(drafts.commit(f"key {number}", [drafts.page(1, 900)]) for number in range(5)))
    (pages,) = connection.execute("PRAGMA page_count").fetchone()
    connection.execute(f"PRAGMA max_page_count = {pages + 2}")
    with pytest.raises(StoreFull, match="free up space"):
        ledger.applier.apply([entry])
    assert rows_of(ledger.path) == before
    connection.execute("PRAGMA max_page_count = 1000000")
    assert [applied.outcome.reason for applied in ledger.applier.apply([entry])] == [""] * 5
    ledger.reader.check()


class Held(list):
    """Entries that are handed over only when they are let go."""

    def __init__(self, entries):
        super().__init__(entries)
        self.asked, self.let_go = threading.Event(), threading.Event()

    def __getitem__(self, index):
        part = super().__getitem__(index)
        return self if part == self else part  # the applier takes its entries in slices

    def __iter__(self):
        self.asked.set()
        self.let_go.wait()
        return super().__iter__()


def test_closing_waits_for_the_entries_being_applied(tmp_path):
    applier, entries, results = Applier(tmp_path / "catalog"), Held([LogEntry(1, 1, NOOP)]), []
    run = threading.Thread(target=lambda: results.append(applier.apply(entries)))
    run.start()
    entries.asked.wait()
    is_short = applier.is_short([])
    close = threading.Thread(target=applier.close)
    close.start()
    entries.let_go.set()
    run.join()
    close.join()
    assert results == [[]]
    assert applier.applied_index == 1
    assert not is_short, "others would have waited for these entries"
    applier.close()
    with pytest.raises(StoreError):
        applier.apply([LogEntry(2, 1, NOOP)])


def test_partitions_with_changed_references_are_reported_once(ledger, drafts):
    ledger.applier.take_touched()
    upload, page = drafts.bytes(), drafts.page(1, 3)
    ledger.apply(drafts.refer(upload, page))
    touched = {partition_of(address) for address in split_addresses(page.addresses)}
    assert ledger.applier.take_touched() == touched
    assert ledger.applier.take_touched() == set()
    ledger.apply(drafts.abandon(upload))
    assert ledger.applier.take_touched() == touched


@also_with_encrypted_databases
def test_a_long_write_ahead_log_is_copied_back_by_a_thread(ledger, drafts, monkeypatch):
    """The event loop applies only what is short, and copying 64 MiB is not."""
    monkeypatch.setattr(apply_module, "CHECKPOINT_PAGES", 64)
    before = ledger.path.stat().st_size
    while ledger.applier.is_short([]):
        ledger.apply(drafts.commit("a", [drafts.page()]))
    assert ledger.path.stat().st_size == before
    ledger.apply(drafts.remove("a"))
    assert ledger.path.stat().st_size > before
    assert ledger.applier.is_short([])
