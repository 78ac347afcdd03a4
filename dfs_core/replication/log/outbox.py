"""Messages of a leader that only say what is committed leave a moment later, and most of them never.

Each group of commands would cost one to every follower. Only who proposed commands, or reads, waits for it. The others
hear of it with the next entries, or after GATHER_S.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from dfs_core.model.raft_types import AppendEntries, Envelope

GATHER_S = 0.02


class RaftOutbox:
    """Sends the messages of Raft, and those for which nobody waits a moment later."""

    def __init__(self, send: Callable[[Envelope], None]) -> None:
        self._send = send
        self._held: dict[bytes, Envelope] = {}
        self._proposed: dict[bytes, int] = {}  # the newest entry of each follower that waits for its commit
        self._timer: asyncio.TimerHandle | None = None

    def proposed(self, follower: bytes, index: int) -> None:
        """`follower` waits until the entry at `index` is committed."""
        self._proposed[follower] = index

    def release(self, follower: bytes) -> None:
        """`follower` waits for what is committed now."""
        if held := self._held.pop(follower, None):
            self._send(held)

    def send(self, messages: Sequence[Envelope]) -> None:
        """Send them, or keep them for a moment."""
        for addressed in messages:
            message, to = addressed.message, addressed.to
            if isinstance(message, AppendEntries):
                self._held.pop(to, None)  # this one says it, too
                if message.quiet and not message.entries and to not in self._proposed:
                    self._held[to] = addressed
                    if self._timer is None:
                        self._timer = asyncio.get_running_loop().call_later(GATHER_S, self._send_held)
                    continue
                # A follower without the newest entries yet can commit only those before them.
                reached = min(message.commit_index, message.previous_index + len(message.entries))
                if reached >= self._proposed.get(to, 0):
                    self._proposed.pop(to, None)
            self._send(addressed)

    def forget(self) -> None:
        """The leadership has changed, or the node ends."""
        self._held, self._proposed = {}, {}
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _send_held(self) -> None:
        self._timer = None
        held, self._held = self._held, {}
        for addressed in held.values():
            self._send(addressed)
