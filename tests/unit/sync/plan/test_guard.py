"""The guard judges a plan by content: what it holds, what it lets pass, and what the answers do."""

import os
import shutil
import subprocess

import pytest

from dfs_core.errors import Unconfirmed
from dfs_core.sync.comparison_policy import sync_policy
from dfs_core.sync.delete_confirmation import DeleteConfirmation
from dfs_core.sync.plan import guard_rules
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_options import SyncOptions
from tests.support.programs import found
from tests.unit.client.conftest import Watcher, fill, on_disk, write
from tests.unit.sync.test_folder_sync import BOTH, in_store, put, synchronise

PAGES = [f"page{number:02}" for number in range(12)]
OTHERS = [f"other{number}" for number in range(7)]


@pytest.fixture
def sync(world, folder):
    """`await sync(*names)` syncs like the service: these names, or everything. It returns the actions."""

    async def sync(*names, path=folder, accept=None, undo=False, dry_run=False):
        policy = sync_policy(BOTH, delete=not undo, keep_links=True)
        confirmation = DeleteConfirmation([accept.about] if accept else ())
        options = SyncOptions(policy, dry_run=dry_run, confirmation=confirmation, brings_back=undo, merges=True)
        watcher = Watcher()
        await Synchroniser(world.client, path, world.key("k"), options, watcher).run(
            [world.key(f"k/{one}") for one in names]
        )
        assert watcher.problems == []
        return watcher.acts

    return sync


async def asks(sync, text, *names):
    with pytest.raises(Unconfirmed, match=text) as question:
        await sync(*names)
    return question.value


def edit(folder, edition, names=PAGES, **dated):
    for name in names:
        write(folder / name, f"{edition} {name}", **dated)


def renumber(folder, step):
    pages = sorted((path for path in folder.glob("page*")), reverse=step > 0)
    for path in pages:
        path.rename(folder / f"page{int(path.name[4:]) + step:02}")


async def test_old_dates_and_moved_contents_ask_nothing(world, folder, sync):
    edit(folder, "first")
    await sync()
    edit(folder, "an archive of yesterday", when_ns=10**18)
    assert len(await sync()) == 12
    for step in (1, -1):  # the second time, each name gets a content that it had before
        renumber(folder, step)
        await sync()
    for name in PAGES:  # as logrotate does
        shutil.copy(folder / name, folder / f"{name}.1")
        os.truncate(folder / name, 0)
    await sync()
    assert await in_store(world) == on_disk(folder)


ACCIDENTS = {
    "went back": lambda path: write(path, f"first {path.name}"),
    "became empty": lambda path: os.truncate(path, 0),
    "became symlinks": lambda path: (path.unlink(), path.symlink_to("/elsewhere")),
}


@pytest.mark.parametrize(("accident", "answer"), [*((one, "undo") for one in ACCIDENTS), ("became empty", "accept")])
async def test_only_the_spoiled_files_wait_for_the_answer(world, folder, sync, accident, answer):
    fill(folder, *OTHERS)
    for edition in ("first", "second"):
        edit(folder, edition)
        await sync()
    for name in PAGES:
        ACCIDENTS[accident](folder / name)
    edit(folder, "unrelated", ["other0", "new/letter"])
    (folder / "other1").rename(folder / "renamed")
    good = await in_store(world) | {name: (folder / name).read_bytes() for name in ("other0", "new/letter", "renamed")}
    del good["other1"]
    await asks(sync, rf"12 files \(page00, page01, page02, …\) {accident}")
    assert await in_store(world) == good
    write(folder / "later", "later")
    assert await sync("later") == ["store later"]
    question = await asks(sync, "12 files", "page03")
    await sync(accept=question) if answer == "accept" else await sync(undo=True)
    stored = await in_store(world)
    assert {stored[name] == good[name] for name in PAGES} == {answer == "undo"}
    assert [(folder / name).read_bytes() for name in PAGES] == [stored[name] for name in PAGES]
    assert any("conflict" in name for name in stored) == (accident == "became symlinks"), "a symlink is new content"
    assert await sync() == []


@pytest.mark.slow
async def test_files_that_went_back_do_not_hide_among_many_edited_ones(world, folder, sync, monkeypatch):
    monkeypatch.setattr(guard_rules, "LARGE_NUMBER", 3)
    names = [f"page{number:03}" for number in range(110)]
    for edition in ("first", "the second"):
        edit(folder, edition, names)
        await sync()
    edit(folder, "third", names)
    edit(folder, "first", ["page001", "page051", "page109"])
    await asks(sync, r"3 files \(page001, page051, page109\) went back")
    stored = await in_store(world)
    assert (stored["page050"], stored["page051"]) == (b"third page050", b"the second page051")


async def test_a_deletion_outside_a_restored_directory_does_not_wait(world, folder, sync):
    fill(folder, *OTHERS, "book/newer")
    for edition in ("first", "second"):
        edit(folder / "book", edition)
        await sync()
    shutil.rmtree(folder / "book")
    edit(folder / "book", "first")
    (folder / "other0").unlink()
    await asks(sync, "12 files .* went back.* remove 1 missing file")
    assert (await in_store(world)).keys() & {"other0", "book/newer"} == {"book/newer"}


