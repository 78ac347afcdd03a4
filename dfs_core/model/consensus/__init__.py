"""Raft, by which the nodes agree on one log. `raft.py` is the state machine; `dfs_core.replication.log` drives it."""
