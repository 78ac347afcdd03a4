"""dfs without its dashboard: nodes, clients and the command line.

Programs use `dfs_core.client` (to control a node), `dfs_core.local` (for clusters on this machine) or `dfs_core.server`
(for a node in the same process). This file imports nothing, so that `dfs-core --version` is fast.
"""

__version__ = "0.9.0"
