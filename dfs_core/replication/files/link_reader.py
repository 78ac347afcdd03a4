"""Decide which links of the drive work, are paused, or have ended.

A link names a path until it expires or its record is deleted. While nothing is stored there, it is only paused, because
an editor's save, Undo or a restore may bring the file back. Every link that could work again must stay listed.

The record is deleted once the history has nothing at the path either, so that it does not keep a purged name.
"""

from __future__ import annotations

from collections.abc import Callable

from dfs_core.catalog.link_queries import LinkRecord
from dfs_core.crypto.access_keys import open_secret, secret_access_key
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
        """Return the link, or None if it has expired. Raises SealBroken if its path cannot be decrypted."""
        context = self._context
        if record.expires_ms <= context.clock.wall() * 1000:
            return None
        path = open_secret(record.sealed_path, key_id=record.id, secrets=self._secrets(), cluster_id=context.cluster)
        paused = not context.catalog.path_exists(path)
        return LinkEntry(record.id, path, record.issuer, record.issuer_id, record.created_ms, record.expires_ms, paused)

    def valid(self, issuer_id: str = "") -> list[LinkEntry]:
        """Return the links that have not ended: all, or those of one access key."""
        return [*filter(None, map(self.entry, self.records(issuer_id)))]

    def records(self, issuer_id: str) -> list[LinkRecord]:
        """Return the records of one access key, or all for "". Some may have expired."""
        return [each for each in self._context.catalog.links() if issuer_id in ("", each.issuer_id)]

    def secret(self, record: LinkRecord) -> str:
        return secret_access_key(record.id, secrets=self._secrets(), epoch=record.epoch)

    def ended_ids(self) -> list[str]:
        """Return the ids of the links whose records can be deleted."""
        return [record.id for record in self._context.catalog.links() if self._is_obsolete(record)]

    def _is_obsolete(self, record: LinkRecord) -> bool:
        try:
            link = self.entry(record)
        except SealBroken:  # this node does not have the newest cluster secret yet
            return False
        return link is None or not self._context.catalog.path_exists(link.path, or_in_history=True)
