"""The reasons for the health state in the form that `--json` and the Python client document as `findings`.

dfs itself works with `Problem`, and converts where a report is built.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Protocol

import msgspec

from dfs_core.problems.advice import with_advice
from dfs_core.problems.problem import Problem

# The kinds of problem behind each kind of finding.
_PROBLEM_KINDS = {
    "unreachable": ("unreachable", "no_majority", "offline_as_expected"),
    "storage_failed": ("storage_failed",),
    "disk_lost": ("disk_lost",),
    "locked": ("locked",),
    "too_old": ("too_old",),
    "copies": ("few_copies", "data_unreachable", "data_lost"),
    "counting": ("counting",),
    "earlier": ("earlier",),
    "few_nodes": ("few_nodes",),
    "single_copies": ("single_copies",),
}
_FINDING_KINDS = {each: kind for kind, problem_kinds in _PROBLEM_KINDS.items() for each in problem_kinds}
_ABOUT_ABSENT_NODES = {
    *_PROBLEM_KINDS["unreachable"],
    *("storage_failed", "locked", "too_old", "earlier", "rejected", "other_restore", "replaced"),
}


class _Report(Protocol):
    @property
    def findings(self) -> Sequence[HealthFinding]: ...


class HealthFinding(msgspec.Struct, frozen=True):
    """One reason for the cluster's health state.

    `kind` is "unreachable" if the advice is to start nodes or to check the network, "storage_failed" if a node's disk
    has failed, "disk_lost" if one of its several disks has, "locked" if a node waits for its key, "too_old" if one must
    be upgraded, "copies" for a count of chunks that lack copies, "counting" if those counts are incomplete, "earlier"
    for the reasons of an outdated report, "few_nodes" if the setting `copies` needs more nodes, "single_copies" if it
    is 1 with several nodes, and otherwise empty. `nodes` are the short ids of the absent or failed nodes that it is
    about. `since_ms` is as in `Problem`.
    """

    problem: str
    advice: str = ""
    kind: str = ""
    nodes: list[str] = []
    since_ms: int = 0

    @property
    def text(self) -> str:
        """The message for users, which is the matching entry of `reasons`."""
        return with_advice(self.problem, self.advice)

    def map(self, change: Callable[[str], str]) -> HealthFinding:
        """Return the finding with `change` applied to its problem and its advice."""
        return msgspec.structs.replace(self, problem=change(self.problem), advice=change(self.advice))


def as_finding(reason: Problem) -> HealthFinding:
    """Return a reason for the health state as a finding."""
    nodes = reason.nodes if reason.kind in _ABOUT_ABSENT_NODES else []
    kind = _FINDING_KINDS.get(reason.kind, "")
    if kind == "unreachable" and reason.remedy.upgrade:
        kind = "too_old"
    return HealthFinding(reason.statement, reason.remedy.text, kind, nodes)


def findings_of(report: _Report) -> list[HealthFinding]:
    """Return the findings of a status or a health report."""
    return list(report.findings)
