"""Plan and execute a restore: of single versions, of a folder's deleted files, or of a folder at an earlier time."""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client.concurrent_work import PER_FILE_ERRORS
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.client.filename_key_mapping import folders_above, is_folder_key
from dfs_core.client.operations.execution import Caller, KeyEffect, Outcome, current_entry, gather_each
from dfs_core.client.operations.folder_transfer import copies_changes, numbers_of_copies
from dfs_core.client.operations.journal_files import journals_of
from dfs_core.client.operations.point_in_time_restore import (
    compare_with_past,
    folders_moving_back,
    is_same,
    numbers_after,
)
from dfs_core.client.operations.quota_lookup import quotas_by_folder
from dfs_core.client.operations.removal import RemovalPlan
from dfs_core.client.operations.repository_restore import plan_repositories
from dfs_core.client.operations.restore import removed_below, select_deleted
from dfs_core.client.operations.warning_types import (
    CopiesChange,
    CopiesMoveBack,
    ForeignJournal,
    FutureDate,
    LeftOut,
    NewerJournal,
    OperationWarning,
    OutsideMoves,
)
from dfs_core.client.texts.timespec import empty_at_time_error
from dfs_core.encoding.trash_messages import PlannedRemoval
from dfs_core.errors import DfsError, Refused
from dfs_core.model.members.folder_limit import ELSEWHERE

if TYPE_CHECKING:
    from datetime import datetime

    from dfs_core.client.api.client import Client
    from dfs_core.encoding.control_messages import KeyEntry

FIRST, NORMAL, LAST = range(3)


class KeyRestore(NamedTuple):
    """A key gets its version `version` back, or with 0 the last before its removal, in place of version `replaces`."""

    version: int
    replaces: int = 0
    stage: int = NORMAL


class MoveBack(NamedTuple):
    """The version `version` of `source` returns to the file's old name. It `suffices` if the file is unchanged."""

    source: str
    version: int
    suffices: bool


