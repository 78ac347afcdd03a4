"""Find the names in a folder that a disk or the cluster may confuse with each other.

Two names clash if they differ only in case or Unicode form, if one is the substitute of the other (`name_mapping`), or
if one is a file and the other a directory.
"""

from __future__ import annotations

import heapq
from collections.abc import Collection, Iterable

from dfs_core.client.filename_key_mapping import file_name, folders_above, key_part
from dfs_core.client.local_files.substitute_names import substitute_name
from dfs_core.sync.name_mapping import looks_like_substitute
from dfs_core.sync.observe.base_correction import normalize_key


def clashing_names(files: Collection[str], folders: Collection[str], many_files: Iterable[str]) -> set[str]:
    """Return the keys and key prefixes among these that clash with another.

    `many_files` must be sorted, have no substitute names, and lie in `folders`. They are never all in memory.
    """
    prefixes = {*folders, *(above for key in files for above in folders_above(key))}
    names = sorted((*files, *(f"{prefix}/" for prefix in prefixes)))
    has_substitutes = any(map(looks_like_substitute, names))
    clashing: set[str] = set()
    levels: list[tuple[str, dict[str, str]]] = [("", {})]  # the folders along the current path, with the names so far
    for name in heapq.merge(names, many_files):
        while not name.startswith(levels[-1][0]):
            levels.pop()
        prefix, siblings = levels[-1]
        part = name.removeprefix(prefix).removesuffix("/")
        spellings = (part, key_part(substitute_name(file_name(part)))) if has_substitutes else (part,)
        for spelling in spellings:
            other = siblings.setdefault(normalize_key(spelling), name)
            if other != name:
                clashing.update((name.removesuffix("/"), other.removesuffix("/")))
        if name.endswith("/"):
            levels.append((name, {}))
    return clashing
