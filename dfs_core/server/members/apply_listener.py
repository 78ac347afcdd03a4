"""React to applied log entries: update this node's member list and settings, and notify watchers of changed keys.

Applying entries never waits for this: changes are queued, and a separate task reads them from the catalog. The queue of
keys is bounded, so key events can be dropped. A change of the member list is never missed, because the list is always
read as a whole.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence

from dfs_core.catalog.apply_context import ApplyResult, KeyChanged, MembersChanged, SettingChanged
from dfs_core.encoding.control_messages import EventsDropped, KeyEntry
from dfs_core.encoding.control_messages import KeyChanged as KeyChangedEvent
from dfs_core.limits import EVENTS_PENDING_MAX
from dfs_core.model.history.file_version import Version
from dfs_core.model.ids import is_hidden
from dfs_core.replication.log.member_list import members_in
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.files.key_describer import KeyDescriber

_MISSED_PAGE_ROWS = 256


class ApplyListener:
    """Propagate catalog changes to the member list, the settings and the event bus."""

    def __init__(
        self,
        context: FullContext,
        describer: KeyDescriber,
        settings: Callable[[Mapping[str, int]], None],
        purged: Callable[[set[str]], None],
    ) -> None:
        """`settings` is called with the cluster's settings at startup and after each change, `purged` with keys."""
        self._catalog, self._members, self._events = context.catalog, context.members, context.events
        self._describer, self._settings, self._purged = describer, settings, purged
        self._keys: dict[tuple[str, int], None] = {}
        self._dropped = 0
        self._reload = True
        self._wake = asyncio.Event()
        self._reloading = asyncio.Lock()

    def applied(self, results: Sequence[ApplyResult]) -> None:
        """Queue the changes made by newly applied entries. Runs in the event loop."""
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
        """Schedule a reload after a snapshot has replaced the catalog.

        The changed keys are unknown, so watchers are notified that events were dropped.
        """
        self._events.publish(EventsDropped(1))
        self._reload = True
        self._wake.set()

    async def run(self) -> None:
        """Load the members and settings, then propagate each change until cancelled."""
        while True:
            if self._reload:
                self._reload = False
                await self.reload()
            keys, self._keys = list(self._keys), {}
            if keys:
                await self._publish(keys)
            if not self._keys and not self._reload:
                self._wake.clear()
                await self._wake.wait()

    async def reload(self) -> None:
        """Read the members and settings from the catalog. On return, they reflect every entry applied before the
        call.
        """
        async with self._reloading:  # keeps an older read from overwriting a newer one
            known = await asyncio.to_thread(members_in, self._catalog)
            cluster = await asyncio.to_thread(self._catalog.cluster)
            self._members.offer(known)
            if cluster is not None:
                self._settings(cluster.settings)

    async def members_applied(self) -> None:
        """Return once the member list reflects every entry applied before the call. Usually that is at once."""
        if self._reload or self._reloading.locked():
            await self.reload()

    async def missed(self, since: int) -> AsyncGenerator[KeyChangedEvent, None]:
        """Yield an event for each stored version with a number above `since`, in log order."""
        while found := await asyncio.to_thread(self._catalog.stored_after, since, _MISSED_PAGE_ROWS):
            for version in found:
                if not is_hidden(version.key):
                    yield KeyChangedEvent(self._describer.entry(version))
            since = found[-1].number

    async def _publish(self, keys: list[tuple[str, int]]) -> None:
        if purged := {key for key, number in keys if not number}:
            self._purged(purged)
        if not self._events.watched:  # reading each version back would add a tenth to the cost of storing it
            self._dropped = 0
            return
        for version in await asyncio.to_thread(self._versions, keys):
            self._events.publish(KeyChangedEvent(self._describer.entry(version)))
        for key, number in keys:
            if not number:  # a purged key has no row left to read
                self._events.publish(KeyChangedEvent(KeyEntry(key, 0, 0, 0, 0, 0, 0, removed=True)))
        if self._dropped:
            count, self._dropped = self._dropped, 0
            self._events.publish(EventsDropped(count))

    def _versions(self, keys: list[tuple[str, int]]) -> list[Version]:
        found = (self._catalog.version(key, number) for key, number in keys)
        return [version for version in found if version is not None]
