"""The circumstances under which the leader has counted the copies.

A count takes seconds. A node that already knows of a higher number of copies, or of a lost disk, must not show the
earlier count as HEALTHY meanwhile.
"""

from __future__ import annotations

import msgspec


class CountBasis(msgspec.Struct, frozen=True):
    """The setting `copies`, each node's latest loss of a disk as NODE:BOOT:NUMBER, and the last applied log entry."""

    copies: int = 0  # 0 in the reports of older leaders
    lost_disks: list[str] = []
    log_index: int = 0  # 0 on a vault

    def covers(self, other: CountBasis) -> bool:
        """Return whether a count on this basis includes the setting and the lost disks of `other`."""
        return self.copies >= other.copies and set(self.lost_disks) >= set(other.lost_disks)
