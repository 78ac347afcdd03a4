"""Name the files that have one copy. More nodes make them less safe, because their chunks are spread over all."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from dfs_core.advice import MORE_COPIES
from dfs_core.model.health_finding import HealthFinding, finding
from dfs_core.model.layout import Layout

SINGLE_COPIES = "single_copies"  # the kind of the finding about the cluster's setting

_NAMES_MAX = 5
_USUAL_COPIES = 3


def single_copy_findings(layout: Layout, folder_copies: Mapping[str, int]) -> Iterator[HealthFinding]:
    """Yield the findings for `health`. `folder_copies` has the folders with their own number of copies."""
    nodes = len(layout.without_intermittent.storing())
    if layout.copies == 1 and nodes > 1:
        yield _spread_finding("is", nodes, folder_copies)
    if names := _single_copy_folders(folder_copies):
        yield finding(f"these folders are set to 1 copy, so a disk failure loses files: {names}")


def findings_before_join(layout: Layout, folder_copies: Mapping[str, int]) -> Iterator[HealthFinding]:
    """Yield what the owner must know before one more node stores chunks."""
    if layout.copies == 1:
        yield _spread_finding("will be", len(layout.without_intermittent.storing()) + 1, folder_copies)
    if names := _single_copy_folders(folder_copies):
        yield finding(f"these folders are set to 1 copy, and will also depend on the disk of the new node: {names}")


def _spread_finding(verb: str, nodes: int, folder_copies: Mapping[str, int]) -> HealthFinding:
    unless = " (unless its folder has more)" if max(folder_copies.values(), default=1) > 1 else ""
    problem = f"each file has 1 copy{unless}, which {verb} spread over {nodes} nodes, so losing any of them loses files"
    return finding(problem, MORE_COPIES(copies=min(nodes, _USUAL_COPIES)), kind=SINGLE_COPIES)


def _single_copy_folders(folder_copies: Mapping[str, int]) -> str:
    folders = [path for path, copies in folder_copies.items() if copies == 1]
    return ", ".join(folders[:_NAMES_MAX]) + (" and others" if len(folders) > _NAMES_MAX else "")