async def test_files_that_are_emptied_one_by_one_add_up(world, folder, sync):
    fill(folder, *PAGES, *OTHERS)
    await sync()
    for name in PAGES[:9]:
        os.truncate(folder / name, 0)
        await sync(name)
    os.truncate(folder / PAGES[9], 0)
    await asks(sync, "became empty", PAGES[9])
    write(folder / PAGES[9], "repaired by hand")
    assert await sync() == [f"store {PAGES[9]}"]


async def test_deleted_and_emptied_files_add_up(world, folder, sync):
    fill(folder, *PAGES, *OTHERS)
    await sync()
    before = await in_store(world)
    for name in PAGES:
        (folder / name).unlink()
    for name in OTHERS[:6]:
        os.truncate(folder / name, 0)
    assert (await asks(sync, "6 files .* became empty.* remove 12 missing files")).count == 18
    assert await in_store(world) == before


async def test_the_question_about_emptied_files_names_the_deletions_on_both_sides(world, folder, sync):
    fill(folder, *PAGES, *OTHERS)
    await sync()
    for name in PAGES:
        os.truncate(folder / name, 0)
    for name in OTHERS[:2]:
        (folder / name).unlink()
    await world.client.remove([world.key(f"k/{name}") for name in OTHERS[2:]])
    effects = "store 12 files .* and remove 2 missing files .* and delete 5 files that the cluster no longer has"
    with pytest.raises(Unconfirmed, match=effects):
        await synchronise(world, folder, BOTH, delete=True, max_delete=1)


@pytest.mark.parametrize("answer", ["accept", "undo", "the symlink is deleted"])
async def test_a_directory_behind_a_symlink_waits_for_an_answer(world, folder, tmp_path, sync, answer):
    fill(folder, "videos/a", "videos/deep/b", *OTHERS)
    await sync()
    before = await in_store(world)
    (folder / "videos").rename(tmp_path / "disk")
    (folder / "videos").symlink_to(tmp_path / "disk")
    (folder / "other0").unlink()
    del before["other0"]
    question = await asks(sync, "a symlink has replaced the directory of 2 files", "videos", "other0")
    assert await in_store(world) == before
    if answer == "accept":
        await sync(accept=question)
        assert (await in_store(world)).keys() == {"videos", *OTHERS[1:]}
    elif answer == "undo":
        await sync(undo=True)
        assert not (folder / "videos").is_symlink()
        assert (folder / "videos/deep/b").read_bytes() == before["videos/deep/b"]
    else:
        (folder / "videos").unlink()
        await asks(sync, "2 files")
    assert on_disk(tmp_path / "disk").keys() == {"a", "deep/b"}


async def test_a_dry_run_lists_the_steps_of_the_real_run(world, folder, tmp_path, sync):
    fill(folder, "edited", "gone", "moved here", "moved there", "removed", "both", "touched")
    await sync()
    await sync(path=(other := tmp_path / "other"))
    (other / "moved there").rename(other / "there")
    (other / "removed").unlink()
    write(other / "both", "theirs")
    os.utime(other / "touched", ns=(10**18, 10**18))
    await sync(path=other)
    await put(world, "new", b"new")
    edit(folder, "mine", ["edited", "both"])
    (folder / "gone").unlink()
    (folder / "moved here").rename(folder / "here")
    before = on_disk(folder), await in_store(world)
    listed = await sync(dry_run=True)
    assert (on_disk(folder), await in_store(world)) == before
    assert listed == [act for act in await sync() if ".conflict-" not in act]
    assert {act.split()[0] for act in listed} == {
        "store",
        "retrieve",
        "rename",
        "touch",
        "remove",
        "delete",
        "conflict",
    }


def git(folder, *words):
    command = [found("git"), "-c", "user.name=a", "-c", "user.email=a@example.org", *words]
    subprocess.run(command, cwd=folder, env={"PATH": os.environ["PATH"]}, check=True, capture_output=True)


def commit(folder):
    git(folder, "add", "--all")
    git(folder, "commit", "-m", "work")


@pytest.mark.needs("git")
async def test_git_may_set_back_or_pack_most_of_a_folder(world, folder, tmp_path, sync):
    names = [str(number) for number in range(30)]
    git(folder, "init", "--template=", "-b", "main")
    for edition in ("first", "second", "third", "fourth", "fifth"):
        edit(folder, edition, names)
        commit(folder)
    await sync()
    await sync(path=tmp_path / "other")
    for command in ("gc", "checkout HEAD~", "checkout main"):
        git(folder, *command.split())
        await sync()
    await sync(path=tmp_path / "other")
    assert on_disk(tmp_path / "other") == on_disk(folder)


@pytest.mark.needs("git")
async def test_a_restored_project_waits_and_returns_with_its_repository(world, folder, tmp_path, sync):
    names = [str(number) for number in range(30)]
    git(folder, "init", "--template=", "-b", "main")
    for edition in ("first", "second"):
        edit(folder, edition, names)
        commit(folder)
        git(folder, "gc")
        await sync()
        shutil.copytree(folder, tmp_path / edition)
    good = await in_store(world)
    shutil.rmtree(folder)
    shutil.copytree(tmp_path / "first", folder)
    await asks(sync, "went back")
    assert await in_store(world) == good
    await sync(undo=True)
    assert on_disk(folder) == good
