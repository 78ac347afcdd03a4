"""This machine's node as its files show it: where it is, what state it is in, and who may use it.

`dfs_core.local` starts and stops nodes. Every command loads this package, so this file imports nothing.
"""
