"""Report the plan of a sync instead of carrying it out."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from pathlib import Path

from dfs_core.client.local_files.conflict_names import conflict_name
from dfs_core.sync.execute.repositories import report_removals, report_rescue
from dfs_core.sync.execute.transfers import upload_candidate
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.batches import merged_steps
from dfs_core.sync.plan.steps import RENAMES, HoldReason, Plan, Step, SyncAction
from dfs_core.sync.store import require_uploadable
from dfs_core.sync.sync_reports import PassReport
from dfs_core.util.format import counted

_ORDER = {
    SyncAction.TOUCH: 0,
    SyncAction.CONFLICT: 0,
    SyncAction.RENAME_KEY: 1,
    SyncAction.DELETE: 2,
    SyncAction.RENAME_FILE: 3,
    SyncAction.RETRIEVE: 3,
    SyncAction.STORE: 4,
    SyncAction.REMOVE: 5,
}


async def report_plan(seen: Observation, plan: Plan, report: PassReport) -> None:
    """Report each step as if it were done. Steps that need confirmation are included, after their question."""
    if (question := plan.judgement.question) is not None:
        report.noted(question.path, str(question) if seen.options.suggests_options else question.problem)
    for copy in plan.kept_copies:
        report.noted(copy.path, copy.notice)
    if waiting := sum(step.is_held_for(HoldReason.IGNORE_FILE) and not step.is_folder for step in plan.steps):
        text = f"not listed: {counted(waiting, 'file')} that will be compared again when an ignore file has arrived"
        report.noted(seen.root.path, text)
    for rescue in plan.rescues:
        report_rescue(seen, rescue, report)
    steps = [step for step in plan.steps if step.hold is None or step.is_held_for(HoldReason.CONFIRMATION)]
    report_removals(seen, plan, steps, report)
    for step in _in_order(seen, [step for step in steps if step.intended in _ORDER and not step.is_folder]):
        with report.per_file_errors(seen.disk_path(step.pair.key)):
            if step.intended is SyncAction.STORE:
                upload = upload_candidate(step)
                await asyncio.to_thread(require_uploadable, upload.found, upload.opener)
            _report_step(seen, step, report)


def _in_order(seen: Observation, steps: Sequence[Step]) -> Iterator[Step]:
    """Yield `steps` and those of the batches in the order in which a sync carries them out."""
    batches = {_ORDER[SyncAction.RETRIEVE]: seen.new_files.stored, _ORDER[SyncAction.STORE]: seen.new_files.local}
    for stage in sorted(set(_ORDER.values())):
        yield from merged_steps((step for step in steps if _ORDER[step.intended] == stage), batches.get(stage, ()))


def _report_step(seen: Observation, step: Step, report: PassReport) -> None:
    (key, found, entry), action = step.pair, step.intended
    path = found.path if found is not None else seen.folder / seen.key_on_disk(key)[len(seen.root.key) + 1 :]
    if action is SyncAction.CONFLICT:
        report.done("conflict", key, path, step.size, Path(path).with_name(conflict_name(Path(path).name)))
    if action in RENAMES and step.source is not None:
        old_key, old, _ = step.source.step.pair
        report.done("rename", key, path, step.size, old.path if old is not None else old_key)
    elif action in (SyncAction.CONFLICT, SyncAction.RETRIEVE) and entry is not None:
        report.done("retrieve", key, path, entry.size)
    elif action is not SyncAction.CONFLICT:
        report.done(action.value, key, "" if action is SyncAction.REMOVE else path, step.size)
