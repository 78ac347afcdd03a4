"""A node's files on disk: the chunk store and its backends, the node's identity, and its local state.

A new backend must pass `dfs_core.testing.store_contract`. `tests/unit/store/test_store_contract.py` shows that this
test fails for a backend that breaks any one of its guarantees. `open_store("memory:")` is a chunk store for tests.
"""
