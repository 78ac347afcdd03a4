"""Databases from releases without page checksums get them, and survive downgrades and upgrades."""

import os
import tarfile
from pathlib import Path
from typing import Any

import apsw
import pytest

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.schema import logical_rows, open_catalog, recompute
from dfs_core.catalog.snapshot import install_snapshot
from dfs_core.db import page_checksums
from dfs_core.db.page_checksums import has_checksums
from dfs_core.server.databases.db_upgrade import upgrade_databases
from dfs_core.store.node_state import NodeState
from tests.support.crash_disk import Step, on_disk, power_cuts, recorded_sqlite

from .archives import HERE
from .database_workload import use
from .program import extract, program, run

ENTRIES = 31


def unpacked(level: int, folder: Path) -> Path:
    with tarfile.open(HERE / "databases.tar.xz") as archive:
        extract(archive, folder, [each for each in archive if each.name.startswith(f"level-{level}")])
    return folder / f"level-{level}"


def rows(catalog: Path) -> list[Any]:
    connection = open_catalog(catalog)
    try:
        assert recompute(connection) == connection.execute("SELECT digest FROM applied").fetchone()[0]
        return list(logical_rows(connection))
    finally:
        connection.close()


def read_log(folder: Path) -> Any:
    log = LogStore(folder / "log.sqlite")
    try:
        loaded = log.load(0)
        return loaded.hard_state, log.read(1, loaded.last_index, 10**9)
    finally:
        log.close()


def check_intact(folder: Path, entries: int) -> None:
    """Assert that the log has `entries` entries, and that replaying it reproduces the catalog."""
    _, saved = read_log(folder)
    assert len(saved) == entries
    for name, expected in (("catalog.sqlite", entries), ("again.sqlite", 0)):
        applier = Applier(folder / name)
        assert applier.applied_index == expected
        applier.apply(saved)
        applier.close()
    assert rows(folder / "catalog.sqlite") == rows(folder / "again.sqlite")
    (folder / "again.sqlite").unlink()


@pytest.mark.parametrize("level", [0, 1, 2])
def test_databases_of_0_2_0_are_intact_and_get_checksums(tmp_path, level):
    folder = unpacked(level, tmp_path)
    upgrade_databases(folder)
    check_intact(folder, ENTRIES)
    assert read_log(folder)[0].term == 7
    state = NodeState(folder / "state.sqlite")
    assert (state.get("members"), state.next_boot()) == (b"who was here", 4)
    state.close()
    assert all(has_checksums(path) for path in folder.glob("*.sqlite"))


def test_a_catalog_without_reserved_bytes_for_checksums_is_installed_with_them(tmp_path):
    older = unpacked(2, tmp_path) / "catalog.sqlite"
    assert not has_checksums(older)
    install_snapshot(older, tmp_path / "new.sqlite")
    assert has_checksums(older) and has_checksums(tmp_path / "new.sqlite")
    assert rows(older) == rows(tmp_path / "new.sqlite")


def disk_full(path: Path) -> None:
    raise apsw.FullError(path)


@pytest.mark.needs("history")
@pytest.mark.xdist_group("second program")  # one fork server for that release
@pytest.mark.parametrize("full_at", [0, 2, 9], ids=["disk full", "disk fills up later", "enough space"])
def test_a_data_directory_survives_downgrades_to_0_2_0_and_upgrades(tmp_path, monkeypatch, full_at):
    """Earlier releases allowed that downgrade, so stored databases may have been written with and without checksums."""
    folder, entries = unpacked(2, tmp_path), ENTRIES
    for step, older in enumerate((False, True, True, False, False, True)):
        if step == full_at:
            monkeypatch.setattr(page_checksums, "rewrite", disk_full)
        if older:
            run("tests.released.database_workload", program("0.2.0"), str(folder))
        else:
            upgrade_databases(folder)
            use(folder)
        entries += 11
    for _ in range(2):
        upgrade_databases(folder)
        check_intact(folder, entries)
        monkeypatch.undo()
    assert all(has_checksums(path) and path not in page_checksums.unchecked for path in folder.glob("[cl]*.sqlite"))


@pytest.mark.slow
def test_a_power_cut_while_a_file_gets_checksums_loses_nothing(tmp_path, monkeypatch):
    folder, steps, replace = unpacked(2, tmp_path), list[Step](), os.replace
    for path in folder.glob("[!l]*"):
        path.unlink()
    start = on_disk(folder)

    def recorded(source: Path, target: Path) -> None:
        replace(source, target)
        steps.append(Step("rename", str(target), str(source)))

    with recorded_sqlite(steps):
        monkeypatch.setattr(os, "replace", recorded)
        expected = read_log(folder)
        monkeypatch.undo()
    assert len(expected[1]) == ENTRIES and has_checksums(folder / "log.sqlite")
    copy = str(folder / "log.sqlite.new")
    steps.insert(next(at for at, step in enumerate(steps) if step.path == copy), Step("create", copy))
    ends = [at for at, step in enumerate(steps, 1) if step.kind != "write" or at % 40 == 0]
    for end in ends:
        after = tmp_path / str(end)
        after.mkdir()
        for cut in power_cuts(folder, start, steps[:end], after):
            assert read_log(cut) == expected, steps[end - 1][:3]
    assert len(ends) > 10
