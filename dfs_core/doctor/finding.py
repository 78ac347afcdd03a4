"""The lines that `doctor` prints, which also say what it has checked and found in order."""

from __future__ import annotations

from typing import Literal

import msgspec

from dfs_core.problems.kinds import kind_of
from dfs_core.problems.problem import ERROR, Problem


class Finding(msgspec.Struct, frozen=True):
    """The result of one check.

    `state` is "ok", "note" (worth knowing) or "wrong" (an error). `advice` is the suggested fix, and may be empty.
    `problems` are those that the line states.
    """

    check: str
    state: Literal["ok", "note", "wrong"]
    text: str
    advice: str = ""
    problems: list[Problem] = []

    def prefixed(self, prefix: str) -> Finding:
        return msgspec.structs.replace(self, text=prefix + self.text)


Result = Problem | Finding


def passed(check: str, text: str) -> Finding:
    return Finding(check, "ok", text)


def noted(check: str, text: str, advice: str = "") -> Finding:
    """Return a line that is no problem, such as work in progress or a check that could not be made."""
    return Finding(check, "note", text, advice)


def as_finding(result: Result) -> Finding:
    if isinstance(result, Finding):
        return result
    check = kind_of(result).check
    return Finding(
        check, "wrong" if result.severity == ERROR else "note", result.statement, result.remedy.text, [result]
    )
