"""Voting after data loss: a node that may lack log entries must learn where the other logs end before it votes.

See the safety rules in `raft.py`.
"""

from __future__ import annotations

from collections.abc import Collection

_OTHERS_WAIT = 6  # how long non-voters are queried, in longest election timeouts


class PeerLogEnds:
    """Collects where the other members' logs end, on a node that may have lost log entries.

    Every committed entry that this node lost is on another voter. This node may therefore only help to elect a
    candidate whose log is at least as complete as those of all other voters.

    It learns from the other members who the current voters are. Any member may have become a voter since the loss, so
    non-voters are also queried for a while. If this node is the only voter and certainly lost entries, it waits for the
    non-voters indefinitely.
    """

    def __init__(
        self, node: bytes, voters: Collection[bytes], members: Collection[bytes], now: float, timeout_s: float
    ) -> None:
        """Start with no known log ends.

        `voters` are all nodes that may have been voters when the entries were lost, or empty if the loss is only
        suspected. `members` are the members in this node's log. `timeout_s` is the longest election timeout.
        """
        self._node, self.awaited = node, frozenset(voters or members) - {node}
        self._is_certain = bool(voters)
        self._others_until = now + _OTHERS_WAIT * timeout_s
        self._seen: set[bytes] = set()
        # The nodes whose logs may lack entries. A node stays listed when it has caught up, because the entry that
        # records the loss may not be committed yet.
        self.incomplete = {node}
        self._ends: dict[bytes, tuple[int, int]] = {}  # last term, last index
        self._voters, self._voters_index = frozenset[bytes](), -1

    def is_first_of(self, sender: bytes) -> bool:
        """Record a message from `sender`, and return whether it is the first since this node started."""
        is_first = sender not in self._seen
        self._seen.add(sender)
        return is_first

    def record_end(self, voter: bytes, end: tuple[int, int], is_incomplete: bool) -> None:
        """Record where the log of `voter` ends, and whether it may have lost entries too.

        The caller must check that the voter's term is newer than any term before this node lost data. Otherwise an old
        leader could still extend the voter's log.
        """
        self._ends[voter] = end
        if is_incomplete:
            self.incomplete.add(voter)

    def record_voters(self, index: int, voters: Collection[bytes]) -> None:
        """Record the `voters` that another member reports.

        They are the voters of its committed configuration at `index` and of all its newer configurations.
        """
        if voters and index >= self._voters_index:
            known = self._voters if index == self._voters_index else frozenset()
            self._voters, self._voters_index = known.union(voters) - {self._node}, index
            self.awaited |= self._voters

    def clear(self) -> None:
        """Discard all recorded log ends, so that every voter must report again."""
        self._ends.clear()

    def missing(self) -> list[bytes]:
        """Return the nodes that have not reported their log end yet."""
        return sorted(self.awaited - self._ends.keys())

    def to_query(self, now: float) -> list[bytes]:
        """Return the nodes to query for their log end. Non-voters are dropped once their waiting time has passed."""
        if now >= self._others_until and (self._voters or not self._is_certain):
            self.awaited = self._voters
        return sorted(self.awaited)

    def fullest(self) -> bytes | None:
        """Return the node with the most complete log, or None until all nodes have reported."""
        return None if self.missing() or not self._ends else max(sorted(self._ends), key=self._ends.__getitem__)

    def allow(self, end: tuple[int, int]) -> bool:
        """Return whether a log that ends at `end` (last term, last index) is known to contain all committed entries."""
        return all(voter in self._ends and self._ends[voter] <= end for voter in self.awaited)
