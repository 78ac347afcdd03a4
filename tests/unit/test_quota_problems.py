"""Refused uploads as a problem, and the history of a folder with a quota in a cluster that is nearly full."""

import os
import re
import shlex

import pytest

from dfs_core.client import NotEnoughCopies, QuotaExceeded
from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.encoding.control_messages import SmallFile
from dfs_core.limits import KIB, MIB
from dfs_core.problems.kinds import without_names
from dfs_core.server.space import quota_history, refused_uploads
from tests.cluster.problems.table import listed_on
from tests.support.drive import begun, visiting
from tests.support.shared_address import stall
from tests.support.virtual_time import advance, advance_until
from tests.world import own_world

__all__ = ["own_world"]
pytestmark = pytest.mark.asyncio(loop_scope="module")


async def shown(node, kind):
    (problem,) = await advance_until(lambda: listed_on(node, kind))
    assert "private" not in repr(without_names(problem))
    return problem


def small_file(key, size):
    return SmallFile(key, new_upload_id(), 0, 0, os.urandom(size))


async def follow(world, problem, verb):
    arguments = shlex.split(re.search(rf"'dfs-core ({verb} [^']*)'", problem.remedy.text)[1])
    code, output = await world.run(*arguments)
    assert code == 0, output


async def limit_capacity(world, node, capacity):
    code, output = await world.run("layout", "set", str(node.node_id), "--capacity", capacity)
    assert code == 0, output
    await advance(2)


async def test_a_refused_save_is_named_with_its_restore_until_it_has_content_again(own_world):
    world = own_world
    other = await world.join("full")
    await world.client.store("private/doc", b"old")
    await world.client.set_quota("private", MIB)
    await world.client.move("private/doc", "private/doc~")
    await world.client.store("private/doc", b"")
    await world.client.remove("private/doc~")
    for name in ("doc", "photo"):
        with pytest.raises(QuotaExceeded):
            await world.client.store(f"private/{name}", bytes(2 * MIB))
    await shown(other, "uploads_refused")
    await world.client.set_quota("private", 3 * MIB)
    await world.end(other)
    async with world.stopped():
        pass
    problem = await shown(world.node, "uploads_refused")
    assert "last 'private/photo'" in problem.details and "empty or missing: 1 refused file" in problem.details
    assert "raises the quota" not in problem.remedy.text
    await follow(world, problem, "restore")
    client = await world.client_of(world.node)
    assert await client.retrieve("private/doc") == b"old"
    assert "missing" not in (await shown(world.node, "uploads_refused")).details
    await client.remove("private/doc")
    assert "missing" not in (await shown(world.node, "uploads_refused")).details


async def test_a_refused_move_onto_a_name_that_was_deleted_for_it_is_named_too(own_world):
    world = own_world
    await world.client.store("private/doc", b"old")
    await world.client.store("other/doc", bytes(2 * MIB))
    await world.client.set_quota("private", MIB)
    await world.client.remove("private/doc")
    with pytest.raises(QuotaExceeded):
        await world.client.move("other/doc", "private/doc")
    await follow(world, await shown(world.node, "uploads_refused"), "restore")
    assert await world.client.retrieve("private/doc") == b"old"


@pytest.mark.parametrize("way", ["whole", "in a batch", "in a batch of Python", "in parts"])
async def test_an_upload_that_a_full_cluster_refuses_is_a_problem_for_a_day(own_world, monkeypatch, tmp_path, way):
    world = own_world
    monkeypatch.setattr(refused_uploads, "SHOWN_S", 20.0)
    await world.client.store("private/film", os.urandom(5 * MIB))
    await limit_capacity(world, world.node, "5M")
    if way == "whole":
        with pytest.raises(NotEnoughCopies):
            await world.client.store("private/a", os.urandom(2 * MIB))
    elif way == "in a batch":
        (tmp_path / "d").mkdir()
        for name in "ab":
            (tmp_path / "d" / name).write_bytes(os.urandom(80 * KIB))
        assert (await world.run("put", "-r", str(tmp_path / "d"), "--key", "private"))[0] == 6
    elif way == "in a batch of Python":  # nothing repeats its files one by one
        with pytest.raises(NotEnoughCopies):
            await world.client.store_files([small_file(f"private/{name}", 80 * KIB) for name in "ab"])
    else:
        async with visiting(world) as visitor:
            dav = visitor(await world.client.create_access("one", bucket="private"))
            upload = (await dav("POST", "private/a", query="begin")).json["id"]
            assert (await dav("POST", "private/a", os.urandom(MIB), query=f"part=1&upload={upload}")).status == 507
    problem = await shown(world.node, "uploads_refused")
    assert re.search("the cluster was full, last 'private/[ab]'", problem.details)
    await advance(21)
    assert not await listed_on(world.node, "uploads_refused")


