"""The guide "Carrying a vault" of docs/vaults.md, with its commands as printed. Each start gives a node a new port."""

import shlex
from random import Random
from unittest.mock import patch

from tests.support.manual import blocks_under
from tests.support.virtual_time import advance, advance_until
from tests.world import World

MUTE, UNMUTE = blocks_under("vaults.md", "Carrying a vault")
AWAY, MUTE_FEW, BACK = blocks_under("vaults.md", "With only one full node")
((RESTORE,),) = blocks_under("vaults.md", "The way back after a fire")


class Owner:
    """Has a cluster with the vault `attic`, and follows the guide."""

    def __init__(self, world: World) -> None:
        self.world, self.files = world, dict[str, bytes]()

    async def fill_vault(self, full_nodes: int) -> None:
        world = self.world
        world.resume("resync", "rebalance")
        await world.client.change_setting("copies", max(2, full_nodes))
        await world.client.change_setting("out_ms", 1000)
        for _ in range(full_nodes - 1):
            await world.join("full")
        await self.store("photo")
        self.vault = await world.join(name="attic")
        await self.await_backup()

    async def store(self, key: str) -> None:
        self.files[key] = Random(key).randbytes(300_000)
        await self.world.node.store(key, self.files[key])

    async def await_backup(self) -> None:
        await self.world.node.full.recovery.snapshot_worker.take()
        await advance_until(
            self.world.node.status, lambda now: now.vaults.restorable and not now.vaults.newer and not now.repair.left
        )

    async def follow(self, commands: list[str]) -> None:
        for command in commands:
            code, said = await self.world.run(*shlex.split(command.replace("$NODE", "attic"))[1:])
            assert code == 0, said

    async def shut_vault_down(self) -> None:
        await self.world.end(self.vault)
        await advance(12)

    async def start_vault_elsewhere(self) -> None:
        before = self.vault.ready_line["listen"]
        self.vault = await self.world.start(self.world.folders[self.vault.node_id])
        assert self.vault.ready_line["listen"] != before

    async def arrive(self) -> None:
        """Start the vault at its new site, and check that it gets only the chunks that it lacks."""
        store = self.world.chunks[self.vault.node_id]
        had = set(store.chunks)
        with patch.object(store, "put", wraps=store.put) as put:
            await self.start_vault_elsewhere()
            await advance_until(lambda: self.vault.node_id in self.world.node.full.context.peers.alive())
            await self.await_backup()
        assert sorted(call.args[0] for call in put.call_args_list) == sorted(store.chunks.keys() - had)
        assert had < store.chunks.keys()

    async def carry_with_one_full_node(self, key: str) -> None:
        await self.follow(AWAY)
        await self.shut_vault_down()
        await self.follow([*MUTE_FEW, MUTE[1]])
        await self.store(key)
        await self.arrive()
        await self.follow([*BACK, UNMUTE[1]])
        await advance(5)
        chunks = self.world.chunks
        assert chunks[self.world.node.node_id].chunks.keys() >= chunks[self.vault.node_id].chunks.keys()


async def test_three_full_nodes_repair_while_the_vault_travels(tmp_path):
    async with World.running(tmp_path) as world:
        await (owner := Owner(world)).fill_vault(3)
        await world.end(owner.vault)
        await advance(4)
        await owner.follow(MUTE)
        await owner.store("letter")
        await advance_until(world.client.health, lambda found: found.state == "HEALTHY")
        await owner.arrive()
        await owner.follow(UNMUTE)


async def test_the_vault_of_one_full_node_travels_away_comes_back_after_a_fire_and_leaves_again(tmp_path):
    async with World.running(tmp_path) as world:
        await (owner := Owner(world)).fill_vault(1)
        await owner.carry_with_one_full_node("letter")

        await world.stop(world.node)
        await world.stop(owner.vault)
        await owner.start_vault_elsewhere()
        (sheet := tmp_path / "sheet").write_text(world.founded.recovery_sheet)
        words = RESTORE.replace("$VAULT", owner.vault.ready_line["listen"]).split()[2:]
        code, said = await world.run(*words, str(sheet), "--listen", "127.0.0.1:0", folder="new")
        assert code == 0, said
        world.node = await world.start("new")
        await advance_until(world.node.full.context.peers.alive)
        await owner.await_backup()

        await owner.follow(AWAY)
        await owner.shut_vault_down()
        assert {key: await world.node.retrieve(key) for key in owner.files} == owner.files
        await owner.store("claim")
        await owner.arrive()


async def test_a_failed_upload_names_the_vault_that_is_out_and_the_previews_of_one_copy_warn(tmp_path):
    async with World.running(tmp_path) as world:
        await (owner := Owner(world)).fill_vault(1)
        await owner.store("films/one")
        await world.end(owner.vault)
        await advance_until(lambda: owner.vault.node_id not in world.node.full.context.members.layout.storing_nodes)
        (tmp_path / "file").write_bytes(Random(1).randbytes(100_000))
        code, said = await world.run("put", str(tmp_path / "file"))
        assert code and "could be made: attic: " in said
        assert "copies 1" not in (await world.run("health"))[1]
        for command in (("settings", "copies", "1"), ("copies", "films", "1")):
            assert "the only copy moves to the vault attic" in (await world.run(*command, given="no\n"))[1]
