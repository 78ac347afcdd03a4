"""Decide when to send an alert about a cluster problem, and when to report that the problem is resolved.

A problem is reported once it has lasted for its delay, so a short interruption sends nothing. It is reported again only
if it gets worse, or if it returns after it was reported as resolved. Problems that appear together share one
notification.

The caller passes in all times, as monotonic seconds.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

RESOLVE_AFTER_S = 60.0  # how long a problem must be gone before it is reported as resolved
_LINE_CHARS_MIN = 40  # a shorter line would say nothing
_ALMOST_DUE = 0.7  # a change that has waited this fraction of its delay joins a notification that is due


@dataclass(frozen=True, slots=True)
class Condition:
    """A current problem of the cluster that may cause an alert.

    `delay_s` is how long it must last before it is reported. `resolved_text` is sent when it ends. `level` is its
    severity, from 1 upwards. `part_of` names another problem whose text already mentions this one, so that it is not
    reported twice.
    """

    text: str
    delay_s: float
    resolved_text: str
    level: int = 1
    part_of: str = ""


@dataclass(frozen=True, slots=True)
class ReportedCondition:
    """A problem that receivers were alerted about: its reported severity, and the text to send when it ends."""

    level: int
    resolved_text: str


@dataclass(frozen=True, slots=True)
class Notification:
    """An alert to send. Once it is sent, the problems in `reported` (by name) count as reported."""

    lines: tuple[str, ...]
    is_good: bool  # it only reports that problems are resolved
    reported: Mapping[str, ReportedCondition]

    def text(self, chars_max: int) -> str:
        """Return the lines as one text. If that is too long, the longest lines are cut, so that none hides another."""
        left = chars_max
        shortest_first = sorted(self.lines, key=len)
        for position, line in enumerate(shortest_first):
            share = left // (len(shortest_first) - position) - 1
            if len(line) > share:
                width = max(share, _LINE_CHARS_MIN)
                return "\n".join(each if len(each) <= width else f"{each[: width - 1]}…" for each in self.lines)[
                    :chars_max
                ]
            left -= len(line) + 1
        return "\n".join(self.lines)


class AlertEvaluator:
    """Track how long each problem has lasted, and decide when an alert is due. Problems have stable names."""

    def __init__(self) -> None:
        self._since: dict[tuple[str, int], float] = {}  # when a problem reached a level
        self._gone: dict[str, float] = {}

    def evaluate(
        self, now: float, problems: Mapping[str, Condition], reported: Mapping[str, ReportedCondition]
    ) -> Notification | None:
        """Return the notification that is due at `now`, or None if there is nothing to report yet."""
        reached = {(name, level) for name, each in problems.items() for level in range(1, each.level + 1)}
        self._since = {each: self._since.get(each, now) for each in reached}
        self._gone = {name: self._gone.get(name, now) for name in reported if name not in problems}
        age_s = {name: now - self._since[name, each.level] for name, each in problems.items()}
        unreported = {
            name: each for name, each in problems.items() if name not in reported or reported[name].level < each.level
        }
        ended = [name for name, since in self._gone.items() if now - since >= _ALMOST_DUE * RESOLVE_AFTER_S]
        if all(now - self._gone[name] < RESOLVE_AFTER_S for name in ended):
            ended = []
        if not ended and all(age_s[name] < each.delay_s for name, each in unreported.items()):
            return None
        new = {name: each for name, each in unreported.items() if age_s[name] >= _ALMOST_DUE * each.delay_s}
        mentioned = {name: each for name, each in unreported.items() if each.part_of in new}
        worst_first = sorted(
            (each for name, each in new.items() if name not in mentioned), key=lambda each: -each.level
        )
        known = {name: each for name, each in reported.items() if name not in ended}
        known |= {
            name: ReportedCondition(each.level, each.resolved_text) for name, each in {**new, **mentioned}.items()
        }
        lines = (*(each.text for each in worst_first), *(reported[name].resolved_text for name in ended))
        return Notification(tuple(dict.fromkeys(lines)), is_good=not new, reported=known)
