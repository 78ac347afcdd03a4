"""Plan the return of a folder to an earlier time (`dfs-core restore -r --at`), and the numbers of copies that follow.

Invariant: a renamed folder that returns to its old name takes its number of copies along, as it does in `mv -r`.
"""

from __future__ import annotations

import time
from collections.abc import Container, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from itertools import pairwise
from typing import TYPE_CHECKING

from dfs_core.client.connections.paged_listing import pages_after
from dfs_core.client.filename_key_mapping import folders_above, is_below, is_folder_key
from dfs_core.encoding.admin_messages import KeyChange
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.limits import CLOCK_DIFFERENCE_S_MAX
from dfs_core.model.members.folder_limit import ELSEWHERE

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client


@dataclass
class FolderRestore:
    """The changes that return a folder to its state at the time `at`."""

    at: datetime
    entries: list[KeyEntry] = field(default_factory=list)  # the versions of that time that become current again
    current: dict[str, int] = field(default_factory=dict)  # the versions that they replace
    newer: dict[str, int] = field(default_factory=dict)  # the keys that did not exist then, and do not move back
    misdated: list[KeyEntry] = field(default_factory=list)  # files that only seem newer, and stay despite `delete`
    unreadable: list[str] = field(default_factory=list)  # files that have left the folders of a limited operator
    moves: dict[str, KeyEntry] = field(default_factory=dict)  # old name -> the current file that moves back to it
    renamed: dict[str, str] = field(default_factory=dict)  # current key -> old name, whether it gets the file or a copy
    # Current key -> old name, for the files that have only one of these names in the folder, and so never move back.
    moved_in: dict[str, str] = field(default_factory=dict)  # only those that the restore removes or replaces
    moved_out: dict[str, str] = field(default_factory=dict)

    def leave_out(self, folder: str) -> None:
        """Restore nothing below `folder`, and move nothing out of it."""
        self.entries = [entry for entry in self.entries if not is_below(entry.key, folder)]
        self.moves = {
            old: now for old, now in self.moves.items() if not (is_below(old, folder) or is_below(now.key, folder))
        }
        self.renamed = {key: old for key, old in self.renamed.items() if not is_below(old, folder)}


async def compare_with_past(client: Client, prefix: str, at: datetime, *, delete: bool) -> FolderRestore:
    """Compare the keys that begin with `prefix` with those at the time `at`.

    A renamed file moves back if its present key is to be removed (with `delete`) or to get other content. A copy would
    leave its history under the key of another file, and a purge of that file would delete it.
    """
    plan = FolderRestore(at)
    arrivals: dict[str, KeyEntry] = {}  # old name -> the file, now under a key that loses it
    async for change in client.changes(prefix, at, folders=True):
        before, now, origin = change.before, change.now, change.origin
        if before is None and now is not None:
            if is_folder_key(now.key) and now.key.count("/") == 1 and not origin:
                continue  # it may hold the settings of a bucket, which no restore changes
            if delete and is_misdated(now):
                plan.misdated += [] if is_folder_key(now.key) else [now]
                continue
            plan.newer[now.key] = now.version
            if delete and origin:
                arrivals[origin.key] = now
                _note_outside_moves(plan, change, prefix)
        elif before is not None and change.destination and change.destination.key == ELSEWHERE:
            plan.unreadable += [] if is_folder_key(before.key) else [before.key]
        elif before is not None and not (now and is_same(before, now)):
            plan.entries.append(before)
            plan.current |= {before.key: now.version} if now else {}
            _note_outside_moves(plan, change, prefix)
            if change.destination:
                plan.renamed[change.destination.key] = before.key
            is_foreign = origin and origin.key != before.key and not is_folder_key(before.key)
            if now and origin and is_foreign and (change.destination or await _leaves_history(client, before, origin)):
                arrivals[origin.key] = now
    plan.moves = {entry.key: arrivals[entry.key] for entry in plan.entries if entry.key in arrivals}
    plan.renamed |= {now.key: key for key, now in plan.moves.items()}
    for now in plan.moves.values():
        plan.newer.pop(now.key, None)
    return plan


def is_misdated(entry: KeyEntry) -> bool:
    """Return whether a wrong clock has dated the version, so that it may have existed at any time."""
    return entry.stored_ms > (time.time() + CLOCK_DIFFERENCE_S_MAX) * 1000


async def _leaves_history(client: Client, replaced: KeyEntry, origin: KeyEntry) -> bool:
    """Return whether `replaced` keeps its history if the file that took its key moves back to the key of `origin`.

    It does if that file came directly from there, or arrived after a deletion (`Moves.left_behind`).
    """
    later = [one async for one in client.history(replaced.key) if one.key == replaced.key]
    return any(
        one.version > replaced.version and one.renamed_from and (one.renamed_from == origin.key or older.removed)
        for one, older in pairwise(later)
    )


def _note_outside_moves(plan: FolderRestore, change: KeyChange, prefix: str) -> None:
    """Record in `plan` the files of `change` that were moved into or out of the folder `prefix`."""
    entry, depth = change.now or change.before, prefix.count("/")
    if entry is None or is_folder_key(entry.key):
        return
    folder = entry.key.split("/")[:depth]  # `prefix` may be in another Unicode normal form
    if change.origin and change.origin.key.split("/")[:-1][:depth] != folder:
        plan.moved_in[entry.key] = change.origin.key
    if change.destination and change.destination.key.split("/")[:-1][:depth] != folder:
        plan.moved_out[change.destination.key] = entry.key


def is_same(one: KeyEntry, other: KeyEntry) -> bool:
    return bool(one.hash) and (one.hash, one.mode, one.mtime_ns) == (other.hash, other.mode, other.mtime_ns)


async def folders_moving_back(client: Client, plan: FolderRestore, folders: Container[str]) -> list[tuple[str, str]]:
    """Return the current and the old name of each of `folders` whose number of copies or quota moves back.

    Such a folder had no files at the time of the plan, and its old name has none now.
    """
    pairs = set()
    for old_key, now in plan.moves.items():
        for folder in () if is_folder_key(old_key) else folders_above(now.key):
            if folder in folders and old_key.endswith(name := now.key.removeprefix(folder)):
                pairs.add((folder, old_key.removesuffix(name)))
    return [
        (folder, old)
        for folder, old in sorted(pairs)
        if not (is_below(folder, old) or is_below(old, folder))
        and not await _has_files(client, folder, plan.at)
        and not await _has_files(client, old, None)
    ]


async def _has_files(client: Client, folder: str, at: datetime | None) -> bool:
    fetch = partial(client.page_names, f"{folder}/", at=at)
    first = await fetch(limit=100)
    if first.names:
        return True
    if first.after:  # the page had only folder entries
        async for page in pages_after(fetch, first.after):
            if page.names:
                return True
    return False


def numbers_after(plan: FolderRestore, numbers: Mapping[str, int], folders: list[tuple[str, str]]) -> dict[str, int]:
    """Return the numbers of copies that `plan` will leave. `folders` is the result of `folders_moving_back`."""
    after = dict(numbers)
    for path, old in (*folders, *((now.key, key) for key, now in plan.moves.items())):
        if path in numbers:
            after[old] = max(numbers[path], after.get(old, 0))
    return after
