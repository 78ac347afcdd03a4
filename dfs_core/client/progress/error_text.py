"""Word errors for the dashboard, whose users know files and nodes, but no chunks or voters."""

from __future__ import annotations

from dfs_core.errors import ChunkCorrupt, ChunkNotFound, DfsError, NoMajority
from dfs_core.problems.advice import no_majority_summary


def plain_message(error: BaseException | str) -> str:
    """Return the message of `error` in plain words, with its advice."""
    if not isinstance(error, DfsError):
        return str(error)
    explanation = error.explanation
    return str(explanation._replace(problem=explanation.summary or _summary_by_type(error)))


def _summary_by_type(error: DfsError) -> str:
    """Return the summary of an error that has none, as from a node of dfs 0.13.0 or older."""
    if isinstance(error, ChunkNotFound):
        return "some data was not found on any reachable node"
    if isinstance(error, ChunkCorrupt):
        return "some data is damaged"
    # Without a public wording, it has another cause, such as a full disk.
    if isinstance(error, NoMajority) and error.missing and error.explanation.public_problem:
        return no_majority_summary(", ".join(node[:12] for node in error.missing))
    return error.problem
