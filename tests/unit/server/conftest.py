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

PAUSES = (
    "replication.workers.audit.AGAIN_S",
    "replication.workers.audit.PULL_S",
    "replication.workers.audit.SETTLE_S",
    "replication.workers.gc.STEP_S",
    "server.api.reservations.POLL_INTERVAL_S",
    "server.api.reservations.WAIT_S",
    "server.members.heartbeat.PING_INTERVAL_S",
    "server.maintenance.aborted_uploads.RECOUNT_S",
    "server.maintenance.disk_space.CHECK_INTERVAL_S",
    "server.maintenance.health.CHECK_INTERVAL_S",
    "server.maintenance.health.SHARE_S",
)


@pytest.fixture
def hurried(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the intervals of periodic work from seconds to 0.1 s."""
    for name in PAUSES:
        monkeypatch.setattr(f"dfs_core.{name}", 0.1)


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
