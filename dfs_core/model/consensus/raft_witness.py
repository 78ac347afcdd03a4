"""Decide which log entries a witness may discard. A witness is a vault that votes in a cluster with two full nodes.

A witness keeps each entry until every voting full node has it on disk. It can then bring either full node up to date,
even if the other is lost. The length of a node's log does not show which entries it has, because a new leader may
replace uncommitted ones. Only committed entries therefore count.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet

from dfs_core.model.consensus.raft import Raft
from dfs_core.model.consensus.raft_types import SnapshotPlace


def committed_here(raft: Raft) -> int:
    """Return the index up to which this node's log is both committed and on disk."""
    return min(raft.commit_index, raft.durable_index)


def shared_position(raft: Raft, full: AbstractSet[bytes], witness: bytes) -> SnapshotPlace | None:
    """Return the log position up to which `witness` may discard entries, or None if there is none. Call it on the
    leader.

    This is the newest committed entry that all voting full nodes have on disk. `full` are the ids of the full nodes.

    If the witness is a voter and needs entries that the leader has compacted, the position is at least the start of the
    leader's log, even if a full node is offline. Those entries were committed without the witness, so every voting full
    node has them. This does not hold for a witness that does not vote yet: another witness may have helped to commit
    them.
    """
    followers = raft.progress()
    reached = {each.node: each.match_index for each in followers} | {raft.node: raft.durable_index}
    index = min([raft.commit_index, *(reached.get(voter, 0) for voter in raft.possible_voters() & full)])
    lacks = any(each.node == witness and each.needs_snapshot for each in followers)
    if lacks and witness in raft.configuration.voters:
        index = max(index, raft.first_index - 1)
    term, voting = raft.term_at(index), raft.configuration_at(index)
    if not index or term is None or voting is None:
        return None
    return SnapshotPlace(index, term, voting[1], voting[0])


class WitnessCompaction:
    """Tracks how much of the committed log each voting full node has, so that a witness knows what it may discard.

    The witness (a voting vault) tracks this itself, because the full nodes may be online in turns and never see each
    other.
    """

    def __init__(self) -> None:
        self._reached: dict[bytes, int] = {}

    def record(self, leader: bytes, committed: int) -> None:
        """Record that `leader` has every committed entry up to index `committed` on disk."""
        self._reached[leader] = max(committed, self._reached.get(leader, 0))

    def last(self, full: AbstractSet[bytes], shared: int) -> int:
        """Return the last log index that all nodes in `full` are known to have on disk.

        This is the higher of two values: what the witness has recorded itself, and `shared`, which the leader reported.
        """
        return max(shared, min((self._reached.get(voter, 0) for voter in full), default=0))
