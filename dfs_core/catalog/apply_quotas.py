"""Record the quotas of folders, and keep their use exact with every change of a current version.

Applying never refuses a version because of a quota. Its node has checked that before (`server/space/quota_check.py`).
"""

from __future__ import annotations

from dfs_core.catalog.apply_context import ApplyContext, require, require_level, require_valid
from dfs_core.catalog.listing import key_range
from dfs_core.catalog.schema import Rows
from dfs_core.encoding.commands import Outcome, SetQuota
from dfs_core.model.copies.layout import LEVEL_QUOTAS
from dfs_core.model.ids import check_key, is_hidden
from dfs_core.model.space.quotas import QUOTA_BYTES_MAX, Quota, enclosing


def set_quota(context: ApplyContext, command: SetQuota) -> Outcome:
    """Set or remove the quota of a folder. A new one reads the size of every file in the folder."""
    require_level(context, LEVEL_QUOTAS)
    require_valid(lambda: check_key(command.path))
    require(not is_hidden(f"{command.path}/"), "a hidden folder cannot have a quota")
    require(0 <= command.quota_bytes <= QUOTA_BYTES_MAX, f"a quota must be at most {QUOTA_BYTES_MAX} bytes")
    rows = context.rows
    if command.quota_bytes:
        before = rows.quotas.get(command.path)
        used = before.used_bytes if before else _size_of(rows, command.path)
        rows.set_quota(command.path, Quota(command.quota_bytes, used, command.moved_from))
    else:
        rows.set_quota(command.path, None)
    return context.applied()


def count_use(rows: Rows, key: str, added_bytes: int) -> None:
    """Add to the use of each folder with a quota that contains `key`."""
    for folder in enclosing(rows.quotas, key):
        quota = rows.quotas[folder]
        rows.set_quota(folder, Quota(quota.quota_bytes, quota.used_bytes + added_bytes, quota.moved_from))


def _size_of(rows: Rows, folder: str) -> int:
    # The size index is no part of the logical content, so an outcome must not depend on it.
    where, values = key_range(f"{folder}/", "")
    query = f"SELECT coalesce(sum(size), 0) FROM current CROSS JOIN version USING (key, number) WHERE {where}"
    return int(rows.execute(query, values).fetchall()[0][0])
