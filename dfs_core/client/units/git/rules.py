"""Decide whose state of a git directory counts, and what survives of the other side's.

1. The state comes whole from one side, the *winner*. That is the source of a one-way transfer, and in a two-way sync
   the side that did the work (`work_of`).
2. No commit of the loser's own work becomes unreachable (`survivors`). A ref keeps its name if that is free, and else
   gets a conflict name. If dfs cannot read the refs, the losing repository is copied whole.
3. An upload leaves what another directory has stored, unless it replaces that state and the file is `falsifying`.
4. A file that git never leaves empty does not replace its stored version if it is (`emptied_problem`).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from pathlib import Path
from typing import NamedTuple

import msgspec
from blake3 import blake3

from dfs_core.client.filename_key_mapping import CONFLICT_MARK, folders_above
from dfs_core.client.local_files.conflict_names import conflict_name
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.local_files.safe_renames import numbered
from dfs_core.client.tree import Problem
from dfs_core.client.units.git.names import (
    HEAD,
    GitFileRole,
    is_fetched,
    is_index,
    is_operation,
    is_ref,
    is_table_list,
    role_of,
    work_tree_of,
)
from dfs_core.client.units.git.state import Base, State, logged_tips
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileUnusable

WHOLE_COPY = f"repository{CONFLICT_MARK}"  # how the name of a copied repository begins
_STASH = "refs/stash"


class Work(NamedTuple):
    """What one side has done, the weightiest first. `git status`, `fetch` and `gc` change only the count of files."""

    moved_head: bool = False
    began_operation: bool = False
    staged: bool = False
    moved_ref: bool = False
    files: int = 0


async def work_of(side: State, other: State, base: Base, changed: Collection[str], *, is_restaged: bool) -> Work:
    """Weigh the work of `side`, which has written the files `changed`. `is_restaged`: an index has a new size."""
    differing = {name for name, _ in side.refs.items() ^ other.refs.items() if not is_fetched(name)}
    moved = {name for name in differing if await _has_moved(side, other, base, name)}
    if HEAD in moved or side.branch in moved:
        return Work(moved_head=True)  # if both have, they are even, and the stored state wins like any stored file
    # `git status` writes the index too, but keeps its size and adds no objects.
    wrote_objects = "FETCH_HEAD" not in changed and any(role_of(name) is GitFileRole.OBJECT for name in changed)
    return Work(
        began_operation=any(map(is_operation, changed)),
        staged=is_restaged or (wrote_objects and any(map(is_index, changed))),
        moved_ref=bool(moved) or any(map(is_table_list, changed)),
        files=len(changed),
    )


async def _has_moved(side: State, other: State, base: Base, name: str) -> bool:
    if await base.has_ref(side, name):
        return False
    if await base.has_ref(other, name):
        return True
    # Both differ from the base, as in a first sync. `side` is merely behind if `other` has been where it is.
    tip = side.tip(side.branch if name == HEAD else name)
    return bool(tip) and not await other.has_been_at(name, tip)


def falsifying(names: set[str], local: State) -> set[str]:
    """Return the files that would change the meaning of the state `local`, or that are in the way of its files."""
    taken = {*local.refs, *local.names}
    folders = {above for name in taken for above in folders_above(name)}
    in_the_way = {name for name in names if name in folders or not taken.isdisjoint((name, *folders_above(name)))}
    return in_the_way | set(filter(is_operation, names)) | {"shallow"}


async def may_need_more_objects(winner: State, loser: State, differing: Iterable[str]) -> bool:
    """Return whether the winner may refer to an object that the loser does not. Their indexes are not compared."""
    if winner.refs.items() - loser.refs.items():
        return True
    for name in differing:
        own_name = name.removeprefix(work_tree_of(name))
        keeps_objects = own_name.startswith(("logs/", "shallow")) or is_operation(own_name) or is_table_list(name)
        if keeps_objects and await winner.content(name) != await loser.content(name):
            return True
    return False


def emptied_problem(name: str, found: Found | None, stored: KeyEntry | None) -> Problem | None:
    """Return why the local file must not be uploaded, if a crash has emptied an object, a ref or an index."""
    if found is None or found.facts.st_size or stored is None or not stored.size:
        return None
    if role_of(name) is not GitFileRole.OBJECT and not is_ref(name) and not is_index(name):
        return None
    text = "is empty, so this repository is damaged. The stored version was kept; retrieve it to replace this file"
    return Problem(found.path, FileUnusable(found.path, text))


class SavedRef(NamedTuple):
    """A loose ref to write for the commit `tip`, at which the loser has the ref `original`."""

    name: str
    tip: str
    original: str


class Survivors(msgspec.Struct):
    """What remains of the losing state. While anything does, it may need any of the loser's objects."""

    files: set[str] = msgspec.field(default_factory=set)  # they stay as they are
    refs: list[SavedRef] = msgspec.field(default_factory=list)
    whole_copy: str = ""  # the directory, within the git directory, to which the repository is copied

    def has(self, name: str) -> bool:
        """Return whether the loser decides about this file. A linked work tree survives as a whole."""
        return name in self.files or work_tree_of(name) + HEAD in self.files

    def __bool__(self) -> bool:
        return bool(self.files or self.refs or self.whole_copy)


