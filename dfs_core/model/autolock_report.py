"""What nodes report to each other about autolock: their own setup, and the locked nodes that they refuse to unlock."""

from __future__ import annotations

import msgspec


class AutolockSetup(msgspec.Struct, frozen=True):
    """Whether a node has autolock, and its ways to unlock besides the recovery sheet. Keepers are short ids."""

    on: bool = False
    passphrase: bool = False
    key_file: bool = False
    keepers: list[str] = []  # they have handed out the node's key in a rehearsal
    unrehearsed: list[str] = []  # they may hold a key that opens the node, but must not be counted on
    sheet_epoch: int = 0  # the sheets from this epoch on unlock the node; 0 without autolock
    is_keeper: bool = False  # it keeps a key for another node
    is_cluster_lock: bool = False  # `on` is then true too
    reached_keepers: list[str] = []  # those of `keepers` that are connected now


class UnlockRefusal(msgspec.Struct, frozen=True):
    """A keeper's refusal to unlock the waiting node with the short id `node`, which has asked from `address`.

    In a keeper's own report, `reason` lacks its subject, which the receiver puts in front.
    """

    node: str
    reason: str
    address: str

    @property
    def text(self) -> str:
        """The refusal as it follows the name of the node."""
        return f"asks from {self.address}, and {self.reason}"
