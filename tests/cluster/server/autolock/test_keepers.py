"""A node with autolock is unlocked by its keepers, under the four rules, or by its owner."""

import json
import os
import shutil
from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import patch

import pytest
import pytest_asyncio
from msgspec.structs import replace

from dfs_core.autolock import disk_key
from dfs_core.autolock.slots import KeeperSlot
from dfs_core.client import Client
from dfs_core.crypto.recovery import PREFIX, RecoverySheet
from dfs_core.encoding.autolock_messages import OfferUnlockKey
from dfs_core.errors import NotAllowed, PeerUnreachable, Refused, StoreError
from dfs_core.replication.log.member_list import MemberList
from dfs_core.server.autolock import keeper, slot_renewal
from dfs_core.server.autolock.kept_keys import KEPT_KEYS_NAME, rules_in
from dfs_core.server.autolock.key_request import ask_keeper
from dfs_core.store.data_dir import DataDir
from dfs_core.transport.control_socket import find_control_socket
from tests.support.autolock import reboot
from tests.support.autolock_machines import Machines
from tests.support.virtual_time import advance, advance_until
from tests.support.waiting_nodes import switch_off
from tests.world import World, back_up_running

pytestmark = [pytest.mark.needs("sqlite3mc"), pytest.mark.usefixtures("quick_passphrases")]

PASSPHRASE = "a long passphrase"


@pytest_asyncio.fixture(loop_scope="module")
async def machines(own_world: World) -> AsyncIterator[Machines]:
    """n2 has autolock and a passphrase, and n1 is its keeper."""
    made = Machines(own_world)
    made.listen_at("n1", str(own_world.node.ready_line["listen"]))
    await own_world.client.rename_node(str(own_world.node.node_id), "n1")
    await made.join(passphrase=PASSPHRASE)
    await made.has_keepers("n2", "n1")
    yield made
    await made.switch_off(*made.waiting)


async def test_stolen_full_nodes_cannot_unlock_each_other_but_one_passphrase_unlocks_all(machines):
    await machines.join()
    await machines.has_keepers("n2", "n1", "n3")
    await machines.has_keepers("n3", "n1", "n2")
    await machines.switch_off("n1", "n2", "n3")
    kept = (machines.world.place / "n2" / KEPT_KEYS_NAME).read_bytes()
    assert not any(
        slot.open(kept[at : at + 32]) for slot in machines.slots("n3").keepers for at in range(len(kept) - 31)
    )
    machines.switch_on("n2", "n3")
    await machines.stays_locked("n2", n1="is off or locked too", n3="is off or locked too")
    await machines.stays_locked("n3", n2="cannot be reached")
    for command in ("status", "doctor"):
        said = " ".join((await machines.world.run(command, folder="n2"))[1].split())
        assert "each of n1, n3 is off or locked too" in said
    with pytest.raises(StoreError, match="is in use"):
        DataDir.open(machines.world.place / "n2", even_if_locked=True)

    for command in (("ls",), ("autolock", "off"), ("recovery", "show")):
        code, said = await machines.world.run(*command, folder="n2")
        assert code == 18 and "is locked" in said and "'dfs-core unlock'" in said
    async with Client.connect(find_control_socket(machines.world.place / "n2")) as client:
        await client.unlock(PASSPHRASE)
    await machines.returns("n2", "n3")


@pytest.mark.parametrize("kind", ["vault", "witness"])
async def test_all_return_from_a_long_power_cut_with(machines, kind):
    await machines.world.client.change_setting("unlock_within", 30_000)
    await machines.join(kind)
    await machines.has_keepers("n2", "n1", "n3")
    await machines.switch_off("n1", "n2", "n3")
    machines.switch_on("n2")
    await advance(60)
    await machines.world.start("n3")
    await machines.returns("n2")


async def test_a_vault_on_the_same_machine_keeps_keys_only_for_others(machines):
    await machines.join("vault", machine="n2")
    await machines.join()
    await machines.has_keepers("n4", "n1", "n2", "n3")
    await machines.has_keepers("n2", "n1", "n4")

    await machines.switch_off("n3")
    machines.world.machines["n3"] = "n4"
    await machines.world.start("n3")
    await machines.has_keepers("n4", "n1", "n2")
    await machines.has_keepers("n2", "n1", "n3", "n4")


async def test_a_copy_gets_no_key_while_its_node_runs_nor_after_the_daily_renewal(machines):
    place = machines.world.place
    with patch.object(slot_renewal, "RENEW_S", 60.0):
        await machines.switch_off("n2")
        machines.switch_on("n2")
        await machines.returns("n2")
        await machines.has_keepers("n2", "n1")
        back_up_running(place / "n2", place / "copy")
        with patch("dfs_core.server.autolock.locked_node.available_key", return_value=None):  # both share a process
            machines.switch_on("copy")
            await machines.stays_locked("copy", n1="is still connected")
            await advance(60)
            await machines.switch_off("n2")
            await machines.stays_locked("copy", n1="old copy")


