"""Read the quotas in the form that `quota_growth.py` takes, to predict whether several steps will fit."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_core.model.quotas import Quota, Quotas

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client


async def quotas_by_folder(client: Client) -> Quotas:
    return {each.path: Quota(each.quota_bytes, each.used_bytes) for each in await client.quotas()}
