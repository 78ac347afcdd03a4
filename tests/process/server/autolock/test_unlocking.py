"""Real node processes wait for their key, and get it from each other or from `dfs-core unlock`."""

import asyncio
import os
from pathlib import Path

import pytest

from dfs_core.autolock import disk_key
from dfs_core.autolock.key_memory import MEMORY_VARIABLE
from dfs_core.autolock.slots import KeySlots, PassphraseSlot, id_of, read_slots
from dfs_core.local import LocalCluster
from dfs_core.server.autolock.conversion import turn_on
from dfs_core.store.data_dir import DataDir
from tests.support.cli import Cli, draw_base_port
from tests.support.waiting import eventually_sync

pytestmark = pytest.mark.needs("sqlite3mc")

PASSPHRASE = "a long passphrase"


def turn_on_autolock(cluster: LocalCluster, name: str) -> Path:
    data_dir, key = Path(cluster.node(name).data_dir), os.urandom(32)
    asyncio.run(cluster.stop(name))
    with DataDir.open(data_dir) as directory:
        turn_on(directory, key, KeySlots(id_of(key), passphrases=(PassphraseSlot.new(key, PASSPHRASE),)))
    asyncio.run(cluster.start(name))
    return data_dir


def wait_for_keepers(data_dir: Path, *names: str) -> None:
    def keepers() -> list[tuple[str, bool]]:
        return sorted((slot.name, slot.is_rehearsed) for slot in read_slots(data_dir).keepers)

    eventually_sync(keepers, lambda found: found == [(name, True) for name in names])


def cut_power(cluster: LocalCluster, *names: str) -> None:
    for name in names:
        asyncio.run(cluster.kill(name))
        if slots := read_slots(data_dir := Path(cluster.node(name).data_dir)):
            disk_key.forget(data_dir, slots.key_id)


def test_a_power_cut_needs_one_passphrase_or_a_vault(make_cluster, tmp_path):
    cluster = make_cluster(2)
    memory = {MEMORY_VARIABLE: os.environ[MEMORY_VARIABLE]}
    cli, elsewhere = Cli(tmp_path, memory), Cli(tmp_path / "vault", {"DFS_TEST_MACHINE": "far", "DFS_MDNS": "off"})
    cli.ok("put", "-", "note", given=b"secret")
    first, second = (turn_on_autolock(cluster, name) for name in ("n1", "n2"))
    wait_for_keepers(first, "n2")
    wait_for_keepers(second, "n1")

    cut_power(cluster, "n1", "n2")
    for command in (("local", "up"), ("ls",), ("put", __file__)):
        done = cli.run(*command)
        assert done.returncode == 18 and b"is locked" in done.stderr and b"dfs-core unlock" in done.stderr, done
    assert cli.run("unlock", given=b"wrong").returncode == 2
    assert cli.ok("unlock", node="n2", given=PASSPHRASE.encode()) == b"unlocked\n"
    assert cli.ok("unlock", node="n2") == b"the node is not locked\n"
    cli.ok("local", "up")
    assert cli.ok("cat", "note", node="n1") == b"secret"

    invitation = cli.ok("invite", "--role", "vault").decode().split()[0]
    elsewhere.ok(
        "join", invitation, "--name", "vault", "--listen", f"127.0.0.1:{draw_base_port()}", "--capacity", "99M"
    )
    with elsewhere.start("node") as vault:
        try:
            wait_for_keepers(first, "n2", "vault")
            wait_for_keepers(second, "n1", "vault")
            cut_power(cluster, "n1", "n2")
            cli.ok("local", "up")
        finally:
            vault.terminate()
    assert cli.ok("cat", "note", node="n2") == b"secret"
