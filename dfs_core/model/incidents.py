"""Decide when a problem starts, when its alert is due, and when it ends. The full nodes share the resulting incidents.

- A delay counts the time for which any node has observed the problem, so neither a restart nor a sleep resets it. Only
  a long delay also counts the wall time in which all machines were off.
- A permitted absence is due by the date of its start, so it is not saved in between, and idle disks can sleep.
- Only `RESOLVE_AFTER_S` of observed absence end a problem. One that cannot be observed stays as it is.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Set
from dataclasses import dataclass, field

import msgspec

RESOLVE_AFTER_S = 60.0
SAVE_AFTER_S = 10.0  # of observation, at least; a briefer problem is not recorded
PAUSE_S = 600.0  # without an observer; after that, machines that are missing get their whole delay again

WARNING_LEVEL, ERROR_LEVEL = 1, 2


@dataclass(frozen=True, slots=True)
class Condition:
    """A problem that a node observes now."""

    kind: str
    text: str  # with its remedy
    summary: str  # for when it cannot be observed, or has ended
    resolved: str  # the text for its end
    delay_s: float
    level: int = ERROR_LEVEL
    # Once it has been observed for this long, the time in which all machines were off also counts as delay.
    confirmed_after_s: float = math.inf
    since_ms: int = 0  # if it is known to have started earlier
    alerts: bool = True  # false if it is only timed
    is_shown: bool = True  # false for a state that is normal so far
    is_absence: bool = False  # it is normal while machines are switched on or off one after another
    is_dated: bool = False  # the wall time since its start counts, once this timer has seen it for `confirmed_after_s`
    part_of: str = ""  # the name of a condition whose text mentions this one


class Incident(msgspec.Struct, frozen=True):
    """A problem that has started and not ended. It is saved, and sent to other nodes."""

    kind: str
    summary: str
    resolved: str
    since_ms: int
    level: int = ERROR_LEVEL
    alerts: bool = True
    is_due: bool = False
    observed_s: float = 0.0
    observed_ms: int = 0  # the wall time at which `observed_s` was saved

    @property
    def needs_alert(self) -> bool:
        return self.alerts and self.is_due


@dataclass(frozen=True, slots=True)
class Observation:
    """The conditions that one node sees at one moment, by name. An incident in no field is absent."""

    present: Mapping[str, Condition] = field(default_factory=dict)
    unknown: Set[str] = frozenset()  # their node is silent, or they need a leader
    obsolete: Set[str] = frozenset()  # they end at once, for example because their node was removed
    has_majority: bool = True
    trusts_clock: bool = True  # otherwise only observed time counts


@dataclass(slots=True)
class _Count:
    """What this node has counted for one problem, which may be more than the incident says."""

    since_ms: int
    observed_s: float = 0.0  # in all
    here_s: float = 0.0  # by this timer
    absent_s: float = 0.0
    is_recorded: bool = False


class IncidentTimer:
    """Turn a series of observations into changes of the incidents. Use a new timer after a gap in the series."""

    def __init__(self) -> None:
        self._counts: dict[str, _Count] = {}
        self._previous = Observation()
        self._absent: set[str] = set()
        self.next_change_s = math.inf  # until an incident changes, if the last observation stays true

    def advance(
        self, incidents: Mapping[str, Incident], seen: Observation, passed_s: float, now_ms: int
    ) -> dict[str, Incident | None]:
        """Return the incidents that have changed, with None for those that have ended.

        `passed_s` is the monotonic time since the previous observation.
        """
        self._count(incidents, passed_s, now_ms)
        self.next_change_s = math.inf
        changes: dict[str, Incident | None] = {}
        for name, condition in seen.present.items():
            if changed := self._observe(name, condition, incidents.get(name), now_ms, seen.trusts_clock):
                changes[name] = changed
        self._absent = self._counts.keys() - seen.present.keys() - seen.unknown
        for name in sorted(self._counts.keys() - seen.present.keys()):
            if self._has_ended(name, seen):
                del self._counts[name]
                if name in incidents:
                    changes[name] = None
        self._previous = seen
        return changes

    def _count(self, incidents: Mapping[str, Incident], passed_s: float, now_ms: int) -> None:
        for name, count in list(self._counts.items()):
            if count.is_recorded and name not in incidents:  # another node has ended it
                del self._counts[name]
            elif name in self._previous.present:
                count.observed_s += passed_s
                count.here_s += passed_s
            count.absent_s = count.absent_s + passed_s if name in self._absent else 0.0
        for name, incident in incidents.items():
            count = self._counts.setdefault(name, _Count(incident.since_ms))
            count.since_ms = min(count.since_ms, incident.since_ms)
            count.is_recorded = True

    def _observe(
        self, name: str, condition: Condition, known: Incident | None, now_ms: int, trusts_clock: bool
    ) -> Incident | None:
        """Return the incident of a present condition if it should be saved now."""
        count = self._counts.setdefault(name, _Count(min(condition.since_ms or now_ms, now_ms)))
        count.absent_s = 0.0
        saved_s = 0.0 if known is None or _starts_again(condition, known, now_ms) else known.observed_s
        count.observed_s = max(count.observed_s, saved_s)
        was_due = known is not None and known.is_due
        is_due = was_due or _is_due(condition, count, now_ms if trusts_clock else count.since_ms)
        if not is_due:
            self.next_change_s = min(self.next_change_s, condition.delay_s - count.observed_s)
        # Messages about ends wait until the incident shows that this problem is no brief one.
        needed_s = max(min(condition.delay_s, condition.confirmed_after_s), RESOLVE_AFTER_S)
        step_s = max(SAVE_AFTER_S, min(count.here_s / 2, needed_s / 10))  # a node in a crash loop saves sooner
        has_progress = not was_due and saved_s < needed_s and count.observed_s - saved_s >= step_s
        if condition.is_dated:  # after a power cut, all clocks may agree on an old date until a time server responds
            has_progress = known is None and count.here_s >= condition.confirmed_after_s
        has_changed = known is not None and (known.kind, known.level) != (condition.kind, condition.level)
        if is_due == was_due and not has_progress and not has_changed:
            return None
        return Incident(
            condition.kind,
            condition.summary,
            condition.resolved,
            count.since_ms,
            condition.level,
            condition.alerts,
            is_due,
            count.observed_s,
            now_ms,
        )

    def _has_ended(self, name: str, seen: Observation) -> bool:
        if name in seen.obsolete:
            return True
        if name not in self._absent:
            return False
        left_s = RESOLVE_AFTER_S - self._counts[name].absent_s
        if left_s > 0:
            self.next_change_s = min(self.next_change_s, left_s)
        return left_s <= 0


def _starts_again(condition: Condition, known: Incident, now_ms: int) -> bool:
    """Return whether the observed time starts again after all machines were off.

    An evening's shutdown and a morning's start must not add up, and work that a holiday has interrupted needs time.
    """
    is_affected = condition.is_absence or condition.confirmed_after_s < math.inf
    return is_affected and now_ms - known.observed_ms > 1000 * max(PAUSE_S, condition.delay_s)


def _is_due(condition: Condition, count: _Count, now_ms: int) -> bool:
    is_confirmed = (count.here_s if condition.is_dated else count.observed_s) >= condition.confirmed_after_s
    age_s = (now_ms - count.since_ms) / 1000 if is_confirmed else 0.0
    return max(count.observed_s, age_s) >= condition.delay_s
