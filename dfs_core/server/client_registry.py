"""Keep the gateways, drives and synced folders that clients have registered with this node, while they run."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import TypeVar

from dfs_core.encoding.control_messages import RunningDrive, WatchedFolder
from dfs_core.model.ids import NodeId
from dfs_core.replication.event_bus import EventBus
from dfs_core.server.node_facts import ClientFacts

GATEWAYS_MAX, DRIVES_MAX, WAITING_MAX, ADDRESS_LENGTH_MAX = 256, 16, 32, 200  # limits for each node's report

Item = TypeVar("Item")


class ClientRegistry:
    """The registrations of this node's clients. Each lasts as long as its `with` block."""

    def __init__(self, events: EventBus) -> None:
        self._events = events
        self._gateways: list[str] = []
        self._drives: list[RunningDrive] = []
        self._folders: list[tuple[NodeId, WatchedFolder]] = []

    def gateway(self, url: str) -> AbstractContextManager[None]:
        if len(self._gateways) == GATEWAYS_MAX:
            self._events.record("warning", f"more than {GATEWAYS_MAX} gateways use this node; the rest are not listed")
        return _listed(url[:ADDRESS_LENGTH_MAX], self._gateways)

    def drive(self, drive: RunningDrive) -> AbstractContextManager[None]:
        shortened = RunningDrive(
            drive.url[:ADDRESS_LENGTH_MAX],
            drive.fingerprint[:ADDRESS_LENGTH_MAX],
            drive.by_node,
            drive.public_url[:ADDRESS_LENGTH_MAX],
            drive.own_url[:ADDRESS_LENGTH_MAX],
            drive.own_fingerprint[:ADDRESS_LENGTH_MAX],
        )
        return _listed(shortened, self._drives)

    def folder(self, machine: NodeId, folder: WatchedFolder) -> AbstractContextManager[None]:
        return _listed((machine, folder), self._folders)

    def urls(self) -> list[str]:
        """Return the addresses of all gateways and drives."""
        return [*self._gateways, *(each.url for each in self._drives)]

    def folders(self) -> list[tuple[NodeId, WatchedFolder]]:
        """Return each synced folder with the machine that syncs it."""
        return list(self._folders)

    def facts(self) -> ClientFacts:
        folders = [folder for _, folder in self._folders]
        waiting = {folder.waits_on[:ADDRESS_LENGTH_MAX] for folder in folders if folder.waits_on}
        return ClientFacts(
            gateways=self._gateways[:GATEWAYS_MAX],
            drives=self._drives[:DRIVES_MAX],
            folders=folders,
            waiting=sorted(waiting)[:WAITING_MAX],
        )


@contextmanager
def _listed(item: Item, items: list[Item]) -> Iterator[None]:
    items.append(item)
    try:
        yield
    finally:
        items.remove(item)