@dataclass
class RestorePlan:
    """A restore of `keys`. `entries` has their old versions or their tombstones, if a folder is restored.

    `moves` has the files that first return to their old names, by those names, and `folders` the present and the old
    name of each folder whose number of copies or quota goes along. `newer` has the keys that did not exist at the time
    to which a folder returns, with their versions; they are removed if `delete` is set. `state` and `obsolete` are
    those of `RepositoryRestore`.
    """

    keys: dict[str, KeyRestore] = field(default_factory=dict)
    entries: list[KeyEntry] = field(default_factory=list)
    warnings: list[OperationWarning] = field(default_factory=list)
    moves: dict[str, MoveBack] = field(default_factory=dict)
    folders: list[tuple[str, str]] = field(default_factory=list)
    newer: dict[str, int] = field(default_factory=dict)
    delete: bool = False
    state: dict[str, str] = field(default_factory=dict)
    obsolete: dict[str, int] = field(default_factory=dict)
    renamed: dict[str, str] = field(default_factory=dict)  # as in `FolderRestore`
    numbers: dict[str, int] = field(default_factory=dict)  # of copies, if a file was renamed

    async def execute(self, call: Caller, outcome: Outcome) -> None:
        """Make the changes. A key that fails does not stop the others, and repeating the restore completes it."""
        try:
            await self._change(call, outcome)
        except DfsError as error:
            outcome.stopped_by = error
        restored = {effect.key for effect in outcome.effects if effect.stored}
        if restored or not outcome.errors:
            outcome.warnings += [one for one in self.warnings if not isinstance(one, CopiesChange | CopiesMoveBack)]
        if self.numbers and outcome.stopped_by is None:
            with contextlib.suppress(DfsError):  # the files are restored, even if this query fails
                outcome.warnings += self.copies_warnings(await call(numbers_of_copies), restored)

    async def _change(self, call: Caller, outcome: Outcome) -> None:
        async def prepare(client: Client, *, check_only: bool) -> None:
            for folder, old in self.folders:
                await client.prepare_folder_copy(folder, old, move=True, check_only=check_only)

        async def end(client: Client) -> None:
            for folder, old in self.folders:
                with contextlib.suppress(Refused):  # a file that failed to move back still needs its number
                    await client.end_folder_move(folder, old)

        current = {key: step.replaces for key, step in self.keys.items()}

        async def restore(key: str) -> None:
            expects = -1 if is_folder_key(key) else current[key]  # the node may bring back a folder's entry itself
            stored = await call(lambda client: client.restore(key, self.keys[key].version, expects=expects))
            outcome.add(KeyEffect(stored.key, stored, current[key]))
            current[key] = stored.version

        if len(self.folders) > 1:
            await call(partial(prepare, check_only=True))
        if self.folders:
            await call(partial(prepare, check_only=False))
        await outcome.run_each([key for key, step in self.keys.items() if step.stage == FIRST], restore)
        chains = {chain[0]: chain for chain in self._chains()}
        waiting = set(self.moves)  # a key whose file has not come back must not be overwritten: it may be in a chain
        await outcome.run_each(chains, lambda key: self._move_back(call, outcome, chains[key], current, waiting))
        for stage in (NORMAL, LAST):
            waiting |= self._stalled_state(outcome)
            keys = (key for key, step in self.keys.items() if step.stage == stage and key not in waiting)
            await outcome.run_each(
                [key for key in keys if key not in self.moves or not self.moves[key].suffices], restore
            )
        removals = self.obsolete | (self.newer if self.delete else {})
        if removals and outcome.stopped_by is None:
            stalled = self._stalled_state(outcome)
            entries = {key: PlannedRemoval(key, version) for key, version in removals.items() if key not in stalled}
            await RemovalPlan(entries=entries, is_conditional=True).execute(call, outcome)
        if self.folders and outcome.stopped_by is None:
            await call(end)

    def _stalled_state(self, outcome: Outcome) -> set[str]:
        """Return the state of the repositories in which a file has failed. It might refer to that file."""
        failed_folders = {folder for key in outcome.failures for folder in folders_above(key)}
        return {key for key, folder in self.state.items() if folder in failed_folders}

    def _chains(self) -> Iterator[list[str]]:
        """Yield the old names in `moves` in groups, each in an order in which a name is vacated before it is filled.

        In a cycle, as after a swap, the source of the last move is the first name.
        """
        sources, seen = {move.source for move in self.moves.values()}, set[str]()
        for first in sorted(self.moves, key=lambda key: key in sources):
            chain, key = [], first
            while key in self.moves and key not in seen:
                seen.add(key)
                chain.append(key)
                key = self.moves[key].source
            if chain:
                yield chain

    async def _move_back(
        self, call: Caller, outcome: Outcome, chain: Sequence[str], current: dict[str, int], waiting: set[str]
    ) -> None:
        async def move(target: str, back: MoveBack) -> int:
            replaces = current.get(target, 0)
            stored = await call(lambda client: client.move(back.source, target, back.version, expects=replaces))
            current[back.source], current[target] = 0, stored.version
            waiting.discard(target)
            outcome.add(KeyEffect(target, stored, replaces, back.source, back.version, is_interim=not back.suffices))
            return stored.version

        moves = {key: self.moves[key] for key in chain}
        last = moves[chain[-1]]
        try:
            if last.source == chain[0]:
                # The name must not be hidden, or the move would count as a deletion. It is in the same folder, so that
                # a repeated restore finds the file there.
                aside = "".join((*last.source.rpartition("/")[:2], f".restoring-{secrets.token_hex(4)}"))
                moves[chain[-1]] = MoveBack(aside, await move(aside, last._replace(suffices=False)), last.suffices)
            for key, back in moves.items():
                await move(key, back)
        except PER_FILE_ERRORS as error:
            for key in filter(waiting.__contains__, chain):  # each later move needed the one before
                outcome.fail(key, error)

    def copies_warnings(self, after: Mapping[str, int], restored: set[str] | None) -> list[OperationWarning]:
        """Return the changes from `numbers` to `after`, for the keys `restored`, or with None for all planned keys."""
        planned, before = restored is None, self.numbers
        renamed = {key: old for key, old in self.renamed.items() if restored is None or old in restored}
        moving = [
            (folder, old) for folder, old in self.folders if folder in before and after.get(old) != before.get(old)
        ]
        return [
            *(CopiesMoveBack(folder, old, before[folder], planned) for folder, old in moving),
            *copies_changes(before, after, renamed, move=True, planned=planned),
        ]

    def include(self, other: RestorePlan) -> None:
        """Add the plan of other keys, which was made without `delete`."""
        self.keys |= other.keys
        self.entries += other.entries
        self.warnings += other.warnings
        self.moves |= other.moves
        self.state |= other.state
        self.obsolete |= other.obsolete
        self.folders += other.folders
        self.renamed |= other.renamed
        self.numbers |= other.numbers


