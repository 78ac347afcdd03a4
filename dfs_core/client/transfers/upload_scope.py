"""A block of code that learns the id of each upload before it is sent.

A node may commit an upload whose task was cancelled, or whose program was killed. With the id, `Client.settle` finds
out. As in `read_scope`, the block includes the tasks that it starts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dfs_core.encoding.control_messages import SmallFile, StoreFile

BeforeSending = Callable[[dict[str, bytes]], None]
_before_sending: ContextVar[BeforeSending | None] = ContextVar("before_sending", default=None)


@contextmanager
def track_uploads(before_sending: BeforeSending) -> Iterator[None]:
    """Call `before_sending` with the upload ids, by key, of each request in the block that stores files."""
    token = _before_sending.set(before_sending)
    try:
        yield
    finally:
        _before_sending.reset(token)


def record_uploads(files: Iterable[SmallFile | StoreFile]) -> None:
    """Tell the enclosing `track_uploads` block that `files` are sent next."""
    if (before_sending := _before_sending.get()) is not None:
        before_sending({file.key: file.id for file in files})
