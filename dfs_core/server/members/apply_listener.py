"""After entries were applied: updates this node's member list and settings, and tells watchers which keys changed.

Applying does not wait for this: changes are queued, and read from the catalog in a separate task. The queue of keys is
bounded. A changed member list is never missed, because it is always read as a whole.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence

from dfs_core.catalog.apply_context import Applied, KeyChanged, MembersChanged, SettingChanged
from dfs_core.encoding.control_messages import EventsDropped, KeyEntry
from dfs_core.encoding.control_messages import KeyChanged as KeyChangedEvent
from dfs_core.limits import EVENTS_PENDING_MAX
from dfs_core.model.ids import is_hidden
from dfs_core.model.version import Version
from dfs_core.replication.log.context import FullContext
from dfs_core.replication.log.members import members_in
from dfs_core.server.api.keys import KeyFacts

_MISSED_AT_ONCE = 256


class ApplyListener:
    """Passes changes of the catalog on to the other parts of the node."""

    def __init__(self, context: FullContext, facts: KeyFacts, settings: Callable[[Mapping[str, int]], None]) -> None:
        """`settings` is called with the cluster's settings at the start and after each change."""
        self._catalog, self._members, self._events = context.catalog, context.members, context.events
        self._facts, self._settings = facts, settings
        self._keys: dict[tuple[str, int], None] = {}
        self._dropped = 0
        self._reload = True
        self._wake = asyncio.Event()
        self._reloading = asyncio.Lock()

    def applied(self, results: Sequence[Applied]) -> None:
        """Queue the changes of applied entries. Called in the event loop."""
        for result in results:
            for change in result.changes:
                if isinstance(change, KeyChanged):
                    if is_hidden(change.key):
                        continue
                    if len(self._keys) < EVENTS_PENDING_MAX:
                        self._keys[change.key, change.number] = None
                    else:
                        self._dropped += 1
                elif isinstance(change, MembersChanged | SettingChanged):
                    self._reload = True
        if self._keys or self._reload:
            self._wake.set()

    def reload_soon(self) -> None:
        """Read everything again: a snapshot has replaced the catalog. Nobody knows which keys it changed."""
        self._events.publish(EventsDropped(1))
        self._reload = True
        self._wake.set()

    async def run(self) -> None:
        """Pass on the current state, then all changes, until cancelled."""
        while True:
            if self._reload:
                self._reload = False
                await self.reload()
            keys, self._keys = list(self._keys), {}
            if keys:
                await self._tell(keys)
            if not self._keys and not self._reload:
                self._wake.clear()
                await self._wake.wait()

    async def reload(self) -> None:
        """Read members and settings from the catalog. On return, this node follows everything applied before the
        call.
        """
        async with self._reloading:  # keeps two readings in their order
            known = await asyncio.to_thread(members_in, self._catalog)
            cluster = await asyncio.to_thread(self._catalog.cluster)
            self._members.offer(known)
            if cluster is not None:
                self._settings(cluster.settings)

    async def missed(self, since: int) -> AsyncGenerator[KeyChangedEvent, None]:
        """The changes whose versions are stored and have greater numbers than `since`, in the order of the log."""
        while found := await asyncio.to_thread(self._catalog.stored_after, since, _MISSED_AT_ONCE):
            for version in found:
                if not is_hidden(version.key):
                    yield KeyChangedEvent(self._facts.entry(version))
            since = found[-1].number

    async def _tell(self, keys: list[tuple[str, int]]) -> None:
        if not self._events.watched:  # reading each version again would cost a tenth of storing it
            self._dropped = 0
            return
        for version in await asyncio.to_thread(self._versions, keys):
            self._events.publish(KeyChangedEvent(self._facts.entry(version)))
        for key, number in keys:
            if not number:  # a purged key has no row that could be read
                self._events.publish(KeyChangedEvent(KeyEntry(key, 0, 0, 0, 0, 0, 0, removed=True)))
        if self._dropped:
            count, self._dropped = self._dropped, 0
            self._events.publish(EventsDropped(count))

    def _versions(self, keys: list[tuple[str, int]]) -> list[Version]:
        found = (self._catalog.version(key, number) for key, number in keys)
        return [version for version in found if version is not None]
