"""The core of dfs: nodes, clients and the command line. The dashboard is in `dfs_tui`.

Programs use `dfs_core.client` (to control a node), `dfs_core.local` (for clusters on this machine) or `dfs_core.server`
(for a node in the same process). This file imports none of them, so that `dfs-core --version` is fast.
"""

__version__ = "0.19.0"
