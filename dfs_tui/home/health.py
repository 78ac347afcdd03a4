"""Render the health of the cluster, which takes one line until something is wrong.

The problems that explain the health state come first, then the repair and the states of nodes, then all other problems.
The number of files is in the headline, and is not repeated.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dfs_core.client import NodeStatus
from dfs_core.client.texts.problem_list import offline_as_expected
from dfs_core.problems import health_kinds
from dfs_core.problems.advice import START, it
from dfs_core.problems.cluster_kinds import LINK_BROKEN, NODE_FULL, SHEET_UNCONFIRMED, UNREACHABLE
from dfs_core.problems.problem import SUGGESTION, Problem
from dfs_core.util.format import short_id
from dfs_tui.cluster.empty_view_placeholders import brief, opening
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.home.health_layout import Entry, Statement, fitted
from dfs_tui.home.outage import files_sentence, nodes_sentence, subject
from dfs_tui.home.problem_list import all_problems, short_advice
from dfs_tui.home.storage import fill_texts, room_text
from dfs_tui.nodes.state import (
    NodeState,
    count_writable,
    node_rows,
)
from dfs_tui.repair.render import UnderReplicatedKeys, lacks_nodes, outlook, repair_progress
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Tone, cell, text_of

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel

HEALTH_TONES: dict[str, Tone] = {"HEALTHY": "good", "DEGRADED": "warn", "AT RISK": "bad", "LOST": "bad"}
_COUNTS = {health_kinds.FEW_COPIES.name, health_kinds.DATA_UNREACHABLE.name, health_kinds.DATA_LOST.name}
# A locked node is the cause of what follows. The reminder of the sheet is old news whenever something else happens.
_RANKS = {health_kinds.LOCKED.name: -1, SHEET_UNCONFIRMED.name: 1}
_OUTDATING = {health_kinds.NO_MAJORITY.name, health_kinds.NO_LEADER.name, health_kinds.COUNT_OUTDATED.name}


def health_tone(view_model: ViewModel) -> Tone:
    """Return "good", "warn" or "bad" for the cluster's health, or "dim" while it is not known."""
    report = view_model.view.reference
    if report is None or view_model.view.connection is not ConnectionState.LIVE:
        return "dim"
    tone = HEALTH_TONES.get(report.health, "warn")
    return "dim" if tone != "good" and view_model.starting else tone


def health_lines(
    view_model: ViewModel, width: int, most: int, weak: UnderReplicatedKeys, *, with_room: bool = False
) -> list[Cell]:
    """Return one line if all is well, and otherwise up to `most` lines about the problems, the gravest first.

    `with_room` adds a vault's fill and the free space, for a screen without the Storage box.
    """
    view, glyphs = view_model.view, view_model.glyphs
    if (report := view.reference) is None:
        return [opening(view)] if view.connection is ConnectionState.OPENING else brief(view, "Details")
    if view.connection is not ConnectionState.LIVE:
        age = fmt.age(view.age_s(view_model.now))
        return [cell(f"{glyphs.suspect} Health is unknown: the last report is {age} old.", "dim")]

    problems = [each for each in current_problems(view_model) if each.severity != SUGGESTION]
    reasons, others = _statements(view_model, report, problems, weak)
    entries: list[Entry]
    if health_tone(view_model) == "dim":
        entries = [cell(f"{glyphs.starting} Nodes are starting.", "accent")]
    elif reasons:
        entries = _with_repair(reasons, view_model, report)
    else:
        entries = _with_repair([_summary(view_model, report, width, with_room=with_room)], view_model, report)
    lines = fitted([*entries, *_node_states(view_model, report)], width, most, glyphs)
    return lines + fitted(others, width, most - len(lines), glyphs)


def current_problems(view_model: ViewModel) -> list[Problem]:
    """Return the one list that Home names and counts, and that "To do" shows."""
    listed = all_problems(view_model.view, view_model.of_machine)
    return [each for each in listed if not _is_premature(each, view_model)]


def _is_premature(problem: Problem, view_model: ViewModel) -> bool:
    """Return whether `problem` is normal while the nodes start, or can wait until the guide is finished."""
    if problem.severity == SUGGESTION or problem.kind == SHEET_UNCONFIRMED.name:
        return view_model.guided
    if problem.kind in (UNREACHABLE.name, LINK_BROKEN.name):
        return view_model.starting
    return problem.in_health and health_tone(view_model) == "dim"


def _statements(
    view_model: ViewModel, report: NodeStatus, problems: Sequence[Problem], weak: UnderReplicatedKeys
) -> tuple[list[Statement], list[Statement]]:
    """Return the statements that explain the health state, and those about the other problems."""
    tone: Tone = "bad" if health_tone(view_model) == "bad" else "warn"
    kinds = {each.kind for each in problems}
    missing = {node for each in problems if each.kind == health_kinds.NO_MAJORITY.name for node in each.nodes}
    outage: list[Problem] = []
    reasons: list[Statement] = []
    others: list[Statement] = []
    for problem in sorted(_with_full_nodes_joined(problems), key=lambda each: _RANKS.get(each.kind, 0)):
        if _is_said_already(problem, missing, view_model, report):
            continue
        is_of_outage = problem.kind == UNREACHABLE.name or problem.kind in _COUNTS
        if is_of_outage and kinds.isdisjoint(_OUTDATING):  # old counts allow no promise about the files
            outage.append(problem)
        elif problem.in_health and not is_of_outage:
            reasons.append(Statement(problem.summary, short_advice(problem, view_model), tone))
        else:
            others.append(Statement(problem.summary, short_advice(problem, view_model)))
    if outage:
        text, advice = _outage(view_model, report, outage, weak, is_counting=health_kinds.COUNTING.name in kinds)
        reasons.insert(0, Statement(text, advice, tone))
    return reasons, others


