"""Tell an ignore file that the user has changed from one that a program is still saving or deleting.

An editor empties the file or renames it away before it writes the new text, and `rm -r` may delete it before the files
that it excludes. A comparison at that moment finds those files not excluded. Its result counts only if the ignore file
had been at rest when the comparison began.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Collection, Sequence
from typing import NamedTuple

from dfs_core.client.exclusions.excludes import is_ignore_file
from dfs_core.client.filename_key_mapping import folders_above
from dfs_core.sync.observe.local_tree import file_stamp
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.observe.readers import disk
from dfs_core.sync.plan.steps import Step, SyncAction
from dfs_core.sync.tree_diff import is_at_or_below

REST_S = 1.0
EMPTY_REST_S = 5.0  # for an ignore file that is empty or missing
STILL_CHANGING = "is still being changed, so nothing in its directory was uploaded. Close the program that writes it"

_Stamp = tuple[int, ...]  # changes whenever a file does; empty if the file is missing


class _State(NamedTuple):
    """The last known state of a changed ignore file, and the monotonic time since which it has been in that state."""

    stamp: _Stamp
    losses: int
    since_s: float


class IgnoreFileSaves:
    """Tracks the local changes of a synced folder's ignore files from one comparison to the next."""

    def __init__(self) -> None:
        self._began_s = 0.0
        self._states: dict[str, _State] = {}  # by key
        # No step shows a change of an ignore file that is a symlink.
        self._stamps: dict[str, _Stamp] = {}

    def comparison_begins(self) -> None:
        self._began_s = time.monotonic()

    def changed_without_step(self, seen: Observation) -> set[str]:
        """Return the keys of the changed ignore files whose change no step shows. Does blocking I/O."""
        return {key for key, stamp in self._stamps.items() if file_stamp(seen.disk_path(key)) != stamp}

    def unsettled(self, seen: Observation, steps: Sequence[Step], open_keys: Collection[str]) -> dict[str, float]:
        """Return the keys of the ignore files that these steps cannot rely on yet, each with the seconds to wait.

        `open_keys` are the files that a program is known to have open for writing. Does blocking I/O.
        """
        if seen.options.dry_run:
            return {}
        changed = {step.pair.key for step in steps if _is_local_change(step)} | self.changed_without_step(seen)
        losses = Counter[str]()  # by directory; grows while its files are being deleted
        for step in steps if changed else ():
            for above in folders_above(step.pair.key):
                losses[above] += (step.pair.found is None) - (step.pair.entry is None)
        self._states = {key: last for key, last in self._states.items() if key in changed}
        waits = {key: self._wait_s(seen, key, losses[key.rpartition("/")[0]]) for key in changed}
        waits |= {key: REST_S for key in changed if key in open_keys}
        unsettled = {key: wait_s for key, wait_s in waits.items() if wait_s is not None}
        compared = set(seen.compared_keys)
        links = (key for key in seen.seen_links.symlinks if is_ignore_file(key))
        now = {key: file_stamp(seen.disk_path(key)) for key in links}
        self._stamps = now | {
            key: stamp for key, stamp in self._stamps.items() if key in unsettled or not is_at_or_below(key, compared)
        }
        return unsettled

    def _wait_s(self, seen: Observation, key: str, losses: int) -> float | None:
        """Return how long to wait for an ignore file, or None if it has rested or its whole directory is gone."""
        stamp, folder = file_stamp(seen.disk_path(key)), seen.disk_path(key.rpartition("/")[0])
        if not disk.is_dir(folder):
            return None
        now_s, last = time.monotonic(), self._states.get(key)
        if last is None or last.stamp != stamp:
            last = _State(stamp, losses, now_s - age_s(stamp, folder))
        elif not stamp and losses > last.losses:
            last = last._replace(since_s=now_s)
        self._states[key] = last._replace(losses=losses)
        rested_at = last.since_s + rest_s(stamp)
        return None if rested_at <= self._began_s else max(0.0, rested_at - now_s)


def rest_s(stamp: _Stamp) -> float:
    """Return how long an ignore file must stay in this state before its change counts."""
    return REST_S if stamp and stamp[0] else EMPTY_REST_S


def age_s(stamp: _Stamp, folder: str) -> float:
    """Return the time since an ignore file changed, or its directory if the file is missing. Does blocking I/O."""
    changed_ns = max((stamp or file_stamp(folder))[1:], default=0)
    return max(0.0, (time.time_ns() - changed_ns) / 1e9)


def _is_local_change(step: Step) -> bool:
    """Return whether the step is for a stored ignore file that was changed or deleted on this machine."""
    key, found, entry = step.pair
    if entry is None or not is_ignore_file(key):
        return False
    is_missing = found is None and step.base is not None
    return step.action in (SyncAction.STORE, SyncAction.REMOVE) or (step.action is SyncAction.KEEP and is_missing)
