"""Background operations on keys and their versions: inspect, verify, delete, move, copy, compare and restore."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Container, Mapping, Sequence
from datetime import UTC, datetime
from functools import partial
from operator import methodcaller
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dfs_core.client import DeletedEntry, DeletedPage, KeyDetail, KeyEntry, KeyPage, VersionPage
from dfs_core.client.connections.paged_listing import pages_after, pages_before
from dfs_core.client.connections.read_scope import own_folders_only
from dfs_core.client.filename_key_mapping import folder_key, is_folder_key
from dfs_core.client.operations.execution import Outcome
from dfs_core.client.operations.removal import RemovalPlan, plan_removal
from dfs_core.client.operations.restore_plan import RestorePlan, plan_return_to, plan_undeletion, plan_versions
from dfs_core.client.operations.warning_types import LeftOut, of_type
from dfs_core.client.texts.change_preview_text import (
    change_of_copies,
    disk_usage_notes,
    few_nodes_note,
    no_files_note,
    verification_summary,
)
from dfs_core.util.format import counted, format_size, shell_word
from dfs_tui.cluster.events import CopiesChosen, KeyRemoved, KeysListed
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import NoResponse, SourceError, fetch_folder_copies
from dfs_tui.files.key_row import KeyRow
from dfs_tui.files.move_task import MovePlan, MoveTask
from dfs_tui.files.plan_execution import add_warnings, execute_plan
from dfs_tui.files.state import PastListing, describe_rows
from dfs_tui.files.undo import Group, made
from dfs_tui.files.version_list_and_diff import TEXT_BYTES_MAX, Comparison, compare
from dfs_tui.key_names import KEY_OF
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.shell_commands import operands

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.app.event_bridge import Bridge, RunningAction
    from dfs_tui.files.preview import FilePreview, PieceMissing

MAPPED_CHUNKS_MAX = 4096  # the copies of each chunk are fetched only up to this many chunks; more do not fit the map
PREVIEW_BYTES_MAX = 64 << 20  # the most that a preview reads of an image or archive
PART_BYTES = 1 << 20  # nodes report a larger read, or a read without an end, as a transfer
VERIFY_TIMEOUT_S = 86400.0  # timeout for verifying a key, which reads every byte of every copy
PAST_TIMEOUT_S = 120.0  # timeout per page of a past listing
_SHOWN_KEYS_MAX = 3  # in the command line that is shown for an action; a comment counts the others
_LEVEL_OF_SEVERITY = {"bad": Level.ERROR, "warn": Level.WARNING}


def _how_to_repeat(template: str) -> str:
    """Return the advice for an action that can be undone, but has no command that repeats it."""
    return f"{KEY_OF['undo']} undoes, {KEY_OF['redo']} redoes. {template.format_map(KEY_OF)}"


async def _read_unlisted(client: Client, key: str, version: KeyEntry | KeyRow, start: int, end: int) -> bytes:
    """Read a range of a version of `key` in order to show it, so that no dashboard lists that as a transfer."""
    requests = [
        client.retrieve(key, version=version.version, start=offset, end=min(offset + PART_BYTES, end))
        for offset in range(start, end, PART_BYTES)
    ]
    return b"".join(await asyncio.gather(*requests))


async def load_preview(
    entry: KeyRow,
    read: Callable[[PieceMissing], Awaitable[bytes]],
    width: int,
    height: int,
    text_bytes: int,
    bytes_max: int = PREVIEW_BYTES_MAX,
) -> FilePreview | str:
    """Return the preview of a file for a window of this size, or an error message if the file cannot be read.

    `read` loads a piece of the file. It is called only for the pieces that the preview needs.
    """
    from dfs_tui.files.preview import (  # imported here: it loads the archive libraries
        PartialFile,
        PieceMissing,
        render_preview,
    )

    file = PartialFile(entry.size, bytes_max)
    while True:
        try:
            file.peek(0, min(entry.size, 1))  # every preview needs the first piece; no thread has to find that out
            return await asyncio.to_thread(render_preview, entry.key, file, width, height, text_bytes=text_bytes)
        except MemoryError:
            return "this machine has too little free memory for a preview"
        except PieceMissing as piece:
            try:
                file.add(piece.start, await read(piece))
            except SourceError as error:
                return str(error)


class FileOperations:
    """Runs the dashboard's file operations against one cluster and reports their results.

    A change runs inside `track_action`, which shows a `SourceError` after `action.error_prefix` instead of raising it.
    `line` is the equivalent shell command, and `again` is the command or advice that repeats the action in the
    dashboard. `record_changes` collects what the action has changed, in groups of keys, for undo.
    """

    def __init__(self, bridge: Bridge) -> None:
        self.bridge = bridge

    async def inspect(self, key: str, version: int = 0) -> KeyDetail | str:
        """Return the details of a version of `key` (0 for the current one), or an error message."""
        return await self.bridge.result_or_error(self._inspect(key, version))

    async def _inspect(self, key: str, version: int) -> KeyDetail:
        detail = await self.bridge.source.call(lambda client: client.stat(key, version))
        if 0 < detail.entry.chunks <= MAPPED_CHUNKS_MAX:
            detail = await self.bridge.source.call(lambda client: client.stat(key, version, chunk_list=True))
        if any(entry.renamed_from for entry in detail.history):  # the earlier versions are under its former names
            page = await self.bridge.source.call(lambda client: client.page_history(key, follow=True))
            detail = replace(detail, history=page.entries)
        return detail

    async def load_past(self, past: PastListing) -> str:
        """Load the listing of past or deleted files into `past.keys`. Return an error message, or "" on success."""
        try:
            async for entries, is_last in self._deleted_pages() if past.deleted else self._pages_at(past.at_s):
                past.keys.apply([KeysListed(tuple(entries), complete=is_last)], self.bridge.wall())
                past.keys.refresh(self.bridge.wall())
            if not past.deleted:
                await self._warn_if_expired(past.at_s)
        except SourceError as error:
            return str(error)
        return ""

    async def _warn_if_expired(self, at_s: float) -> None:
        """Warn the user if the history no longer reaches back to the Unix time `at_s`."""
        kept_since = await self.bridge.source.call(lambda client: client.kept_since())
        since_s = kept_since.timestamp()
        if since_s > at_s:
            warning = f"Files from before {fmt.when(since_s)} may be missing: their versions have expired"
            self.bridge.note(Level.WARNING, warning)

    async def _pages_at(self, at_s: float) -> AsyncIterator[tuple[Sequence[KeyEntry], bool]]:
        """Yield the pages of the keys at the Unix time `at_s`, each with whether it is the last."""

        async def fetch(after: str) -> KeyPage:
            return await self.bridge.source.call(partial(_keys_after, after=after, at_s=at_s), wait_s=PAST_TIMEOUT_S)

        async for page in pages_after(fetch):
            is_last = not page.after
            yield page.entries, is_last

    async def _deleted_pages(self) -> AsyncIterator[tuple[Sequence[KeyEntry], bool]]:
        """Yield the pages of deleted files, most recent deletions first, each with a flag that marks the last page."""

        async def fetch(before: int) -> DeletedPage:
            return await self.bridge.source.call(partial(_deleted_before, before=before), wait_s=PAST_TIMEOUT_S)

        async for page in pages_before(fetch):
            is_last = not page.before
            entries = (_as_deleted(file.last, file) for file in page.entries if file.last)
            yield sorted(entries, key=lambda entry: entry.key), is_last

    async def preview(
        self, entry: KeyRow, width: int, height: int, text_bytes: int, bytes_max: int = PREVIEW_BYTES_MAX
    ) -> FilePreview | str:
        """Return the preview of a stored version for a window of this size, or an error message."""

        def read(piece: PieceMissing) -> Awaitable[bytes]:
            return self.bridge.source.call(
                lambda client: _read_unlisted(client, entry.key, entry, piece.start, piece.end)
            )

        return await load_preview(entry, read, width, height, text_bytes, bytes_max)

    async def history(self, key: str) -> list[KeyEntry] | str:
        """Return the versions of the file `key` under all its names, newest first, or an error message."""
        return await self.bridge.result_or_error(self._all_versions(key))

    async def _all_versions(self, key: str) -> list[KeyEntry]:
        async def fetch(before: int) -> VersionPage:
            return await self.bridge.source.call(lambda client: client.page_history(key, before, follow=True))

        versions: list[KeyEntry] = []
        async for page in pages_before(fetch):
            versions += page.entries
        return versions

    async def compare(self, key: str, old: KeyEntry, new: KeyEntry) -> Comparison | str:
        """Compare two versions of `key`. Returns an error message if one of them cannot be read."""
        try:
            old_with_content, new_with_content = await asyncio.gather(self._content(key, old), self._content(key, new))
        except SourceError as error:
            return str(error)
        return compare(key, *old_with_content, *new_with_content)

    async def _content(self, key: str, version: KeyEntry) -> tuple[KeyEntry, bytes | None]:
        """Return the entry of a version, with its hash, and its content.

        The content is None if the version is too large to compare line by line, and empty for a tombstone.
        """
        if version.removed:
            return version, b""
        detail = await self._inspect(key, version.version)
        if version.size > TEXT_BYTES_MAX:
            return detail.entry, None
        content = await self.bridge.source.call(lambda client: _read_unlisted(client, key, version, 0, version.size))
        return detail.entry, content

    async def change_of_copies(self, path: str, copies: int) -> str | None:
        """Describe how setting the number of copies of `path` to `copies` would affect existing files.

        Returns "" if it has no effect on them, and None (after logging the error) if the request fails.
        """
        try:
            return await self.bridge.source.call(lambda client: change_of_copies(client, path, copies))
        except SourceError as error:
            self.bridge.note(Level.ERROR, f"The number of copies of {path or '/'} was not changed: {error}")
        return None

    async def set_copies(self, path: str, copies: int) -> None:
        """Set the number of copies of a folder or key. If `copies` is 0, inherit the number from the parent folder."""
        arguments = operands(path, str(copies)) if copies else operands(path, options="--default")
        line = f"dfs-core copies {arguments}"
        again = f":copies {shell_word(path)} {copies or '--default'}"
        with self.bridge.track_action(line, f"The number of copies of {path} was not changed", again) as action:
            await self.bridge.source.call(lambda client: client.set_copies(path, copies))
            self.bridge.receive(CopiesChosen(await self.bridge.source.call(fetch_folder_copies)))
            target = counted(copies, "copy") if copies else "as many copies as its parent folder"
            is_now_set = f"{path} is now set to {target}"
            in_background = "copies are added or removed in the background"
            action.message = f"{is_now_set}; {in_background}"

            # If the figures allow it, a more exact message replaces that one.
            usage = await self.bridge.source.call(lambda client: client.copies(path))
            folder = usage.folders[0]
            no_files = no_files_note(folder) if copies else ""
            if no_files:
                action.message = f"{is_now_set}, but {no_files}"
            elif folder.files and folder.actual_bytes >= 0:
                sizes = f"{format_size(folder.actual_bytes)} on disk, target {format_size(folder.disk_bytes)}"
                notes = disk_usage_notes(usage) or [in_background]
                action.message = "; ".join([f"{is_now_set}: {sizes}", *notes])

            few_nodes = await self.bridge.source.call(lambda client: few_nodes_note(client, copies))
            if few_nodes:
                action.message += f"; {few_nodes}"
                action.level = Level.WARNING

    async def verify(self, keys: Sequence[str]) -> None:
        """Verify `keys` one at a time by reading all their copies, and report each result."""
        for key in keys:
            self.bridge.announce(f"Verifying {key} ...")
            line = f"dfs-core verify {operands(key)}"
            again = f":verify {shell_word(key)}"
            with self.bridge.track_action(line, f"{key} was not verified", again) as action:
                result = await self.bridge.source.call(methodcaller("verify", key), wait_s=VERIFY_TIMEOUT_S)
                action.outcome, severity = verification_summary(result)
                action.message = f"{key}: {action.outcome}"
                action.failed = bool(severity)
                action.level = _LEVEL_OF_SEVERITY.get(severity, Level.INFO)

    async def remove(self, keys: Sequence[str], folders: Sequence[str] = ()) -> None:
        """Delete `keys` as one undoable step, together with the keys that record the metadata of `folders`."""
        rows = keys or folders  # empty folders have no keys
        names = describe_rows(rows)
        if len(rows) == 1:
            were, them = "was", "it"
            again = f":rm {shell_word(rows[0])}"
        else:
            were, them = "were", "them"
            again = f"To repeat it, mark the files in Files ({KEY_OF['view_keys']}), then press {KEY_OF['remove']}."
        with (
            self.bridge.steps.record_changes(f"deletion of {names}") as changes,
            self.bridge.track_action(_remove_command(keys, folders), f"{names} {were} not removed", again) as action,
        ):
            count_file = action.start_counting(len(keys), "removed")
            plan = await self._plan_confirmed_removal(keys, folders)
            outcome = Outcome()
            try:
                await execute_plan(self.bridge, action, plan, outcome, changes, len(keys), count_file)
            except NoResponse:
                action.error_prefix = (
                    f"It is not known whether {names} {were} removed; {KEY_OF['undo']} undoes any removal"
                )
                raise
            except SourceError:
                if removed := len(_changed_files(changes)):
                    action.error_prefix = f"Only {removed:,} of {names} were removed; {KEY_OF['undo']} restores them"
                raise

            removed = len(_changed_files(changes))
            has_removed_empty_folders = bool(changes) and not keys
            action.outcome = f"{fmt.plural(removed, 'file')} removed"
            if 0 < removed < len(keys):
                action.message = f"Removed {removed:,} of {names}, as the rest was already gone"
                action.advice = f"{KEY_OF['undo']} undoes that"
            elif removed or has_removed_empty_folders:
                action.message = f"Removed {names}"
                action.advice = f"{KEY_OF['undo']} restores {them}"
            else:
                action.message = f"{names} {were} already removed"
            add_warnings(action, outcome.warnings)

    async def _plan_confirmed_removal(self, keys: Sequence[str], folders: Sequence[str]) -> RemovalPlan:
        """Plan the removal of `keys` and `folders`. A file that has arrived since the user was asked stays."""
        prefixes = tuple(folders)
        confirmed_keys = set(keys)
        single_files = [key for key in keys if not key.startswith(prefixes)]
        plan = await self.bridge.source.call(partial(plan_removal, files=single_files, folders=folders), wait_s=None)
        plan.entries = {
            key: entry for key, entry in plan.entries.items() if key in confirmed_keys or is_folder_key(key)
        }
        return plan

    async def move_or_copy(self, plan: MovePlan, *, moves: bool, replaces: Container[str] = ()) -> None:
        """Move files and folders as one undoable step, or copy them if `moves` is false.

        Only the keys in `replaces` may be overwritten.
        """
        await MoveTask(self.bridge, plan, moves=moves, replaces=replaces).run()

    async def create_folder(self, path: str) -> None:
        """Create the empty folder `path` as an undoable step, by storing its folder entry."""
        from dfs_core.client.tree import FOLDER_MODE  # imported here for a faster start

        key = folder_key(path)
        line = f"# create the folder {shell_word(path)}"
        again = _how_to_repeat("To create another folder, press {new_folder} in Files ({view_keys}).")
        with (
            self.bridge.steps.record_changes(f"creation of {path}/") as changes,
            self.bridge.track_action(line, f"{path}/ was not created", again) as action,
        ):
            try:
                stored = await self.bridge.source.call(
                    lambda client: client.store(key, b"", mode=FOLDER_MODE, expects=0)
                )
            except NoResponse:
                action.error_prefix = f"It is not known whether {path}/ was created"
                raise
            changes.append({key: made(stored.version)})
            action.message = f"Created {path}/"
            action.advice = f"{KEY_OF['undo']} undoes it"

    async def restore(self, key: str, version: int) -> bool:
        """Make an older version of `key` current again, or undelete it if `version` is 0. Return True on success."""
        line = f"dfs-core restore {_restore_arguments(key, version)}"
        again = _how_to_repeat("To restore another version, press {history} on a file in Files ({view_keys}).")
        with (
            self.bridge.steps.record_changes(f"restore of {key}") as changes,
            self.bridge.track_action(line, f"{key} was not restored", again) as action,
        ):
            plan = await self.bridge.source.call(partial(plan_versions, versions={key: version}))
            outcome = Outcome()
            try:
                await execute_plan(self.bridge, action, plan, outcome, changes, total=1, on_file=lambda: None)
            except NoResponse:
                action.error_prefix = (
                    f"It is not known whether {key} was restored; if it was, {KEY_OF['undo']} cannot undo it"
                )
                raise
            new_version = max(change.now for change in changes[0].values())
            action.outcome = f"version #{new_version}"
            action.message = f"Restored version #{version} of {key}" if version else f"Restored {key}"
            action.advice = f"{KEY_OF['undo']} undoes it"
            add_warnings(action, outcome.warnings)
        return not action.failed

    async def restore_from(self, keys: Sequence[str], folders: Sequence[str], past: PastListing) -> None:
        """Restore `keys`, and everything in `folders`, to their state in the listing `past`, as one undoable step."""
        names = fmt.names_or_count(keys)
        versions = {key: past.keys.entries[key].version for key in keys}  # version 0 means undelete
        line = _restore_commands(versions, folders, past)
        again = _how_to_repeat("To restore more, press {trash} (deleted) in Files ({view_keys}), or type :at TIME.")
        with (
            self.bridge.steps.record_changes(f"restore of {names}") as changes,
            self.bridge.track_action(line, f"The restore of {names} did not complete", again) as action,
        ):
            planning = partial(_plan_restore, versions=versions, folders=folders, past=past)
            plan = await self.bridge.source.call(planning, wait_s=None)
            outcome = Outcome()
            file_count = sum(not is_folder_key(key) for key in (*plan.keys, *plan.obsolete))
            try:
                count_file = action.start_counting(file_count, "restored")
                await execute_plan(self.bridge, action, plan, outcome, changes, file_count, count_file)
            except NoResponse:
                action.error_prefix = (
                    f"It is not known whether the restore of {names} completed; press {KEY_OF['restore']} again"
                )
                raise
            finally:
                if past.deleted:  # the restored files leave the list of deleted files
                    no_longer_deleted = [KeyRemoved(key) for group in changes for key in group]
                    past.keys.apply(no_longer_deleted, self.bridge.wall())
                    past.keys.refresh(self.bridge.wall())
            _report_restore(action, names, folders, changes, outcome)


def _changed_files(changes: Sequence[Group]) -> list[str]:
    """Return the keys in `changes`, without those that stand for folders."""
    return [key for group in changes for key in group if not is_folder_key(key)]


def _report_restore(
    action: RunningAction, names: str, folders: Sequence[str], changes: Sequence[Group], outcome: Outcome
) -> None:
    """Give `action` the result of a restore from a past listing. `names` describes the files that the user chose."""
    removed = {effect.key for effect in outcome.effects if not effect.stored}  # the newer state of a repository
    restored = [key for key in _changed_files(changes) if key not in removed]
    left_out = [warning.key for warning in of_type(outcome.warnings, LeftOut) if warning.reason != "renamed"]
    action.outcome = f"{fmt.plural(len(restored), 'file')} restored"
    if changes:
        action.message = f"Restored {fmt.names_or_count(restored or folders)}"
        action.advice = f"{KEY_OF['undo']} undoes it"
    elif left_out:
        action.message = "Nothing was restored"
    else:
        action.message = f"Nothing to restore: {names} did not change"
    if left_out:
        action.outcome += f", {len(left_out):,} left out"
        action.level = Level.WARNING
        action.message += (
            f". Left out {fmt.names_or_count(left_out)}:"
            " old journals, lock files and files of a repository can damage what exists; to get one anyway,"
            " restore it alone"
        )
    add_warnings(action, (warning for warning in outcome.warnings if not isinstance(warning, LeftOut)))


async def _plan_restore(
    client: Client, versions: Mapping[str, int], folders: Sequence[str], past: PastListing
) -> RestorePlan:
    """Plan what the commands of `_restore_commands` would do."""
    prefixes = tuple(folders)
    at = datetime.fromtimestamp(past.at_s, UTC)
    single_files = {key: version for key, version in versions.items() if not key.startswith(prefixes)}
    plan = await plan_versions(client, single_files, skip_current=True)
    for folder in folders:
        name = folder.removesuffix("/")
        if past.deleted:
            plan.include(await plan_undeletion(client, name))
        else:
            plan.include(await plan_return_to(client, name, at))
    return plan


async def _keys_after(client: Client, after: str, at_s: float) -> KeyPage:
    with own_folders_only():
        return await client.page_keys(after=after, at=datetime.fromtimestamp(at_s, UTC))


async def _deleted_before(client: Client, before: int) -> DeletedPage:
    with own_folders_only():
        return await client.page_deleted(before=before, flat=True)  # the Files view groups the files into folders


def _remove_command(keys: Sequence[str], folders: Sequence[str]) -> str:
    """Return the command that removes `keys`, or the empty `folders` if there are no keys."""
    if keys:
        return f"dfs-core rm {_first_operands(keys)}"
    names = [folder[:-1] for folder in folders]  # without the slash
    return f"dfs-core rm -r {_first_operands(names)}"


def _first_operands(keys: Sequence[str]) -> str:
    return operands(*keys[:_SHOWN_KEYS_MAX]) + _comment_on_rest(len(keys))


def _comment_on_rest(total: int) -> str:
    """Return the shell comment that counts the keys that a command line does not show, or "" if it shows all."""
    if total <= _SHOWN_KEYS_MAX:
        return ""
    return f"  # and {total - _SHOWN_KEYS_MAX:,} more"


def _restore_arguments(key: str, version: int) -> str:
    return operands(key, options=f"--version {version}" if version else "")


def _restore_commands(versions: Mapping[str, int], folders: Sequence[str], past: PastListing) -> str:
    """Return the `dfs-core restore` commands that are equivalent to a restore from the listing `past`.

    The command takes only one key. So there is one for each of `folders`, and one for each key in `versions` that is
    outside these folders. Only the first few are shown.
    """
    at_option = "" if past.deleted else f" --at {datetime.fromtimestamp(past.at_s, UTC).isoformat()}"
    argument_lists = [f"-r {operands(folder.rstrip('/'), options=at_option)}" for folder in folders]
    for key, version in versions.items():
        if not key.startswith(tuple(folders)):
            argument_lists.append(_restore_arguments(key, version))
    commands = [f"dfs-core restore {arguments}" for arguments in argument_lists[:_SHOWN_KEYS_MAX]]
    return "; ".join(commands) + _comment_on_rest(len(argument_lists))


def _as_deleted(last: KeyEntry, file: DeletedEntry) -> KeyEntry:
    """Return the last version of a deleted file, with the time and the author of its deletion in place of its own."""
    return replace(last, stored_ms=file.deleted_ms, mtime_ns=file.deleted_ms * 10**6, author=file.author, copies=-1)
