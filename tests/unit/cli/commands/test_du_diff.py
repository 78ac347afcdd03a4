"""Whole folders: differences between two points in time, restoring an earlier one, and totals."""

import asyncio
import json
from random import Random

import pytest
from blake3 import blake3

from dfs_core.catalog import size_index, tree_sizes
from dfs_core.encoding.space_messages import MeasureFolders
from tests.support.query_steps import counted_steps
from tests.unit.cli.moments import now


def make(folder, **files):
    for name, text in files.items():
        path = folder / name.replace("__", "/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)


async def test_what_changed_in_a_folder_is_listed_retrieved_and_undone(at, world, tmp_path):
    async def ok(*words: object) -> str:
        ended = await at(*map(str, words))
        assert ended.code == 0, ended.err
        return ended.out

    site, back = tmp_path / "site", tmp_path / "back"
    make(site, index="one", page="page", old="moves", gone="removed later", deep__same="same")
    (site / "empty").mkdir(mode=0o700)
    await ok("store", "-r", site)
    before = (await now()).isoformat()
    make(site, index="a longer one", new="new")
    await ok("store", "-r", site)
    await ok("mv", "site/old", "site/moved")
    await ok("rm", "site/gone")
    after = (await now()).isoformat()
    await ok("store", "--key", "site/latest", site / "new")

    period = ("--from", before, "--to", after)
    assert (await ok("diff", "site", *period)).splitlines() == [
        "- site/gone",
        "M site/index (3 B -> 12 B)",
        "R site/old -> site/moved",
        "+ site/new",
    ]
    listed = [json.loads(line) for line in (await ok("diff", "site", "--json", "--from", before)).splitlines()]
    assert [(one["kind"], one["key"], one["old_key"]) for one in listed] == [
        ("removed", "site/gone", ""),
        ("changed", "site/index", ""),
        ("added", "site/latest", ""),
        ("renamed", "site/moved", "site/old"),
        ("added", "site/new", ""),
    ]
    assert await ok("diff", "site/deep", *period) == ""
    assert json.loads(await ok("ls", "--json", "site/deep"))["hash"] == blake3(b"same").hexdigest()

    await ok("retrieve", "-r", "site", "--at", before, "-o", back)
    assert {path.name for path in back.iterdir()} == {"deep", "empty", "gone", "index", "old", "page"}
    assert (back / "index").read_text() == "one"
    assert (back / "empty").stat().st_mode & 0o777 == 0o700
    await ok("retrieve", "site/index", "--at", before, "-o", tmp_path / "index")
    assert (tmp_path / "index").read_text() == "one"
    missing = await at("retrieve", "site/new", "--at", before, "-o", str(tmp_path / "new"))
    assert (missing.code, "'site/new' did not exist on 20" in missing.err) == (3, True)

    planned = await ok("restore", "-r", "site", "--at", before, "--dry-run")
    assert [line.partition(":")[0] for line in planned.splitlines()] == ["site/gone", "site/index", "site/old"]
    assert "restored 3 keys below site/\nkept 3 newer keys" in await ok("restore", "-r", "site", "--at", before)
    await ok("restore", "-r", "site", "--at", before, "--delete")
    assert await ok("ls", "site/") == await ok("ls", "site/", "--at", before)
    assert await ok("diff", "site", "--from", before) == ""
    assert "restored site/index from version " in str(await ok("restore", "site/index", "--at", after))
    assert await world.client.retrieve("site/index") == b"a longer one"


async def test_restoring_a_folder_moves_renamed_files_back_with_their_history(at, world):
    client, names = world.client, ("same", "edited")
    for name in names:
        for content in (b"1", b"2"):
            await client.store(world.key(name), content)
    before = (await now()).isoformat()
    for name in names:
        await client.move(world.key(name), world.key(f"new {name}"))
    await client.store(world.key("new edited"), b"3")
    assert (await at("restore", "-r", world.folder, "--at", before, "--delete")).code == 0
    assert not (await client.page_deleted(world.key())).entries
    for name in names:
        key = world.key(name)
        await client.remove(world.key(f"new {name}"), purge=True)
        *_, oldest = [entry async for entry in client.history(key)]
        assert (await client.retrieve(key), await client.retrieve(key, version=oldest.version)) == (b"2", b"1")


async def test_du_prints_physical_sizes_for_folders_but_not_for_files(at, world):
    await world.client.store("a/b/c/file", b"x" * 100)
    await world.client.store("single", b"x")
    rows = [json.loads(line) for line in (await at("du", "a", "single", "--depth", "2", "--json")).out.splitlines()]
    assert [(row["folder"], "physical_bytes" in row, "saved_bytes" in row) for row in rows] == [
        ("a/", True, True),
        ("a/b/", True, True),
        ("a/b/c/", True, True),
        ("single", False, False),
    ]


async def test_du_has_the_same_sizes_whether_it_measures_all_levels_at_once_or_one_by_one(at, world, monkeypatch):
    shared, other = Random(1).randbytes(9000), Random(2).randbytes(7000)
    await world.put("a/b/one", "a/b/c/d/two", "a/e/three", "a.txt", "f/four", data=shared)
    await world.put("a/b/c/five", "f/six", data=other)
    await world.put("a/small", "a/b/c/d/small")
    assert (await at("mkdir", world.key("a/empty"))).code == 0
    command = "du", world.folder, "--depth", "3", "--json"
    at_once = (await at(*command)).out
    assert len(world.asked(MeasureFolders)) == 1
    monkeypatch.setattr(tree_sizes, "measure", lambda *_: [])
    assert (await at(*command)).out == at_once
    assert len(at_once.splitlines()) == 7


@pytest.mark.slow
async def test_du_of_a_deep_tree_with_ten_times_the_files_costs_at_most_fifteen_times_as_much(at, world, monkeypatch):
    monkeypatch.setattr(size_index, "BATCH_MIN", 0)
    monkeypatch.setattr(tree_sizes, "READ_MAX", 100)  # between the two sizes
    costs = {}
    for files in (20, 200):
        await asyncio.gather(*(world.put(f"{files}/{'d/' * 10}{number // 4}/{number}") for number in range(files)))
        for when, options in (("present", ()), ("past", ("--at", (await now()).isoformat()))):
            before = len(world.asked(MeasureFolders))
            with counted_steps(world.node.full.catalog) as counted:
                printed = await at("du", world.key(str(files)), "--depth", "20", "--json", *options)
            assert len(printed.out.splitlines()) == 11 + files // 4
            costs[when, files] = counted.steps, len(world.asked(MeasureFolders)) - before
    for when in ("present", "past"):
        assert all(large <= 15 * small for small, large in zip(costs[when, 20], costs[when, 200], strict=True)), costs


async def test_diff_takes_a_removed_and_an_added_file_with_the_same_content_for_a_rename(at, world):
    await world.client.store("copied/old", b"content")
    before = (await now()).isoformat()
    await world.client.store("copied/new", b"content")
    await world.client.remove(["copied/old"])
    assert (await at("diff", "copied", "--from", before)).out == "R copied/old -> copied/new\n"
