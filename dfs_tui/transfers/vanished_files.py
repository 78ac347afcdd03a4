"""Name the files that an upload has counted, but that were gone before their turn.

The client's walk stores what it finds, and so cannot miss a file. The user has confirmed a count, however, and must
learn that a pulled memory card has left the upload incomplete.
"""

from __future__ import annotations

import os
from array import array
from collections.abc import Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dfs_core.client import Root
    from dfs_tui.transfers.upload_plan import Plan


class VanishedFiles:
    """Compares the files that `plan` has counted with those that the upload reaches."""

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._reached = array("q")  # hashes of paths, which stay small for any number of files

    def reached(self, path: str) -> None:
        self._reached.append(hash(path))

    def below(self, roots: Sequence[Root]) -> list[str]:
        """Return the chosen files of `roots` that were not reached and no longer exist. Does blocking I/O."""
        reached = set(self._reached)
        tops = tuple(f"{root.path}/" for root in roots)
        counted = os.fsdecode(self._plan.counted).split("\0")[:-1]
        missed = (path for path in counted if hash(path) not in reached and self._plan.wants(path))
        return [path for path in missed if f"{path}/".startswith(tops) and _is_gone(path)]


def _is_gone(path: str) -> bool:
    try:
        os.lstat(path)
    except OSError as error:
        return isinstance(error, FileNotFoundError | NotADirectoryError)  # the walk reports the other errors
    return False
