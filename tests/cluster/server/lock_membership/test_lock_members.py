"""Nodes join and leave a locked cluster, and dfs never decrypts one by itself."""

from unittest.mock import AsyncMock, patch

import pytest
import pytest_asyncio

from dfs_core.db import page_encryption
from dfs_core.errors import Refused, StoreFull
from dfs_core.local.recovery_sheet_builder import read_recovery_sheet
from dfs_core.server.alerts import delivery
from dfs_core.server.autolock import lock_keeper
from tests.cluster.problems.cluster_setup import vault_with_restore_point
from tests.cluster.problems.machine_setup import succeed
from tests.cluster.problems.table import listed_on, until_gone, until_listed
from tests.support.autolock import assert_encrypted
from tests.support.lock_machines import NEW_NODE, outside_the_network
from tests.support.locking_owner import NAMES, lock, lock_partly, opened_by, three_machines, until_offered
from tests.support.virtual_time import advance, advance_until

pytestmark = [pytest.mark.needs("sqlite3mc"), pytest.mark.asyncio(loop_scope="module")]


@pytest_asyncio.fixture(loop_scope="module")
async def machines(own_world):
    made = await three_machines(own_world)
    yield made
    await made.switch_off(*made.waiting)


@pytest_asyncio.fixture(loop_scope="module")
async def sheet(machines):
    proved = await lock(machines.world)
    await advance(5)
    return proved


async def lock_state(world):
    return (await world.client.status()).cluster_lock.state


async def test_a_joining_node_is_encrypted_opens_with_the_proved_sheet_and_returns_from_a_reboot(machines, sheet):
    world = machines.world
    await world.client.rotate_secret()
    await world.client.confirm_recovery((await read_recovery_sheet(world.client)).text())  # which is no proof
    world.machines["n4"] = "n4"
    await succeed(world, "join", await world.node.invite("full", 600), "--name", "n4", *NEW_NODE, folder="n4")
    assert_encrypted(world.place / "n4")
    assert machines.slots("n4").is_cluster_lock
    assert [slot.epoch for slot in machines.slots("n4").sheets] == [sheet.secrets.current]
    world.listen_at("n4", str((await world.start("n4")).ready_line["listen"]))
    await machines.has_keepers("n4", *NAMES)
    await machines.switch_off("n4")
    machines.switch_on("n4")
    await machines.returns("n4")

    await machines.add("vault")
    output = " ".join((await world.run("autolock", "status"))[1].split())
    assert "n4: only synced folders, unless another machine is taken n5: only synced folders " in output
    assert "It returns without a person" in output and "Yes: any two machines" in output
    assert "unlock_within" not in output and "None" not in output
    kinds = {each.kind for each in (await world.node.status()).problems}
    assert not {"no_cluster_lock", "no_autolock", "outside_lock"} & kinds


async def test_a_node_that_does_not_fit_the_lock_joins_only_with_no_autolock(machines, sheet):
    world = machines.world
    join = "join", await world.node.invite("full", 600), *NEW_NODE

    async def refused(words, *options):
        code, output = await world.run(*join, *options, folder="n4")
        assert code and words in output and "--no-autolock" in output, output
        assert not list(world.place.glob("n4/**/*.pem")) and len(await world.client.peers()) == 3

    await refused("is intermittent", "--away", "3d")
    with outside_the_network():
        await refused("one Ethernet or Wi-Fi network")
    with patch.object(page_encryption, "is_supported", return_value=False):
        await refused("without the encrypting SQLite")
    with outside_the_network():
        await succeed(world, *join, "--away", "3d", "--no-autolock", folder="n4")
        await succeed(world, "join", await world.node.invite("vault", 600), *NEW_NODE, folder="n5")
    assert machines.slots("n4") is None and machines.slots("n5") is None


async def test_an_invitation_from_before_the_lock_brings_no_open_node_into_it(machines):
    world = machines.world
    before = await world.node.invite("full", 600)
    proved = await lock_partly(world)
    code, output = await world.run("join", before, *NEW_NODE, "--autolock", folder="n4")
    assert code and "one kind of lock" in output
    await world.client.lock_cluster(proved.text())
    assert (await world.run("join", before, *NEW_NODE, folder="n4"))[0]
    assert len(await world.client.peers()) == 3


@pytest.mark.parametrize("is_encrypted", [True, False])
async def test_a_rejoining_node_is_under_the_lock(machines, sheet, is_encrypted):
    world, former = machines.world, machines.node("n3")
    await world.end(former)
    if not is_encrypted:
        await succeed(world, "autolock", "off", "--yes", folder="n3")
    await succeed(world, "recovery", "rejoin", await world.node.invite("full", 600), "--yes", folder="n3")
    assert_encrypted(world.place / "n3")
    assert machines.slots("n3").is_cluster_lock and opened_by(machines, sheet, ["n3"])
    await world.start("n3")
    await machines.has_keepers("n3", "n1", "n2")


