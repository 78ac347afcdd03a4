"""The words with which the command line and the dashboard show renames in the history of a file."""

from __future__ import annotations

from dfs_core.encoding.control_messages import KeyEntry


def rename_note(entry: KeyEntry, key: str) -> str:
    """Return the words that show a rename or an earlier name in the history of `key`, or "" if `entry` has neither."""
    if entry.renamed_to:
        return f"the file was moved to {entry.renamed_to}"
    if entry.renamed_from:
        return f"renamed from {entry.renamed_from}" + (f" to {entry.key}" if entry.key != key else "")
    return f"as {entry.key}" if entry.key != key else ""
