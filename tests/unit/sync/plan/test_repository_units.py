"""A git directory is one unit in every command. `test_git_states.py` has the cases that need real git."""

import asyncio
import shutil

import pytest

from dfs_core.client import IfExists, Root
from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.client.routine_notes import Routine
from dfs_core.client.units.git.names import loose_object
from dfs_core.encoding.control_messages import FileFollows
from dfs_core.errors import FileThere, Unconfirmed
from dfs_core.sync import retrieve
from dfs_core.sync.folder_uploader import FolderUploader
from dfs_core.sync.store import files_to_store
from tests.soak.sync_model.commands import run_command
from tests.unit.client.conftest import Watcher, damage, fill, on_disk, retrieve_all, store_all, store_singly, write
from tests.unit.sync.test_change_detection import check
from tests.unit.sync.test_folder_sync import DOWN, UP, in_store, synchronise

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
    write(a / ".git/MERGE_HEAD", f"{OTHER}\n")
    notes = (await retrieve_all(world, a, IfExists.REPLACE)).notes
    assert tips(a) == [OLD, NEW]
    assert notes[-1].endswith("deleted what the stored repository does not have: MERGE_HEAD, 1 other file")


@pytest.mark.parametrize("if_exists", [IfExists.FAIL, IfExists.NUMBER, IfExists.SKIP])
@pytest.mark.parametrize("differs", [False, True])
async def test_a_repository_that_is_not_replaced_gets_its_lost_objects_and_no_copies(world, a, if_exists, differs):
    commit(a, OTHER)
    await store_all(world, a)
    if differs:
        commit(a, NEW)
    before = on_disk(a / ".git")
    shutil.rmtree(a / ".git/objects" / OLD[:2])
    watcher = await retrieve_all(world, a, if_exists)
    assert on_disk(a / ".git") == before
    assert len(watcher.problems) == (differs and if_exists is IfExists.FAIL)
    assert len(watcher.problems + watcher.notes) == differs


@pytest.mark.parametrize("command", ["store", "sync up --delete", "sync both --delete"])
async def test_a_lost_object_stays_in_the_cluster(world, run, a, b, command):
    collect(a)
    commit(a, NEW)
    await run(command, a)
    before = on_disk(a)
    shutil.rmtree(a / ".git/objects" / NEW[:2])
    await run(command, a)
    await run("retrieve", b)
    assert on_disk(b) == before
    assert not (await check(world.client, a, world.key("k"))).differs.called


@pytest.mark.parametrize("command", ["store", "sync up --delete", "sync both --delete"])
@pytest.mark.parametrize("name", [f"objects/11/{OLD[2:]}", MAIN])
async def test_a_file_that_a_crash_has_emptied_does_not_damage_the_stored_repository(run, a, b, command, name):
    await run(command, a)
    before = on_disk(a)
    (a / ".git" / name).write_bytes(b"")
    assert "this repository is damaged" in (await run(command, a, a)).problems[0].text
    await run("retrieve", b)
    assert on_disk(b) == before


async def test_the_objects_of_a_project_do_not_hide_that_its_files_were_emptied(run, a):
    fill(a, *"cdef", *(f".git/objects/44/{number}" for number in range(20)))
    await run("sync both --delete", a)
    for name in "cdef":
        (a / name).write_bytes(b"")
    with pytest.raises(Unconfirmed):
        await run("sync both --delete", a)


async def test_a_merge_of_a_deleted_branch_is_not_taken_for_a_finished_one(run, a, b):
    write(a / ".git/refs/heads/topic", f"{OTHER}\n", when_ns=10**18)
    await run("sync both", a)
    (a / ".git/refs/heads/topic").unlink()
    write(a / ".git/logs/HEAD", f"{OTHER} {OLD} somebody\n", when_ns=10**18 + 10**8)
    write(a / ".git/MERGE_HEAD", f"{OTHER}\n", when_ns=10**18 + 10**9)
    before = on_disk(a)
    await run("sync both", a, b)
    assert on_disk(a) == on_disk(b) == before


