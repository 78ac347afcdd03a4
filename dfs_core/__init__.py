"""The core of dfs: nodes, clients and the command line. The dashboard is in `dfs_tui`.

Programs use `dfs_core.client` (to control a node), `dfs_core.local` (for clusters on this machine) or `dfs_core.server`
(for a node in the same process). This file imports none of them, so that `dfs-core --version` is fast.
"""

import sys

__version__ = "0.17.0"


class _OldPathFinder:
    """Import hook for the old paths of moved modules. Python calls it last, so other imports never load the table."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> object:
        if not name.startswith(("dfs_core.", "dfs_tui.")):
            return None
        from dfs_core.old_paths import find_spec

        return find_spec(name)


sys.meta_path.append(_OldPathFinder())  # type: ignore[arg-type]
