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
from dfs_core.model.audit.health import AT_RISK, LOST
from dfs_core.model.ids import NodeId
from dfs_core.model.incidents import ERROR_LEVEL
from dfs_core.problems.cluster_kinds import ALERT_UNDELIVERED
from dfs_core.problems.kinds import NEVER_MUTED
from dfs_core.problems.problem import SUGGESTION
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.alerts.courier import Courier
from dfs_core.server.alerts.delivery import TEXT_BYTES_MAX
from dfs_core.server.alerts.list_migration import AlertListMigration
from dfs_core.server.alerts.receivers import MAIL, SENT_MAX, Receivers
from dfs_core.server.alerts.records import AlertRecords, Delivery
from dfs_core.server.dispatch import answers
from dfs_core.server.problems.alert_conditions import level_of
from dfs_core.server.problems.alert_names import MAJORITY, condition_names, health_conditions
from dfs_core.server.problems.problem_list import ProblemList
from dfs_core.transport.exchange import Exchange
from dfs_core.util.format import format_wall

TEST = "this is a test of the alerts"
_QUOTED_LENGTH_MAX = 100  # of a kind that an error repeats


class AlertRequests:
    """The handlers that manage receivers and mutes."""

    def __init__(
        self,
        context: FullContext,
        receivers: Receivers,
        records: AlertRecords,
        courier: Courier,
        migration: AlertListMigration,
        problems: ProblemList,
    ) -> None:
        self._context = context
        self._receivers = receivers
        self._records = records
        self._courier = courier
        self._migration = migration
        self._problems = problems

    def deliveries(self) -> list[Delivery]:
        """Return the most recent alerts, oldest first."""
        deliveries = [*map(Delivery, self._migration.sent()), *self._records.sent()]
        return sorted(deliveries, key=lambda delivery: delivery.alert.at_ms)[-SENT_MAX:]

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
        receivers = [replace(record, address="") for record in self._receivers.records()]
        mutes = [AlertMute(kind, mute.until_ms) for kind, mute in sorted(self._records.mutes.all().items())]
        current_mutes = [mute for mute in mutes if mute.until_ms > self._now_ms()]
        deliveries = self.deliveries()
        sent = [delivery.alert for delivery in deliveries]
        sent_to = [delivery.receivers for delivery in deliveries]
        await exchange.respond(AlertsListed(receivers, sent, current_mutes, sent_to))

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
        error_by_node = dict(zip(routes, errors, strict=True))  # "" for a success
        if receiver.kind == MAIL:
            for node in sorted(self._receivers.machines(receiver) - error_by_node.keys()):
                error_by_node[node] = f"this receiver's command runs only on {self._label(node)}: test it there"
        overall_error = ""
        if all(error_by_node.values()):  # one node that can deliver would be enough
            overall_error = next(iter(error_by_node.values()))
        error_by_name = {self._label(node): error for node, error in error_by_node.items()}
        return AlertTried(receiver.id, receiver.kind, receiver.shown, overall_error, error_by_name)

    async def _try_from(self, node: NodeId, receiver: Receiver) -> str:
        """Send a test alert, which also names the open problems. Return the error, or "" if it was delivered."""
        due = [incident for incident in self._records.incidents.all().values() if incident.needs_alert]
        summaries = [incident.summary for incident in due if incident.kind != ALERT_UNDELIVERED.name]
        lines = [TEST, *(f"{rules.STILL_WRONG}{summary}" for summary in summaries[: rules.LINES_MAX])]
        text = rules.signed(lines, self._label(node), self._now_ms(), TEXT_BYTES_MAX)
        return await self._courier.deliver(node, receiver, text, is_good=not summaries)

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
        """Return the level of each condition that a mute of `kind` covers, including the health state that it causes.

        Raises NotFound if there is no problem of this kind.
        """
        health = await self._problems.health(for_alerts=True)
        listed = [problem for problem in health.problems if problem.severity != SUGGESTION]
        of_kind = [problem for problem in listed if problem.kind == kind]
        if not of_kind:
            others = ", ".join(sorted({problem.kind for problem in listed}.difference(NEVER_MUTED)))
            hint = f"these can be muted: {others}" if others else "only a current problem can be muted"
            raise NotFound(f"there is no problem of the kind {kind[:_QUOTED_LENGTH_MAX]!r}; {hint}")
        levels = {}
        for problem in of_kind:
            for name in condition_names(self._context, problem):
                levels[name] = level_of(problem)
        if any(problem.in_health for problem in of_kind):
            levels |= dict.fromkeys(self._muted_health_conditions(health.state), ERROR_LEVEL)
        return levels

    def _muted_health_conditions(self, state: str) -> list[str]:
        """Return the conditions that stand for the health `state` on this node. LOST is never muted."""
        if not self._context.has_majority():
            return [MAJORITY]
        return list(health_conditions(AT_RISK if state == LOST else state))

    @answers(UnmuteAlerts)
    async def _unmute(self, exchange: Exchange, request: UnmuteAlerts) -> None:
        await self._records.store.synchronize()
        if request.kind not in self._records.mutes.all():
            raise NotFound(
                f"{request.kind[:_QUOTED_LENGTH_MAX]!r} is not muted: 'dfs-core alerts list' shows the kinds that are"
            )
        await self._records.mutes.change({request.kind: None})

    def _label(self, node: NodeId) -> str:
        return self._context.events.name_nodes(node.short)

    def _now_ms(self) -> int:
        return int(self._context.clock.wall() * 1000)