async def test_only_a_theft_takes_the_last_keeper_and_its_node_then_stays_encrypted(machines, sheet):
    world, second = machines.world, machines.node("n2")
    await world.end(machines.node("n3"))
    await advance(5)
    await succeed(world, "remove", "n3", "--yes", "--force")
    await advance(5)
    code, output = await world.run("remove", "n2", "--yes", "--force")
    assert code and "n2 is the last keeper" in output and "autolock off" in output
    with pytest.raises(Refused, match="last keeper"):
        await world.client.remove_member(str(second.node_id), force=True)
    await succeed(world, "remove", "n2", "--yes", "--stolen")
    await until_listed(lambda: listed_on(world.node, "no_keeper_reached"))
    assert machines.slots("n1").is_cluster_lock and await lock_state(world) == "locked"


async def test_the_last_running_machine_alerts_although_it_has_no_majority(machines, sheet, monkeypatch):
    send = AsyncMock(return_value="")
    monkeypatch.setattr(delivery, "send", send)
    await machines.world.client.add_alert("webhook", "http://127.0.0.1:9/")
    await machines.world.client.change_setting("out_ms", 60_000)
    await machines.switch_off("n2", "n3")
    words = "Check or print the sheet before this machine restarts"
    await advance_until(lambda: words in str(send.call_args_list), within_s=300, pause_s=1)


async def test_autolock_on_is_refused_until_each_node_has_left_the_lock(machines, sheet):
    world = machines.world

    async def is_refused(name):
        code, output = await world.run("autolock", "on", "--yes", folder=name, given=sheet.text())
        return code != 0 and "'dfs-core autolock off' on each" in output

    assert await is_refused("n2")
    assert "also run this on" in await succeed(world, "autolock", "off", "--yes", folder="n2")
    assert machines.slots("n2") is None and await is_refused("n2")
    await machines.switch_off("n3")
    await world.stop(world.node)  # the open node is now the only keeper
    machines.switch_on("n3")
    await machines.returns("n3")
    await succeed(world, "autolock", "off", "--yes", folder="n1")
    assert await is_refused("n1")
    world.node = await world.start("n1")
    await advance(10)
    assert await lock_state(world) == "locked"

    assert "the cluster lock has ended" in await succeed(world, "autolock", "off", "--yes", folder="n3")
    await advance_until(lambda: lock_state(world), lambda state: state == "declined", pause_s=0.25)
    await until_offered(world)
    assert not await listed_on(world.node, "no_cluster_lock")
    await succeed(world, "autolock", "on", "--yes", folder="n2", given=sheet.text())
    assert not machines.slots("n2").is_cluster_lock


async def test_the_lock_ends_also_if_its_last_node_was_decrypted_while_it_was_stopped(machines, sheet):
    world = machines.world
    for name in ("n1", "n2"):
        await succeed(world, "autolock", "off", "--yes", folder=name)
    await world.end(machines.node("n3"))
    await succeed(world, "autolock", "off", "--yes", folder="n3")
    await advance(10)
    assert await lock_state(world) == "locked"
    await world.start("n3")
    await advance_until(lambda: lock_state(world), lambda state: state != "locked", pause_s=0.25)


async def test_autolock_off_gives_up_an_unfinished_locking(machines):
    world = machines.world
    await lock_partly(world)
    for name in NAMES:
        await succeed(world, "autolock", "off", "--yes", folder=name)
    assert not any(map(machines.slots, NAMES))
    await until_gone(world.node, "lock_unfinished")
    await world.client.rotate_secret()


async def test_after_a_restore_to_do_leads_back_to_the_lock(machines, sheet):
    world = machines.world
    vault = await vault_with_restore_point(world)
    await machines.switch_off(*NAMES)
    await advance_until(lambda: not vault.context.peers.alive())
    await succeed(world, "recovery", "restore", sheet.text(), "--from", vault.ready_line["listen"], folder="new")
    world.node = await world.start("new")
    await until_listed(lambda: listed_on(world.node, "outside_lock"))
    assert not await listed_on(world.node, "no_autolock")
    for _ in range(2):
        await machines.join(autolock=None)
    await until_listed(lambda: listed_on(world.node, "no_cluster_lock"))


async def test_a_node_becomes_intermittent_only_once_it_has_left_the_lock(machines, sheet):
    world, away = machines.world, ("layout", "set", "n3", "--away", "3d")
    code, output = await world.run(*away)
    assert code and "'dfs-core autolock off' on n3" in output, output
    await succeed(world, "autolock", "off", "--yes", folder="n3")
    await advance(5)
    await succeed(world, *away)


async def test_the_last_keeper_stays_also_if_its_full_disk_fails_the_rehearsals(machines, sheet):
    world = machines.world
    await world.end(machines.node("n3"))
    await advance(5)
    await succeed(world, "remove", "n3", "--yes", "--force")
    await advance(5)
    with patch.object(lock_keeper, "save_lock_keys", side_effect=StoreFull("the disk is full")):
        await world.stop(machines.node("n2"))
        await world.start("n2")
        await until_listed(lambda: listed_on(world.node, "no_keeper_reached"))
        await advance(5)
        code, output = await world.run("remove", "n2", "--yes", "--force")
    assert code and "n2 is the last keeper" in output, output
