"""Rotations, absent and new nodes, reboots and confirmations in a random order never cost a file or a secret.

`make soak WHAT=secret-rotation SEEDS=100` runs more seeds, and `DFS_ROTATION_SEEDS=7-7` selects seed 7 for pytest.

The nodes are with and without autolock. After each step, the last tested sheet must unlock every node. At the end,
every full node must read every file and print the same sheet, which must restore them all.
"""

import asyncio
import os
from contextlib import suppress
from random import Random

import pytest

from dfs_core.client import Client
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.errors import Refused
from dfs_core.limits import GIB
from dfs_core.local.recovery_sheet_builder import read_recovery_sheet
from dfs_core.server.recovery.restore import restore
from tests.support.autolock_machines import Machines
from tests.support.virtual_time import advance, advance_until
from tests.world import CHUNK, World

pytestmark = [pytest.mark.model, pytest.mark.needs("sqlite3mc")]

FIRST, LAST = map(int, os.environ.get("DFS_ROTATION_SEEDS", "1-2").split("-"))
STEPS, FULL_NODES_MAX = 14, 5
VAULT = "n2"


class Owner:
    """The owner of a vault and some full nodes. n3 has autolock, n1 has none, and each other node may have it."""

    def __init__(self, world: World, seed: int) -> None:
        self.world, self.machines, self.random = world, Machines(world), Random(seed)
        self.running, self.absent = ["n1"], []
        self.files: dict[str, bytes] = {}
        self.tested = RecoverySheet.parse(world.founded.recovery_sheet)
        self.printed = [self.tested]
        self.epoch = 1

    async def set_up(self) -> None:
        self.world.resume("resync", "rebalance")
        self.machines.listen_at("n1", str(self.world.node.ready_line["listen"]))
        await self.world.client.confirm_recovery()
        await self.machines.join("vault")
        await self.add_node()
        await self.add_node()
        await advance_until(self.world.client.status, lambda status: len(status.voters) == 3)
        await self.store()

    def possible_steps(self) -> list:
        steps = [self.rotate, self.rotate, self.print_sheet, self.confirm, self.cut_power]
        if self.absent:
            steps.append(self.switch_on)
        if len(self.running + self.absent) < FULL_NODES_MAX:
            steps.append(self.add_node)
        return [*steps, self.switch_off, self.switch_off]

    async def take_step(self) -> None:
        step = self.random.choice(self.possible_steps())
        print(step.__name__, "with", self.running)
        await step()
        await advance(5)
        assert self.unlocked_by(self.tested) == self.with_autolock()

    async def client(self, name: str = "") -> Client:
        """Return a client of this or a random running node, once that has a leader."""
        client = await self.world.client_of(self.machines.node(name or self.random.choice(self.running)))
        await advance_until(client.settings, lambda settings: not settings.stale)
        return client

    def with_autolock(self) -> set[str]:
        return set(filter(self.machines.slots, self.running + self.absent))

    def unlocked_by(self, sheet: RecoverySheet) -> set[str]:
        secrets = sheet.secrets.epochs
        return {name for name in self.with_autolock() if self.machines.slots(name).open_with_secrets(secrets)}

    # -- steps

    async def store(self) -> None:
        key = f"file {len(self.files)}"
        self.files[key] = self.random.randbytes(self.random.choice((10, CHUNK + 10)))
        await (await self.client()).store(key, self.files[key])

    async def rotate(self) -> None:
        self.epoch = (await (await self.client()).rotate_secret()).epoch
        await self.store()

    async def print_sheet(self, name: str = "") -> None:
        sheet = await read_recovery_sheet(await self.client(name))
        assert sheet.epochs == tuple(range(1, self.epoch + 1))
        assert self.unlocked_by(sheet) == self.with_autolock()
        self.printed.append(sheet)

    async def confirm(self) -> None:
        """Confirm without a sheet, and then with one that may be out of date."""
        if self.random.random() < 0.5:
            await self.print_sheet()
        client, sheet = await self.client(), self.printed[-1]
        with suppress(Refused):
            await client.confirm_recovery()
        with suppress(Refused):
            await client.confirm_recovery(sheet.text())
            self.tested = sheet
        assert (await client.status()).recovery_confirmed == (sheet.secrets.current == self.epoch)

    async def add_node(self) -> None:
        self.world.node = self.machines.node(self.random.choice(self.running))  # the inviter
        node = await self.machines.join(autolock=self.running == ["n1"] or self.random.random() < 0.5)
        self.running.append(self.world.folders[node.node_id])
        await advance(5)

    async def switch_off(self) -> None:
        """Switch a node off, unless the others would have no majority."""
        name = self.random.choice(self.running)
        voters = (await (await self.client()).status()).voters
        others = {str(self.machines.node(each).node_id) for each in self.running if each != name}
        if 2 * len(others.intersection(voters)) > len(voters):
            await self.machines.switch_off(name)
            self.running.remove(name)
            self.absent.append(name)

    async def switch_on(self) -> None:
        """Start the node that has been absent for longest, and let its keepers unlock it."""
        name = self.absent.pop(0)
        self.machines.switch_on(name)
        await self.machines.returns(name)
        self.running.append(name)

    async def cut_power(self) -> None:
        """Reboot all running full nodes, and unlock them with the tested sheet."""
        await self.machines.switch_off(*self.running)
        for name in self.running:
            if self.machines.slots(name):
                code, said = await self.world.run("unlock", folder=name, given=self.tested.text())
                assert code == 0, said
            await self.world.start(name)
        await self.client()

    # -- the end of a run

    async def check_nodes(self) -> None:
        while self.absent:
            await self.switch_on()
        await advance(10)
        for name in self.running:
            await self.check_files(name)
            await self.print_sheet(name)
        assert len({sheet.code() for sheet in self.printed[-len(self.running) :]}) == 1, "so one restore tests all"
        replaced = [sheet for sheet in self.printed if sheet.secrets.current < self.tested.secrets.current]
        assert not any(map(self.unlocked_by, replaced))

    async def check_restore(self) -> None:
        vault = self.machines.node(VAULT)
        newest = (await (await self.client()).take_snapshot()).snapshots[-1].number
        await advance_until(lambda: newest in [each.number for each in vault.hold.points.receipts])
        await self.machines.switch_off(*self.running)
        place, addresses = self.world.place / "restored", [str(vault.ready_line["listen"])]
        options = {"agree": lambda _: True, "listen": "127.0.0.1:0", "capacity": GIB}
        await asyncio.to_thread(restore, self.printed[-1], place, addresses, **options)
        restored = await self.world.start(place.name)
        await advance_until(restored.full.context.peers.alive)
        await self.check_files(place.name)

    async def check_files(self, name: str) -> None:
        client = await self.client(name)
        for key, content in self.files.items():
            assert await client.retrieve(key) == content


@pytest.mark.parametrize("seed", range(FIRST, LAST + 1))
async def test_every_full_node_reads_every_file_and_its_sheet_restores_them(own_world, seed):
    owner = Owner(own_world, seed)
    await owner.set_up()
    for _ in range(STEPS):
        await owner.take_step()
    await owner.check_nodes()
    await owner.check_restore()
