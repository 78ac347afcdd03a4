"""Name the files that an upload has counted, but that were gone before their turn.

The client's walk stores what it finds, and so cannot miss a file. The user has confirmed a count, however, and must
learn that a pulled memory card has left the upload incomplete.
"""

from __future__ import annotations

import os
import re
from array import array
from collections.abc import Sequence
from typing import TYPE_CHECKING

from dfs_core.client import FileUnusable
from dfs_core.client.filename_key_mapping import key_part

if TYPE_CHECKING:
    from dfs_core.client import Problem, Root
    from dfs_tui.transfers.upload_plan import PlannedUpload


class VanishedFiles:
    """Compares the files that `plan` has counted with those that the upload reaches."""

    def __init__(self, plan: PlannedUpload) -> None:
        self._plan = plan
        self._reached = array("q")  # hashes of paths, which stay small for any number of files

    def reached(self, path: str) -> None:
        self._reached.append(hash(path))

    def below(self, roots: Sequence[Root]) -> list[Problem]:
        """Return the chosen files of `roots` that were not reached and no longer exist. Does blocking I/O."""
        from dfs_core.client import Problem  # imported here for a faster start

        reached = set(self._reached)
        counted = (os.fsdecode(found[0]) for found in re.finditer(b"[^\0]+", self._plan.counted))
        missed = (path for path in counted if hash(path) not in reached and self._plan.wants(path))
        return [
            Problem(path, FileUnusable(path, "is no longer there"), key)
            for path in filter(_is_gone, missed)
            if (key := _key_of(path, roots))
        ]


def _key_of(path: str, roots: Sequence[Root]) -> str:
    """Return the usual key of the file `path`, or "" if its root is gone too, which has its own failure."""
    for root in roots:
        if f"{path}/".startswith(f"{root.path}/"):
            names = path.removeprefix(root.path).split("/")[1:]
            return "/".join([root.key, *map(key_part, names)])
    return ""


def _is_gone(path: str) -> bool:
    try:
        os.lstat(path)
    except OSError as error:
        return isinstance(error, FileNotFoundError | NotADirectoryError)  # the walk reports the other errors
    return False
