"""Read the quotas in the form that `quota_growth.py` takes, to predict whether several steps will fit."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import TYPE_CHECKING

from dfs_core.errors import NotFound
from dfs_core.model.space.quotas import Quota, Quotas
from dfs_core.quota_growth import RECENT_S

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client

_ROWS_MAX = 100


async def quotas_by_folder(client: Client) -> Quotas:
    return {each.path: Quota(each.quota_bytes, each.used_bytes) for each in await client.quotas()}


async def largest_recent_size(client: Client, key: str) -> int:
    """Return the size that a quota lets the name `key` get back, or 0."""
    since_ms = (time.time() - RECENT_S) * 1000
    largest = 0
    with suppress(NotFound):
        for row in (await client.page_history(key, limit=_ROWS_MAX)).entries:
            largest = max(largest, row.size)
            if row.stored_ms < since_ms:
                break
    return largest
