"""A recovery from a vault with several disks, of which one is missing or has lost its node."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from random import Random

import pytest

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.encoding.peer_messages import SupersedeRestorePoints
from dfs_core.errors import InvalidInput, NotFound
from dfs_core.limits import MIB
from dfs_core.model.ids import Address
from dfs_core.server import Node
from dfs_core.server.node_names import NAMES_NAME
from dfs_core.server.recovery.restore import SnapshotSummary, restore
from dfs_core.store.disks import snapshot_copies
from dfs_core.store.disks.disk_reader import SNAPSHOT_COPY_NAME
from dfs_core.store.disks.multi_disk_store import MultiDiskStore
from dfs_core.store.node_state import peek_document
from dfs_core.store.vault_reader import open_vault_reader
from tests.support.virtual_time import advance_until
from tests.world import CHUNK, World

KEYS = [f"file {number}" for number in range(12)]


@dataclass
class Backup:
    """A vault with three disks, and two snapshots with one and two versions of each file."""

    world: World
    vault: Node
    disks: list[Path]  # the first one has the root of the newest snapshot
    roots: list[Address]

    @property
    def address(self) -> str:
        return str(self.vault.ready_line["listen"])

    async def unplug(self, disks: list[Path]) -> None:
        await self.world.stop(self.vault)
        for disk in disks:
            disk.rename(disk.with_suffix(".away"))
        self.vault = await self.world.start("n2")

    async def restore(self, name: str, *sources: object) -> SnapshotSummary:
        sheet = RecoverySheet.parse(self.world.founded.recovery_sheet)
        how = {"agree": lambda _: True, "listen": "127.0.0.1:0", "capacity": 1 << 32}
        made = await asyncio.to_thread(restore, sheet, self.world.place / name, [*map(str, sources)], **how)
        return made.snapshot


def content(key: str, version: str = "new") -> bytes:
    return Random(key + version).randbytes(CHUNK)


def has(disk: Path, address: Address) -> bool:
    return open_vault_reader(disk).which([address])[0]


@pytest.fixture
async def backup(tmp_path: Path) -> AsyncIterator[Backup]:
    async with World.running(tmp_path) as world:
        yield await backed_up(world)


async def backed_up(world: World) -> Backup:
    world.on_disk.update(("n2", "n3"))
    world.resume("resync", "rebalance")
    vault = await world.join("vault")
    client = await world.client_of(vault)
    disks = [world.place / name for name in ("one", "two", "three")]
    for disk in disks:
        await client.add_disk(disk, 50 * MIB)
    await client.remove_disk(vault.data_dir)
    await advance_until(client.disks, lambda found: len(found) == 3)
    roots = []

    def copied_roots() -> list[Address]:
        return [root for disk in disks for root in roots if any(disk.glob(f"*/{SNAPSHOT_COPY_NAME}/{root}"))]

    for version in ("old", "new"):
        for key in KEYS:
            await world.client.store(key, content(key, version))
        await world.node.full.recovery.snapshot_worker.take()
        roots.append(Address(world.node.full.catalog.snapshots()[-1].root))
        await advance_until(lambda: copied_roots() == roots[-1:] * 3)
    return Backup(world, vault, sorted(disks, key=lambda disk: not has(disk, roots[-1])), roots)


async def test_a_restore_names_the_lost_machines_and_lift_dates_the_state(backup):
    world = backup.world
    await world.run("rename", str(world.node.node_id), "desk")
    await advance_until(lambda: b"desk" in (peek_document(backup.vault.data_dir, NAMES_NAME) or b""))
    await world.stop(world.node)

    for name, source in (("from directory", backup.vault.data_dir), ("restored", backup.address)):
        found = await backup.restore(name, source)
        assert found.named(found.lost) == "desk", name

    node = await world.start("restored")
    await node.full.recovery.introducer.step()
    await advance_until(lambda: bool(node.full.context.peers.alive()))
    taken = f"{datetime.fromtimestamp(found.taken_ms // 1000):%Y-%m-%d %H:%M:%S}"
    await world.run("dismiss", "lost_changes", node=node)
    _, output = await world.run("recovery", "lift", "--yes", node=node)
    assert f"state is from {taken}: later files, links and settings are gone" in output
    assert "the recovery has removed desk:" in output
    _, output = await advance_until(
        lambda: world.run("recovery", "missing", node=node), lambda ended: "nothing is missing" in ended[1]
    )
    assert f"nothing is missing up to {taken}" in output


async def test_a_missing_disk_is_named_and_costs_only_its_own_files(backup):
    world = backup.world
    missing, *sound = backup.disks
    catalog = world.node.full.catalog
    chunks = {key: catalog.chunks_of(catalog.current(key).version_id) for key in KEYS}
    on_it = {key for key in KEYS if any(has(missing, Address(address)) for address, _ in chunks[key])}
    await world.stop(world.node)
    await backup.unplug([missing])
    for name, sources, named in (
        ("from disks", sound, []),
        ("from directory", [backup.vault.data_dir], [str(missing)]),
        ("from address", [backup.address], [str(missing)]),
    ):
        found = await backup.restore(name, *sources)
        assert (found.number, found.keys, found.earlier, found.passed_over) == (2, len(KEYS), (), ()), name
        assert {each.key for each in found.lost_files if each.current} == on_it, name
        assert [each.path for each in found.missing_disks] == named

    found = await backup.restore("at another path", backup.vault.data_dir, missing.with_suffix(".away"))
    assert (found.missing_disks, found.lost_files) == ((), ())

    await backup.unplug(sound)
    with pytest.raises(NotFound, match=f"the disk {missing} of the vault"):
        await backup.restore("from nothing", backup.address)


async def test_a_snapshot_that_does_not_fit_on_the_disks_is_not_read_again_for_each_attempt(backup, monkeypatch):
    world, read, get = backup.world, [], MultiDiskStore.get
    catalog = world.node.full.catalog
    wanted = [address for key in KEYS for address, _ in catalog.chunks_of(catalog.current(key).version_id)]
    request = SupersedeRestorePoints(*backup.vault.hold.points.receipts[0].offer, False, b"".join(wanted))

    async def copies_after_request() -> int:
        await world.node.context.peers.call(backup.vault.node_id, request, timeout_s=10)
        return sum(any(disk.glob(f"*/{SNAPSHOT_COPY_NAME}/{wanted[0].hex()}")) for disk in backup.disks)

    monkeypatch.setattr(MultiDiskStore, "get", lambda store, address: read.append(address) or get(store, address))
    with monkeypatch.context() as patched:
        patched.setattr(snapshot_copies, "CAPACITY_PART_MAX", 8 * CHUNK / (150 * MIB))
        assert [await copies_after_request() for _ in range(2)] == [0, 0]
    assert len(read) == len(set(read))
    assert await copies_after_request() == 3


async def test_a_new_vault_takes_over_the_disks_and_the_snapshots_of_a_removed_one(backup):
    world = backup.world
    old = backup.vault.node_id
    await world.stop(backup.vault)
    shutil.rmtree(backup.vault.data_dir)
    world.pause("resync", "rebalance")
    new = await world.join("vault")
    client = await world.client_of(new)
    with pytest.raises(InvalidInput, match=f"dfs-core remove {old.short}"):
        await client.add_disk(backup.disks[0])
    code, text = await world.run("remove", old.short, "--yes")
    assert code == 0, text
    await advance_until(lambda: old not in new.context.members.layout.vaults)
    for disk in backup.disks:
        await client.add_disk(disk, 50 * MIB)
    await advance_until(lambda: new.hold.store.index.arrival_files.read().keys() == set(backup.roots))
    await advance_until(lambda: new.pointers.epoch)  # only then does it accept the recovery sheet
    await world.stop(world.node)
    found = await backup.restore("restored", new.ready_line["listen"])
    assert (found.number, found.keys, found.lost_files, found.earlier) == (2, len(KEYS), (), ())
