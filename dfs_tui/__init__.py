"""The terminal dashboard. It reaches nodes only through `dfs_core.client` and `dfs_core.local`."""
