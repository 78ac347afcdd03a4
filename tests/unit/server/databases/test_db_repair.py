"""A start rebuilds missing databases, and a catalog that differs from those of other nodes is detected."""

import os
import shutil
import tempfile
from contextlib import closing, contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from dfs_core.autolock.disk_key import key_for
from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.schema import PAGE_BYTES
from dfs_core.clock import SystemClock
from dfs_core.db.page_encryption import decrypt_page
from dfs_core.db.wal_check import was_open_at_power_cut
from dfs_core.encoding.commands import FoundCluster, encode_batch, encode_command
from dfs_core.encoding.peer_messages import CatalogDigest, MemberRecord
from dfs_core.errors import FileDamaged, StoreError
from dfs_core.model.consensus.raft_types import (
    COMMAND,
    CONFIGURATION,
    NOOP,
    TERM_JUMP_MAX,
    Configuration,
    HardState,
    LogEntry,
)
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.rollback_detection import StartCounter
from dfs_core.server.databases.db_repair import (
    NEXT_LOG_NAME,
    REPAIRS_MAX,
    REPAIRS_WINDOW_S,
    CatalogMissing,
    DatabaseRepairs,
    RestartRequired,
    open_log_and_catalog,
    restart_cause,
)
from dfs_core.server.maintenance import catalog_check
from dfs_core.server.maintenance.catalog_check import REBUILD_INTERVAL_S, SCAN_INTERVAL_S, CatalogComparison
from dfs_core.store.node_state import NodeState
from tests.support.autolock import also_with_encrypted_databases
from tests.support.clock import ManualClock
from tests.support.context import context
from tests.support.virtual_time import advance
from tests.unit.catalog.drafts import Drafts
from tests.unit.replication.chunk_world import beside

pytestmark = also_with_encrypted_databases

ME, OTHER, THIRD = (NodeId(letter * 32) for letter in (b"m", b"o", b"t"))
VOTERS = Configuration.of([ME.digest, OTHER.digest])


@pytest.fixture
def folder(tmp_path):
    """A node that has applied four entries of its five."""
    founder = MemberRecord(ME.digest, b"", "full", "", 1, "joined", [])
    founding = encode_batch(0, [encode_command(FoundCluster(b"f" * 16, b"c" * 32, founder, 3, 1 << 20))])
    entries = [LogEntry(1, 1, COMMAND, founding), LogEntry(2, 2, NOOP), LogEntry(3, 2, CONFIGURATION, VOTERS.encode())]
    entries += [LogEntry(index, 2, NOOP) for index in (4, 5)]
    log, applier = LogStore(tmp_path / "log.sqlite"), Applier(tmp_path / "catalog.sqlite")
    log.save(HardState(2, ME.digest), entries)
    applier.apply(entries[:4])
    log.close()
    applier.close()
    return tmp_path


@contextmanager
def opened(folder, full_nodes):
    """As at the next start of the node."""
    with closing(NodeState(folder / "state.sqlite")) as state:
        starts = StartCounter(ME, state, folder)
        starts.count()
        log, applier = open_log_and_catalog(folder, full_nodes, starts)
    with closing(log), closing(applier):
        yield log, applier


def remove(folder, name):
    for file in folder.glob(f"{name}.sqlite*"):
        file.unlink()


def test_a_missing_log_begins_after_the_catalog_and_is_not_whole(folder):
    remove(folder, "log")
    for _ in range(2):  # it is remembered over starts
        with opened(folder, [ME, THIRD]) as (log, applier):
            loaded = log.load(applier.applied_index)
        assert (loaded.start.first_index, loaded.start.before_term, loaded.last_index) == (5, 2, 4)
        assert loaded.configurations == ((4, VOTERS),)
        assert loaded.start.voters_before == {ME.digest, OTHER.digest, THIRD.digest}
        term = loaded.hard_state.term
        assert loaded.hard_state == HardState(term, whole_from=term)
        assert term > 2
        assert not log_is_whole(folder)


