"""A vault's receipt for a restore point: a catalog snapshot, and all chunks that it needs on that vault.

docs/internals/restore-points.md describes the design.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from dfs_core.model.ids import NodeId


class Receipt(msgspec.Struct, frozen=True):
    """Describes a restore point. The leader offers it without the last two fields, which the vault sets."""

    root: bytes  # the address of the snapshot's root chunk
    number: int  # of the snapshot
    taken_at: int  # the log index of its catalog
    taken_ms: int  # by the clock of the node that took it
    revision: int  # of the layout that chose the vault's chunks, or a hash if other vaults stand in for a full one
    vaults: list[bytes]  # the vaults that have all chunks together; empty if this vault alone has them
    chunks: int
    completed_ms: int = 0  # by the vault's clock
    is_intact: bool = False  # the vault has all its chunks now, as far as it knows

    @property
    def offer(self) -> tuple[bytes, int]:
        """Identifies the restore point. It is the same on all vaults that share its chunks."""
        return self.root, self.revision

    def damaged(self) -> Receipt:
        """Return this receipt for a vault that has lost some of the chunks."""
        return msgspec.structs.replace(self, is_intact=False)


def has_partners(receipt: Receipt, issued: Mapping[NodeId, Iterable[Receipt]]) -> bool:
    """Return whether all vaults that `receipt` depends on have their part of its restore point."""
    return all(
        any(each.offer == receipt.offer and each.is_intact for each in issued.get(NodeId(vault), ()))
        for vault in receipt.vaults
    )