def _with_full_nodes_joined(problems: Sequence[Problem]) -> list[Problem]:
    """Return `problems` with one for all full nodes, which usually fill up together and would take all lines."""
    full = [each for each in problems if each.kind == NODE_FULL.name]
    if len(full) < 2:
        return list(problems)
    joined = replace(full[0], summary=f"no room for more files on {len(full)} nodes")
    return [joined if each is full[0] else each for each in problems if each not in full[1:]]


def _is_said_already(problem: Problem, missing: set[str], view_model: ViewModel, report: NodeStatus) -> bool:
    """Return whether another line has the same. `missing` are the nodes that the line about the majority names."""
    if problem.kind == UNREACHABLE.name:
        return not missing.isdisjoint(problem.nodes)
    # The outlook says it, with the keys to press, and knows earlier than the leader that a node is back.
    if problem.kind == health_kinds.FEW_NODES.name and view_model.incident is not None:
        return lacks_nodes(view_model) or _has_enough(view_model, report)
    return False


def _has_enough(view_model: ViewModel, report: NodeStatus) -> bool:
    """Return whether enough nodes for all copies are up or starting."""
    rows = node_rows(view_model.view)
    starting = sum(row.state is NodeState.STARTING for row in rows)
    return count_writable(rows) + starting >= (report.wanted_copies or report.copies)


def _outage(
    view_model: ViewModel,
    report: NodeStatus,
    problems: Sequence[Problem],
    weak: UnderReplicatedKeys,
    *,
    is_counting: bool,
) -> tuple[str, str]:
    """Return one text for the unreachable nodes and the missing copies, and the advice on it."""
    counts = [each for each in problems if each.kind in _COUNTS]
    nodes, advice = nodes_sentence(view_model, report, [each for each in problems if each.kind not in _COUNTS])
    if is_counting and not (report.absent_chunks or report.lost_chunks):
        files = "Some files have too few copies" if counts else ""  # the rest of the count may find unreadable ones
    elif counts or (report.keys and all(peer.chunks == 0 for peer in report.peers)):
        files = files_sentence(view_model, report, weak)
    else:
        files = ""  # the count may not yet know that the node is down
    return ". ".join(filter(None, (nodes, files))), advice


def _with_repair(reasons: Sequence[Entry], view_model: ViewModel, report: NodeStatus) -> list[Entry]:
    """Return `reasons` with the progress of the repair and its outlook, early enough to be on a small screen."""
    progress = repair_progress(report, view_model.glyphs)
    lines = outlook(view_model, unlimited=False) if view_model.incident is not None else []
    advice: list[Cell] = [(("  ", ""), *line) for line in lines]
    return [reasons[0], *([progress] if progress else []), *reasons[1:2], *advice, *reasons[2:]]


def _node_states(view_model: ViewModel, report: NodeStatus) -> list[Statement]:
    """Return the states that are no problem, but for which a node's card has too little space."""
    rows = node_rows(view_model.view)
    draining = [row for row in rows if row.state is NodeState.DRAINING and row.note]
    states = [Statement(f"{row.name} {row.state}: {row.note}") for row in draining]
    away = offline_as_expected(report)
    if expected := [row for row in rows if short_id(row.node) in away]:
        advice = START(it=it(len(expected))) if report.under_chunks else ""
        states.append(Statement(f"{subject(expected)} offline, as expected", advice))
    return states


def _summary(view_model: ViewModel, report: NodeStatus, width: int, *, with_room: bool) -> Cell:
    """Render the line of a cluster whose files have no problem. Remarks follow it as far as they fit."""
    glyphs = view_model.glyphs
    copies = (
        "their target number of copies" if view_model.wanted.chosen else fmt.plural(report.copies, "copy", "copies")
    )
    is_settled = report.health == "HEALTHY" and report.health_age_s >= 0 and view_model.timeline.current is None
    line: Cell
    if report.role == "vault":
        line = cell(f"{glyphs.up} The files have no known problem. This node is a vault, and cannot list them.")
    elif not report.keys:
        line = ((f"{glyphs.up} ", "good"), ("Ready. Nothing is stored yet.", "strong"))
    elif not is_settled or report.under_chunks:
        line = cell(f"{glyphs.suspect} Copies are being {'made' if report.under_chunks else 'counted'}.", "accent")
    else:
        subject = "All files have" if report.keys > 1 else "The only file has"
        line = ((f"{glyphs.up} ", "good"), (f"{subject} {copies.replace('their', 'its', report.keys == 1)}", "strong"))
    remarks: list[Cell] = []
    if with_room:
        remarks += [cell(each, "dim") for each in fill_texts(report)]
    if with_room and (room := room_text(report)):
        remarks.append(cell(room, "dim"))
    for remark in remarks:
        if len(text_of(line)) + 3 + len(text_of(remark)) <= width:
            line = (*line, ("   ", ""), *remark)
    return line
