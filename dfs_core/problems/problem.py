"""The type in which every problem reaches the owner: in `status`, `doctor`, the dashboard, metrics and alerts."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import groupby

import msgspec
from msgspec.structs import replace

from dfs_core.problems.advice import with_advice
from dfs_core.problems.name_lists import NAMES_MAX

ERROR = "error"  # something does not work; `doctor` exits with 1
WARNING = "warning"  # it may pass by itself
SUGGESTION = "suggestion"  # a choice that the owner may have made on purpose, and can dismiss
SEVERITIES = (ERROR, WARNING, SUGGESTION)
REMARK = "remark"  # only explains the health state, and is in no list of problems


class Remedy(msgspec.Struct, frozen=True):
    """What to do about a problem.

    `command` has the arguments of `dfs-core`, if one command is the remedy or its first step. `node` is the short id of
    the node on whose machine it must run, and is empty if any full node will do. `upgrade` has the short ids of the
    machines that are too old to connect, if upgrading them comes before any other step.
    """

    text: str = ""
    command: list[str] = []
    node: str = ""
    upgrade: list[str] = []


class Problem(msgspec.Struct, frozen=True):
    """Something that the owner should know. docs/reference/problems.md lists the values of `kind`.

    `severity` is "error", "warning" or "suggestion". `summary` speaks of files and nodes. `details` states the same
    with counts and causes, and is empty if the summary says everything. `nodes` are short ids. `subject` tells apart
    problems of one kind on the same nodes. `in_health` is true if the reasons for the health state mention it already.
    `since_ms` is the Unix time at which it started, or 0 for a suggestion and if the start is not known.
    """

    kind: str
    severity: str
    summary: str
    details: str = ""
    nodes: list[str] = []
    subject: str = ""
    remedy: Remedy = Remedy()
    in_health: bool = False
    since_ms: int = 0

    @property
    def statement(self) -> str:
        """The most exact wording, without the remedy."""
        return self.details or self.summary

    @property
    def text(self) -> str:
        """The message that commands print."""
        return with_advice(self.statement, self.remedy.text)

    def map(self, change: Callable[[str], str]) -> Problem:
        """Return the problem with `change` applied to each of its texts."""
        remedy = replace(self.remedy, text=change(self.remedy.text))
        return replace(self, summary=change(self.summary), details=change(self.details), remedy=remedy)

    def prefixed(self, prefix: str) -> Problem:
        """Return the problem with `prefix` before its summary and its details."""
        return replace(self, summary=prefix + self.summary, details=self.details and prefix + self.details)

    def awaiting_upgrade(self, machines: Iterable[str], advice: str) -> Problem:
        """Return the problem with the remedy `advice`, which is to upgrade the `machines` with these short ids."""
        return replace(self, remedy=Remedy(advice, upgrade=list(machines)))

    def without_remedy(self) -> Problem:
        return replace(self, remedy=Remedy())

    def without_texts(self) -> Problem:
        """Return what identifies the problem. Its texts may contain figures that change every second."""
        return Problem(self.kind, self.severity, "", nodes=self.nodes, subject=self.subject)


def earliest_start(problems: Iterable[Problem]) -> int:
    """Return the earliest `since_ms` of `problems`. Returns 0 if none is known."""
    return min((each.since_ms for each in problems if each.since_ms), default=0)


def condensed(problems: Iterable[Problem]) -> list[Problem]:
    """Shorten a sorted list for a terminal: a count stands for all but the first few problems of a kind."""
    shown: list[Problem] = []
    for (kind, severity), group in groupby(problems, key=lambda each: (each.kind, each.severity)):
        alike = list(group)
        if len(alike) <= NAMES_MAX + 1:
            shown += alike
            continue
        others = alike[NAMES_MAX:]
        summary = f"and {len(others):,} more like this; 'dfs-core status --json' lists them"
        nodes = [node for each in others for node in each.nodes]
        shown += [*alike[:NAMES_MAX], Problem(kind, severity, summary, nodes=nodes)]
    return shown
