"""The catalog keeps the format of 0.11.0 while any node runs that release, and a vault restores both formats."""

import json
import sqlite3
from contextlib import closing

import pytest

from dfs_core.catalog.query import HEAD_ROWID_VERSIONS_MIN
from tests.support.cli import Cli
from tests.support.waiting import eventually_sync

from .archives import node_running
from .program import RELEASES, program

FILES = {f"{number}": b"%d" % number for number in range(HEAD_ROWID_VERSIONS_MIN)}


def has_rowid(data_dir):
    with closing(sqlite3.connect(f"file:{data_dir}/catalog.sqlite?mode=ro", uri=True)) as connection:
        return connection.execute("SELECT type, wr FROM pragma_table_list('head')").fetchall() == [("table", 0)]


@pytest.mark.parametrize("release", ["0.11.0"])
def test_the_catalog_is_migrated_only_after_the_last_node_is_upgraded(tmp_path, release):
    new = Cli(tmp_path)
    old = Cli(tmp_path, {"PYTHONPATH": str(program(RELEASES[release])), "PYTHONSAFEPATH": "1"})
    full, vault, files, sheet = (tmp_path / name for name in ("full", "vault", "files", "sheet.txt"))
    anywhere = ("--listen", "127.0.0.1:0", "--capacity", "1G")
    files.mkdir()
    for name, content in FILES.items():
        (files / name).write_bytes(content)

    def take_snapshot(count):
        new.ok("recovery", "snapshot", "--data-dir", full)
        expected = f"can restore {count:,} files".encode()
        eventually_sync(lambda: expected in new.run("recovery", "drill", sheet, "--data-dir", full).stdout)

    def recovered(cli, target):
        data_dir = target.with_suffix(".node")
        cli.ok("recovery", "restore", sheet, "--from", vault, "--yes", "--data-dir", data_dir, *anywhere)
        with node_running(cli, data_dir):
            cli.ok("retrieve", "-r", "files", "-o", target, "--data-dir", data_dir)
        return {path.name: path.read_bytes() for path in target.iterdir()}

    new.ok("init", "--data-dir", full, *anywhere)
    with node_running(new, full) as first:
        new.ok("recovery", "export", sheet, "--data-dir", full)
        invitation = json.loads(new.ok("invite", "--role", "vault", "--json", "--data-dir", full))["line"]
        old.ok("join", invitation, "--data-dir", vault, *anywhere)
        with node_running(old, vault, first["listen"]):
            eventually_sync(lambda: b"up" in new.ok("peers", "--data-dir", full).split())
            new.ok("store", "-r", files, "--data-dir", full)
            take_snapshot(len(FILES))
    assert recovered(old, tmp_path / "before") == FILES
    with node_running(old, full):
        assert old.ok("cat", "files/7", "--data-dir", full) == b"7"

    with node_running(new, full) as first, node_running(new, vault, first["listen"]):
        eventually_sync(lambda: has_rowid(full))
        new.ok("store", files / "7", "--key", "files/later", "--data-dir", full)
        take_snapshot(len(FILES) + 1)
    assert recovered(new, tmp_path / "after") == FILES | {"later": b"7"}
    assert b"written by a newer dfs" in old.run("node", "--data-dir", full).stderr
