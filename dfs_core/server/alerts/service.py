"""Watch the list of problems, and tell every receiver about each one that lasts.

Among the full nodes that reach each other, one is the coordinator: the leader, or else the node with the lowest id. It
times the problems (`model/incidents.py`), composes the messages (`model/alerts.py`), and has any node deliver them. All
that it knows is in shared records, so another node can take over at any time. During a partition, both sides may send.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Coroutine, Iterator, Mapping
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from dfs_core.encoding.admin_messages import HealthFound
from dfs_core.encoding.control_messages import EventRecorded
from dfs_core.errors import DfsError
from dfs_core.model import alerts as rules
from dfs_core.model.ids import NodeId
from dfs_core.model.incidents import SAVE_AFTER_S, Incident, IncidentTimer, Observation
from dfs_core.problems.advice import ADD_ALERTS, ADD_HEARTBEAT, TEST_ALERTS
from dfs_core.problems.cluster_kinds import ALERT_UNDELIVERED
from dfs_core.problems.problem import Problem
from dfs_core.problems.suggestion_kinds import NO_ALERTS, NO_HEARTBEAT
from dfs_core.problems.text_parsers import decode_refusal
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.alerts.courier import Courier, Send, couriers
from dfs_core.server.alerts.list_migration import AlertListMigration
from dfs_core.server.alerts.outbox import NO_MACHINE, Outbox
from dfs_core.server.alerts.receivers import HEARTBEAT, MAIL, Receivers
from dfs_core.server.alerts.records import AlertRecords
from dfs_core.server.alerts.requests import AlertRequests
from dfs_core.server.members.clock_comparison import wrong_clocks
from dfs_core.server.node_info import NodeInfo
from dfs_core.server.problems.alert_conditions import Observer, is_removed
from dfs_core.server.problems.problem_list import ProblemList
from dfs_core.server.records.record_store import RecordStore
from dfs_core.store.node_state import NodeState

CHECK_INTERVAL_S = 2.0
SUSPEND_GAP_S = 30.0  # a longer gap between checks means that this machine slept, and its view of the peers is stale
SETTLE_S = 15.0  # after a start or a sleep, until the peers have connected and the records are merged
DATING_INTERVAL_S = SAVE_AFTER_S  # a problem that lasts longer gets its start from the coordinator's incident
WAKING_S = 10.0  # until a request from before a sleep has arrived, or its link has timed out


class Alerts:
    """The alerts of one full node."""

    def __init__(
        self,
        context: FullContext,
        info: NodeInfo,
        state: NodeState,
        store: RecordStore,
        problems: ProblemList,
        out_s: Callable[[], float],
        send: Send | None = None,
    ) -> None:
        """Load the saved receivers. Does blocking I/O. `out_s()` returns the usual delay of an alert."""
        self._context = context
        self._info = info
        self._problems = problems
        self._out_s = out_s
        self.records = AlertRecords(context, store)
        self._receivers = Receivers(context, state, store)
        self._courier = Courier(context, self._receivers, send, self._is_waking)
        self._migration = AlertListMigration(context, state, self._receivers, self.records)
        self._outbox = Outbox(context, self._receivers, self.records, self._courier, self._situation)
        self._requests = AlertRequests(context, self._receivers, self.records, self._courier, self._migration, problems)
        self._watch = context.watch(CHECK_INTERVAL_S)
        self._timer = IncidentTimer()
        self._seen: Observation | None = None  # only on the coordinator
        self._checked_at = self._listed_at = self._started_at = context.clock.now()
        self._checked_wall = context.clock.wall()
        self._woke_at = self._rejoined_at = -math.inf
        self._announced = {(each.alert.at_ms, each.alert.text) for each in self._requests.deliveries()}

    @property
    def checksum(self) -> str:
        """`NodeReport.alerts`."""
        return self._receivers.book.checksum

    def handlers(self) -> list[object]:
        return [self._requests, self._courier, self._receivers.book]

    def tasks(self) -> list[Coroutine[Any, Any, None]]:
        return [self.run(), self._receivers.book.run()]

    def has_receivers(self) -> bool:
        return bool(self._receivers.of_alerts())

    def problems(self) -> Iterator[Problem]:
        """Yield a problem for each receiver that cannot be told."""
        receivers = self._receivers.by_id()
        if not self.has_receivers():
            yield NO_ALERTS("nobody is told when a machine fails", ADD_ALERTS())
        elif self._has_one_sender() and all(each.kind != HEARTBEAT for each in receivers.values()):
            yield NO_HEARTBEAT("nobody is told when the only always-on full node fails", ADD_HEARTBEAT())
        for receiver in receivers.values():
            error = self._outbox.error(receiver)
            if receiver.kind == MAIL and all(map(self._is_missing, self._receivers.machines(receiver))):
                error = NO_MACHINE
            if error:
                summary = f"alerts do not reach {receiver.kind} {receiver.shown}"
                advice = TEST_ALERTS(receiver=receiver.id)
                details = f"{summary}: {error}"
                yield ALERT_UNDELIVERED(summary, advice, details=details, subject=receiver.id, arguments=[receiver.id])

    def _has_one_sender(self) -> bool:
        members = self._context.members.layout.members
        return sum(each.holds_secrets and not each.is_intermittent for each in members) == 1

    async def run(self) -> None:
        """Check for problems and send alerts until cancelled."""
        with suppress(DfsError):  # at worst, the receivers get the notice again
            await self._migration.discard_queue()
        due_at = math.inf
        try:
            while True:
                await self._watch.wait(min(due_at, self._checked_at + SUSPEND_GAP_S / 2))
                due_at = self._check(await self._list_problems())
        finally:
            self._outbox.cancel()

    async def _list_problems(self) -> HealthFound | None:
        """Return the list of problems, or None if this node can do without it. With many nodes, it is expensive.

        A node that does not coordinate builds it only now and then, so that it notices when problems start and end.
        """
        now = self._context.clock.now()
        if now < self._listed_at + DATING_INTERVAL_S and not self._is_coordinator():
            return None
        self._listed_at = now
        return await self._problems.health(for_alerts=True)

    def _check(self, health: HealthFound | None) -> float:
        """Update the incidents and start the due deliveries, if this node coordinates. Return when to check again."""
        passed_s = self._pass_time()
        self._announce()
        settled_at = self._settled_at()
        if health is None or self._checked_at < settled_at or not self._is_coordinator():
            self._seen = None
            self._timer = IncidentTimer()
            return settled_at if self._checked_at < settled_at else math.inf
        now_ms = int(self._checked_wall * 1000)
        self._migration.read_list(now_ms)
        observer, self._seen = self._observe(health)
        incidents = self.records.incidents.all()
        changes = self._timer.advance(incidents, self._seen, passed_s, now_ms)
        self._note_ends({name: incidents[name] for name, each in changes.items() if each is None}, observer, now_ms)
        self.records.incidents.note(changes)
        self.records.discard_obsolete(self._receivers.by_id(), self._trusted_ms() if self._seen.has_majority else 0)
        if any(each and each.is_due and not each.alerts for each in changes.values()):
            return self._checked_at  # an absence may have become overdue, which only the next list of problems shows
        return min(self._outbox.send_due(), self._checked_at + self._timer.next_change_s)

    def _observe(self, health: HealthFound) -> tuple[Observer, Observation]:
        """Observe the conditions, once more if that has split stored groups of incidents."""
        incidents = self.records.incidents.all()
        observer = Observer(self._context, health, self._info.all_reports(), incidents, self._out_s())
        seen = observer.observe()
        self.records.split_groups(seen.present)
        is_unchanged = self.records.incidents.all().keys() == incidents.keys()
        return (observer, seen) if is_unchanged else self._observe(health)

    def _pass_time(self) -> float:
        """Return the time since the last check, and notice a sleep. On Linux only the wall clock shows one."""
        now, wall = self._context.clock.now(), self._context.clock.wall()
        passed_s = now - self._checked_at
        if self._has_slept():
            self._woke_at = now
        self._checked_at, self._checked_wall = now, wall
        return passed_s

    def _settled_at(self) -> float:
        """Return the time until which this node may still be connecting, and so would report problems that are over.

        A node that returns from a partition has a majority with its first link, and learns of the leader only later.
        """
        context = self._context
        if context.consensus.leader is not None or not context.has_majority():
            self._rejoined_at = -math.inf
        elif self._seen is not None and not self._seen.has_majority:
            self._rejoined_at = self._checked_at
        return max(self._started_at, self._woke_at, self._rejoined_at) + SETTLE_S

    def _has_slept(self) -> bool:
        clock = self._context.clock
        return max(clock.now() - self._checked_at, clock.wall() - self._checked_wall) > SUSPEND_GAP_S

    def _is_waking(self) -> bool:
        return self._has_slept() or self._context.clock.now() < self._woke_at + WAKING_S

    def _situation(self) -> rules.Situation | None:
        if self._seen is None or self._has_slept():
            return None
        now_ms = int(self._context.clock.wall() * 1000)
        records, trusted_ms = self.records, self._trusted_ms()
        return rules.Situation(
            self._seen, records.incidents.all(), now_ms, records.muted(trusted_ms), records.mute_notes(trusted_ms)
        )

    def _trusted_ms(self) -> int:
        return int(self._context.clock_trust.trusted_wall() * 1000)

    def _is_coordinator(self) -> bool:
        context = self._context
        if not context.has_majority() and (self._is_on_a_trip() or self._was_removed()):
            return False
        nodes, leader = couriers(context), context.consensus.leader
        nodes = nodes - wrong_clocks(nodes, self._info.all_reports()) or nodes
        return context.node == min(nodes, key=lambda node: (node != leader, self._may_be_away(node), node))

    def _is_on_a_trip(self) -> bool:
        context = self._context
        reaches_voter = any(node.digest in context.consensus.configuration.voters for node in context.peers.alive())
        return self._may_be_away(context.node) and not reaches_voter

    def _was_removed(self) -> bool:
        """Return whether the cluster has removed this node, which could then neither be muted nor send an all-clear."""
        context = self._context
        full = (node for node in context.peers.silences() if context.members.layout.has_role(node, "full"))
        is_refused = any(decode_refusal(context.peers.why_down(node)).is_removed for node in full)
        return is_refused or is_removed(context, context.node)

    def _may_be_away(self, node: NodeId) -> bool:
        member = self._context.members.member(node)
        return member is not None and member.is_intermittent

    def _is_missing(self, node: NodeId) -> bool:
        """Return whether `node` is gone, or offline although it should not be."""
        is_offline = node in self._context.peers.silences() and not self._may_be_away(node)
        return is_offline or is_removed(self._context, node)

    def _note_ends(self, ended: Mapping[str, Incident], observer: Observer, now_ms: int) -> None:
        """Prepare what each receiver must learn about the incidents that have `ended`."""
        if not ended:
            return
        muted = self.records.muted(self._trusted_ms())
        for receiver in (each.id for each in self._receivers.of_alerts()):
            notices = self.records.notices(receiver)
            for name, incident in ended.items():
                if name in notices and (why := observer.why_not_repaired(name)):
                    resolved = f"no longer applies, because {why} (was: {incident.summary})"
                    self.records.note_notices(receiver, {name: replace(notices[name], resolved=resolved)})
                elif name not in muted and name != self._outbox.undelivered_name(receiver):
                    self.records.note_notices(receiver, rules.missed(name, incident, notices, now_ms))

    def _announce(self) -> None:
        """Show the alerts that any node has sent since the last call in the dashboards of this one."""
        sent = {(each.alert.at_ms, each.alert.text): each.alert for each in self._requests.deliveries()}
        for key in sorted(sent.keys() - self._announced):
            self._context.events.publish(EventRecorded(sent[key].at_ms, "info", sent[key].line))
        self._announced = set(sent)
