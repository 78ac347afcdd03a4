"""A seeded test with real git and SQLite, in which three directories exchange one project in every possible way.

    python -m tests.soak.sync_model.programs 1-50

One directory at a time works on the project and publishes it, and another one fetches it. That one must then have a
sound repository with the same branches, and a sound database with the same rows. Neither command may change the
original. Sometimes two directories commit before they sync, and no commit may be lost.
"""

import asyncio
import contextlib
import os
import shutil
import sqlite3
import subprocess
import sys
import time
import traceback
from collections.abc import Iterator, Sequence
from pathlib import Path
from random import Random
from typing import NamedTuple
from unittest.mock import patch

from dfs_core.sync.observe import new_files
from tests.soak.simulation.seeds import SeedResult
from tests.soak.sync_model.__main__ import main
from tests.soak.sync_model.commands import BATCH_FILES, DOWNLOADS, TWO_WAY, UPLOADS, run_command
from tests.support.memory_folder import memory_folder
from tests.unit.client.conftest import store_singly
from tests.world import World

_CRASHING = "import os, sqlite3, sys; c = sqlite3.connect(sys.argv[1]); c.executescript(sys.argv[2]); os._exit(0)"
_UNFINISHED = "PRAGMA cache_size = 1; BEGIN; DELETE FROM n;" + "INSERT INTO n VALUES (zeroblob(9000));" * 9


class State(NamedTuple):
    branches: dict[str, str]
    head: str
    is_merging: bool
    rows: list[str]


