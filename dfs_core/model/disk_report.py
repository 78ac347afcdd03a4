"""What a node reports about each disk on which it keeps chunks."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

DISKS_MAX = 64  # of one node


class DiskReport(msgspec.Struct, frozen=True):
    """One disk of a node: a directory that was added with `dfs-core disk add`, or the data directory."""

    path: str
    state: str  # working | slow | full | failed | missing
    reason: str = ""  # why it is not working, or why its chunks cannot be moved
    chunks: int = -1  # -1, like `bytes`, if it has failed or is missing
    bytes: int = -1
    capacity: int = 0
    free: int = 0
    leaving: bool = False  # it is being removed
    moving_bytes: int = 0  # about so much is still to be moved to the node's other disks
    is_data_dir: bool = False
    needs_restart: bool = False  # it is lost, and the sandbox of the system service keeps its old mount

    @property
    def shown_state(self) -> str:
        """The state in one word for users, which is "leaving" while a working disk is being removed."""
        return "leaving" if self.leaving and not self.is_lost else self.state

    @property
    def is_lost(self) -> bool:
        """Whether the disk has failed or is missing, so that its chunks do not count."""
        return self.state in ("failed", "missing")


def are_all_lost(disks: Sequence[DiskReport]) -> bool:
    """Return whether a node with `disks` has none that works. It then reports no free space, but is not full."""
    return bool(disks) and all(disk.is_lost for disk in disks)
