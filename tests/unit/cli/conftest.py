"""Fixtures that run commands in the test process, with or without a node."""

import asyncio

import pytest
import pytest_asyncio

from tests.world import own_world, world_of_file
from tests.world import world as any_world

from .command import run

__all__ = ("any_world", "own_world", "world_of_file")


@pytest.fixture(autouse=True)
def no_own_settings(monkeypatch, tmp_path):
    """Remove the settings of the tester's environment and use an empty home folder."""
    for name in ("DFS_DATA_DIR", "DFS_DEBUG", "DFS_CONNECT"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("DFS_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("DFS_LISTEN", "127.0.0.1:0")  # a node of the tester may use the default port


@pytest.fixture(name="run")
def run_():
    """`run("ls", "--json")` without a node."""
    return run


@pytest_asyncio.fixture(loop_scope="module")
async def world(any_world):
    """The node of this file, without keys."""
    yield any_world
    await any_world.empty()


@pytest.fixture
def at(world, monkeypatch):
    """`await at("ls", "--json")` at the node of `world`."""
    return commands_at(world, monkeypatch)


@pytest.fixture
def own_at(own_world, monkeypatch):
    """As `at`, for commands that change more than keys."""
    return commands_at(own_world, monkeypatch)


def commands_at(world, monkeypatch):
    monkeypatch.setenv("DFS_DATA_DIR", str(world.place / "n1"))

    async def run_it(*words, terminal=False, watched=False):
        return await asyncio.to_thread(run, *words, terminal=terminal, watched=watched)

    return run_it
