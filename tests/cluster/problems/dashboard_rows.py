"""The rows for the problems that only the dashboard knows."""

import socket

import pytest

from dfs_core.local import LocalCluster
from dfs_tui.cluster.node_processes import Supervisor
from dfs_tui.cluster.shared_value_types import NewNode
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.state import ClusterView
from dfs_tui.home.problem_list import all_problems
from tests.cluster.problems.table import Caused, row


@row("local_node_failed")
async def node_on_a_taken_port(world, monkeypatch):
    supervisor = Supervisor(LocalCluster(world.place / "local"), lambda: None, lambda _: None)

    async def in_dashboard():
        return all_problems(ClusterView(local={node.name: node for node in await supervisor.list_nodes()}))

    with socket.create_server(("127.0.0.1", 0)) as taken, pytest.raises(SourceError):
        await supervisor.add(NewNode("tea", port=taken.getsockname()[1]))
    yield Caused(in_dashboard=in_dashboard)
    await supervisor.remove("tea")
