"""Render the health of the cluster, which takes one line until something is wrong.

Nodes count chunks, but users own files, so the findings about copies become one sentence about files. The number of
files is in the headline, and is not repeated.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace
from rich.cells import cell_len

from dfs_core.client import HealthFinding, NodeStatus, UnfinishedMove, findings_of
from dfs_core.client.texts.practice_cluster import needs_recovery_sheet
from dfs_core.client.texts.unfinished_move_text import finish_advice
from dfs_core.released_texts import in_plain_words
from dfs_tui.cluster.empty_view_placeholders import brief, opening
from dfs_tui.cluster.state import Connection
from dfs_tui.home.storage import room_text
from dfs_tui.nodes.load_graphs import overload_summary
from dfs_tui.nodes.state import (
    GONE,
    HEALTH_LAG_S,
    RESPONDING,
    UNRESPONSIVE,
    NodeRow,
    NodeState,
    count_writable,
    node_rows,
)
from dfs_tui.peers.render import describe_bans
from dfs_tui.repair.render import UnderReplicatedKeys, lacks_nodes, outlook, readability, repair_progress
from dfs_tui.repair.state import describe_paused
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


def health_lines(
    view_model: ViewModel, width: int, most: int, weak: UnderReplicatedKeys, *, with_room: bool = False
) -> list[Cell]:
    """Return one line if all is well, and otherwise up to `most` lines about the problems, the gravest first.

    `with_room` adds the free space, for a screen without the Storage box.
    """
    view, glyphs = view_model.view, view_model.glyphs
    if (report := view.reference) is None:
        return [opening(view)] if view.connection is Connection.OPENING else brief(view, "Details")
    if view.connection is not Connection.LIVE:
        age = fmt.age(view.age_s(view_model.now))
        return [cell(f"{glyphs.suspect} Health is unknown: the last report is {age} old.", "dim")]

    for advised in (True, False):  # the problems come before the advice on them
        problems = _problems(view_model, report, width, weak, advised=advised, with_room=with_room)
        if sum(map(len, problems)) <= most:
            break
    return _first_lines(problems, most, width, glyphs.ellipsis)


def _problems(
    view_model: ViewModel, report: NodeStatus, width: int, weak: UnderReplicatedKeys, *, advised: bool, with_room: bool
) -> list[list[Cell]]:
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
        findings = _in_files(view_model, report, weak)
        # The outlook says it, with the keys to press, and knows earlier than the leader that a node is back.
        if view_model.incident is not None and (lacks_nodes(view_model) or _has_enough(view_model, report)):
            findings = [each for each in findings if each.kind != "few_nodes"]
        texts = [each.text if advised else each.problem for each in findings]
        reasons = [wrapped(text, "warn" if tone == "good" else tone) for text in texts]
        first, *others = reasons or [[_summary(view_model, report, width, with_room=with_room)]]
        progress = repair_progress(report, glyphs)
        advice = (
            [(("  ", ""), *line) for line in outlook(view_model, unlimited=False)]
            if view_model.incident is not None
            else []
        )
        problems = [first, [progress] if progress else [], *others[:1], advice, *others[1:]]
    return [*filter(None, problems), *map(wrapped, _warnings(view_model, report))]


def _has_enough(view_model: ViewModel, report: NodeStatus) -> bool:
    """Return whether enough nodes for all copies are up or starting."""
    rows = node_rows(view_model.view)
    starting = sum(row.state is NodeState.STARTING for row in rows)
    return count_writable(rows) + starting >= (report.wanted_copies or report.copies)


def _in_files(view_model: ViewModel, report: NodeStatus, weak: UnderReplicatedKeys) -> list[HealthFinding]:
    """Return the findings, with a sentence about files in the place of those that count chunks.

    That sentence follows the names of the nodes that are down, because it says what their loss means.
    """
    reworded = {
        "counting": "Copies are being counted",
        "few_nodes": f"Too few nodes for {report.wanted_copies or report.copies} copies of each file",
    }
    findings = [
        replace(each, problem=reworded.get(each.kind, each.problem)).map(in_plain_words) for each in findings_of(report)
    ]
    locked = {node for each in findings if each.kind == "locked" for node in each.nodes}
    if locked and report.leader:  # they are named already, and are not down
        findings = [each for each in findings if each.kind != "unreachable" or not locked.issuperset(each.nodes)]
    counts = [each for each in findings if each.kind == "copies"]
    is_down = health_tone(view_model) != "good"  # otherwise the nodes are only offline as expected
    down = next((each for each in findings if is_down and each.kind == "unreachable" and report.leader), None)
    others = [_with_own_advice(each, view_model) for each in findings if each.kind not in ("copies", "earlier")]
    # Without chunks there is nothing to count. Otherwise the count may not yet know that the node is down.
    is_counted = counts or (report.keys and all(peer.chunks == 0 for peer in report.peers))
    files = _files_sentence(view_model, report, weak) if is_counted else ""
    if any(each.kind == "counting" for each in findings) and not (report.absent_chunks or report.lost_chunks):
        files = "Some files have too few copies" * bool(counts)  # the rest of the count may find unreadable ones
    advice = "; ".join(filter(None, (each.advice for each in counts)))
    if down is None:
        return [HealthFinding(files, advice)] * bool(counts) + others
    down = others.pop(others.index(_with_own_advice(down, view_model)))
    down = _as_it_is_now(down, view_model, report)
    return [HealthFinding(f"{down.problem}. {files}" if files else down.problem, advice or down.advice), *others]


def _as_it_is_now(down: HealthFinding, view_model: ViewModel, report: NodeStatus) -> HealthFinding:
    """Return the leader's finding about unreachable nodes, corrected by their rows, which are newer."""
    rows = [row for row in node_rows(view_model.view) if row.node and row.node.startswith(tuple(down.nodes))]
    if not rows or len(rows) != len(down.nodes):
        return down
    reached = {peer.node for peer in report.peers if peer.liveness in ("self", "up")}
    starting = [row for row in rows if row.state is NodeState.STARTING]
    if absent := [row for row in rows if row.state not in RESPONDING and row not in starting]:
        return HealthFinding(f"{_subject(absent)} down", down.advice)
    if starting:
        return HealthFinding(f"{_subject(starting)} starting")
    incident = view_model.incident
    is_settled = incident is None or view_model.now - incident.changed_at >= HEALTH_LAG_S
    if is_settled and (cut_off := [row for row in rows if row.node not in reached and not row.has_just_started]):
        return HealthFinding(f"{_subject(cut_off)} running, but cut off from the others")
    return HealthFinding(f"{_subject(rows)} back")


