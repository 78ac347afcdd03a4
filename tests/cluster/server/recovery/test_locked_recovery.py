"""The recovery commands on a node that has autolock and was rebooted, with nothing but the recovery sheet."""

import asyncio
import shlex
import shutil
from contextlib import closing
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from dfs_core.autolock.conversion_commit import STAGING_NAME, files_below
from dfs_core.autolock.disk_key import available_key
from dfs_core.autolock.key_memory import MEMORY_VARIABLE
from dfs_core.autolock.slots import KeeperSlot, read_slots
from dfs_core.catalog.given_up import keep_copy
from dfs_core.catalog.query import CatalogReader
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.marker_format import FORMAT_CONVERTING
from dfs_core.local.recovery_sheet_builder import read_recovery_sheet
from dfs_core.server.recovery import offline_file_server
from dfs_core.server.recovery.directory_catalogs import catalogs_in, copy_catalog
from dfs_core.store.data_dir import DataDir, marker_of
from tests.support.autolock import assert_encrypted, encrypt_stopped_nodes, killed_conversions, reboot
from tests.support.virtual_time import advance_until
from tests.world import CHUNK, World

pytestmark = pytest.mark.needs("sqlite3mc")

KEY, DATA = "a marked name", Random(1).randbytes(3 * CHUNK)


async def removed_and_locked(world: World) -> Path:
    """Return the directory of a removed node that has autolock, and that alone still lists KEY."""
    world.on_disk.add("n2")
    directory = world.place / "n2"
    await world.end(await world.join("full"))
    await asyncio.to_thread(encrypt_stopped_nodes, [directory])
    other = await world.start("n2")
    await advance_until(lambda: other.node_id in world.node.context.peers.alive())
    await world.client.store(KEY, DATA, min_copies=2)
    await advance_until(lambda: other.retrieve(KEY), bool)
    await world.end(other)
    await world.client.remove_member(str(other.node_id), force=True)
    await world.client.remove(KEY, purge=True)
    keep_copy(directory / "catalog.sqlite")
    reboot(directory)
    Path("sheet.txt").write_text(world.founded.recovery_sheet)
    return directory


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def content_of(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in files_below(directory) if path.is_file() and path.name != "node.lock"}


@pytest.mark.needs("tmpfs")
async def test_a_node_rejoins_after_a_rotation_and_a_copy_of_it_gives_the_former_files(own_world, monkeypatch):
    world = own_world
    directory = await removed_and_locked(world)
    await world.client.rotate_secret()
    await world.client.confirm_recovery()
    sheet = await read_recovery_sheet(world.client)
    Path("sheet.txt").write_text(sheet.text())
    with DataDir.open(directory, even_if_locked=True, even_if_rejected=True) as locked:
        locked.update_slots(lambda slots: replace(slots, keepers=(KeeperSlot(b"keeper", (), b"ticket", b""),)))
    before = content_of(directory)
    rejoin = "recovery", "rejoin", await world.node.invite("full", 600), "--yes"
    for command in (rejoin, ("recovery", "force-quorum", "--yes")):
        code, output = await world.run(*command, folder="n2", given="not a terminal")
        assert code and output.count("dfs-core unlock") == 1 and "damaged" not in output, output
    assert content_of(directory) == before
    assert (await world.run("unlock", folder="n2", given=sheet.text()))[0] == 0
    assert (await world.run(*rejoin, folder="n2"))[0] == 0
    assert_encrypted(directory)
    slots = read_slots(directory)
    assert slots.open_with_secrets(sheet.secrets.epochs) and not slots.keepers
    reboot(directory)

    copy = shutil.copytree(directory, Path("copy"), ignore=shutil.ignore_patterns("identity", "node.lock", "*.sock"))
    before, serve, served = content_of(copy), offline_file_server.serve_snapshot, []

    def serve_searched(sheet, catalog, *others):
        assert_encrypted(catalog.parent)
        served.append(catalog)
        return serve(sheet, catalog, *others)

    monkeypatch.setattr(offline_file_server, "serve_snapshot", serve_searched)
    code, output = await world.run("recovery", "files", "sheet.txt", "--from", "copy", "--all")
    assert code == 0 and "not usable" not in output, output
    assert "former-1/catalog.sqlite" in output and "former-1/catalog.given-up-1.sqlite" in output
    code, output = await world.run(*shlex.split(output.splitlines()[-1])[1:])
    assert code == 0 and Path("back", KEY).read_bytes() == DATA, output
    assert served and content_of(copy) == before


