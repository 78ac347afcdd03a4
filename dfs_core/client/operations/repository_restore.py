"""Keep each repository whole when its folder returns to an earlier time.

Such a restore keeps newer files, but the state of a repository is valid only as a whole (`units.git.names`): a newer
loose ref would hide the restored one. So the newer state goes, as in a sync, while git's newer objects stay. dfs knows
no roles in the directories of Mercurial, Subversion and Bazaar, so all their newer files go.

A file whose versions of that time have expired looks newer too. A git repository of which the history evidently has
only a part is therefore left as it is.
"""

from __future__ import annotations

import contextlib
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client.concurrent_work import PER_FILE_ERRORS
from dfs_core.client.connections.paged_listing import pages_after
from dfs_core.client.filename_key_mapping import folders_above
from dfs_core.client.operations.point_in_time_restore import FolderRestore, is_misdated
from dfs_core.client.operations.repository_files import MARKERS, marker_of
from dfs_core.client.operations.warning_types import OperationWarning, RepositoryKept, UndoneWork
from dfs_core.client.units.git.names import HEAD, GitFileRole, is_table_list, name_in, possible_git_folders, role_of
from dfs_core.client.units.git.removal_notes import removal_of
from dfs_core.client.units.git.rules import Survivors
from dfs_core.client.units.git.state import State, own_entries, read_version

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client
    from dfs_core.encoding.control_messages import KeyEntry

_OTHER_PROGRAMS = MARKERS.keys() - {".git"}


@dataclass
class RepositoryRestore:
    """What a restore must do to its repositories.

    `state` has the directory of each key that is restored or removed only after all other files of that directory.
    `obsolete` has those of these keys that are newer, and go even without `--delete`, with their versions.
    """

    state: dict[str, str] = field(default_factory=dict)
    obsolete: dict[str, int] = field(default_factory=dict)
    warnings: list[OperationWarning] = field(default_factory=list)


async def plan_repositories(client: Client, prefix: str, found: FolderRestore, *, delete: bool) -> RepositoryRestore:
    """Plan the repositories below `prefix`. The obsolete keys, and repositories that must stay, leave `found`."""
    plan = RepositoryRestore()
    restored = {entry.key for entry in found.entries}
    for folder, keys in (await _changed_state(client, prefix, found)).items():
        newer = [key for key in keys if key in found.newer]
        existed = await _has_key(client, marker_of(folder), found.at)
        if not delete and _is_git(folder) and await _has_key(client, marker_of(folder), None):
            if not existed and restored.isdisjoint(keys):  # the whole repository is newer
                continue
            past, present = await _state_files(client, folder, found.at), await _state_files(client, folder, None)
            earlier = await _whole_state(client, past, present)
            if earlier is None:
                found.leave_out(folder)
                plan.warnings.append(RepositoryKept(folder))
                continue
            plan.warnings += await _undone_work(client, folder, earlier, present)
        plan.state |= dict.fromkeys(keys, folder)
        if existed and not delete:
            plan.obsolete |= {key: found.newer.pop(key) for key in newer}
    return plan


def _is_git(folder: str) -> bool:
    return folder.rpartition("/")[2] not in _OTHER_PROGRAMS


async def _changed_state(client: Client, prefix: str, found: FolderRestore) -> dict[str, list[str]]:
    """Return the keys of the state that has changed since the time of `found`, by the directory of its repository."""
    are_repositories: dict[str, bool] = {}
    changed = defaultdict(list)
    for key in (*(entry.key for entry in found.entries), *found.newer):
        candidates = [folder for folder in folders_above(key) if not _is_git(folder)] or possible_git_folders(key)
        for folder in candidates:
            if folder not in are_repositories:
                is_inside = folder.count("/") + 1 >= prefix.count("/")
                are_repositories[folder] = is_inside and await _is_repository(client, folder, found.at)
            if are_repositories[folder]:
                if not _is_git(folder) or role_of(name_in(folder, key)) is not GitFileRole.OBJECT:
                    changed[folder].append(key)
                break
    return changed


async def _is_repository(client: Client, folder: str, at: datetime) -> bool:
    """Return whether `folder` is the directory of a repository, now or at the time `at`. A bare one has any name."""
    if folder.rpartition("/")[2] in MARKERS:
        return True
    for when in (at, None):
        if await _has_key(client, f"{folder}/{HEAD}", when):
            return bool((await client.page_names(f"{folder}/objects/", limit=1, at=when, folders=True)).names)
    return False


async def _has_key(client: Client, key: str, at: datetime | None) -> bool:
    return (await client.page_names(key, limit=1, at=at)).names == [key]


async def _state_files(client: Client, folder: str, at: datetime | None) -> dict[str, KeyEntry]:
    """Return the state files of the git directory `folder`, by name."""
    files: dict[str, KeyEntry] = {}
    async for page in pages_after(partial(client.page_keys, f"{folder}/", at=at)):
        named = own_entries(folder, page.entries).items()
        files |= {name: entry for name, entry in named if role_of(name) is GitFileRole.STATE}
    return files


async def _whole_state(client: Client, past: dict[str, KeyEntry], present: dict[str, KeyEntry]) -> State | None:
    """Return the state that the files `past` make up, or None if they are evidently incomplete or cannot be read."""
    newer = present.keys() - past.keys()
    if HEAD not in past or "index" in newer or any(is_misdated(present[name]) for name in newer):
        return None
    with contextlib.suppress(*PER_FILE_ERRORS):
        state = await State.in_cluster(past, partial(read_version, client))
        if state.branch in state.refs or any(map(is_table_list, past)):  # dfs cannot read the refs of a reftable
            return state
    return None


async def _undone_work(client: Client, folder: str, earlier: State, present: dict[str, KeyEntry]) -> list[UndoneWork]:
    """Return the warning that names the branches, tags and commits which only the `present` files have, if any."""
    with contextlib.suppress(*PER_FILE_ERRORS):  # the restore may be meant to replace an unreadable ref
        later = await State.in_cluster(present, partial(read_version, client))
        removal = await removal_of(later, earlier, Survivors(), present.keys() - earlier.names)
        if removal.summary:
            return [UndoneWork(folder, removal.summary)]
    return []
