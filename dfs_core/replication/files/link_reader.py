"""Decide which links of the drive have ended. A link ends when it expires, or when nothing is left at its path.

The second rule keeps a purged name from staying in the catalog, and a later file of that name from being shared.
"""

from __future__ import annotations

from collections.abc import Callable

from dfs_core.catalog.link_queries import LinkRecord
from dfs_core.crypto.access_keys import open_secret
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.link_messages import LinkEntry
from dfs_core.errors import SealBroken
from dfs_core.replication.log.node_context import FullContext


class LinkReader:
    """Its methods do blocking I/O."""

    def __init__(self, context: FullContext, secrets: Callable[[], ClusterSecrets]) -> None:
        self._context = context
        self._secrets = secrets

    def entry(self, record: LinkRecord) -> LinkEntry | None:
        """Return the link with its path, or None if it has ended. Raises SealBroken if the path cannot be decrypted."""
        context = self._context
        if record.expires_ms <= context.clock.wall() * 1000:
            return None
        path = open_secret(record.sealed_path, key_id=record.id, secrets=self._secrets(), cluster_id=context.cluster)
        if not context.catalog.path_exists(path):
            return None
        return LinkEntry(record.id, path, record.issuer, record.issuer_id, record.created_ms, record.expires_ms)

    def valid(self, issuer_id: str = "") -> list[LinkEntry]:
        """Return the links that have not ended: all, or those of one access key."""
        records = [each for each in self._context.catalog.links() if issuer_id in ("", each.issuer_id)]
        return [*filter(None, map(self.entry, records))]

    def ended_ids(self) -> list[str]:
        """Return the ids of the links whose records can be deleted."""
        ended = []
        for record in self._context.catalog.links():
            try:
                if self.entry(record) is None:
                    ended.append(record.id)
            except SealBroken:  # this node does not have the newest cluster secret yet
                continue
        return ended
