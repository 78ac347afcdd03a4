"""Log compaction on a witness: which entries it may discard, and where its log may restart if it lacks entries.

A witness keeps each entry until every voting full node has it on disk. It can then bring whichever full node returns up
to date, even if the other is lost. Only committed entries count, because another leader may replace uncommitted ones: a
node whose log has 60 entries may then lack some of the entries that are committed up to index 60.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet

from dfs_core.model.raft import Raft
from dfs_core.model.raft_types import SnapshotPlace


def committed_here(raft: Raft) -> int:
    """Return the index up to which this node's log is both committed and on disk."""
    return min(raft.commit_index, raft.durable_index)


def shared_position(raft: Raft, full: AbstractSet[bytes], witness: bytes) -> SnapshotPlace | None:
    """Return the newest committed entry that every voter in `full` has on disk, or None. Call it on the leader.

    A voting witness that needs entries which this log has compacted may restart at this log's first entry, even if
    another full voter is offline: the entries that it lacks were committed without it, so every full voter has them.
    This does not apply to a witness that does not vote yet, since the entries that a full voter lacks may be only on
    another witness.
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
    """A witness's record of how far each full voter has the committed log, which determines what it may discard.

    The witness tracks this itself, because the full nodes may be online in turns and never see each other.
    """

    def __init__(self) -> None:
        self._reached: dict[bytes, int] = {}

    def record(self, leader: bytes, committed: int) -> None:
        """Record that `leader` has every committed entry up to index `committed` on disk."""
        self._reached[leader] = max(committed, self._reached.get(leader, 0))

    def last(self, full: AbstractSet[bytes], shared: int) -> int:
        """Return the last index that every voter in `full` has on disk. `shared` is the leader's view of it."""
        return max(shared, min((self._reached.get(voter, 0) for voter in full), default=0))
