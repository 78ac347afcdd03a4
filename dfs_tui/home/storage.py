"""Render the Storage box of Home: the room for more files, the used space, and what the vaults could restore."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_core.client import NodeStatus
from dfs_core.client.texts.practice_cluster import is_practice_cluster
from dfs_core.client.texts.space_text import saving_text
from dfs_core.problems.suggestion_kinds import NO_VAULT
from dfs_core.problems.wordings import fill_progress
from dfs_core.util.format import short_id
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.nodes.state import GONE, node_rows
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Tone, cell

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


def storage_lines(view_model: ViewModel, width: int, height: int) -> list[Cell]:
    """Return the lines of the box. The saving is left out if the box is too low."""
    view, glyphs = view_model.view, view_model.glyphs
    if (report := view.reference) is None:
        return []
    quiet: Tone = "" if view.connection is ConnectionState.LIVE else "dim"

    def figure(name: str, value: str, tone: Tone = "") -> Cell:
        return (name, "dim"), (value.rjust(width - len(name)), quiet or tone)

    lines: list[Cell] = []
    if report.room.free_bytes >= 0:
        lines.append(figure("room for more files", fmt.size(report.room.free_bytes), "strong"))
        lines.append(charts.fill(used_share(report), width, glyphs, quiet))
    rows = node_rows(view)
    running = [row for row in rows if row.state not in GONE]
    used_bytes = sum(max(row.size_bytes, 0) for row in running)
    lines.append(figure("data, all copies" if running == rows else "data, running nodes", fmt.size(used_bytes)))
    vaults = "" if view_model.guided else _vault_summary(report)  # advice on vaults waits until the guide is finished
    notes = fmt.wrap_to(vaults, width, spare, glyphs.ellipsis) if vaults and (spare := height - len(lines)) > 0 else []
    if report.data.saved_bytes > 0 and len(lines) + len(notes) < height:
        lines.append(
            figure("saved by compression and reuse", saving_text(report.data.logical_bytes, report.data.physical_bytes))
        )
    return [*lines, *[()] * (0 < len(notes) < height - len(lines)), *(cell(text, "dim") for text in notes)]


def room_text(report: NodeStatus) -> str:
    """Return how much more can be stored, or "" if that is unknown."""
    return f"room for {fmt.size(report.room.free_bytes)} more" if report.room.free_bytes >= 0 else ""


def fill_texts(report: NodeStatus) -> list[str]:
    """Return the progress of each vault that is being filled. It has no size, so that the end fits into one line."""
    names = {peer.node: fmt.printable(peer.name) for peer in report.peers}
    fills = report.vaults.fills.items()
    return [fill_progress(names.get(node) or short_id(node), fill, with_size=False) for node, fill in fills]


def _vault_summary(report: NodeStatus) -> str:
    """Return a sentence on whether the vaults alone could restore the cluster, or "" if that is unknown or needless.

    `dfs-core status` gives the details.
    """
    vaults = report.vaults
    if not vaults.text or (vaults.vaults and vaults.missing_chunks < 0) or is_practice_cluster(report):
        return ""
    if not vaults.vaults:
        is_suggested = any(each.kind == NO_VAULT.name for each in report.problems)
        return "No vault: a fire could destroy all copies." if is_suggested else ""
    fills = fill_texts(report)
    if vaults.restorable:
        return "; ".join((f"Vaults alone can restore {vaults.summary}", *fills))
    if fills:  # the box may have only two lines to spare
        return f"Vault {'; '.join(fills)}"
    why = "some files are on no vault" if vaults.missing_chunks else vaults.summary
    return f"Vaults alone cannot restore everything yet: {why}"


def used_share(report: NodeStatus) -> float:
    """Return how full the cluster is, from 0 to 1. It is full when there is no room for more files."""
    stored_bytes, room_bytes = max(report.data.physical_bytes, 0), report.room.free_bytes
    return stored_bytes / (stored_bytes + room_bytes) if room_bytes > 0 else 1.0
