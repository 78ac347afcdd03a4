"""The commands of `dfs-core`. `cli/main.py` maps each command to its module.

A command that changes keys needs a row in `tests/unit/cli/test_reports.py`. That table loses each of its requests and
replies, lets another client write in between, and compares the output with the catalog.
"""