async def plan_versions(client: Client, versions: Mapping[str, int], *, skip_current: bool = False) -> RestorePlan:
    """Plan to make the given version of each key current. Version 0 undoes the key's removal.

    With `skip_current`, keys that are in that state already are left out.
    """
    plan = RestorePlan()
    with confirmed_reads():
        entries = await gather_each([*versions], partial(current_entry, client))
        for (key, version), entry in zip(versions.items(), entries, strict=True):
            if not (skip_current and entry and version in (0, entry.version)):
                plan.keys[key] = KeyRestore(version, entry.version if entry else 0)
        beside = await gather_each([*plan.keys], lambda key: client.page_names(f"{key}-"))
    for key, page in zip(plan.keys, beside, strict=True):
        plan.warnings += [ForeignJournal(one, key) for one in journals_of([key], page.names) if one not in versions]
    return plan


async def plan_undeletion(client: Client, folder: str, since: datetime | None = None) -> RestorePlan:
    """Plan to bring back the files that were deleted below `folder`, at any time or from `since` on."""
    oldest_ms = 0 if since is None else int(since.timestamp() * 1000)
    with confirmed_reads():
        removed = [one async for one in removed_below(client, folder, renamed=True) if one.stored_ms >= oldest_ms]
    return await plan_tombstones(client, removed)


async def plan_tombstones(client: Client, removed: Sequence[KeyEntry]) -> RestorePlan:
    """Plan to undo these removals, except those that `select_deleted` leaves out."""
    with confirmed_reads():
        found = await select_deleted(client, removed)
    keys = {one.key: KeyRestore(0, 0, LAST if one.key in found.last else _stage(one.key)) for one in found.entries}
    return RestorePlan(keys, found.entries, [*found.left_out])


def _stage(key: str) -> int:
    """Return FIRST for the entry of a removed top-level folder: its settings must return before files move back."""
    return FIRST if is_folder_key(key) and key.count("/") == 1 else NORMAL


async def plan_return_to(client: Client, folder: str, at: datetime, *, delete: bool = False) -> RestorePlan:
    """Plan to give `folder` ("" for all) its content at the time `at`. Raises NotFound if it had none."""
    prefix = f"{folder}/" if folder else ""
    with confirmed_reads():
        if not (await client.page_names(prefix, limit=1, at=at)).names:
            raise empty_at_time_error(prefix)
        found = await compare_with_past(client, prefix, at, delete=delete)
        repositories = await plan_repositories(client, prefix, found, delete=delete)
        plan = RestorePlan(entries=found.entries, newer=found.newer, delete=delete, renamed=found.renamed)
        plan.state, plan.obsolete, plan.warnings = repositories.state, repositories.obsolete, repositories.warnings
        for entry in found.entries:
            replaces = found.current.get(entry.key, 0)
            stage = LAST if entry.key in plan.state else NORMAL if replaces else _stage(entry.key)
            plan.keys[entry.key] = KeyRestore(entry.version, replaces, stage)
            if now := found.moves.get(entry.key):
                plan.moves[entry.key] = MoveBack(now.key, now.version, is_same(entry, now))
        plan.numbers = await numbers_of_copies(client) if found.renamed else {}
        quotas = await quotas_by_folder(client) if found.moves else {}
        plan.folders = await folders_moving_back(client, found, {*plan.numbers, *quotas})
    if not delete:
        plan.warnings += map(NewerJournal, journals_of([*plan.keys], found.newer))
    plan.warnings += [FutureDate(entry.key, entry.stored_ms) for entry in found.misdated]
    plan.warnings += [LeftOut(key, "renamed", ELSEWHERE) for key in found.unreadable]
    plan.warnings += plan.copies_warnings(numbers_after(found, plan.numbers, plan.folders), None)
    for moved, inward in ((found.moved_in, True), (found.moved_out, False)):
        plan.warnings += [OutsideMoves(moved, inward)] * bool(moved)
    return plan
