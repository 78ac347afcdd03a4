"""Find what the first sync of a directory would remove, which waits for the user's answer.

A one-way `sync --delete` removes whatever its source lacks. A directory without a sync base may be half restored, or
may belong to somebody else, and one that `put -r` or `get -r` has copied was never meant as a mirror. Its sync stays
the first one until these removals are answered, or are no longer needed. `--max-delete` is such an answer, so that a
script in a new container needs no `--yes`, unless the source has no files (`guard_rules`).

While the question waits, the guard also holds the uploads that replace other authors' files (`foreign_files`).

A two-way sync and a synced folder remove only files that an earlier sync has seen on both sides, so they need no rule.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.losses import Loss
from dfs_core.sync.plan.steps import REMOVALS, RENAMES, Step, SyncAction, basic_steps


@dataclass(frozen=True)
class FirstRemovals:
    """The unanswered removals of one pass, by key. An empty folder is not worth a question, and merely stays."""

    is_first_sync: bool = False
    files: Mapping[str, Loss] = field(default_factory=dict)
    folders: frozenset[str] = frozenset()


async def find_first_removals(seen: Observation, steps: Sequence[Step]) -> FirstRemovals:
    options = seen.options
    if not options.policy.mirrors or not await asyncio.to_thread(seen.base.is_first_sync):
        return FirstRemovals()
    if options.confirmed or options.max_delete is not None:  # `guard_rules` applies the limit
        return FirstRemovals(is_first_sync=True)
    removals = [step for step in basic_steps(steps) if step.intended in REMOVALS and not _was_deleted_by_git(step)]
    files = [step for step in removals if not step.is_folder]
    if not seen.is_backup and not any(step.action in RENAMES for step in steps) and await _are_unknown(seen, files):
        files = []  # `safe_replace` keeps and reports them, whatever the answer
    return FirstRemovals(
        is_first_sync=True,
        files={step.pair.key: _loss_of(step) for step in files},
        folders=frozenset(step.pair.key for step in removals if step.is_folder),
    )


def _was_deleted_by_git(removal: Step) -> bool:
    """Return whether git has deleted the file since it was copied. It goes even without `--delete`."""
    return removal.is_housekeeping and not removal.never_shared


async def _are_unknown(seen: Observation, deletions: Sequence[Step]) -> bool:
    """Return whether the cluster has no trace of any of these local files."""
    if not deletions or any(step.repository or not step.never_shared for step in deletions):
        return False
    return not await seen.cluster.removed_keys({step.pair.key for step in deletions})


def _loss_of(removal: Step) -> Loss:
    return Loss.MISSING_HERE if removal.intended is SyncAction.REMOVE else Loss.MISSING_THERE
