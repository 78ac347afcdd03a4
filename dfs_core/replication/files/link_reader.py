"""Read the drive's links with their paths, and tell which have ended.

`catalog/link_rule.py` decides whether a link is paused. Every link that could work again must stay listed. Its record
is deleted once the history has nothing at the path, so that it does not keep a purged name.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress

from dfs_core.catalog.link_queries import LinkRecord
from dfs_core.crypto.access_keys import open_secret, secret_access_key
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.link_messages import LinkEntry, LinkFound
from dfs_core.errors import SealBroken
from dfs_core.replication.log.node_context import FullContext


class LinkReader:
    """Its methods do blocking I/O."""

    def __init__(self, context: FullContext, secrets: Callable[[], ClusterSecrets]) -> None:
        self._context = context
        self._secrets = secrets

    def find(self, id_: str) -> LinkFound | None:
        """Return a link with its secret, or None if it has ended. Raises SealBroken if its path cannot be decrypted."""
        record = self._context.catalog.link(id_)
        return self._found(record) if record else None

    def valid(self, issuer_id: str = "") -> list[LinkFound]:
        """Return the links that have not ended: all, or those of one access key."""
        records = (each for each in self._context.catalog.links() if issuer_id in ("", each.issuer_id))
        return [*filter(None, map(self._found, records))]

    def paused(self) -> list[LinkEntry]:
        """Return the paused links. It decrypts nothing for those that are known to work."""
        links = []
        for record in self._context.catalog.possibly_paused_links():
            with suppress(SealBroken):  # this node does not have the newest cluster secret yet
                found = self._found(record)
                if found and found.link.paused:
                    links.append(found.link)
        return links

    def ended_ids(self, trusted_wall: float) -> list[str]:
        """Return the ids of the links whose records can be deleted. `trusted_wall` is from `ClockTrust`."""
        return [record.id for record, path in self._readable() if self._has_ended(record, path, trusted_wall)]

    def untracked(self) -> dict[str, str]:
        """Return the path of each link that has not ended and has no row in the table `link_state`, by its id."""
        found = self._readable(only_untracked=True)
        wall = self._context.clock.wall()
        return {record.id: path for record, path in found if not self._has_ended(record, path, wall)}

    def _found(self, record: LinkRecord) -> LinkFound | None:
        if record.expires_ms <= self._context.clock.wall() * 1000:
            return None
        catalog, path = self._context.catalog, self._path(record)
        state = catalog.link_state(record.id, path)
        if state is None:
            return None
        issuer, times = (record.issuer, record.issuer_id), (record.created_ms, record.expires_ms)
        resumable = state.is_paused and catalog.path_exists(path)
        entry = LinkEntry(record.id, path, *issuer, *times, state.is_paused, resumable)
        secret = secret_access_key(record.id, secrets=self._secrets(), epoch=record.epoch)
        return LinkFound(entry, secret, since=state.since)

    def _readable(self, *, only_untracked: bool = False) -> Iterator[tuple[LinkRecord, str]]:
        catalog = self._context.catalog
        for record in catalog.untracked_links() if only_untracked else catalog.links():
            with suppress(SealBroken):  # this node does not have the newest cluster secret yet
                yield record, self._path(record)

    def _path(self, record: LinkRecord) -> str:
        cluster = self._context.cluster
        return open_secret(record.sealed_path, key_id=record.id, secrets=self._secrets(), cluster_id=cluster)

    def _has_ended(self, record: LinkRecord, path: str, wall: float) -> bool:
        return record.expires_ms <= wall * 1000 or not self._context.catalog.path_exists(path, or_in_history=True)
