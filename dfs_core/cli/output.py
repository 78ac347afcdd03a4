"""Output formatting for commands: JSON lines, tables, labelled values and node names."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

import msgspec

from dfs_core.cli.terminal import out, printable
from dfs_core.client import Client
from dfs_core.model.audit.health_finding import HealthFinding
from dfs_core.problems.dated_text import dated_text
from dfs_core.problems.problem import SUGGESTION, Problem, condensed
from dfs_core.util.format import short_id
from dfs_core.util.sudo import with_sudo

_GAP = "  "  # between columns

_NOTE_WIDTH_MIN = 40  # notes are never wrapped to fewer columns than this

_HEALTH_LINE_MAX = 200


def out_json(*values: msgspec.Struct, **more: object) -> None:
    """Print each struct as one line of JSON, with `more` added as extra fields.

    The output is ASCII only, so it is safe on a terminal.
    """
    import json  # only needed for --json

    for value in values:
        fields: dict[str, Any] = {**msgspec.to_builtins(value), **more}
        fields.pop("type", None)  # the message tag, which is not a field
        out(json.dumps(fields))


def out_table(
    titles: Sequence[str],
    rows: Iterable[Sequence[str]],
    *,
    right: frozenset[int] = frozenset(),
    width: int = 0,
    spare: Sequence[int] = (),
    notes: Sequence[Sequence[str]] = (),
) -> None:
    """Print a table. The columns whose indexes are in `right` are right-aligned.

    If `width` is given, the columns in `spare` are dropped, in that order, until the lines fit. `notes` has a list of
    texts for each row, which are wrapped and printed below that row. Lines have no trailing spaces.
    """
    lines = [list(titles), *([printable(cell) for cell in row] for row in rows)]
    widths = [max(len(line[column]) for line in lines) for column in range(len(titles))]
    kept = _columns_that_fit(widths, width, spare)
    for number, line in enumerate(lines):
        cells = [
            line[column].rjust(widths[column]) if column in right else line[column].ljust(widths[column])
            for column in kept
        ]
        out(_GAP.join(cells).rstrip())
        for note in notes[number - 1] if notes and number else ():
            import textwrap  # few tables have notes

            out(
                textwrap.fill(
                    printable(note), max(width, _NOTE_WIDTH_MIN), initial_indent="  ", subsequent_indent="    "
                )
            )


def _columns_that_fit(widths: Sequence[int], width: int, spare: Sequence[int]) -> list[int]:
    """Return the indexes of the columns to show, after dropping columns in `spare` until the table fits `width`."""
    kept = list(range(len(widths)))
    for column in spare:
        if not width or sum(widths[each] for each in kept) + len(_GAP) * (len(kept) - 1) <= width:
            break
        kept.remove(column)
    return kept


def out_fields(fields: Iterable[tuple[str, str]]) -> None:
    """Print each (label, value) pair on a line of its own, with the values aligned."""
    listed = [(name, printable(value)) for name, value in fields]
    width = max(len(name) for name, _ in listed)
    for name, value in listed:
        out(f"{name.ljust(width)}  {value}")


def problem_lines(problems: Iterable[Problem]) -> list[tuple[str, str]]:
    """Return the lines of `out_fields` for the problems that `health_lines` does not mention."""
    lines = []
    for each in condensed(each for each in problems if not each.in_health):
        label = "suggestion" if each.severity == SUGGESTION else "problem"
        lines.append((label, with_sudo(dated_text(each.statement, each.since_ms, each.remedy.text))))
    return lines


def health_lines(state: str, findings: Sequence[HealthFinding]) -> list[tuple[str, str]]:
    """Return the lines of `out_fields` for the cluster's health: one line, or one per reason.

    The reasons get separate lines if one line would be too long, or if a reason would read as part of earlier advice.
    """
    reasons = [with_sudo(dated_text(each.problem, each.since_ms, each.advice)) for each in findings]
    line = "; ".join((state, *reasons))
    if len(line) <= _HEALTH_LINE_MAX and not any(each.advice for each in findings[:-1]):
        return [("health", line)]
    return [("health", f"{state}; {reasons[0]}"), *(("", reason) for reason in reasons[1:])]


async def names_of(client: Client) -> Callable[[str], str]:
    """Return a function that maps a node id to the node's name, or to its short id if it has no name."""
    names = {peer.node: peer.name for peer in await client.peers()}
    return lambda node: names.get(node) or short_id(node)
