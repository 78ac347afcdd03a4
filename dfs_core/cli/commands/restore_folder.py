"""`dfs-core restore -r`: bring back the deleted files of a folder, or return it to an earlier time."""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Awaitable, Iterable, Sequence
from datetime import datetime
from itertools import pairwise

from dfs_core.cli.missing_key_hints import describe_move, empty_at_time_error, warn_if_expired
from dfs_core.cli.moved_files import outside_move_notes
from dfs_core.cli.output import out_json
from dfs_core.cli.progress import Report, with_wait_notice
from dfs_core.cli.run import exit_code_of_all
from dfs_core.cli.terminal import out, printable, say
from dfs_core.client import Client, FileStored, KeyEntry
from dfs_core.client.concurrent_work import as_async
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.operations.folder_transfer import copies_notices, numbers_of_copies
from dfs_core.client.operations.journal_files import journals_of
from dfs_core.client.operations.point_in_time_restore import (
    FolderRestore,
    folders_moving_back,
    numbers_after,
    plan_folder_restore,
)
from dfs_core.client.operations.repository_files import DELETION_PAUSE_MS, repository_folders
from dfs_core.client.operations.restore import LeftOut, plan_restore, removed_below, restore_all
from dfs_core.errors import NotFound, Refused
from dfs_core.limits import LIST_PAGE_MAX
from dfs_core.util.format import counted, format_duration, format_wall, shell_word

_LEFT_OUT_NAMED = 20  # further journals and repositories are only counted


class _RestoreReport(Report):
    """Progress reporter of `restore -r`: collects the restored keys and reports failures."""

    def __init__(self, as_json: bool) -> None:
        super().__init__("restoring")
        self.keys, self._as_json = list[str](), as_json

    def restored(self, outcome: FileStored) -> None:
        self.keys.append(outcome.key)
        if self._as_json:
            out_json(outcome)


def _count_files(keys: Iterable[str]) -> int:
    """Count the keys that are files, skipping the hidden keys that represent folders."""
    return sum(not is_folder_key(key) for key in keys)


async def restore_removed(client: Client, prefix: str, since: datetime | None, *, dry_run: bool, as_json: bool) -> int:
    """Restore the files that were deleted below the folder `prefix`, and return the exit code."""
    oldest_ms = 0 if since is None else int(since.timestamp() * 1000)
    removed = [entry async for entry in removed_below(client, prefix, renamed=True) if entry.stored_ms >= oldest_ms]
    plan = await plan_restore(client, removed)
    await _say_old_names(client, prefix, plan.left_out)
    _say_journals(plan.left_out)
    _say_repositories(plan.left_out)
    if dry_run:
        _print_dry_run(plan.entries, as_json=as_json)
        return 0
    if since is None:
        _suggest_since(plan.entries)
    report = _RestoreReport(as_json)
    for is_last in (False, True):
        entries = [entry for entry in plan.entries if (entry.key in plan.last) == is_last]
        await restore_all(as_async(entries), report, lambda key: with_wait_notice(client, client.restore(key)))
    if not report.keys and not report.errors:
        if plan.left_out:
            raise NotFound(f"nothing was restored below {prefix}/, because all removed files were left out")
        lately = "" if since is None else f" in the last {format_duration(time.time() - since.timestamp())}"
        raise NotFound(f"nothing was removed below {prefix}/{lately}, or its history has expired")
    if not as_json:
        out(f"restored {counted(_count_files(report.keys), 'key')} below {printable(prefix)}/")
    return exit_code_of_all(report.errors)


async def _say_old_names(client: Client, prefix: str, left_out: Sequence[LeftOut]) -> None:
    if renamed := [one for one in left_out if one.reason == "renamed"]:
        example = await describe_move(client, prefix, renamed[0].key, renamed[0].related)
        say(f"left out {counted(len(renamed), 'old name')} of renamed files; for example, {example}")
        say("to get a copy under an old name, run 'dfs-core restore KEY'; --at restores all names of an earlier time")


def _say_journals(left_out: Sequence[LeftOut]) -> None:
    journals = [one for one in left_out if one.reason == "journal"]
    for one in journals[:_LEFT_OUT_NAMED]:
        say(f"left out {one.key}: an old journal or lock file could damage or block {one.related}")
    if len(journals) > _LEFT_OUT_NAMED:
        say(f"left out {len(journals) - _LEFT_OUT_NAMED:,} more journals and lock files")
    if journals:
        say("to get such a file anyway, run 'dfs-core restore KEY'; for a consistent folder, use --at with --delete")


def _say_repositories(left_out: Sequence[LeftOut]) -> None:
    files = {one.related: one.key for one in left_out if one.reason == "repository"}
    counts = Counter(one.related for one in left_out if one.reason == "repository")
    for folder, key in [*files.items()][:_LEFT_OUT_NAMED]:
        say(
            f"left out {counted(counts[folder], 'file')} of the repository {folder}, such as {key}: a file that was"
            " not deleted together with its repository could damage it or move a branch back"
        )
    if len(files) > _LEFT_OUT_NAMED:
        say(f"left out such files in {counted(len(files) - _LEFT_OUT_NAMED, 'more repository', 'more repositories')}")
    if files:
        folder = shell_word(next(iter(files))) if len(files) == 1 else "REPOSITORY"
        say(
            f"to return a repository to an earlier time, run 'dfs-core restore -r {folder} --at TIME --delete';"
            " to get one file anyway, run 'dfs-core restore KEY'"
        )