async def test_only_the_names_of_git_are_state(world, run, a, b):
    fill(a / ".git", "main/Cargo.lock", "main/deleted", "worktrees/x/yarn.lock")
    (a / ".git/hooks").symlink_to(a)
    before = on_disk(a)
    await store_all(world, a)
    (a / ".git/main/deleted").unlink()
    await store_all(world, a)
    write(b / ".git/main/src/new", "new")
    await run("retrieve --replace", b)
    assert on_disk(b) == before | {".git/main/src/new": b"new"}


async def test_store_and_its_dry_run_report_removals(world, a):
    write(topic := a / ".git/refs/heads/topic", f"{OTHER}\n")
    write(a / ".git/logs/HEAD", f"{OTHER} {OLD} somebody\n")
    await store_all(world, a)
    topic.unlink()
    collect(a)
    planned = Watcher()
    roots = [Root(str(a), world.key("k"), folder=True)]
    assert [one async for one in files_to_store(world.client, roots, planned, keep_links=False, excluded=Excluded())]
    text = "what the repository no longer has: refs/heads/topic, 2 other files"
    assert planned.notes == [f"{world.key('k/.git')}: would remove {text}"]
    assert isinstance(planned.notes[0], Routine)
    assert (await store_all(world, a)).notes == [f"{world.key('k/.git')}: removed {text}"]


@pytest.mark.parametrize("command", ["store", "sync up"])
async def test_a_new_clone_removes_only_what_would_falsify_its_state(run, a, b, command):
    shutil.copytree(a, b)
    write(a / ".git/refs/heads/unpushed", f"{OTHER}\n")
    fill(a / ".git", "MERGE_HEAD", "ORIG_HEAD", f"objects/33/{OTHER[2:]}")
    await run(command, a)
    collect(b)
    await run(command, b, b)
    await run("retrieve", c := b.with_name("c"))
    assert on_disk(a).keys() - on_disk(c).keys() == {".git/MERGE_HEAD", f".git/{MAIN}"}


@pytest.mark.parametrize("down", ["retrieve --replace", "sync down", "sync both --delete"])
async def test_a_branch_goes_even_if_the_reflog_of_the_uploader_has_forgotten_it(run, a, b, down):
    write(a / ".git/logs/HEAD", f"{OLD} {OTHER} somebody\n")
    write(a / ".git/refs/heads/mine", f"{OTHER}\n")
    await run("store", a)
    await run(down, b)
    (a / ".git/refs/heads/mine").unlink()
    write(a / ".git/logs/HEAD", "")
    await run("store", a)
    await run(down, b, b)
    assert tips(b) == [OLD]


async def test_a_two_way_sync_restores_the_only_pack(run, a):
    collect(a)
    await run("sync both --delete", a)
    before = on_disk(a)
    for path in (a / ".git/objects/pack").iterdir():
        path.unlink()
    await run("sync both --delete", a)
    assert on_disk(a) == before


async def test_kept_objects_keep_no_question_open_once_the_files_are_back(world, a):
    home, away = a.parent / "home", a.parent / "away"
    fill(home, *(f"letters/{number}" for number in range(20)))
    commit(a, NEW)
    project = a.rename(home / "project")
    await synchronise(world, home, UP, delete=True)
    (project / ".git" / loose_object(OLD)).unlink()
    home.rename(away)
    home.mkdir()
    with pytest.raises(Unconfirmed):
        await synchronise(world, home, UP, delete=True)
    away.rename(home)
    await synchronise(world, home, UP, delete=True)
    shutil.rmtree(project)
    await synchronise(world, home, UP, delete=True)
    assert await in_store(world) == on_disk(home)


async def test_packed_objects_do_not_count_for_the_limit_on_deletions(world, a):
    await synchronise(world, a, UP, delete=True)
    collect(a)
    await synchronise(world, a, UP, delete=True, max_delete=0)
    assert await in_store(world) == on_disk(a)


async def test_files_of_git_that_are_no_longer_excluded_are_synced_without_a_question(run, a, b):
    """Before 0.13.0, patterns such as "logs" excluded them too."""
    await run("sync both --delete", a, b)
    write(a / ".dfsignore", ".git/logs\n.git/refs/heads/main\n")
    await run("sync both --delete", a, b, a, b)
    commit(a, NEW)
    collect(a)
    await run("sync both --delete", a)
    write(a / ".dfsignore", "logs\nmain\n")
    before = on_disk(a)
    for folder in (a, a, b, b, a):
        assert not (await run("sync both --delete", folder)).problems
    next(b.glob(".dfsignore.kept-*")).unlink()
    for folder in (b, b, a):
        assert not (await run("sync both --delete", folder)).problems
    assert on_disk(a) == on_disk(b) == before


