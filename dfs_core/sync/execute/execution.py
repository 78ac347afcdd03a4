"""The means by which the steps of one pass are carried out."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace

from dfs_core.client.api.client import Client
from dfs_core.client.local_files.found_files import Found
from dfs_core.sync.observe.new_files import NewFiles, PackedFiles
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.batches import next_batch
from dfs_core.sync.plan.steps import HoldReason, Step
from dfs_core.sync.record.recorder import Recorder
from dfs_core.sync.room_refusals import RoomRefusals
from dfs_core.sync.sync_reports import PassReport

# Receives the transfers before they begin: those of the pass, those left to the scheduler, and the packed ones.
TransfersHook = Callable[[Sequence[Step], Sequence[Step], NewFiles], None]


@dataclass
class Execution:
    """Where the steps of one pass act, and where their results go.

    `check_root` raises FileUnusable if the synced directory was moved or replaced. It does blocking I/O.
    """

    client: Client
    seen: Observation
    recorder: Recorder
    report: PassReport
    check_root: Callable[[], None]
    refusals: RoomRefusals
    on_batch: Callable[[Sequence[Step]], None] = lambda steps: None  # called before the steps of a batch
    removed_locally: list[Found] = field(default_factory=list)  # local files that were deleted or renamed
    on_transfers: TransfersHook = lambda in_pass, later, new_files: None
    on_direction: Callable[[str], None] = lambda direction: None  # called before the downloads, and the uploads


async def in_batches(
    run: Execution, files: PackedFiles, transfer: Callable[[Execution, list[Step]], Awaitable[object]]
) -> None:
    """Call `transfer` for each batch of `files`, and save its results before the next one begins."""
    while steps := await asyncio.to_thread(next_batch, run.seen, files):
        run.on_batch(steps)
        recorder = await asyncio.to_thread(run.recorder.begin_batch, steps)
        async with recorder.saving(run.client):
            await transfer(replace(run, recorder=recorder), steps)


def report_holds(report: PassReport, steps: Iterable[Step]) -> None:
    """Report the errors of the steps that are held."""
    for step in steps:
        if step.hold is not None and step.hold.problem is not None:
            report.failed(step.hold.problem)
        elif step.hold is not None and step.hold.reason is HoldReason.OUTDATED:
            report.retry()