def log_is_whole(folder, *entries):
    with closing(LogStore(folder / "log.sqlite")) as log:
        log.save(None, entries)
        return log.is_whole()


def test_a_log_is_whole_again_with_an_entry_of_a_later_term(folder):
    assert log_is_whole(folder)
    remove(folder, "log")
    with opened(folder, []) as (log, _):
        term = log.term
    assert not log_is_whole(folder, LogEntry(5, term - 1, NOOP))
    assert log_is_whole(folder, LogEntry(6, term, NOOP))


@pytest.mark.parametrize("interrupted", [False, True])
def test_a_log_that_is_lost_twice_begins_in_an_unused_term(folder, interrupted):
    used = 0
    for _ in range(3):
        remove(folder, "log")
        if interrupted:
            LogStore(folder / "log.sqlite").close()
            with pytest.raises(FileDamaged):
                LogStore(folder / "log.sqlite")
            remove(folder, "log")
        with opened(folder, []) as (log, _):
            assert log.term > used
            used = log.term + 5000
            log.save(HardState(used, None), [])


@pytest.mark.parametrize("voters", [[ME], [ME, OTHER]], ids=["the only voter", "one of two"])
def test_a_sole_voter_salvages_the_entries_after_the_damage(tmp_path, voters):
    """No other node has these entries, and after a power cut the catalog may lack them."""
    entries = [LogEntry(index, 1, NOOP) for index in range(1, 40)]
    kept, killed = tmp_path / "kept", tmp_path / "killed"
    kept.mkdir()
    log, applier = LogStore(kept / "log.sqlite"), Applier(kept / "catalog.sqlite")
    log.found(Configuration.of([voter.digest for voter in voters]))
    for entry in entries:
        log.save(HardState(1, ME.digest), [entry])
    applier.apply(entries[:5])
    shutil.copytree(kept, killed, ignore=shutil.ignore_patterns("*-shm"))
    log.close()
    applier.close()
    size = (killed / "log.sqlite-wal").stat().st_size
    for at in range(100, size - 5 * 4096, size // 9):
        folder = tmp_path / f"damaged at {at}"
        shutil.copytree(killed, folder)
        wal = bytearray((folder / "log.sqlite-wal").read_bytes())
        wal[at] ^= 1
        (folder / "log.sqlite-wal").write_bytes(wal)
        with pytest.raises(FileDamaged) as damage, opened(folder, voters):
            pass
        DatabaseRepairs(folder).prepare(damage.value)
        with opened(folder, voters) as (log, _):
            assert log.read(6, 50, 10**6) == (entries[5:] if voters == [ME] else []), at
            assert not log.is_whole()


def test_an_interrupted_force_quorum_must_be_ended_first(folder):
    (folder / NEXT_LOG_NAME).touch()
    advice = "interrupted on this node → run 'dfs-core recovery force-quorum' again"
    with pytest.raises(StoreError, match=advice), opened(folder, []):
        pass


def test_a_missing_catalog_is_made_from_a_complete_log(folder):
    remove(folder, "catalog")
    with opened(folder, []) as (log, applier):
        assert (applier.applied_index, log.load(0).last_index) == (0, 5)


def test_a_missing_catalog_whose_entries_were_compacted_must_come_from_another_node(folder):
    log = LogStore(folder / "log.sqlite")
    log.cut(3)
    log.close()
    remove(folder, "catalog")
    for index in (3, 1):
        with pytest.raises(CatalogMissing) as wanted, opened(folder, []):
            pass
        assert wanted.value.index == index
        remove(folder, "log")


def test_an_impossibly_high_term_counts_as_damage(folder):
    log = LogStore(folder / "log.sqlite")
    log.save(HardState(3 + TERM_JUMP_MAX, None), [])
    with pytest.raises(FileDamaged, match="impossibly high"):
        log.load(4)
    log.close()


def test_a_damaged_file_is_kept_and_a_failing_disk_ends_the_node(folder):
    now = 0.0
    repairs = DatabaseRepairs(folder, lambda: now)
    damage = FileDamaged(str(folder / "catalog.sqlite"), "a page")
    repairs.prepare(RestartRequired())
    for _ in range(REPAIRS_MAX):
        (folder / "catalog.sqlite").write_bytes(b"damaged")
        repairs.prepare(damage)
    assert not (folder / "catalog.sqlite").exists()
    assert len(list((folder / "quarantine").iterdir())) >= REPAIRS_MAX
    with pytest.raises(StoreError, match="disk is failing"):
        repairs.prepare(damage)
    now = REPAIRS_WINDOW_S
    repairs.prepare(damage)
    with pytest.raises(FileDamaged):
        repairs.prepare(FileDamaged(str(folder / "other.sqlite"), "a page"))


def test_damage_is_found_in_the_errors_of_all_tasks():
    damage = FileDamaged("a", "b")
    assert restart_cause(ExceptionGroup("", [ValueError(), ExceptionGroup("", [damage])])) is damage
    assert restart_cause(ExceptionGroup("", [StoreError()])) is None


A, B, C, D = (NodeId(letter * 32) for letter in (b"a", b"b", b"c", b"d"))


class Bench:
    """This node has digest `own` after entry 7, and rows that fit it unless `damaged`."""

    def __init__(self, folder, state):
        self.reports: dict[NodeId, Any] = {}
        self.checks = 0
        self.clock = ManualClock()
        self.damaged = False
        self.path = folder / "catalog.sqlite"
        applier: Any = SimpleNamespace(digest_at=lambda index: b"own" if index in (7, 8, 9) else None, applied_term=2)
        self.consensus = SimpleNamespace(leader=A, term=2, has_other_history=False)
        self.comparison = CatalogComparison(
            context(
                catalog=SimpleNamespace(check=self.check),
                reports=self.reports,
                peers=self,
                clock=self.clock,
                consensus=self.consensus,
            ),
            self.path,
            applier,
            state,
        )

    def alive(self):
        return list(self.reports)

    def check(self):
        self.checks += 1
        if self.damaged:
            raise FileDamaged(str(self.path), "rows")

    async def told(self, *digests, index=7):
        for node, digest in zip((A, B, C, D), digests, strict=False):
            self.reports[node] = SimpleNamespace(digests=[CatalogDigest(index, digest)])
        await self.comparison.compare()
        return [each.text for each in self.comparison.problems()]


@pytest.fixture
def state(tmp_path):
    with closing(NodeState(tmp_path / "state.sqlite")) as opened:
        yield opened


@pytest.fixture
def bench(tmp_path, state):
    """The process remembers each rebuild by the catalog's path, and an earlier test may have had this `tmp_path`."""
    return Bench(Path(tempfile.mkdtemp(dir=tmp_path)), state)


async def test_pages_that_only_the_digest_shows_to_be_wrong_are_noticed_at_the_start(tmp_path, state):
    """The checksum of a blank page is right, and SQLite notices it only in some places."""
    path = tmp_path / "catalog.sqlite"
    drafts, applier = Drafts(1), Applier(path)
    commands = [drafts.found(), drafts.commit("k" * 900, [drafts.page(1, 9)])]
    batches = [encode_batch(0, [encode_command(command)]) for command in commands]
    applier.apply([LogEntry(index, 1, COMMAND, batch) for index, batch in enumerate(batches, 1)])
    applier.close()
    whole = path.read_bytes()
    pages = {at: whole[at : at + PAGE_BYTES] for at in range(0, len(whole), PAGE_BYTES)}
    if key := key_for(path):
        pages = {at: decrypt_page(key, at // PAGE_BYTES + 1, page) for at, page in pages.items()}
    ends = [at for at, page in pages.items() if page[:4] == bytes(4) != page[4:8]]
    assert ends, "of rows that go on in other pages"
    path.write_bytes(whole[: ends[0]] + bytes(PAGE_BYTES) + whole[ends[0] + PAGE_BYTES :])
    applier, catalog = Applier(path), CatalogReader(path)
    comparison = CatalogComparison(context(catalog=catalog, reports={}, clock=ManualClock()), path, applier, state)
    with pytest.raises(FileDamaged):
        await comparison.run()
    catalog.close()
    applier.close()


@pytest.mark.parametrize("after_power_cut", [False, True])
async def test_a_start_checks_a_large_catalog_only_after_a_power_cut_and_later(
    folder, state, monkeypatch, after_power_cut
):
    monkeypatch.setattr(catalog_check, "SMALL_BYTES", 0)
    monkeypatch.setattr(catalog_check, "AFTER_POWER_CUT_S", 5)
    path, catalog = folder / "catalog.sqlite", Mock()
    consensus, peers = SimpleNamespace(has_other_history=False), SimpleNamespace(alive=list)
    parts = context(catalog=catalog, reports={}, clock=SystemClock(), consensus=consensus, peers=peers, members=None)
    with closing(Applier(path)) as applier:
        async with beside(CatalogComparison(parts, path, applier, state).run(after_power_cut=after_power_cut)):
            await advance(4)
            assert not catalog.check.called
            await advance(10)
    assert catalog.check.call_count == after_power_cut


def test_a_power_cut_is_told_from_a_clean_stop(folder):
    path = folder / "catalog.sqlite"
    assert not was_open_at_power_cut(path)
    (wal := folder / "catalog.sqlite-wal").write_bytes(b"frames")
    os.utime(wal, (0, 0))
    assert was_open_at_power_cut(path)


async def test_a_node_that_agrees_with_the_others_or_most_of_them_reads_no_rows(bench):
    assert await bench.told(b"own", b"own") == []
    assert await bench.told(b"x", b"x", index=6) == [], "of this entry, it has no digest"
    assert await bench.told(b"own", b"x", b"own") == []
    assert bench.checks == 0


async def test_a_node_that_differs_from_most_others_is_wrong_and_if_a_rebuild_does_not_help_its_log_differs(bench):
    with pytest.raises(FileDamaged, match="differs from those of 2 other nodes after log entry 7"):
        await bench.told(b"x", b"x")
    (alarm,) = await bench.told(b"x", b"x", index=8)
    assert "on only some of the nodes" in alarm
    bench.clock.advance(REBUILD_INTERVAL_S)
    with pytest.raises(FileDamaged):
        await bench.told(b"x", b"x")


@pytest.mark.parametrize("doubt", [{"leader": None}, {"term": 3}, {"has_other_history": True}], ids=str)
async def test_an_outnumbered_node_keeps_its_catalog_unless_its_log_is_known_to_match_the_leaders(bench, doubt):
    vars(bench.consensus).update(doubt)
    assert await bench.told(b"x", b"x") == []


async def test_of_two_nodes_that_differ_the_damaged_one_notices_it(bench):
    bench.damaged = True
    with pytest.raises(FileDamaged, match="rows"):
        await bench.told(b"x")


async def test_two_sound_catalogs_that_differ_are_reported_until_they_agree(bench):
    (alarm,) = await bench.told(b"x")
    assert "after log entry 7" in alarm
    assert await bench.told(b"x") == [alarm]
    assert bench.checks == 1
    await bench.told(b"x", index=8)
    assert bench.checks == 1, "reading all rows takes long, and the others store on"
    bench.clock.advance(SCAN_INTERVAL_S)
    await bench.told(b"x", index=8)
    assert bench.checks == 2
    assert await bench.told(b"x", b"own", index=9), "another node that agrees does not end the alarm"
    assert await bench.told(b"own", index=9) == []
