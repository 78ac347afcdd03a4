"""The state of the cluster lock, by which any two machines open the cluster and one alone opens nothing."""

from __future__ import annotations

import msgspec


class ClusterLock(msgspec.Struct, frozen=True):
    """The cluster lock, and the newest recovery sheet that the owner has proved to have.

    `epoch` and `hash` identify the newest secret on that sheet, and `proved_ms` is the Unix time of the proof. While
    the state is "locking", that epoch has not begun. "declined" means that the owner has turned the lock off.
    """

    state: str = "none"  # none | locking | locked | declined
    epoch: int = 0
    hash: bytes = b""
    proved_ms: int = 0

    @property
    def is_on(self) -> bool:
        """Whether the cluster is locked, or its locking has begun."""
        return self.state in ("locking", "locked")
