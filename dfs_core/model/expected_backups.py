"""The limits of an expected backup, which both the client and the node check."""

from __future__ import annotations

from dfs_core.errors import InvalidInput
from dfs_core.model.ids import check_key

EVERY_DAYS_MAX = 3650


def check_expectation(key: str, every_s: float) -> None:
    """Raise InvalidInput unless the cluster can expect a new version of `key` every `every_s` seconds."""
    if key.endswith("/"):
        raise folder_error(key)
    check_key(key)
    if not 1 <= every_s <= EVERY_DAYS_MAX * 86_400:
        raise InvalidInput(f"the time between two backups must be 1s to {EVERY_DAYS_MAX}d")


def folder_error(key: str) -> InvalidInput:
    return InvalidInput(f"{key!r} is a folder: name a file that every backup stores again, such as last-backup/laptop")
