"""Every file that is read whole has a limit on its size, because `disk.whole_files` reads it."""

import ast

from .source_tree import sources_with

ALLOWED = [
    "dfs_core/db/rewrite.py",  # a file that this process has just written from its memory
    "dfs_core/gateway/drive/page_files.py",  # a part of the program
    "dfs_core/reader/originals.py",  # a part of the program
    "dfs_core/reader/read_dfs.py",  # the kernel's list of mounts
    "dfs_core/util/installation.py",  # Python has read this file before dfs starts
]


def test_no_file_is_read_without_a_limit():
    found = {
        source.path
        for source in sources_with(r"\.read_(bytes|text)\b")
        for node in source.nodes
        if isinstance(node, ast.Call) and getattr(node.func, "attr", "") in ("read_bytes", "read_text")
    }
    assert sorted(found) == ALLOWED
