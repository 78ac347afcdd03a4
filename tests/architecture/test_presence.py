"""Code that keeps a node's or a sync's state uses `disk.presence`, which takes no I/O error for a missing file."""

import ast

from .source_tree import sources_with

PACKAGES = ("catalog/", "db/", "replication/", "server/", "store/", "sync/")
_PATH_METHODS = {"exists", "is_dir", "is_file", "is_symlink", "glob", "rglob"}
_OS_FUNCTIONS = {"exists", "lexists", "isdir", "isfile", "islink"}
_NOT_PATHS = {"presence", "disk", "entry"}  # `os.DirEntry` raises errors

# In these places False is the right answer after an error: the next call fails, or the damaged file is replaced.
ALLOWED = [
    ("sync/state/sync_base.py", "bases.glob"),
    ("sync/service/add.py", "os.path.lexists"),
    ("sync/service/daemon.py", "self._config_dir.glob"),
    ("db/page_checksums.py", "Path(apsw.__file__).parent.glob"),
    ("server/recovery/vault_sources.py", "os.path.isdir"),
    ("store/durable_io.py", "os.path.isdir"),
    ("store/local/chunk_files.py", "os.path.isdir"),
    *[("store/local/chunk_files.py", "os.path.lexists")] * 2,
    *[("store/local/packs.py", "os.path.isdir")] * 2,
]


def _hides_errors(node: ast.AST) -> bool:
    if not isinstance(node, ast.Attribute) or node.attr not in _PATH_METHODS | _OS_FUNCTIONS:
        return False
    return ast.unparse(node.value) not in _NOT_PATHS


def test_no_check_for_a_file_hides_errors():
    found = [
        (path, ast.unparse(node))
        for source in sources_with(rf"\.({'|'.join(_PATH_METHODS | _OS_FUNCTIONS)})\b")
        if (path := source.path.removeprefix("dfs_core/")).startswith(PACKAGES)
        for node in source.nodes
        if _hides_errors(node)
    ]
    assert sorted(found) == sorted(ALLOWED)
