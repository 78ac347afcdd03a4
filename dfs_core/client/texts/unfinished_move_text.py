"""Describe an unfinished folder move, for `status` and the dashboard."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_core.advice import FINISH_MOVE, with_advice
from dfs_core.util.format import format_wall, shell_word

if TYPE_CHECKING:
    from dfs_core.encoding.control_messages import UnfinishedMove


def finish_advice(source: str, target: str) -> str:
    """Return the advice on how to finish the move of the folder `source` to `target`, or to give it up."""
    separator = "-- " if source.startswith("-") or target.startswith("-") else ""
    return FINISH_MOVE(folders=f"{separator}{shell_word(source)} {shell_word(target)}")


def describe_move(move: UnfinishedMove) -> str:
    """Return a message that says whether the move is running or was interrupted, and then how to finish it."""
    what = f"the move of {move.source}/ to {move.target}/ (begun {format_wall(move.started_ms)} on {move.started_by})"
    if move.running:
        return f"{what} is running"
    return with_advice(f"{what} was interrupted", finish_advice(move.source, move.target))
