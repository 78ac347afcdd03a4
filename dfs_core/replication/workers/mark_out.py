"""The leader's task that takes lost nodes out of the layout.

How long a node may be away is the setting `out_ms` (`catalog/settings.py`); `model/liveness.py` has the rules.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping

from dfs_core.encoding.commands import SetMember
from dfs_core.model.ids import NodeId
from dfs_core.model.liveness import OutDecision, decide_out
from dfs_core.replication.log.context import FullContext
from dfs_core.replication.workers.worker import WorkerStats

_log = logging.getLogger(__name__)


LOOK_S = 1.0  # as often as reports arrive

ID_BYTES = 16


class MarkOutWorker:
    """Takes lost nodes out of the layout, and takes them in again when they return, while this node leads.

    `model.liveness` decides once a second, from this node's view of its peers, the views in their reports, the member
    list and the setting `out_ms`. Each change is an entry that names the expected state, so it cannot undo another
    decision. A new leader needs no history, since the other nodes measure the silences.
    """

    name = "absence"

    def __init__(self, context: FullContext) -> None:
        self._context, self._consensus = context, context.consensus
        self._peers, self._members, self._clock = context.peers, context.members, context.clock
        self._rests_since: float | None = None  # None: this node does not lead
        self.held: tuple[NodeId, ...] = ()
        self.figures = WorkerStats()

    async def wait(self) -> None:
        """Wait until the next check."""
        await self._clock.sleep(LOOK_S)

    async def step(self) -> bool:
        """Check once. True: something was changed. After an error of `Consensus.propose`, the next check tries
        again.
        """
        if not self._consensus.leads:
            self._rests_since, self.held = None, ()
            self.figures.waiting, self.figures.detail = 0, "another node decides"
            return False
        if self._rests_since is None:
            self._rests_since = self._clock.now()
        cluster = await asyncio.to_thread(self._context.catalog.cluster)
        if cluster is None or self._members.revision == 0 or self._consensus.applied_index < self._members.revision:
            return False
        verdict = self._decide(cluster.settings["out_ms"] / 1000)
        overdue = set(self.held) & set(verdict.out)
        self.held = verdict.held
        self.figures.waiting = len(self.held)
        names = ", ".join(node.short for node in self.held)
        self.figures.detail = f"held, too many went at once: {names}" if names else ""
        if overdue:
            self._rests_since = self._clock.now()
        changes = [(node, "joined", "out") for node in verdict.out] + [(node, "out", "joined") for node in verdict.back]
        for node, before, after in changes:
            outcome = await self._consensus.propose(
                SetMember(self._context.token(ID_BYTES), node.digest, state=after, expects=before)
            )
            _log.info("%s is %s: %s", node.short, after, outcome.text or "decided")
            self.figures.done += not outcome.reason
        return bool(changes)

    def _decide(self, out_s: float) -> OutDecision:
        assert self._rests_since is not None
        alive = self._peers.alive()
        views: dict[NodeId, Mapping[NodeId, float]] = {self._context.node: self._peers.silences()}
        level = {self._context.node}  # a leader that is out itself must take itself in
        for node in sorted(alive):
            report = self._context.reports.get(node)
            # A node that is up but has not reported yet counts as one that hears everybody.
            views[node] = {NodeId(each.node): each.silent_s for each in report.silences} if report else {}
            if report is not None and report.state == "ready" and report.applied >= self._members.revision:
                level.add(node)
        return decide_out(
            self._members.layout.members,
            views,
            level=frozenset(level),
            held=self.held,
            out_s=out_s,
            rested_s=self._clock.now() - self._rests_since,
        )
