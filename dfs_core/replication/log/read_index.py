"""Whether a leader still leads: it asks as many voters as it needs, the nearest ones, before it asks all of them.

A round of heartbeats brings a message to each member and its answer back, and the core works for each. For most reads,
the word of one voter is enough. No clock is trusted: who does not answer only delays a read, and is not asked first for
a while.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection

from dfs_core.clock import Clock
from dfs_core.encoding.peer_messages import TELLS_TERM, AskTerm, TermTold
from dfs_core.errors import DfsError
from dfs_core.model.ids import NodeId
from dfs_core.model.raft import Raft
from dfs_core.transport.mesh import Mesh

PATIENCE_S = 0.02  # at least; then all voters are asked
REST_S = 5.0  # a voter that did not answer in time is not asked first


class ReadConfirmer:
    """Confirms for reads that this node leads."""

    def __init__(self, raft: Raft, peers: Mesh, clock: Clock) -> None:
        self._raft, self._peers, self._clock = raft, peers, clock
        self._rests: dict[bytes, float] = {}  # until when

    async def read_index(self, asks: NodeId | None, term: int) -> int | None:
        """An index that covers everything acknowledged. None: only a round of heartbeats can tell.

        `asks`: the voter that wants to read, and was in `term` when it asked.
        """
        now = self._raft.term
        agree = {asks.digest} if asks is not None and term == now else set[bytes]()
        if nearest := self._nearest(agree):
            terms = await asyncio.gather(*map(self._term_of, nearest))
            agree |= {voter for voter, told in zip(nearest, terms, strict=True) if told == now}
        return self._raft.read_index_if(agree, now)

    def _nearest(self, agree: Collection[bytes]) -> list[bytes]:
        """The voters that are still needed for a majority. Empty: none, or there are too few to ask."""
        voters, now = self._raft.configuration.voters, self._clock.now()
        others = [voter for voter in voters if voter != self._raft.node and voter not in agree]
        needed = len(others) - (len(voters) - 1) // 2
        able = [
            voter
            for voter in others
            if self._rests.get(voter, 0.0) <= now and self._peers.protocol(NodeId(voter)) >= TELLS_TERM
        ]
        if not 0 < needed <= len(able):
            return []
        return sorted(able, key=lambda voter: self._peers.distance_s(NodeId(voter)))[:needed]

    async def _term_of(self, voter: bytes) -> int:
        """0: it does not answer in time, or cannot tell."""
        node = NodeId(voter)
        try:
            told = await self._peers.call(node, AskTerm(), timeout_s=max(PATIENCE_S, self._peers.slow_s(node)))
            assert isinstance(told, TermTold)
        except DfsError:
            told = TermTold(0)
        if not told.term:
            self._rests[voter] = self._clock.now() + REST_S
        return told.term
