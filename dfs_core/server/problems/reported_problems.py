"""Send the problems that only one node can notice with its report, and read those of the other nodes.

A vault is not trusted. Its problems are shown as its own words, carry no command, and cannot pose as those of the
cluster or of another node. It receives none (`heartbeat.py`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

from blake3 import blake3
from msgspec.structs import replace

from dfs_core.model.ids import NodeId
from dfs_core.problems.kinds import NODE_KINDS, SUGGESTION_KINDS, kind_of
from dfs_core.problems.problem import Problem, Remedy
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.util.format import escaped

PROBLEMS_MAX = 128  # in one report
OF_ONE_KIND_MAX = 16  # so that one kind leaves room for the others
TEXT_LENGTH_MAX = 1000


def for_report(problems: Iterable[Problem]) -> list[Problem]:
    """Return `problems` within the limits of a report, with texts that are safe to send and to display."""
    counts = Counter[str]()
    kept = []
    for problem in problems:
        counts[problem.kind] += 1
        if counts[problem.kind] <= OF_ONE_KIND_MAX:
            kept.append(problem.map(lambda text: escaped(text[:TEXT_LENGTH_MAX])))
    return kept[:PROBLEMS_MAX]


def attributed(problem: Problem, node: NodeId, *, is_reachable: bool = True) -> Problem:
    """Return a problem that `node` has worded about itself, as it reads on any node."""
    prefix = f"on {node.short}: " if is_reachable else f"on {node.short}, when last seen: "
    remedy = replace(problem.remedy, node=node.short)
    if remedy.text and kind_of(problem).command:  # on another machine, the command would succeed and mend nothing
        remedy = replace(remedy, text=f"on that machine, {remedy.text}")
    return replace(problem.prefixed(prefix), nodes=[node.short], remedy=remedy, in_health=False)


def reported_by_peers(context: NodeContext) -> Iterator[Problem]:
    """Yield the problems in the latest report of each other member, even if it has since gone offline."""
    alive = context.peers.alive()
    for member in context.members.layout.members:
        report = context.reports.get(member.node)
        if report is None or not member.is_node:
            continue
        for sent in for_report(report.problems[:PROBLEMS_MAX]):
            problem = sent if member.role == "full" else _only_for_display(sent)
            yield attributed(problem, member.node, is_reachable=member.node in alive)


def _only_for_display(sent: Problem) -> Problem:
    kind = sent.kind if sent.kind in NODE_KINDS or sent.kind in SUGGESTION_KINDS else "unknown"
    # The subject still tells the problems apart, but a remedy cannot take it for the name of something.
    subject = blake3(sent.subject.encode()).hexdigest(8) if sent.subject and kind in NODE_KINDS else ""
    return Problem(kind, sent.severity, sent.summary, sent.details, subject=subject, remedy=Remedy(sent.remedy.text))