def _suggest_since(removals: Sequence[KeyEntry]) -> None:
    """Suggest --since if the keys to be restored come from several deletions. The user may mean only the latest."""
    times_ms = sorted(entry.stored_ms for entry in removals if not is_folder_key(entry.key))
    if starts_ms := [later for earlier, later in pairwise(times_ms) if later - earlier > DELETION_PAUSE_MS]:
        first, last = format_wall(times_ms[0]), format_wall(times_ms[-1])
        since = format_wall(starts_ms[-1]).replace(" ", "T")
        say(f"restoring keys removed from {first} to {last}; '--since {since}' restores only the latest")


def _print_dry_run(to_restore: Sequence[KeyEntry], *, as_json: bool) -> None:
    for entry in to_restore:
        if as_json:
            out_json(entry)
        elif not is_folder_key(entry.key):
            done = "removed" if entry.removed else "version of"
            out(f"{printable(entry.key)}: {done} {format_wall(entry.stored_ms)}")
    say(f"{counted(_count_files(entry.key for entry in to_restore), 'key')} would be restored; nothing was changed")


async def restore_folder_at(
    client: Client, prefix: str, at: datetime, *, delete: bool, dry_run: bool, as_json: bool
) -> int:
    """Restore the folder `prefix` to its content at the time `at`, and return the exit code."""
    await warn_if_expired(client, at)
    below = f"{prefix}/" if prefix else ""
    if not (await client.page_names(below, limit=1, at=at)).names:
        raise empty_at_time_error(below)
    plan = await plan_folder_restore(client, below, at, delete=delete)
    before = await numbers_of_copies(client) if plan.renamed else {}
    folders = await folders_moving_back(client, plan, before)
    if dry_run:
        _print_dry_run(plan.entries, as_json=as_json)
        _say_planned_removals(plan, delete=delete)
        after, restored = numbers_after(plan, before, folders), {entry.key for entry in plan.entries}
        errors = []
    else:
        report = await _carry_out(client, plan, folders, delete=delete, as_json=as_json)
        after, restored = await numbers_of_copies(client) if before else {}, set(report.keys)
        errors = report.errors
        if not as_json:
            _print_result(plan, restored, below, delete=delete)
    if not delete:
        await _warn_of_newer_files(client, restored, plan.newer)
    for folder, old in folders:
        if after.get(old) != before.get(old):
            moves = "would move" if dry_run else "moved"
            say(f"the number of copies of {folder}/ ({before[folder]}) {moves} back to {old}/")
    renamed = {key: old for key, old in plan.renamed.items() if old in restored}
    for notice in copies_notices(before, after, renamed, move=True, dry_run=dry_run):
        say(notice)
    for moved, inward in ((plan.moved_in, True), (plan.moved_out, False)):
        async for note in outside_move_notes(client, moved, at, inward=inward):
            say(note)
    return exit_code_of_all(errors)


async def _carry_out(
    client: Client, plan: FolderRestore, folders: Sequence[tuple[str, str]], *, delete: bool, as_json: bool
) -> _RestoreReport:
    """Restore the files in `plan`. With `delete`, also remove the files that the plan lists as newer.

    `folders` are the (current name, old name) pairs of the folders that move back. Their target numbers of copies are
    set at the old names before any file moves there.
    """
    entries, report = {entry.key: entry for entry in plan.entries}, _RestoreReport(as_json)

    def restore(key: str) -> Awaitable[FileStored]:
        return with_wait_notice(client, plan.restore(client, entries[key]))

    for folder, old in folders:
        await with_wait_notice(client, client.prepare_folder_copy(folder, old, move=True))
    await restore_all(as_async(plan.entries), report, restore)
    for start in range(0, len(plan.newer) if delete else 0, LIST_PAGE_MAX):
        await with_wait_notice(client, client.remove(plan.newer[start : start + LIST_PAGE_MAX]))
    for folder, old in folders:
        with contextlib.suppress(Refused):  # a file that failed to move back still needs its number
            await with_wait_notice(client, client.end_folder_move(folder, old))
    return report


def _say_planned_removals(plan: FolderRestore, *, delete: bool) -> None:
    for old, now in plan.moves.items():
        if not is_folder_key(old):
            say(f"{now.key} would be renamed back to {old}")
    for key in plan.newer if delete else ():
        if not is_folder_key(key):
            say(f"{key} would be removed")
    say(f"{counted(_count_files(plan.newer), 'newer key')} would {'be removed' if delete else 'stay'}")


def _print_result(plan: FolderRestore, restored: set[str], below: str, *, delete: bool) -> None:
    out(f"restored {counted(_count_files(restored), 'key')} below {printable(below)}")
    if moved := _count_files(restored & plan.moves.keys()):
        out(f"renamed {moved:,} of them back")
    if newer := _count_files(plan.newer):
        out(f"{'removed' if delete else 'kept'} {counted(newer, 'newer key')}")


async def _warn_of_newer_files(client: Client, restored: set[str], newer: Sequence[str]) -> None:
    """Warn about `newer` keys that were left in place but may not match the `restored` files.

    These are the journal files of restored databases, and files inside a restored repository, such as one of git.
    """
    for journal in journals_of(restored, newer):
        say(f"{journal} is newer than its restored main file and could damage or block it; remove it, or add --delete")
    files = [key for key in newer if not is_folder_key(key)]
    for folder in sorted(set((await repository_folders(client, files)).values())):
        if any(key.startswith(f"{folder}/") for key in restored):
            say(f"the repository {folder} keeps newer files that may not fit the restored ones; add --delete")
