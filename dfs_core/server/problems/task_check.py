"""Turn the records of a node's background tasks into problems.

The time of a failure or a wait counts only while this node is awake, and while no other problem explains it. A problem
that is already shown stays until its task succeeds, so that it does not come and go with a laptop.
"""

from __future__ import annotations

from dfs_core import errors
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.model.space.fullness import is_full
from dfs_core.model.storage_state import FAILED, MISSING, SLOW
from dfs_core.problems.node_kinds import TASK_FAILING, TASK_OVERDUE, WORKER_PAUSED
from dfs_core.problems.problem import ERROR, WARNING, Problem
from dfs_core.replication.log.node_context import FullContext, NodeContext
from dfs_core.server.node_info import NodeInfo
from dfs_core.util.task_record import TaskRecord

GAP_S_MAX = 10.0  # between two checks; after a longer one, the machine has slept

_ERRORS_OF_CLUSTER = (
    errors.PeerError,
    errors.NoMajority,
    errors.NotLeader,
    errors.OutcomeUnknown,
    errors.NotEnoughCopies,
    errors.FenceBehind,
    errors.StaleLayout,
)


class TaskCheck:
    """The check for tasks that keep failing or are overdue."""

    def __init__(self, context: NodeContext, info: NodeInfo) -> None:
        self._context = context
        self._info = info
        self._checked_at = context.clock.now()

    def problems(self) -> list[Problem]:
        now = self._context.clock.now()
        passed_s = min(now - self._checked_at, GAP_S_MAX)
        self._checked_at = now
        found = []
        for task in self._context.tasks:
            if task.error is None and not task.obstacle:
                continue
            if task.error is not None and not self._explains(task.error):
                task.failing_s += passed_s
            if task.obstacle and not self._explains_waiting():
                task.waiting_s += passed_s
            if task.keeps_failing:
                found.append(_failing(task))
            elif task.is_overdue:
                found.append(_overdue(task))
        return found

    def _explains(self, error: Exception) -> bool:
        """Return whether another problem, or the load of an upload, is the likely cause of `error`."""
        if isinstance(error, errors.StoreFull):
            return self._lacks_space() or self._has_failed_storage()
        if isinstance(error, errors.StoreError):
            return self._has_failed_storage()
        if isinstance(error, errors.PeerTimeout) and any(each.coming for each in self._reports()):
            return True
        if isinstance(error, errors.NotEnoughCopies) and error.lacks_room:
            return True
        if isinstance(error, _ERRORS_OF_CLUSTER):
            return self._is_cluster_impaired()
        lacks_secret = isinstance(error, errors.Refused) and error.reason == "epoch"
        return lacks_secret or isinstance(error, errors.PeerTooOld)

    def _explains_waiting(self) -> bool:
        is_paused = any(each.kind == WORKER_PAUSED.name for report in self._reports() for each in report.problems)
        return is_paused or self._is_cluster_impaired()

    def _is_cluster_impaired(self) -> bool:
        context = self._context
        if isinstance(context, FullContext) and context.consensus.leader is None:
            return True
        usable = context.usable_nodes()
        if any(each.is_node and each.node not in usable for each in context.members.layout.members):
            return True
        return any(each.storage in (SLOW, FAILED) for each in self._reports()) or self._lacks_space()

    def _has_failed_storage(self) -> bool:
        states = [self._context.storage.current.state, *(disk.state for disk in self._info.added_disks())]
        return FAILED in states or MISSING in states

    def _lacks_space(self) -> bool:
        return any(
            each.crowded or (each.capacity and is_full(each.free, each.capacity, each.chunk_bytes))
            for each in self._reports()
        )

    def _reports(self) -> list[NodeReport]:
        known = self._info.all_reports()
        members = self._context.members.layout.members
        return [known[each.node] for each in members if each.is_node and each.node in known]


def _failing(task: TaskRecord) -> Problem:
    error = task.error if isinstance(task.error, errors.DfsError) else errors.DfsError(str(task.error))
    summary = f"the task to {task.work} keeps failing"
    severity = ERROR if task.is_essential else WARNING
    details = f"{summary}: {error.problem}"
    return TASK_FAILING(summary, error.advice, details=details, subject=task.name, severity=severity)


def _overdue(task: TaskRecord) -> Problem:
    summary = f"the task to {task.work} is overdue"
    return TASK_OVERDUE(summary, details=f"{summary}: {task.obstacle}", subject=task.name)
