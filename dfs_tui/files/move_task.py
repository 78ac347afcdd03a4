"""Move or copy files and folders within the cluster, as one step that can be undone.

A file is replaced only if the user has agreed to that. Every request names the version that it expects at its target,
so a file that another client stores there in the meantime is not overwritten either.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING

from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.operations.folder_transfer import (
    copies_notices,
    move_unless_newer,
    numbers_of_copies,
    unfinished_move,
)
from dfs_core.util.format import shell_word
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import NoResponse, SourceError
from dfs_tui.files.state import describe_rows, parent_of
from dfs_tui.files.undo import Group, current_entry, folder_transfers, made, removed, run_for_each
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.shell_commands import operands

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.app.event_bridge import Bridge, RunningAction

# Maps each new name to the old name, which ends in a slash for a folder, and to the files that the old name stands for.
MovePlan = Mapping[str, tuple[str, Sequence[str]]]
FOLDER_CONCURRENCY = 8
COMMANDS_SHOWN = 3


def target_of(key: str, old: str, new: str) -> str:
    """Return the key that the file `key` gets when the file or folder `old` is moved to `new`."""
    return f"{new}/{key.removeprefix(old)}" if old.endswith("/") else new


class MoveTask:
    """One move or copy of any number of files and folders. `replaces` holds the keys that may be overwritten."""

    def __init__(self, bridge: Bridge, plan: MovePlan, *, moves: bool, replaces: Container[str]) -> None:
        self._bridge, self._plan, self._moves, self._replaces = bridge, plan, moves, replaces
        self._command, self._did = ("mv", "moved") if moves else ("cp", "copied")
        self._changes: list[Group] = []
        self._folders: list[tuple[str, str]] = []  # the folders that an undo moves back, as in `Step`
        self._targets: dict[str, str] = {}  # the new key of each key
        self._unanswered: dict[str, int] = {}  # keys whose request is unanswered, with the version that a move removes
        self._count_file: Callable[[], None] = lambda: None

    async def run(self) -> None:
        """Carry out the plan and report the result. The completed part can be undone even if other keys fail."""
        bridge, one = self._bridge, len(self._plan) == 1
        what, was = describe_rows([old for old, _ in self._plan.values()]), "was" if one else "were"
        new, (old, _) = next(iter(self._plan.items()))
        where = f"{new}{'/' * old.endswith('/')}" if one else parent_of(new) or "/"
        again = "To repeat it, mark the files in Files (4), then press M to move them or C to copy them."
        again = f":{self._command} {shell_word(old)} to {shell_word(new)}" if one else again
        with (
            bridge.steps.record_changes(f"{'move' if self._moves else 'copy'} of {what}", self._folders) as changes,
            bridge.track_action(self._command_line(), f"{what} {was} not {self._did}", again) as action,
        ):
            files = sum(len(keys) for _, keys in self._plan.values())
            self._changes, self._count_file = changes, action.start_counting(files, self._did)
            before = after = await bridge.source.call(numbers_of_copies)
            try:
                await self._transfer_all(before)
            except SourceError as error:
                self._describe_failure(action, error, f"{what} {was} {self._did} to {new if one else where}")
                raise
            with suppress(SourceError):  # the files have arrived, even if this query fails
                after = await bridge.source.call(numbers_of_copies)
            action.outcome = f"{fmt.plural(files, 'file')} {self._did}"
            action.message = f"{self._did.capitalize()} {what} to {where}{'; z undoes it' * bool(changes)}"
            for notice in copies_notices(before, after, self._targets, move=self._moves):
                action.message, action.level = f"{action.message}; {notice}", Level.WARNING

    def _command_line(self) -> str:
        """Return the equivalent `dfs-core` commands, for the first few names."""
        first = islice(self._plan.items(), COMMANDS_SHOWN)
        arguments = ("-r " * old.endswith("/") + operands(old.rstrip("/"), new) for new, (old, _) in first)
        shown = "; ".join(f"dfs-core mv {each}" if self._moves else f"dfs-core cp {each}" for each in arguments)
        more = len(self._plan) - COMMANDS_SHOWN
        return f"{shown}  # and {more:,} more" if more > 0 else shown

    def _describe_failure(self, action: RunningAction, error: SourceError, result: str) -> None:
        """State in the error message what was done. `result` describes success, as in "a was moved to b"."""
        if isinstance(error, NoResponse) and self._unanswered:
            self._changes += [{key: removed(version)} for key, version in self._unanswered.items() if version]
            then = (
                "restores the old file but does not remove the new one" if self._moves else "does not remove the copy"
            )
            action.error_prefix = f"It is not known whether {result}; z {then}"
        elif self._changes:
            action.error_prefix = f"{result} only in part (z undoes that)"

    async def _transfer_all(self, numbers: Mapping[str, int]) -> None:
        """Transfer the single files, then the folders. All are attempted before the first error is raised."""
        from dfs_core.client.concurrent_work import as_async, run_concurrently  # imported here for a faster start

        if any(not new or f"{new}/".startswith(f"{old.rstrip('/')}/") for new, (old, _) in self._plan.items()):
            raise SourceError("the destination is the same as the source, or inside it")
        errors: list[SourceError] = []

        async def folder(new: str) -> None:
            try:
                await self._transfer_folder(new, numbers)
            except SourceError as error:
                errors.append(error)

        files = {old: new for new, (old, _) in self._plan.items() if not old.endswith("/")}
        try:
            await self._transfer_keys(files)
        except SourceError as error:
            errors.append(error)
        folders = [new for new, (old, _) in self._plan.items() if old.endswith("/")]
        await run_concurrently(as_async(folders), folder, FOLDER_CONCURRENCY)
        if errors:
            raise max(errors, key=lambda error: isinstance(error, NoResponse))

    async def _transfer_folder(self, new: str, numbers: Mapping[str, int]) -> None:
        """Transfer one folder, or finish its interrupted move. `numbers` are the numbers of copies from before."""
        bridge, (old, keys) = self._bridge, self._plan[new]
        source = old.rstrip("/")
        targets = {key: target_of(key, old, new) for key in (*keys, *await bridge.files.folder_entries(old))}
        resumed = await bridge.source.call(partial(unfinished_move, source=source, target=new)) if self._moves else None
        merges = self._moves and bool(bridge.keys.entries.below(f"{new}/"))
        self._folders += [(source, new)] * self._moves
        async with folder_transfers(bridge, [(source, new)], move=self._moves):
            await self._transfer_keys(targets, resumed.started_ms if resumed else 0)
        if merges:  # the target has its own files and number, so only the numbers that have moved go back
            self._folders.remove((source, new))
            with suppress(SourceError):
                gone = numbers.keys() - (await bridge.source.call(numbers_of_copies)).keys()
                self._folders += [(at, new + at.removeprefix(source)) for at in gone if f"{at}/".startswith(old)]

    async def _transfer_keys(self, targets: Mapping[str, str], began_ms: int = 0) -> None:
        """Transfer each key in `targets`. `began_ms` is when their interrupted move began, or 0 for a new one."""
        self._targets |= targets
        one = partial(self._transfer_key, began_ms=began_ms)
        await run_for_each(self._bridge, [*targets], one, self._count)

    def _count(self, key: str) -> None:
        if not is_folder_key(key):
            self._count_file()

    async def _transfer_key(self, client: Client, key: str, began_ms: int) -> None:
        target, is_file = self._targets[key], not is_folder_key(key)
        existing = await current_entry(client, target)
        replaced = existing.version if existing else 0
        is_newer = existing is not None and 0 < began_ms <= existing.stored_ms  # `move_unless_newer` refuses it
        if replaced and is_file and not is_newer and target not in self._replaces:
            raise SourceError(f"{target} exists and was not replaced; try again to confirm replacing it")
        moved = await current_entry(client, key) if self._moves else None
        self._unanswered[key] = moved.version if moved else 0
        if began_ms and is_file:
            stored = await move_unless_newer(client, key, target, existing, began_ms)
        else:
            stored = await (client.move if self._moves else client.copy)(key, target, expects=replaced)
        version = self._unanswered.pop(key)
        self._changes.append({key: removed(version)} if self._moves else {})
        self._changes[-1][target] = made(stored.version, replaced)
