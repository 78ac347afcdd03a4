"""Catalog snapshots contain all rows, install atomically, and need no restart of readers or the applier."""

import shutil
import signal
import sqlite3
import subprocess
import sys
import threading
import time
from contextlib import closing
from random import Random

import apsw
import pytest

from dfs_core.autolock.disk_key import key_for
from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.schema import LOST_BEFORE, open_catalog
from dfs_core.catalog.snapshot import (
    GAP,
    begin_log,
    check_snapshot,
    first_free_index,
    first_free_version,
    install_snapshot,
    move_catalog,
    snapshot_info,
    write_snapshot,
)
from dfs_core.catalog.untrusted_snapshot import check_untrusted
from dfs_core.db import page_checksums
from dfs_core.encoding.commands import BeginGeneration, GrantAccess, RaiseLevel, encode_batch, encode_command
from dfs_core.errors import StoreError
from dfs_core.model.consensus.raft_types import COMMAND, CONFIGURATION, Configuration, LogEntry
from dfs_core.model.copies.layout import FEATURE_LEVEL
from dfs_core.model.ids import PARTITION_COUNT
from tests.support.autolock import also_with_encrypted_databases

from .conftest import rows_of

VOTING = Configuration.of([b"a" * 32, b"b" * 32], [b"c" * 32])


@pytest.fixture
def busy(ledger, drafts):
    """A catalog at the newest level with versions, a tombstone, an upload, an access key, and a refused command."""
    for number in range(40):
        ledger.apply(drafts.commit(f"key {number % 7}", [drafts.page(addresses=3)]), elapsed_ms=10)
    ledger.apply(drafts.secret_epoch())
    ledger.apply(RaiseLevel(drafts.bytes(), FEATURE_LEVEL, ledger.reader.layout().revision))
    assert ledger.apply(GrantAccess(drafts.bytes(), "ID", "name", True, "bucket", 1, 5, sealed=b"s")).reason == ""
    ledger.apply(drafts.remove("key 3"))
    ledger.apply(drafts.refer(drafts.bytes(), drafts.page(addresses=2)))
    ledger.apply(drafts.remove("never stored"))
    ledger.entries.append(LogEntry(len(ledger.entries) + 1, 1, CONFIGURATION, VOTING.encode()))
    ledger.applier.apply(ledger.entries[-1:])
    return ledger


@pytest.fixture
def snapshot(busy, tmp_path):
    write_snapshot(busy.path, tmp_path / "snapshot")
    return tmp_path / "snapshot"


def test_a_snapshot_names_its_log_index_and_has_every_row(busy, tmp_path):
    facts = write_snapshot(busy.path, tmp_path / "snapshot")
    assert (facts.index, facts.term, facts.digest) == (busy.applier.applied_index, 1, busy.applier.digest)
    assert facts.size_bytes == (tmp_path / "snapshot").stat().st_size
    assert rows_of(tmp_path / "snapshot") == rows_of(busy.path)
    assert check_snapshot(tmp_path / "snapshot") == snapshot_info(tmp_path / "snapshot") == facts


def test_a_snapshot_written_during_uploads_is_consistent(busy, drafts, tmp_path):
    stop = threading.Event()

    def store():
        while not stop.is_set():
            busy.apply(drafts.commit("again", [drafts.page()]))

    storing = threading.Thread(target=store)
    storing.start()
    try:
        for number in range(5):
            write_snapshot(busy.path, tmp_path / f"snapshot {number}")
            check_snapshot(tmp_path / f"snapshot {number}")
    finally:
        stop.set()
        storing.join()


def test_an_installed_snapshot_fills_an_empty_catalog_and_applying_continues(busy, drafts, snapshot, tmp_path):
    install_snapshot(snapshot, tmp_path / "other.sqlite")
    assert rows_of(tmp_path / "other.sqlite") == rows_of(busy.path)
    other = Applier(tmp_path / "other.sqlite")
    assert other.configuration() == (busy.applier.applied_index, VOTING)
    busy.apply(drafts.commit("later", [drafts.page()]))
    other.apply(busy.entries[-1:])
    assert other.digest == busy.applier.digest
    other.close()
    check_snapshot(tmp_path / "other.sqlite")


def test_readers_and_the_applier_use_an_installed_snapshot_immediately(busy, drafts, snapshot, tmp_path):
    path = tmp_path / "behind.sqlite"
    behind, reader = Applier(path), CatalogReader(path)
    behind.apply(busy.entries[:5])
    assert len(reader.list()) == 4
    behind.take_touched()
    with closing(open_catalog(path)) as connection:
        connection.execute("BEGIN")
        question = "SELECT count(*) FROM current"
        before = connection.execute(question).fetchone()
        behind.install(snapshot)
        assert connection.execute(question).fetchone() == before, "a running query finishes in the old catalog"
    assert len(behind.take_touched()) == PARTITION_COUNT  # whoever audits by buckets looks at all of them
    assert [version.key for version in reader.list()] == [version.key for version in busy.reader.list()]
    assert (behind.applied_index, behind.digest) == (busy.applier.applied_index, busy.applier.digest)
    assert behind.durable_index == behind.applied_index
    busy.apply(drafts.commit("later", [drafts.page()]))
    behind.apply(busy.entries[2:])  # what it has by now is skipped
    assert reader.current("later") is not None
    behind.close()
    reader.close()


