"""The second stage of a sync: choose a step for each file that differs.

Planning may read through `observe.readers`, but cannot write. An import contract in `pyproject.toml` checks that.
"""
