"""Which part of the log a witness may forget, and where it begins if entries are missing.

A witness keeps each entry until every full voter has it on disk. Then it can bring up to date whichever of them
returns, even if the other one is lost. Only committed entries count: another leader may replace the others, and a node
that has 60 entries then lacks some of those that are committed up to 60.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet

from dfs_core.model.raft import Raft
from dfs_core.model.raft_types import SnapshotPlace


def committed_here(raft: Raft) -> int:
    """The newest committed entry that this node has on disk, with all before it."""
    return min(raft.commit_index, raft.durable_index)


def shared_place(raft: Raft, full: AbstractSet[bytes], witness: bytes) -> SnapshotPlace | None:
    """As the leader: the newest committed entry that each voter among `full` has on disk. None: there is none.

    A witness that votes and lacks entries which are no longer in this log may begin with the first one that is, even if
    another full voter is away: what it lacks was committed without it, so by every full voter. One that does not vote
    yet has no part in this: the entries that a full voter lacks may be on another witness only.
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
    """What a witness knows of the full voters, which may be on by turns and never meet."""

    def __init__(self) -> None:
        self._reached: dict[bytes, int] = {}

    def hear(self, leader: bytes, committed: int) -> None:
        """`leader` has every committed entry up to there on disk."""
        self._reached[leader] = max(committed, self._reached.get(leader, 0))

    def last(self, full: AbstractSet[bytes], shared: int) -> int:
        """The last entry that no voter among `full` lacks. `shared`: as far as the leader knows."""
        return max(shared, min((self._reached.get(voter, 0) for voter in full), default=0))
