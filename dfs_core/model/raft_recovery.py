"""What a node that may lack entries learns of the others, before it helps to elect a leader (`raft`)."""

from __future__ import annotations

from collections.abc import Collection

_OTHERS_WAIT = 6  # longest election timeouts


class LogsHeard:
    """Where the logs of the others end.

    Whatever this node has lost, another voter has it if it was committed. So all voters must be known, and none may
    have a more complete log. Who votes by now, the others tell. Any other member may have become a voter since, so it
    is asked for a while. If this node is the only voter and certainly lost entries, it waits for them without end.
    """

    def __init__(
        self, node: bytes, voters: Collection[bytes], members: Collection[bytes], now: float, timeout_s: float
    ) -> None:
        """`voters`: all that may have voted when entries were lost; empty if that is only a suspicion. `members`: those
        that the log knows. `timeout_s`: the longest for an election.
        """
        self._node, self.awaited = node, frozenset(voters or members) - {node}
        self._is_certain = bool(voters)
        self._others_until = now + _OTHERS_WAIT * timeout_s
        self._met: set[bytes] = set()
        self._ends: dict[bytes, tuple[int, int]] = {}  # last term, last index
        self._voters, self._voters_index = frozenset[bytes](), -1

    def is_first_of(self, sender: bytes) -> bool:
        """Whether this is the first message from `sender` since the start."""
        is_first = sender not in self._met
        self._met.add(sender)
        return is_first

    def hear(self, voter: bytes, end: tuple[int, int]) -> None:
        """The log of `voter` ends there, and no entries are added for leaders that this node has answered before."""
        self._ends[voter] = end

    def hear_voters(self, index: int, voters: Collection[bytes]) -> None:
        """Somebody knows that these vote since entry `index`, which is committed, or soon may."""
        if voters and index >= self._voters_index:
            known = self._voters if index == self._voters_index else frozenset()
            self._voters, self._voters_index = known.union(voters) - {self._node}, index
            self.awaited |= self._voters

    def forget(self) -> None:
        """All must be heard again."""
        self._ends.clear()

    def missing(self) -> list[bytes]:
        """Those that must still be heard."""
        return sorted(self.awaited - self._ends.keys())

    def to_ask(self, now: float) -> list[bytes]:
        """All whose logs count."""
        if now >= self._others_until and (self._voters or not self._is_certain):
            self.awaited = self._voters
        return sorted(self.awaited)

    def fullest(self) -> bytes | None:
        """Who has the most complete log, once all are known."""
        return None if self.missing() or not self._ends else max(sorted(self._ends), key=self._ends.__getitem__)

    def allow(self, end: tuple[int, int]) -> bool:
        """Whether a log that ends there has all that was committed."""
        return all(voter in self._ends and self._ends[voter] <= end for voter in self.awaited)