async def survivors(loser: State, winner: State, base: Base, *, is_two_way: bool = False) -> Survivors:
    """Return what must remain of `loser` when it gets the state of `winner`."""
    return await _Replacement(loser, winner, base, is_two_way).survivors()


class _Replacement(msgspec.Struct):
    loser: State
    winner: State
    base: Base
    is_two_way: bool

    async def survivors(self) -> Survivors:
        loser = self.loser
        kept = Survivors(await self._own_work_trees(), whole_copy=await self._whole_copy())
        reachable = set(map(self.winner.tip, self.winner.refs))
        endangered = []
        for name, _ in sorted(loser.refs.items() - self.winner.refs.items()):
            tip = loser.tip(name)
            if not tip or name in kept.files:
                continue
            if is_fetched(name):
                if await self._keeps_fetch(name):
                    kept.files |= {name, f"logs/{name}"}.intersection(loser.names)
            elif await self.base.has_ref(loser, name):
                continue  # the winner has moved or deleted it, and the cluster's history has it
            elif await self._keeps_name(name):
                kept.files |= {name, f"logs/{name}"}.intersection(loser.names)
                reachable.add(tip)
                if name not in loser.names:
                    kept.refs.append(SavedRef(name, tip, name))
            else:
                endangered.append((name, tip))
        endangered += [(_STASH, tip) for tip in await self._older_stashes(kept)]
        for name, tip in endangered:
            if tip not in reachable and not await self.winner.has_been_at(name, tip):
                reachable.add(tip)
                kept.refs.append(SavedRef(self._conflict_name(name, kept), tip, name))
        return kept

    async def _older_stashes(self, kept: Survivors) -> list[str]:
        """Add the loser's own log of stashes to `kept` if it fits, or else return its commits. No ref names them."""
        loser, winner, log = self.loser, self.winner, f"logs/{_STASH}"
        if _STASH not in loser.refs or log not in loser.names:
            return []
        if log in kept.files or await self.base.has_file(loser, log):
            return []
        if log not in winner.names and loser.tip(_STASH) == winner.tip(_STASH):  # the log was excluded until now
            kept.files.add(log)
            return []
        return logged_tips(await loser.content(log))

    async def _keeps_fetch(self, name: str) -> bool:
        """Return whether only the loser has fetched this ref. Otherwise it goes, since git can fetch it again."""
        if not self.is_two_way or name not in self.loser.names or await self.base.has_ref(self.loser, name):
            return False
        return await self._keeps_name(name)

    async def _keeps_name(self, name: str) -> bool:
        """Return whether a ref that the loser has moved fits into the winner's state."""
        winner = self.winner
        if not name.startswith("refs/"):
            return False
        if name not in winner.refs:
            return not any(one.startswith(f"{name}/") or name.startswith(f"{one}/") for one in winner.refs)
        if not self.is_two_way or name == winner.branch or name not in self.loser.names:
            return False
        if name in winner.packed and f"logs/{name}" not in self.loser.names:
            return False  # `leftovers` could take it for outdated
        return await self.base.has_ref(winner, name)

    def _conflict_name(self, name: str, kept: Survivors) -> str:
        if not name.startswith("refs/"):
            name = "refs/heads/detached"
        # The directory of the copy must not have the name of a ref.
        path = Path(next((above for above in folders_above(name) if above in self.winner.refs), name))
        taken = {*self.loser.refs, *self.winner.refs, *(ref.name for ref in kept.refs)}
        names = map(str, numbered(path.with_name(conflict_name(path.name))))
        return next(one for one in names if one not in taken)

    async def _own_work_trees(self) -> set[str]:
        """Return the files of the linked work trees that only the loser has added or used."""

        async def has_used(side: State, tree: str) -> bool:
            return not all([await self.base.has_file(side, tree + name) for name in (HEAD, f"logs/{HEAD}")])

        trees = set()
        for tree in set(map(work_tree_of, self.loser.names)) - {""}:
            is_free = tree + HEAD not in self.winner.names
            if self.is_two_way and not is_free:
                is_free = not await has_used(self.winner, tree)
            if is_free and await has_used(self.loser, tree):
                trees.add(tree)
        return {name for name in self.loser.names if work_tree_of(name) in trees}

    async def _whole_copy(self) -> str:
        """Return the name for a copy if the loser has changed refs that dfs cannot read. A retry gets the same name."""
        changed = b""
        for name in sorted(filter(is_table_list, self.loser.names)):
            content = await self.loser.content(name)
            if content != await self.winner.content(name) and not await self.base.has_file(self.loser, name):
                changed += content
        return WHOLE_COPY + blake3(changed).hexdigest(4) if changed else ""
