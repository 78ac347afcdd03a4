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
from dfs_core.problems.cluster_kinds import LINK_BROKEN, NODE_FULL, SHEET_UNCONFIRMED, TOO_OLD, UNREACHABLE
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
_FILE_KINDS = {health_kinds.FEW_COPIES.name, health_kinds.DATA_UNREACHABLE.name, health_kinds.DATA_LOST.name}
# The order of the problems; all others have the rank 0. A node that is locked or too old is the cause of what follows.
# The reminder of the sheet is old news whenever something else happens.
_RANKS = {health_kinds.LOCKED.name: -1, TOO_OLD.name: -1, SHEET_UNCONFIRMED.name: 1}
# While one of these problems lasts, the leader's counts of copies are old.
_OUTDATING_KINDS = {health_kinds.NO_MAJORITY.name, health_kinds.NO_LEADER.name, health_kinds.COUNT_OUTDATED.name}
_REMARK_GAP = "   "


def health_tone(view_model: ViewModel) -> Tone:
    """Return "good", "warn" or "bad" for the cluster's health, or "dim" while it is not known."""
    report = view_model.view.reference
    if report is None or view_model.view.connection is not ConnectionState.LIVE:
        return "dim"
    tone = HEALTH_TONES.get(report.health, "warn")
    if tone != "good" and view_model.starting:  # poor health is normal until all nodes have started
        return "dim"
    return tone


def health_lines(
    view_model: ViewModel, width: int, most: int, weak: UnderReplicatedKeys, *, with_room: bool = False
) -> list[Cell]:
    """Return one line if all is well, and otherwise up to `most` lines about the problems, the gravest first.

    `weak` counts the under-replicated files. `with_room` adds a vault's fill and the free space, for a screen without
    the Storage box.
    """
    view, glyphs = view_model.view, view_model.glyphs
    report = view.reference
    if report is None:
        return [opening(view)] if view.connection is ConnectionState.OPENING else brief(view, "Details")
    if view.connection is not ConnectionState.LIVE:
        age = fmt.age(view.age_s(view_model.now))
        return [cell(f"{glyphs.suspect} Health is unknown: the last report is {age} old.", "dim")]

    problems = [problem for problem in current_problems(view_model) if problem.severity != SUGGESTION]
    reasons, others = _statements(view_model, report, problems, weak)
    entries: list[Entry]
    if health_tone(view_model) == "dim":  # with a live report, it is dim only while nodes start
        entries = [cell(f"{glyphs.starting} Nodes are starting.", "accent")]
    else:
        explanation: Sequence[Entry] = reasons or [_summary(view_model, report, width, with_room=with_room)]
        entries = _with_repair(explanation, view_model, report)
    lines = fitted([*entries, *_node_states(view_model, report)], width, most, glyphs)
    return lines + fitted(others, width, most - len(lines), glyphs)


def current_problems(view_model: ViewModel) -> list[Problem]:
    """Return the one list that Home names and counts, and that "To do" shows."""
    listed = all_problems(view_model.view, view_model.of_machine)
    return [problem for problem in listed if not _is_premature(problem, view_model)]


def _is_premature(problem: Problem, view_model: ViewModel) -> bool:
    """Return whether `problem` is normal while the nodes start, or can wait until the guide is finished."""
    if problem.severity == SUGGESTION or problem.kind == SHEET_UNCONFIRMED.name:
        return view_model.guided
    if problem.kind == TOO_OLD.name:
        return False
    if problem.kind in (UNREACHABLE.name, LINK_BROKEN.name):
        return view_model.starting
    return problem.in_health and health_tone(view_model) == "dim"


def _statements(
    view_model: ViewModel, report: NodeStatus, problems: Sequence[Problem], weak: UnderReplicatedKeys
) -> tuple[list[Statement], list[Statement]]:
    """Return the statements that explain the health state, and those about the other problems.

    Unreachable nodes and the files that lack copies are together called an *outage*, and share one statement.
    """
    tone: Tone = "bad" if health_tone(view_model) == "bad" else "warn"
    kinds = {problem.kind for problem in problems}
    has_current_counts = kinds.isdisjoint(_OUTDATING_KINDS)  # old counts allow no promise about the files
    missing_nodes: set[str] = set()
    for problem in problems:
        if problem.kind == health_kinds.NO_MAJORITY.name:
            missing_nodes.update(problem.nodes)

    outage: list[Problem] = []
    reasons: list[Statement] = []
    others: list[Statement] = []
    for problem in sorted(_with_no_room_joined(problems), key=lambda problem: _RANKS.get(problem.kind, 0)):
        if _is_said_already(problem, missing_nodes, view_model, report):
            continue
        is_of_outage = problem.kind == UNREACHABLE.name or problem.kind in _FILE_KINDS
        if is_of_outage and has_current_counts:
            outage.append(problem)
        elif problem.in_health and not is_of_outage:
            reasons.append(Statement(problem.summary, short_advice(problem, view_model), tone))
        else:
            others.append(Statement(problem.summary, short_advice(problem, view_model)))
    if outage:
        text, advice = _outage(view_model, report, outage, weak, is_counting=health_kinds.COUNTING.name in kinds)
        too_old = sum(problem.kind == TOO_OLD.name and problem.in_health for problem in problems)
        reasons.insert(too_old, Statement(text, advice, tone))  # after its cause
    return reasons, others


