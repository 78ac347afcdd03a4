"""Carry out the steps of git directories in waves, and save the refs that they endanger (`plan.repository_units`)."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable, Sequence

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.units.git.names import holds_refs, path_of
from dfs_core.client.units.git.rescue import rescue_in_cluster, rescue_notes, rescue_on_disk
from dfs_core.sync.execute.execution import Execution
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.steps import REMOVALS, RENAMES, HoldReason, Plan, Rescue, Step, SyncAction, Wave
from dfs_core.sync.sync_reports import PassReport

_TRANSFERS = (SyncAction.STORE, SyncAction.RETRIEVE, SyncAction.CONFLICT)
_DELAYS = (HoldReason.CHANGING, HoldReason.IN_FLIGHT, HoldReason.IN_USE, HoldReason.OUTDATED, HoldReason.ERROR)


async def rescue_commits(run: Execution, rescues: Iterable[Rescue], steps: list[Step]) -> list[Step]:
    """Carry out `rescues`, and return `steps` without those of the repositories in which that has failed."""
    active = {step.repository for step in steps if step.action in (*_TRANSFERS, *REMOVALS, *RENAMES)}
    failed = set()
    for rescue in (one for one in rescues if one.repository in active):
        path = run.seen.directory_path(rescue.repository)
        failed.add(rescue.repository)
        with run.report.per_file_errors(path):
            if rescue.is_local:
                await asyncio.to_thread(rescue_on_disk, path, rescue.kept)
            else:
                await rescue_in_cluster(run.client, rescue.repository, rescue.kept)
            failed.remove(rescue.repository)
            report_rescue(run.seen, rescue, run.report)
            if run.seen.is_two_way:
                run.report.retry()  # the next pass takes it to the other side
    return [step for step in steps if step.repository not in failed] if failed else steps


def report_rescue(seen: Observation, rescue: Rescue, report: PassReport) -> None:
    path = seen.directory_path(rescue.repository)
    for text in rescue_notes(path if rescue.is_local else rescue.repository, rescue.kept):
        report.noted(path, text)
    for name, tip, original in rescue.kept.refs:
        if name != original and (rescue.is_local or seen.is_two_way):
            key = f"{rescue.repository}/{original}"
            report.done("conflict", key, path_of(path, original), len(tip) + 1, path_of(path, name))


def report_removals(seen: Observation, plan: Plan, steps: Iterable[Step], report: PassReport) -> None:
    """Name what has gone from the repositories whose state `steps` have changed."""
    changed = {step.repository for step in steps if step.wave is not Wave.FIRST}
    for key, removal in plan.git_removals.items():
        if key in changed:
            path = seen.directory_path(key)
            for text in removal.notes(path if removal.is_local else key, is_dry_run=seen.options.dry_run):
                report.noted(seen.root.path if removal.loses_commits else path, text)  # `folder list` shows the root's


def wave_of(step: Step) -> Wave:
    """Return the wave of a step. One that transfers nothing cannot be too early."""
    return step.wave if step.action in (*_TRANSFERS, *REMOVALS) else Wave.FIRST


def ready_steps(run: Execution, steps: Sequence[Step], wave: Wave) -> list[Step]:
    """Return the steps of `wave`, except in the repositories that still lack a file which must come first."""
    wanted = [step for step in steps if wave_of(step) is wave]
    if wave is Wave.FIRST or not wanted:
        return wanted
    done = run.recorder.transferred()

    def is_missing(step: Step) -> bool:
        key = step.pair.key
        if step.is_folder or step.intended not in _TRANSFERS or step.wave is Wave.REMOVALS:
            return False
        is_absent = step.is_held_for(*_DELAYS) or (step.hold is None and step.wave < wave and key not in done)
        return is_absent and step.wave <= wave

    waiting = {step.repository for step in steps if step.repository and is_missing(step)}
    return [step for step in wanted if step.repository not in waiting]


async def has_moved_ref(run: Execution, steps: Sequence[Step]) -> bool:
    """Return whether git has written an uploaded ref during the pass. The comparison may have missed its objects."""
    uploads = (step for step in steps if step.repository and step.action is SyncAction.STORE)
    refs = [one.pair.found for one in uploads if one.pair.found and holds_refs(one.pair.key[len(one.repository) + 1 :])]

    def is_moved(ref: Found) -> bool:
        with contextlib.suppress(OSError):
            return (
                ref.facts.st_ctime_ns > run.seen.began_ns or disk.lstat(ref.path).st_ctime_ns != ref.facts.st_ctime_ns
            )
        return True

    return bool(refs) and await asyncio.to_thread(any, map(is_moved, refs))
