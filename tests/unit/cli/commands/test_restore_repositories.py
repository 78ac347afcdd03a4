"""Restoring a folder leaves each repository whole: unchanged, or as it was at its deletion or at an earlier time."""

import asyncio
import os
import shutil
import subprocess
import time

import pytest

from dfs_core.client import PeerUnreachable, VersionChanged
from dfs_core.clock import SystemClock
from dfs_core.encoding.control_messages import CopyKey
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.files.state import KeyIndex, PastListing
from tests.support.programs import found
from tests.unit.client.units.git.test_git_states import checkout, shell
from tests.unit.tui.worlds import HandClock, RealSource


@pytest.fixture
def set_clock(monkeypatch):
    """Return a function that sets the wall clock to a number of seconds after an hour ago."""
    return lambda seconds: monkeypatch.setattr(SystemClock, "wall", lambda _: time.time() - 3600 + seconds)


async def git(folder, *words):
    who = ("-c", "user.name=dfs", "-c", "user.email=dfs@localhost")
    env = os.environ | {"GIT_CONFIG_GLOBAL": os.devnull}
    command = [found("git"), "-C", str(folder), *who, *words]
    return (await asyncio.to_thread(subprocess.run, command, check=True, capture_output=True, env=env)).stdout


async def remove(world, *names):
    await world.client.remove([world.key(name) for name in names])


@pytest.mark.needs("git")
async def test_a_git_branch_stays_where_it_was_after_gc(at, world, tmp_path, set_clock):
    """This runs git, and syncs its repository twice."""
    repo, back = tmp_path / "repo", tmp_path / "back"
    await git(tmp_path, "init", "--template=", "repo")
    for message in ("one", "two"):
        await git(repo, "commit", "--allow-empty", "-m", message)
        if message == "two":
            await git(repo, "gc")
        set_clock(0)
        assert (await at("sync", str(repo), world.folder, "--delete")).code == 0
    names = await world.names()
    live = await at("restore", "-r", world.folder)
    assert (live.code, await world.names()) == (3, names) and f"of the repository {world.key('.git')}, " in live.err
    set_clock(10)
    await at("rm", "-r", world.folder)
    ended = await at("restore", "-r", world.folder)
    assert await world.names() == names and "--at TIME" in ended.err
    await at("retrieve", "-r", world.folder, "-o", str(back))
    assert await git(back, "log", "--format=%s") == b"two\none\n"


@pytest.mark.parametrize(
    ("folder", "kept", "old"),
    [
        ("bare", "HEAD config objects/a", "refs/heads/gone"),
        ("r/.hg", "00changelog.i requires", "bookmarks.current"),
        ("r/.svn", "pristine/a wc.db", "pristine/b"),
    ],
)
async def test_a_repository_that_was_deleted_slowly_comes_back_whole(at, world, set_clock, folder, kept, old):
    names = [f"{folder}/{name}" for name in kept.split()]
    set_clock(0)
    await world.put(*names, f"{folder}/{old}")
    set_clock(1000)
    await remove(world, f"{folder}/{old}")
    await at("restore", "-r", world.folder)
    assert await world.names() == names
    for number, name in enumerate(names):
        set_clock(1100 + 20 * number)
        await remove(world, name)
    await at("restore", "-r", world.folder)
    assert await world.names() == names


async def test_an_interrupted_restore_of_a_repository_can_be_repeated(at, world, set_clock):
    names = [".git/HEAD", ".git/config", ".git/objects/a", ".git/packed-refs"]
    set_clock(0)
    await world.put(".git/refs/heads/main", *names)
    set_clock(30)  # a slow sync removes the packed ref just before the repository is deleted
    await remove(world, ".git/refs/heads/main")
    set_clock(31)
    await remove(world, *names)

    def fail_for_object(request):
        if request.target.endswith("objects/a"):
            raise PeerUnreachable("n2", "it has gone")

    world.answers[CopyKey] = fail_for_object
    assert (await at("restore", "-r", world.folder)).code
    assert world.key(".git/HEAD") not in [request.target for request in world.asked(CopyKey)]
    world.calm()
    assert (await at("restore", "-r", world.folder)).code == 0 and await world.names() == names


async def test_the_dashboard_restores_nothing_into_an_existing_repository_and_says_so(world):
    await world.put(".git/HEAD", ".git/refs/heads/main", "db", "db-wal")
    deleted = [world.key(".git/refs/heads/main"), world.key("db-wal")]
    await world.client.remove(deleted)
    bridge, past = Bridge(RealSource(world.client), HandClock()), PastListing(0, KeyIndex(), deleted=True)
    outcomes = []
    bridge.end = lambda name, outcome, failed: outcomes.append(outcome)
    await bridge.files.load_past(past)
    await bridge.files.restore_from(deleted, [world.key()], past)
    assert (await world.names(), outcomes) == ([".git/HEAD", "db"], ["0 files restored, 2 left out"])


