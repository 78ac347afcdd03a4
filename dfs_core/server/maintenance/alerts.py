"""Watch the list of problems, and send an alert about each one that lasts to all configured receivers.

Every full node has an alert state (`AlertBook`), which lists the receivers and the alerts already sent, and merges it
with those of the other full nodes. Only one node sends alerts: the leader, or the full node with the lowest id if the
leader is unreachable or too old to support alerts. Each alert is therefore sent once, and a node that takes over knows
which problems were already reported. During a network partition, both sides may send.

A receiver can be a shell command. Such a command is never copied to other nodes, because that would let anyone who can
add a receiver run anything on them. If the same command was added on several machines, only one of them runs it.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from itertools import chain, repeat
from typing import NamedTuple

import msgspec
from blake3 import blake3

from dfs_core.encoding.alert_messages import (
    AddAlert,
    AlertBook,
    AlertSent,
    AlertsListed,
    AlertsTried,
    AlertTried,
    Known,
    ListAlerts,
    MergeAlerts,
    Receiver,
    RemoveAlert,
    TryAlerts,
)
from dfs_core.encoding.control_messages import EventRecorded
from dfs_core.errors import DfsError, InvalidInput, NotFound
from dfs_core.model.alerts import AlertEvaluator, ReportedCondition
from dfs_core.model.ids import NodeId
from dfs_core.problems.advice import ADD_ALERTS
from dfs_core.problems.node_kinds import ALERT_UNDELIVERED
from dfs_core.problems.problem import Problem
from dfs_core.problems.suggestion_kinds import NO_ALERTS
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.api.dispatch import answers
from dfs_core.server.api.status import NodeInfo
from dfs_core.server.maintenance.alert_delivery import TEXT_CHARS_MAX, checked_address, send, without_secrets
from dfs_core.server.problems.alert_conditions import DAY_S, alert_conditions, full_condition_name, names_a_key, node_of
from dfs_core.server.problems.problem_list import ProblemList
from dfs_core.store.node_state import NodeState
from dfs_core.transport.exchange import Exchange
from dfs_core.util.task_record import TaskRecord

# Keys in `NodeState`. Only ALERT_STATE is shared with peers.
ALERT_STATE, COMMANDS, PENDING = "alerts", "alert commands", "alerts owed"

CHECK_INTERVAL_S = 2.0
SUSPEND_GAP_S = 30.0  # a longer gap between checks means that this machine slept, and its view of the peers is stale
ALERT_AGE_MAX_S = 120.0  # a node that was offline for longer does not send the old alerts that it then learns of
RETRY_DELAYS_S = (60.0, 600.0, 3600.0)  # pauses between delivery attempts; the last one repeats
RECEIVERS_MAX, SENT_MAX = 20, 50
MERGE_TIMEOUT_S = 5.0
TEST = "this is a test of the alerts. Nothing is wrong"
_log = logging.getLogger(__name__)


def merged(one: AlertBook, other: AlertBook) -> AlertBook:
    """Merge two nodes' lists of alert receivers and sent alerts. The order of the arguments does not matter."""
    receivers: dict[tuple[str, bytes], Receiver] = {}
    for each in (*one.receivers, *other.receivers):
        key = each.id, each.node
        if key not in receivers or _newer(each) > _newer(receivers[key]):
            receivers[key] = each
    kept = sorted(receivers.values(), key=lambda each: (each.removed, -each.changed, each.id, each.node))
    removed_from = sum(not each.removed for each in kept)
    sent = {(each.number, each.node): each for each in (*one.sent, *other.sent)}
    return AlertBook(kept[: removed_from + RECEIVERS_MAX], [sent[key] for key in sorted(sent)][-SENT_MAX:])


def _newer(receiver: Receiver) -> tuple[int, bool]:
    return receiver.changed, receiver.removed


def alert_state_digest(state: AlertBook) -> str:
    """Return a short hash of `state`, by which nodes detect that their alert states differ."""
    return blake3(msgspec.msgpack.encode(state, order="deterministic")).hexdigest(8)


class PendingAlert(NamedTuple):
    """An alert that has not been delivered to a receiver yet. It is saved, so it survives a crash."""

    text: str
    is_good: bool


