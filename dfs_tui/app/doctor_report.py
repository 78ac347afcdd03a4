"""Lay out the output of `dfs-core doctor` for a dialog."""

from __future__ import annotations

import re

from dfs_tui.widgets.cells import Cell, Tone
from dfs_tui.widgets.format import printable, wrap
from dfs_tui.widgets.text_dialog import text_width

_MARK_WIDTH = 6


def report_lines(output: str, screen_width: int) -> list[Cell]:
    """Return the findings in `output` as wrapped lines, the worst first."""
    width = text_width(screen_width)
    findings = re.findall(r"^(\S+) +(.*(?:\n .*)*)", output, re.MULTILINE)  # advice is on an indented line
    lines: list[Cell] = []
    for mark, text in sorted(findings, key=lambda each: (each[0] != "WRONG", each[0] == "ok")):
        check, _, rest = text.partition("  ")
        wrapped = wrap(printable(f"{check}: {' '.join(rest.split())}" if rest else check), width - _MARK_WIDTH)
        tone: Tone = "bad" if mark == "WRONG" else "good" if mark == "ok" else "warn"
        lines += [((("" if at else mark).ljust(_MARK_WIDTH), tone), (line, "")) for at, line in enumerate(wrapped)]
    return lines
