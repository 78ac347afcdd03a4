"""Keep the open steps of a full node: add them after a theft, show them, and withdraw those that are done."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection

from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member
from dfs_core.problems import follow_up_kinds as kinds
from dfs_core.problems.cluster_kinds import SHEET_UNCONFIRMED
from dfs_core.problems.problem import Problem
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.follow_up.step_problems import recovery_problems, theft_problems
from dfs_core.server.follow_up.steps import NEW_SECRETS, TOPIC, Facts, Step, after_theft, is_done
from dfs_core.server.node_info import NodeInfo
from dfs_core.server.records.record_store import RecordStore, Topic
from dfs_core.util.last_known import LastKnown

# What else ends when the owner dismisses a name.
_ENDS_WITH = {kinds.THEFT: (kinds.THEFT_REVIEW, *NEW_SECRETS), kinds.THEFT_SECRET.name: NEW_SECRETS}


class FollowUp:
    """The open steps after thefts and recoveries. The catalog is read only while there are any."""

    def __init__(
        self, context: FullContext, info: NodeInfo, records: RecordStore, has_alerts: Callable[[], bool]
    ) -> None:
        self._context = context
        self._info = info
        self._has_alerts = has_alerts
        self._steps = Topic(records, TOPIC, Step)
        self._reader = LastKnown(self._read, None)
        self._read_index = -1
        self._in_catalog: Facts | None = None

    async def add_theft(self, member: Member | None, name: str) -> None:
        """Remember the steps after the theft of `member`, which is removed. Raises StoreError if they are not saved."""
        epochs = await asyncio.to_thread(self._context.catalog.secret_epochs)
        questions = self._named({kinds.LOST_MACHINES.name}).items()
        answered = [key for key, step in questions if member is None or str(member.node) in step.machines]
        await self._steps.change({**dict.fromkeys(answered), **after_theft(member, name, epochs[-1].number)})

    async def end(self, names: Collection[str]) -> None:
        """End the open steps of these kinds on the owner's word. A later emergency brings them back."""
        ending = {*names, *(kind.name for name in names for kind in _ENDS_WITH.get(name, ()))}
        await self._steps.change(dict.fromkeys(self._named(ending)))

    def replaces_sheet(self) -> bool:
        """Return whether a step will ask for a new sheet, so that no other problem should ask for one."""
        return bool(self._named({SHEET_UNCONFIRMED.name}))

    def _named(self, names: Collection[str]) -> dict[str, Step]:
        return {key: step for key, step in self._steps.all().items() if step.kind in names}

    async def refresh(self) -> None:
        """Read the catalog if it has changed, and withdraw the steps that are done."""
        if not self._steps.all():
            self._in_catalog = None
            return
        if self._in_catalog is None or self._read_index != self._context.consensus.applied_index:
            await self._reader.get()
        if facts := self._facts():
            self._steps.note({key: None for key, step in self._begun(facts).items() if is_done(step, facts)})

    async def _read(self) -> None:
        index = self._context.consensus.applied_index
        self._in_catalog = await asyncio.to_thread(Facts.read, self._context.catalog)
        self._read_index = index

    async def close(self) -> None:
        await self._reader.close()

    def _facts(self) -> Facts | None:
        if self._in_catalog is None:
            return None
        seen = self._seen_operators()
        unseen = [node for node in self._in_catalog.unseen_operators if node not in seen]
        return self._in_catalog._replace(unseen_operators=unseen, has_alerts=self._has_alerts())

    def _seen_operators(self) -> set[NodeId]:
        """Return the operators that have reached a full node. A vault also remembers those from before a restore."""
        layout = self._context.members.layout
        reports = (report for node, report in self._info.all_reports().items() if layout.has_role(node, "full"))
        return {NodeId(each.node) for report in reports for each in report.operators}

    def _begun(self, facts: Facts) -> dict[str, Step]:
        """Return the steps without those of a recovery that was interrupted, or that this node has yet to apply."""
        return {key: step for key, step in self._steps.all().items() if step.generation <= facts.generation}

    def problems(self) -> list[Problem]:
        facts = self._facts()
        if facts is None:
            return []
        steps = [step for step in self._begun(facts).values() if not is_done(step, facts)]
        return [*theft_problems(steps, facts), *recovery_problems(steps, facts)]
