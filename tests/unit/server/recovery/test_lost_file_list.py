"""Which versions count as lost when an old catalog is ahead of the cluster's."""

from contextlib import closing
from copy import copy

from dfs_core.catalog.given_up import GIVEN_UP_CATALOGS, keep_vault_snapshot
from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.snapshot import write_snapshot
from dfs_core.server.databases.db_repair import CATALOG_NAME
from dfs_core.server.recovery.lost_file_list import LostFile, LostFileList, Progress


def reader_of_the_present_state(world, data_dir):
    """Return a reader whose catalog, in `data_dir`, gets none of the node's later changes."""
    data_dir.mkdir()
    write_snapshot(catalog_of(world), data_dir / CATALOG_NAME)
    reader = copy(world.node.full.reader)
    reader.catalog = CatalogReader(data_dir / CATALOG_NAME)
    return reader


def catalog_of(world):
    return world.place / world.folders[world.node.node_id] / CATALOG_NAME


async def test_earlier_versions_in_a_vaults_snapshot_are_lost_too_but_not_those_of_a_deleted_file(own_world, tmp_path):
    client = own_world.client
    data_dir = tmp_path / "behind"
    reader = reader_of_the_present_state(own_world, data_dir)
    with closing(reader.catalog):
        await client.store("a", b"deleted")
        assert (await own_world.run("rm", "a"))[0] == 0
        earlier = await client.store("a", b"earlier")
        current = await client.store("a", b"current")
        write_snapshot(catalog_of(own_world), tmp_path / "snapshot.sqlite")
        keep_vault_snapshot(tmp_path / "snapshot.sqlite", data_dir, own_world.node.node_id)
        (snapshot,) = data_dir.glob(GIVEN_UP_CATALOGS)
        lost = LostFileList(data_dir, reader, Progress())
        lost.add(snapshot.name, [snapshot.name])
    assert [file.number for file in lost.files] == [current.version, earlier.version]


async def test_an_empty_list_forgets_its_marks_without_reading_the_clusters_versions(own_world, tmp_path):
    data_dir = tmp_path / "behind"
    reader = reader_of_the_present_state(own_world, data_dir)
    reader.catalog.close()  # so any query raises
    progress = Progress()
    LostFile("deleted catalog", "a", 1).add_to(progress.counted)
    LostFileList(data_dir, reader, progress).drop_settled([])
    assert progress.counted == {}
