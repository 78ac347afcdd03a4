"""Render the health of the cluster, which takes one line until something is wrong, and the Storage box."""

from __future__ import annotations

from typing import TYPE_CHECKING

from rich.cells import cell_len

from dfs_core.advice import ADD_VAULT
from dfs_core.client import HealthFinding, NodeStatus, UnfinishedMove, findings_of
from dfs_core.client.space_text import data_size_text
from dfs_core.client.unfinished_move_text import finish_advice
from dfs_core.released_texts import decode_vault_summary
from dfs_tui.cluster.empty_view_placeholders import brief
from dfs_tui.cluster.state import Connection
from dfs_tui.nodes.load_graphs import overload_summary
from dfs_tui.nodes.state import GONE, UNRESPONSIVE, NodeState, node_rows
from dfs_tui.peers.render import describe_bans
from dfs_tui.repair.render import histogram, outlook, repair_progress
from dfs_tui.repair.state import describe_paused
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Tone, cell, text_of

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel

HEALTH_TONES: dict[str, Tone] = {"HEALTHY": "good", "DEGRADED": "warn", "AT RISK": "bad", "LOST": "bad"}
_LINES_EACH = 2  # of one problem
_NOTED = (NodeState.FAILED, NodeState.UNMADE, NodeState.DRAINING)  # a card has too little space for their notes


def health_tone(view_model: ViewModel) -> Tone:
    """Return "good", "warn" or "bad" for the cluster's health, or "dim" while it is not known."""
    report = view_model.view.reference
    if report is None or view_model.view.connection is not Connection.LIVE:
        return "dim"
    tone = HEALTH_TONES.get(report.health, "warn")
    return "dim" if tone != "good" and view_model.starting else tone


def health_lines(view_model: ViewModel, width: int, most: int) -> list[Cell]:
    """Return one line if all is well, and otherwise up to `most` lines about the problems, the gravest first."""
    view, glyphs = view_model.view, view_model.glyphs
    if (report := view.reference) is None:
        return brief(view, "Details")
    if view.connection is not Connection.LIVE:
        age = fmt.age(view.age_s(view_model.now))
        return [cell(f"{glyphs.suspect} Health is unknown: the last report is {age} old.", "dim")]

    for advised in (True, False):  # the problems come before the advice on them
        problems = _problems(view_model, report, width, advised=advised)
        if sum(map(len, problems)) <= most:
            break
    return _first_lines(problems, most, width, glyphs.ellipsis)


def _problems(view_model: ViewModel, report: NodeStatus, width: int, *, advised: bool) -> list[list[Cell]]:
    """Return the lines of each problem, with the node's advice on it if `advised` is true, or the line of a healthy
    cluster.
    """
    glyphs, tone = view_model.glyphs, health_tone(view_model)

    def wrapped(text: str, tone: Tone = "warn") -> list[Cell]:
        parts = fmt.wrap_to(text, width - 2, _LINES_EACH, glyphs.ellipsis)
        return [cell(f"{' ' if at else glyphs.attention} {part}", tone) for at, part in enumerate(parts)]

    if tone == "dim":
        problems = [[cell(f"{glyphs.starting} Nodes are starting.", "accent")]]
    else:
        texts = [_own_advice(each, view_model) if advised else each.problem for each in findings_of(report)]
        reasons = [wrapped(text, "warn" if tone == "good" else tone) for text in texts]
        first, *others = reasons or [[_summary(view_model, report, width)]]
        progress = repair_progress(report, glyphs)
        advice = [(("  ", ""), *line) for line in outlook(view_model)] if view_model.incident is not None else []
        problems = [first, [progress] if progress else [], *others[:1], advice, *others[1:]]
    return [*filter(None, problems), *map(wrapped, _warnings(view_model, report))]


def _own_advice(finding: HealthFinding, view_model: ViewModel) -> str:
    """Return `finding` without the advice to check the network, if the missing nodes were stopped on this machine."""
    states = {row.state for row in node_rows(view_model.view)} & (GONE | UNRESPONSIVE)
    stopped_here = states and states <= {NodeState.KILLED, NodeState.STOPPED}
    return finding.problem if stopped_here and finding.kind == "unreachable" else finding.text


def _first_lines(problems: list[list[Cell]], most: int, width: int, ellipsis: str) -> list[Cell]:
    """Return the lines of as many whole problems as fit. The last line says how many are left out."""
    lines: list[Cell] = []
    for at, problem in enumerate(problems):
        if lines and len(lines) + len(problem) > most:
            more = f"  +{len(problems) - at} more"
            last = lines[-1]
            if cell_len(text_of(last)) + len(more) > width:
                last = ((fmt.clip(text_of(last), width - len(more), ellipsis), last[0][1]),)
            return [*lines[:-1], (*last, (more, "dim"))]
        lines += problem
    return lines


