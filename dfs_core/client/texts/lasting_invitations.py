"""Name the full nodes whose invitations outlast `rotate` and `remove --stolen`, because their release is too old."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from dfs_core.problems.name_lists import some_names
from dfs_core.util.format import short_id

if TYPE_CHECKING:
    from dfs_core.encoding.control_messages import PeerStatus

_FIRST_RELEASE = (0, 16)  # that ends its invitations, also those from before its upgrade


def lasting_invitations(peers: Sequence[PeerStatus]) -> Iterator[str]:
    """Yield the warnings about older nodes, and about offline ones whose release is unknown."""
    inviters = [peer for peer in peers if peer.role == "full" and peer.member_state != "removed"]
    if older := [peer for peer in inviters if _is_older(peer)]:
        yield f"invitations from {_names(older)} still work, because dfs 0.15.0 and older cannot end them: upgrade dfs"
    if unknown := [peer for peer in inviters if not peer.version]:
        yield f"cannot tell the release on {_names(unknown)}: only dfs 0.16.0 and newer end their invitations"


def lasting_after_theft(peers: Sequence[PeerStatus]) -> Iterator[str]:
    """Yield the same after the report of a theft. If an older node has handled it, the others do not learn of it."""
    if handling := [peer for peer in peers if peer.liveness == "self" and _is_older(peer)]:
        yield f"all invitations still work, because {_names(handling)} runs dfs 0.15.0 or older: upgrade it and repeat"
    else:
        yield from lasting_invitations(peers)


def _is_older(peer: PeerStatus) -> bool:
    release = tuple(int(part) for part in peer.version.split(".")[:2] if part.isdecimal())
    return bool(release) and release < _FIRST_RELEASE


def _names(peers: Sequence[PeerStatus]) -> str:
    return some_names(peer.name or short_id(peer.node) for peer in peers)
