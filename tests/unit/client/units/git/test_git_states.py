"""One table of git states, made by real git, runs through every command that transfers a repository."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from dfs_core.client.routine_notes import Routine
from tests.soak.sync_model.commands import run_command
from tests.unit.client.conftest import fill, on_disk
from tests.unit.sync.test_change_detection import check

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
    "sync up": ("b: store", "a: sync up --delete --yes", "a: sync up", "c: retrieve"),
    "sync down": ("a: store", "b: sync down", "b: sync down"),
    "put": ("b: store", "a: store", "a: store", "c: retrieve"),
    "get": ("a: store", "b: retrieve --replace", "b: retrieve --replace"),
}
# What git does to tidy up, whether the repository is a year old, and how many other files the folder has. An old one
# loses its reflogs and its unreachable objects, and in a small folder git's files are the majority.
HOUSEKEEPING = [
    ("git gc -q", "young", 0),
    ("git gc -q", "old", 0),
    ("git gc -q", "old", 40),
    ("git prune", "young", 0),
    ("git prune", "old", 40),
    ("git pack-refs --all", "young", 40),
    ("git pack-refs --all", "old", 0),
    ("git reflog expire --expire=now --all", "young", 40),
    ("git reflog expire --all", "old", 0),
    ("git repack -qd", "young", 40),
    ("git repack -qad", "old", 0),
]
# How `a` uploads and `b` downloads.
PAIRS = [
    ("store", "retrieve --replace"),
    ("sync up", "sync down"),
    ("sync up --delete", "sync down --delete"),
    ("sync both", "sync both"),
    ("sync both --delete", "sync both --delete"),
]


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


@pytest.fixture(scope="module")
def untidy(tmp_path_factory):
    """A young and an old repository with a pack, loose objects and refs, reflogs, and an unreachable object."""
    folder = tmp_path_factory.mktemp("untidy")
    script = """
    git init -q --template= -b main; commit first; git gc -q; commit first; git branch one; git branch two; git tag v1
    echo large | git hash-object -w --stdin
    """
    for age in ("young", "old"):
        (folder / age).mkdir()
    shell(folder / "young", script)
    shell(
        folder / "old", f"export GIT_COMMITTER_DATE=2020-01-01T00:00:00 {script} find . | xargs touch -t 202001010000"
    )
    return folder


@pytest.fixture
def quietly(world, tmp_path):
    """Run commands that must have nothing to report."""
    (tmp_path / "b").mkdir()

    async def run(*lines: str, apart_from: str = "") -> None:
        for line in lines:
            name, command = line.split(": ")
            watcher = await run_command(world.client, command, tmp_path / name, world.key("k"))
            notes = [note for note in watcher.notes if not apart_from or apart_from not in note]
            assert ([problem.text for problem in watcher.problems], notes) == ([], []), line
            assert list((tmp_path / name).rglob("*.conflict-*")) == []

    return run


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


@pytest.mark.sampled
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


@pytest.mark.sampled
@pytest.mark.pairwise
@pytest.mark.parametrize(("up", "down"), PAIRS)
@pytest.mark.parametrize(("command", "age", "files"), HOUSEKEEPING)
async def test_housekeeping_is_silent_and_is_not_undone(
    world, quietly, untidy, tmp_path, command, age, files, up, down
):
    a, b = shutil.copytree(untidy / age, tmp_path / "a"), tmp_path / "b"
    fill(a, *map(str, range(files)))
    await quietly(f"a: {up}", f"b: {down}")
    before = on_disk(a)
    shell(a, command)
    tidy = on_disk(a)
    assert tidy != before

    await quietly(f"a: {up}", f"b: {down}", f"a: {up}")

    assert on_disk(a) == tidy
    assert on_disk(b) == tidy if up == down else on_disk(b).items() >= tidy.items()
    assert not (await check(world.client, a, world.key("k"))).differs.called


@pytest.mark.parametrize("down", ["retrieve", "retrieve --replace", "sync down", "sync down --delete"])
@pytest.mark.parametrize("where", "ab")
async def test_housekeeping_on_either_side_does_not_disturb_a_download(quietly, untidy, tmp_path, where, down):
    a = shutil.copytree(untidy / "old", tmp_path / "a")
    await quietly("a: store", f"b: {down}")
    shell(tmp_path / where, "git gc -q")
    await quietly("a: store", f"b: {down}")
    show = "git fsck --no-dangling; git for-each-ref"
    assert shell(tmp_path / "b", show) == shell(a, show)


@pytest.mark.parametrize("order", ["aba", "bab"])
@pytest.mark.parametrize(
    ("removal", "meanwhile"),
    [
        ("git prune", "prompt"),
        ("git prune", "git pack-refs --all"),
        ("git commit -q --amend -m new; git reflog expire --expire=now --all; git gc -q --prune=now", "prompt"),
        ("rm -rf .git; git init -q --template= -b main; commit new", "true"),
        ("rm -rf .git", "git gc -q"),
    ],
)
async def test_a_machine_without_work_brings_nothing_back(quietly, untidy, tmp_path, removal, meanwhile, order):
    a, b = shutil.copytree(untidy / "young", tmp_path / "a"), tmp_path / "b"
    fill(a, *"cdefghijk")
    await quietly("a: sync both --delete", "b: sync both --delete")
    shell(a, removal)
    shell(b, meanwhile)
    objects = on_disk(a / ".git/objects")
    await quietly(*(f"{name}: sync both --delete" for name in order), apart_from="may be unpushed work")
    assert on_disk(a / ".git/objects") == objects
    assert on_disk(a) == on_disk(b)


@pytest.mark.parametrize("order", ["aba", "bab"])
@pytest.mark.parametrize(
    "use", ["git tag used $(echo large | git hash-object --stdin)", "echo large >first; git add first"]
)
async def test_a_pruned_object_returns_if_the_other_machine_has_used_it(quietly, untidy, tmp_path, use, order):
    a = shutil.copytree(untidy / "old", tmp_path / "a")
    await quietly("a: sync both", "b: sync both")
    shell(a, "git prune")
    shell(tmp_path / "b", use)
    await quietly(*(f"{name}: sync both" for name in order))
    assert shell(a, "git fsck; git cat-file -p $(echo large | git hash-object --stdin)") == "large\n"


_CLONE = "rm -rf .git; git clone -q --template= --no-local ../origin ../new; mv ../new/.git ."


@pytest.mark.parametrize(("up", "down"), [PAIRS[0], PAIRS[2], PAIRS[4]])
@pytest.mark.parametrize(
    ("work", "then", "named", "warns"),
    [
        ("aside -c idea; stage b; git stash -q", _CLONE, "refs/heads/idea, refs/stash", True),
        ("aside -c idea; git gc -q", _CLONE, "refs/heads/idea", True),
        ("stage b; git stash -q", _CLONE.replace("--no-local", ""), "refs/stash", True),
        ("stage b; git stash -q", "git stash pop", "refs/stash", False),
        ("commit unpushed", _CLONE, "of refs/heads/main", True),
        ("git branch pushed", f"(cd ../origin; commit later); {_CLONE}", "refs/heads/pushed", False),
        ("aside -c idea", "git branch -D idea; git gc -q", "refs/heads/idea", False),
    ],
)
async def test_refs_that_go_are_named_on_both_machines(world, project, tmp_path, up, down, work, then, named, warns):
    shutil.copytree(project, tmp_path / "origin")
    shell(tmp_path, "git clone -q --template= --no-local origin a")
    for script in (work, then):
        shell(tmp_path / "a", script)
        stored = await run_command(world.client, up, tmp_path / "a", world.key("k"))
        retrieved = await run_command(world.client, down, tmp_path / "b", world.key("k"))
    for (note,) in (stored.notes, retrieved.notes):
        assert named in note
        assert isinstance(note, Routine) is not warns


async def test_stashes_whose_log_was_excluded_survive_the_state_of_the_other_side(run, tmp_path):
    """Before 0.13.0, the pattern "logs" excluded it too."""
    a = tmp_path / "a"
    shell(a, "echo .git/logs >.dfsignore; stage a; git stash -q; stage b; git stash -q")
    b = await run("a: sync both --delete", "b: sync both --delete")
    shell(b, "echo logs >.dfsignore; commit c")
    await run("b: sync both --delete", "b: sync both --delete", "a: sync both --delete")
    shell(a, "rm .dfsignore.kept-*")
    await run("a: sync both --delete", *WAYS["sync"])
    assert [shell(one, "git stash list").count("stash@") for one in (a, b)] == [2, 2]
