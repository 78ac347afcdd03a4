"""Finding the local files to upload."""

import stat

import pytest

from dfs_tui.transfers.scan import scan


@pytest.mark.parametrize("target", [b"private", b"private/a"])
async def test_a_selected_symlink_is_skipped_if_it_came_from_the_cluster(world, tmp_path, target):
    (tmp_path / "private").mkdir()
    (tmp_path / "private/a").write_text("mine")
    (tmp_path / "own").symlink_to("private")
    await world.client.store(world.key("link"), target, mode=stat.S_IFLNK | 0o777)
    await world.client.retrieve_path(world.key("link"), tmp_path / "link")
    found = await scan([str(tmp_path / "link"), str(tmp_path / "own")])
    assert [file.name for file in found.files] == ["own/a"]
    assert [skipped.path for skipped in found.skipped] == [str(tmp_path / "link")]
