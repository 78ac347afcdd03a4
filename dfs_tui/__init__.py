"""The terminal dashboard. It reaches nodes only through `dfs_core.client` and `dfs_core.local`."""

import dfs_core  # noqa: F401 - installs the import hook for the old paths of moved modules
