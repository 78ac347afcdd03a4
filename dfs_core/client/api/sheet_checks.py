"""Compare a user's recovery sheet with the cluster's secrets. Only hashes are compared, so no secret is sent."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from dfs_core.errors import Refused

if TYPE_CHECKING:
    from dfs_core.crypto.recovery import RecoverySheet
    from dfs_core.encoding.admin_messages import SecretEpochEntry
    from dfs_core.encoding.control_messages import PeerStatus


def missing_from(sheet: RecoverySheet, epochs: Sequence[SecretEpochEntry]) -> list[int]:
    """Return the numbers of those `epochs` whose secret is not on the sheet."""
    hashes = {number: sheet.secrets.hash(number).hex() for number in sheet.epochs}
    return [epoch.number for epoch in epochs if hashes.get(epoch.number) != epoch.hash]


def required_epochs(epochs: Sequence[SecretEpochEntry]) -> list[SecretEpochEntry]:
    """Return the epochs that a new sheet must have. A secret that is lost must not prevent all later sheets."""
    return [epoch for epoch in epochs if not epoch.lost or epoch is epochs[-1]]


def check_complete(text: str, epochs: Sequence[SecretEpochEntry]) -> None:
    """Raise Refused unless the sheet in `text` has every secret that the cluster still has."""
    from dfs_core.crypto.recovery import RecoverySheet, epochs_text  # most programs never need it

    if missing := missing_from(RecoverySheet.parse(text), required_epochs(epochs)):
        raise Refused(
            "sheet",
            f"this sheet lacks {epochs_text(missing)}, so it cannot replace earlier sheets: print the current one with"
            " 'dfs-core recovery show'",
        )


def may_have_autolock(peers: Sequence[PeerStatus]) -> bool:
    """Return whether a full node has autolock. For one that is offline, only its keepers show that."""
    setups = [peer.autolock for peer in peers if peer.autolock]
    if any(setup.on for setup in setups):
        return True
    full_nodes = [peer for peer in peers if peer.role == "full" and peer.member_state != "removed"]
    return any(peer.autolock is None for peer in full_nodes) and any(setup.is_keeper for setup in setups)
