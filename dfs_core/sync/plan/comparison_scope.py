"""Widen the keys that events name to a scope in which a sync decides exactly as a full comparison would.

An event only says where to look. The step for a key can also depend on other keys, and then these are compared with it:

- the same name in another spelling, such as its substitute (`name_mapping`);
- a parent that is no directory on one side, or was none at the last sync;
- the ignore files above it, and everything below a changed ignore file;
- the other files of its SQLite database (`database_units`) or git directory (`repository_units`);
- its other names (`linked_files`), and the other end of a rename;
- all other files, if so many are gone or held that the guard must count the remaining ones.

Some of this shows only in the planned steps. The plan is then discarded, and made again for the wider scope.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence
from functools import partial

from dfs_core.client.exclusions.excludes import changes_rules
from dfs_core.sync.comparison_policy import SymlinkPolicy
from dfs_core.sync.linked_files import LinkedFiles
from dfs_core.sync.observe.key_widening import KeyWidener
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.observe.tree_overlap import MASS_DELETION_MIN
from dfs_core.sync.plan.batches import with_concerned_files
from dfs_core.sync.plan.decision import draft_steps
from dfs_core.sync.plan.ignore_file_saves import IgnoreFileSaves
from dfs_core.sync.plan.steps import REMOVALS, Step, SyncAction
from dfs_core.sync.tree_diff import is_at_or_below

_WAITS_MAX = 2  # how often one pass waits for ignore files that are being saved


class ComparisonScope:
    """Chooses what each pass of one `Synchroniser` compares, and returns the draft of its plan."""

    def __init__(self) -> None:
        self.keys: set[str] = set()  # the scope of the last plan; empty for the whole folder
        self.unsettled: Collection[str] = ()  # keys of the ignore files that were still being saved at the last plan
        self.waited_s = 0.0  # how long the last plan waited for such files
        self.later_events: Callable[[], Collection[str]] = tuple  # returns the keys of events for the next run
        self.open_keys: Collection[str] = ()  # files that are open for writing, as far as a watcher knows
        self._links, self._saves = LinkedFiles(), IgnoreFileSaves()

    async def draft(
        self, observe: Callable[[], Observation], only: Collection[str], changed: Collection[str] | None
    ) -> tuple[Observation, list[Step]]:
        """Compare at least the keys in `only`, or the whole folder if it is empty, and return that with the steps.

        `observe` returns a new observation, and `changed` is passed to its method `compare`.
        """
        widener = KeyWidener(observe(), self._links)
        self.keys, self.waited_s = await widener.widen(only), 0.0
        waits_left, may_add_events = _WAITS_MAX, True
        while True:
            self._saves.comparison_begins()
            compared = self.keys | await widener.stored_ignore_files(self.keys)
            seen = observe()
            steps = await draft_steps(seen, compared, changed)
            if seen.has_packed_steps:
                changed_rules = await asyncio.to_thread(self._saves.changed_without_step, seen)
                steps = await with_concerned_files(seen, steps, changed_rules)
            needed = await asyncio.to_thread(self._needed_keys, seen, steps)
            if may_add_events and any(step.action in REMOVALS for step in steps):
                needed.update(self.later_events())  # a missing file may have been renamed after this run began
                may_add_events = False
            if self.keys and (missing := [key for key in needed if not is_at_or_below(key, self.keys)]):
                wider = await widener.widen([*self.keys, *missing])
                if wider != self.keys:
                    self.keys = wider
                    continue
            self.unsettled = unsettled = await asyncio.to_thread(self._saves.unsettled, seen, steps, self.open_keys)
            if not unsettled or not waits_left:
                break
            waits_left -= 1
            self.waited_s += max(unsettled.values())
            await asyncio.sleep(max(unsettled.values()))
        return seen, steps

    def _needed_keys(self, seen: Observation, steps: Sequence[Step]) -> set[str]:
        """Return the keys on which these steps depend, apart from their own. Does blocking I/O."""
        has_unknown_names = self._links.update(
            seen.seen_links,
            partial(is_at_or_below, others=self.keys or {seen.root.key}),
            follows=seen.options.policy.links is not SymlinkPolicy.KEEP,
        )
        if not self.keys:
            return set()
        removals = sum(step.action in REMOVALS for step in steps)
        if has_unknown_names or _may_be_mass_deletion(seen, removals, self.keys):
            return {seen.root.key}
        steps = [step for step in steps if step.action is not SyncAction.AGREE]
        keys = {step.pair.key for step in steps if step.action is not SyncAction.KEEP or step.base is not None}
        parts = (key.rpartition("/") for key in keys | self._saves.changed_without_step(seen))
        changed = {step.pair.found.key for step in steps if step.pair.found is not None}
        folders = {folder for folder, _, name in parts if changes_rules(name)}
        return folders | self._links.other_names(seen.root, changed.__contains__)


def _may_be_mass_deletion(seen: Observation, removals: int, scope: Collection[str]) -> bool:
    """Return whether the guard must count the files that are left after these removals. Does blocking I/O.

    The files outside `scope` that wait for an answer count as gone too.
    """
    if not removals:
        return False
    held = sum(
        bool(record.held) and not is_at_or_below(key, scope) for key, record in seen.base.guard_records().items()
    )
    if not held and removals < MASS_DELETION_MIN:
        return False
    gone = removals + held
    # `rm -rf *` spares the hidden files, which are most files of some homes.
    return 2 * gone > seen.base.file_count() or not seen.base.has_more_visible_files(seen.root.key, 2 * gone)
