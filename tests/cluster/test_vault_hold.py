"""What was stored stays restorable for the hold of the vaults, whatever clients, operators and full nodes order."""

import asyncio
from typing import Any

import pytest

from dfs_core.encoding.admin_messages import ChangeLayout, MemberChange, RotateSecret, TakeSnapshot
from dfs_core.encoding.control_messages import ChangeSetting, CollectNow, ConfirmRecovery, RemoveKeys, RemoveMember
from dfs_core.errors import NotEnoughCopies, NotFound
from dfs_core.limits import MIB
from dfs_core.model.ids import Address
from dfs_core.store.deletion_hold_index import DeletionHoldIndex
from tests.simulation.attacker import HIGHEST, taken_over
from tests.simulation.attacks import CARRIED_OUT_S, FILES, Past, attack, attacked, stolen_laptop
from tests.simulation.cluster import SimCluster


async def steal_a_laptop(cluster: SimCluster, past: Past) -> None:
    first, vaults = cluster.nodes[0], [str(place.node_id) for place in past.vaults]
    thief = await stolen_laptop(cluster)
    await thief.order(
        first,
        *(ChangeSetting(name, 0) for name in ("grace_ms", "history_ms")),
        RemoveKeys(list(FILES), purge=True),
        CollectNow(),
        RotateSecret(),
        ConfirmRecovery(),
        *[TakeSnapshot()] * 10,
    )
    await asyncio.sleep(CARRIED_OUT_S)
    await thief.order(
        first,
        CollectNow(),
        ChangeLayout([MemberChange(vault, state="draining") for vault in vaults]),
        *(RemoveMember(vault, force=True) for vault in vaults),
    )
    await asyncio.sleep(CARRIED_OUT_S)
    for place in cluster.full_nodes:
        await cluster.kill(place, silently=True)
    await past.check()


async def lie_as_a_full_node(cluster: SimCluster, past: Past) -> None:
    """It is the only voter, and everything on the vaults is condemned."""
    attacker = await taken_over(cluster, cluster.full_nodes[-1])
    for place in cluster.full_nodes:
        await cluster.kill(place, silently=True)
    attacker.verdict = HIGHEST, sorted(set[Address]().union(*past.chunks.values()))
    links = [await attacker.reach(place) for place in past.vaults]
    await asyncio.sleep(CARRIED_OUT_S)
    assert attacker.told >= len(past.vaults), "the vaults asked it"
    for link in links:
        await link.close("done")
    await past.check()


@pytest.mark.parametrize("story", [steal_a_laptop, lie_as_a_full_node])
def test_without_the_hold_files_are_lost(tmp_path, story):
    attacked(1, tmp_path / "held", story)  # the first sheet brings every file back from the vault
    with pytest.raises((AssertionError, NotFound), match="has lost"):
        attacked(1, tmp_path / "off", story, hold="off")


def test_with_a_record_of_the_newest_snapshot_only_files_are_lost(tmp_path, monkeypatch):
    add = DeletionHoldIndex.add_root

    def add_instead(index: DeletionHoldIndex, *arrived: Any) -> None:
        add(index, *arrived)
        with index.reading() as connection:
            connection.execute("DELETE FROM root WHERE up_s < (SELECT max(up_s) FROM root)")

    monkeypatch.setattr(DeletionHoldIndex, "add_root", add_instead)
    with pytest.raises(AssertionError, match="has lost every state"):
        attacked(1, tmp_path, steal_a_laptop)


@pytest.mark.parametrize("seed", [1, 2, 314])  # the last one sends an access key with an unknown right
def test_random_orders_take_nothing_from_a_vault(seed):
    attack(seed)


def test_a_vault_that_is_filled_keeps_the_past_and_its_space_returns(tmp_path):
    async def fill(cluster: SimCluster, past: Past) -> None:
        first, (vault,) = cluster.nodes[0], past.vaults
        store = vault.ready.hold.store
        store.ceiling_bytes = (await store.usage()).stored_bytes + MIB
        vault.store.set_capacity(store.ceiling_bytes)
        thief = await stolen_laptop(cluster)
        began_s = store.up_s
        await thief.order(first, ChangeLayout([MemberChange(str(vault.node_id), capacity=2**50)]))
        with pytest.raises(NotEnoughCopies, match="too little room"):
            for number in range(30):
                await cluster.ask(first, first.ready.store(f"junk {number}", cluster.random.randbytes(100_000)))
        assert (await store.usage()).capacity_bytes == store.ceiling_bytes, "the layout cannot raise it"
        orders = RemoveKeys([*FILES, *(f"junk {number}" for number in range(30))], purge=True)
        await thief.order(first, ChangeSetting("grace_ms", 0), orders, CollectNow())
        old = past.chunks[vault.number]

        def held() -> set[Address]:
            return set(vault.store.chunks) - set(vault.stored)

        await cluster.until(lambda: bool(held() & old and held() - old), "files and junk are ordered away", 60.0)
        await asyncio.sleep(CARRIED_OUT_S)
        await past.check()
        old_held = held() & old

        # the owner frees the junk, and later the rest goes by itself
        await store.save()
        junk_held = store.index.count_matching(arrived_s=began_s, release=True)
        assert junk_held.chunks
        assert await store.free() == junk_held.chunks
        await past.check()
        await asyncio.sleep(150.0)
        assert not old_held & set(vault.store.chunks)

    attacked(1, tmp_path, fill, hold="2m")
