"""Counts the copies of one chunk during a store."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from dfs_core.model.ids import NodeId


class WriteQuorum:
    """The answers about one chunk during a store: `copies` are wanted, `needed` of them before the commit.

    Nodes are given in placement order. `take()` returns the nodes to ask: at first as many as copies are wanted, later
    one for each that failed. Transfers in progress continue after `needed` successes, and resync makes the copies that
    are still missing. A success after a failure, usually a timeout, counts.
    """

    def __init__(self, nodes: Sequence[NodeId], *, copies: int, needed: int) -> None:
        if needed < 1 or copies < 0:
            raise ValueError(f"cannot count {needed} of {copies} copies")
        self.copies, self.needed = max(copies, needed), needed
        self._untried = list(dict.fromkeys(nodes))
        self._asked: set[NodeId] = set()
        self._holding: dict[NodeId, None] = {}  # in the order of success
        self._failures: dict[NodeId, Exception] = {}

    @property
    def is_enough(self) -> bool:
        """Whether the version can be committed, as far as this chunk is concerned."""
        return len(self._holding) >= self.needed

    @property
    def holding(self) -> tuple[NodeId, ...]:
        """The nodes that have the chunk on disk."""
        return tuple(self._holding)

    @property
    def failures(self) -> Mapping[NodeId, Exception]:
        """The nodes that failed, and their errors."""
        return self._failures

    def take(self) -> tuple[NodeId, ...]:
        """The nodes to ask now, best first, each only once. Empty if enough are being asked or none is left."""
        count = self.copies - len(self._holding) - len(self._asked)
        taken = self._untried[: max(0, count)]
        del self._untried[: len(taken)]
        self._asked.update(taken)
        return tuple(taken)

    def succeed(self, node: NodeId) -> None:
        """`node` has the chunk on disk. Reporting this twice counts once."""
        self._forget(node)
        self._holding[node] = None

    def fail(self, node: NodeId, error: Exception) -> None:
        """`node` could not store the chunk, or is out or removed: another one may be asked."""
        self._forget(node)
        self._failures[node] = error

    def again(self, nodes: Sequence[NodeId]) -> None:
        """These nodes can be asked again, after all others."""
        for node in nodes:
            if node not in self._holding and node not in self._asked and node not in self._untried:
                self._failures.pop(node, None)
                self._untried.append(node)

    def _forget(self, node: NodeId) -> None:
        self._asked.discard(node)
        self._holding.pop(node, None)
        self._failures.pop(node, None)
        if node in self._untried:
            self._untried.remove(node)
