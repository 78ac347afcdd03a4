"""Find the full nodes that a thief could read, and those that would not return from a reboot."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from dfs_core.model.autolock_report import AutolockSetup
from dfs_core.model.cluster_lock import ClusterLock
from dfs_core.model.cluster_lock_offer import LockObstacle, is_undecided
from dfs_core.model.ids import NodeId
from dfs_core.problems import advice, cluster_kinds
from dfs_core.problems import suggestion_kinds as kinds
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.problem import Problem

_THEFT = "whoever takes such a machine can read all files"


def theft_suggestions(
    setups: Mapping[NodeId, AutolockSetup], lock: ClusterLock, obstacles: Sequence[LockObstacle]
) -> Iterator[Problem]:
    """Yield the one way to protect the nodes that are not encrypted. `setups` has the last report of each full node."""
    alone = [
        node for node, each in setups.items() if each.on and not (each.is_cluster_lock or each.keepers or each.key_file)
    ]
    if alone:
        summary = f"no node keeps a key for {_names(alone)}, so a reboot needs the passphrase or the recovery sheet"
        yield kinds.NO_KEEPER(summary, advice.FIND_KEEPER(), nodes=alone)
    exposed = [node for node, setup in setups.items() if not setup.on]
    if not exposed or lock.state in ("locking", "declined"):
        return
    names = _names(exposed)
    if not obstacles:
        subject = f"the cluster lock leaves out {names}" if lock.is_on else "the cluster is not locked"
        yield kinds.NO_CLUSTER_LOCK(f"{subject}: whoever takes one machine can read all files", advice.LOCK())
    elif lock.is_on:
        summary = f"the cluster lock leaves out {names}: {_THEFT}"
        yield kinds.OUTSIDE_LOCK(summary, advice.LOCK_LATER(), details=f"{summary}; {obstacles[0].text}", nodes=exposed)
    elif lock.epoch:
        summary = "the cluster is no longer locked: whoever takes one machine can read all files"
        yield kinds.OUTSIDE_LOCK(summary, advice.LOCK_LATER(), details=f"{summary}; {obstacles[0].text}", nodes=exposed)
    elif not is_undecided(obstacles):  # autolock would stand in the way of the lock
        summary = f"autolock is off on {names}: {_THEFT}"
        yield kinds.NO_AUTOLOCK(summary, advice.TURN_ON_AUTOLOCK(), nodes=exposed, run_on=exposed[0])


def unreached_keepers(setups: Mapping[NodeId, AutolockSetup | None]) -> Iterator[Problem]:
    """Yield a problem for each running node under the cluster lock that reaches none of its keepers."""
    for node, setup in setups.items():
        if setup is not None and setup.is_cluster_lock and not setup.reached_keepers:
            # A node without a majority sends its alerts without their advice, so the urgent step is in the summary.
            summary = f"{node.short} reaches no keeper. Check or print the sheet before this machine restarts"
            step = advice.START_KEEPERS() if setup.keepers else advice.ADD_KEEPERS()
            yield cluster_kinds.NO_KEEPER_REACHED(summary, step, nodes=[node])


def _names(nodes: Sequence[NodeId]) -> str:
    return some_names(node.short for node in nodes)
