"""Describe the copies that uploads have yet to get, and warn if they cannot fit."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from dfs_core.encoding.control_messages import FileStored, PeerStatus
from dfs_core.limits import COPIES_MAX
from dfs_core.model.disk_report import are_all_lost
from dfs_core.problems.advice import FREE_SPACE, with_advice
from dfs_core.problems.name_lists import some_names
from dfs_core.util.format import counted


def small_file_copies_max(peers: Sequence[PeerStatus]) -> int:
    """Return the highest target of a file without chunks. It is kept in the catalog, of which vaults have no copy."""
    if any(peer.role == "vault" and peer.member_state == "joined" and peer.capacity > 0 for peer in peers):
        return sum(peer.role == "full" and peer.member_state in ("joined", "draining") for peer in peers)
    return COPIES_MAX


class SpaceForCopies:
    """Compares what was stored with the free space that the nodes had before."""

    def __init__(self, peers: Sequence[PeerStatus]) -> None:
        self._storing = [peer for peer in peers if peer.member_state == "joined" and peer.capacity > 0]
        self._catalogs = small_file_copies_max(peers)
        self._added = Counter[int]()  # bytes of new chunks, by their target number of copies
        self._incomplete: set[int] = set()  # the targets that a file has not reached yet

    def add(self, stored: FileStored, target: int) -> None:
        """Count a file that should get `target` copies."""
        target = min(target, len(self._storing))
        if stored.chunks:
            # `sent_bytes` counts each copy that was sent before the reply, which may be more than `copies`.
            self._added[target] += min(stored.size, stored.sent_bytes // max(1, stored.copies))
            if stored.copies < target:
                self._incomplete.add(target)

    def copies_text(self, stored: FileStored, target: int) -> str:
        """Return how many copies a file has, and how many it will get. `target` is the number of its folder."""
        where = ""
        if not stored.chunks and self._catalogs < target:
            target, where = self._catalogs, ", in the catalog of each full node"
        if 1 < stored.copies < target:  # a cluster of one node makes no more copies
            return f"{stored.copies} of {target} copies so far{where}"
        return counted(stored.copies, "copy") + where

    def warning(self) -> str:
        """Return a warning with advice, or "" if all copies fit."""
        for target in sorted(self._incomplete):
            size = sum(added for copies, added in self._added.items() if copies >= target)
            lacking = [peer for peer in self._storing if peer.full or 0 <= peer.free < size]
            missing = target - (len(self._storing) - len(lacking))  # a node holds at most one copy of each chunk
            if missing > 0 and sum(peer.free for peer in lacking if not peer.full) < missing * max(1, size):
                if peer := next((each for each in lacking if are_all_lost(each.disks)), None):
                    name = peer.name or peer.node
                    from dfs_core.problems.disk_advice import lost_disk_advice  # imported late: it slows every upload

                    advice = lost_disk_advice(peer.disks[0], where=f" on {name}")
                    return with_advice(f"warning: not all {target} copies fit; {name} has no working disk", advice)
                names = some_names(peer.name or peer.node for peer in lacking)
                return with_advice(f"warning: not all {target} copies fit; too little space on {names}", FREE_SPACE())
        return ""
