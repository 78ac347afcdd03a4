"""Name the branches, tags and stashes that go when one side of a git directory gets the state of the other.

Deleting a branch is routine, because git's reflog keeps its commits. After a new clone in the place of the old one,
unpushed commits remain only in the cluster's history, which expires, so that note is a warning.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection
from typing import NamedTuple

from dfs_core.client.concurrent_work import PER_FILE_ERRORS
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.routine_notes import Routine
from dfs_core.client.units.git.names import HEAD, PACKED_REFS, GitFileRole, is_fetched, is_operation, role_of
from dfs_core.client.units.git.rules import Survivors
from dfs_core.client.units.git.state import State
from dfs_core.util.format import counted

_HEAD_LOG = f"logs/{HEAD}"


class Removal(NamedTuple):
    """What the losing state loses, in words. `summary` is "" if git has only tidied up."""

    summary: str = ""
    is_local: bool = False
    loses_commits: bool = False

    def notes(self, place: str, *, is_dry_run: bool = False) -> list[str]:
        """Return the note, if there is one, for the git directory with the key or path `place`."""
        if not self.summary:
            return []
        verb = "delete" if self.is_local else "remove"
        what = "what the stored repository does not have" if self.is_local else "what the repository no longer has"
        text = f"{place}: {f'would {verb}' if is_dry_run else f'{verb}d'} {what}: {self.summary}"
        if not self.loses_commits:
            return [Routine(text)]
        return [
            f"{text}. This may be unpushed work; 'dfs-core get -r FOLDER --at TIME -o NEW' gets it from the history"
        ]


async def removal_of(loser: State, winner: State, kept: Survivors, removed: Collection[str]) -> Removal:
    """Describe what `loser` loses if it gets the state of `winner`, apart from `kept`, and its files `removed` go."""
    files = {name for name in removed if not is_folder_key(name)}
    has_objects = any(role_of(name) is GitFileRole.OBJECT for name in files)
    saved = {ref.original for ref in kept.refs}
    safe_tips = {*map(winner.tip, winner.refs), *map(loser.tip, filter(is_fetched, loser.refs))}
    named = sorted(filter(is_operation, files))
    loses_commits = False
    for name, _ in sorted(loser.refs.items() - winner.refs.items()):
        tip = loser.tip(name)
        is_deleted = name not in winner.refs
        holder = name if name in loser.names else PACKED_REFS
        is_untouched = is_deleted and holder not in files and holder not in winner.names
        stays = is_untouched or kept.has(name) or name in saved
        if stays or not tip or is_fetched(name) or not name.startswith("refs/"):
            continue
        is_lost = tip not in safe_tips and await _is_lost(loser, winner, name, may_be_pruned=is_deleted and has_objects)
        loses_commits |= is_lost
        if is_deleted or is_lost:
            named.append(name if is_deleted else f"commit {tip[:12]} of {name}")
    if named and (others := files.difference(named)):
        named.append(counted(len(others), "other file"))
    return Removal(", ".join(named), loser.is_local, loses_commits)


async def _is_lost(loser: State, winner: State, name: str, *, may_be_pruned: bool) -> bool:
    """Return whether the winner has no trace of the loser's commit at the ref `name`, although it should have one."""
    tip = loser.tip(name)
    with contextlib.suppress(*PER_FILE_ERRORS):  # an unreadable reflog must not stop the transfer that replaces it
        if await winner.has_been_at(name, tip):
            return False
        if may_be_pruned or _HEAD_LOG not in winner.names:
            return may_be_pruned
        if await loser.has_been_at(HEAD, tip):
            return True
        # HEAD has never been at a stash or an annotated tag, so only a new reflog tells their loss from a deletion.
        last_entry = (await loser.content(_HEAD_LOG)).rstrip().rpartition(b"\n")[2]
        return name not in winner.refs and last_entry not in await winner.content(_HEAD_LOG)
    return may_be_pruned
