"""Say in one line what a thief of a node's machine would get, for `autolock status` and the dashboard."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from dfs_core.model.members.machine_zones import is_machine_zone
from dfs_core.util.format import short_id

if TYPE_CHECKING:
    from dfs_core.encoding.control_messages import PeerStatus

# From the worst to the best.
ALL_FILES = "all files"
WITH_KEY_FILE = "all files, if its key file is on the machine"
UNKNOWN = "unknown, because it is offline"
# No lock covers synced folders, and a node does not know of all that its machine has.
ONLY_WITH_KEEPER = "only synced folders, unless another machine is taken"
NOTHING_STORED = "only synced folders"
_ORDER = (ALL_FILES, WITH_KEY_FILE, UNKNOWN, ONLY_WITH_KEEPER, NOTHING_STORED)


def what_a_thief_gets(peer: PeerStatus, peers: Sequence[PeerStatus]) -> str:
    """Return what the machine of `peer` gives away once it is switched off. `peers` come from a full node."""
    beside = [each for each in peers if each.member_state != "removed" and _shares_machine(each, peer)]
    keepers = {keeper for each in peers if each.autolock for keeper in each.autolock.keepers}
    return min((_of_node(each, keepers) for each in (peer, *beside)), key=_ORDER.index)


def _shares_machine(one: PeerStatus, other: PeerStatus) -> bool:
    is_listed = one.node in other.same_machine or other.node in one.same_machine
    return is_listed or (one.zone == other.zone and is_machine_zone(one.zone))


def _of_node(peer: PeerStatus, keepers: set[str]) -> str:
    setup = peer.autolock
    if peer.role != "full":
        return ONLY_WITH_KEEPER if short_id(peer.node) in keepers or (setup and setup.is_keeper) else NOTHING_STORED
    if setup is None:
        return ONLY_WITH_KEEPER if peer.locked else UNKNOWN
    if not setup.on:
        return ALL_FILES
    if setup.key_file:
        return WITH_KEY_FILE
    return ONLY_WITH_KEEPER if setup.keepers or setup.unrehearsed else NOTHING_STORED
