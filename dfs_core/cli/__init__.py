"""The `dfs-core` command line interface."""
