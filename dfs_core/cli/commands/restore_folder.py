"""`dfs-core restore -r`: bring back the deleted files of a folder, or return it to an earlier time."""

from __future__ import annotations

import time
from collections import Counter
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
    MixedRepository,
    NewerJournal,
    OperationWarning,
    OutsideMoves,
    of_type,
)
from dfs_core.errors import NotFound
from dfs_core.util.format import counted, format_duration, format_wall, shell_word

_LEFT_OUT_NAMED = 20  # further journals and repositories are only counted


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
        if done := _count_files(restored):
            say(f"stopped after {done:,} of {counted(_count_files(plan.keys), 'key')}; repeat the command for the rest")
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
    if renamed := [one for one in left_out if one.reason == "renamed"]:
        example = await describe_move(client, prefix, renamed[0].key, renamed[0].related)
        say(f"left out {counted(len(renamed), 'old name')} of renamed files; for example, {example}")
        say("to get a copy under an old name, run 'dfs-core restore KEY'; --at restores all names of an earlier time")


def _say_journals(left_out: Sequence[LeftOut]) -> None:
    journals = [one for one in left_out if one.reason == "journal"]
    for one in journals[:_LEFT_OUT_NAMED]:
        say(one.text)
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
            case MixedRepository():
                say(f"{warning.text}; add --delete")
            case OutsideMoves():
                async for note in outside_move_notes(client, warning.keys, at, inward=warning.inward):
                    say(note)
            case _:
                say(warning.text)


def _say_planned_removals(plan: RestorePlan, *, delete: bool) -> None:
    for old, move in plan.moves.items():
        if not is_folder_key(old):
            say(f"{move.source} would be renamed back to {old}")
    for key in plan.newer if delete else ():
        if not is_folder_key(key):
            say(f"{key} would be removed")
    say(f"{counted(_count_files(plan.newer), 'newer key')} would {'be removed' if delete else 'stay'}")


def _print_result(plan: RestorePlan, outcome: Outcome, restored: set[str], below: str, *, delete: bool) -> None:
    out(f"restored {counted(_count_files(restored), 'key')} below {printable(below)}")
    if moved := _count_files(restored & plan.moves.keys()):
        out(f"renamed {moved:,} of them back")
    removed = (effect.key for effect in outcome.effects if not effect.stored)
    if newer := _count_files(removed if delete else plan.newer):
        out(f"{'removed' if delete else 'kept'} {counted(newer, 'newer key')}")
