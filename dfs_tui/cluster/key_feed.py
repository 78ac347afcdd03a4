"""Keep the dashboard's list of keys equal to the catalog, with one listing and the changes that follow it.

Changes are taken only from the node that delivered the listing. Every node reports every change, but at its own pace:
a node that has just joined reports the whole history, including files that were removed long ago. Whenever a change may
have been missed, the keys are listed again. `KeyListing` makes the requests of one listing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence

from dfs_core.client import Client
from dfs_core.client.connections.read_scope import own_folders_only, track_reads
from dfs_tui.cluster import events
from dfs_tui.cluster.key_listing import Call, KeyListing
from dfs_tui.cluster.node_link import NodeLink
from dfs_tui.cluster.shared_value_types import Level, Scope
from dfs_tui.cluster.source import Clock, Emit, SourceError

RETRY_S = 1.0
ELECTION_S = 2.0  # after an election, the nodes learn of the new leader within this time


class KeyFeed:
    """Chooses the node to follow, and lists its keys. `call` sends a request through the connection with a name."""

    def __init__(self, links: Mapping[str, NodeLink], clock: Clock, call: Call, emit: Emit) -> None:
        self._links, self._clock, self._call, self._emit = links, clock, call, emit
        self.wanted_first: Sequence[Scope] = (Scope(""),)  # the dashboard starts in the top folder
        self._name = ""
        self._client: Client | None = None  # of the followed connection; a reconnect creates a new one
        self._missed = True  # changes may have been missed since the last listing began
        self._stale = False  # no leader confirmed the last listing
        self._wake = asyncio.Event()

    @property
    def followed_name(self) -> str:
        """The name of the connection whose changes apply to the list, or "" before the first listing."""
        return self._name

    def links_changed(self) -> None:
        """Check the followed connection, because one has opened or closed, or its node has gained or lost a leader."""
        self._wake.set()

    def events_dropped(self, name: str) -> None:
        """List the keys again if the connection `name`, which has missed events, is the followed one."""
        if name == self._name:
            self.list_again()

    def list_again(self) -> None:
        """Start a new listing, after the one that is running."""
        self._missed = True
        self._wake.set()

    async def run(self) -> None:
        """List the keys whenever that is needed, until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            if self._is_cut_off():
                await self._clock.sleep(ELECTION_S)
            if (link := self._best_link()) is None or not link.has_catalog or not self._needs_listing(link):
                continue
            self._name, self._client, self._missed = link.name, link.client, False
            try:
                with track_reads() as reads, own_folders_only():
                    await KeyListing(self._call, link.name, self._emit).run(lambda: self.wanted_first)
                self._stale = reads.stale
            except SourceError as error:
                if self._followed() is not None:  # a lost link is reported already
                    self._emit(events.Noted(Level.WARNING, f"The files could not be listed: {error}"))
                await self._clock.sleep(RETRY_S)
                self.list_again()

    def _followed(self) -> NodeLink | None:
        link = self._links.get(self._name)
        return link if link is not None and link.client is not None and link.client is self._client else None

    def _best_link(self) -> NodeLink | None:
        connected = (link for link in self._links.values() if link.client is not None)
        return max(connected, key=lambda link: (link.has_catalog, link.has_leader, link.leads), default=None)

    def _is_cut_off(self) -> bool:
        """Return whether the followed node has no leader although another node has one."""
        followed, best = self._followed(), self._best_link()
        return followed is not None and best is not None and best.has_leader and not followed.has_leader

    def _needs_listing(self, best: NodeLink) -> bool:
        return self._missed or self._followed() is None or self._is_cut_off() or (self._stale and best.has_leader)
