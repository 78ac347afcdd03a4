"""The checks of `dfs-core doctor`: the cluster's list of problems, and those that only this machine can see."""
