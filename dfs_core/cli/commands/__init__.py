"""The commands of `dfs-core`. `cli/main.py` maps each command to its module."""
