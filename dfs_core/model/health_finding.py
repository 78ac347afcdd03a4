"""The reasons for the cluster's health state, as fields for programs."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Protocol

import msgspec

from dfs_core.advice import Explanation, with_advice
from dfs_core.model.ids import NodeId
from dfs_core.released_texts import decode_health_reason

COPIES, COUNTING, EARLIER, FEW_NODES = "copies", "counting", "earlier", "few_nodes"  # kinds of findings


class _Report(Protocol):
    @property
    def reasons(self) -> Sequence[str]: ...
    @property
    def findings(self) -> Sequence[HealthFinding]: ...


class HealthFinding(msgspec.Struct, frozen=True):
    """One reason for the cluster's health state.

    `kind` is "unreachable" if the advice is to start nodes or to check the network, "storage_failed" if a node's disk
    has failed, "disk_lost" if one of its several disks has, "copies" for a count of chunks that lack copies, "counting"
    if those counts are incomplete, "earlier" for the reasons of an outdated report, "few_nodes" if the setting `copies`
    needs more nodes, "single_copies" if it is 1 with several nodes, and otherwise empty. `nodes` are the short ids of
    the absent or failed nodes that it is about.
    """

    problem: str
    advice: str = ""
    kind: str = ""
    nodes: list[str] = []

    @property
    def text(self) -> str:
        """The message for users, which is the matching entry of `reasons`."""
        return with_advice(self.problem, self.advice)

    def map(self, change: Callable[[str], str]) -> HealthFinding:
        """Return the finding with `change` applied to its problem and its advice."""
        return HealthFinding(change(self.problem), change(self.advice), self.kind, self.nodes)


def finding(problem: str, *steps: str, kind: str = "", nodes: Iterable[NodeId] = ()) -> HealthFinding:
    """Return the finding that reads "problem → step; step"."""
    return HealthFinding(problem, "; ".join(filter(None, steps)), kind, [node.short for node in nodes])


def as_finding(explanation: Explanation, nodes: Iterable[NodeId] = ()) -> HealthFinding:
    """Return `explanation` as a finding about `nodes`."""
    return finding(explanation.problem, explanation.advice, kind=explanation.kind, nodes=nodes)


def findings_of(report: _Report) -> list[HealthFinding]:
    """Return the findings of a status or a health report, also if it is from a node that sends only `reasons`."""
    if report.findings:
        return list(report.findings)
    decoded = map(decode_health_reason, report.reasons)
    return [HealthFinding(each.problem, each.advice, kind, nodes) for each, kind, nodes in decoded]
