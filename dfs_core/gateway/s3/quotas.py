"""Refuse an upload before its body is read, and keep a refusal from revealing the folders of others."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from dfs_core.client import Client, QuotaExceeded

NO_QUOTAS_TTL_S = 1.0


class EarlyQuotaCheck:
    """Queries the node before an upload, but only once a second while the cluster has no quota."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._skips_until = 0.0

    async def check(self, key: str, size: int, part: str = "") -> None:
        """Raise QuotaExceeded as `Client.check_quota` does. The caller has authorized writing to `key`."""
        now = asyncio.get_running_loop().time()
        if now < self._skips_until:
            return
        if not await self._client.check_quota(key, max(size, 0), part=part):
            self._skips_until = now + NO_QUOTAS_TTL_S


async def disclose(error: BaseException, may_list_folder: Callable[[str], Awaitable[bool]]) -> None:
    """Make the folder and the sizes of a QuotaExceeded public, if the requester could add them up from a listing."""
    if isinstance(error, QuotaExceeded) and await may_list_folder(error.folder):
        error.reword(error.explanation._replace(public_problem=""))
