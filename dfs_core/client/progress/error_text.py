"""Word errors for the dashboard, whose users know files and nodes, but no chunks or voters."""

from __future__ import annotations

from dfs_core.errors import ChunkNotFound, DfsError


def plain_message(error: BaseException | str) -> str:
    """Return the message of `error` in plain words, with its advice."""
    if not isinstance(error, DfsError):
        return str(error)
    explanation = error.explanation
    plain = "some data was not found on any reachable node" if isinstance(error, ChunkNotFound) else error.problem
    return str(explanation._replace(problem=explanation.summary or plain))
