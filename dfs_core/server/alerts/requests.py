"""Handle the requests of `dfs-core alerts`."""

from __future__ import annotations

import asyncio

from msgspec.structs import replace

from dfs_core.encoding.alert_messages import (
    MUTE_RANGE,
    MUTE_S_MAX,
    AddAlert,
    AlertMute,
    AlertsListed,
    AlertsTried,
    AlertTried,
    ListAlerts,
    MuteAlerts,
    Receiver,
    RemoveAlert,
    TryAlerts,
    UnmuteAlerts,
)
from dfs_core.errors import InvalidInput, NotFound
from dfs_core.model import alerts as rules
from dfs_core.model.audit.health import AT_RISK, STATES
from dfs_core.model.ids import NodeId
from dfs_core.model.incidents import ERROR_LEVEL
from dfs_core.problems.cluster_kinds import ALERT_UNDELIVERED
from dfs_core.problems.kinds import NEVER_MUTED
from dfs_core.problems.problem import SUGGESTION
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.alerts.courier import Courier
from dfs_core.server.alerts.delivery import TEXT_BYTES_MAX
from dfs_core.server.alerts.older_nodes import OlderNodes
from dfs_core.server.alerts.receivers import MAIL, SENT_MAX, Receivers
from dfs_core.server.alerts.records import AlertRecords, Delivery
from dfs_core.server.dispatch import answers
from dfs_core.server.problems.alert_conditions import level_of
from dfs_core.server.problems.alert_names import HEALTH_NAMES, MAJORITY, condition_names
from dfs_core.server.problems.problem_list import ProblemList
from dfs_core.transport.exchange import Exchange
from dfs_core.util.format import format_wall

TEST = "this is a test of the alerts"


class AlertRequests:
    """The handlers that manage receivers and mutes."""

    def __init__(
        self,
        context: FullContext,
        receivers: Receivers,
        records: AlertRecords,
        courier: Courier,
        older: OlderNodes,
        problems: ProblemList,
    ) -> None:
        self._context = context
        self._receivers = receivers
        self._records = records
        self._courier = courier
        self._older = older
        self._problems = problems

    def deliveries(self) -> list[Delivery]:
        """Return the most recent alerts, oldest first."""
        known = [*map(Delivery, self._older.sent()), *self._records.sent()]
        return sorted(known, key=lambda each: each.alert.at_ms)[-SENT_MAX:]

    @answers(AddAlert)
    async def _add(self, exchange: Exchange, request: AddAlert) -> None:
        receiver = await self._receivers.add(request.kind, request.address)
        self._context.events.record("info", f"alerts now also go to {receiver.kind} {receiver.shown}")
        await exchange.respond(replace(receiver, address=""))

    @answers(RemoveAlert)
    async def _remove(self, exchange: Exchange, request: RemoveAlert) -> None:
        receiver = self._receivers.find(request.id)
        await self._receivers.remove(receiver)
        self._context.events.record("info", f"alerts no longer go to {receiver.kind} {receiver.shown}")

    @answers(ListAlerts)
    async def _list(self, exchange: Exchange, _: ListAlerts) -> None:
        receivers = [replace(each, address="") for each in self._receivers.records()]
        mutes = [AlertMute(kind, each.until_ms) for kind, each in sorted(self._records.mutes.all().items())]
        muted = [each for each in mutes if each.until_ms > self._now_ms()]
        deliveries = self.deliveries()
        sent = [each.alert for each in deliveries]
        await exchange.respond(AlertsListed(receivers, sent, muted, [each.receivers for each in deliveries]))

    @answers(TryAlerts)
    async def _try(self, exchange: Exchange, request: TryAlerts) -> None:
        chosen = [self._receivers.find(request.id)] if request.id else self._receivers.by_id().values()
        tried = await asyncio.gather(*map(self._try_receiver, chosen))
        self._records.undelivered.note({each.id: None for each in tried if not each.error})
        await self._records.store.synchronize()
        await exchange.respond(AlertsTried(list(tried)))

    async def _try_receiver(self, receiver: Receiver) -> AlertTried:
        """Send a test alert from each node that could deliver to `receiver`."""
        routes = self._courier.routes(receiver)
        errors = await asyncio.gather(*(self._try_from(node, receiver) for node in routes))
        results = dict(zip(routes, errors, strict=True))
        if receiver.kind == MAIL:
            for node in sorted(self._receivers.machines(receiver) - results.keys()):
                results[node] = f"this receiver's command runs only on {self._label(node)}: test it there"
        error = next(iter(results.values())) if all(results.values()) else ""
        by_name = {self._label(node): each for node, each in results.items()}
        return AlertTried(receiver.id, receiver.kind, receiver.shown, error, by_name)

    async def _try_from(self, node: NodeId, receiver: Receiver) -> str:
        incidents = self._records.incidents.all().values()
        wrong = [each.summary for each in incidents if each.needs_alert and each.kind != ALERT_UNDELIVERED.name]
        lines = [TEST, *(f"{rules.STILL_WRONG}{each}" for each in wrong[: rules.LINES_MAX])]
        text = rules.signed(lines, self._label(node), self._now_ms(), TEXT_BYTES_MAX)
        return await self._courier.deliver(node, receiver, text, is_good=not wrong)

    @answers(MuteAlerts)
    async def _mute(self, exchange: Exchange, request: MuteAlerts) -> None:
        kind = request.kind
        if kind in NEVER_MUTED:
            raise InvalidInput(f"the alerts of {kind} cannot be muted, because files may be lost")
        if not 1 <= request.for_ms / 1000 <= MUTE_S_MAX:
            raise InvalidInput(MUTE_RANGE)
        until_ms = self._now_ms() + request.for_ms
        await self._records.mute(kind, await self._current_levels(kind), until_ms)
        self._context.events.record("info", f"the alerts of {kind} are muted until {format_wall(until_ms)}")
        await exchange.respond(AlertMute(kind, until_ms))

    async def _current_levels(self, kind: str) -> dict[str, int]:
        """Return the conditions of the current problems of `kind`, including the health state that they explain."""
        health = await self._problems.health(for_alerts=True)
        listed = [each for each in health.problems if each.severity != SUGGESTION]
        problems = [each for each in listed if each.kind == kind]
        if not problems:
            others = ", ".join(sorted({each.kind for each in listed}.difference(NEVER_MUTED)))
            hint = f"these can be muted: {others}" if others else "only a current problem can be muted"
            raise NotFound(f"there is no problem of the kind {kind[:100]!r}; {hint}")
        levels = {name: level_of(each) for each in problems for name in condition_names(self._context, each)}
        if any(each.in_health for each in problems):
            states = HEALTH_NAMES[: min(STATES.index(health.state), STATES.index(AT_RISK))]
            levels |= dict.fromkeys(states if self._context.has_majority() else [MAJORITY], ERROR_LEVEL)
        return levels

    @answers(UnmuteAlerts)
    async def _unmute(self, exchange: Exchange, request: UnmuteAlerts) -> None:
        await self._records.store.synchronize()
        if request.kind not in self._records.mutes.all():
            raise NotFound(f"{request.kind[:100]!r} is not muted: 'dfs-core alerts list' shows the kinds that are")
        await self._records.mutes.change({request.kind: None})

    def _label(self, node: NodeId) -> str:
        return self._context.events.name_nodes(node.short)

    def _now_ms(self) -> int:
        return int(self._context.clock.wall() * 1000)
