"""Run a cluster of several nodes on this machine (docs/python.md).

`LocalCluster` starts, monitors and stops real `python -m dfs_core node` processes. The modules that manage processes
are imported on first use, because most commands only need to look up a directory.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from dfs_core.errors import DfsError, NodeFailed
from dfs_core.machine.rejection_mark import why_rejected
from dfs_core.paths import home, local_root, meant_node, node_data_dir, own_node

if TYPE_CHECKING:
    from dfs_core.local.cluster import NODES_DEFAULT, LocalCluster
    from dfs_core.local.nodes import LocalNode, OnProgress
    from dfs_core.local.running_cluster import RunningCluster
    from dfs_core.local.state import NodeWish

__all__ = [
    "NODES_DEFAULT",
    "DfsError",
    "LocalCluster",
    "LocalNode",
    "NodeFailed",
    "NodeWish",
    "OnProgress",
    "RunningCluster",
    "home",
    "local_root",
    "meant_node",
    "node_data_dir",
    "own_node",
    "why_rejected",
]

_LAZY_IMPORTS = {
    "NODES_DEFAULT": "dfs_core.local.cluster",
    "LocalCluster": "dfs_core.local.cluster",
    "LocalNode": "dfs_core.local.nodes",
    "OnProgress": "dfs_core.local.nodes",
    "RunningCluster": "dfs_core.local.running_cluster",
    "NodeWish": "dfs_core.local.state",
}


def __getattr__(name: str) -> Any:
    if name not in _LAZY_IMPORTS:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    import importlib

    return getattr(importlib.import_module(_LAZY_IMPORTS[name]), name)
