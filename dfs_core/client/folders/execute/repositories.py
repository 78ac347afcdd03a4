"""Carry out the steps of git directories in waves, and save the refs that they endanger (`plan.repository_units`)."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable, Sequence
from pathlib import Path

from dfs_core.client import confined_disk as disk
from dfs_core.client.folders.execute.execution import Execution
from dfs_core.client.folders.plan.steps import REMOVALS, HoldReason, SavedRef, Step, SyncAction, Wave
from dfs_core.client.tree import Found
from dfs_core.client.units.git.names import Role, is_ref, role_of
from dfs_core.client.units.git.rescue import write_ref

_TRANSFERS = (SyncAction.STORE, SyncAction.RETRIEVE, SyncAction.CONFLICT)
_DELAYS = (HoldReason.CHANGING, HoldReason.IN_FLIGHT, HoldReason.IN_USE, HoldReason.OUTDATED, HoldReason.ERROR)


async def save_refs(run: Execution, refs: Iterable[SavedRef], steps: list[Step]) -> list[Step]:
    """Write these refs, and return `steps` without those of the repositories in which that has failed."""
    active, failed = {step.repository for step in steps if step.wave and step.hold is None}, set()
    for ref in (ref for ref in refs if ref.repository in active):
        key = f"{ref.repository}/{ref.name}"
        path, written = Path(run.seen.disk_path(key)), None
        with run.report.per_file_errors(path):
            repository = Path(run.seen.directory_path(ref.repository))
            written = await asyncio.to_thread(write_ref, repository, path, ref.content, is_conflict=ref.is_conflict)
            if ref.is_conflict:
                run.report.done("conflict", key, path, len(ref.content), written)
            if run.seen.is_two_way:
                run.report.retry()  # the next pass uploads it
        failed.update([ref.repository] * (written is None))
    return [step for step in steps if step.repository not in failed] if failed else steps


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
        return is_absent and step.wave <= wave and role_of(key[len(step.repository) + 1 :]) is not Role.INDEPENDENT

    waiting = {step.repository for step in steps if step.repository and is_missing(step)}
    return [step for step in wanted if step.repository not in waiting]


async def has_moved_ref(run: Execution, steps: Sequence[Step]) -> bool:
    """Return whether git has written an uploaded ref during the pass. The comparison may have missed its objects."""
    uploads = (step for step in steps if step.repository and step.action is SyncAction.STORE)
    refs = [one.pair.found for one in uploads if one.pair.found and is_ref(one.pair.key[len(one.repository) + 1 :])]

    def is_moved(ref: Found) -> bool:
        with contextlib.suppress(OSError):
            return (
                ref.facts.st_ctime_ns > run.seen.began_ns or disk.lstat(ref.path).st_ctime_ns != ref.facts.st_ctime_ns
            )
        return True

    return bool(refs) and await asyncio.to_thread(any, map(is_moved, refs))