def _subject(rows: Sequence[NodeRow]) -> str:
    names = fmt.names_or_count([row.name for row in rows], "nodes")
    return f"{fmt.printable(names)} {'is' if len(rows) == 1 else 'are'}"


def _files_sentence(view_model: ViewModel, report: NodeStatus, weak: UnderReplicatedKeys) -> str:
    weak.rows(view_model)
    some = "at least " * bool(weak.uncounted or view_model.keys.loading)
    if report.absent_chunks or report.lost_chunks:
        counted = some * bool(weak.unreadable) + readability(report, weak.unreadable)
        return counted[0].upper() + counted[1:]
    lacking = f"; {some}{fmt.plural(weak.count, 'has', 'have')} too few copies" if weak.count else ""
    return readability(report).capitalize() + (lacking or ", but copies are missing" * bool(report.under_chunks))


def _with_own_advice(finding: HealthFinding, view_model: ViewModel) -> HealthFinding:
    """Return `finding` without the advice to check the network, if the missing nodes have ended on this machine.

    The advice for locked nodes names the dashboard's keys.
    """
    if finding.kind == "locked" and view_model.changeable:
        return replace(finding, advice="K unlocks it")
    states = {row.state for row in node_rows(view_model.view)} & {*GONE, *UNRESPONSIVE, NodeState.STARTING}
    stopped_here = states and states <= {NodeState.KILLED, NodeState.STOPPED, NodeState.FAILED, NodeState.STARTING}
    return replace(finding, advice="") if stopped_here and finding.kind == "unreachable" else finding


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


def _summary(view_model: ViewModel, report: NodeStatus, width: int, *, with_room: bool) -> Cell:
    """Render the line of a cluster that reports no problem. Remarks follow it as far as they fit."""
    glyphs = view_model.glyphs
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
        subject = "All files have" if report.keys > 1 else "The only file has"
        line = ((f"{glyphs.up} ", "good"), (f"{subject} {copies.replace('their', 'its', report.keys == 1)}", "strong"))
    remarks: list[Cell] = []
    if full := overload_summary(node_rows(view_model.view)):
        spare = width - len(text_of(line)) - 3
        remarks.append(cell(fmt.clip(f"{glyphs.attention} {full}", spare, glyphs.ellipsis), "warn"))
    if needs_recovery_sheet(report) and not view_model.guided:
        remarks.append(cell(f"Keep the recovery sheet safe{' (E)' if view_model.changeable else ''}.", "warn"))
    if with_room and (room := room_text(report)):
        remarks.append(cell(room, "dim"))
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
