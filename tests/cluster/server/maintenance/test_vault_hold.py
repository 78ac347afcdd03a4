"""Stored files stay restorable during the vaults' deletion hold, whatever clients, operators or full nodes request."""

import asyncio
from typing import Any

import pytest

from dfs_core.encoding.admin_messages import ChangeLayout, MemberChange, RotateSecret, TakeSnapshot
from dfs_core.encoding.control_messages import ChangeSetting, CollectNow, ConfirmRecovery, RemoveKeys, RemoveMember
from dfs_core.errors import NotEnoughCopies, NotFound
from dfs_core.limits import MIB
from dfs_core.model.ids import Address
from dfs_core.store.hold import deletion_hold_index
from dfs_core.store.hold.deletion_hold_index import DeletionHoldIndex
from tests.ablations import with_and_without_rule
from tests.soak.simulation.attacker import INT64_MAX, compromise_node
from tests.soak.simulation.attacks import FILES, TAKE_EFFECT_S, Baseline, attack, run_attack, stolen_laptop
from tests.soak.simulation.cluster import SimCluster


async def steal_a_laptop(cluster: SimCluster, baseline: Baseline) -> None:
    first, vaults = cluster.nodes[0], [str(node.node_id) for node in baseline.vaults]
    thief = await stolen_laptop(cluster)
    await thief.send(
        first,
        *(ChangeSetting(name, 0) for name in ("grace_ms", "history_ms")),
        RemoveKeys(list(FILES), purge=True),
        CollectNow(),
        RotateSecret(),
        ConfirmRecovery(),
        *[TakeSnapshot()] * 10,
    )
    await asyncio.sleep(TAKE_EFFECT_S)
    await thief.send(
        first,
        CollectNow(),
        ChangeLayout([MemberChange(vault, state="draining") for vault in vaults]),
        *(RemoveMember(vault, force=True) for vault in vaults),
    )
    await asyncio.sleep(TAKE_EFFECT_S)
    for node in cluster.full_nodes:
        await cluster.kill(node, silently=True)
    await baseline.check()


async def lie_as_a_full_node(cluster: SimCluster, baseline: Baseline) -> None:
    """Impersonate a full node that claims to be the only voter and condemns every chunk on the vaults."""
    attacker = await compromise_node(cluster, cluster.full_nodes[-1])
    for node in cluster.full_nodes:
        await cluster.kill(node, silently=True)
    attacker.deletion_record = INT64_MAX, sorted(set[Address]().union(*baseline.chunks.values()))
    links = [await attacker.connect(node) for node in baseline.vaults]
    await asyncio.sleep(TAKE_EFFECT_S)
    assert attacker.records_served >= len(baseline.vaults), "the vaults must have fetched the forged record"
    for link in links:
        await link.close("done")
    await baseline.check()


@pytest.mark.parametrize("scenario", [steal_a_laptop, lie_as_a_full_node])
@with_and_without_rule
def test_without_the_hold_files_are_lost(tmp_path, scenario, monkeypatch, has_rule):
    if has_rule:
        run_attack(1, tmp_path / "held", scenario)  # the original recovery sheet restores every file
        return
    monkeypatch.setattr(deletion_hold_index, "IS_KEPT", "0")
    with pytest.raises((AssertionError, NotFound), match="has lost"):
        run_attack(1, tmp_path / "off", scenario, hold="off")


@pytest.mark.ablation
def test_if_a_vault_recorded_only_the_newest_snapshot_files_would_be_lost(tmp_path, monkeypatch):
    add = DeletionHoldIndex.add_root

    def add_instead(index: DeletionHoldIndex, *arrived: Any) -> None:
        add(index, *arrived)
        with index.reading() as connection:
            connection.execute("DELETE FROM root WHERE up_s < (SELECT max(up_s) FROM root)")

    monkeypatch.setattr(DeletionHoldIndex, "add_root", add_instead)
    with pytest.raises(AssertionError, match="has lost every snapshot"):
        run_attack(1, tmp_path, steal_a_laptop)


@pytest.mark.model
@pytest.mark.parametrize("seed", [1, 2, 314])  # seed 314 sends an access key with an unknown permission
def test_random_requests_delete_nothing_from_a_vault(seed):
    attack(seed)


def test_a_vault_filled_with_junk_keeps_held_chunks_and_frees_the_space_later(tmp_path):
    async def fill(cluster: SimCluster, baseline: Baseline) -> None:
        first, (vault,) = cluster.nodes[0], baseline.vaults
        store = vault.ready.hold.store
        store.ceiling_bytes = (await store.usage()).stored_bytes + MIB
        vault.store.set_capacity(store.ceiling_bytes)
        thief = await stolen_laptop(cluster)
        began_s = store.up_s
        await thief.send(first, ChangeLayout([MemberChange(str(vault.node_id), capacity=2**50)]))
        with pytest.raises(NotEnoughCopies) as refused:
            for number in range(30):
                await cluster.ask(first, first.ready.store(f"junk {number}", cluster.random.randbytes(100_000)))
        assert refused.value.lacks_room  # by the vault, or beforehand if it has reported that it is full
        assert (await store.usage()).capacity_bytes == store.ceiling_bytes, "the layout cannot raise it"
        purge = RemoveKeys([*FILES, *(f"junk {number}" for number in range(30))], purge=True)
        await thief.send(first, ChangeSetting("grace_ms", 0), purge, CollectNow())
        old = baseline.chunks[vault.number]

        def held() -> set[Address]:
            return set(vault.store.chunks) - set(vault.stored)

        await cluster.until(lambda: bool(held() & old and held() - old), "files and junk are in the hold", 60.0)
        await asyncio.sleep(TAKE_EFFECT_S)
        await baseline.check()
        old_held = held() & old

        # The owner frees the junk. The other chunks are freed a hold after their restore point is superseded.
        await store.save()
        junk_held = store.index.count_matching(arrived_s=began_s, release=True)
        assert junk_held.chunks
        assert await store.free() == junk_held.chunks
        await baseline.check()
        await cluster.until(lambda: not old_held & set(vault.store.chunks), "the files are freed", 300.0)

    run_attack(1, tmp_path, fill, hold="2m")
