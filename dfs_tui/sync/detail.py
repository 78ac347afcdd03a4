"""The sections below the synced folders: the state and the settings of the selected folder, and what a sync does."""

from __future__ import annotations

from dfs_core.sync.service.status_text import summary
from dfs_tui.key_names import KEY_OF
from dfs_tui.sync.state import FolderWithState
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.sections import Section, labelled, paragraph

_DIRECTIONS = {"up": "only to the cluster", "down": "only from the cluster", "both": "both ways"}


def state_section(one: FolderWithState, width: int) -> Section:
    """Return the state of a folder, as the sync service last reported it."""
    state = one.state
    pending = f"{fmt.plural(state.pending_files, 'file')}, {fmt.size(state.pending_bytes)}"
    fields = (
        ("state", summary(state, one.folder.direction)),
        ("since", _when(state.since_ms, "")),
        ("last run", _when(state.run_ms, "never")),
        ("compared", _when(state.compared_ms, "never")),
        ("files", f"{fmt.count(state.files)} on both sides"),
        ("pending", pending if state.pending_files else "nothing"),
        ("excluded", fmt.count(state.excluded) if state.excluded else "nothing"),
        ("conflicts", fmt.count(len(state.conflicts)) if state.conflicts else "none"),
    )
    return Section("State", [line for label, text in fields for line in labelled(label, text, width)])


def settings_section(one: FolderWithState, width: int) -> Section:
    """Return the settings with which a folder was added."""
    folder = one.folder
    fields = (
        ("directory", fmt.tilde(folder.path)),
        ("in cluster", f"{folder.key}/"),
        ("direction", _DIRECTIONS.get(folder.direction, folder.direction)),
        ("deletions", "are synced" if folder.delete else "are not synced"),
        ("excludes", "  ".join([*folder.excludes, *["cache directories"] * folder.exclude_caches])),
        ("includes", "  ".join(folder.includes)),
        *([("limit", fmt.rate(folder.limit_rate))] if folder.limit_rate else []),
        ("added", _when(folder.added_ms, "")),
    )
    return Section("Settings", [line for label, text in fields for line in labelled(label, text, width)])


def conflicts_section(width: int) -> Section:
    """Return an explanation of conflicts."""
    text = (
        "If a file has changed on two machines, both versions are kept, and this tab gets a mark. "
        "Enter on the conflict shows the two side by side, so that you can keep one or both."
    )
    return Section("Conflicts", paragraph(text, width))


def service_section(width: int) -> Section:
    """Return an explanation of the sync service."""
    text = (
        "A service on this machine watches each synced folder, and continues after the dashboard has quit. "
        "It stores your changes in the cluster, and retrieves those of your other machines."
    )
    return Section("Changes", paragraph(text, width))


def deletions_section(width: int) -> Section:
    """Return an explanation of the protection against deletions."""
    text = (
        "If many files vanish at once, as when a disk is not mounted, the folder waits for your confirmation. "
        f"In Files ({KEY_OF['view_keys']}), {KEY_OF['trash']} lists deleted files"
        f" and {KEY_OF['history']} the earlier versions of a file."
    )
    return Section("Deletions", paragraph(text, width))


def _when(at_ms: int, otherwise: str) -> str:
    return fmt.when(at_ms / 1000) if at_ms else otherwise
