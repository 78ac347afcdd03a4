"""A git directory is one unit in every command. `tests/sync_model/programs.py` checks the same with real git."""

import asyncio
import shutil

import pytest

from dfs_core.client import IfExists
from dfs_core.client.folders import retrieve
from dfs_core.client.folders.store import FolderUploader
from dfs_core.encoding.control_messages import FileFollows
from dfs_core.errors import FileThere
from tests.sync_model.commands import run_command

from .conftest import Watcher, damage, fill, on_disk, retrieve_all, store_all, store_singly, write
from .test_folder_sync import DOWN, synchronise

OLD, NEW, OTHER = "1" * 40, "2" * 40, "3" * 40
MAIN = "refs/heads/main"


def commit(folder, tip):
    git = folder / ".git"
    log = git / "logs" / MAIN
    write(git / "objects" / tip[:2] / tip[2:], tip)
    write(git / MAIN, f"{tip}\n")
    write(log, f"{log.read_text() if log.exists() else ''}{'0' * 40} {tip} somebody\n")


def collect(folder):
    """`git gc`."""
    git = folder / ".git"
    tip = (git / MAIN).read_text().strip()
    write(git / f"objects/pack/pack-{tip}.pack", "pack")
    write(git / "packed-refs", f"{tip} {MAIN}\n")
    (git / MAIN).unlink()
    shutil.rmtree(git / "objects" / tip[:2])


def tips(folder):
    """The commit of each branch, with that of "main" first."""
    files = on_disk(folder / ".git")
    loose = [data.decode().strip() for name, data in sorted(files.items()) if name.startswith("refs/")]
    return loose if MAIN in files else [files["packed-refs"].decode().split()[0], *loose]


@pytest.fixture
def a(tmp_path):
    fill(tmp_path / "a", "text", ".git/config")
    write(tmp_path / "a/.git/HEAD", f"ref: {MAIN}\n")
    commit(tmp_path / "a", OLD)
    return tmp_path / "a"


@pytest.fixture
def b(tmp_path):
    return tmp_path / "b"


@pytest.fixture
def run(world):
    async def run(command, *folders) -> Watcher:
        for folder in folders:
            watcher = await run_command(world.client, command, folder, world.key("k"))
        return watcher

    return run


@pytest.mark.parametrize(
    ("up", "down"), [("store", "retrieve --replace"), ("sync up", "sync down"), ("sync both", "sync both")]
)
async def test_a_packed_ref_is_not_hidden_by_the_loose_one_and_locks_stay(run, a, b, up, down):
    await run(up, a)
    await run(down, b)
    commit(a, NEW)
    collect(a)
    write(a / ".git/index.lock")
    await run(up, a)
    await run(down, b, b.with_name("c"))
    assert [tips(folder) for folder in (a, b, b.with_name("c"))] == [[NEW]] * 3
    assert not (b / ".git/index.lock").exists()


@pytest.mark.parametrize("command", ["retrieve", "retrieve --replace", "sync down", "sync both"])
async def test_a_loose_ref_that_an_earlier_release_left_is_not_downloaded(world, run, a, b, command):
    await store_singly(world, a)
    commit(a, NEW)
    collect(a)
    await store_singly(world, a)
    assert not (await run(command, b, a)).problems
    assert tips(a) == tips(b) == [NEW]


async def test_a_first_sync_does_not_move_the_branch_of_the_original_back(world, run, a, b):
    await store_singly(world, a)
    commit(a, NEW)
    collect(a)
    await run("sync both", a, b)
    assert tips(a) == tips(b) == [NEW]


async def test_retrieve_replaces_the_whole_state_or_nothing(world, a):
    await store_all(world, a)
    commit(a, NEW)
    collect(a)
    (problem,) = (await retrieve_all(world, a)).problems
    assert (type(problem.error), tips(a)) == (FileThere, [NEW])
    await retrieve_all(world, a, IfExists.REPLACE)
    (copy,) = (a / ".git").glob("packed-refs*")
    assert (tips(a), ".conflict-" in copy.name) == ([OLD, NEW], True)


@pytest.mark.parametrize("if_exists", [IfExists.FAIL, IfExists.NUMBER, IfExists.SKIP])
@pytest.mark.parametrize("differs", [False, True])
async def test_a_repository_that_is_not_replaced_gets_no_surplus_files(world, a, if_exists, differs):
    fill(a, ".git/hooks/pre-commit")
    await store_all(world, a)
    before = on_disk(a / ".git")
    (a / ".git/hooks/pre-commit").unlink()
    if differs:
        commit(a, NEW)
        before = on_disk(a / ".git")
    problems = (await retrieve_all(world, a, if_exists)).problems
    assert (on_disk(a / ".git"), len(problems)) == (before, differs and if_exists is not IfExists.SKIP)


