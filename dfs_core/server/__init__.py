"""Run a node as a process, or inside another program: `from dfs_core.server import Node, NodeConfig`.

    async with Node(NodeConfig.load("~/photos-node")) as node:
        await node.store("picture_1.png", data)
        assert await node.retrieve("picture_1.png") == data

`init` and `join` create the data directory, as the commands `dfs-core init` and `dfs-core join` do. See
docs/python.md.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from dfs_core.server.config import NodeConfig
    from dfs_core.server.creation.cluster_init import InitResult, init
    from dfs_core.server.creation.cluster_join import JoinResult, join
    from dfs_core.server.node import Node

__all__ = ["InitResult", "JoinResult", "Node", "NodeConfig", "init", "join"]

_MODULES = {
    "Node": "node",
    "NodeConfig": "config",
    "init": "creation.cluster_init",
    "join": "creation.cluster_join",
    "InitResult": "creation.cluster_init",
    "JoinResult": "creation.cluster_join",
}


def __getattr__(name: str) -> Any:
    """Import each name on first use, so that `init` and `join` do not load a whole node."""
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
