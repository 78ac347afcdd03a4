"""A node that is created with autolock never writes a clear key, and an interrupted creation locks nobody out."""

import asyncio
from pathlib import Path
from unittest.mock import patch

import pytest

from dfs_core.autolock.disk_key import forget
from dfs_core.autolock.slots import read_slots
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.errors import InvalidInput, NotAllowed, StoreError
from dfs_core.limits import GIB
from dfs_core.server.creation import cluster_join
from dfs_core.server.creation.cluster_init import init
from dfs_core.store.data_dir import DataDir
from dfs_core.store.durable_io import Disk
from tests.support.lost_cluster import LostCluster
from tests.world import own_world

pytestmark = [pytest.mark.needs("sqlite3mc"), pytest.mark.usefixtures("quick_passphrases")]

__all__ = ["own_world"]

PASSPHRASE = "correct horse battery"
OPTIONS = {"listen": "127.0.0.1:0", "capacity": GIB}


@pytest.fixture
def written(monkeypatch):
    """The content of each small file that is written, including those that are replaced or deleted later."""
    contents, write_new = [], Disk.write_new

    def record(disk, path, data, *others, **named):
        contents.append((Path(path), bytes(data)))
        return write_new(disk, path, data, *others, **named)

    monkeypatch.setattr(Disk, "write_new", record)
    return contents


def assert_locked(path: Path, sheet: RecoverySheet, written) -> None:
    """Assert that `sheet` opens the node, and that no key or database of it has been readable."""
    seen = [data for file, data in written if file.is_relative_to(path)]
    assert seen and read_slots(path).open_with_secrets(sheet.secrets.epochs)
    seen += [file.read_bytes() for file in path.rglob("*") if file.is_file()]
    marks = (b"PRIVATE KEY", b"CREATE TABLE", *sheet.secrets.epochs.values())
    assert not [mark for data in seen for mark in marks if mark in data]
    with DataDir.open(path) as directory:
        assert directory.marker.has_autolock


async def join(line: str, path: Path, **options):
    return await asyncio.to_thread(cluster_join.join, line, path, **OPTIONS, **options)


async def interrupt_after_admission(line: str, path: Path, **options) -> None:
    with patch.object(cluster_join, "set_up_member", side_effect=OSError), pytest.raises(OSError):
        await join(line, path, **options)


def test_init_starts_locked_and_leaves_nothing_after_bad_input(tmp_path, written):
    path = tmp_path / "node"
    with pytest.raises(InvalidInput, match="at least 12 characters"):
        init(path, passphrase="short")
    assert not path.exists()
    created = init(path, passphrase=PASSPHRASE, **OPTIONS)
    assert_locked(path, RecoverySheet.parse(created.recovery_sheet), written)
    assert read_slots(path).open_with_passphrase(PASSPHRASE)


async def test_a_restore_starts_locked_or_says_before_its_question_that_it_does_not(tmp_path, written):
    async with LostCluster(tmp_path) as cluster:
        command = ("recovery", "restore", cluster.sheet.code(), "--from", cluster.vault_address, "--ignore-full-nodes")
        _, said = await cluster.run(*command, "--data-dir", str(tmp_path / "clear"))
        assert said.index("is not encrypted") < said.index("Continue?")
        _, said = await cluster.run(*command, "--data-dir", str(tmp_path / "locked"), "--autolock")
        assert "is not encrypted" not in said
        assert_locked(tmp_path / "locked", cluster.sheet, written)


async def test_the_confirmed_sheet_opens_a_joined_node(own_world, written):
    world, first = own_world, RecoverySheet.parse(own_world.founded.recovery_sheet)
    for command in (("recovery", "confirm"), ("rotate",)):
        assert (await world.run(*command))[0] == 0
    await join(await world.node.invite("full", 600), world.place / "before", autolock=True)
    assert_locked(world.place / "before", first, written)
    await world.run("recovery", "confirm")
    await join(await world.node.invite("full", 600), world.place / "after", autolock=True)
    assert_locked(world.place / "after", RecoverySheet(first.cluster, world.node.full.replica.keyring.secrets), written)
    assert not read_slots(world.place / "after").open_with_secrets(first.secrets.epochs)


@pytest.mark.parametrize(("power_cut", "passphrase"), [(False, ""), (True, PASSPHRASE), (True, "")])
async def test_an_interrupted_join_is_finished_locked(own_world, written, power_cut, passphrase):
    path, line = own_world.place / "joiner", await own_world.node.invite("full", 600)
    await interrupt_after_admission(line, path, autolock=True, passphrase=passphrase)
    if power_cut:
        forget(path, read_slots(path).key_id)
    if power_cut and not passphrase:
        with pytest.raises(NotAllowed) as refused:
            await join(line, path)
        assert "dfs-core remove" in refused.value.__notes__[0]
        (abandoned,) = [peer for peer in await own_world.client.peers() if peer.node != own_world.founded.node_id]
        assert (await own_world.run("remove", abandoned.node))[0] == 0
        line = await own_world.node.invite("full", 600)
    await join(line, path, passphrase=passphrase)
    assert_locked(path, RecoverySheet.parse(own_world.founded.recovery_sheet), written)


async def test_a_clear_key_of_an_interrupted_join_is_not_passed_off_as_locked(own_world):
    path, line = own_world.place / "joiner", await own_world.node.invite("full", 600)
    await interrupt_after_admission(line, path)
    with pytest.raises(StoreError, match="left a key without autolock"):
        await join(line, path, autolock=True)
    assert (await join(line, path)).role == "full"