def _summary(view_model: ViewModel, report: NodeStatus, width: int) -> Cell:
    """Render the line of a cluster that reports no problem. Remarks follow it as far as they fit."""
    glyphs, files = view_model.glyphs, fmt.count(report.keys)
    copies = (
        "their target number of copies" if view_model.wanted.chosen else fmt.plural(report.copies, "copy", "copies")
    )
    line: Cell
    if report.role == "vault":
        line = cell(f"{glyphs.up} No problem is reported. This node is a vault, which has no list of files.")
    elif not report.keys:
        line = ((f"{glyphs.up} ", "good"), ("Ready. Nothing is stored yet.", "strong"))
    elif report.health_age_s < 0 or report.under_chunks or view_model.timeline.current is not None:
        line = cell(f"{glyphs.suspect} Copies are being {'made' if report.under_chunks else 'counted'}.", "accent")
    else:
        subject = f"All {files} files have" if report.keys > 1 else "The only file has"
        line = ((f"{glyphs.up} ", "good"), (f"{subject} {copies.replace('their', 'its', report.keys == 1)}", "strong"))
    remarks: list[Cell] = []
    if full := overload_summary(node_rows(view_model.view)):
        spare = width - len(text_of(line)) - 3
        remarks.append(cell(fmt.clip(f"{glyphs.attention} {full}", spare, glyphs.ellipsis), "warn"))
    if not report.recovery_confirmed and not view_model.guided:
        remarks.append(cell(f"Keep the recovery sheet safe{' (E)' if view_model.changeable else ''}.", "warn"))
    if report.room.free_bytes >= 0:
        remarks.append(cell(f"room for {fmt.size(report.room.free_bytes)} more", "dim"))
    if sizes := data_size_text(report.data, fmt.size):
        remarks.append(cell(sizes, "dim"))
    for remark in remarks:
        if len(text_of(line)) + 3 + len(text_of(remark)) <= width:
            line = (*line, ("   ", ""), *remark)
    return line


def _warnings(view_model: ViewModel, report: NodeStatus) -> list[str]:
    """Return the texts about everything that needs attention but is no part of the reported health."""
    view, rows = view_model.view, node_rows(view_model.view)
    texts = [f"{row.name} {row.state}: {row.note}" for row in rows if row.state in _NOTED and row.note]
    texts += [*describe_paused(view), *describe_bans(view)]
    texts += [_interrupted(move) for move in report.unfinished_moves if not move.running]
    if report.damaged:
        texts.append(f"{fmt.plural(report.damaged, 'damaged copy', 'damaged copies')} quarantined")
    return texts


def _interrupted(move: UnfinishedMove) -> str:
    return f"The move of {move.source}/ was interrupted: {finish_advice(move.source, move.target)}."


def storage_lines(view_model: ViewModel, width: int, height: int) -> list[Cell]:
    """Render the Storage box: the used space, the chunks by number of copies, and what the vaults could restore."""
    view, glyphs = view_model.view, view_model.glyphs
    if (report := view.reference) is None:
        return []
    quiet: Tone = "" if view.connection is Connection.LIVE else "dim"
    used, capacity = space_of(report)
    lines: list[Cell] = []
    if capacity > 0:
        amount = f"{fmt.size(used)} of {fmt.size(capacity)}"
        lines.append((("used, all copies", "dim"), (amount.rjust(width - 16), quiet or "strong")))
        lines.append(charts.fill(used / capacity, width, glyphs, quiet))
    parts = [histogram(report, glyphs, quiet, view_model.direction, width)]
    spare = height - len(lines) - len(parts[0])
    if not view_model.guided and spare > 0:  # advice on vaults waits until the guide is finished
        parts.append([cell(text, "dim") for text in fmt.wrap_to(_vault_summary(report), width, spare, glyphs.ellipsis)])
    for part in filter(None, parts):
        spaced = len(lines) + sum(map(len, parts[parts.index(part) :])) < height
        lines += [*[()] * spaced, *part]
    return lines


def _vault_summary(report: NodeStatus) -> str:
    """Return a sentence on whether the vaults alone could restore the cluster, or "" if that is unknown.

    `dfs-core status` gives the details.
    """
    vaults = report.vaults
    if not vaults.text or (vaults.vaults and vaults.missing_chunks < 0):
        return ""
    if not vaults.vaults:
        return f"No vault: a fire could destroy all copies. {ADD_VAULT()}"
    answer = vaults.summary or decode_vault_summary(vaults.text)
    if vaults.restorable:
        return f"Vaults alone can restore {answer}"
    return f"Vaults alone cannot restore everything yet: {answer}"


def space_of(report: NodeStatus) -> tuple[int, int]:
    """Return the cluster's used bytes and its capacity in bytes. A disk that nodes share counts once in the
    capacity.
    """
    peers = [peer for peer in report.peers if peer.capacity > 0 and peer.member_state == "joined"]
    if not peers:
        return report.bytes, report.capacity
    offered_bytes = report.room.offered_bytes or sum(peer.capacity for peer in peers)  # older nodes report none
    return sum(max(peer.bytes, 0) for peer in peers), offered_bytes
