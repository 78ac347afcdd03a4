"""The questions about a new directory, and the commands that they print. `put -r` counts the files that it replaces."""

import asyncio
import json
import re
import shlex
import shutil

import pytest

from dfs_core.local import folder_service
from dfs_core.sync.service.config import load_folders
from tests.unit.cli.command import session
from tests.unit.client.conftest import fill, on_disk, write


@pytest.fixture
def add(at, world, tmp_path, monkeypatch):
    """Return a function that runs `folder add` for a directory whose folder has the files of somebody else."""
    monkeypatch.setattr(folder_service, "ensure_running", lambda: "")
    fill(tmp_path / "Documents", "mine")

    async def add(*options, typed=None):
        await world.put("Documents/theirs")
        words = ("folder", "add", str(tmp_path / "Documents"), world.key("Documents"), *options)
        return await asyncio.to_thread(session, *words, typed=typed)

    return add


@pytest.mark.parametrize(
    ("typed", "keys"),
    [
        ("\n", []),
        ("y\n", []),
        ("name\n\n", []),
        ("name\na//b\n", []),
        ("merge\n", ["@Documents"]),
        ("name\nMy papers\n", ["My papers"]),
        ("name\n@Documents\n\n", []),
    ],
)
async def test_a_folder_is_merged_only_by_that_answer(add, world, typed, keys):
    code, _ = await add(typed=typed.replace("@", world.key()))
    assert [folder.key for folder in load_folders()] == [key.replace("@", world.key()) for key in keys]
    assert code == (0 if keys else 2)
    assert [folder.may_merge for folder in load_folders()] == [typed == "merge\n"] * len(keys)


@pytest.mark.parametrize(("purpose", "way"), [("keep them apart", []), ("merge them", []), ("merge them", ["--up"])])
async def test_without_a_terminal_folder_add_prints_both_commands_with_its_options(add, at, world, purpose, way):
    code, shown = await add(*way, "--no-delete", "--exclude", "*.tmp", "--links", "follow")
    assert (code, load_folders()) == (2, [])
    assert (await at(*shlex.split(re.search(f"to {purpose}: dfs-core (.*)", shown)[1]))).code == 0
    (folder,) = load_folders()
    assert (folder.delete, folder.excludes, folder.links) == (False, ("*.tmp",), "follow")
    assert folder.direction == ("up" if way else "both")
    assert (folder.key == world.key("Documents")) == folder.may_merge == (purpose == "merge them")


@pytest.mark.parametrize(("option", "code", "stored"), [("--merge", 16, []), ("--yes", 0, ["k/returned"])])
async def test_merge_answers_only_that_question_of_a_first_two_way_sync(at, world, tmp_path, option, code, stored):
    fill(mine := tmp_path / "mine", "mine", "returned")
    await world.put("k/theirs", "k/returned", data=b"returned")
    await world.client.remove(world.key("k/returned"))
    words = ("sync", str(mine), world.key("k"), "--both", "--delete")
    asked = await at(*words, "--max-delete", "9", "--delete-returned")
    assert (asked.code, await world.names(), len(on_disk(mine))) == (16, ["k/theirs"], 2)
    assert "--merge" in asked.err and "--merge" in (await at(*words, "--dry-run")).err
    assert (await at(*words, option)).code == code
    assert await world.names() == ["k/mine", *stored, "k/theirs"]


@pytest.mark.parametrize(("purpose", "left"), [("download what is missing", 4), ("remove 2 files", 2)])
async def test_the_first_backup_of_a_half_restored_home_prints_both_commands(at, world, tmp_path, purpose, left):
    async def back_up(home):
        return await at("sync", "-q", str(home), world.folder, "--delete", "--links", "keep")

    fill(old := tmp_path / "old", "Letters/1", "Letters/2", "Music/1", "Music/2")
    assert (await back_up(old)).code == 0
    shutil.copytree(old / "Letters", (new := tmp_path / "new") / "Letters")
    asked = await back_up(new)
    assert (asked.code, len(await world.names())) == (16, 4) and "--yes" not in asked.err
    command = re.search(rf"To {purpose}.*?, run:? '?dfs-core (.*?(?:--down|--max-delete 2))", asked.err)[1]
    assert (await at(*shlex.split(command))).code == 0
    assert (await back_up(new)) == (0, "", "")
    assert len(await world.names()) == len(on_disk(new)) == left


@pytest.mark.parametrize("sources", [["."], ["1", "2", "3"]], ids=["a directory", "its files"])
async def test_put_counts_the_files_that_it_replaces(at, world, tmp_path, monkeypatch, sources):
    async def put(*options):
        target = ("--key", world.folder) if sources == ["."] else ("--prefix", world.key())
        return (await at("put", "-r", *sources, *target, *options)).out

    await world.put("1", "2")
    fill(tmp_path / "card", "1", "2", "3")
    monkeypatch.chdir(tmp_path / "card")
    assert re.search("stored 3 files, .*; 2 files replaced", await put())
    write(tmp_path / "card/1", "other")
    await world.client.remove(world.key("2"))
    replaced = {row["key"]: row["replaced"] for row in map(json.loads, (await put("--json")).splitlines())}
    # A file that is named singly is stored even if it is unchanged.
    assert replaced == {world.key("1"): True, world.key("2"): False, world.key("3"): len(sources) > 1}
