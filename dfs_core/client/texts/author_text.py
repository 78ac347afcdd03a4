"""The author of a version or tombstone, as the command line and the dashboard show it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_core.util.format import short_id

if TYPE_CHECKING:
    from dfs_core.encoding.control_messages import KeyEntry


def author_text(entry: KeyEntry) -> str:
    """Return the author's name, or its short id if the name is not known."""
    return entry.author or short_id(entry.stored_by)