async def test_rejoin_asks_for_the_sheet_on_a_machine_that_cannot_keep_a_key(own_world, monkeypatch):
    monkeypatch.setenv(MEMORY_VARIABLE, "/proc")
    directory, sheet = await removed_and_locked(own_world), own_world.founded.recovery_sheet
    invitation = await own_world.node.invite("full", 600)
    code, output = await own_world.run("recovery", "rejoin", invitation, "--yes", folder="n2", given=sheet)
    assert code == 0 and "rejoined cluster" in output, output
    assert_encrypted(directory)


@pytest.mark.needs("tmpfs")
async def test_the_sheet_opens_a_node_that_was_killed_at_any_step_of_a_conversion(own_world, tmp_path):
    directory = await removed_and_locked(own_world)
    sheet = RecoverySheet.parse(own_world.founded.recovery_sheet)
    copies = await asyncio.to_thread(list, killed_conversions(directory, sheet))
    committed = [copy for copy in copies if marker_of(copy).format == FORMAT_CONVERTING]
    for number, copy in enumerate(committed):
        before, catalogs = content_of(copy), catalogs_in(copy)
        assert [path.name for path in catalogs] == ["catalog.given-up-1.sqlite", "catalog.sqlite"]
        for catalog in catalogs:
            copy_catalog(catalog, target := tmp_path / f"{number}-{catalog.name}", sheet)
            with closing(CatalogReader(target)) as reader:
                assert reader.current(KEY)
        assert content_of(copy) == before

    turning_on = [copy for copy in committed if marker_of(copy / STAGING_NAME).has_autolock]
    for copy in (turning_on[0], turning_on[-1]):
        code, output = await own_world.run("recovery", "files", "sheet.txt", "--from", str(copy), "--all")
        assert code == 0 and "not usable" not in output and "catalog.given-up-1.sqlite" in output, output
        code, output = await own_world.run("unlock", folder=str(copy), given=sheet.text())
        assert code == 0 and "unlocked until" in output, output
        with DataDir.open(copy, even_if_rejected=True) as opened:
            assert opened.marker.has_autolock
        reboot(copy)


async def test_a_locked_directory_is_imported_without_its_key(own_world):
    directory = await removed_and_locked(own_world)
    code, output = await own_world.run("recovery", "import", str(directory))
    assert code == 0 and "3 chunks found" in output, output
    assert not available_key(directory, read_slots(directory))


async def test_a_catalog_that_the_sheet_does_not_open_is_called_locked(own_world):
    directory = await removed_and_locked(own_world)
    cluster = RecoverySheet.parse(own_world.founded.recovery_sheet).cluster
    Path("wrong.txt").write_text(RecoverySheet(cluster, ClusterSecrets({1: bytes(32)}, 1)).text())
    before = content_of(directory)
    for command in (("files", "wrong.txt", "--from", str(directory)), ("restore", "wrong.txt")):
        code, output = await own_world.run("recovery", *command, folder="n2")
        assert code and "this recovery sheet does not open it" in output and "damaged" not in output, output
    assert content_of(directory) == before


async def test_the_sheet_restores_the_secrets_of_a_locked_node(own_world):
    world, directory = own_world, own_world.place / "n1"
    await world.client.store(KEY, DATA)
    async with world.stopped():
        await asyncio.to_thread(encrypt_stopped_nodes, [directory])
        reboot(directory)
        (directory / "secrets/cluster").write_bytes(b"damaged")
        code, output = await world.run("recovery", "restore", folder="n1", given=world.founded.recovery_sheet)
        assert code == 0 and "the secrets are restored" in output, output
    assert await world.node.retrieve(KEY) == DATA
    secret = RecoverySheet.parse(world.founded.recovery_sheet).secrets.epochs[1]
    assert secret not in (directory / "secrets/cluster").read_bytes()
