"""Rules for moving and copying folders that clients and nodes share."""

from __future__ import annotations

from collections.abc import Mapping

from dfs_core.errors import InvalidInput
from dfs_core.model.ids import check_key


def check_folders(source: str, target: str) -> None:
    """Raise InvalidInput unless `source` and `target` are valid folders, and neither contains the other."""
    one, other = f"{check_key(source)}/", f"{check_key(target)}/"
    if one.startswith(other) or other.startswith(one):
        raise InvalidInput(f"{source!r} and {target!r} are the same folder, or one contains the other")


def copies_at(numbers: Mapping[str, int], key: str) -> int:
    """Return the number of copies that applies to `key`: its own, or else that of the nearest folder above it.

    `numbers` maps keys and folders to their numbers. Its entry for the empty string is the cluster's default.
    """
    while key not in numbers:
        key = key.rpartition("/")[0]
    return numbers[key]