@pytest.mark.needs("linux")
async def test_a_node_on_another_network_stays_locked_until_that_is_allowed_once(machines):
    await machines.join("vault")
    await machines.has_keepers("n2", "n1", "n3")
    with pytest.raises(Refused, match="n2 is running"):
        await machines.world.client.allow_unlock("n2")
    await machines.switch_off("n2")
    async with machines.elsewhere("n2"):
        machines.switch_on("n2")
        await machines.stays_locked("n2", n1="another network", n3="another network")
        await machines.switch_off("n2")
        assert await machines.world.run("unlock", "n2") == (
            0,
            "n1, n3 will unlock n2 when it next asks, within 15 minutes\n",
        )
        await machines.switch_off("n1")
        machines.switch_on("n2")
        await advance_until(machines.waiting["n2"].done)
        await machines.switch_off("n2")
        machines.switch_on("n2")
        await machines.stays_locked("n2", n3="another network")


@pytest.mark.needs("linux")
async def test_a_vault_remembers_that_nodes_may_ask_from_anywhere(machines):
    await machines.join("vault")
    assert await machines.world.run("settings", "unlock_from", "anywhere") == (0, "anywhere\n")
    await machines.has_keepers("n2", "n1", "n3")
    await machines.switch_off("n1", "n2", "n3")
    await machines.world.start("n3")
    async with machines.elsewhere("n2"):
        machines.switch_on("n2")
        await machines.returns("n2")


async def test_a_node_that_was_away_too_long_stays_locked_even_if_its_keeper_restarts(machines):
    await machines.join("vault")
    assert await machines.world.run("settings", "unlock_within", "30s") == (0, "30 s\n")
    await machines.has_keepers("n2", "n1", "n3")
    await machines.switch_off("n2")
    await advance(24)
    await machines.switch_off("n3")
    await machines.world.start("n3")
    await advance(12)
    machines.switch_on("n2")
    await machines.stays_locked("n2", n1="unlock_within", n3="unlock_within")
    await machines.world.client.allow_unlock("n2")
    await machines.returns("n2")


async def test_remove_makes_each_keeper_delete_the_key_also_one_that_was_off(machines):
    await machines.join()
    await machines.join("vault")
    await machines.has_keepers("n2", "n1", "n3", "n4")
    removed = machines.node("n2").node_id
    await machines.switch_off("n2", "n4")
    assert removed.digest in (machines.world.place / "n4" / KEPT_KEYS_NAME).read_bytes()
    await advance(10)
    await machines.world.client.remove_member(str(removed), force=True)
    machines.switch_on("n2")
    await machines.world.start("n4")
    await machines.stays_locked("n2", n1="removed", n3="removed", n4="removed")
    for name in ("n1", "n4"):
        assert removed.digest not in (machines.world.place / name / KEPT_KEYS_NAME).read_bytes()
    await machines.has_keepers("n3", "n1", "n4")


async def test_a_keeper_that_has_missed_a_change_of_the_members_unlocks_no_node(machines):
    """The change may be the removal of the node that asks."""
    await machines.join("vault")
    await machines.has_keepers("n2", "n1", "n3")
    slot = next(each for each in machines.slots("n2").keepers if each.name == "n3")
    await machines.switch_off("n3")
    await machines.join("vault")
    await machines.switch_off("n2")
    with patch.object(MemberList, "offer", return_value=False):
        await machines.world.start("n3")
        with pytest.raises(NotAllowed, match="catching up"):
            await ask_keeper(slot, slot.addresses)


async def test_an_offered_key_is_told_only_for_its_own_ticket(machines):
    (held,) = machines.slots("n2").keepers
    offer = OfferUnlockKey(os.urandom(len(held.ticket)), os.urandom(32), rules_in({}))
    await machines.node("n2").full.context.peers.call(machines.node("n1").node_id, offer, timeout_s=10)
    slot = KeeperSlot.new(bytes(32), held.keeper, held.addresses, offer.ticket, offer.key)
    with pytest.raises(NotAllowed, match="has no key"):
        await ask_keeper(replace(slot, ticket=bytes(len(held.ticket))), slot.addresses)
    assert await ask_keeper(slot, slot.addresses) == bytes(32)


async def test_a_keeper_is_found_at_its_new_address_and_gets_a_new_key_if_it_has_lost_its_own(machines):
    await machines.join("vault")
    await machines.has_keepers("n2", "n1", "n3")
    await machines.switch_off("n3")
    machines.listen_at("n3", "127.0.0.1:0")
    (machines.world.place / "n3" / KEPT_KEYS_NAME).write_bytes(b"damaged")
    await machines.world.start("n3")
    await advance(10)
    await machines.switch_off("n1", "n2")
    machines.switch_on("n2")
    await machines.returns("n2")