async def test_only_twenty_repositories_with_left_out_files_are_named(at, world):
    repositories = [f"r{number:02}/.git" for number in range(21)]
    branches = [f"{repository}/refs/heads/gone" for repository in repositories]
    await world.put(*branches, *(f"{repository}/HEAD" for repository in repositories))
    await remove(world, *branches)
    ended = await at("restore", "-r", world.folder)
    assert ended.err.count("left out 1 file of the repository") == 20
    assert "left out such files in 1 more repository\n" in ended.err and "restore -r REPOSITORY --at" in ended.err


# What git does before and after the time to which the folder is restored.
LATER_WORK = {
    "a loose ref hides the packed one": ("git gc -q", "commit second"),
    "a packed ref": ("true", "commit second; git gc -q --prune=now"),
    "a branch, a tag and a stash": ("true", "aside -c new; git tag v1; stage first; git stash -q"),
    "a merge": ("aside -c side", "commit second; git merge -q --no-commit --no-ff side"),
}
HALF_AN_HOUR_AGO = ("--at", "30m")


@pytest.fixture
def worked(at, world, tmp_path, set_clock):
    """Return a function that stores a repository before and after some work, and returns a copy of it from before."""

    async def worked(earlier, later):
        repo = tmp_path / "repo"
        repo.mkdir()
        for seconds, script in ((0, f"git init -q --template= -b main; commit first; {earlier}"), (3000, later)):
            shutil.copytree(repo, tmp_path / f"before {seconds}")
            await asyncio.to_thread(shell, repo, script)
            set_clock(seconds)
            assert (await at("put", "-r", str(repo), "--key", world.key("repo"))).code == 0
        set_clock(3600)
        return tmp_path / "before 3000"

    return worked


async def stored_state(at, world, directory):
    """Download the repository, check it, and return what git shows of it."""
    assert (await at("get", "-r", world.key("repo"), "-o", str(directory))).code == 0
    return state_of(directory)


def state_of(repo):
    shell(repo, "git fsck --full")
    return checkout(repo) + shell(repo, "git for-each-ref; git reflog; git status --short --untracked-files=no")


@pytest.mark.needs("git")
@pytest.mark.parametrize("work", LATER_WORK)
async def test_a_restore_to_a_time_gives_a_repository_its_whole_state(at, world, worked, tmp_path, work):
    before = await worked(*LATER_WORK[work])
    await world.put("newer", "repo/.git/hooks/newer")
    names = await world.names()
    planned = await at("restore", "-r", world.folder, *HALF_AN_HOUR_AGO, "--dry-run")
    assert await world.names() == names
    done = await at("restore", "-r", world.folder, *HALF_AN_HOUR_AGO)
    assert done.code == 0 and await stored_state(at, world, tmp_path / "back") == state_of(before)
    removed = set(names) - set(await world.names())
    assert removed and all(f"{world.key(name)} would be removed" in planned.err for name in removed)
    assert f"removed {len(removed)} newer key" in done.out and " lacks " in done.err
    assert all(name.startswith("repo/.git/") and "hooks" not in name for name in removed)


@pytest.mark.needs("git")
async def test_the_dashboard_gives_a_repository_its_whole_state(at, world, worked, tmp_path):
    before = await worked("git gc -q", "commit second")
    bridge, past = Bridge(RealSource(world.client), HandClock()), PastListing(time.time() - 1800, KeyIndex())
    await bridge.files.load_past(past)
    await bridge.files.restore_from([world.key("repo/first")], [world.key("repo/")], past)
    assert await stored_state(at, world, tmp_path / "back") == state_of(before)


@pytest.mark.needs("git")
@pytest.mark.parametrize("obstacle", ["an expired ref", "an expired index", "an object that fails"])
async def test_a_repository_that_cannot_return_whole_keeps_its_state(at, world, worked, tmp_path, obstacle):
    def refuse_objects(request):
        if "/objects/" in request.target:
            raise VersionChanged(request.target, 0, 1)

    await worked("true", "commit second; git gc -q" if "object" in obstacle else "commit second")
    if "object" in obstacle:
        world.answers[CopyKey] = refuse_objects
    else:
        key = world.key("repo/.git/index" if "index" in obstacle else "repo/.git/refs/heads/main")
        *_, oldest = [entry async for entry in world.client.history(key)]
        await world.client.forget(key, oldest.version)
    done = await at("restore", "-r", world.folder, *HALF_AN_HOUR_AGO)
    assert done.code if "object" in obstacle else "stays as it is" in done.err
    assert await stored_state(at, world, tmp_path / "back") == state_of(tmp_path / "repo")


async def test_a_restore_to_a_time_knows_other_repositories_and_leaves_newer_ones(at, world, set_clock):
    old = ["bare/HEAD", "bare/objects/ab/old", "bare/packed-refs", "r/.hg/requires", "site/HEAD"]
    staying = ["bare/objects/ab/new", "new/.git/HEAD", "new/.git/index", "new/.hg/requires", "site/refs/new"]
    set_clock(0)
    await world.put(*old)
    await world.client.store(world.key("bare/HEAD"), b"1" * 40)
    set_clock(3000)
    await world.put(*staying, "bare/refs/heads/new", "r/.hg/bookmarks")
    set_clock(3600)
    assert (await at("restore", "-r", world.folder, *HALF_AN_HOUR_AGO)).code == 0
    assert await world.names() == sorted([*old, *staying])
