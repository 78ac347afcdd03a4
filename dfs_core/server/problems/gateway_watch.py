"""List the problems of the drives and S3 gateways that use this node, whether it runs them (`by_node`) or `serve`.

The node keeps each gateway's last report and the records of its tasks, also across its own restarts, because a gateway
that has just started knows nothing yet. Only a later report ends a problem, or the end of the gateway itself.

Every client pings its node at least every five seconds. A gateway is therefore frozen if its connection stays open and
silent, and needs no heartbeat of its own.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from dfs_core.encoding.gateway_messages import ReportGateway, TaskOutcome
from dfs_core.encoding.message_base import Failed
from dfs_core.errors import DfsError, StoreError, from_wire
from dfs_core.problems.advice import KILL_GATEWAY
from dfs_core.problems.node_kinds import GATEWAY_FROZEN
from dfs_core.problems.problem import Problem
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.dispatch import answers
from dfs_core.server.s3_process import TITLES, GatewayProcess
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.transport.exchange import Exchange
from dfs_core.transport.link import Link
from dfs_core.util.shield import shield
from dfs_core.util.task_record import FAILING_S, TaskRecord

DOCUMENT = "gateways"
CHECK_INTERVAL_S = 5.0
FROZEN_AFTER_S = 30.0
RESTART_S = 600.0  # a gateway that was stopped and is not back by then has ended
ABANDONED_AFTER_S = 7 * 86_400.0  # the same for one that has vanished without a last report
GATEWAYS_MAX = 64


class _SavedTask(msgspec.Struct, frozen=True):
    outcome: TaskOutcome  # with the error of the last attempt
    keeps_failing: bool


class _SavedGateway(msgspec.Struct, frozen=True):
    report: ReportGateway
    tasks: list[_SavedTask]
    is_frozen: bool
    gone_at: float


class _Gateway:
    """What the node knows about one gateway. Its times are those in which the node was awake."""

    def __init__(self, report: ReportGateway) -> None:
        self.report = report
        self.title = TITLES.get(report.service, "a gateway")
        if not report.by_node:
            self.title += f" at {report.address}"
        self.records: dict[tuple[str, str], TaskRecord] = {}  # by name and target
        self.link: Link | None = None
        self.is_frozen = False
        self.silent_s = 0.0  # since its last message, or since its connection ended
        self.gone_at = 0.0  # the wall-clock time since which it has no connection; 0 until that is noticed
        self._received_bytes = 0

    def update(self, report: ReportGateway, link: Link | None) -> None:
        self.report = report
        self.link = link
        self.is_frozen = False
        self.silent_s = 0.0
        self.gone_at = 0.0
        self.records = {(outcome.name, outcome.target): self._updated_record(outcome) for outcome in report.tasks}

    def _updated_record(self, outcome: TaskOutcome) -> TaskRecord:
        """Add `outcome` to the record of its task, and return that."""
        record = self.records.get((outcome.name, outcome.target))
        if record is None:
            work = outcome.work.replace("{}", self.title)
            record = TaskRecord(f"{_key(self.report)} {outcome.name}", work, is_essential=outcome.is_essential)
        if outcome.has_succeeded:
            record.succeeded()
        failure = outcome.failure  # of the last attempt, which may follow a success
        if failure is not None:
            record.failed(from_wire(failure.code, failure.text, failure.facts))
        return record

    def count_time(self, passed_s: float, wall: float) -> None:
        self.silent_s += passed_s
        if self.link is not None and self.link.ended:  # which a frozen process cannot cause without ending
            self.link = None
            self.is_frozen = False
            self.silent_s = 0.0
        if self.link is None:
            self.gone_at = self.gone_at or wall
            return
        if self.link.received_bytes != self._received_bytes:
            self._received_bytes = self.link.received_bytes
            self.silent_s = 0.0
        self.is_frozen = self.silent_s >= FROZEN_AFTER_S

    def has_ended(self, wall: float) -> bool:
        """Return whether the gateway is not expected back, so that it can be forgotten."""
        if self.report.by_node:  # the node starts it again
            return False
        if self.link is not None or self.silent_s < RESTART_S:
            return False
        if self.report.has_stopped:
            return True
        # It has vanished without a last report. If it had problems, they stay listed for much longer.
        has_problems = self.to_save() is not None
        is_abandoned = self.gone_at > 0 and self.gone_at <= wall - ABANDONED_AFTER_S
        return is_abandoned or not has_problems

    def problems(self) -> Iterator[Problem]:
        key = _key(self.report)
        for problem in self.report.problems:
            yield replace(problem.prefixed(f"{self.title}: "), subject=key)
        if self.is_frozen:
            # After a restart of the node, the number may be that of another process.
            pid = self.report.pid if self.link is not None else "PID"
            then = "the node then starts it again" if self.report.by_node else "then start it again"
            yield GATEWAY_FROZEN(f"{self.title} does not respond", KILL_GATEWAY(pid=pid, then=then), subject=key)

    def to_save(self) -> _SavedGateway | None:
        """Return what must outlast a restart of the node, or None if all is well."""
        failed_tasks = []
        for outcome in self.report.tasks:
            record = self.records[outcome.name, outcome.target]
            if isinstance(record.error, DfsError):
                failure = replace(outcome, has_succeeded=False, failure=_on_wire(record.error))
                failed_tasks.append(_SavedTask(failure, record.keeps_failing))
        is_frozen = self.is_frozen and not self.report.by_node  # that process ends with the node
        if not (failed_tasks or is_frozen or self.report.problems):
            return None
        return _SavedGateway(replace(self.report, tasks=[]), failed_tasks, is_frozen, self.gone_at)

    @classmethod
    def restored(cls, saved: _SavedGateway) -> _Gateway:
        gateway = cls(saved.report)
        gateway.update(replace(saved.report, tasks=[task.outcome for task in saved.tasks]), None)
        gateway.is_frozen = saved.is_frozen
        gateway.gone_at = saved.gone_at
        for task, record in zip(saved.tasks, gateway.records.values(), strict=True):
            if task.keeps_failing:
                record.keeps_failing = True
                record.failing_s = FAILING_S
        return gateway


def _key(report: ReportGateway) -> str:
    """Return the name of a gateway. One that the node runs keeps its name if its address changes."""
    return report.service if report.by_node else f"{report.service} {report.address}"


def _on_wire(error: DfsError) -> Failed:
    return Failed(error.code, str(error), error.facts())


class GatewayWatch:
    """The gateways of one node. `process` is None if the node runs inside another program."""

    def __init__(self, context: NodeContext, state: NodeState, process: GatewayProcess | None) -> None:
        self._context = context
        self._document = SavedDocument(state, DOCUMENT, list[_SavedGateway])
        self._process = process
        self._gateways: dict[str, _Gateway] = {}
        self._saved: list[_SavedGateway] = []
        self._saving = asyncio.Lock()
        self._has_gateways = asyncio.Event()

    async def load(self) -> None:
        """Read the gateways that had problems when the node stopped."""
        saved = await asyncio.to_thread(self._document.load)
        if saved is not None:
            self._saved = saved
            self._gateways = {_key(each.report): _Gateway.restored(each) for each in self._saved}
            self._has_gateways.set()

    def problems(self) -> Iterator[Problem]:
        for gateway in self._wanted():
            yield from gateway.problems()

    def has_frozen(self) -> bool:
        return any(each.is_frozen and each.link is not None for each in self._wanted())

    def has_refused(self) -> bool:
        """Return whether devices at the shared address refuse the certificate of a running gateway."""
        return any(each.report.is_refused and each.link is not None for each in self._wanted())

    def tasks(self) -> Iterator[TaskRecord]:
        for gateway in self._wanted():
            yield from gateway.records.values()

    def _wanted(self) -> list[_Gateway]:
        """Return the gateways, without those that the node's settings no longer ask for."""
        services = self._process.services if self._process else ()
        gateways = self._gateways.values()
        return [gateway for gateway in gateways if not gateway.report.by_node or gateway.report.service in services]

    @answers(ReportGateway)
    async def _report(self, exchange: Exchange, report: ReportGateway) -> None:
        if _key(report) in self._gateways or len(self._gateways) < GATEWAYS_MAX:
            gateway = self._gateways.setdefault(_key(report), _Gateway(report))
            gateway.update(report, None if report.has_stopped else exchange.link)
            self._has_gateways.set()
            await shield(asyncio.ensure_future(self._save()))  # the gateway cancels a report to send the next
        if not report.has_stopped:
            await asyncio.Event().wait()  # the end of this request tells the gateway that the node needs a new one

    async def run(self) -> None:
        """Notice frozen gateways and forget ended ones, until cancelled. Without a gateway, it never wakes."""
        await self._has_gateways.wait()
        while True:
            await self._context.next_beat(CHECK_INTERVAL_S)
            wall = self._context.clock_trust.trusted_wall()
            for gateway in self._gateways.values():
                gateway.count_time(CHECK_INTERVAL_S, wall)  # however long the machine has slept
            remaining = [gateway for gateway in self._wanted() if not gateway.has_ended(wall)]
            self._gateways = {_key(gateway.report): gateway for gateway in remaining}
            await self._save()

    async def _save(self) -> None:
        async with self._saving:
            states = [gateway.to_save() for gateway in self._gateways.values()]
            saved = [state for state in states if state is not None]
            if saved != self._saved:
                with suppress(StoreError):  # the disk is full; the next check tries again
                    await self._document.save_in_thread(saved)
                    self._saved = saved