@pytest.mark.parametrize("command", ["retrieve --replace", "sync down"])
@pytest.mark.parametrize("kind", ["packed", "loose"])
async def test_a_download_leaves_a_branch_for_the_commits_that_only_the_disk_has(run, a, command, kind):
    collect(a)
    commit(a, NEW)
    await run("store", a)
    if kind == "packed":
        write(a / ".git/packed-refs", f"{OLD} {MAIN}\n{OTHER} refs/heads/mine\n")
    else:
        commit(a, OTHER)
    await run(command, a, a)
    assert tips(a) == [NEW, OTHER]


@pytest.mark.parametrize("down", ["retrieve --replace", "sync down", "sync down --delete", "sync both --delete"])
@pytest.mark.parametrize("kind", ["loose", "packed", "advanced", "deleted"])
async def test_a_stored_branch_goes_only_if_the_uploader_has_seen_its_commit(run, a, b, down, kind):
    await run("store", a)
    await run(down, b)
    mine = MAIN if kind == "advanced" else "refs/heads/mine"
    write(b / ".git/logs/HEAD", f"{OLD} {OTHER} somebody\n")
    write(pack := b / f".git/objects/pack/pack-{OTHER}.pack", "pack")
    if kind == "packed":
        write(b / ".git/packed-refs", f"{OTHER} {mine}\n")
    else:
        write(b / ".git" / mine, f"{OTHER}\n")
    await run(down if "both" in down else "store", b)
    if kind == "deleted":
        await run("retrieve --replace", a)
        (a / ".git" / mine).unlink()
    commit(a, NEW)
    collect(a)
    await run("store", a)
    assert not (await run(down, b, b)).problems
    assert (tips(b), pack.exists()) == ([NEW] if kind == "deleted" else [NEW, OTHER], True)


async def test_retrieve_keeps_a_detached_commit_and_a_configuration_that_were_never_stored(run, a):
    await run("store", a)
    write(a / ".git/HEAD", f"{OTHER}\n")
    write(a / ".git/config", "a remote")
    await run("retrieve --replace", a, a)
    assert sorted(tips(a)) == [OLD, OTHER]
    assert [copy.read_text() for copy in a.glob(".git/config.conflict-*")] == ["a remote"]


async def test_a_downloaded_copy_keeps_its_own_branch_as_the_dry_run_says(world, run, a, b):
    collect(a)
    await run("store", a)
    await run("sync down --delete", b)
    write(b / ".git/packed-refs", f"{OLD} {MAIN}\n{OTHER} refs/heads/mine\n")
    fill(b / ".git", "logs/refs/heads/mine", pack := f"objects/pack/pack-{OTHER}.pack")
    listed = await synchronise(world, b, DOWN, delete=True, dry_run=True)
    done, again = await run("sync down --delete", b), await run("sync down --delete", b)
    assert (listed.acts, again.acts) == (done.acts, [])
    assert listed.problems == done.problems == again.problems == []
    assert tips(b) == [OLD, OTHER] and (b / ".git" / pack).exists()


@pytest.mark.parametrize("packing", ["a", "b", "ab"])
async def test_simultaneous_commits_stay_on_a_branch_even_if_they_are_packed(run, a, b, packing):
    await run("sync both --delete", a, b)
    for folder, tip in ((a, NEW), (b, OTHER)):
        commit(folder, tip)
        if folder.name in packing:
            collect(folder)
    await run("sync both --delete", a, b, a)
    assert tips(a) == tips(b) and sorted(tips(a)) == [NEW, OTHER]


@pytest.mark.parametrize("command", ["retrieve --replace", "sync down --delete"])
async def test_the_state_waits_for_its_objects(world, run, a, b, command, monkeypatch):
    await run("store", a)
    await run(command, b)
    commit(a, NEW)
    collect(a)
    await run("store", a)
    before = on_disk(b)
    monkeypatch.setattr(retrieve, "write_batch", lambda files, _: [False] * len(files))
    damage(world)
    spoil = world.changes[FileFollows]
    world.changes[FileFollows] = lambda reply: spoil(reply) if reply.entry.key.endswith(".pack") else reply
    assert (await run(command, b)).problems
    assert on_disk(b) == before


@pytest.mark.parametrize("command", ["store", "sync up"])
async def test_a_commit_during_the_upload_is_stored_with_its_objects(run, a, b, command, monkeypatch):
    upload, commits = FolderUploader.run, [NEW]

    async def then_git_commits(self, files):
        await upload(self, files)
        await asyncio.sleep(0.02)  # file times are coarse
        while commits:
            commit(a, commits.pop())

    monkeypatch.setattr(FolderUploader, "run", then_git_commits)
    await run(command, a)
    await run("retrieve", b)
    assert on_disk(b) == on_disk(a)
