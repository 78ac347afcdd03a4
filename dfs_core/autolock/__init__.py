"""Encryption of a full node's data directory: its disk key, and the files that this key encrypts.

Unlocking by other nodes is in `dfs_core.server`. docs/internals/crypto.md has the formats and the threat model.
"""
