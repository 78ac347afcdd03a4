"""Let the removals of a sync precede its uploads if a quota has room for these only afterwards.

Removals usually come last, and wait for refused uploads. In a full folder, each would then wait for the other.
"""

from __future__ import annotations

from dfs_core.client.folders.execute.delete_propagation import remove_keys
from dfs_core.client.folders.execute.execution import Execution
from dfs_core.client.folders.plan.steps import Step, SyncAction
from dfs_core.client.operations.quota_lookup import quotas_by_folder
from dfs_core.quota_growth import Growth


async def make_room(run: Execution, steps: list[Step]) -> list[Step]:
    """Carry out the removals of files if that makes all uploads fit that do not fit now. Return the remaining steps."""
    # A repository has its own order, which keeps it valid at every moment.
    removals = {
        one.pair.key: one for one in steps if one.action is SyncAction.REMOVE and one.size and not one.repository
    }
    uploads = [step for step in steps if step.action is SyncAction.STORE]
    if not removals or not uploads or run.report.postpones_removals:
        return steps
    quotas = await quotas_by_folder(run.client)
    if not quotas:
        return steps
    added = Growth(quotas)
    for step in uploads:
        replaced = step.pair.entry.size if step.pair.entry else 0
        added.add(step.pair.key, max(0, step.size - replaced))  # a file that shrinks may be the last to be stored
    freed = Growth(quotas)
    for key, step in removals.items():
        freed.add(key, -step.size)
    if not added.refusal() or added.refusal(freed.by_folder):
        return steps
    await remove_keys(run, [*removals.values()])
    run.refusals.quotas.clear()
    return [step for step in steps if removals.get(step.pair.key) is not step]