def test_an_older_snapshot_is_refused_and_changes_nothing(busy, snapshot):
    before = rows_of(busy.path)
    with pytest.raises(StoreError, match="has already applied"):
        busy.applier.install(snapshot)
    assert rows_of(busy.path) == before


@pytest.mark.parametrize(
    "change",
    [
        "DELETE FROM current WHERE key = 'key 1'",
        "UPDATE reference SET count = count + 1",
        "UPDATE applied SET digest = zeroblob(32)",
        "DELETE FROM voting",
        "INSERT INTO condemned VALUES (zeroblob(32), 1, 7)",
    ],
)
def test_a_snapshot_with_a_wrong_digest_is_refused(snapshot, tmp_path, change):
    connection = apsw.Connection(str(snapshot))
    connection.execute(change)
    connection.close()
    with pytest.raises(StoreError, match="digest"):
        install_snapshot(snapshot, tmp_path / "other.sqlite")
    assert not (tmp_path / "other.sqlite").exists()


def test_a_snapshot_of_a_release_without_checksums_gets_them(busy, snapshot, tmp_path):
    older = tmp_path / "older.sqlite"
    with closing(sqlite3.connect(snapshot)) as connection:
        connection.execute("VACUUM INTO ?", (str(older),))
    foreign = tmp_path / "foreign.sqlite"
    shutil.copy(older, foreign)
    assert page_checksums.has_checksums(older) and not page_checksums.has_valid_first_page(older)
    install_snapshot(older, tmp_path / "new.sqlite")
    assert rows_of(tmp_path / "new.sqlite") == rows_of(busy.path)
    assert page_checksums.has_valid_first_page(tmp_path / "new.sqlite")
    strange = shutil.copy(foreign, tmp_path / "strange.sqlite")
    check_untrusted(foreign)
    connection = page_checksums.connect(strange, mode="rw", checked=False)
    connection.execute("CREATE VIEW more AS SELECT 1")
    connection.close()
    with pytest.raises(StoreError, match="dfs never creates"):
        check_snapshot(strange)


