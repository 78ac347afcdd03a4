"""Implement --read-only by refusing every call that would change the cluster or a node process."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from dfs_tui.cluster.connect import LazySource
from dfs_tui.cluster.source import ClusterSource, SourceError

R = TypeVar("R")
REFUSAL = "this dashboard was opened with --read-only"
READ_METHODS = frozenset((  # allowed methods of a client or supervisor; all others are refused
    "copies", "grouped_bytes_max", "jobs", "kept_since", "list_access", "list_level", "log", "node_version",
    "operators", "page_deleted", "page_found", "page_history", "page_keys", "peers", "preview_layout", "retrieve",
    "retrieve_files", "retrieve_path", "retrieve_stream", "space", "stat", "status", "sync_checkpoint",
    "unreadable_keys", "alerts", "layout", "list_links", "settings", "quotas", "examine", "dismissed_suggestions",
    "missing_files", "page_newest", "is_limited", "permission",
))  # fmt: skip


class ReadOnlyProxy:
    """A proxy for a client or a `Supervisor` that allows only read methods and raises SourceError for all others."""

    def __init__(self, client: object) -> None:
        self._client = client

    def __getattr__(self, name: str) -> Any:
        if name not in READ_METHODS:
            raise SourceError(REFUSAL)
        return getattr(self._client, name)


class ReadOnlySource(LazySource):
    """A wrapper around a source that refuses changes and never stops nodes."""

    started_here = ()

    def __init__(self, source: ClusterSource) -> None:
        super().__init__(lambda: source)
        self._source = source

    async def call(self, use: Callable[[Any], Awaitable[R]], link: str = "", **how: Any) -> R:
        return await super().call(lambda client: use(ReadOnlyProxy(client)), link, **how)

    async def manage(self, operation: Callable[[Any], Awaitable[R]]) -> R:
        return await super().manage(lambda nodes: operation(ReadOnlyProxy(nodes)))

    async def unlock(self, secret: str) -> None:
        raise SourceError(REFUSAL)

    async def close(self, *, stop_nodes: bool) -> None:
        await super().close(stop_nodes=False)
