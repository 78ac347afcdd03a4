"""Background operations on keys and their versions: inspect, verify, delete, move, copy, compare and restore."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Container, Mapping, Sequence
from datetime import UTC, datetime
from functools import partial
from operator import methodcaller
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dfs_core.client import DeletedPage, KeyDetail, KeyEntry, KeyPage, PeerError
from dfs_core.client.change_preview_text import change_of_copies, disk_usage_notes, no_files_note, verification_summary
from dfs_core.client.filename_key_mapping import FOLDER_PART, folder_key, is_folder_key
from dfs_core.client.read_scope import confirmed_reads
from dfs_core.util.format import counted, format_size, shell_word
from dfs_tui.cluster.events import CopiesChosen, KeyRemoved, KeysListed
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import NoResponse, Source, SourceError, fetch_folder_copies
from dfs_tui.files.move_task import MovePlan, MoveTask
from dfs_tui.files.state import PastListing, describe_rows
from dfs_tui.files.undo import CONCURRENCY, current_entry, made, removed, run_for_each
from dfs_tui.files.version_list_and_diff import TEXT_BYTES_MAX, Comparison, compare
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
REMOVE_BATCH_KEYS = 1000  # keys per removal request
PAST_TIMEOUT_S = 120.0  # timeout per page of a past listing; an older node sends all deleted files as one page


async def _read_piece(client: Client, entry: KeyEntry, piece: PieceMissing) -> bytes:
    """Download one piece of a file for a preview.

    No single request covers the whole file, even a small one, because older nodes would list that request as a
    transfer.
    """
    most = min(PART_BYTES, max(entry.size - 1, 1))
    starts = range(piece.start, piece.end, most)
    parts = [
        client.retrieve(entry.key, version=entry.version, start=at, end=min(at + most, piece.end)) for at in starts
    ]
    return b"".join(await asyncio.gather(*parts))


async def load_preview(
    entry: KeyEntry,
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
            return await asyncio.to_thread(render_preview, entry.key, file, width, height, text_bytes=text_bytes)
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
        after, is_last = "", False
        while not is_last:
            page = await self.bridge.source.call(partial(_keys_after, after=after, at_s=at_s), wait_s=PAST_TIMEOUT_S)
            after, is_last = page.after, not page.after
            yield page.entries, is_last

    async def _deleted_pages(self) -> AsyncIterator[tuple[Sequence[KeyEntry], bool]]:
        """Yield the pages of deleted files, most recent deletions first, each with a flag that marks the last page.

        Each entry is a file's last version, with the time of its deletion in `stored_ms`.
        """
        before, is_last = 0, False
        while not is_last:
            page = await self.bridge.source.call(partial(_deleted_before, before=before), wait_s=PAST_TIMEOUT_S)
            before, is_last = page.before, not page.before
            entries = (replace(one.last, stored_ms=one.deleted_ms, copies=-1) for one in page.entries if one.last)
            yield sorted(entries, key=lambda entry: entry.key), is_last

    async def preview(
        self, entry: KeyEntry, width: int, height: int, text_bytes: int, bytes_max: int = PREVIEW_BYTES_MAX
    ) -> FilePreview | str:
        """Return the preview of a stored version for a window of this size, or an error message."""

        def read(piece: PieceMissing) -> Awaitable[bytes]:
            return self.bridge.source.call(partial(_read_piece, entry=entry, piece=piece))

        return await load_preview(entry, read, width, height, text_bytes, bytes_max)

    async def history(self, key: str) -> list[KeyEntry] | str:
        """Return the versions of the file `key` under all its names, newest first, or an error message."""
        found: list[KeyEntry] = []
        before, is_last = 0, False
        while not is_last:
            request = methodcaller("page_history", key, before, follow=True)
            page = await self.bridge.result_or_error(self.bridge.source.call(request))
            if isinstance(page, str):
                return page
            found += page.entries
            before, is_last = page.before, not page.before
        return found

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
        return detail.entry, await self.bridge.source.call(lambda client: client.retrieve(key, version=version.version))

    async def change_of_copies(self, path: str, copies: int) -> str | None:
        """Describe how setting the number of copies of `path` to `copies` would affect existing files.

        Returns "" if it has no effect on them, and None (after logging the error) if the request fails.
        """
        try:
            return await self.bridge.source.call(lambda client: change_of_copies(client, path, copies))
        except SourceError as error:
            self.bridge.note(Level.ERROR, f"The number of copies of {path} was not changed: {error}")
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

    async def verify(self, keys: Sequence[str]) -> None:
        """Verify `keys` one at a time by reading all their copies, and report each result."""
        for key in keys:
            self.bridge.note(Level.INFO, f"Verifying {key} ...")
            line, again = f"dfs-core verify {operands(key)}", f":verify {shell_word(key)}"
            with self.bridge.track_action(line, f"{key} was not verified", again) as action:
                found = await self.bridge.source.call(methodcaller("verify", key), wait_s=VERIFY_TIMEOUT_S)
                action.outcome, severity = verification_summary(found)
                action.message, action.failed = f"{key}: {action.outcome}", bool(severity)
                action.level = {"bad": Level.ERROR, "warn": Level.WARNING}.get(severity, Level.INFO)

    async def remove(
        self, keys: Sequence[str], folders: Sequence[str] = (), seen: Mapping[str, int] | None = None
    ) -> None:
        """Delete `keys` as one undoable step, together with the keys that record the metadata of `folders`.

        `seen` maps keys to the current versions that the caller already knows; the others are looked up. Undo restores
        these versions.
        """
        named = keys or folders  # empty folders have no keys
        names, one, seen = describe_rows(named), len(named) == 1, {**(seen or {})}
        line = f"dfs-core rm {_quoted(keys)}" if keys else f"dfs-core rm -r {_quoted([row[:-1] for row in folders])}"
        again = (
            f":rm {shell_word(named[0])}" if one else "To repeat it, mark the files in Files (4), then press ctrl+d."
        )
        error_prefix = f"{names} {'was' if one else 'were'} not removed"
        with (
            self.bridge.steps.record_changes(f"deletion of {names}") as changes,
            self.bridge.track_action(line, error_prefix, again) as action,
        ):
            action.advance(0, len(keys), "removed")
            wanted = [*keys]
            for folder in folders:
                found = await self.folder_entries(folder)
                seen |= found
                wanted += found
            await self._look_up([key for key in wanted if key not in seen], seen)
            try:
                for start in range(0, len(wanted), REMOVE_BATCH_KEYS):
                    group = wanted[start : start + REMOVE_BATCH_KEYS]
                    done = await _Removal(group).run(self.bridge.source)
                    changes += [{key: removed(seen[key])} for key in done if key in seen]
                    action.advance(start + len(group), len(wanted), "removed")
            except NoResponse:
                changes += [{key: removed(seen[key])} for key in group if key in seen]
                action.error_prefix = (
                    f"It is not known whether {names} {'was' if one else 'were'} removed; z undoes any removal"
                )
                raise
            except SourceError:
                if changes:
                    action.error_prefix = f"Only {len(changes):,} of {names} were removed; z restores them"
                raise
            gone = sum(not is_folder_key(key) for group in changes for key in group)
            action.outcome = f"{fmt.plural(gone, 'file')} removed"
            action.message = f"{names} {'was' if one else 'were'} already removed"
            if gone or (changes and not keys):
                action.message = f"Removed {names}; z restores {'it' if one else 'them'}"

    async def _look_up(self, keys: Sequence[str], seen: dict[str, int]) -> None:
        """Fetch the current version of each of `keys` into `seen`, skipping keys that do not exist."""
        from dfs_core.client.concurrent_work import as_async, run_concurrently  # imported here for a faster start

        async def one(key: str) -> None:
            if version := await self.bridge.source.call(partial(_current, key=key), wait_s=None):
                seen[key] = version

        await run_concurrently(as_async(keys), one, CONCURRENCY)

    async def move_or_copy(self, plan: MovePlan, *, moves: bool, replaces: Container[str] = ()) -> None:
        """Move files and folders as one undoable step, or copy them if `moves` is false.

        Only the keys in `replaces` may be overwritten.
        """
        await MoveTask(self.bridge, plan, moves=moves, replaces=replaces).run()

    async def create_folder(self, path: str) -> None:
        """Create the empty folder `path` as an undoable step, by storing its folder entry."""
        from dfs_core.client.tree import FOLDER_MODE  # imported here for a faster start

        key, again = folder_key(path), "z undoes, Z redoes. To create another folder, press f7 in Files (4)."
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
            action.message = f"Created {path}/; z undoes it"

    async def folder_entries(self, folder: str, past: PastListing | None = None) -> dict[str, int]:
        """Return the folder entries below `folder`, as a mapping from key to version.

        A folder entry is a key that only records a folder's permissions, or that an empty folder exists. With `past`,
        return the entries in that listing; for a listing of deleted files, all versions are 0.
        """
        found: dict[str, int] = {}
        after, deleted = folder, past is not None and past.deleted
        while after.startswith(folder):
            with confirmed_reads():
                page = await self.bridge.source.call(partial(_folders_after, folder=folder, after=after, past=past))
            for entry in page.entries:
                is_listed = entry.removed == deleted and not entry.renamed_to
                if entry.key.startswith(folder) and is_folder_key(entry.key) and is_listed:
                    found[entry.key] = 0 if deleted else entry.version
            after = page.after
        return found

    async def restore(self, key: str, version: int) -> bool:
        """Make an older version of `key` current again, or undelete it if `version` is 0. Return True on success."""
        line = f"dfs-core restore {_restore_arguments(key, version)}"
        again = "z undoes, Z redoes. To restore another version, press h on a file in Files (4)."
        with (
            self.bridge.steps.record_changes(f"restore of {key}") as changes,
            self.bridge.track_action(line, f"{key} was not restored", again) as action,
        ):
            replaced = await self.bridge.source.call(partial(_current, key=key))
            try:
                stored = await self.bridge.source.call(lambda client: client.restore(key, version))
            except NoResponse:
                action.error_prefix = f"It is not known whether {key} was restored; if it was, z cannot undo it"
                raise
            changes.append({key: made(stored.version, replaced)})
            action.outcome = f"version #{stored.version}"
            action.message = f"Restored {f'version #{version} of ' if version else ''}{key}; z undoes it"
        return not action.failed

    async def restore_from(self, keys: Sequence[str], folders: Sequence[str], past: PastListing) -> None:
        """Restore `keys` to their versions in the listing `past`, as one undoable step.

        The keys that record the metadata of `folders` are restored too.
        """
        names = fmt.names_or_count(keys)
        wanted = {key: past.keys.entries[key].version for key in keys}  # version 0 means undelete
        line = _restore_commands(wanted, folders, past)
        again = "z undoes, Z redoes. To restore more, press a (past) or d (deleted) in Files (4)."
        with (
            self.bridge.steps.record_changes(f"restore of {names}") as changes,
            self.bridge.track_action(line, f"The restore of {names} did not complete", again) as action,
        ):
            for folder in folders:
                wanted |= await self.folder_entries(folder, past)
            unsafe, last = await self._leave_out(wanted, folders) if past.deleted and folders else ([], set())
            for key in unsafe:
                del wanted[key]

            async def one(client: Client, key: str) -> None:
                replaced = await _current(client, key)
                if replaced != wanted[key] if wanted[key] else not replaced:
                    stored = await client.restore(key, wanted[key])
                    changes.append({key: made(stored.version, replaced)})

            count = action.start_counting(len(wanted), "restored")
            try:
                await run_for_each(self.bridge, [key for key in wanted if key not in last], one, lambda _: count())
                if markers := [key for key in wanted if key in last]:
                    await run_for_each(self.bridge, markers, one, lambda _: count())
            except NoResponse:
                action.error_prefix = f"It is not known whether the restore of {names} completed; press R again"
                raise
            finally:
                if past.deleted:
                    gone = [KeyRemoved(key) for group in changes for key in group]
                    past.keys.apply(gone, self.bridge.wall())
                    past.keys.refresh(self.bridge.wall())
            restored = [key for group in changes for key in group if not is_folder_key(key)]
            left_out = [key for key in unsafe if not is_folder_key(key)]
            action.outcome = f"{fmt.plural(len(restored), 'file')} restored"
            action.message = f"Nothing to restore: {names} did not change"
            if changes:
                action.message = f"Restored {fmt.names_or_count(restored or folders)}; z undoes it"
            if left_out:
                action.outcome += f", {len(left_out):,} left out"
                action.level = Level.WARNING
                action.message = (
                    f"{action.message if changes else 'Nothing was restored'}. Left out {fmt.names_or_count(left_out)}:"
                    " old journals, lock files and files of a repository can damage what exists; to get one anyway,"
                    " restore it alone"
                )

    async def _leave_out(self, keys: Collection[str], folders: Sequence[str]) -> tuple[list[str], set[str]]:
        """Plan the restore of the deleted `keys` below `folders`. Return the keys to skip, and those to restore last.

        Skipped keys include the old names of renamed files, and journal files that could damage their database. The
        marker file of a repository, such as git's HEAD, is restored last.
        """
        from dfs_core.client.operations.restore import plan_restore, removed_below  # imported here for a faster start

        async def plan(client: Client) -> tuple[list[str], set[str]]:
            with confirmed_reads():
                below = [one for each in folders async for one in removed_below(client, each.removesuffix("/"))]
                tombstones = {one.key: one for one in below if one.key in keys}
                found = await plan_restore(client, [*tombstones.values()])
            return sorted(tombstones.keys() - {one.key for one in found.entries}), found.last

        return await self.bridge.source.call(plan, wait_s=PAST_TIMEOUT_S)


async def _keys_after(client: Client, after: str, at_s: float) -> KeyPage:
    return await client.page_keys(after=after, at=datetime.fromtimestamp(at_s, UTC))


async def _deleted_before(client: Client, before: int) -> DeletedPage:
    return await client.page_deleted(before=before, flat=True)  # the Files view groups the files into folders


async def _folders_after(client: Client, folder: str, after: str, past: PastListing | None) -> KeyPage:
    if past is None:
        return await client.page_found(FOLDER_PART, after, folders=True)
    if past.deleted:
        return await client.page_keys(folder, after, removed=True, folders=True)
    return await client.page_keys(folder, after, folders=True, at=datetime.fromtimestamp(past.at_s, UTC))


async def _current(client: Client, key: str) -> int:
    """Return the number of the current version of `key`, or 0 if the key does not exist or is deleted."""
    entry = await current_entry(client, key)
    return entry.version if entry else 0


class _Removal:
    """One request to remove `keys`, which is repeated if its connection is lost."""

    def __init__(self, keys: Sequence[str]) -> None:
        self._keys = keys
        self.was_lost = False

    async def __call__(self, client: Client) -> Sequence[str]:
        """Return the removed keys. After a repeat these are all keys, since the lost reply may have listed any."""
        try:
            done = (await client.remove(self._keys)).removed
        except PeerError:
            self.was_lost = True
            raise
        return self._keys if self.was_lost else done

    async def run(self, source: Source) -> Sequence[str]:
        """Send the request through `source`. Raises NoResponse if it fails after an attempt that may have succeeded."""
        try:
            return await source.call(self, wait_s=None)
        except SourceError as error:
            if self.was_lost:
                raise NoResponse(str(error)) from error
            raise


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
