"""Keep decrypted content for a moment if it is likely to be needed again, such as the rest of a partly read chunk.

All transfers share one cache of a fixed size, so a stalled transfer keeps nothing for itself. Only a caller that has
read a version's manifest can name an entry. The cache therefore serves nothing that the catalog would not.
"""

from __future__ import annotations

import asyncio
from collections.abc import Hashable

from dfs_core.limits import RECENT_CONTENT_BYTES, RECENT_CONTENT_S

_ENTRIES_MAX = 256


class RecentContent:
    """A cache that drops each entry after RECENT_CONTENT_S, or the least recently used one if it is full."""

    def __init__(self) -> None:
        self._entries: dict[Hashable, tuple[memoryview, asyncio.TimerHandle]] = {}  # the most recently used last
        self._bytes = 0

    def get(self, key: Hashable) -> memoryview | None:
        entry = self._entries.pop(key, None)
        if entry is None:
            return None
        self._entries[key] = entry
        return entry[0]

    def put(self, key: Hashable, content: memoryview) -> None:
        self.drop(key)
        self._entries[key] = content, asyncio.get_running_loop().call_later(RECENT_CONTENT_S, self.drop, key)
        self._bytes += len(content)
        while self._bytes > RECENT_CONTENT_BYTES or len(self._entries) > _ENTRIES_MAX:
            self.drop(next(iter(self._entries)))

    def drop(self, key: Hashable) -> None:
        if (entry := self._entries.pop(key, None)) is not None:
            content, timer = entry
            timer.cancel()
            self._bytes -= len(content)
