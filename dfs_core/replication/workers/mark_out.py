"""The leader's worker that marks a node "out" once it has been unreachable for too long, so that its copies are
rebuilt.

The setting `out_ms` is the timeout (`model/settings.py`), and `model/members/liveness.py` has the rules.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping

from dfs_core.encoding.commands import SetMember
from dfs_core.model.ids import NodeId
from dfs_core.model.members.liveness import OutDecision, decide_out
from dfs_core.problems.name_lists import some_names
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.worker import WorkerStats

_log = logging.getLogger(__name__)


CHECK_INTERVAL_S = 1.0  # matches the interval of node reports

ID_BYTES = 16


class MarkOutWorker:
    """The leader's worker that marks unreachable nodes out, and marks them in again when they return.

    `model.members.liveness` decides once a second, based on this node's view of its peers, the views in their reports,
    the member list and the setting `out_ms`. Each change is a log entry that names the expected previous state, so it
    cannot undo another decision. A new leader needs no history, because every node measures how long its peers have
    been silent.
    """

    name = "absence"

    def __init__(self, context: FullContext) -> None:
        self._context, self._consensus = context, context.consensus
        self._peers, self._members, self._clock = context.peers, context.members, context.clock
        self._last_out_at: float | None = None  # since it became leader or last marked a held node out
        self.held: tuple[NodeId, ...] = ()
        self._watch = context.watch(CHECK_INTERVAL_S)
        self.stats = WorkerStats()

    async def wait(self) -> None:
        """Sleep until the cluster has changed, which includes that a node has been silent for longer."""
        await self._watch.wait()

    async def step(self) -> bool:
        """Propose to mark nodes out or in as needed. Return whether anything was proposed.

        If a proposal fails, the next step tries again.
        """
        if not self._consensus.leads:
            self._last_out_at, self.held = None, ()
            self.stats.waiting, self.stats.detail = 0, "runs on the leader"
            return False
        if self._last_out_at is None:
            self._last_out_at = self._clock.now()
        cluster = await asyncio.to_thread(self._context.catalog.cluster)
        if cluster is None or self._members.revision == 0 or self._consensus.applied_index < self._members.revision:
            return False
        decision = self._decide(cluster.settings["out_ms"] / 1000)
        overdue = set(self.held) & set(decision.out)
        self.held = decision.held
        self.stats.waiting = len(self.held)
        names = some_names(node.short for node in self.held)
        self.stats.detail = f"nodes not marked out yet, since many failed at once: {names}" if names else ""
        if overdue:
            self._last_out_at = self._clock.now()
        changes = [(node, "joined", "out") for node in decision.out] + [
            (node, "out", "joined") for node in decision.back
        ]
        for node, before, after in changes:
            outcome = await self._consensus.propose(
                SetMember(self._context.token(ID_BYTES), node.digest, state=after, expects=before)
            )
            _log.info("marking node %s as %s: %s", node.short, after, outcome.text or "committed")
            self.stats.done += not outcome.reason
        return bool(changes)

    def _decide(self, out_s: float) -> OutDecision:
        assert self._last_out_at is not None
        alive = self._peers.alive()
        views: dict[NodeId, Mapping[NodeId, float]] = {self._context.node: self._peers.silences()}
        caught_up = {self._context.node}  # a leader that is marked out must be able to mark itself in
        for node in sorted(alive):
            report = self._context.reports.get(node)
            # A node that is up but has not reported yet is assumed to reach all others.
            views[node] = {NodeId(each.node): each.silent_s for each in report.silences} if report else {}
            if report is not None and report.state == "ready" and report.applied >= self._members.revision:
                caught_up.add(node)
        failed = self._context.failed_nodes()
        usable = self._context.usable_nodes()  # if all storage has failed, no node could take over any copy
        out = {member.node for member in self._members.layout.members if member.state == "out"}
        return decide_out(
            self._members.layout.members,
            views,
            caught_up=frozenset(caught_up),
            held=self.held,
            out_s=out_s,
            since_last_out_s=self._clock.now() - self._last_out_at,
            failed={node: each.failed_s for node, each in failed.items() if node not in usable or node in out},
        )
