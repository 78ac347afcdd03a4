"""Collect the one list of problems that `status`, `doctor`, the dashboard, the metrics and the alerts all read.

It has three sources: the reasons for the health state, the checks of the cluster that every node runs for itself, and
the problems that each node reports about itself. The list is computed from the current state whenever it is read, so a
problem ends with its cause. A check must be quick and do no I/O, because the list matters most when a disk hangs.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dfs_core.encoding.admin_messages import GetHealth, HealthFound
from dfs_core.model.audit.health_finding import HealthFinding, as_finding
from dfs_core.paths import is_practice
from dfs_core.problems import cluster_kinds, health_kinds, node_kinds
from dfs_core.problems.kinds import CLUSTER_KINDS, gravest_first, kind_of, without_names
from dfs_core.problems.problem import ERROR, SUGGESTION, Problem, earliest_start
from dfs_core.problems.suggestion_kinds import SHARED_LINK_PAUSED
from dfs_core.replication.log.node_context import FullContext, NodeContext
from dfs_core.server.dispatch import answers
from dfs_core.server.problems.problem_starts import ProblemStarts
from dfs_core.server.problems.reported_problems import attributed, for_report, reported_by_peers
from dfs_core.transport.exchange import Exchange

if TYPE_CHECKING:
    from dfs_core.server.maintenance.health import HealthBoard
    from dfs_core.server.node_info import NodeInfo

Check = Callable[[], Iterable[Problem]]

# The kinds that are an alarm on every node, and those that are one only on the nodes that they name.
_ALARMS_OF_ALL = {cluster_kinds.LOG_FULL.name, cluster_kinds.FILES_ABANDONED.name, cluster_kinds.GC_PAUSED.name}
_ALARMS_OF_ONE = {cluster_kinds.NODE_FULL.name, cluster_kinds.DISK_CROWDED.name}


class ProblemList:
    """The problems of this node and of its cluster. The parts of the node register their checks here."""

    def __init__(self, context: NodeContext, info: NodeInfo, board: HealthBoard) -> None:
        self._context = context
        self._info = info
        self._board = board
        self._node_checks: list[Check] = []
        self._cluster_checks: list[Check] = []
        self._refreshes: list[Callable[[], Awaitable[object]]] = []
        self._catalog_checks: list[Check] = []
        self._by_date: list[Problem] = []  # as listed when the clock was last trusted
        self._own_starts = ProblemStarts(context)
        self.starts = ProblemStarts(context)
        self.dismissed: Callable[[], Collection[str]] = tuple  # the kinds of suggestion that the owner has dismissed

    def check_node(self, check: Check) -> None:
        """Add a check for problems that only this node can notice. It runs for each report, so once a second."""
        self._node_checks.append(check)

    def check_cluster(self, check: Check, refresh: Callable[[], Awaitable[object]] | None = None) -> None:
        """Add a check whose result the other full nodes find by themselves.

        `refresh()` reads what the check needs from the disk. It must return even if the disk hangs.
        """
        self._cluster_checks.append(check)
        if refresh is not None:
            self._refreshes.append(refresh)

    def check_catalog(self, check: Check, refresh: Callable[[], Awaitable[object]] | None = None) -> None:
        """Add a check of the cluster that reads the catalog. It does not run without a majority: that may be stale."""
        self._catalog_checks.append(check)
        if refresh is not None:
            self._refreshes.append(refresh)

    def own(self) -> list[Problem]:
        """Return the problems for this node's report."""
        return self._own_starts.dated(for_report(problem for check in self._node_checks for problem in check()))

    def alarms(self) -> list[str]:
        """Return the field `NodeStatus.alarms`. Damaged copies have a field of their own."""
        return self._alarms(self.own(), self._of_cluster())

    async def health(self, *, for_alerts: bool = False) -> HealthFound:
        """Return the health state with the whole list.

        `for_alerts` adds the problems that are too young to show, and omits the names of folders from the findings.
        """
        await self._refresh()
        return self._health(self.own(), self._of_cluster(), for_alerts=for_alerts)

    async def health_and_alarms(self) -> tuple[HealthFound, list[str]]:
        """Return both from one run of the checks, because dashboards ask for the status all the time."""
        await self._refresh()
        own = self.own()
        of_cluster = self._of_cluster()
        return self._health(own, of_cluster, for_alerts=False), self._alarms(own, of_cluster)

    async def _refresh(self) -> None:
        for refresh in self._refreshes:
            await refresh()

    def _alarms(self, own: Sequence[Problem], of_cluster: Sequence[Problem]) -> list[str]:
        alarms = []
        for problem in own:
            if problem.severity == ERROR and problem.kind != node_kinds.DAMAGED_COPIES.name:
                alarms.append(problem.text)
        for problem in of_cluster:
            names_this_node = self._context.node.short in problem.nodes
            if problem.kind in _ALARMS_OF_ALL or (problem.kind in _ALARMS_OF_ONE and names_this_node):
                alarms.append(problem.text)
        return alarms

    def _health(self, own: Sequence[Problem], of_cluster: Sequence[Problem], *, for_alerts: bool) -> HealthFound:
        health = self._board.current()  # its problems are only the reasons for its state
        dismissed = self.dismissed()
        reasons = [reason for reason in health.problems if not _is_dismissed(reason, dismissed)]
        problems = gravest_first(self._collect(reasons, own, of_cluster))
        problems = [problem for problem in problems if not _is_dismissed(problem, dismissed)]
        if self.is_practice_cluster():
            problems = [problem for problem in problems if not _is_advice_on_setup(problem)]
        if isinstance(self._context, FullContext):  # a vault reads its list too seldom to know when a problem started
            problems = self.starts.dated(problems)
        lasting = [problem for problem in problems if self.starts.is_lasting(problem)]
        shown_reasons = [without_names(reason) for reason in reasons] if for_alerts else reasons
        return replace(
            health,
            reasons=[reason.text for reason in reasons],
            findings=[_dated_finding(reason, problems) for reason in shown_reasons],
            problems=problems if for_alerts else lasting,
        )

    @answers(GetHealth)
    async def _get_health(self, exchange: Exchange, _: GetHealth) -> None:
        await self._board.wait_for_count()
        await exchange.respond(await self.health())

    def is_practice_cluster(self) -> bool:
        context = self._context
        members = [member for member in context.members.layout.members if member.is_node]
        addresses = (address for member in members for address in context.addresses_of(member.node))
        return is_practice(str(self._info.config.data_dir), [member.role for member in members], addresses)

    def _collect(
        self, reasons: Sequence[Problem], own: Sequence[Problem], of_cluster: Sequence[Problem]
    ) -> Iterator[Problem]:
        """Yield the problems of all three sources. `in_health` marks those that the `reasons` mention."""
        context = self._context
        # If the last count of the copies is outdated, one reason sums up its problems. The list has each of them.
        is_count_outdated = any(reason.kind == health_kinds.EARLIER.name for reason in reasons)
        last_counted = self._board.last_counted() if is_count_outdated else []
        for reason in (*reasons, *last_counted):
            # The leader also cites absent and full nodes. The checks know those sooner, and without a leader.
            if reason.kind not in CLUSTER_KINDS:
                yield replace(reason, in_health=True)
        cited = {(reason.kind, node) for reason in reasons for node in reason.nodes}
        for problem in of_cluster:
            is_cited = any((problem.kind, node) in cited for node in problem.nodes)
            yield replace(problem, in_health=is_cited).map(context.events.name_nodes)
        of_this_node = [attributed(problem, context.node) for problem in own]
        for problem in (*of_this_node, *reported_by_peers(context)):
            yield problem.map(context.events.name_nodes)

    def _of_cluster(self) -> list[Problem]:
        """Run the checks of the cluster. While the clock is in doubt, no problem starts or ends because of a date."""
        checks = list(self._cluster_checks)
        if isinstance(self._context, FullContext) and self._context.has_majority():
            checks += self._catalog_checks
        problems = [problem for check in checks for problem in check()]
        if self._context.clock_trust.is_trusted():
            self._by_date = [problem for problem in problems if kind_of(problem).by_date]
            return problems
        not_by_date = [problem for problem in problems if not kind_of(problem).by_date]
        return not_by_date + self._by_date


def _is_dismissed(problem: Problem, dismissed_kinds: Collection[str]) -> bool:
    return problem.severity == SUGGESTION and problem.kind in dismissed_kinds


def _is_advice_on_setup(problem: Problem) -> bool:
    """Return whether `problem` is of no use in a practice cluster. The links of such a cluster are real."""
    return problem.severity == SUGGESTION and problem.kind != SHARED_LINK_PAUSED.name


def _dated_finding(reason: Problem, problems: Iterable[Problem]) -> HealthFinding:
    """Return a reason for the health state, with the start of the listed `problems` that it stands for."""
    of_same_kind = [problem for problem in problems if problem.in_health and problem.kind == reason.kind]
    about_its_nodes = [problem for problem in of_same_kind if set(problem.nodes) <= set(reason.nodes)]
    return replace(as_finding(reason), since_ms=earliest_start(about_its_nodes))