def _with_no_room_joined(problems: Sequence[Problem]) -> list[Problem]:
    """Return `problems` with one for all nodes without room. They often fill up together, and would take all lines."""
    no_room = [problem for problem in problems if problem.kind == NODE_FULL.name]
    if len(no_room) < 2:
        return list(problems)
    first, *further = no_room
    joined = replace(first, summary=f"no room for more files on {len(no_room)} nodes")
    remaining = [problem for problem in problems if problem not in further]
    return [joined if problem is first else problem for problem in remaining]


def _is_said_already(problem: Problem, missing_nodes: set[str], view_model: ViewModel, report: NodeStatus) -> bool:
    """Return whether another line covers `problem`. `missing_nodes` are those that the line on the majority names."""
    if problem.kind == UNREACHABLE.name:
        return not missing_nodes.isdisjoint(problem.nodes)
    # If nodes are lacking, the outlook of the repair says so, with the keys to press. If there are enough, the problem
    # is outdated: the dashboard knows earlier than the leader that a node is back.
    if problem.kind == health_kinds.FEW_NODES.name and view_model.incident is not None:
        return lacks_nodes(view_model) or _has_enough_nodes(view_model, report)
    return False


def _has_enough_nodes(view_model: ViewModel, report: NodeStatus) -> bool:
    """Return whether enough nodes for all copies are up or starting."""
    rows = node_rows(view_model.view)
    starting = sum(row.state is NodeState.STARTING for row in rows)
    return count_writable(rows) + starting >= report.copies


def _outage(
    view_model: ViewModel,
    report: NodeStatus,
    problems: Sequence[Problem],
    weak: UnderReplicatedKeys,
    *,
    is_counting: bool,
) -> tuple[str, str]:
    """Return one text for the unreachable nodes and the missing copies, and the advice on it."""
    file_problems = [problem for problem in problems if problem.kind in _FILE_KINDS]
    node_problems = [problem for problem in problems if problem.kind not in _FILE_KINDS]
    about_nodes, advice = nodes_sentence(view_model, report, node_problems)
    has_unreadable_files = report.absent_chunks or report.lost_chunks
    if is_counting and not has_unreadable_files:  # the rest of the count may still find some, so promise nothing
        about_files = "Some files have too few copies" if file_problems else ""
    elif file_problems or _has_only_inline_files(report):
        about_files = files_sentence(view_model, report, weak)
    else:
        about_files = ""  # the count may not yet know that the node is down
    return ". ".join(filter(None, (about_nodes, about_files))), advice


def _has_only_inline_files(report: NodeStatus) -> bool:
    """Return whether there are files, and all of them are small enough to be stored in the catalog."""
    return bool(report.keys) and all(peer.chunks == 0 for peer in report.peers)


def _with_repair(reasons: Sequence[Entry], view_model: ViewModel, report: NodeStatus) -> list[Entry]:
    """Return `reasons` with the progress of the repair after the first, and its outlook after the second.

    At the end of the list, a small screen would cut them off.
    """
    entries = [reasons[0]]
    if progress := repair_progress(report, view_model.glyphs):
        entries.append(progress)
    entries += reasons[1:2]
    if view_model.incident is not None:
        for line in outlook(view_model, unlimited=False):
            entries.append((("  ", ""), *line))
    entries += reasons[2:]
    return entries


def _node_states(view_model: ViewModel, report: NodeStatus) -> list[Statement]:
    """Return the states that are no problem, but for which a node's card has too little space."""
    rows = node_rows(view_model.view)
    draining = [row for row in rows if row.state is NodeState.DRAINING and row.note]
    states = [Statement(f"{row.name} {row.state}: {row.note}") for row in draining]
    expected_ids = offline_as_expected(report)
    offline = [row for row in rows if short_id(row.node) in expected_ids]
    if offline:
        advice = START(it=it(len(offline))) if report.under_chunks else ""
        states.append(Statement(f"{subject(offline)} offline, as expected", advice))
    return states


def _summary(view_model: ViewModel, report: NodeStatus, width: int, *, with_room: bool) -> Cell:
    """Render the line of a cluster whose files have no problem. Remarks follow it as far as they fit."""
    line = _state_of_files(view_model, report)
    if not with_room:
        return line
    remarks = list(fill_texts(report))
    if room := room_text(report):
        remarks.append(room)
    for remark in remarks:
        if len(text_of(line) + _REMARK_GAP + remark) <= width:
            line = (*line, (_REMARK_GAP, ""), *cell(remark, "dim"))
    return line


def _state_of_files(view_model: ViewModel, report: NodeStatus) -> Cell:
    glyphs = view_model.glyphs
    if report.role == "vault":
        return cell(f"{glyphs.up} The files have no known problem. This node is a vault, and cannot list them.")
    if report.limited_to and report.health != "HEALTHY":  # a limited operator gets no problems
        return cell(f"{glyphs.suspect} The cluster is {report.health.lower()}. Its owner can see why.", "accent")
    if not report.keys:
        return ((f"{glyphs.up} ", "good"), ("Ready. Nothing is stored yet.", "strong"))
    if report.under_chunks:
        return cell(f"{glyphs.suspect} Copies are being made.", "accent")
    is_settled = report.health == "HEALTHY" and report.health_age_s >= 0 and view_model.timeline.current is None
    if not is_settled:
        return cell(f"{glyphs.suspect} Copies are being counted.", "accent")

    files_have = "All files have" if report.keys > 1 else "The only file has"
    if view_model.wanted.chosen:  # some folders or files have a number of their own
        their = "its" if report.keys == 1 else "their"
        copies = f"{their} target number of copies"
    else:
        copies = fmt.plural(report.copies, "copy", "copies")
    return ((f"{glyphs.up} ", "good"), (f"{files_have} {copies}", "strong"))
