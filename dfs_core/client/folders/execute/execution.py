"""The means by which the steps of one pass are carried out."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from dfs_core.client.api.client import Client
from dfs_core.client.folders.observe.observation import Observation
from dfs_core.client.folders.plan.steps import HoldReason, Step
from dfs_core.client.folders.record.recorder import Recorder
from dfs_core.client.folders.room_refusals import RoomRefusals
from dfs_core.client.folders.sync_reports import PassReport
from dfs_core.client.local_files.found_files import Found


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
    removed_locally: list[Found] = field(default_factory=list)  # local files that were deleted or renamed


def report_holds(report: PassReport, steps: Iterable[Step]) -> None:
    """Report the errors of the steps that are held."""
    for step in steps:
        if step.hold is not None and step.hold.problem is not None:
            report.failed(step.hold.problem)
        elif step.hold is not None and step.hold.reason is HoldReason.OUTDATED:
            report.retry()
