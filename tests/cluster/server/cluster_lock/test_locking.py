"""`dfs-core lock` on real nodes: the proof of the sheet, the conversion, an interruption, and later sheets."""

import asyncio
import shlex
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from dfs_core import reader
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.errors import InvalidInput, Refused, StoreFull
from dfs_core.limits import GIB
from dfs_core.local.lock_sheet import new_lock_sheet, printing_command, with_new_secret
from dfs_core.local.recovery_sheet_builder import read_recovery_sheet
from dfs_core.server.cluster_lock import locking
from dfs_core.server.recovery.restore import restore, restore_secrets
from tests.support.lock_machines import LockMachines
from tests.support.locking_owner import NAMES, lock, lock_partly, opened_by, three_machines, until_offered
from tests.support.virtual_time import advance, advance_until

pytestmark = pytest.mark.needs("sqlite3mc")


def files_with_new_secret(world, sheet) -> list[Path]:
    secret = sheet.secrets.epochs[sheet.secrets.current]
    files = [path for name in NAMES for path in (world.place / name).rglob("*") if path.is_file()]
    return [path for path in files if secret in path.read_bytes()]


async def lock_state(world) -> str:
    return (await world.client.status()).cluster_lock.state


async def test_the_owner_prints_and_types_a_sheet_and_only_that_one_opens_the_nodes(own_world, monkeypatch):
    world, machines = own_world, await three_machines(own_world)
    await world.client.store("before", b"content")
    paper, stick = world.place / "paper", world.place / "stick"
    stick.mkdir()
    printer = shlex.join([sys.executable, "-c", f"open({str(paper)!r}, 'w').write(open(0).read())"])
    other = await new_lock_sheet(world.client)

    def answers():
        yield from ("yes", str(world.place / "sheet.txt"), "| false", f"| {printer}", str(stick), other.code())
        yield RecoverySheet.parse(paper.read_text()).code()

    code, said = await world.run("lock", answers=answers())
    assert code == 0, said
    for words in ("ALL FILES ARE LOST", "on the file system of", "not printed", "not the sheet", "add heartbeat"):
        assert words in said
    assert {each.name for each in stick.iterdir()} == set(reader.FILE_NAMES)
    sheet = RecoverySheet.parse(paper.read_text())
    assert opened_by(machines, sheet) == set(NAMES)
    assert not opened_by(machines, RecoverySheet.parse(world.founded.recovery_sheet))
    assert not files_with_new_secret(world, sheet)
    status = await world.client.status()
    assert (status.cluster_lock.state, status.secret_epoch, status.recovery_confirmed) == ("locked", 2, True)
    assert await read_recovery_sheet(world.client) == sheet
    await world.client.store("after", b"more")
    await machines.switch_off(*NAMES)
    machines.switch_on("n1", "n2")
    await machines.returns("n1", "n2")
    await advance(5)
    assert [await world.client.retrieve(key) for key in ("before", "after")] == [b"content", b"more"]


def test_the_sheet_is_not_given_to_the_print_queue_of_this_machine():
    for typed in ("| lp", "lp -d office", "|/usr/bin/lpr -h", "lp -H hold"):
        with pytest.raises(InvalidInput, match="print queue"):
            printing_command(typed)
    for typed in ("ssh laptop lp", "lp -h laptop", "lpr -Hlaptop"):
        assert printing_command(f"| {typed}") == typed.split()


async def test_nothing_is_locked_without_the_offer_or_without_the_whole_new_sheet(own_world):
    world, machines = own_world, LockMachines(own_world)
    first = RecoverySheet.parse(world.founded.recovery_sheet)
    await machines.add()
    await advance(3)
    with pytest.raises(Refused, match="the lock needs 3"):
        await world.client.lock_cluster(with_new_secret(first).text())
    code, said = await world.run("lock", "--new-sheet", "-")
    assert code != 0 and "the lock needs 3" in said and "dfsr1" not in said
    await machines.add()
    await until_offered(world)
    code, printed = await world.run("lock", "--new-sheet", "-")
    new = RecoverySheet.parse(printed)
    for options, given, words in (
        ((), new.text(), "add --yes"),
        (("--yes",), first.text(), "not the new sheet"),
        (("--yes",), new.code()[:-8], "cut short"),
    ):
        code, said = await world.run("lock", *options, given=given)
        assert code != 0 and words in said
    with pytest.raises(Refused, match="not locked"):
        await world.client.prove_sheet(first.text())
    await world.client.rotate_secret()
    code, said = await world.run("lock", "--yes", given=new.text())
    assert code != 0 and "got secret epoch 2 from another" in said
    assert not any(map(machines.slots, NAMES))


