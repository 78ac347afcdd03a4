"""Nodes with autolock work with those of the last release, and open with the keys that this release has kept."""

import asyncio
import os
from pathlib import Path

import pytest

from dfs_core.autolock.slots import KeySlots, id_of, read_slots
from dfs_core.local import LocalCluster, NodeWish
from dfs_core.server.autolock.conversion import turn_on
from dfs_core.store.data_dir import DataDir, marker_of
from tests.process.server.autolock.test_unlocking import cut_power, wait_for_keepers
from tests.support.cli import Cli, draw_base_port

from .old_programs import local_cluster
from .program import LAST_RELEASE, environment_of

pytestmark = pytest.mark.needs("history", "sqlite3mc", "tmpfs")


def memory() -> dict[str, str]:
    return {"DFS_KEY_MEMORY": os.environ["DFS_KEY_MEMORY"], "DFS_MDNS": "off"}


@pytest.mark.parametrize("release", [LAST_RELEASE, "today"])
def test_snapshots_pass_between_nodes_with_and_without_autolock(tmp_path, release):
    """n1 has autolock and sends a snapshot to n2, which has none. Alone, n2 then sends one to n3, which has it."""
    cluster, cli = LocalCluster(tmp_path / "local", environment=memory()), Cli(tmp_path, memory())
    of_n2 = memory() | (environment_of(release) if release == LAST_RELEASE else {})

    def on(name, *arguments, given=b""):
        return cli.ok(*arguments, "--data-dir", cluster.root / name / "data", given=given)

    def join(program, name, inviter, *options):
        line, path = on(inviter, "invite").decode().strip(), cluster.root / name / "data"
        program.ok("join", line, "--data-dir", path, "--listen", "127.0.0.1:0", *options)
        return path

    def has_snapshot(name):
        return "installed a catalog snapshot" in "".join(cluster.log_tail(name, 1000))

    try:
        asyncio.run(LocalCluster(cluster.root, environment=of_n2).up(1, base_port=draw_base_port()))
        on("n1", "put", "-", "--key", "file", given=b"content")
        on("n1", "put", "-", "--key", "purged", given=b"erasing it shortens the log")
        on("n1", "rm", "--purge", "--yes", "purged")
        on("n1", "free", "--yes")
        if release == LAST_RELEASE:  # n2 can join only as long as another node is not upgraded
            line = on("n1", "invite", "--role", "vault").decode().strip()
            Cli(tmp_path, of_n2).ok("join", line, "--data-dir", tmp_path / "vault", "--listen", "127.0.0.1:0")
            asyncio.run(cluster.restart("n1"))
        sheet = on("n1", "recovery", "show")
        on("n1", "autolock", "on", "--yes", given=sheet)
        join(Cli(tmp_path, of_n2), "n2", "n1", "--no-autolock")
        asyncio.run(LocalCluster(cluster.root, environment=of_n2).add())
        assert on("n2", "cat", "file") == b"content"
        assert has_snapshot("n2") and read_slots(Path(cluster.node("n2").data_dir)) is None

        asyncio.run(cluster.remove("n1", force=True))
        path = join(cli, "n3", "n2", "--autolock")
        asyncio.run(cluster.add(wish=NodeWish(name="n3")))
        assert on("n3", "cat", "file") == b"content"
        assert has_snapshot("n3") and b"CREATE TABLE" not in (path / "catalog.sqlite").read_bytes()
    finally:
        asyncio.run(cluster.down())


def test_keepers_unlock_a_node_at_each_stage_of_an_upgrade(tmp_path):
    """Only n2 has autolock, so n1 keeps its key."""
    old = Cli(tmp_path, environment_of(LAST_RELEASE))
    with local_cluster(old, 2) as new:
        last = LocalCluster(new.root, environment=environment_of(LAST_RELEASE))
        on_n2 = ("--data-dir", Path(new.node("n2").data_dir))
        old.ok("put", "-", "--key", "file", given=b"content")
        old.ok("autolock", "on", "--yes", *on_n2, given=old.ok("recovery", "show"))
        for keeper, locked in ((last, new), (new, last), (new, new)):
            wait_for_keepers(on_n2[1], "n1")
            cut_power(new, "n1", "n2")
            asyncio.run(keeper.start("n1"))
            asyncio.run(locked.start("n2"))
            asyncio.run(new.wait_ready())
            assert Cli(tmp_path).ok("cat", "file", *on_n2) == b"content"


def test_a_release_without_the_cluster_lock_refuses_a_locked_directory_and_changes_nothing(tmp_path):
    path, key = tmp_path / "node", os.urandom(32)
    Cli(tmp_path, memory()).ok("init", "--data-dir", path, "--listen", "127.0.0.1:0")
    with DataDir.open(path) as directory:
        turn_on(directory, key, KeySlots(id_of(key), is_cluster_lock=True))
    for are_added in (False, True):
        with DataDir.open(path) as directory:
            directory.record_disks(directory.marker.capacity, are_added=are_added)
        assert marker_of(path).has_cluster_lock and marker_of(path).has_added_disks == are_added
        before = {each: each.read_bytes() for each in path.rglob("*") if each.is_file()}
        done = Cli(tmp_path, memory() | environment_of("0.17.0")).run("node", "--data-dir", path)
        assert done.returncode and b"written by a newer dfs" in done.stderr
        assert {each: each.read_bytes() for each in path.rglob("*") if each.is_file()} == before
