"""The problems that two parts of dfs describe, such as a node and the client of a node that sends no problems."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_core.problems.advice import (
    ALLOW,
    FINISH_MOVE,
    KEEP_SHEET,
    MAKE_VAULT_SPACE,
    REPLACE_DISK,
    RESUME,
    SCRUB_AGAIN,
    START,
)
from dfs_core.problems.cluster_kinds import MOVE_INTERRUPTED, SHEET_UNCONFIRMED, SNAPSHOT_STUCK, UNREACHABLE
from dfs_core.problems.node_kinds import DAMAGED_COPIES, PEER_BANNED, WORKER_PAUSED
from dfs_core.problems.problem import ERROR, WARNING, Problem
from dfs_core.problems.suggestion_kinds import RELAXED_DURABILITY
from dfs_core.problems.text_parsers import decode_message, reworded
from dfs_core.util.format import counted, escaped, format_duration, format_size, format_wall, shell_word, short_id

if TYPE_CHECKING:
    from dfs_core.encoding.control_messages import UnfinishedMove, VaultCover, VaultFill

_MAY_PAUSE = ("scrub", "snapshot")  # other problems follow when their work is overdue


def unreachable_node(node: str, error: str, replacement: str = "") -> Problem:
    """Describe the node with this short id, whose link has `error`. `replacement` is the advice if it is lost."""
    error = escaped(error)
    steps = [START(it="it"), replacement]
    if advice := decode_message(error).advice:
        steps = [advice]
    details = f"{node} cannot be reached: {decode_message(reworded(error)).problem}"
    return UNREACHABLE(f"{node} is offline", *steps, details=details, nodes=[node])


def unconfirmed_sheet() -> Problem:
    return SHEET_UNCONFIRMED("the recovery sheet is not confirmed to be in a safe place", KEEP_SHEET())


def relaxed_durability() -> Problem:
    return RELAXED_DURABILITY("durability is relaxed: a power cut may lose files that were just stored")


def damaged_copies(count: int) -> Problem:
    summary = f"{counted(count, 'damaged copy')} found and quarantined"
    return DAMAGED_COPIES(summary, SCRUB_AGAIN(), REPLACE_DISK())


def vanished_copies(count: int) -> Problem:
    summary = f"{counted(count, 'copy')} vanished from the disk"
    return DAMAGED_COPIES(summary, SCRUB_AGAIN(), subject="vanished")


def snapshot_lag(cover: VaultCover, vault: str) -> str:
    """Say that the vault with this full id lacks the current catalog snapshot. Returns "" if it does not."""
    complete = cover.snapshot_on.get(vault, cover.snapshot)
    if complete >= cover.snapshot:
        return ""
    has = f"its newest complete one is number {complete}" if complete else "it has no complete one"
    return f"vault {short_id(vault)} lacks the current catalog snapshot, number {cover.snapshot}; {has}"


def fill_progress(vault: str, fill: VaultFill, *, with_size: bool = True) -> str:
    """Say how far the vault with this name is filled, and how long the rest will take."""
    percent = 100 * fill.done_bytes // (fill.done_bytes + fill.left_bytes)
    end = f", done in {format_duration(fill.eta_s)}" if fill.eta_s >= 0 else ""
    left = f", {format_size(fill.left_bytes)} left" if with_size else ""
    return f"{vault} has {percent}% of its data{left}{end}"


def stuck_snapshot(vault: str, lag: str) -> Problem:
    """Describe the full vault with this short id. `lag` is from `snapshot_lag`."""
    summary = f"vault {vault} has no room for the current list of files"
    return SNAPSHOT_STUCK(summary, MAKE_VAULT_SPACE(), details=lag, nodes=[vault])


def paused_worker(name: str) -> Problem:
    severity = WARNING if name in _MAY_PAUSE else ERROR
    return WORKER_PAUSED(
        f"the worker {name} is paused", RESUME(name=name), subject=name, arguments=[name], severity=severity
    )


def banned_peer(node: str, left_s: float) -> Problem:
    left = f"{left_s // 60:.0f} min" if left_s >= 90 else f"{left_s:.0f} s"
    summary = f"{node} is banned on this node for another {left}"
    return PEER_BANNED(summary, ALLOW(node=node), subject=node, arguments=[node])


def interrupted_move(move: UnfinishedMove) -> Problem:
    return MOVE_INTERRUPTED(
        "the move of a folder was interrupted",
        finish_advice(move.source, move.target),
        details=f"{move_title(move)} was interrupted",
        subject=move.source,
        arguments=[move.source, move.target],
    )


def move_title(move: UnfinishedMove) -> str:
    return f"the move of {move.source}/ to {move.target}/ (begun {format_wall(move.started_ms)} on {move.started_by})"


def finish_advice(source: str, target: str) -> str:
    """Return the advice on how to finish the move of the folder `source` to `target`, or to give it up."""
    separator = "-- " if source.startswith("-") or target.startswith("-") else ""
    return FINISH_MOVE(folders=f"{separator}{shell_word(source)} {shell_word(target)}")
