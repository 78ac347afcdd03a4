"""The circumstances under which the leader has counted the copies.

A count takes seconds. A node that already knows of a higher number of copies, or of lost copies, must not show the
earlier count as HEALTHY meanwhile. A count includes a loss only after the node concerned has corrected its inventory.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

import msgspec

if TYPE_CHECKING:
    from dfs_core.model.ids import NodeId


class CountBasis(msgspec.Struct, frozen=True):
    """The setting `copies`, each node's latest loss of copies as NODE:BOOT:NUMBER, and the last applied log entry."""

    copies: int = 0  # 0 before the first report
    lost_disks: list[str] = []
    log_index: int = 0  # 0 on a vault

    def without_losses_of(self, nodes: Iterable[NodeId]) -> CountBasis:
        """Return the basis of a count that does not include yet what `nodes` have lost."""
        prefixes = tuple(f"{node}:" for node in nodes)
        included = [loss for loss in self.lost_disks if not loss.startswith(prefixes)]
        return msgspec.structs.replace(self, lost_disks=included)

    def covers(self, other: CountBasis) -> bool:
        """Return whether a count on this basis includes the setting and the losses of `other`."""
        return self.copies >= other.copies and set(self.lost_disks) >= set(other.lost_disks)
