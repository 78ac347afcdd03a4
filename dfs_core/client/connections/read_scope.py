"""Blocks of code in which reads must be confirmed by a majority, or in which stale reads are recorded.

A node that reaches no leader responds from its own catalog and marks the response as stale. Many calls of `Client`
return plain values that cannot carry this mark, and functions such as `retrieve_folder` make many calls. So the choice
belongs to a block of code: it applies to every client in the block, to `SyncClient` and fsspec too, and to the tasks
that the block starts. Code that changes anything because of what it has read must read within `confirmed_reads`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar

from dfs_core.limits import COMMIT_TIMEOUT_S

OTHER_NODES_S = 1.0  # for asking the other nodes, if a read need not wait for a lost majority to return


class TrackedReads:
    """The result of `track_reads`. `stale` becomes true as soon as a read in the block returns a stale result."""

    def __init__(self, on_stale: Callable[[], None] | None = None) -> None:
        self.stale, self._on_stale = False, on_stale

    def _record(self) -> None:
        was_stale, self.stale = self.stale, True
        if self._on_stale is not None and not was_stale:
            self._on_stale()


class Demand:
    """The state of a `confirmed_reads` block. `link` is the connection on which its last read was confirmed."""

    def __init__(self, wait_s: float) -> None:
        self.wait_s = wait_s
        self.link: object = None


_demand: ContextVar[Demand | None] = ContextVar("demand", default=None)
_trackers: ContextVar[tuple[TrackedReads, ...]] = ContextVar("trackers", default=())
_own_folders_only: ContextVar[bool] = ContextVar("own_folders_only", default=False)


@contextmanager
def confirmed_reads(wait_s: float = COMMIT_TIMEOUT_S) -> Iterator[None]:
    """Make every read in the `with` block return a result that a majority has confirmed, or raise NoMajority.

    Like every read, it waits for a slow cluster while the client's node is connected to a majority. If the node gives
    up, the read waits up to `wait_s` more for a leader. Meanwhile the client tries the other nodes that it may use, and
    moves to the first that has a leader. A NotFound error also needs a majority's confirmation. Reading a version by
    its number needs no confirmation, because a version never changes.
    """
    token = _demand.set(Demand(wait_s))
    try:
        yield
    finally:
        _demand.reset(token)


def confirmed_if(is_needed: bool) -> AbstractContextManager[None]:
    """Return a `confirmed_reads` block if `is_needed` is true and the caller is not in such a block already."""
    return confirmed_reads() if is_needed and current_demand() is None else nullcontext()


@contextmanager
def track_reads(on_stale: Callable[[], None] | None = None) -> Iterator[TrackedReads]:
    """Record whether any read in the `with` block returns a stale result or raises a stale NotFound.

    Use `with track_reads() as reads:`, then test `reads.stale`. `on_stale` is called at the first such read.
    """
    reads = TrackedReads(on_stale)
    token = _trackers.set((*_trackers.get(), reads))
    try:
        yield reads
    finally:
        _trackers.reset(token)


@contextmanager
def own_folders_only() -> Iterator[None]:
    """Let an operator that is limited to folders list the folders above them, with only its own files.

    This is for code that shows files. Code that compares or deletes would take the other files for deleted.
    """
    token = _own_folders_only.set(True)
    try:
        yield
    finally:
        _own_folders_only.reset(token)


def wants_own_folders_only() -> bool:
    return _own_folders_only.get()


def current_demand() -> Demand | None:
    """Return the state of the innermost `confirmed_reads` block, or None outside of such a block."""
    return _demand.get()


def is_tracked() -> bool:
    """Return whether the caller runs within `track_reads`."""
    return bool(_trackers.get())


def record_stale_read() -> None:
    """Mark all enclosing `track_reads` blocks as stale."""
    for reads in _trackers.get():
        reads._record()
