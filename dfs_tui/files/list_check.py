"""Notice that the list of keys differs from the catalog although no event was reported as lost.

That happens if the followed node stops applying the log, for example because its disk has failed.
"""

from __future__ import annotations

from dfs_core.client import NodeStatus
from dfs_tui.files.state import KeyIndex

GRACE_S = 10.0  # events and status reports arrive independently, so the numbers differ briefly after every change


class ListCheck:
    """Compares the length of the list with the leader's number of files."""

    def __init__(self) -> None:
        self._since: tuple[int, float] | None = None  # `key_changes` and the time when the difference was first seen
        self._handled = (-1, -1)  # old nodes count folder entries too, so a difference may outlast a new listing

    def is_listing_due(self, index: KeyIndex, report: NodeStatus | None, now: float) -> bool:
        """Return whether the list has been wrong and unchanged for so long that the keys must be listed again."""
        numbers = (len(index.entries), report.keys if report is not None and report.leader else len(index.entries))
        if index.loading or index.behind or numbers[0] == numbers[1] or numbers == self._handled:
            self._since = None
        elif self._since is None or self._since[0] != index.key_changes:
            self._since = index.key_changes, now
        elif now - self._since[1] >= GRACE_S:
            self._handled = numbers
            return True
        return False
