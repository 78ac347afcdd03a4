"""The titles and units with which the dashboard shows the cluster's settings."""

from __future__ import annotations

from dfs_core.client.texts.setting_text import format_with_unit

TITLE_WIDTH = 44  # what a window of 80 columns has beside the value and the default
TITLES = {
    "copies": "Copies of each file",
    "chunk_bytes": "Size of the pieces (chunks) of new files",
    "compress": "Compress new files",
    "out_ms": "Rebuild the copies of an absent node after",
    "grace_ms": "Keep data that no file needs for",
    "history_versions": "Versions of each file that are always kept",
    "history_ms": "Keep other old versions for",
    "removed_ms": "Keep deleted files for",
    "repair_bytes_s": "Speed limit of repairs, for each node",
    "scrub_ms": "Check all stored data for damage every",
    "snapshot_ms": "Back up the list of files within",
    "upload_silence_ms": "Keep an interrupted upload for",
    "unlock_within": "Autolock: unlock a node that was away up to",
    "unlock_from": "Autolock: unlock a node that asks from",
}


def title_of(name: str) -> str:
    """Return the title of a setting, or its name if only a node of a later release knows it."""
    return TITLES.get(name, name)


def shown_value(name: str, value: int) -> str:
    """Return the value with its unit."""
    if name.endswith("_bytes_s"):
        return f"{format_with_unit(name, value)}/s" if value else "0 (no limit)"
    return format_with_unit(name, value)