async def test_an_interrupted_locking_continues_on_another_node_and_only_with_its_sheet(own_world):
    world, machines = own_world, await three_machines(own_world)
    first = RecoverySheet.parse(world.founded.recovery_sheet)
    sheet = await lock_partly(world)
    assert len(opened_by(machines, sheet)) == 1 and not opened_by(machines, first)
    for command, given in (
        (("rotate",), ""),
        (("recovery", "show"), ""),
        (("recovery", "check"), first.text()),
        (("lock",), with_new_secret(first).text()),
    ):
        code, said = await world.run(*command, given=given)
        assert code != 0 and "the sheet that the locking began with" in said
    assert (await world.run("recovery", "check", given=sheet.text()))[0] == 0
    plain = next(name for name in NAMES if not machines.slots(name))
    await machines.switch_off(plain)
    (world.place / plain / "secrets/cluster").unlink()
    assert restore_secrets(sheet, world.place / plain)
    assert not files_with_new_secret(world, sheet)
    assert (await world.start(plain)).full.replica.keyring.current == 1
    code, said = await world.run("lock", folder="n3", given=sheet.text())
    assert code == 0, said
    assert opened_by(machines, sheet) == set(NAMES) and not files_with_new_secret(world, sheet)


@pytest.mark.parametrize("is_begun", [False, True])
async def test_the_sheet_of_an_unfinished_locking_restores_the_cluster(own_world, is_begun):
    world, machines = own_world, await three_machines(own_world)
    world.resume("resync", "rebalance")
    await machines.add("vault")
    await world.client.store("file", b"content")
    sheet = await (lock_partly(world) if is_begun else new_lock_sheet(world.client))
    vault, newest = machines.node("n4"), (await world.client.take_snapshot()).snapshots[-1].number
    await advance_until(lambda: newest in [each.number for each in vault.hold.points.receipts])
    code, said = await world.run("recovery", "drill", given=sheet.text())
    assert code == 0, said
    await machines.switch_off(*NAMES)
    options = {"agree": lambda _: True, "listen": "127.0.0.1:0", "capacity": GIB}
    await asyncio.to_thread(restore, sheet, world.place / "restored", [str(vault.ready_line["listen"])], **options)
    restored = await world.start("restored")
    await advance_until(restored.full.context.peers.alive)
    client = await world.client_of(restored)
    assert await client.retrieve("file") == b"content"
    assert (await client.status()).cluster_lock.state == "none"
    assert await read_recovery_sheet(client) == sheet


async def test_after_a_rotation_the_old_sheet_opens_every_node_until_the_new_one_is_proved(own_world):
    world, machines = own_world, await three_machines(own_world)
    old = await lock(world)
    await world.client.rotate_secret()
    new = await read_recovery_sheet(world.client)
    await world.client.confirm_recovery(new.text())
    code, said = await world.run("lock", given=old.text())
    assert code != 0 and "out of date" in said
    await advance(10)
    assert opened_by(machines, old) == set(NAMES)
    assert (await world.run("lock", given=new.text()))[0] == 0
    await advance_until(lambda: not opened_by(machines, old))
    assert opened_by(machines, new) == set(NAMES)

    await world.client.rotate_secret()
    newest = await read_recovery_sheet(world.client)
    assert (await world.run("recovery", "confirm", given=newest.text()))[0] == 0, "the entered copy is a proof too"
    await advance_until(lambda: not opened_by(machines, new))

    code, said = await world.run("recovery", "export", str(world.place / "sheet.txt"))
    assert code != 0 and "USB stick" in said and not (world.place / "sheet.txt").exists()


async def test_a_node_that_joined_without_the_lock_is_locked_with_another_sheet(own_world):
    world, machines = own_world, await three_machines(own_world)
    exposed = await lock(world)
    await machines.add()
    await until_offered(world)
    code, said = await world.run("lock", given=exposed.text())
    assert code == 0 and "--new-sheet" in said and not machines.slots("n4")
    new = await new_lock_sheet(world.client)
    code, said = await world.run("lock", given=new.text())
    assert code == 0, said
    await advance_until(lambda: not opened_by(machines, exposed, (*NAMES, "n4")))
    assert opened_by(machines, new, (*NAMES, "n4")) == {*NAMES, "n4"}


async def test_autolock_off_ends_a_locking_and_a_secret_that_it_decrypts_locks_nothing_again(own_world, monkeypatch):
    world, machines = own_world, await three_machines(own_world)
    sheet = await new_lock_sheet(world.client)
    with monkeypatch.context() as last_step, pytest.raises(StoreFull):
        last_step.setattr(locking, "recovery_authority", Mock(side_effect=StoreFull("the disk is full")))
        await world.client.lock_cluster(sheet.text())
    for name in NAMES:
        code, said = await world.run("autolock", "off", "--yes", folder=name)
        assert code == 0, said
        await advance(5)
    assert await lock_state(world) == "declined"
    await until_offered(world)
    with pytest.raises(Refused, match="has been on the disk"):
        await world.client.lock_cluster(sheet.text())
    assert opened_by(machines, await lock(world)) == set(NAMES)
