"""Apply the commands that record a folder move from its beginning to its end.

A folder is moved one file at a time, so a crash can leave it half moved. The table `folder_move` lists the moves that
have not ended, which lets every node report them. A row restricts nothing: the files can be changed as usual.
"""

from __future__ import annotations

from dfs_core.catalog.apply_context import INTEGER_MAX, ApplyContext, require, require_level, require_valid
from dfs_core.catalog.schema import FOLDER_MOVE
from dfs_core.encoding.commands import BeginMove, EndMove, Outcome
from dfs_core.model.copies.layout import LEVEL_FOLDER_MOVES
from dfs_core.model.ids import NodeId, check_key


def begin_move(context: ApplyContext, command: BeginMove) -> Outcome:
    """Record a folder move. It replaces an unfinished move in the opposite direction, which it undoes."""
    _check(context, command)
    require(len(command.started_by) == NodeId.size, "malformed command: a node id must be 32 bytes")
    require(0 <= command.wall_ms <= INTEGER_MAX, "malformed command: a timestamp must not be negative")
    _delete(context, command.target, command.source)
    context.rows.put(FOLDER_MOVE, (command.source, command.target, command.started_by, command.wall_ms))
    return context.applied()


def end_move(context: ApplyContext, command: EndMove) -> Outcome:
    """Delete the record of a folder move, if there is one."""
    _check(context, command)
    _delete(context, command.source, command.target)
    return context.applied()


def _check(context: ApplyContext, command: BeginMove | EndMove) -> None:
    require_level(context, LEVEL_FOLDER_MOVES)
    require_valid(lambda: (check_key(command.source), check_key(command.target)))


def _delete(context: ApplyContext, source: str, target: str) -> None:
    if (row := context.rows.get(FOLDER_MOVE, source, target)) is not None:
        context.rows.delete(FOLDER_MOVE, row)
