"""A fast path for ReadIndex: confirm leadership by querying only as many voters as a majority needs, nearest first.

The usual heartbeat round costs a request and a response per member, and Raft must process each of them. For most
reads, one voter's confirmation is enough. Safety does not depend on clocks: a voter that does not respond only delays
the read, which falls back to a heartbeat round, and the fast path skips that voter for a while.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection

from dfs_core.clock import Clock
from dfs_core.encoding.peer_messages import AskTerm, TermTold
from dfs_core.errors import DfsError
from dfs_core.model.consensus.raft import Raft
from dfs_core.model.ids import NodeId
from dfs_core.transport.mesh import Mesh

TIMEOUT_S_MIN = 0.02  # the minimum time to wait for a voter before falling back to a heartbeat round
BACKOFF_S = 5.0  # how long the fast path skips a voter that did not respond in time


class ReadConfirmer:
    """Confirms that this node is still the leader before a read, without a full heartbeat round."""

    def __init__(self, raft: Raft, peers: Mesh, clock: Clock) -> None:
        self._raft, self._peers, self._clock = raft, peers, clock
        self._backoff_until: dict[bytes, float] = {}  # when each skipped voter may be queried again

    async def read_index(self, requester: NodeId | None, term: int) -> int | None:
        """Return a commit index that covers every acknowledged write, or None if a heartbeat round is needed.

        `requester` is the node that wants to read. It counts towards the majority if it is a voter and the `term` that
        it sent is the leader's.
        """
        current_term = self._raft.term
        agree = {requester.digest} if requester is not None and term == current_term else set[bytes]()
        if nearest := self._nearest(agree):
            terms = await asyncio.gather(*map(self._term_of, nearest))
            agree |= {voter for voter, reported in zip(nearest, terms, strict=True) if reported == current_term}
        return self._raft.read_index_if(agree, current_term)

    def _nearest(self, agree: Collection[bytes]) -> list[bytes]:
        """Choose the nearest voters to ask for confirmation, just enough of them to reach a majority.

        This node and the voters in `agree` count already. Returns an empty list if no more are needed, or if too few
        can be asked.
        """
        voters, now = self._raft.configuration.voters, self._clock.now()
        others = [voter for voter in voters if voter != self._raft.node and voter not in agree]
        needed = len(others) - (len(voters) - 1) // 2
        available = [
            voter
            for voter in others
            if self._backoff_until.get(voter, 0.0) <= now and self._peers.is_linked(NodeId(voter))
        ]
        if not 0 < needed <= len(available):
            return []
        return sorted(available, key=lambda voter: self._peers.distance_s(NodeId(voter)))[:needed]

    async def _term_of(self, voter: bytes) -> int:
        """Ask `voter` for its current term. Returns 0 if it does not respond in time, or may have lost part of its
        log.
        """
        node = NodeId(voter)
        try:
            reply = await self._peers.call(node, AskTerm(), timeout_s=max(TIMEOUT_S_MIN, self._peers.slow_s(node)))
        except DfsError:
            reply = TermTold(0)
        if not reply.term:
            self._backoff_until[voter] = self._clock.now() + BACKOFF_S
        return reply.term
