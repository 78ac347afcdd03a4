"""The table `head` gets its rowid while the catalog is in use, and is complete at every moment."""

from contextlib import closing

import pytest

from dfs_core.catalog import head_migration
from dfs_core.catalog.apply import Applier
from dfs_core.catalog.schema import SELECT_WITH_HEAD, open_catalog
from dfs_core.catalog.snapshot import check_snapshot, write_snapshot
from dfs_core.catalog.untrusted_snapshot import check_untrusted
from dfs_core.encoding.commands import RaiseLevel, Tick
from dfs_core.errors import StoreFull
from dfs_core.model.copies.layout import BASE_LEVEL, LEVEL_HEAD_ROWID
from dfs_core.replication.log import base_level
from dfs_core.replication.workers import feature_level
from dfs_core.server.creation import cluster_init
from dfs_core.server.databases import catalog_migration
from tests.support.autolock import also_with_encrypted_databases
from tests.support.crash_disk import on_disk, power_cuts, recorded_sqlite
from tests.support.lost_cluster import LostCluster
from tests.support.virtual_time import advance_until
from tests.world import own_world  # noqa: F401

from .conftest import rows_of

HEAD_BYTES = 4300


def has_rowid(path):
    with closing(open_catalog(path)) as connection:
        return connection.execute("SELECT type, wr FROM pragma_table_list('head')").fetchall() == [("table", 0)]


def finish(applier):
    while applier.is_migrating:
        applier.migrate_some()


@pytest.fixture
def begun(ledger, drafts, monkeypatch):
    """A catalog with the keys a to f, of which each step moves two."""
    monkeypatch.setattr(head_migration, "STEP_BYTES", 2 * HEAD_BYTES)
    ledger.results(*(drafts.commit(key, head=key.encode() * HEAD_BYTES) for key in "abcdef"))
    ledger.apply(RaiseLevel(drafts.bytes(), LEVEL_HEAD_ROWID, ledger.reader.layout().revision))
    return ledger


def test_heads_are_read_added_and_deleted_in_both_tables(begun, drafts):
    begun.applier.migrate_some()
    begun.results(drafts.commit("g", head=b"g" * HEAD_BYTES), *(drafts.remove(key, purge=True) for key in "af"))
    expected = [key.encode() * HEAD_BYTES for key in "bcdeg"]
    while not has_rowid(begun.path):
        begun.applier.migrate_some()
        assert [begun.reader.current(key).head for key in "bcdeg"] == expected
        assert [version.head for version in begun.reader.list("", "", 9, heads=True)] == expected
        begun.reader.check()


@pytest.mark.parametrize(
    "statement",
    [
        f"{SELECT_WITH_HEAD} WHERE key = 'a'",
        "SELECT * FROM head WHERE number IN (1, 2)",
        "DELETE FROM head WHERE number = 1",
    ],
)
def test_no_lookup_reads_a_whole_table_meanwhile(begun, statement):
    plan = " ".join(detail for *_, detail in begun.execute(f"EXPLAIN QUERY PLAN {statement}"))
    assert "SEARCH old_head" in plan and "SEARCH new_head" in plan, plan


@pytest.mark.parametrize("steps", [1, 4])
def test_a_snapshot_of_any_stage_is_accepted_and_its_receiver_finishes(begun, tmp_path, steps):
    for _ in range(steps):
        begun.applier.migrate_some()
    snapshot = tmp_path / "snapshot"
    write_snapshot(begun.path, snapshot)
    check_snapshot(snapshot)
    check_untrusted(snapshot)
    with closing(Applier(tmp_path / "receiver")) as receiver:
        receiver.install(snapshot)
        finish(receiver)
    assert has_rowid(tmp_path / "receiver")
    assert rows_of(tmp_path / "receiver") == rows_of(begun.path)


@also_with_encrypted_databases
def test_a_full_disk_only_delays_it(opened, begun):
    expected = rows_of(begun.path)
    writer = opened[0]
    writer.execute("PRAGMA max_page_count = 1").fetchall()  # the file cannot grow
    with pytest.raises(StoreFull):
        finish(begun.applier)
    assert rows_of(begun.path) == expected
    writer.execute("PRAGMA max_page_count = 1000000").fetchall()
    finish(begun.applier)
    assert has_rowid(begun.path) and rows_of(begun.path) == expected


@pytest.mark.slow
@also_with_encrypted_databases
def test_it_continues_after_a_kill_or_a_power_cut(begun, tmp_path, tmp_path_factory):
    expected = rows_of(begun.path)
    begun.close()
    start = on_disk(tmp_path)
    steps = []
    with recorded_sqlite(steps), closing(Applier(begun.path)) as applier:
        finish(applier)
    for end in range(1, len(steps), len(steps) // 8):
        for folder in power_cuts(tmp_path, start, steps[:end], tmp_path_factory.mktemp("cut")):
            path = folder / begun.path.name
            with closing(Applier(path)) as applier:
                finish(applier)
            assert has_rowid(path) and rows_of(path) == expected


def heads_by_table(path):
    with closing(open_catalog(path)) as connection:
        tables = connection.execute("SELECT name FROM sqlite_schema WHERE type = 'table' AND name GLOB '*head'")
        return {name: connection.execute(f"SELECT count(*) FROM {name}").fetchone()[0] for (name,) in [*tables]}


@pytest.mark.slow
@pytest.mark.parametrize("stage", ["before", "during", "after"])
async def test_a_vault_restores_a_snapshot_of_any_stage_and_the_new_node_finishes(tmp_path, monkeypatch, stage):
    monkeypatch.setattr(base_level, "BASE_LEVEL", LEVEL_HEAD_ROWID - 1)  # as in a cluster of 0.11.0
    for module in (cluster_init, feature_level):
        monkeypatch.setattr(module, "FEATURE_LEVEL", LEVEL_HEAD_ROWID - 1)
    async with LostCluster(tmp_path) as cluster:
        files = {"file": cluster.data} | {key: key.encode() * 100 for key in "abc"}
        for key in "abc":
            await cluster.full.store(key, files[key])
        path = cluster.full.full.replica.catalog_path
        with monkeypatch.context() as patched:
            if stage == "during":
                patched.setattr(head_migration, "STEP_BYTES", 1)
                patched.setattr(catalog_migration, "STEP_PAUSE_S", 3600.0)
            if stage != "before":
                monkeypatch.setattr(base_level, "BASE_LEVEL", BASE_LEVEL)
                await cluster.full.full.consensus.propose(Tick(bytes(16)))
                await advance_until(
                    lambda: has_rowid(path) if stage == "after" else heads_by_table(path).get("new_head")
                )
            files["later"] = b"stored at this stage"
            await cluster.full.store("later", files["later"])
            await cluster.take_snapshot()
        assert heads_by_table(path) == ({"old_head": 3, "new_head": 2} if stage == "during" else {"head": 5})
        assert has_rowid(path) == (stage == "after")

        monkeypatch.setattr(base_level, "BASE_LEVEL", BASE_LEVEL)
        await cluster.come_back()
        await advance_until(lambda: has_rowid(cluster.full.full.replica.catalog_path))
        assert {key: await cluster.full.retrieve(key) for key in files} == files
