"""Keep local files excluded when a download creates, replaces or deletes an ignore file.

Only an edit on this machine may uncover its files, so the reason for a change in the cluster does not matter. A sync
and `get` both make a kept copy before the change, and delete it afterwards unless it is all that excludes a file.

A new ignore file can uncover files too, with a "!" pattern. Its kept copy has no patterns, which is enough: a "!" takes
effect only if all ignore files of its directory have it.
"""

from __future__ import annotations

import os
from collections.abc import Iterable

from dfs_core.client.exclusions.excludes import Excluded, Rules, is_kept_copy
from dfs_core.client.exclusions.kept_copies import write_kept_copy
from dfs_core.client.filename_key_mapping import key_part
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.symlink_following import open_followed
from dfs_core.client.tree import Root, Walked
from dfs_core.disk.whole_files import read_rest
from dfs_core.sync.tree_diff import IgnoredKeys

_NO_PATTERNS = b'# While this file exists, no "!" pattern of this directory includes an excluded file.\n'


def keep_rules(path: str) -> str:
    """Make a kept copy of the ignore file at `path`, which may be absent, and return its path. Does blocking I/O."""
    if not disk.lexists(path):
        return write_kept_copy(path, _NO_PATTERNS)
    with os.fdopen(open_followed(path, within_root=True), "rb") as source:
        return write_kept_copy(path, read_rest(source))


def needs_copy(root: Root, options: Excluded, copy: str, excluded_paths: Iterable[str]) -> bool:
    """Return whether one of `excluded_paths` is excluded only by the kept `copy`, or may be. Does blocking I/O."""
    rules = Rules.of(root.path, options)._replace(disregarded=copy)
    without_copy = IgnoredKeys(root, Walked(excluded=options), rules)
    below = copy.rpartition("/")[0] + "/"
    for path in excluded_paths:
        if not path.startswith(below) or is_kept_copy(path):
            continue
        above = path[len(root.path.rstrip("/")) :].split("/")[1:-1]
        key = "/".join((root.key, *map(key_part, above)))
        _, inside = without_copy.folder(key)
        if inside is None or not inside.exclude(path, is_folder=disk.is_dir(path)):
            return True
    return False


def arrival_text(copy: str) -> str:
    """Return why the kept copy at this path was made."""
    folder = copy.rpartition("/")[0]
    return f"{folder}: its ignore file was removed or replaced, but the files that were excluded stay on this machine"
