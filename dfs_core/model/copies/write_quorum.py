"""Track the copies of one chunk during an upload, until enough nodes have it to commit."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from dfs_core.model.ids import NodeId


class WriteQuorum:
    """The write quorum of one chunk during an upload: the target is `copies`, and the commit requires `needed`.

    Nodes are given in placement order. `take()` returns the nodes to send the chunk to: at first `copies` nodes, later
    one more for each failure. Transfers in progress continue after `needed` successes, and resync makes any copies that
    are still missing. A success counts even after a failure of the same node, which is usually a timeout.
    """

    def __init__(self, nodes: Sequence[NodeId], *, copies: int, needed: int) -> None:
        if needed < 1 or copies < 0:
            raise ValueError(f"invalid write quorum: {needed} of {copies} copies")
        self.copies, self.needed = max(copies, needed), needed
        self._untried = list(dict.fromkeys(nodes))
        self._in_progress: set[NodeId] = set()
        self._holding: dict[NodeId, None] = {}  # in the order of success
        self._failures: dict[NodeId, Exception] = {}

    @property
    def is_reached(self) -> bool:
        """Whether enough nodes have this chunk on disk for the version to be committed."""
        return len(self._holding) >= self.needed

    @property
    def has_spare_node(self) -> bool:
        """Whether the quorum could still be reached if one more node failed."""
        return len(self._holding) + len(self._in_progress) + len(self._untried) > self.needed

    @property
    def holding(self) -> tuple[NodeId, ...]:
        """The nodes that have the chunk on disk."""
        return tuple(self._holding)

    @property
    def failures(self) -> Mapping[NodeId, Exception]:
        """The nodes that failed, and their errors."""
        return self._failures

    def take(self) -> tuple[NodeId, ...]:
        """Return the next nodes to send the chunk to, best first, and mark them as in progress.

        Each node is returned only once. The result is empty if enough nodes are in progress or done, or if none is
        left.
        """
        count = self.copies - len(self._holding) - len(self._in_progress)
        taken = self._untried[: max(0, count)]
        del self._untried[: len(taken)]
        self._in_progress.update(taken)
        return tuple(taken)

    def succeed(self, node: NodeId) -> None:
        """Record that `node` has the chunk on disk. Reporting this twice counts once."""
        self._forget(node)
        self._holding[node] = None

    def fail(self, node: NodeId, error: Exception) -> None:
        """Record that `node` could not store the chunk, or is out or removed, so that `take` returns another node."""
        self._forget(node)
        self._failures[node] = error

    def retry(self, nodes: Sequence[NodeId]) -> None:
        """Make these nodes available to `take` again, after all untried nodes."""
        for node in nodes:
            if node not in self._holding and node not in self._in_progress and node not in self._untried:
                self._failures.pop(node, None)
                self._untried.append(node)

    def _forget(self, node: NodeId) -> None:
        self._in_progress.discard(node)
        self._holding.pop(node, None)
        self._failures.pop(node, None)
        if node in self._untried:
            self._untried.remove(node)