class Alerts:
    """Watch for problems, send alerts, and handle the requests that manage receivers."""

    def __init__(
        self,
        context: FullContext,
        *,
        info: NodeInfo,
        state: NodeState,
        problems: ProblemList,
        out_s: Callable[[], float],
    ) -> None:
        """Load the saved alert state. Does blocking I/O.

        `out_s()` returns the seconds after which an unreachable node is marked out.
        """
        self._context = context
        self._consensus, self._members, self._peers = context.consensus, context.members, context.peers
        self._events, self._clock, self._info, self._state = context.events, context.clock, info, state
        self._problems, self._out_s = problems, out_s
        kept, commands, pending = state.get(ALERT_STATE), state.get(COMMANDS), state.get(PENDING)
        self._alert_state = msgspec.msgpack.decode(kept, type=AlertBook) if kept else AlertBook()
        self._commands = msgspec.msgpack.decode(commands, type=dict[str, str]) if commands else {}
        self._pending = (
            msgspec.msgpack.decode(pending, type=dict[str, list[PendingAlert]]) if pending else {}
        )  # by the receiver's id
        self._evaluator = AlertEvaluator()
        self._watch = context.watch(CHECK_INTERVAL_S)
        self._awake_at, self._awake_wall = context.clock.now(), context.clock.wall()  # at the last check for a sleep
        self._woke_at = context.clock.now() - ALERT_AGE_MAX_S  # when the last sleep of at least that length ended
        self._in_sync_at = context.clock.now() - ALERT_AGE_MAX_S  # when a peer last had the same alert state
        self._sending: dict[str, asyncio.Task[None]] = {}  # by the receiver's id
        self._failures: dict[str, Problem] = {}  # likewise
        info.alerts = alert_state_digest(self._alert_state)
        self._task = context.tasks.add(
            TaskRecord("alerts", "save the list of alert receivers and sent alerts", retry=self._watch.check_soon)
        )

    # -- watching

    async def run(self) -> None:
        """Check for problems and send alerts until cancelled."""
        self._deliver_all()
        try:
            while True:
                await self._watch.wait(self._awake_at + SUSPEND_GAP_S / 2)  # a longer gap would look like a sleep
                if self._task.error:
                    await self._try_update_alert_state(self._alert_state)
                await self._merge_alert_state()
                await self.send_due()
        finally:
            for task in self._sending.values():
                task.cancel()

    async def send_due(self) -> None:
        """Send an alert if one is due and this node is the cluster's sender."""
        health = await self._problems.health(with_brief=True)
        self._notice_sleep()
        now = self._clock.now()
        reported = {
            name: ReportedCondition(each.level, each.over)
            for name, each in self._reported_problems().items()
            if self._still_applies(name)
        }
        conditions = alert_conditions(self._context, health, reported, self._out_s())
        if reported.keys() - conditions.keys() or any(each.delay_s < DAY_S for each in conditions.values()):
            self._watch.check_soon()  # a short delay is running
        notification = self._evaluator.evaluate(now, conditions, reported)
        if notification is None or not self._receivers() or not self._is_sender():
            return
        number = self._alert_state.sent[-1].number + 1 if self._alert_state.sent else 1
        known = {name: Known(each.level, each.resolved_text) for name, each in notification.reported.items()}
        text, wall_ms = notification.text(TEXT_CHARS_MAX), int(self._clock.wall() * 1000)
        message = AlertSent(number, self._info.node.digest, wall_ms, text, notification.is_good, known)
        if any(map(names_a_key, known.keys() ^ reported.keys())):  # autolock does not encrypt the node's log
            _log.info("alert sent: 'dfs-core alerts list' shows its text, which names a backup")
        else:
            _log.info("%s", message.line)
        await self._try_update_alert_state(AlertBook([], [message]))

    def _notice_sleep(self) -> None:
        """Forget the problems that were seen so far, if this machine has slept since the last call.

        On Linux only the wall clock shows a sleep. If it was merely set forward, an alert comes a little later.
        """
        now, wall = self._clock.now(), self._clock.wall()
        gap_s = max(now - self._awake_at, wall - self._awake_wall)
        self._awake_at, self._awake_wall = now, wall
        if gap_s > SUSPEND_GAP_S:
            self._evaluator = AlertEvaluator()
        if gap_s >= ALERT_AGE_MAX_S:
            self._woke_at = now

    def _reported_problems(self) -> Mapping[str, Known]:
        return self._alert_state.sent[-1].told if self._alert_state.sent else {}

    def _still_applies(self, problem: str) -> bool:
        """Return whether `problem` still applies. It does not if it is about a node that is no longer a member."""
        node = node_of(problem)
        return node is None or self._is_listed(node)

    def has_reported_full(self, node: NodeId) -> bool:
        return full_condition_name(node) in self._reported_problems()

    def suggestions(self) -> list[Problem]:
        return [] if self._receivers() else [NO_ALERTS("nobody is told when a machine fails", ADD_ALERTS())]

    def failed_deliveries(self) -> list[Problem]:
        return [
            self._failures[each.id] for each in self._receivers() if each.id in self._failures and self._sends_to(each)
        ]

    def _is_listed(self, node: NodeId) -> bool:
        member = self._members.member(node)
        return member is not None and member.is_node

    def _capable_nodes(self) -> frozenset[NodeId]:
        """Return this node and the reachable full nodes that support alerts."""
        alive = self._peers.alive()
        return frozenset(
            {self._info.node, *(node for node, each in self._info.reports.items() if each.alerts and node in alive)}
        )

    def _is_sender(self) -> bool:
        capable, leader = self._capable_nodes(), self._consensus.leader
        return self._info.node == (leader if leader in capable else min(capable))

    # -- the alert state

    def _receivers(self) -> list[Receiver]:
        return [each for each in self._alert_state.receivers if not each.removed]

    async def _merge_alert_state(self) -> None:
        """Exchange the lists of alert receivers and sent alerts with each full node that has different lists."""
        for node in sorted(self._capable_nodes() - {self._info.node}):
            if self._info.reports[node].alerts == self._info.alerts:
                self._in_sync_at = self._clock.now()
                continue
            self._watch.check_soon()
            try:
                answer = await self._peers.call(node, MergeAlerts(self._alert_state), timeout_s=MERGE_TIMEOUT_S)
            except DfsError:
                continue
            assert isinstance(answer, AlertBook)
            await self._try_update_alert_state(answer)

    @answers(MergeAlerts)
    async def _merge(self, exchange: Exchange, request: MergeAlerts) -> None:
        await self._try_update_alert_state(request.book)
        await exchange.respond(self._alert_state)

    async def _try_update_alert_state(self, incoming: AlertBook) -> None:
        with self._task.attempt():
            await self._update_alert_state(incoming)

    async def _update_alert_state(self, incoming: AlertBook) -> None:
        """Merge and save the receivers and sent alerts in `incoming`, and start the deliveries due from this node.

        Raises DfsError if they cannot be saved.
        """
        before, self._alert_state = self._alert_state, merged(self._alert_state, incoming)
        if self._alert_state == before and not self._task.error:
            return
        self._info.alerts = alert_state_digest(self._alert_state)
        self._notice_sleep()
        now, now_ms = self._clock.now(), self._clock.wall() * 1000
        # After a start or a sleep, too. Just after a sleep, the peers' old reports make this node look in sync.
        was_offline = now - self._in_sync_at >= ALERT_AGE_MAX_S or now - self._woke_at < ALERT_AGE_MAX_S
        for message in [each for each in self._alert_state.sent if each not in before.sent]:
            # Timestamps alone are unreliable: clocks differ
            is_old = was_offline and abs(now_ms - message.at_ms) >= ALERT_AGE_MAX_S * 1000
            if not is_old or message.node == self._info.node.digest:
                self._events.publish(EventRecorded(message.at_ms, "info", message.line))
                for receiver in self._own_receivers(message):
                    self._pending.setdefault(receiver.id, []).append(PendingAlert(message.text, message.is_good))
        try:
            await self._save(PENDING, self._pending)
            await self._save(ALERT_STATE, self._alert_state)
        finally:
            self._deliver_all()

    async def _save(self, name: str, value: object) -> None:
        await asyncio.to_thread(self._state.put, name, msgspec.msgpack.encode(value))

    def _own_receivers(self, message: AlertSent) -> Iterable[Receiver]:
        """Yield the receivers to which this node must deliver `message`.

        Webhooks and ntfy topics get an alert from the node that raised it. A mail receiver gets it from one of the
        nodes on which that receiver was added.
        """
        capable = {node.digest for node in self._capable_nodes()}
        for receiver in self._receivers():
            if receiver.kind == "mail":
                owners = {each.node for each in self._receivers() if each.id == receiver.id} & capable
                chosen = message.node if message.node in owners else min(owners, default=b"")
                if receiver.node == chosen == self._info.node.digest:
                    yield receiver
            elif message.node == self._info.node.digest:
                yield receiver

    def _deliver_all(self) -> None:
        """Start a delivery task for each receiver that has pending alerts and no such task yet."""
        for receiver in self._pending.keys() - self._sending.keys():
            self._sending[receiver] = asyncio.create_task(self._deliver(receiver), name="alert")

    async def _deliver(self, name: str) -> None:
        """Send the pending alerts of receiver `name`, retrying until they are delivered or the receiver is removed."""
        pauses = chain(RETRY_DELAYS_S, repeat(RETRY_DELAYS_S[-1]))
        while pending := self._pending.get(name, [])[-SENT_MAX:]:
            receiver = next((each for each in self._receivers() if each.id == name and self._sends_to(each)), None)
            text, is_good = "\n".join(each.text for each in pending), all(each.is_good for each in pending)
            error = "" if receiver is None else await self._send(receiver, text[-TEXT_CHARS_MAX:], is_good)
            if receiver is not None and error:
                pause_s = next(pauses)
                warning = f"the alert did not reach {receiver.kind} {receiver.shown}: {error}; retrying"
                self._failures[name] = ALERT_UNDELIVERED(warning, subject=name)
                if pause_s == RETRY_DELAYS_S[0]:
                    self._events.record("warning", warning)
                await self._clock.sleep(pause_s)
                continue
            self._failures.pop(name, None)
            left = self._pending.pop(name)
            if receiver is not None and left[-1] is not pending[-1]:  # more alerts were queued during the delivery
                self._pending[name] = left[left.index(pending[-1]) + 1 :]
            with suppress(DfsError):  # at worst it is sent again after a restart
                await self._save(PENDING, self._pending)
        del self._sending[name]

    def _sends_to(self, receiver: Receiver) -> bool:
        """Return whether this node can deliver to `receiver`. A command runs only on the node where it was added."""
        return receiver.node in (b"", self._info.node.digest)

    async def _send(self, receiver: Receiver, text: str, is_good: bool) -> str:
        address = self._commands.get(receiver.id, "") if receiver.kind == "mail" else receiver.address
        if not address:
            return "the receiver's command is missing on this node: remove the receiver and add it again"
        try:
            cluster = str(self._info.cluster)
            return await send(receiver.kind, address, text, is_good=is_good, cluster=cluster)
        except OSError as error:
            return error.strerror or type(error).__name__

    # -- requests

    @answers(AddAlert)
    async def _add(self, exchange: Exchange, request: AddAlert) -> None:
        address = checked_address(request.kind, request.address)
        runs_here = request.kind == "mail"
        digest = blake3(f"{request.kind} {address}".encode()).hexdigest(4)
        if len({each.id for each in self._receivers()} | {digest}) > RECEIVERS_MAX:
            raise InvalidInput(f"the limit of {RECEIVERS_MAX} alert receivers is reached: remove one first")
        made = Receiver(
            digest,
            request.kind,
            without_secrets(request.kind, address),
            "" if runs_here else address,
            self._info.node.digest if runs_here else b"",
            self._next_change(),
        )
        if runs_here:
            await self._save_commands(self._commands | {digest: address})
        await self._update_alert_state(AlertBook([made], []))
        self._events.record("info", f"alerts now also go to {made.kind} {made.shown}")
        await exchange.respond(msgspec.structs.replace(made, address=""))

    @answers(RemoveAlert)
    async def _remove(self, exchange: Exchange, request: RemoveAlert) -> None:
        chosen = self._find_receiver(request.id)
        gone = [msgspec.structs.replace(each, address="", removed=True, changed=self._next_change()) for each in chosen]
        await self._update_alert_state(AlertBook(gone, []))
        left = {name: command for name, command in self._commands.items() if name != chosen[0].id}
        if left != self._commands:
            await self._save_commands(left)
        self._events.record("info", f"alerts no longer go to {chosen[0].kind} {chosen[0].shown}")

    def _find_receiver(self, text: str) -> list[Receiver]:
        """Return the records of the receiver whose id starts with `text`. A command has one record per machine.

        Raises NotFound unless exactly one id matches.
        """
        found = [each for each in self._receivers() if text and each.id.startswith(text.lower())]
        if len({each.id for each in found}) != 1:
            raise NotFound(f"{text!r} does not match exactly one receiver's id: 'dfs-core alerts list' shows them")
        return found

    def _next_change(self) -> int:
        return max(int(self._clock.wall() * 1000), *(each.changed + 1 for each in self._alert_state.receivers), 0)

    async def _save_commands(self, commands: dict[str, str]) -> None:
        await asyncio.to_thread(self._state.put, COMMANDS, msgspec.msgpack.encode(commands))
        self._commands = commands

    @answers(ListAlerts)
    async def _list(self, exchange: Exchange, _: ListAlerts) -> None:
        shown = [msgspec.structs.replace(each, address="") for each in self._receivers()]
        await exchange.respond(AlertsListed(shown, self._alert_state.sent))

    @answers(TryAlerts)
    async def _try(self, exchange: Exchange, request: TryAlerts) -> None:
        chosen = self._find_receiver(request.id) if request.id else self._receivers()
        tried = await asyncio.gather(*map(self._try_one, chosen))
        await exchange.respond(AlertsTried(list(tried)))

    async def _try_one(self, receiver: Receiver) -> AlertTried:
        if receiver.node and receiver.node != self._info.node.digest:
            error = (
                f"this receiver's command runs only on {self._info.names.label(NodeId(receiver.node))}: test it there"
            )
        else:
            error = await self._send(receiver, TEST, is_good=True)
        return AlertTried(receiver.id, receiver.kind, receiver.shown, error)
