"""The reader opens the encrypted catalog of a node with autolock, with nothing but a recovery sheet."""

import asyncio
import re
import shutil
from dataclasses import replace
from pathlib import Path
from random import Random

import msgpack
import pytest
from blake3 import blake3

from dfs_core.autolock.slots import SLOTS_COPY, SLOTS_NAME, read_slots
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.db import page_encryption
from dfs_core.local.recovery_sheet_builder import read_recovery_sheet
from dfs_core.reader import read_dfs
from dfs_core.store.data_dir import marker_of
from tests.cluster.problems.cluster_setup import start_again
from tests.support.autolock import assert_encrypted, encrypt_stopped_nodes, killed_conversions
from tests.support.virtual_time import VirtualTimeLoop, advance_until, virtual_time
from tests.unit.reader.heir import Heir
from tests.unit.reader.stored_cluster import StoredCluster, files_in
from tests.unit.reader.test_catalogs import (
    FILES,
    IN_SNAPSHOT,
    LATE,
    PAGE_BYTES,
    catalog_of,
    flipped,
    on_real_disk,
    recover_anew,
    store,
    torn,
)
from tests.world import World

pytestmark = pytest.mark.needs("sqlite3mc")

NEWEST = {"after the rotation": b"needs the second sheet"}


async def node_directories(place: Path) -> list[RecoverySheet]:
    """Leave copies of a node's directory, as after a kill at each stage. Return its first and its second sheet."""

    def copy_as(name: str) -> None:
        shutil.copytree(place / "n1", place / name, ignore=shutil.ignore_patterns("*.sock", "reserve"))

    async with World.running(place) as world:
        await on_real_disk(world)
        await store(world, IN_SNAPSHOT)
        await world.client.take_snapshot()
        await world.stop(world.node)
        encrypt_stopped_nodes([place / "n1"])
        world.node = await start_again(world, world.node)
        world.client = await world.client_of(world.node)
        await store(world, LATE)
        copy_as("killed")
        await world.client.rotate_secret()
        await store(world, NEWEST)
        copy_as("rotated")
        second = await read_recovery_sheet(world.client)
        await world.client.confirm_recovery(second.code())
        await advance_until(lambda: [slot.epoch for slot in read_slots(place / "n1").sheets] == [2])
        copy_as("confirmed")
        return [RecoverySheet.parse(world.founded.recovery_sheet), second]


@pytest.fixture(scope="module")
def originals(tmp_path_factory) -> tuple[Path, list[RecoverySheet]]:
    place = tmp_path_factory.mktemp("node")
    with virtual_time(), asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        return place, runner.run(node_directories(place))


@pytest.fixture
def heir_of(originals, tmp_path, capsys):
    def heir_of(name: str, epoch: int = 1) -> Heir:
        place, sheets = originals
        return Heir(StoredCluster(place / name, sheets[epoch - 1], [], {}).copy(tmp_path / name), tmp_path, capsys)

    return heir_of


def assert_is_called_incomplete(heir: Heir, reason: str) -> None:
    assert heir.recover() == (1, IN_SNAPSHOT)
    assert re.search(f"catalog.sqlite may have the newest files, but stays locked: .*{reason}", heir.said)
    assert heir.said.splitlines()[-1].startswith("INCOMPLETE: 30 files written, but a catalog")
    assert "30 of 30" not in heir.said


def test_the_write_ahead_log_of_a_killed_node_has_the_last_files_and_the_directory_is_unchanged(heir_of):
    heir = heir_of("killed")
    assert_encrypted(heir.cluster.vault)
    before = files_in(heir.cluster.vault)
    assert heir.recover() == (0, FILES)
    assert heir.said.startswith("using the catalog") and "warning: this" not in heir.said
    assert files_in(heir.cluster.vault) == before
    catalog_of(heir, "-wal").unlink()
    assert recover_anew(heir)[1] == IN_SNAPSHOT


@pytest.mark.parametrize("name", ["rotated", "confirmed"])
def test_the_new_sheet_opens_the_node_whichever_sheet_has_the_slot(heir_of, name):
    assert heir_of(name, epoch=2).recover() == (0, FILES | NEWEST)


def test_the_old_sheet_gives_the_earlier_files_until_the_new_one_is_confirmed(heir_of):
    heir = heir_of("rotated")
    assert heir.recover() == (1, FILES)
    assert "lost: after the rotation: it needs a sheet of epoch 2" in heir.said


def test_a_replaced_sheet_gives_only_a_snapshot_which_is_called_incomplete(heir_of):
    assert_is_called_incomplete(heir_of("confirmed"), "needs a sheet of epoch 2 or later")


def test_a_sheet_with_another_secret_for_the_same_epoch_opens_nothing(heir_of):
    heir = heir_of("confirmed")
    secrets = ClusterSecrets({**heir.cluster.sheet.secrets.epochs, 2: bytes(32)}, 2)
    heir.sheet.write_text(RecoverySheet(heir.cluster.sheet.cluster, secrets).text())
    assert_is_called_incomplete(heir, "this sheet does not open it")


