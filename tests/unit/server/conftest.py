"""Fixtures for the server tests. `node` and `client` belong to `own_world` (see `tests.world`)."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from dfs_core.client import Client
from dfs_core.server import Node
from dfs_core.store.node_state import NodeState
from tests.support.clock import ManualClock
from tests.world import World, own_world, world, world_of_file

__all__ = ("own_world", "world", "world_of_file")


@pytest.fixture
def node(own_world: World) -> Node:
    return own_world.node


@pytest.fixture
def client(own_world: World) -> Client:
    return own_world.client


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock(now=1000.0)


@pytest.fixture
def state(tmp_path: Path) -> Iterator[NodeState]:
    """An empty state.sqlite of a node."""
    made = NodeState(tmp_path / "state.sqlite")
    yield made
    made.close()
