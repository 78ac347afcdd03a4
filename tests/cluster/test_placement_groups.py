"""When a new cluster turns on placement groups, and that every node then places chunks with them."""

from functools import partial

import pytest

from dfs_core.model.copies.layout import LEVEL_PLACEMENT_GROUPS
from dfs_core.replication.log import feature_level
from dfs_core.server.creation.cluster_init import init
from tests.support.lost_cluster import LostCluster
from tests.support.virtual_time import advance_until
from tests.world import CHUNK, World


@pytest.fixture
async def world(tmp_path):
    async with World.running(tmp_path) as made:
        yield made


async def has_groups(world: World) -> bool:
    """Return whether the cluster has groups after the leader has had its chance to turn them on."""
    await world.node.full.levels.place_groups_if_due()
    return world.node.full.catalog.layout().placement_groups


async def test_a_new_cluster_admits_older_releases_until_it_has_more_nodes_than_copies(world):
    await world.client.store("file", b"content" * CHUNK)
    vaults = [await world.join(), await world.join()]
    assert not await has_groups(world)
    assert world.node.full.catalog.level() < LEVEL_PLACEMENT_GROUPS
    fourth = await world.join()
    assert fourth.context.members.layout.placement_groups
    await advance_until(lambda: all(each.context.members.layout.placement_groups for each in vaults))


async def test_a_new_cluster_gets_groups_with_the_first_folder_that_has_its_own_number_of_copies(world):
    await world.client.set_copies("folder", 1)
    assert world.node.full.catalog.layout().placement_groups


async def test_a_new_cluster_gets_groups_when_it_is_set_to_fewer_copies_than_nodes(world):
    await world.join()
    await world.client.change_setting("copies", 1)
    assert world.node.full.catalog.layout().placement_groups


async def test_a_new_cluster_gets_groups_before_it_is_large(world, monkeypatch):
    monkeypatch.setattr(feature_level, "GROUPS_BY_CHUNKS", 1)
    await world.client.store("file", b"content" * CHUNK)
    await world.join()
    await advance_until(lambda: world.node.context.members.layout.placement_groups)


async def test_a_cluster_that_an_older_release_has_created_never_gets_groups_by_itself(tmp_path, monkeypatch):
    monkeypatch.setattr("tests.world.init", partial(init, placement_groups=False))
    async with World.running(tmp_path) as world:
        await world.client.set_copies("folder", 1)
        assert not await has_groups(world)


async def test_a_cluster_that_is_restored_from_a_vault_keeps_its_groups(tmp_path):
    async with LostCluster(tmp_path) as cluster:
        await cluster.full.full.levels.place_groups()
        await cluster.take_snapshot()
        await cluster.come_back()
        assert cluster.full.full.catalog.layout().placement_groups
        assert cluster.full.context.members.layout.placement_groups
        assert await cluster.full.retrieve("file") == cluster.data
