"""The alarm about lost files as all full nodes show it, from the findings that each shares with the others.

Until a node's findings arrive, the number in its report stands for them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

import msgspec

from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.model.ids import NodeId
from dfs_core.problems.advice import GIVE_UP_FILES, RECOVER_FILES
from dfs_core.problems.cluster_kinds import FILES_ABANDONED, FILES_INCOMPLETE
from dfs_core.problems.name_lists import NAMES_MAX
from dfs_core.problems.problem import Problem
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.records.record_store import RecordStore, Topic
from dfs_core.util.format import counted, escaped, shell_word

TOPIC = "lost files"  # saved, and sent to other nodes
# All records travel in one message, so they must stay small.
SHARED_NAMES_MAX = 100
SHARED_MARKS_MAX = 10_000


class Files(msgspec.Struct, frozen=True):
    """A number of files, with the first of their names."""

    count: int = 0
    names: list[str] = []

    @classmethod
    def of(cls, keys: Sequence[str]) -> Files:
        return cls(len(keys), list(keys[:SHARED_NAMES_MAX]))

    def __str__(self) -> str:
        shown = self.names[:NAMES_MAX]
        return ", ".join(map(escaped, shown)) + f" and {self.count - len(shown):,} more" * (self.count > len(shown))


class Findings(msgspec.Struct, frozen=True):
    """What one full node has found in its old catalogs."""

    known: dict[str, Files] = {}  # by the short id of the node or vault whose catalog lists them
    gone: Files = Files()  # no reachable node has all their chunks
    settled: dict[bytes, int] = {}  # the newest entries of `Progress.settled`
    is_open: bool = False  # it has found files since the last `recovery lift`, even if all are back
    lifts: int = 0  # the node learns of a `recovery lift` from this, also if it was off
    left_out: Files = Files()  # like `gone`, but without an alarm, because a restore has named them itself


class LostFileAlarm:
    """The findings of all full nodes, and their problems."""

    def __init__(self, context: FullContext, records: RecordStore, data_dir: Path) -> None:
        self._context, self._data_dir = context, data_dir
        self._findings = Topic(records, TOPIC, Findings)
        self._dismissed: dict[NodeId, NodeReport] = {}  # each node's last report before `recovery lift`

    def of_node(self, node: NodeId) -> Findings:
        return self._findings.all().get(str(node), Findings())

    def settled(self) -> list[dict[bytes, int]]:
        """Return the settled files of each node, also of former members."""
        return [each.settled for each in self._findings.all().values()]

    async def share(self, findings: Findings) -> None:
        """Replace this node's findings. Raises StoreError if they cannot be saved."""
        if findings != self.of_node(self._context.node):
            await self._findings.change({str(self._context.node): findings})

    def reported(self) -> dict[NodeId, int]:
        """Return the number of lost files in the report of each other full node, omitting nodes that report none."""
        full = {member.node for member in self._context.members.layout.members if member.holds_secrets}
        return {
            node: report.abandoned_files
            for node, report in sorted(self._context.reports.items())
            if report.abandoned_files and report is not self._dismissed.get(node) and node in full
        }

    def _shared(self) -> dict[NodeId, Findings]:
        if not (shared := self._findings.all()):
            return {}
        full = (member.node for member in self._context.members.layout.members if member.holds_secrets)
        return {node: shared[str(node)] for node in full if str(node) in shared}

    def by_node(self, own_count: int) -> dict[NodeId, Findings]:
        """Return the findings of the full nodes. `own_count` stands for this node's until it has shared them."""
        counts = {**self.reported(), self._context.node: own_count}
        unnamed = {node: Findings({node.short: Files(count)}, is_open=True) for node, count in counts.items() if count}
        return unnamed | self._shared()

    def problems(self, findings: Mapping[NodeId, Findings]) -> list[Problem]:
        found = []
        for node, each in findings.items():
            found += [self._abandoned(node, source, files) for source, files in each.known.items()]
            found += [_incomplete(node, each.gone)] if each.gone.count else []
        return found

    def _abandoned(self, node: NodeId, source: str, files: Files) -> Problem:
        folder = shell_word(str(self._data_dir)) if node == self._context.node else "DATA_DIR"
        summary = (
            f"{source} knows {counted(files.count, 'file')} that the cluster lost in a forced recovery or a rollback,"
            " so deleting is paused"
        )
        details = f"{summary}. Missing: {files}" if files.names else ""
        advice = RECOVER_FILES(node=node.short, folder=folder)
        subject = "" if source == node.short else node.short
        return FILES_ABANDONED(summary, advice, details=details, nodes=[source], subject=subject, run_on=node)

    async def close(self, nodes: Iterable[NodeId]) -> None:
        """Mark the findings of `nodes` as ended by `recovery lift`. Raises StoreError if that cannot be saved."""
        opened = {str(node): each for node in nodes if (each := self.of_node(node)).is_open}
        await self._findings.change(
            {name: Findings(settled=each.settled, lifts=each.lifts + 1) for name, each in opened.items()}
        )

    def ignore_last_report(self, node: NodeId) -> None:
        self._dismissed[node] = self._context.reports[node]


def _incomplete(node: NodeId, files: Files) -> Problem:
    summary = (
        f"a recovery has lost {counted(files.count, 'file')} whose data is on no reachable machine, or only in part"
    )
    return FILES_INCOMPLETE(summary, GIVE_UP_FILES(), details=f"{summary}. Lost: {files}", subject=node.short)
