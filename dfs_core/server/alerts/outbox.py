"""Bring each receiver up to date, and send the heartbeats. Only the coordinator does this.

A receiver counts as told only once a node has delivered to it. Each attempt composes its message again.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable
from dataclasses import dataclass, field, replace

from dfs_core.encoding.alert_messages import Receiver
from dfs_core.model import alerts as rules
from dfs_core.model.alerts import Alert, Situation
from dfs_core.model.ids import NodeId
from dfs_core.problems.cluster_kinds import ALERT_UNDELIVERED
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.alerts.courier import Courier
from dfs_core.server.alerts.delivery import TEXT_BYTES_MAX, TIMEOUT_S
from dfs_core.server.alerts.receivers import HEARTBEAT, Receivers
from dfs_core.server.alerts.records import AlertRecords, Failure
from dfs_core.server.problems.alert_names import condition_names, needs_majority

RETRY_S, RETRY_S_MAX = 60.0, 600.0  # the pause after a failure doubles
UNANSWERED_RETRY_S_MAX = 3600.0  # a receiver that has not responded in time may get the message with each attempt
HEARTBEAT_S = 45.0  # by default, Uptime Kuma expects one every 60 s; healthchecks.io accepts five in a minute
HEARTBEAT_FAILURES = 3  # in a row make a problem
RETURNING_S = 10.0  # after a node has connected, the health and the reports of others may still call it unreachable
NO_MACHINE = "no machine on which it was added is reachable"
_log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Attempts:
    """This node's attempts to reach one receiver."""

    task: asyncio.Task[None] | None = None
    next_at: float = -math.inf
    failures: int = 0  # in a row
    routes: set[NodeId] = field(default_factory=set)  # that the last attempt had
    is_unanswered: bool = False  # the last attempt has run into the timeout


