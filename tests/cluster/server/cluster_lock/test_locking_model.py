"""Locking, rotations, proofs, new and removed nodes and kills in a random order never lock the owner out.

`make soak WHAT=secret-rotation SEEDS=100` runs more seeds, and `DFS_ROTATION_SEEDS=7-7` selects seed 7 for pytest.

After each step, the newest proved sheet must open every encrypted node, also one that is off. At the end the cluster
is locked, every full node reads every file, and no earlier sheet opens any.
"""

from contextlib import suppress
from unittest.mock import patch

import pytest

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.errors import Refused
from dfs_core.local.lock_sheet import new_lock_sheet
from dfs_core.local.recovery_sheet_builder import read_recovery_sheet
from dfs_core.server.cluster_lock.sheet_proof import SheetProof
from tests.cluster.server.recovery.test_secrets_model import FIRST, FULL_NODES_MAX, LAST, STEPS, Owner
from tests.support.lock_machines import LockMachines
from tests.support.virtual_time import advance, advance_until
from tests.world import World

pytestmark = [pytest.mark.model, pytest.mark.needs("sqlite3mc")]


class LockingOwner(Owner):
    """The owner of three to five full nodes. `tested` is the newest sheet that was proved."""

    def __init__(self, world: World, seed: int) -> None:
        super().__init__(world, seed)
        self.machines = LockMachines(world)
        self.state = "none"

    async def set_up(self) -> None:
        self.world.resume("resync", "rebalance")
        await self.add_node()
        await self.add_node()
        await advance_until(self.world.client.status, lambda status: len(status.voters) == 3)
        await self.store()

    def possible_steps(self) -> list:
        steps = [self.rotate, self.cut_power, self.switch_off]
        steps += [self.prove, self.confirm] if self.state == "locked" else [self.lock, self.lock, self.lock]
        if self.absent:
            steps.append(self.switch_on)
        count = len(self.running + self.absent)
        if count < FULL_NODES_MAX:
            steps.append(self.add_node)
        if count > 3:
            steps += [self.remove, self.remove]
        return steps

    async def add_node(self) -> None:
        self.world.node = self.machines.node(self.random.choice(self.running))  # the inviter
        node = await self.machines.join(autolock=None)
        self.running.append(self.world.folders[node.node_id])
        await advance(10)

    async def remove(self) -> None:
        await self.switch_all_on()
        name = self.random.choice(self.running)
        node = self.machines.node(name).node_id
        await self.machines.switch_off(name)
        self.running.remove(name)
        await advance(5)
        code, said = await self.world.run("remove", str(node), "--yes", folder=self.random.choice(self.running))
        assert code == 0, said
        await advance(10)

    async def rotate(self) -> None:
        if self.state != "locking":
            await super().rotate()
            return
        with pytest.raises(Refused, match="being locked"):
            await (await self.client()).rotate_secret()

    async def confirm(self) -> None:
        """Confirm a sheet that the owner may not have."""
        client = await self.client()
        await client.confirm_recovery((await read_recovery_sheet(client)).text())

    async def prove(self) -> None:
        client = await self.client()
        self.tested = await read_recovery_sheet(client)
        self.printed.append(self.tested)
        await client.prove_sheet(self.tested.text())

    async def lock(self, *, is_killed: bool = True) -> None:
        """Begin or continue the locking on any node. It ends after a random step, or just before its last entry."""
        await self.switch_all_on()
        client = await self.client()
        await advance_until(client.status, lambda status: status.lock_obstacles == [], pause_s=0.25)
        if self.state == "none":
            self.tested = await new_lock_sheet(client)
            self.printed.append(self.tested)
        steps = iter(range(self.random.randrange(8) if is_killed else 1000))
        record, loses_last_entry = SheetProof.record, is_killed and self.random.random() < 0.3

        def count_step(_) -> None:
            if next(steps, None) is None:
                raise InterruptedError

        async def record_unless_killed(proof, state, *rest) -> None:
            if state == "locked" and loses_last_entry:
                raise Refused("killed", "the node was killed")
            await record(proof, state, *rest)

        with suppress(InterruptedError), patch.object(SheetProof, "record", record_unless_killed):
            try:
                await client.lock_cluster(self.tested.text(), count_step)
            except Refused as refused:
                assert refused.reason == "killed"
        await advance(3)
        status = await (await self.client()).status()
        self.state, self.epoch = status.cluster_lock.state, status.secret_epoch
        assert self.state != "none"
        assert not self.files_with(self.tested)

    def files_with(self, sheet: RecoverySheet) -> list:
        secret = sheet.secrets.epochs[sheet.secrets.current]
        return [path for path in self.world.place.rglob("*") if path.is_file() and secret in path.read_bytes()]

    async def switch_all_on(self) -> None:
        while self.absent:
            await self.switch_on()
        await advance(5)

    async def check_nodes(self) -> None:
        if self.state != "locked":
            await self.lock(is_killed=False)
        await super().check_nodes()
        assert self.with_autolock() == set(self.running)


@pytest.mark.parametrize("seed", range(FIRST, LAST + 1))
async def test_the_newest_proved_sheet_always_opens_every_node(own_world, seed):
    owner = LockingOwner(own_world, seed)
    await owner.set_up()
    for _ in range(STEPS):
        await owner.take_step()
    await owner.check_nodes()
