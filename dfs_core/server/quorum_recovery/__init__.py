"""Recover from the permanent loss of a majority of the voters (`recovery force-quorum`).

This runs a whole node, so it cannot be in `server/recovery/`, which is a part of every node.
"""