@pytest.mark.parametrize("order", ["aba", "bab"])
@pytest.mark.parametrize("meanwhile", ["nothing", "git status", "git commit"])
async def test_a_deleted_repository_goes_whole_unless_the_other_side_has_worked(run, a, b, tmp_path, order, meanwhile):
    write(a / ".git/logs/HEAD", f"{OLD} {OLD} somebody\n")
    write(a / ".git/index", "one")
    fill(a, *"cdefghijk")
    await run("sync both --delete", a, b)
    shutil.rmtree(a / ".git")
    if meanwhile != "nothing":
        write(b / ".git/index", "two")
    if meanwhile == "git commit":
        commit(b, NEW)
    wanted = on_disk(b if meanwhile == "git commit" else a)
    await run("sync both --delete", *(tmp_path / name for name in order))
    assert on_disk(a) == on_disk(b) == wanted


@pytest.mark.parametrize(
    "command", ["store", "sync up --delete", "retrieve --replace", "sync down --delete", "sync both"]
)
async def test_a_losing_repository_with_unreadable_refs_is_kept_whole(run, a, b, command):
    write(a / ".git/reftable/tables.list", "first")
    await run("sync both", a, b)
    for folder in (a, b):
        write(folder / ".git/reftable/tables.list", folder.name)
        fill(folder / ".git/reftable", folder.name)
    loser = on_disk((a if command in ("store", "sync up --delete") else b) / ".git")
    await run("store", a)
    assert not (await run(command, b, b)).problems
    await run("retrieve", b)
    (copy,) = b.glob(".git/repository.conflict-*")
    assert on_disk(copy) == loser


async def test_a_submodule_is_a_repository_of_its_own(run, a):
    shutil.copytree(a / ".git", a / ".git/modules/library")
    await run("store", a)
    write(a / ".git/modules/library" / MAIN, f"{NEW}\n")
    await run("retrieve --replace", a)
    assert [copy.read_text() for copy in a.glob(f".git/modules/library/{MAIN}.conflict-*")] == [f"{NEW}\n"]


async def test_retrieve_keeps_a_configuration_that_was_never_stored(run, a):
    await run("store", a)
    write(a / ".git/config", "a remote")
    await run("retrieve --replace", a, a)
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


@pytest.mark.real_time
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


@pytest.mark.parametrize("has_worked", [False, True])
async def test_a_download_deletes_a_repository_only_if_its_work_is_stored(run, a, b, has_worked):
    fill(a, *"cdefghijk")
    await run("sync up", a)
    await run("sync down", b)
    shutil.rmtree(a / ".git")
    await run("sync up --delete --yes", a)
    if has_worked:
        commit(b, NEW)
    wanted = on_disk(b if has_worked else a)
    problems = (await run("sync down --delete --yes", b)).problems
    assert on_disk(b) == wanted
    assert any("it has work that is not in the cluster" in problem.text for problem in problems) == has_worked


async def test_a_loose_ref_that_an_earlier_release_left_and_downloaded_is_deleted(world, run, a, b):
    await store_singly(world, a)
    await run("sync down", b)
    commit(a, NEW)
    collect(a)
    await store_singly(world, a)
    await run("sync down", b)
    assert tips(b) == [NEW]
    assert not (b / ".git" / MAIN).exists()


@pytest.mark.parametrize("is_pruned_first", [False, True])
@pytest.mark.parametrize(("new_state", "is_needed"), [("refs/heads/topic", True), ("index", False)])
async def test_a_pruned_object_stays_if_the_other_side_may_need_it(run, a, b, is_pruned_first, new_state, is_needed):
    unreferenced = f".git/{loose_object(OTHER)}"
    write(a / unreferenced, OTHER)
    await run("sync both", a, b)
    (a / unreferenced).unlink()
    write(b / ".git" / new_state, f"{OTHER}\n")
    first, second = (a, b) if is_pruned_first else (b, a)
    await run("sync both", first, second, first)
    assert on_disk(a) == on_disk(b)
    assert (a / unreferenced).exists() == is_needed
