"""Plan and execute the move or copy of files and folders. A *transfer* is either of the two."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Container, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client.concurrent_work import as_async, run_concurrently
from dfs_core.client.connections.connection import naming_unanswered
from dfs_core.client.connections.paged_listing import pages
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.operations.ending_settings import denials_left, ending_settings, was_renamed
from dfs_core.client.operations.execution import UNANSWERED, Caller, KeyEffect, Outcome, current_entry, gather_each
from dfs_core.client.operations.folder_transfer import (
    copies_changes,
    move_unless_newer,
    numbers_of_copies,
    target_keys,
    transfer_folder,
    unfinished_move,
)
from dfs_core.client.operations.warning_types import OperationWarning, Overwrite, SettingsEnd, of_type
from dfs_core.errors import DfsError, InvalidInput, Refused, VersionChanged
from dfs_core.model.ids import check_key
from dfs_core.model.s3.bucket_settings import bucket_of_entry

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client
    from dfs_core.encoding.control_messages import KeyEntry

FOLDERS_IN_FLIGHT = 8
_CURRENT = 0  # as the version to transfer: whichever is current then
_ANY_VERSION = -1  # as the version that a transfer expects to replace


class Pair(NamedTuple):
    """A file or folder, and its new name. A `recursive` source is a folder if there is one, and otherwise a file."""

    source: str
    target: str
    recursive: bool = False


class KeyTransfer(NamedTuple):
    """The version `version` of a key goes to `target`, whose version `replaces` (0 for none) it may replace."""

    version: int
    target: str
    replaces: int


class PairTransfer(NamedTuple):
    """The keys of one file or folder, by their old names. `is_resumed` marks an interrupted folder move."""

    source: str
    target: str
    keys: dict[str, KeyTransfer]
    is_folder: bool = False
    is_resumed: bool = False
    merges: bool = False  # whether the target folder has keys already
    ending: Sequence[SettingsEnd] = ()  # the warnings about a bucket whose settings end with this move


@dataclass
class TransferPlan:
    """A move or copy. `numbers` are the cluster's numbers of copies before it.

    With `is_pinned`, the planned versions are transferred, and not those that are current by then. With
    `is_conditional`, a target is replaced only if it still has the version that it had in the plan.
    """

    transfers: list[PairTransfer]
    move: bool
    numbers: dict[str, int]
    is_pinned: bool = False
    is_conditional: bool = False
    warnings: list[OperationWarning] = field(default_factory=list)
    queries_warnings: bool = True  # see `plan_transfer`

    @property
    def files(self) -> int:
        return sum(1 for transfer in self.transfers for key in transfer.keys if not is_folder_key(key))

    async def execute(self, call: Caller, outcome: Outcome) -> None:
        """Transfer the single files, then the folders. A key that fails does not stop the others."""
        targets = {step.target for transfer in self.transfers for step in transfer.keys.values()}
        single_files: dict[str, KeyTransfer] = {}
        folders: list[PairTransfer] = []
        for transfer in self.transfers:
            if transfer.is_folder:
                folders.append(transfer)
            else:
                single_files |= transfer.keys
        await self._transfer_keys(call, outcome, targets, single_files)
        transfer_whole = partial(self._transfer_folder, call, outcome, targets)
        await run_concurrently(as_async(folders), transfer_whole, FOLDERS_IN_FLIGHT)
        await self._add_warnings(call, outcome)

    async def _transfer_keys(
        self,
        call: Caller,
        outcome: Outcome,
        targets: Container[str],
        keys: dict[str, KeyTransfer],
        *,
        is_resumed: bool = False,
    ) -> None:
        """Transfer `keys` concurrently. `targets` are the new keys of the whole plan."""

        async def transfer_key(key: str) -> None:
            step = keys[key]
            may_be_overwritten = key in targets  # by another copy of this plan
            version = step.version if self.is_pinned or may_be_overwritten else _CURRENT
            removed_version = step.version if self.move else 0
            try:
                effect = await call(partial(self._send, key, step, version, is_resumed))
            except UNANSWERED:
                if removed_version:
                    outcome.unanswered[key] = removed_version
                raise
            outcome.add(effect._replace(source=key, source_removed=removed_version))

        await outcome.run_each(keys, transfer_key)

    async def _transfer_folder(
        self, call: Caller, outcome: Outcome, targets: Container[str], folder: PairTransfer
    ) -> None:
        """Begin the transfer of a folder on the node, transfer its keys, and end it."""
        if outcome.stopped_by is not None:
            return
        stack = contextlib.AsyncExitStack()

        def begin(client: Client) -> Awaitable[None]:
            return stack.enter_async_context(transfer_folder(client, folder.source, folder.target, move=self.move))

        def has_failed_keys() -> bool:
            return not outcome.failures.keys().isdisjoint(folder.keys)

        try:
            async with stack:
                with naming_unanswered([f"{folder.target}/"]):
                    await call(begin)
                outcome.begun.add(folder.source)
                await self._transfer_keys(call, outcome, targets, folder.keys, is_resumed=folder.is_resumed)
                if outcome.stopped_by is not None:
                    raise outcome.stopped_by
        except DfsError as error:
            # The node refuses to end a move that has left files behind. Their own errors already explain that.
            is_explained = isinstance(error, Refused) and has_failed_keys()
            if not is_explained:
                outcome.fail(folder.source, error)
        else:
            if not has_failed_keys():
                outcome.completed.add(folder.source)

    async def _add_warnings(self, call: Caller, outcome: Outcome) -> None:
        """Add the warnings about what was really transferred, which may be less than the plan."""
        file_effects = [effect for effect in outcome.effects if not is_folder_key(effect.key)]
        replaced_keys = sorted(effect.key for effect in file_effects if effect.replaced)
        if replaced_keys:
            outcome.warnings.append(Overwrite(replaced_keys))
        ending = of_type(self.warnings, SettingsEnd)
        outcome.warnings += [warning for warning in ending if warning.bucket in outcome.completed]
        if not file_effects or not self.queries_warnings or isinstance(outcome.stopped_by, UNANSWERED):
            return
        new_keys = {effect.source: effect.key for effect in file_effects}
        with contextlib.suppress(DfsError):  # the files have arrived, even if these queries fail
            if self.move:
                outcome.warnings += await call(partial(denials_left, moved=new_keys))
            if len(self.numbers) > 1:  # some folder has its own number of copies
                numbers_now = await call(numbers_of_copies)
                outcome.warnings += copies_changes(self.numbers, numbers_now, new_keys, move=self.move)

    async def _send(self, key: str, step: KeyTransfer, version: int, is_resumed: bool, client: Client) -> KeyEffect:
        """Transfer one key. Its effect names the version that it has replaced, which may be newer than the plan."""
        send = partial(client.move if self.move else client.copy, key, step.target, version)
        replaces = step.replaces
        if is_folder_key(key):  # the node may create a folder's entry when the transfer begins
            return KeyEffect(step.target, await send(expects=_ANY_VERSION), replaces)
        if is_resumed:
            return KeyEffect(step.target, await move_unless_newer(client, key, step.target, replaces), replaces)
        while True:  # each attempt names the version that it replaces, so that the effect can report it
            try:
                return KeyEffect(step.target, await send(expects=replaces), replaces)
            except VersionChanged as error:
                changed = VersionChanged(f"{step.target!r} was changed in the meantime, and was not replaced")
                if self.is_conditional:
                    raise changed from error
                current_version = await _version_of(client, step.target)
                if current_version == replaces:  # another attempt would fail in the same way
                    raise changed from error
                replaces = current_version


async def plan_transfer(
    client: Client,
    pairs: Sequence[Pair],
    *,
    move: bool,
    version: int = 0,
    may_replace: Container[str] | None = None,
    queries_warnings: bool = True,
) -> TransferPlan:
    """Plan the move or copy of `pairs`. `version` selects an older version of a single file to copy.

    With `may_replace`, only those keys are overwritten, and only in the version that they have now. Raises KeyNotFound
    if a source is missing, InvalidInput if the pairs conflict, and Refused if another file would be overwritten.

    A caller that shows no warnings saves two requests with `queries_warnings=False`.
    """
    with confirmed_reads():
        transfers = await gather_each(pairs, partial(_plan_pair, client, move=move, version=version))
        numbers = await numbers_of_copies(client) if queries_warnings else {}
    _check_conflicts(transfers, move=move)
    plan = TransferPlan(
        transfers,
        move,
        numbers,
        is_pinned=bool(version),
        is_conditional=may_replace is not None,
        queries_warnings=queries_warnings,
    )
    steps = (step for transfer in transfers for step in transfer.keys.values())
    replaced_keys = sorted(step.target for step in steps if step.replaces and not is_folder_key(step.target))
    if replaced_keys:
        plan.warnings.append(Overwrite(replaced_keys))
    for transfer in transfers:
        plan.warnings += transfer.ending
    for key in replaced_keys:
        if may_replace is not None and key not in may_replace:
            raise Refused("exists", f"{key} exists and was not replaced; try again to confirm replacing it")
    if len(transfers) > 1:  # a single folder is checked when it begins, before anything has changed
        folders = [transfer for transfer in transfers if transfer.is_folder]
        check = partial(client.prepare_folder_copy, move=move, check_only=True)
        await gather_each(folders, lambda folder: check(folder.source, folder.target))
    return plan


async def _plan_pair(client: Client, pair: Pair, *, move: bool, version: int) -> PairTransfer:
    source = check_key(pair.source)
    target = check_key(pair.target)
    if pair.recursive:
        folder = await _plan_folder(client, source, target, move=move)
        if folder is not None:
            return folder
    if move and source == target:
        raise InvalidInput("nothing to move: source and target are the same key")
    entry = None if version else await current_entry(client, source)
    if entry is None:  # for a missing file, `stat` raises the node's own error
        entry = (await client.stat(source, version, holders=False)).entry
    step = KeyTransfer(entry.version, target, replaces=await _version_of(client, target))
    return PairTransfer(source, target, {source: step})


async def _version_of(client: Client, target: str) -> int:
    """Return the version that a transfer to `target` would replace, or 0."""
    existing = await current_entry(client, target)
    if existing is None or existing.key != target:  # a key in the other Unicode normal form is not replaced
        return 0
    return existing.version


async def _plan_folder(client: Client, source: str, target: str, *, move: bool) -> PairTransfer | None:
    """Return the transfer of the folder `source`, or None if there is no such folder, nor an unfinished move of it."""
    entries = await _entries_below(client, source)
    resumed = await unfinished_move(client, source, target) if move else None
    if not entries:
        if resumed is None:
            return None
        # The move was interrupted after its last file.
        return PairTransfer(resumed.source, resumed.target, {}, is_folder=True, is_resumed=True)
    # The stored keys may spell the folder in another Unicode normal form.
    depth = source.count("/") + 1
    first_key = next(iter(entries))
    source = "/".join(first_key.split("/")[:depth])
    new_keys = target_keys(source, target, entries)
    existing = await _entries_below(client, target)
    replaceable = {  # a resumed move replaces nothing that was stored after it began
        key: entry.version for key, entry in existing.items() if resumed is None or entry.stored_ms < resumed.started_ms
    }
    keys = {
        key: KeyTransfer(entries[key].version, new_key, replaceable.get(new_key, 0))
        for key, new_key in new_keys.items()
    }
    merges = any(not is_folder_key(key) for key in existing)
    ending: list[SettingsEnd] = []
    moves_bucket = move and any(bucket_of_entry(key) for key in entries)
    if moves_bucket:
        is_top_level = "/" not in target
        is_renamed = is_top_level and (not existing or await was_renamed(client, source, target))
        ending = await ending_settings(client, source, is_renamed=is_renamed)
    return PairTransfer(
        source, target, keys, is_folder=True, is_resumed=resumed is not None, merges=merges, ending=ending
    )


async def _entries_below(client: Client, folder: str) -> dict[str, KeyEntry]:
    return {entry.key: entry async for page in pages(client, f"{folder}/") for entry in page.entries}


def _check_conflicts(transfers: Sequence[PairTransfer], *, move: bool) -> None:
    """Raise InvalidInput if the result would depend on the order of the keys, which are transferred concurrently."""
    sources: set[str] = set()
    source_by_target: dict[str, str] = {}
    for transfer in transfers:
        for key, step in transfer.keys.items():
            if move and key in sources:
                raise InvalidInput(f"{key} would be moved twice; nothing was changed")
            sources.add(key)
            first_source = source_by_target.setdefault(step.target, key)
            if first_source != key and not is_folder_key(key):
                raise InvalidInput(f"{first_source} and {key} would both become {step.target}; nothing was changed")
    if not move:
        return
    replaced_sources = sources & source_by_target.keys()
    if replaced_sources:
        key = min(replaced_sources)
        raise InvalidInput(
            f"{source_by_target[key]} would replace {key}, which is to be moved too; nothing was changed"
        )