def test_a_damaged_or_truncated_snapshot_is_refused(snapshot, tmp_path):
    whole = snapshot.read_bytes()
    for name, damaged in (("cut", whole[: len(whole) // 2]), ("zeros", whole[:4096] + bytes(len(whole) - 4096))):
        (tmp_path / name).write_bytes(damaged)
        with pytest.raises(StoreError):
            install_snapshot(tmp_path / name, tmp_path / "other.sqlite")
    (tmp_path / "text").write_text("hello")
    with pytest.raises(StoreError):
        check_snapshot(tmp_path / "text")


INSTALL = """
import sys, time
from pathlib import Path
from dfs_core.autolock.disk_key import using_key
from dfs_core.catalog.apply import Applier
with using_key(Path(sys.argv[2]).parent, bytes.fromhex(sys.argv[3]) or None):
    applier = Applier(sys.argv[2])
    print("ready", flush=True)
    sys.stdin.readline()
    applier.install(Path(sys.argv[1]))
"""


@pytest.mark.slow
@also_with_encrypted_databases
def test_a_crash_while_installing_leaves_the_old_catalog_or_the_new_one(busy, drafts, tmp_path):
    for _ in range(30):
        busy.apply(drafts.commit("large", [drafts.page(addresses=1024)]))
    snapshot = tmp_path / "snapshot"
    facts = write_snapshot(busy.path, snapshot)
    old = tmp_path / "old.sqlite"
    applier = Applier(old)
    applier.apply(busy.entries[:5])
    before = applier.digest
    applier.close()
    found = set()
    for number in (0, 2, 4):
        path = tmp_path / f"crashed {number}.sqlite"
        shutil.copy(old, path)
        key = (key_for(path) or b"").hex()
        process = subprocess.Popen(
            [sys.executable, "-c", INSTALL, str(snapshot), str(path), key],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        process.stdout.readline()
        process.stdin.write(b"\n")
        process.stdin.flush()
        wal = path.with_name(path.name + "-wal")
        while process.poll() is None and (not wal.exists() or wal.stat().st_size < number * facts.size_bytes // 4):
            time.sleep(0.0001)
        process.send_signal(signal.SIGKILL)
        process.communicate()
        Applier(path).close()
        found.add(check_snapshot(path).digest)
    assert before in found <= {before, facts.digest}


def test_make_durable_syncs_applied_entries_during_a_running_query(busy, drafts):
    assert busy.applier.make_durable() == busy.applier.durable_index == busy.applier.applied_index
    with closing(open_catalog(busy.path)) as connection:
        connection.execute("BEGIN")
        connection.execute("SELECT count(*) FROM current").fetchone()
        busy.apply(drafts.commit("later", [drafts.page()]))
        assert busy.applier.durable_index == busy.applier.applied_index - 1
        assert busy.applier.make_durable() == busy.applier.applied_index


ME = b"m" * 32


@pytest.mark.parametrize("seen", [0, 1, GAP - 1, GAP, 3 * GAP + 5])
def test_a_restored_log_continues_far_above_every_known_index(seen):
    assert seen < first_free_index(seen) <= seen + GAP
    assert first_free_index(seen) % GAP == 0


def generation(number: int, seed: str = "") -> BeginGeneration:
    return BeginGeneration(bytes(16), number, Random(f"{number} {seed}").randbytes(16))


def test_no_version_of_a_restored_catalog_has_a_number_that_was_given_out_before(ledger, drafts, tmp_path):
    for _ in range(3):
        ledger.apply(drafts.commit("key"))
    index = ledger.applier.applied_index
    ledger.close()

    def restored(source, begins, *, is_chosen=False):
        """Begin this generation with a copy of the catalog, and store a version there."""
        path = tmp_path / f"{begins.generation_id.hex()}.sqlite"
        shutil.copy(source, path)
        move_catalog(path, begins.number * GAP, ME, begins, is_chosen=is_chosen)
        place, commands = begins.number * GAP + 1, (begins, drafts.commit("key"))
        applier = Applier(path)
        applied = applier.apply([LogEntry(place, 9, COMMAND, encode_batch(0, list(map(encode_command, commands))))])
        assert [each.outcome.reason for each in applied] == ["", ""]
        applier.close()
        return path, applied[1].outcome.version

    first, one = restored(ledger.path, generation(1))
    second, two = restored(first, generation(2))
    twin, other = restored(ledger.path, generation(1, "by somebody who does not know of the first"))
    later, last = restored(ledger.path, generation(4, "after all of these"), is_chosen=True)
    assert 3 < one < two < last < 2**53
    assert abs(one - other) > 1000, "both can go on"
    for path, newest, lost in (
        (first, one, [(4, one - 1, 3)]),
        (second, two, [(4, one - 1, 3), (one + 1, two - 1, one)]),
        (twin, other, [(4, other - 1, 3)]),
        (later, last, [(4, last - 1, 0)]),
    ):
        reader = CatalogReader(path)
        *told, beyond = [(each.first, each.last, each.kept) for each in reader.counts().lost]
        assert told == lost
        assert newest < beyond[0] < beyond[1]
        assert beyond[2] == lost[-1][2]
        assert reader.stored_since(index) == len(lost), "only what exists counts"
        reader.close()


def test_a_restored_catalog_has_the_same_rows_and_one_voter(ledger, drafts):
    ledger.apply(drafts.commit("key", [drafts.page(1, 3)]))
    others = LogEntry(ledger.applier.applied_index + 1, 1, CONFIGURATION, Configuration.of([b"x" * 32]).encode())
    ledger.applier.apply([others])
    ledger.close()
    before = rows_of(ledger.path)
    move_catalog(ledger.path, GAP, ME, generation(1))
    applier = Applier(ledger.path)
    assert check_snapshot(ledger.path).index == applier.applied_index == GAP
    assert applier.configuration() == (GAP, Configuration.of([ME]))
    lost = f"{LOST_BEFORE}{first_free_version(1, generation(1))}"
    assert {row[0] for _, row in {*before} ^ {*rows_of(ledger.path)}} == {"version", lost, 1}
    (result,) = applier.apply([LogEntry(GAP + 1, 5, COMMAND, encode_batch(0, [encode_command(drafts.commit("next"))]))])
    assert result.outcome.reason == ""
    applier.close()


def test_the_log_of_a_restored_catalog_starts_after_it_with_one_voter(tmp_path):
    entries = [LogEntry(GAP + 1, 8, COMMAND, b"one"), LogEntry(GAP + 2, 8, COMMAND, b"two")]
    begin_log(tmp_path / "log.sqlite", index=GAP, term=7, founder=ME, entries=entries)
    log = LogStore(tmp_path / "log.sqlite")
    loaded = log.load(applied=GAP)
    assert (loaded.first_index, loaded.last_index, loaded.start.before_term) == (GAP + 1, GAP + 2, 7)
    assert (loaded.hard_state.term, loaded.hard_state.vote) == (8, ME)
    assert loaded.configurations == ((GAP, Configuration.of([ME])),)
    assert log.read(GAP + 1, GAP + 2, 1 << 20) == entries
    log.close()