class Outbox:
    """The deliveries that this node has under way, at most one for each receiver."""

    def __init__(
        self,
        context: FullContext,
        receivers: Receivers,
        records: AlertRecords,
        courier: Courier,
        situation: Callable[[], Situation | None],
    ) -> None:
        """`situation()` returns the current one, or None unless this node is the coordinator."""
        self._context = context
        self._receivers = receivers
        self._records = records
        self._courier = courier
        self._situation = situation
        self._attempts: dict[str, _Attempts] = {}  # by the receiver's id

    def send_due(self) -> float:
        """Start the deliveries that are due. Return the time at which a retry or a heartbeat is due next."""
        now = self._context.clock.now()
        receivers = self._receivers.by_id()
        self._attempts = {name: self._attempts.get(name) or _Attempts() for name in receivers}
        for receiver in receivers.values():
            attempts = self._attempts[receiver.id]
            if attempts.task is None and self._is_due(receiver, attempts):
                attempts.task = asyncio.create_task(self._attempt(receiver, attempts), name="alert")
        return min((each.next_at for each in self._attempts.values() if each.next_at > now), default=math.inf)

    def cancel(self) -> None:
        for attempts in self._attempts.values():
            if attempts.task is not None:
                attempts.task.cancel()

    def error(self, receiver: Receiver) -> str:
        """Return why `receiver` cannot be told. Returns "" unless each node that could deliver now has failed."""
        failure = self._records.undelivered.all().get(receiver.id)
        if failure is None or any(node.digest not in failure.nodes for node in self._courier.routes(receiver)):
            return ""
        return failure.error

    def _is_due(self, receiver: Receiver, attempts: _Attempts) -> bool:
        is_waiting = self._context.clock.now() < attempts.next_at
        if receiver.kind == HEARTBEAT:
            return not is_waiting and self._context.has_majority()
        if not self._compose(receiver.id):
            return False
        has_new_route = not attempts.routes.issuperset(self._courier.routes(receiver))
        return not is_waiting or has_new_route or receiver.id not in self._records.undelivered.all()

    def _compose(self, receiver: str) -> Alert | None:
        situation = self._situation()
        if situation is None:
            return None
        notices = self._records.notices(receiver)
        if not situation.seen.has_majority:  # an end that was not delivered in time may be false by now
            notices = {name: each for name, each in notices.items() if not needs_majority(name)}
        # A message disproves that its own receiver cannot be reached. After an outage, it precedes the other retries.
        failing = self._records.undelivered.all()
        names = {self.undelivered_name(each) for each in failing if receiver in failing} - notices.keys()
        names.add(self.undelivered_name(receiver))
        present = {name: each for name, each in situation.seen.present.items() if name not in names}
        incidents = {name: each for name, each in situation.incidents.items() if name not in names}
        seen = replace(situation.seen, present=present)
        return rules.compose(replace(situation, seen=seen, incidents=incidents), notices)

    def undelivered_name(self, receiver: str) -> str:
        (name,) = condition_names(self._context, ALERT_UNDELIVERED("", subject=receiver))
        return name

    async def _attempt(self, receiver: Receiver, attempts: _Attempts) -> None:
        """Try each node in turn, until one has delivered."""
        clock = self._context.clock
        try:
            attempts.next_at = clock.now() + HEARTBEAT_S if receiver.kind == HEARTBEAT else -math.inf
            routes = self._courier.routes(receiver)
            attempts.routes = set(routes)
            errors = []
            attempts.is_unanswered = False
            for node in routes:
                if receiver.kind != HEARTBEAT:
                    await self._wait_for_return(node)
                began_at = clock.now()
                error = await self._deliver(node, receiver)
                attempts.is_unanswered |= clock.now() - began_at >= TIMEOUT_S
                if not error:
                    attempts.failures = 0
                    return
                errors.append(error)
            if self._situation() is not None:  # after a sleep, the errors are stale, and another node has taken over
                self._failed(receiver, attempts, routes, errors[0] if errors else NO_MACHINE)
        finally:
            attempts.task = None

    async def _wait_for_return(self, node: NodeId) -> None:
        """Wait if `node` has only just connected. It would otherwise deliver a message that calls it unreachable."""
        connected_s = self._context.peers.connected_s(node)
        if connected_s is not None and connected_s < RETURNING_S:
            await self._context.clock.sleep(RETURNING_S - connected_s)

    async def _deliver(self, node: NodeId, receiver: Receiver) -> str:
        """Have `node` deliver what is due. Return an error message, or "" if nothing is due any more."""
        if receiver.kind == HEARTBEAT:
            if error := await self._courier.deliver(node, receiver, "", is_good=True):
                return error
        else:
            await self._records.store.synchronize()  # another node may have delivered it
            if (alert := self._compose(receiver.id)) is None:
                return ""
            if error := await self._courier.deliver(node, receiver, self._text(alert, node), is_good=alert.is_good):
                return error
            self._delivered(alert, receiver, node)
        self._reached(receiver)
        return ""

    def _reached(self, receiver: Receiver) -> None:
        """Record that `receiver` works. If it did not before, the others are tried again too."""
        if receiver.id in self._records.undelivered.all():
            self._records.undelivered.note({receiver.id: None})
            for attempts in self._attempts.values():
                attempts.routes = set()

    def _text(self, alert: Alert, node: NodeId) -> str:
        return rules.signed(alert.lines, self._context.events.name_nodes(node.short), self._now_ms(), TEXT_BYTES_MAX)

    def _delivered(self, alert: Alert, receiver: Receiver, node: NodeId) -> None:
        self._records.note_notices(receiver.id, alert.notices)
        self._records.note_sent(alert, rules.fitted(alert.lines, TEXT_BYTES_MAX), receiver.id, node, self._now_ms())
        # The text may name a backup, and autolock does not encrypt the node's log.
        _log.info("alert sent to %s %s: 'dfs-core alerts list' shows its text", receiver.kind, receiver.shown)

    def _failed(self, receiver: Receiver, attempts: _Attempts, routes: list[NodeId], error: str) -> None:
        attempts.failures += 1
        if receiver.kind != HEARTBEAT:
            longest_s = UNANSWERED_RETRY_S_MAX if attempts.is_unanswered else RETRY_S_MAX
            pause_s = min(RETRY_S * 2 ** min(attempts.failures - 1, 10), longest_s)
            attempts.next_at = self._context.clock.now() + pause_s
        elif attempts.failures < HEARTBEAT_FAILURES:
            return
        if receiver.id not in self._records.undelivered.all():
            self._context.events.record("warning", f"cannot reach {receiver.kind} {receiver.shown}: {error}; retrying")
        self._records.undelivered.note({receiver.id: Failure(error, sorted(node.digest for node in routes))})

    def _now_ms(self) -> int:
        return int(self._context.clock.wall() * 1000)
