"""The kinds of problem that only the dashboard knows, because it starts the nodes of a local cluster."""

from dfs_core.problems.kind import Delay, Kind
from dfs_core.problems.problem import ERROR

LOCAL_NODE_FAILED = Kind(
    "local_node_failed",
    ERROR,
    "node",
    "The dashboard could not create or start a node of a local cluster, or its process has ended with an error. Remove"
    " the cause that it names, and start the node again.",
    alert=Delay.NEVER,
)
