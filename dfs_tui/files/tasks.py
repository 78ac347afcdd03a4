"""Background operations on keys and their versions: inspect, verify, delete, move, copy, compare and restore."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Container, Mapping, Sequence
from datetime import UTC, datetime
from functools import partial
from operator import methodcaller
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dfs_core.client import DeletedPage, KeyDetail, KeyEntry, KeyPage, VersionPage
from dfs_core.client.connections.paged_listing import pages_after, pages_before
from dfs_core.client.filename_key_mapping import folder_key, is_folder_key
from dfs_core.client.operations.execution import Outcome
from dfs_core.client.operations.removal import plan_removal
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
from dfs_tui.files.undo import made
from dfs_tui.files.version_list_and_diff import TEXT_BYTES_MAX, Comparison, compare
from dfs_tui.key_names import KEY_OF
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.shell_commands import operands

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.app.event_bridge import Bridge
    from dfs_tui.files.preview import FilePreview, PieceMissing

MAPPED_CHUNKS_MAX = 4096  # the copies of each chunk are fetched only up to this many chunks; more do not fit the map
PREVIEW_BYTES_MAX = 64 << 20  # the most that a preview reads of an image or archive
PART_BYTES = 1 << 20  # nodes report a larger read, or the read of a whole file, as a transfer
VERIFY_TIMEOUT_S = 86400.0  # timeout for verifying a key, which reads every byte of every copy
PAST_TIMEOUT_S = 120.0  # timeout per page of a past listing; an older node sends all deleted files as one page


def _how_to_repeat(template: str) -> str:
    """Return the advice for an action that can be undone, but has no command that repeats it."""
    return f"{KEY_OF['undo']} undoes, {KEY_OF['redo']} redoes. {template.format_map(KEY_OF)}"


async def _read_unlisted(client: Client, key: str, version: KeyEntry | KeyRow, start: int, end: int) -> bytes:
    """Read a range of a version of `key` in order to show it, so that no dashboard lists that as a transfer.

    No single request covers the whole file, even a small one, because older nodes would list that request.
    """
    most = min(PART_BYTES, max(version.size - 1, 1))
    starts = range(start, end, most)
    parts = [client.retrieve(key, version=version.version, start=at, end=min(at + most, end)) for at in starts]
    return b"".join(await asyncio.gather(*parts))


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
    """Runs the dashboard's file operations against one cluster and reports their results."""

    def __init__(self, bridge: Bridge) -> None:
        self.bridge = bridge

    async def inspect(self, key: str, version: int = 0) -> KeyDetail | str:
        """Return the details of a version of `key` (0 for the current one), or an error message."""
        return await self.bridge.result_or_error(self._inspect(key, version))

    async def _inspect(self, key: str, version: int) -> KeyDetail:
        found = await self.bridge.source.call(lambda client: client.stat(key, version))
        if 0 < found.entry.chunks <= MAPPED_CHUNKS_MAX:
            found = await self.bridge.source.call(lambda client: client.stat(key, version, chunk_list=True))
        if any(one.renamed_from for one in found.history):  # the earlier versions are under the file's former names
            page = await self.bridge.source.call(lambda client: client.page_history(key, follow=True))
            found = replace(found, history=page.entries)
        return found

    async def load_past(self, past: PastListing) -> str:
        """Load the listing of past or deleted files into `past.keys`. Return an error message, or "" on success."""
        try:
            async for entries, is_last in self._deleted_pages() if past.deleted else self._pages_at(past.at_s):
                past.keys.apply([KeysListed(tuple(entries), complete=is_last)], self.bridge.wall())
                past.keys.refresh(self.bridge.wall())
            if past.deleted:
                return ""
            if (since := (await self.bridge.source.call(lambda client: client.kept_since())).timestamp()) > past.at_s:
                self.bridge.note(
                    Level.WARNING, f"Files from before {fmt.when(since)} may be missing: their versions have expired"
                )
        except SourceError as error:
            return str(error)
        return ""

    async def _pages_at(self, at_s: float) -> AsyncIterator[tuple[Sequence[KeyEntry], bool]]:
        """Yield the pages of the keys at the Unix time `at_s`, each with whether it is the last."""

        async def fetch(after: str) -> KeyPage:
            return await self.bridge.source.call(partial(_keys_after, after=after, at_s=at_s), wait_s=PAST_TIMEOUT_S)

        async for page in pages_after(fetch):
            is_last = not page.after
            yield page.entries, is_last

    async def _deleted_pages(self) -> AsyncIterator[tuple[Sequence[KeyEntry], bool]]:
        """Yield the pages of deleted files, most recent deletions first, each with a flag that marks the last page.

        Each entry is a file's last version, with the time of its deletion in `stored_ms`.
        """

        async def fetch(before: int) -> DeletedPage:
            return await self.bridge.source.call(partial(_deleted_before, before=before), wait_s=PAST_TIMEOUT_S)

        async for page in pages_before(fetch):
            is_last = not page.before
            entries = (replace(one.last, stored_ms=one.deleted_ms, copies=-1) for one in page.entries if one.last)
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
            one, other = await asyncio.gather(self._content(key, old), self._content(key, new))
        except SourceError as error:
            return str(error)
        return compare(key, *one, *other)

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
        line, again = f"dfs-core copies {arguments}", f":copies {shell_word(path)} {copies or '--default'}"
        with self.bridge.track_action(line, f"The number of copies of {path} was not changed", again) as action:
            await self.bridge.source.call(lambda client: client.set_copies(path, copies))
            self.bridge.receive(CopiesChosen(await self.bridge.source.call(fetch_folder_copies)))
            target = counted(copies, "copy") if copies else "as many copies as its parent folder"
            action.message = f"{path} is now set to {target}; copies are added or removed in the background"
            found = await self.bridge.source.call(lambda client: client.copies(path))
            if copies and (note := no_files_note(found.folders[0])):
                action.message = f"{path} is now set to {target}, but {note}"
            elif (folder := found.folders[0]).files and folder.actual_bytes >= 0:
                sizes = f"{format_size(folder.actual_bytes)} on disk, target {format_size(folder.disk_bytes)}"
                notes = disk_usage_notes(found) or ["copies are added or removed in the background"]
                action.message = "; ".join([f"{path} is now set to {target}: {sizes}", *notes])
            if note := await self.bridge.source.call(lambda client: few_nodes_note(client, copies)):
                action.message += f"; {note}"
                action.level = Level.WARNING

    async def verify(self, keys: Sequence[str]) -> None:
        """Verify `keys` one at a time by reading all their copies, and report each result."""
        for key in keys:
            self.bridge.announce(f"Verifying {key} ...")
            line, again = f"dfs-core verify {operands(key)}", f":verify {shell_word(key)}"
            with self.bridge.track_action(line, f"{key} was not verified", again) as action:
                found = await self.bridge.source.call(methodcaller("verify", key), wait_s=VERIFY_TIMEOUT_S)
                action.outcome, severity = verification_summary(found)
                action.message, action.failed = f"{key}: {action.outcome}", bool(severity)
                action.level = {"bad": Level.ERROR, "warn": Level.WARNING}.get(severity, Level.INFO)

    async def remove(self, keys: Sequence[str], folders: Sequence[str] = ()) -> None:
        """Delete `keys` as one undoable step, together with the keys that record the metadata of `folders`."""
        named = keys or folders  # empty folders have no keys
        names, one = describe_rows(named), len(named) == 1
        line = f"dfs-core rm {_quoted(keys)}" if keys else f"dfs-core rm -r {_quoted([row[:-1] for row in folders])}"
        again = (
            f":rm {shell_word(named[0])}"
            if one
            else f"To repeat it, mark the files in Files ({KEY_OF['view_keys']}), then press {KEY_OF['remove']}."
        )
        error_prefix = f"{names} {'was' if one else 'were'} not removed"
        with (
            self.bridge.steps.record_changes(f"deletion of {names}") as changes,
            self.bridge.track_action(line, error_prefix, again) as action,
        ):
            count, inside, shown = action.start_counting(len(keys), "removed"), tuple(folders), set(keys)
            files = [key for key in keys if not key.startswith(inside)]
            plan = await self.bridge.source.call(partial(plan_removal, files=files, folders=folders), wait_s=None)
            # A file that has arrived since the user was asked stays.
            plan.entries = {key: one for key, one in plan.entries.items() if key in shown or is_folder_key(key)}
            try:
                await execute_plan(self.bridge, action, plan, outcome := Outcome(), changes, len(keys), count)
            except NoResponse:
                action.error_prefix = (
                    f"It is not known whether {names} {'was' if one else 'were'} removed;"
                    f" {KEY_OF['undo']} undoes any removal"
                )
                raise
            except SourceError:
                if done := sum(not is_folder_key(key) for group in changes for key in group):
                    action.error_prefix = f"Only {done:,} of {names} were removed; {KEY_OF['undo']} restores them"
                raise
            gone = [key for group in changes for key in group if not is_folder_key(key)]
            action.outcome = f"{fmt.plural(len(gone), 'file')} removed"
            action.message = f"{names} {'was' if one else 'were'} already removed"
            if 0 < len(gone) < len(keys):
                action.message = f"Removed {len(gone):,} of {names}, as the rest was already gone"
                action.advice = f"{KEY_OF['undo']} undoes that"
            elif gone or (changes and not keys):
                action.message = f"Removed {names}"
                action.advice = f"{KEY_OF['undo']} restores {'it' if one else 'them'}"
            add_warnings(action, outcome.warnings)

    async def move_or_copy(self, plan: MovePlan, *, moves: bool, replaces: Container[str] = ()) -> None:
        """Move files and folders as one undoable step, or copy them if `moves` is false.

        Only the keys in `replaces` may be overwritten.
        """
        await MoveTask(self.bridge, plan, moves=moves, replaces=replaces).run()

    async def create_folder(self, path: str) -> None:
        """Create the empty folder `path` as an undoable step, by storing its folder entry."""
        from dfs_core.client.tree import FOLDER_MODE  # imported here for a faster start

        key = folder_key(path)
        again = _how_to_repeat("To create another folder, press {new_folder} in Files ({view_keys}).")
        with (
            self.bridge.steps.record_changes(f"creation of {path}/") as changes,
            self.bridge.track_action(
                f"# create the folder {shell_word(path)}", f"{path}/ was not created", again
            ) as action,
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
            try:
                await execute_plan(self.bridge, action, plan, outcome := Outcome(), changes, 1, lambda: None)
            except NoResponse:
                action.error_prefix = (
                    f"It is not known whether {key} was restored; if it was, {KEY_OF['undo']} cannot undo it"
                )
                raise
            action.outcome = f"version #{max(change.now for change in changes[0].values())}"
            action.message = f"Restored {f'version #{version} of ' if version else ''}{key}"
            action.advice = f"{KEY_OF['undo']} undoes it"
            add_warnings(action, outcome.warnings)
        return not action.failed

    async def restore_from(self, keys: Sequence[str], folders: Sequence[str], past: PastListing) -> None:
        """Restore `keys`, and everything in `folders`, to their state in the listing `past`, as one undoable step."""
        names = fmt.names_or_count(keys)
        wanted = {key: past.keys.entries[key].version for key in keys}  # version 0 means undelete
        line = _restore_commands(wanted, folders, past)
        again = _how_to_repeat("To restore more, press {trash} (deleted) in Files ({view_keys}), or type :at TIME.")
        with (
            self.bridge.steps.record_changes(f"restore of {names}") as changes,
            self.bridge.track_action(line, f"The restore of {names} did not complete", again) as action,
        ):
            planning = partial(_plan_restore, versions=wanted, folders=folders, past=past)
            plan, outcome = await self.bridge.source.call(planning, wait_s=None), Outcome()
            files = sum(not is_folder_key(key) for key in plan.keys)
            try:
                await execute_plan(
                    self.bridge, action, plan, outcome, changes, files, action.start_counting(files, "restored")
                )
            except NoResponse:
                action.error_prefix = (
                    f"It is not known whether the restore of {names} completed; press {KEY_OF['restore']} again"
                )
                raise
            finally:
                if past.deleted:
                    gone = [KeyRemoved(key) for group in changes for key in group]
                    past.keys.apply(gone, self.bridge.wall())
                    past.keys.refresh(self.bridge.wall())
            restored = [key for group in changes for key in group if not is_folder_key(key)]
            left_out = [one.key for one in of_type(outcome.warnings, LeftOut) if one.reason != "renamed"]
            action.outcome = f"{fmt.plural(len(restored), 'file')} restored"
            action.message = f"Nothing to restore: {names} did not change"
            if changes:
                action.message = f"Restored {fmt.names_or_count(restored or folders)}"
                action.advice = f"{KEY_OF['undo']} undoes it"
            if left_out:
                action.outcome += f", {len(left_out):,} left out"
                action.level = Level.WARNING
                action.message = (
                    f"{action.message if changes else 'Nothing was restored'}. Left out {fmt.names_or_count(left_out)}:"
                    " old journals, lock files and files of a repository can damage what exists; to get one anyway,"
                    " restore it alone"
                )
            add_warnings(action, (one for one in outcome.warnings if not isinstance(one, LeftOut)))


async def _plan_restore(
    client: Client, versions: Mapping[str, int], folders: Sequence[str], past: PastListing
) -> RestorePlan:
    """Plan what the commands of `_restore_commands` would do."""
    inside, at = tuple(folders), datetime.fromtimestamp(past.at_s, UTC)
    single = {key: version for key, version in versions.items() if not key.startswith(inside)}
    plan = await plan_versions(client, single, skip_current=True)
    for name in (folder.removesuffix("/") for folder in folders):
        plan.include(await (plan_undeletion(client, name) if past.deleted else plan_return_to(client, name, at)))
    return plan


async def _keys_after(client: Client, after: str, at_s: float) -> KeyPage:
    return await client.page_keys(after=after, at=datetime.fromtimestamp(at_s, UTC))


async def _deleted_before(client: Client, before: int) -> DeletedPage:
    return await client.page_deleted(before=before, flat=True)  # the Files view groups the files into folders


def _quoted(keys: Sequence[str]) -> str:
    shown = operands(*keys[:3])
    return shown if len(keys) <= 3 else f"{shown}  # and {len(keys) - 3:,} more"


def _restore_arguments(key: str, version: int) -> str:
    return operands(key, options=f"--version {version}" if version else "")


def _restore_commands(versions: Mapping[str, int], folders: Sequence[str], past: PastListing) -> str:
    """Return the `dfs-core restore` commands that are equivalent to a restore from the listing `past`.

    There is one for each of `folders`, and one for each key in `versions` that is outside these folders. At most three
    are shown.
    """
    at = "" if past.deleted else f" --at {datetime.fromtimestamp(past.at_s, UTC).isoformat()}"
    arguments = [f"-r {operands(folder.rstrip('/'), options=at)}" for folder in folders]
    for key, version in versions.items():
        if not key.startswith(tuple(folders)):
            arguments.append(_restore_arguments(key, version))
    shown = "; ".join(f"dfs-core restore {each}" for each in arguments[:3])  # the command takes only one key
    return shown if len(arguments) <= 3 else f"{shown}  # and {len(arguments) - 3:,} more"
