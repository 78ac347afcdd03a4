"""Which nodes the commands of autolock act on, and the sheet that a local cluster keeps beside them.

A local cluster lies on one disk, so one of its nodes without autolock gives away what the others protect.
"""

from __future__ import annotations

from pathlib import Path

from dfs_core.cli.data_dir_access import enter_local_cluster
from dfs_core.cli.run import NodeSelector
from dfs_core.disk import presence
from dfs_core.local.cluster import SHEET_NAME, LocalCluster
from dfs_core.paths import Route, local_cluster_of, routes, uses_local_cluster
from dfs_core.store.data_dir import marker_of


def selected_nodes(where: NodeSelector) -> list[NodeSelector]:
    """Return all full nodes of the local cluster if `where` means that cluster, and otherwise only `where`."""
    if not (where.is_default and uses_local_cluster()):
        return [where]
    cluster = LocalCluster()
    enter_local_cluster(cluster)
    members = [Path(node.data_dir) for node in cluster.nodes() if not node.is_removed]
    return [NodeSelector(path, None) for path in members if marker_of(path).role == "full"] or [where]


def sheet_beside(data_dir: Path) -> Path | None:
    """Return the file with the recovery sheet of the local cluster that has a node in `data_dir`, if it is there."""
    root = local_cluster_of(data_dir)
    if root is None and Route.LOCAL in routes():  # the user may have chosen the node's directory
        cluster = LocalCluster()
        root = cluster.root if any(Path(node.data_dir) == data_dir for node in cluster.nodes()) else None
    return root / SHEET_NAME if root is not None and presence.exists(root / SHEET_NAME) else None