async def test_a_refused_batch_whose_files_fit_later_is_no_problem(own_world):
    await own_world.client.store("private/film", os.urandom(5 * MIB))
    await limit_capacity(own_world, own_world.node, "5M")
    with pytest.raises(NotEnoughCopies):
        await own_world.client.store_files([small_file(name, 80 * KIB) for name in "ab"])
    for name in "ab":
        await own_world.client.store(name, b"short")
    await advance(refused_uploads.REPEAT_S + 5)
    assert not await listed_on(own_world.node, "uploads_refused")


@pytest.mark.parametrize("lacks", ["room for the log", "room for a copy"])
async def test_one_full_node_is_never_called_a_full_cluster(own_world, monkeypatch, tmp_path, lacks):
    world = own_world
    await world.join("full")
    await world.client.store("private/film", os.urandom(5 * MIB))
    key = await world.client.create_access("one", bucket="private")
    if lacks == "room for the log":
        await world.join("full")
        await advance_until(lambda: len(world.node.voters) == 3)
        stall(monkeypatch, world.node)
    else:
        await limit_capacity(world, world.node, "5M")
    (tmp_path / "d").mkdir()
    (tmp_path / "d" / "a").write_bytes(os.urandom(2 * MIB))
    code, output = await world.run("put", "-r", str(tmp_path / "d"), "--key", "private")
    assert code == 6 and "has no room for its" in output and "cluster has no room" not in output, output
    async with visiting(world) as visitor:
        refused = await visitor(key)("PUT", "private/b", os.urandom(2 * MIB))
    assert refused.status == 507 and b"One machine has no room" in refused.body
    problem = await shown(world.node, "uploads_refused")
    assert problem.summary.endswith(" had no room") and "cluster" not in problem.text


async def test_history_counts_only_in_a_nearly_full_cluster_and_freeing_it_helps_at_once(own_world, monkeypatch):
    world = own_world
    monkeypatch.setattr(quota_history, "SMALL_UPLOAD_BYTES", 100 * KIB)
    node = await world.join("full")
    other = await world.client_of(node)
    await world.client.store("family/film", os.urandom(7 * MIB))
    for folder in ("private", "renamed"):
        await world.client.set_quota(folder, 300 * KIB)
    await world.client.store("renamed/0", os.urandom(200 * KIB))
    for number in range(3):
        await other.store("private/a", os.urandom(200 * KIB))
        await other.move(f"renamed/{number}", f"renamed/{number + 1}")
    await other.store("private/a", os.urandom(200 * KIB))
    assert not await listed_on(node, "quota_history_large")

    await limit_capacity(world, node, "10M")
    problem = await shown(world.node, "quota_history_large")
    assert problem.subject == "private"
    with pytest.raises(QuotaExceeded, match="--folder=private") as refused:
        await other.store("private/a", os.urandom(101 * KIB))
    assert refused.value.is_for_history
    await other.store("private/small", os.urandom(100 * KIB))
    await other.store("renamed/3", os.urandom(101 * KIB))
    assert len([each async for each in other.history("private/a")]) == 4

    await follow(world, problem, "free")
    await other.store("private/a", os.urandom(101 * KIB))
    assert not await listed_on(world.node, "quota_history_large")


async def test_unfinished_uploads_count_like_history_for_the_folder_of_their_file(own_world):
    world = own_world
    await world.client.store("private/two/film", os.urandom(7 * MIB))
    for folder in ("one", "three"):
        await world.client.set_quota(f"private/{folder}", 300 * KIB)
    async with visiting(world) as visitor:
        dav = visitor(await world.client.create_access("one", bucket="private"))
        await dav("MKCOL", "private/one")
        for _ in range(2):
            await begun(dav, "private/one/a", os.urandom(200 * KIB))
    await limit_capacity(world, world.node, "9M")
    problem = await shown(world.node, "quota_history_large")
    assert "'private/one' has 0 B of history and 400 KiB of unfinished uploads" in problem.details
