"""Restoring a folder never changes a repository that exists, and brings a deleted one back as it was."""

import asyncio
import os
import subprocess
import time

import pytest

from dfs_core.client import PeerUnreachable
from dfs_core.clock import SystemClock
from dfs_core.encoding.control_messages import CopyKey
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.files.state import KeyIndex, PastListing
from tests.support.programs import found
from tests.tui.worlds import HandClock, RealSource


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
    assert await world.names() == names and "--at TIME --delete" in ended.err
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