@pytest.mark.parametrize("step", ["slot", "rehearsal", "keeper's file", "reply", "old slot"])
async def test_a_node_whose_renewals_are_cut_short_is_still_unlocked(machines, step):
    """Each renewal ends before this step, as after a kill. In the last two cases the keeper has replaced its key."""
    update_slots = DataDir.update_slots
    stops = []

    def stop(*_):
        stops.append(step)
        raise StoreError("killed")

    async def ask(slot, addresses):
        if step == "reply" and not stops:  # later attempts must not displace the slot of this one
            await ask_keeper(slot, addresses)
        stops.append(step)
        raise PeerUnreachable("n1", "killed")

    def update(directory, change):
        count = len(change(directory.slots).keepers)
        if change(directory.slots) != directory.slots and count == (2 if step == "slot" else 1):
            stop()
        update_slots(directory, change)

    fault = {
        "rehearsal": patch.object(slot_renewal, "ask_keeper", ask),
        "reply": patch.object(slot_renewal, "ask_keeper", ask),
        "keeper's file": patch.object(keeper, "save_kept_keys", stop),
    }.get(step, patch.object(DataDir, "update_slots", update))
    await machines.world.stop(machines.node("n2"))
    with fault:
        await machines.world.start("n2")
        await advance_until(lambda: len(stops) >= 4)
        await machines.switch_off("n2")
    assert len(machines.slots("n2").keepers) <= 2
    machines.switch_on("n2")
    await machines.returns("n2")
    await machines.has_keepers("n2", "n1")


async def test_the_old_sheet_unlocks_until_the_new_one_is_confirmed(machines, tmp_path: Path):
    world = machines.world
    old, new = tmp_path / "old.txt", tmp_path / "new.txt"
    old.write_text(world.founded.recovery_sheet)
    await world.client.confirm_recovery()
    await world.client.rotate_secret()
    await advance(10)
    new.write_text(RecoverySheet(world.node.cluster, world.node.full.replica.keyring.secrets).text())

    async def unlocks(*arguments, given="") -> bool:
        disk_key.forget(world.place / "n2", machines.slots("n2").key_id)
        code, said = await world.run("unlock", *map(str, arguments), folder="n2", given=given)
        assert code in (0, 2), said
        return disk_key.available_key(world.place / "n2", machines.slots("n2")) is not None

    async def exposure() -> tuple[list[str], int]:
        found = json.loads((await world.run("autolock", "status", "--json"))[1])["exposure"]
        return found["with_replaced_sheet"], found["replaced_sheets"]

    assert await exposure() == (["n2"], 1)
    await machines.switch_off("n2")
    await advance(3)
    with pytest.raises(Refused, match="earlier sheets"):  # although no running node has autolock
        await world.client.confirm_recovery()
    assert await unlocks("--file", old) and await unlocks("--file", new)
    await world.start("n2")
    await advance(10)
    with pytest.raises(Refused, match="earlier sheets"):  # nobody may have printed the new one
        await world.client.confirm_recovery()
    code, said = await world.run("recovery", "confirm", given=old.read_text())
    assert code and "earlier sheets" in said
    assert not (await world.client.status()).recovery_confirmed
    assert (await world.run("recovery", "confirm", given=new.read_text()))[0] == 0
    await advance(10)
    assert await exposure() == ([], 1), "it still decrypts the snapshots of its time"
    await machines.switch_off("n2")
    assert not await unlocks("--file", old) and await unlocks("--file", new)
    assert not await unlocks(given="wrong") and await unlocks(given=f"{PASSPHRASE}\n")


async def test_a_key_file_unlocks_as_soon_as_its_disk_is_there(machines, tmp_path: Path):
    key_file, away = tmp_path / "stick" / "key", tmp_path / "away"
    key_file.parent.mkdir()
    key_file.write_text("what the owner keeps on a stick")
    await machines.join(key_file=key_file)
    await machines.switch_off("n1", "n2", "n3")
    shutil.move(key_file, away)
    machines.switch_on("n3")
    await machines.stays_locked("n3", **{"the key file": "cannot be read"})
    key_file.write_text("another key")
    await machines.stays_locked("n3", **{"the key file": "wrong key"})
    shutil.move(away, key_file)
    await machines.returns("n3")


async def test_unlock_takes_a_binary_key_file_and_a_passphrase_as_editors_save_it(own_world, tmp_path: Path):
    passphrase, key_file, given = "für die Tür im Keller", tmp_path / "key", tmp_path / "given"
    key_file.write_bytes(key := bytes(range(256)))
    node = await own_world.join("full", passphrase=passphrase, key_file=key_file)
    key_file.unlink()
    await switch_off(own_world, node)
    code, said = await own_world.run("unlock", node=node, given=own_world.founded.recovery_sheet.partition(PREFIX)[2])
    assert code == 2 and f"begin with the {PREFIX!r}" in said
    for content in (key, f"{passphrase}\r\n".encode("utf-16"), f"{passphrase}\0".encode()):
        given.write_bytes(content)
        await own_world.run("unlock", "--file", str(given), node=node)
        assert disk_key.key_of(node.data_dir)
        reboot(node.data_dir)
