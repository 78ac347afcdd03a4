"""One table of git states, made by real git, runs through every command that transfers a repository."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.sync_model.commands import run_command

pytestmark = pytest.mark.needs("git")

_FUNCTIONS = """
git() { command git -c user.name=test -c user.email=test@example.invalid "$@"; }
stage() { echo "$1" >>"$1"; git add "$1"; }
commit() { stage "$1"; git commit -qm "$1"; }
prompt() { touch -t 202001010000 first; git status; }
aside() { git switch -q "$@"; commit aside; git switch -q main; }
"""
# What the winner does, what the loser does, and how many refs get a conflict name.
STATES = {
    "a prompt": ("commit a", "prompt", 0),
    "a prompt beside a staged file": ("stage a", "prompt", 0),
    "a prompt beside a reset": ("git reset -q --soft HEAD~", "prompt", 0),
    "a prompt beside a merge": ("aside old; git merge -q --no-commit --no-ff old", "prompt", 0),
    "a fetch": ("commit a", "git fetch -q . main:refs/remotes/origin/main", 0),
    "gc": ("commit a; git branch -D old", "git gc -q --prune=now", 0),
    "a tag and a stash": ("commit a; git gc -q", "git tag v1; stage b; git stash -q", 0),
    "a packed branch": ("commit a; git gc -q", "aside -c new; git gc -q", 0),
    "a linked work tree": ("commit a", "git worktree add -q --detach ../tree; cd ../tree; commit b", 0),
    "a branch in the way": ("commit a; git branch new", "aside -c new/b", 1),
    "stashes on both": ("commit a; stage a; git stash -q", "stage b; git stash -q; stage c; git stash -q", 2),
    "commits on both": ("commit a", "commit b", 1),
    "packed commits on both": ("commit a; git gc -q", "commit b; git gc -q", 1),
    "detached commits on both": ("git switch -q --detach; commit a", "git switch -q --detach; commit b", 1),
}
_EVEN = ("commits on both", "packed commits on both", "detached commits on both")  # the first to sync wins
# The commands, each after the directory that runs it. The last directory has the result.
WAYS = {
    "sync": ("a: sync both --delete", "b: sync both --delete", "a: sync both --delete"),
    "sync, the loser first": ("b: sync both --delete", "a: sync both --delete", "b: sync both --delete"),
    "sync up": ("b: store", "a: sync up --delete", "a: sync up", "c: retrieve"),
    "sync down": ("a: store", "b: sync down", "b: sync down"),
    "put": ("b: store", "a: store", "a: store", "c: retrieve"),
    "get": ("a: store", "b: retrieve --replace", "b: retrieve --replace"),
}


def shell(folder: Path, script: str) -> str:
    environment = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}
    done = subprocess.run(
        ["sh", "-ec", _FUNCTIONS + script], cwd=folder, env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def checkout(folder: Path) -> str:
    return shell(folder, "cat .git/HEAD; git rev-parse HEAD; git ls-files -s; cat .git/MERGE_HEAD || true")


def commits(folder: Path) -> set[str]:
    return set(shell(folder, "git rev-list --all $(git stash list --format=%H)").split())


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    folder = tmp_path_factory.mktemp("project")
    shell(folder, "git init -q --template= -b main; commit first; git branch old; git gc -q; commit second")
    return folder


@pytest.fixture
def run(world, project, tmp_path):
    shutil.copytree(project, tmp_path / "a")

    async def run(*lines: str) -> Path:
        for line in lines:
            name, command = line.split(": ")
            watcher = await run_command(world.client, command, tmp_path / name, world.key("k"))
            assert [problem.text for problem in watcher.problems] == []
        return tmp_path / name

    return run


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("state", STATES)
async def test_the_state_comes_whole_from_one_side_and_no_commit_is_lost(run, state, way):
    a = await run("a: sync both --delete")
    b = await run("b: sync both --delete")
    before = commits(a)
    winner_does, loser_does, conflicts = STATES[state]
    shell(a, winner_does)
    shell(b, loser_does)
    wanted = commits(a) | (commits(b) - before)
    winner = checkout(b if state in _EVEN and way == "sync, the loser first" else a)

    result = await run(*WAYS[way])

    refs = shell(result, "git fsck --no-dangling; git for-each-ref")
    assert checkout(result) == winner
    assert commits(result) == wanted
    assert refs.count(".conflict-") == conflicts
    if not conflicts:
        assert list(result.rglob("*.conflict-*")) == []


async def test_work_on_different_branches_is_no_conflict(run):
    a = await run("a: sync both --delete")
    b = await run("b: sync both --delete")
    shell(a, "commit a")
    shell(b, "aside old; git remote add origin elsewhere; git fetch -q . old:refs/remotes/origin/old")
    await run(*WAYS["sync"])
    assert (
        shell(a, "git for-each-ref --format='%(refname:short) %(subject)'; git remote")
        == "main a\nold aside\norigin/old aside\norigin\n"
    )
