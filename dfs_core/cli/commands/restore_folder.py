"""`dfs-core restore -r`: bring back the deleted files of a folder, or return it to an earlier time."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from datetime import datetime
from itertools import pairwise

from dfs_core.cli.missing_key_hints import describe_move, warn_if_expired
from dfs_core.cli.moved_files import outside_move_notes
from dfs_core.cli.output import out_json
from dfs_core.cli.plan_execution import caller_of, say_failure
from dfs_core.cli.run import exit_code_of_all
from dfs_core.cli.terminal import out, printable, say
from dfs_core.client import Client, KeyEntry
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.operations.execution import KeyEffect, Outcome
from dfs_core.client.operations.repository_files import DELETION_PAUSE_MS
from dfs_core.client.operations.restore_plan import RestorePlan, plan_return_to, plan_undeletion
from dfs_core.client.operations.warning_types import (
    LeftOut,
    NewerJournal,
    OperationWarning,
    OutsideMoves,
    of_type,
)
from dfs_core.errors import NotFound
from dfs_core.model.members.folder_limit import ELSEWHERE
from dfs_core.util.format import counted, format_duration, format_wall, shell_word

_LEFT_OUT_NAMED = 20  # how many journals, and how many repositories, are named; further ones are only counted


async def _execute(client: Client, plan: RestorePlan, *, as_json: bool) -> tuple[Outcome, set[str]]:
    """Execute `plan`, and return its outcome with the restored keys. Raises an error that has stopped the restore."""
    restored: set[str] = set()

    def note(effect: KeyEffect) -> None:
        if effect.stored and not effect.is_interim:
            restored.add(effect.key)
            if as_json:
                out_json(effect.stored)

    outcome = Outcome(note, say_failure)
    await plan.execute(caller_of(client), outcome)
    if outcome.stopped_by is not None:
        if restored_count := _count_files(restored):
            planned = counted(_count_files(plan.keys), "key")
            say(f"stopped after {restored_count:,} of {planned}; repeat the command for the rest")
        raise outcome.stopped_by
    return outcome, restored


def _count_files(keys: Iterable[str]) -> int:
    """Count the keys that are files, skipping the hidden keys that represent folders."""
    return sum(not is_folder_key(key) for key in keys)


async def restore_removed(client: Client, prefix: str, since: datetime | None, *, dry_run: bool, as_json: bool) -> int:
    """Restore the files that were deleted below the folder `prefix`, and return the exit code."""
    plan = await plan_undeletion(client, prefix, since)
    left_out = of_type(plan.warnings, LeftOut)
    await _say_old_names(client, prefix, left_out)
    _say_journals(left_out)
    _say_repositories(left_out)
    if dry_run:
        _print_dry_run(plan.entries, as_json=as_json)
        return 0
    if since is None:
        _suggest_since(plan.entries)
    outcome, restored = await _execute(client, plan, as_json=as_json)
    if not plan.keys:
        if left_out:
            raise NotFound(f"nothing was restored below {prefix}/, because all removed files were left out")
        lately = "" if since is None else f" in the last {format_duration(time.time() - since.timestamp())}"
        raise NotFound(f"nothing was removed below {prefix}/{lately}, or its history has expired")
    if not as_json:
        out(f"restored {counted(_count_files(restored), 'key')} below {printable(prefix)}/")
    return exit_code_of_all(outcome.errors)


async def _say_old_names(client: Client, prefix: str, left_out: Sequence[LeftOut]) -> None:
    old_names = [file for file in left_out if file.reason == "renamed"]
    if not old_names:
        return
    first = old_names[0]
    example = await describe_move(client, prefix, old=first.key, new=first.related)
    say(f"left out {counted(len(old_names), 'old name')} of renamed files; for example, {example}")
    if any(file.related != ELSEWHERE for file in old_names):
        say("to get a copy under an old name, run 'dfs-core restore KEY'; --at restores all names of an earlier time")


def _say_journals(left_out: Sequence[LeftOut]) -> None:
    journals = [file for file in left_out if file.reason == "journal"]
    for journal in journals[:_LEFT_OUT_NAMED]:
        say(journal.text)
    if len(journals) > _LEFT_OUT_NAMED:
        say(f"left out {len(journals) - _LEFT_OUT_NAMED:,} more journals and lock files")
    if journals:
        say("to get such a file anyway, run 'dfs-core restore KEY'; for a consistent folder, use --at with --delete")


def _say_repositories(left_out: Sequence[LeftOut]) -> None:
    keys_by_repository: dict[str, list[str]] = {}
    for file in left_out:
        if file.reason == "repository":
            keys_by_repository.setdefault(file.related, []).append(file.key)
    repositories = list(keys_by_repository)
    if not repositories:
        return
    for repository in repositories[:_LEFT_OUT_NAMED]:
        keys = keys_by_repository[repository]
        say(
            f"left out {counted(len(keys), 'file')} of the repository {repository}, such as {keys[-1]}: a file that was"
            " not deleted together with its repository could damage it or move a branch back"
        )
    unnamed = len(repositories) - _LEFT_OUT_NAMED
    if unnamed > 0:
        say(f"left out such files in {counted(unnamed, 'more repository', 'more repositories')}")
    folder = shell_word(repositories[0]) if len(repositories) == 1 else "REPOSITORY"
    say(
        f"to return a repository to an earlier time, run 'dfs-core restore -r {folder} --at TIME';"
        " to get one file anyway, run 'dfs-core restore KEY'"
    )


def _suggest_since(removals: Sequence[KeyEntry]) -> None:
    """Suggest --since if the keys to be restored come from several deletions. The user may mean only the latest."""
    times_ms = sorted(entry.stored_ms for entry in removals if not is_folder_key(entry.key))
    # After a pause, a new deletion starts.
    starts_ms = [later for earlier, later in pairwise(times_ms) if later - earlier > DELETION_PAUSE_MS]
    if not starts_ms:
        return
    period = f"from {format_wall(times_ms[0])} to {format_wall(times_ms[-1])}"
    since = format_wall(starts_ms[-1]).replace(" ", "T")
    say(f"restoring keys removed {period}; '--since {since}' restores only the latest")


def _print_dry_run(to_restore: Sequence[KeyEntry], *, as_json: bool) -> None:
    for entry in to_restore:
        if as_json:
            out_json(entry)
        elif not is_folder_key(entry.key):
            label = "removed" if entry.removed else "version of"
            out(f"{printable(entry.key)}: {label} {format_wall(entry.stored_ms)}")
    say(f"{counted(_count_files(entry.key for entry in to_restore), 'key')} would be restored; nothing was changed")


async def restore_folder_at(
    client: Client, prefix: str, at: datetime, *, delete: bool, dry_run: bool, as_json: bool
) -> int:
    """Restore the folder `prefix` to its content at the time `at`, and return the exit code."""
    await warn_if_expired(client, at)
    plan = await plan_return_to(client, prefix, at, delete=delete)
    if dry_run:
        _print_dry_run(plan.entries, as_json=as_json)
        _say_planned_removals(plan, delete=delete)
        await _say_warnings(client, plan.warnings, at)
        return 0
    outcome, restored = await _execute(client, plan, as_json=as_json)
    if not as_json:
        _print_result(plan, outcome, restored, f"{prefix}/" if prefix else "", delete=delete)
    await _say_warnings(client, outcome.warnings, at)
    return exit_code_of_all(outcome.errors)


async def _say_warnings(client: Client, warnings: Iterable[OperationWarning], at: datetime) -> None:
    for warning in warnings:
        match warning:
            case NewerJournal():
                say(f"{warning.text}; remove it, or add --delete")
            case OutsideMoves():
                async for note in outside_move_notes(client, warning.keys, at, inward=warning.inward):
                    say(note)
            case _:
                say(warning.text)


def _say_planned_removals(plan: RestorePlan, *, delete: bool) -> None:
    for old, move in plan.moves.items():
        if not is_folder_key(old):
            say(f"{move.source} would be renamed back to {old}")
    for key in plan.newer if delete else plan.obsolete:
        if not is_folder_key(key):
            say(f"{key} would be removed")
    say(f"{counted(_count_files(plan.newer), 'newer key')} would {'be removed' if delete else 'stay'}")


def _print_result(plan: RestorePlan, outcome: Outcome, restored: set[str], below: str, *, delete: bool) -> None:
    out(f"restored {counted(_count_files(restored), 'key')} below {printable(below)}")
    if moved := _count_files(restored & plan.moves.keys()):
        out(f"renamed {moved:,} of them back")
    if removed := _count_files(effect.key for effect in outcome.effects if not effect.stored):
        out(f"removed {counted(removed, 'newer key')}{'' if delete else ' that would not fit a restored repository'}")
    if not delete and (kept := _count_files(plan.newer)):
        out(f"kept {counted(kept, 'newer key')}")
