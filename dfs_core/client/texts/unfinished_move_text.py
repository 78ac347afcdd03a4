"""Describe an unfinished folder move, for `status` and the dashboard."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_core.problems.wordings import finish_advice as finish_advice
from dfs_core.problems.wordings import interrupted_move, move_title

if TYPE_CHECKING:
    from dfs_core.encoding.control_messages import UnfinishedMove


def describe_move(move: UnfinishedMove) -> str:
    """Return a message that says whether the move is running or was interrupted, and then how to finish it."""
    return f"{move_title(move)} is running" if move.running else interrupted_move(move).text
