"""Send Raft messages, but delay those that only announce a new commit index, since a later message often replaces them.

Without the delay, every batch of commands would cost an extra message to every follower. A follower needs the commit
index immediately only if it proposed the commands or is serving a read. The others receive it with the next entries, or
after `COMMIT_DELAY_S`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from dfs_core.model.consensus.raft_types import AppendEntries, Envelope

COMMIT_DELAY_S = 0.02


class RaftOutbox:
    """Sends Raft messages, and briefly delays commit-only messages to followers that are not waiting for them."""

    def __init__(self, send: Callable[[Envelope], None]) -> None:
        self._send = send
        self._delayed: dict[bytes, Envelope] = {}
        self._proposed: dict[bytes, int] = {}  # for each follower, the newest entry whose commit it is waiting for
        self._timer: asyncio.TimerHandle | None = None

    def proposed(self, follower: bytes, index: int) -> None:
        """Record that `follower` is waiting for the entry at `index` to be committed, so its messages are not
        delayed.
        """
        self._proposed[follower] = index

    def release(self, follower: bytes) -> None:
        """Send the delayed message for `follower` now, if there is one, because it needs the current commit index."""
        if delayed := self._delayed.pop(follower, None):
            self._send(delayed)

    def send(self, messages: Sequence[Envelope]) -> None:
        """Send `messages`. A message that only announces a commit index is delayed, unless its follower is waiting for
        it.
        """
        for envelope in messages:
            message, to = envelope.message, envelope.to
            if isinstance(message, AppendEntries):
                self._delayed.pop(to, None)  # superseded: this message carries the commit index too
                if message.quiet and not message.entries and to not in self._proposed:
                    self._delayed[to] = envelope
                    if self._timer is None:
                        self._timer = asyncio.get_running_loop().call_later(COMMIT_DELAY_S, self._send_delayed)
                    continue
                # A follower can commit only the entries that it has, which may not include the newest yet.
                reached = min(message.commit_index, message.previous_index + len(message.entries))
                if reached >= self._proposed.get(to, 0):
                    self._proposed.pop(to, None)
            self._send(envelope)

    def clear(self) -> None:
        """Discard all delayed messages. Call it when the leader changes or the node stops."""
        self._delayed, self._proposed = {}, {}
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _send_delayed(self) -> None:
        self._timer = None
        delayed, self._delayed = self._delayed, {}
        for envelope in delayed.values():
            self._send(envelope)
