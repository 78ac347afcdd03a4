"""Plan the return of a folder to an earlier time (`dfs-core restore -r --at`), and the numbers of copies that follow.

Invariant: a renamed folder that returns to its old name takes its number of copies along, as it does in `mv -r`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime

from dfs_core.client.client import Client
from dfs_core.client.filename_key_mapping import folders_above, is_below, is_folder_key
from dfs_core.encoding.admin_messages import KeyChange
from dfs_core.encoding.control_messages import FileStored, KeyEntry


@dataclass
class FolderRestore:
    """The changes that return a folder to its state at the time `at`."""

    at: datetime
    entries: list[KeyEntry] = field(default_factory=list)  # the versions of that time that become current again
    newer: list[str] = field(default_factory=list)  # the keys that did not exist then, and do not move back
    moves: dict[str, KeyEntry] = field(default_factory=dict)  # old name -> the current file that moves back to it
    renamed: dict[str, str] = field(default_factory=dict)  # current key -> old name, whether it gets the file or a copy
    # Current key -> old name, for the files that have only one of these names in the folder, and so never move back.
    moved_in: dict[str, str] = field(default_factory=dict)  # only those that the restore removes or replaces
    moved_out: dict[str, str] = field(default_factory=dict)

    async def restore(self, client: Client, before: KeyEntry) -> FileStored:
        """Restore one of `entries`. A file in `moves` is moved back, so that its history follows."""
        if now := self.moves.get(before.key):
            moved = await client.move(now.key, before.key, now.version, expects=0)
            if _is_same(before, now):
                return moved
        return await client.restore(before.key, at=self.at)


async def plan_folder_restore(client: Client, prefix: str, at: datetime, *, delete: bool) -> FolderRestore:
    """Compare the keys that begin with `prefix` with those at the time `at`. Files move back only with `delete`."""
    plan = FolderRestore(at)
    arrivals: dict[str, KeyEntry] = {}  # old name -> the file, now under a key that did not exist then
    vacated: list[str] = []
    async for change in client.changes(prefix, at, folders=True):
        before, now = change.before, change.now
        if before is None and now is not None:
            plan.newer.append(now.key)
            if delete and change.origin:
                arrivals[change.origin.key] = now
                _note_outside_moves(plan, change, prefix)
        elif before is not None and not (now and _is_same(before, now)):
            plan.entries.append(before)
            _note_outside_moves(plan, change, prefix)
            if change.destination:
                plan.renamed[change.destination.key] = before.key
                if now is None:
                    vacated.append(before.key)
    plan.moves = {key: arrivals[key] for key in vacated if key in arrivals}
    plan.renamed |= {now.key: key for key, now in plan.moves.items()}
    moving = {now.key for now in plan.moves.values()}
    plan.newer = [key for key in plan.newer if key not in moving]
    return plan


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


def _is_same(one: KeyEntry, other: KeyEntry) -> bool:
    return bool(one.hash) and (one.hash, one.mode, one.mtime_ns) == (other.hash, other.mode, other.mtime_ns)


async def folders_moving_back(client: Client, plan: FolderRestore, numbers: Mapping[str, int]) -> list[tuple[str, str]]:
    """Return the current and the old name of each folder in `numbers` whose number of copies moves back.

    Such a folder had no files at the time of the plan, and its old name has none now.
    """
    pairs = set()
    for old_key, now in plan.moves.items():
        for folder in () if is_folder_key(old_key) else folders_above(now.key):
            if folder in numbers and old_key.endswith(name := now.key.removeprefix(folder)):
                pairs.add((folder, old_key.removesuffix(name)))
    return [
        (folder, old)
        for folder, old in sorted(pairs)
        if not (is_below(folder, old) or is_below(old, folder))
        and not await _has_files(client, folder, plan.at)
        and not await _has_files(client, old, None)
    ]


async def _has_files(client: Client, folder: str, at: datetime | None) -> bool:
    page = await client.page_names(f"{folder}/", limit=100, at=at)
    while page.after and not page.names:  # the page had only folder entries
        page = await client.page_names(f"{folder}/", page.after, at=at)
    return bool(page.names)


def numbers_after(plan: FolderRestore, numbers: Mapping[str, int], folders: list[tuple[str, str]]) -> dict[str, int]:
    """Return the numbers of copies that `plan` will leave. `folders` is the result of `folders_moving_back`."""
    after = dict(numbers)
    for path, old in (*folders, *((now.key, key) for key, now in plan.moves.items() if now.key in numbers)):
        after[old] = max(numbers[path], after.get(old, 0))
    return after