class Project:
    """A directory with a git repository and a database."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def git(self, *arguments: str, check: bool = True) -> str:
        command = ["git", "-C", self.path, "-c", "user.name=test", "-c", "user.email=test@example.invalid", *arguments]
        environment = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1", "GIT_OPTIONAL_LOCKS": "0"}
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        assert not (check and done.returncode), f"{self.path.name}: git {arguments}: {done.stdout}{done.stderr}"
        return done.stdout.strip()

    def create(self) -> "Project":
        self.path.mkdir(parents=True)
        self.git("init", "-q", "--template=", "-b", "main")
        self.commit("first")
        return self

    def commit(self, text: str) -> str:
        (self.path / "text").write_text(text)
        self.git("add", "text")
        self.git("commit", "-qm", text)
        return self.git("rev-parse", "HEAD")

    def branches(self) -> dict[str, str]:
        self.git("fsck", "--no-dangling")
        return dict(line.split() for line in self.git("branch", "--format=%(refname:short) %(objectname)").split("\n"))

    def sql(self, script: str, *, crashes: bool) -> None:
        if crashes:
            subprocess.run([sys.executable, "-IS", "-c", _CRASHING, self.path / "db", script], check=True)
        else:
            with contextlib.closing(sqlite3.connect(self.path / "db")) as database:
                database.executescript(script)

    def state(self) -> State:
        """Check the project and return its state. A copy of the database is opened, so that its journals stay."""
        with memory_folder() as scratch:
            for name in ("db", "db-wal", "db-journal"):
                with contextlib.suppress(FileNotFoundError):
                    shutil.copy(self.path / name, scratch)
            with contextlib.closing(sqlite3.connect(scratch / "db")) as database:
                assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)], f"{self.path.name}: damage"
                rows = [row[:8] for (row,) in database.execute("SELECT * FROM n")]
        assert not [*self.path.glob(".git/**/*.lock")], f"{self.path.name} has a lock of git"
        is_merging = (self.path / ".git/MERGE_HEAD").exists()
        return State(self.branches(), self.git("symbolic-ref", "HEAD"), is_merging, rows)


class Exchange:
    """The directories and the cluster of one seed."""

    def __init__(self, world: World, place: Path, seed: int) -> None:
        self._world, self._random, self._count = world, Random(seed), 0
        self._projects = [Project(place / name) for name in "abc"]
        self.diary: list[str] = []

    async def run(self) -> None:
        random, author = self._random, self._projects[0].create()
        mode = random.choice(("WAL", "WAL", "DELETE"))
        author.sql(f"PRAGMA journal_mode = {mode}; CREATE TABLE n (row)", crashes=False)
        for _ in range(random.choice((0, 0, 2, 3))):
            self._work(author, keeps_branches=True)
            self.diary.append("a: store -r of 0.10.0")
            await store_singly(self._world, author.path, leaves_base=True)
            await asyncio.sleep(0.02)  # file times are coarse
            if random.random() < 0.5:
                await self._expect(author.state(), Project(author.path.with_name(self._name())), DOWNLOADS)
        for _ in range(random.randrange(3, 7)):
            self._work(author)
            state, reader = author.state(), random.choice([one for one in self._projects if one is not author])
            await self._expect(state, author, UPLOADS, leaves_lock=random.random() < 0.2)
            await self._expect(state, reader, DOWNLOADS)
            if random.random() < 0.3:
                await self._expect(state, random.choice((author, reader)), UPLOADS + DOWNLOADS)
            if random.random() < 0.2 and not state.is_merging:
                await self._commit_on_both(author, reader)
            author = random.choice((author, reader))

    def _name(self) -> str:
        self._count += 1
        return f"n{self._count:04}"

    def _work(self, project: Project, *, keeps_branches: bool = False) -> None:
        """Use git and SQLite. With `keeps_branches` none is deleted, of which 0.10.0 would store no trace."""
        actions = [
            "commit",
            "commit",
            "gc",
            "pack",
            "branch",
            "switch",
            "merge",
            "insert",
            "insert",
            "crash",
            "abandon",
        ]
        for action in self._random.choices(actions + ["delete branch"] * (not keeps_branches), k=4):
            self.diary.append(f"{project.path.name}: {action}")
            name, current = self._name(), project.git("branch", "--show-current")
            others = [one for one in project.git("branch", "--format=%(refname:short)").split() if one != current]
            insert = f"INSERT INTO n VALUES ('{name}' || '{'.' * self._random.choice((9, 9000))}');"
            if action == "commit" or (
                action in ("branch", "switch", "merge") and (project.path / ".git/MERGE_HEAD").exists()
            ):
                project.commit(name)
            elif action == "gc":
                project.git("gc", "-q", "--prune=now")
            elif action == "pack":
                project.git("pack-refs", "--all")
            elif action == "branch":
                project.git("switch", "-qc", self._random.choice(("", "topic/")) + name)
                project.commit(name)
            elif action == "switch" and others:
                project.git("switch", "-qf", self._random.choice(others))
            elif action == "merge" and others:
                project.git("merge", "--no-commit", "--no-ff", self._random.choice(others), check=False)
            elif action == "delete branch" and others:
                project.git("branch", "-qD", self._random.choice(others))
            elif action in ("insert", "crash", "abandon"):
                project.sql(insert + _UNFINISHED * (action == "abandon"), crashes=action != "insert")

    async def _expect(self, state: State, project: Project, ways: Sequence[str], *, leaves_lock: bool = False) -> None:
        """Run one of the commands `ways` for `project`, which must have `state` afterwards."""
        lock = project.path / ".git/index.lock"
        if leaves_lock:
            lock.touch()
        await self._transfer(project, self._random.choice(ways))
        if leaves_lock:
            lock.unlink()
        assert (found := project.state()) == state, f"{project.path.name} has {found}, and not {state}"

    async def _transfer(self, project: Project, way: str) -> None:
        self.diary.append(f"{project.path.name}: {way}")
        watcher = await run_command(self._world.client, way, project.path, self._world.key("k"))
        if way.startswith("sync"):
            self.diary += [f"    {act}" for act in watcher.acts if "objects/" not in act or "pack" in act]
        assert not watcher.problems, [problem.text for problem in watcher.problems]

    async def _commit_on_both(self, one: Project, other: Project) -> None:
        commits = []
        for project in (one, other):
            commits.append(project.commit(self._name()))
            collects = self._random.random() < 0.5
            self.diary.append(f"{project.path.name}: commit at the same time{', gc' * collects}")
            if collects:
                project.git("gc", "-q", "--prune=now")
        for project in (one, other, one):
            await self._transfer(project, self._random.choice(TWO_WAY))
        assert one.state() == other.state(), f"{one.state()} differs from {other.state()}"
        assert set(commits) <= set(one.branches().values()), f"one of {commits} is on no branch: {one.branches()}"
        for project in (one, other):  # the user tidies up
            for name in (name for name in project.branches() if ".conflict-" in name):
                project.git("branch", "-qD", name)
            for path in [*project.path.rglob("*.conflict-*")]:
                path.unlink()
        for project in (one, other, one):
            await self._transfer(project, "sync both --delete")
        assert one.state() == other.state(), f"after tidying up, {one.state()} differs from {other.state()}"


async def _run_seed(seed: int) -> SeedResult:
    began, error = time.process_time(), ""
    with (
        memory_folder() as place,
        patch.dict(os.environ, DFS_HOME=str(place / "home")),
        patch.object(new_files, "BATCH_FILES", BATCH_FILES),
    ):
        async with World.running(place) as world:
            world.folder = "programs"
            exchange = Exchange(world, place / "projects", seed)
            try:
                await exchange.run()
            except Exception:  # noqa: BLE001 - reported with the diary
                error = "\n".join((*exchange.diary, traceback.format_exc(-2)))
    return SeedResult(seed, error, time.process_time() - began, "\n".join(exchange.diary))


def _results(seeds: Sequence[int]) -> Iterator[SeedResult]:
    return (asyncio.run(_run_seed(seed)) for seed in seeds)


if __name__ == "__main__":
    sys.exit(main(_results))
