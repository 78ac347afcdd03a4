"""Compare a folder before it is added, so that the user can answer the question about a merge (`plan.merges`) at once.

Otherwise the sync service would ask it later, when another name for the folder is no longer one of the answers.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from dfs_core.client.api.client import Client
from dfs_core.client.tree import Problem
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.merges import find_merge
from dfs_core.sync.plan.questions import merge_effect
from dfs_core.sync.plan.steps import Step
from dfs_core.sync.service.config import SyncedFolder
from dfs_core.sync.service.folder_options import options_of
from dfs_core.sync.state.sync_base import SyncBase
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_reports import SyncOutcome


class FirstComparison(NamedTuple):
    """`merge_effect` is empty if there is no question. `is_conclusive` is false if the sync service may find one."""

    merge_effect: str
    is_conclusive: bool


class _Compared(Exception):
    """Ends the dry run before its plan is refined, which would read more files."""

    def __init__(self, result: FirstComparison) -> None:
        self.result = result


class _SilentWatcher:
    """A `SyncWatcher` that drops all reports. The sync service makes them again."""

    def synced(self, done: SyncOutcome, sent: int) -> None: ...
    def failed(self, problem: Problem) -> None: ...
    def noted(self, path: str, text: str) -> None: ...
    def begins(self, total: int, files: int) -> None: ...
    def moved(self, count: int) -> None: ...


async def compare_first(client: Client, folder: SyncedFolder) -> FirstComparison:
    """Compare the directory of `folder`, which must exist, with the cluster. Neither side is changed."""

    async def judge(seen: Observation, draft: Sequence[Step], _: SyncBase) -> None:
        effect = merge_effect(seen) if await find_merge(seen, draft) else ""
        raise _Compared(FirstComparison(effect, seen.overlap.has_visible_stored_file and not seen.problems))

    options = options_of(folder)._replace(dry_run=True)
    sync = await asyncio.to_thread(Synchroniser, client, Path(folder.path), folder.key, options, _SilentWatcher())
    sync.before_plan = judge
    try:
        await sync.run()
    except _Compared as compared:
        return compared.result
    return FirstComparison("", is_conclusive=False)