@pytest.mark.parametrize("lost", [SLOTS_NAME, SLOTS_COPY])
def test_either_copy_of_the_slots_is_enough_whatever_the_damage_to_the_other(heir_of, lost):
    heir = heir_of("killed")
    path = heir.cluster.vault / lost
    intact = path.read_bytes()
    secret = read_dfs.page_secret_of(heir.cluster.vault, sheet := read_dfs.read_sheet(heir.sheet))
    for offset in range(len(intact)):
        for damaged in (intact[:offset], flipped(intact, offset, offset % 8)):
            path.write_bytes(damaged)
            assert read_dfs.page_secret_of(heir.cluster.vault, sheet) == secret
    path.unlink()
    assert heir.recover() == (0, FILES)


@pytest.mark.parametrize("digit", [6, 7, 9])
def test_later_fields_are_ignored_and_lost_slots_are_named_under_each_marker(heir_of, digit):
    heir = heir_of("killed")
    node = heir.cluster.vault
    slots = msgpack.unpackb((node / SLOTS_NAME).read_bytes()[21:])
    slots["sheets"][0]["later"] = 1
    body, marker = msgpack.packb({"later": {1: b""}, **slots}), replace(marker_of(node), format=digit).encode()
    for place in (node, node / "identity"):
        (place / "marker").write_bytes(marker)
        (place / SLOTS_NAME).write_bytes(b"dfsL1" + blake3(body).digest(16) + body)
    assert heir.recover() == (0, FILES)
    shutil.rmtree(heir.back)
    for name in (SLOTS_NAME, SLOTS_COPY):
        (node / name).unlink()
    assert_is_called_incomplete(heir, "'autolock' with its key")


def test_a_catalog_that_was_set_aside_opens_with_the_slots_of_its_node(heir_of):
    heir = heir_of("killed")
    (former := heir.cluster.vault / "former-1").mkdir()
    for ending in ("", "-wal"):
        catalog_of(heir, ending).rename(former / f"catalog.given-up-1.sqlite{ending}")
    assert heir.recover() == (0, FILES)


def test_a_flipped_bit_in_any_part_of_a_page_is_noticed_and_the_other_files_are_recovered(heir_of):
    heir = heir_of("n1", epoch=2)
    intact, random = catalog_of(heir).read_bytes(), Random(1)
    some_page = random.randrange(1, len(intact) // PAGE_BYTES) * PAGE_BYTES
    for offset in (0, 20, 24, some_page, *(some_page + PAGE_BYTES - back for back in (33, 32, 17, 1))):
        catalog_of(heir).write_bytes(flipped(intact, offset))
        heir.read("--snapshots")
        (choice,) = re.findall(r"(?m)^(\w+) of .* damaged catalog in ", heir.printed)
        code, files = recover_anew(heir, "--snapshot", choice)
        assert code == 1 and "files may be missing from this catalog, because its page" in heir.said
        assert files.items() <= (FILES | NEWEST).items()
        assert len(files) >= len(FILES) - 10


def test_a_torn_end_of_the_write_ahead_log_costs_only_the_last_change(heir_of):
    heir = heir_of("killed")
    catalog_of(heir, "-wal").write_bytes(torn(catalog_of(heir, "-wal").read_bytes(), 0))
    code, files = heir.recover()
    assert code == 0 and "power cut" in heir.said
    assert dict([*FILES.items()][:-1]).items() <= files.items() <= FILES.items()


def test_a_page_whose_counter_wraps_around_is_decrypted_as_dfs_does():
    key, random = bytes(32), Random(1)
    for counter in (2**32 - 1, 2**32 - 5):
        page = random.randbytes(PAGE_BYTES - 20) + (counter ^ 2).to_bytes(4, "little") + bytes(16)
        secret = bytes.fromhex(page_encryption.key_text(key).removeprefix("raw:"))
        assert read_dfs.decrypt_page(secret, 2, page).data[:-32] == page_encryption.decrypt_page(key, 2, page)[:-32]


def test_a_kill_at_any_step_of_turning_autolock_off_and_on_leaves_all_files(heir_of):
    heir, markers = heir_of("killed"), set()
    for directory in killed_conversions(heir.cluster.vault, heir.cluster.sheet):
        heir.directories = [directory]
        markers.add(marker_of(directory).format)
        assert recover_anew(heir) == (0, FILES), heir.said
    assert markers == {2, 6, 8}


def test_the_unfinished_copy_of_a_conversion_that_was_not_committed_is_ignored(heir_of):
    heir = heir_of("killed")
    (staged := heir.cluster.vault / "converting/new").mkdir(parents=True)
    (staged / "catalog.sqlite").touch()
    assert heir.recover() == (0, FILES)
