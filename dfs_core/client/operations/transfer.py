"""Plan and execute the move or copy of files and folders."""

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
from dfs_core.errors import DfsError, InvalidInput, PeerTooOld, Refused, VersionChanged
from dfs_core.model.ids import check_key
from dfs_core.model.s3.bucket_settings import bucket_of_entry

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client
    from dfs_core.encoding.control_messages import KeyEntry

FOLDERS_IN_FLIGHT = 8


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
    ending: Sequence[SettingsEnd] = ()


@dataclass
class TransferPlan:
    """A move or copy. `numbers` are the cluster's numbers of copies before it.

    With `is_pinned`, the planned versions are transferred, and not those that are current by then.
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
        return sum(not is_folder_key(key) for one in self.transfers for key in one.keys)

    async def execute(self, call: Caller, outcome: Outcome) -> None:
        """Transfer the single files, then the folders. A key that fails does not stop the others."""
        targets = {step.target for one in self.transfers for step in one.keys.values()}

        async def transfer_keys(keys: dict[str, KeyTransfer], *, is_resumed: bool = False) -> None:
            async def one(key: str) -> None:
                step, removes = keys[key], keys[key].version * self.move
                version = step.version if self.is_pinned or key in targets else 0  # another copy may overwrite `key`
                try:
                    effect = await call(partial(self._send, key, step, version, is_resumed))
                except UNANSWERED:
                    outcome.unanswered |= {key: removes} if removes else {}
                    raise
                outcome.add(effect._replace(source=key, source_removed=removes))

            await outcome.run_each(keys, one)

        async def transfer_whole(folder: PairTransfer) -> None:
            def begin(client: Client) -> Awaitable[None]:
                return stack.enter_async_context(transfer_folder(client, folder.source, folder.target, move=self.move))

            if outcome.stopped_by is not None:
                return
            try:
                async with contextlib.AsyncExitStack() as stack:
                    with naming_unanswered([f"{folder.target}/"]):
                        await call(begin)
                    outcome.begun.add(folder.source)
                    await transfer_keys(folder.keys, is_resumed=folder.is_resumed)
                    if outcome.stopped_by is not None:
                        raise outcome.stopped_by
            except DfsError as error:
                is_explained = isinstance(error, Refused) and not outcome.failures.keys().isdisjoint(folder.keys)
                if not is_explained:  # the node also refuses to end a move that has left files behind
                    outcome.fail(folder.source, error)
            else:
                if outcome.failures.keys().isdisjoint(folder.keys):
                    outcome.completed.add(folder.source)

        await transfer_keys({key: one.keys[key] for one in self.transfers if not one.is_folder for key in one.keys})
        folders = [one for one in self.transfers if one.is_folder]
        await run_concurrently(as_async(folders), transfer_whole, FOLDERS_IN_FLIGHT)
        done = [effect for effect in outcome.effects if not is_folder_key(effect.key)]
        if replaced := sorted(effect.key for effect in done if effect.replaced):
            outcome.warnings.append(Overwrite(replaced))
        outcome.warnings += [one for one in of_type(self.warnings, SettingsEnd) if one.bucket in outcome.completed]
        if not (done and self.queries_warnings) or isinstance(outcome.stopped_by, UNANSWERED):
            return
        keys = {effect.source: effect.key for effect in done}
        with contextlib.suppress(DfsError):  # the files have arrived, even if these queries fail
            if self.move:
                outcome.warnings += await call(partial(denials_left, moved=keys))
            if len(self.numbers) > 1:
                outcome.warnings += copies_changes(self.numbers, await call(numbers_of_copies), keys, move=self.move)

    async def _send(self, key: str, step: KeyTransfer, version: int, is_resumed: bool, client: Client) -> KeyEffect:
        """Transfer one key. Its effect names the version that it has replaced, which may be newer than the plan."""
        send = partial(client.move if self.move else client.copy, key, step.target, version)
        replaces = step.replaces
        if is_folder_key(key):  # the node may create a folder's entry when the transfer begins
            return KeyEffect(step.target, await send(expects=-1), replaces)
        if is_resumed:
            return KeyEffect(step.target, await move_unless_newer(client, key, step.target, replaces), replaces)
        while True:
            try:
                return KeyEffect(step.target, await send(expects=replaces), replaces)
            except VersionChanged as error:
                now = replaces if self.is_conditional else await _version_of(client, step.target)
                if now == replaces:
                    raise VersionChanged(
                        f"{step.target!r} was changed in the meantime, and was not replaced"
                    ) from error
                replaces = now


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
    plan = TransferPlan(
        transfers, move, numbers, bool(version), may_replace is not None, queries_warnings=queries_warnings
    )
    _check_conflicts(transfers, move=move)
    steps = (step for one in transfers for step in one.keys.values())
    if replaced := sorted(step.target for step in steps if step.replaces and not is_folder_key(step.target)):
        plan.warnings.append(Overwrite(replaced))
    plan.warnings += [warning for one in transfers for warning in one.ending]
    for key in replaced:
        if may_replace is not None and key not in may_replace:
            raise Refused("exists", f"{key} exists and was not replaced; try again to confirm replacing it")
    if len(transfers) > 1:  # a single folder is checked when it begins, before anything has changed
        check = partial(client.prepare_folder_copy, move=move, check_only=True)
        with contextlib.suppress(PeerTooOld):
            await gather_each([one for one in transfers if one.is_folder], lambda one: check(one.source, one.target))
    return plan


async def _plan_pair(client: Client, pair: Pair, *, move: bool, version: int) -> PairTransfer:
    source, target = check_key(pair.source), check_key(pair.target)
    if pair.recursive and (folder := await _plan_folder(client, source, target, move=move)):
        return folder
    if move and source == target:
        raise InvalidInput("nothing to move: source and target are the same key")
    entry = None if version else await current_entry(client, source)
    entry = entry or (await client.stat(source, version, holders=False)).entry  # this raises the node's own error
    return PairTransfer(source, target, {source: KeyTransfer(entry.version, target, await _version_of(client, target))})


async def _version_of(client: Client, target: str) -> int:
    """Return the version that a transfer to `target` would replace, or 0."""
    existing = await current_entry(client, target)
    return existing.version if existing and existing.key == target else 0  # not the other Unicode normal form


async def _plan_folder(client: Client, source: str, target: str, *, move: bool) -> PairTransfer | None:
    """Return the transfer of the folder `source`, or None if there is no such folder, nor an unfinished move of it."""
    entries = await _entries_below(client, source)
    resumed = await unfinished_move(client, source, target) if move else None
    if not entries:  # a move can be interrupted after its last file
        return PairTransfer(resumed.source, resumed.target, {}, is_folder=True, is_resumed=True) if resumed else None
    source = "/".join(next(iter(entries)).split("/")[: source.count("/") + 1])  # it may be in another normal form
    targets, existing = target_keys(source, target, entries), await _entries_below(client, target)
    older = {key: one.version for key, one in existing.items() if not resumed or one.stored_ms < resumed.started_ms}
    keys = {key: KeyTransfer(entries[key].version, new, older.get(new, 0)) for key, new in targets.items()}
    merges = not all(map(is_folder_key, existing))
    ending: list[SettingsEnd] = []
    if move and any(map(bucket_of_entry, entries)):
        is_renamed = "/" not in target and (not existing or await was_renamed(client, source, target))
        ending = await ending_settings(client, source, is_renamed=is_renamed)
    return PairTransfer(
        source, target, keys, is_folder=True, is_resumed=resumed is not None, merges=merges, ending=ending
    )


async def _entries_below(client: Client, folder: str) -> dict[str, KeyEntry]:
    return {entry.key: entry async for page in pages(client, f"{folder}/") for entry in page.entries}


def _check_conflicts(transfers: Sequence[PairTransfer], *, move: bool) -> None:
    """Raise InvalidInput if the result would depend on the order of the keys, which are transferred concurrently."""
    sources: dict[str, str] = {}  # by target
    seen: set[str] = set()
    for key, step in (each for one in transfers for each in one.keys.items()):
        if move and key in seen:
            raise InvalidInput(f"{key} would be moved twice; nothing was changed")
        if sources.setdefault(step.target, key) != key and not is_folder_key(key):
            raise InvalidInput(f"{sources[step.target]} and {key} would both become {step.target}; nothing was changed")
        seen.add(key)
    for key in sorted(seen & sources.keys()) if move else ():
        raise InvalidInput(f"{sources[key]} would replace {key}, which is to be moved too; nothing was changed")
