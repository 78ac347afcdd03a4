"""The titles, explanations and units with which the dashboard shows the cluster's settings."""

from __future__ import annotations

from dfs_core.client import SettingEntry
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
# These replace the node's own explanations, which are written for the command line.
_EXPLANATIONS = {
    "grace_ms": "how long data stays on the disks after its last version is gone",
    "history_versions": "how many of a file's newest versions are kept, however old they are",
    "history_ms": "how long a replaced version can be restored, unless the file has very many versions",
    "removed_ms": "how long a deleted file can be restored",
    "snapshot_ms": "the longest time from a change to the next backup of the list of files",
}


def title_of(name: str) -> str:
    """Return the title of a setting, or its name if only a node of a later release knows it."""
    return TITLES.get(name, name)


def explanation_of(setting: SettingEntry) -> str:
    """Return what a setting means."""
    return _EXPLANATIONS.get(setting.name, setting.means)


def with_title(name: str, text: str) -> str:
    """Return a text of the command line with the title of the setting in place of its name, unless that is a word."""
    return text.replace(name, f'"{title_of(name)}"') if "_" in name else text


def shown_value(name: str, value: int) -> str:
    """Return the value with its unit."""
    if name.endswith("_bytes_s"):
        return f"{format_with_unit(name, value)}/s" if value else "0 (no limit)"
    return format_with_unit(name, value)
