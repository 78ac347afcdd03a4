"""A new cluster has all features from its first entry, and an older one gets them before its first change."""

import pytest

from dfs_core.model.copies.layout import BASE_LEVEL, FEATURE_LEVEL
from dfs_core.model.ids import ClusterId
from dfs_core.replication.workers import feature_level
from dfs_core.server.status import status_source
from tests.support.lost_cluster import LostCluster
from tests.support.virtual_time import advance, advance_until
from tests.world import CHUNK


async def test_a_new_cluster_needs_no_later_step(own_world):
    await own_world.client.set_worker("level", "pause")
    vault = await own_world.join()
    assert own_world.node.full.catalog.level() == FEATURE_LEVEL
    assert vault.context.members.layout.placement_groups


async def test_the_first_change_in_an_older_cluster_is_made_at_the_base_level(own_world, monkeypatch):
    """At level 0, the catalog would drop the key's limits. Neither the leader's worker nor a silent member matters."""
    with monkeypatch.context() as patch:
        await own_world.found_at_level(0, patch)
        await own_world.end(await own_world.join("vault"))
        await own_world.client.set_worker("level", "pause")
    assert own_world.node.full.catalog.level() == 0

    await own_world.client.create_access("phone", bucket="family", prefix="photos/")

    (key,) = await own_world.client.list_access()
    assert (key.bucket, key.prefix) == ("family", "photos/")


async def test_an_idle_older_cluster_reaches_the_newest_level_and_keeps_its_placement(own_world, monkeypatch):
    with monkeypatch.context() as patch:
        await own_world.found_at_level(0, patch)
    async with own_world.stopped():
        pass
    await advance_until(own_world.node.full.catalog.level, lambda level: level == FEATURE_LEVEL)
    await advance(5)
    assert not own_world.node.full.catalog.layout().placement_groups


async def test_the_newest_level_waits_for_a_node_of_an_older_release(own_world, monkeypatch):
    with monkeypatch.context() as older_vault:
        with monkeypatch.context() as older_leader:
            await own_world.found_at_level(BASE_LEVEL, older_leader)
            older_vault.setattr(status_source, "FEATURE_LEVEL", BASE_LEVEL)
            vault = await own_world.join("vault")
        await advance(5)
        assert own_world.node.full.catalog.level() == BASE_LEVEL
        await own_world.end(vault)
    await advance(5)
    assert own_world.node.full.catalog.level() == BASE_LEVEL

    await own_world.start("n2")

    await advance_until(own_world.node.full.catalog.level, lambda level: level == FEATURE_LEVEL)


@pytest.mark.parametrize(("copies", "is_large", "gets_groups"), [(2, True, True), (1, False, True), (1, True, False)])
async def test_a_cluster_whose_id_asks_for_groups_gets_them_unless_much_data_would_move(
    own_world, monkeypatch, copies, is_large, gets_groups
):
    await own_world.found_again(placement_groups=False, copies=2)
    await own_world.join("full")
    await own_world.client.change_setting("copies", copies)
    await own_world.client.store("file", b"content" * CHUNK)
    if is_large:
        monkeypatch.setattr(feature_level, "GROUPS_BY_CHUNKS", 1)
    monkeypatch.setattr(ClusterId, "groups_by_default", True)
    await own_world.put("a")
    await advance(5)
    assert own_world.node.full.catalog.layout().placement_groups == gets_groups


async def test_a_cluster_that_is_restored_from_a_vault_keeps_its_groups(tmp_path):
    async with LostCluster(tmp_path) as cluster:
        await cluster.take_snapshot()
        await cluster.come_back()
        assert cluster.full.full.catalog.layout().placement_groups
        assert cluster.full.context.members.layout.placement_groups
        assert await cluster.full.retrieve("file") == cluster.data
