"""Execute the plan of a move, copy, removal or restore for the dashboard, and turn its outcome into an undo step."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Protocol, TypeVar

from dfs_core.client import DfsError, Refused
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.operations.execution import Caller, KeyEffect, Outcome
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import NoResponse, SourceError, to_source_error
from dfs_tui.files.undo import UNDO_MAX, Change, Group, made, removed

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_core.client.operations.warning_types import OperationWarning
    from dfs_tui.app.event_bridge import Bridge, RunningAction

Result = TypeVar("Result")
WARNINGS_SHOWN = 3


class Plan(Protocol):
    async def execute(self, call: Caller, outcome: Outcome) -> None: ...


async def execute_plan(
    bridge: Bridge,
    action: RunningAction,
    plan: Plan,
    outcome: Outcome,
    changes: list[Group],
    total: int,
    on_file: Callable[[], object],
) -> None:
    """Execute `plan`, add what it has changed to `changes`, and call `on_file` for each of its `total` files when done.

    Afterwards, raises NoResponse if the result of a request is unknown, or else SourceError if one has failed.
    """
    reported: dict[DfsError, SourceError] = {}  # their messages name nodes as the dashboard does

    async def call(use: Callable[[Client], Awaitable[Result]], /) -> Result:
        try:
            return await bridge.source.call(use, wait_s=None)
        except SourceError as error:
            cause = error.__cause__ if isinstance(error.__cause__, DfsError) else Refused("source", str(error))
            reported[cause] = error
        raise cause

    done = 0

    def count(effect: KeyEffect) -> None:
        nonlocal done
        if not (effect.is_interim or is_folder_key(effect.key)):
            done += 1
            on_file()

    outcome.on_effect = count
    try:
        async with bridge.noting_paused_links(action):
            await plan.execute(call, outcome)
    finally:
        changes += _groups(outcome.effects)
        changes += [{key: removed(version)} for key, version in outcome.unanswered.items()]
    if errors := [reported.get(error) or to_source_error(error, str(error)) for error in outcome.errors]:
        for why in [*dict.fromkeys(map(str, errors))][1:UNDO_MAX]:
            bridge.note(Level.ERROR, why)
        is_unknown = outcome.unanswered or any(isinstance(error, NoResponse) for error in errors)
        part = f"{total - done:,} of {total:,} failed: " if total > 1 and outcome.failures and done < total else ""
        raise (NoResponse if is_unknown else SourceError)(f"{part}{errors[0]}")


def _groups(effects: Sequence[KeyEffect]) -> list[Group]:
    """Return the changes that undo `effects`. A key that was changed several times returns to its first state."""
    groups: list[Group] = []
    by_key: dict[str, list[Change]] = {}
    for one in effects:
        group = {one.source: removed(one.source_removed)} if one.source_removed else {}
        group[one.key] = made(one.stored.version, one.replaced) if one.stored else removed(one.replaced)
        groups.append(group)
        for key, change in group.items():
            by_key.setdefault(key, []).append(change)
    entangled = [group for group in groups if any(len(by_key[key]) > 1 for key in group)]
    groups = [group for group in groups if all(len(by_key[key]) == 1 for key in group)]
    for key in dict.fromkeys(key for group in entangled for key in group):
        first, last = by_key[key][0], by_key[key][-1]
        before = first.over if first.now else first.by
        if last.now:  # `by` only has to follow the version to which the key returns
            groups.append({key: Change(before + 1 if before else first.by, last.now, before)})
        elif before:
            groups.append({key: removed(before)})
    return groups


def add_warnings(action: RunningAction, warnings: Iterable[OperationWarning]) -> None:
    """Append the first few `warnings` to the message of `action`."""
    texts = [warning.text for warning in warnings]
    more = [f"and {len(texts) - WARNINGS_SHOWN:,} more warnings"] * (len(texts) > WARNINGS_SHOWN)
    if texts:
        action.message, action.level = "; ".join([action.message, *texts[:WARNINGS_SHOWN], *more]), Level.WARNING
