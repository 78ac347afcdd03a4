"""Local paths in a synced folder that are given in place of keys."""

import re

import pytest

from dfs_core.sync.service.config import SyncedFolder, edit_folders

from .test_habits import Scene, run_line


@pytest.fixture(scope="module")
def scene(world_of_file, tmp_path_factory):
    return Scene(world_of_file, tmp_path_factory.mktemp("work"))


@pytest.fixture
def pictures(scene, tmp_path, monkeypatch):
    """The working directory, which is synced with the folder Pics. Its file 2024/a.jpg has been deleted."""
    monkeypatch.setenv("DFS_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("DFS_DATA_DIR", str(scene.world.place / "n1"))
    (directory := tmp_path / "Pictures").mkdir()
    for name in ("a.jpg", "unsynced.jpg", "top.txt"):
        (directory / name).touch()
    with edit_folders() as folders:
        folders.append(SyncedFolder("1234", str(directory), "Pics"))
    monkeypatch.chdir(scene.directory)
    return directory


async def run_in(scene, directory, monkeypatch, line):
    await scene.prepare("")
    with monkeypatch.context() as patch:
        patch.chdir(directory)
        return await run_line(f"dfs-core {line.format(here=directory)}")


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("history {here}/a.jpg", "history Pics/a.jpg"),
        ("history a.jpg", "history Pics/a.jpg"),
        ("history 2024/a.jpg", "history Pics/2024/a.jpg"),
        ("restore {here}/2024/a.jpg --version 1", "restore Pics/2024/a.jpg --version 1"),
        ("restore -r {here}/2024", "restore -r Pics/2024"),
        ("restore -r 2024 --at 1h", "restore -r Pics/2024 --at 1h"),
        ("stat ./a.jpg", "stat Pics/a.jpg"),
        ("cat {here}/a.jpg", "cat Pics/a.jpg"),
        ("get a.jpg got.jpg", "get Pics/a.jpg got.jpg"),
        ("ls {here}/", "ls Pics/"),
        ("du 2024", "du Pics/2024"),
        ("rm a.jpg", "rm Pics/a.jpg"),
        ("mv 2024/a.jpg b.jpg", "mv Pics/2024/a.jpg Pics/b.jpg"),
        ("mv {here}/a.jpg {here}/b.jpg", "mv Pics/a.jpg Pics/b.jpg"),
        ("mv a.jpg b.jpg", "mv Pics/a.jpg Pics/b.jpg"),
        ("cp {here}/a.jpg {here}/b.jpg", "cp Pics/a.jpg Pics/b.jpg"),
        ("share a.jpg", "share Pics/a.jpg"),
    ],
)
async def test_the_command_with_the_key_is_offered(scene, pictures, monkeypatch, line, meant):
    ended = await run_in(scene, pictures, monkeypatch, line)
    assert re.findall(r"dfs-core (\w[^'\n]*)", ended.err) == [meant], ended
    assert "did you mean" not in ended.err


async def test_a_key_keeps_its_meaning_in_a_synced_folder(scene, pictures, monkeypatch):
    assert (await run_in(scene, pictures, monkeypatch, "cat top.txt")).out == "top.txt"


async def test_a_file_that_is_not_synced_yet_is_not_to_be_stored_by_hand(scene, pictures, monkeypatch):
    ended = await run_in(scene, pictures, monkeypatch, "history unsynced.jpg")
    assert "does not have its key 'Pics/unsynced.jpg'" in ended.err
    assert "dfs-core put" not in ended.err


async def test_only_a_key_that_exists_is_suggested(scene, pictures, monkeypatch):
    assert "did you mean 'top.txt'" in (await run_in(scene, pictures, monkeypatch, "history /top.txt")).err
    ended = await run_in(scene, pictures, monkeypatch, "history /elsewhere/top.txt")
    assert ended.code == 2
    assert "'elsewhere/top.txt" not in ended.err and " elsewhere/top.txt" not in ended.err
