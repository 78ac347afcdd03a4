"""Decide whether a receiver gets a message now, and what it says. No text is kept for later, so none can go stale.

A receiver gets a message if a due problem is new to it or has got worse, if a problem that it knows has ended, if it
has missed a problem altogether, or if an error has lasted for another week. The message names all that is wrong, and is
good only if nothing is. A problem that it names counts as told, so problems with one cause share one message.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field
from datetime import UTC, datetime

import msgspec

from dfs_core.model import incidents as timing
from dfs_core.model.incidents import ERROR_LEVEL, Condition, Incident, Observation

REPEAT_S = 7 * 86_400.0
LINES_MAX = 8  # of each of the three parts of a message
STILL_WRONG = "still wrong: "
ALL_CLEAR = "nothing else is wrong"
_MISSED = "missed:"  # before the name of a notice, so that no incident has that name


class Notice(msgspec.Struct, frozen=True):
    """What one receiver was told about one problem. It is saved, and sent to other nodes.

    `resolved` is the text that the receiver gets once there is no such incident. It is empty if it has got it already.
    """

    resolved: str
    level: int = 0
    at_ms: int = 0


@dataclass(frozen=True, slots=True)
class Situation:
    """All that a message is composed from, apart from what its receiver was told."""

    seen: Observation
    incidents: Mapping[str, Incident]
    now_ms: int
    muted: Set[str] = frozenset()
    mute_notes: Mapping[str, str] = field(default_factory=dict)  # the line that follows the end of a muted problem


@dataclass(frozen=True, slots=True)
class Alert:
    """A message. Once it is delivered, `notices` replace those of its receiver, and None withdraws one."""

    lines: Sequence[str]
    is_good: bool
    notices: Mapping[str, Notice | None]


def compose(situation: Situation, notices: Mapping[str, Notice]) -> Alert | None:
    """Return the message for a receiver with these `notices`. Returns None if it gets none now."""
    wrong = _wrong(situation)
    news = [name for name in wrong if _is_news(name, situation, notices.get(name))]
    ended = sorted(name for name in notices if name not in situation.incidents and name not in wrong)
    resolved = list(dict.fromkeys(notices[name].resolved for name in ended if notices[name].resolved))
    is_repeated = any(_is_repeated(name, situation, notices.get(name)) for name in wrong)
    if not news and not is_repeated and (not resolved or _is_changing(situation, notices)):
        return None
    new_lines = _lines(news, wrong, situation)
    old_lines = [f"{STILL_WRONG}{line}" for line in _lines(wrong, wrong, situation) if line not in new_lines]
    lines = [*_limited(new_lines, "problems"), *_limited(resolved, "have ended")]
    lines += dict.fromkeys(situation.mute_notes[name] for name in ended if name in situation.mute_notes)
    lines += _limited(old_lines, "problems")
    told: dict[str, Notice | None] = dict.fromkeys(ended)
    for name in wrong:
        if not _is_young(name, situation) or _is_part_of(name, news, situation):
            incident = situation.incidents[name]
            told[name] = Notice(incident.resolved, incident.level, situation.now_ms)
    return Alert(lines if wrong else [*lines, ALL_CLEAR], not wrong, told)


def missed(name: str, incident: Incident, notices: Mapping[str, Notice], now_ms: int) -> dict[str, Notice]:
    """Return the notice by which a receiver learns of an incident that has ended before it could be told, if any."""
    if not incident.needs_alert or name in notices:
        return {}
    period = f"from {format_time(incident.since_ms)} to {format_time(now_ms)}"
    return {f"{_MISSED}{name}": Notice(f"resolved, and not reported before (was, {period}: {incident.summary})")}


def _wrong(situation: Situation) -> dict[str, str]:
    """Return the text of each problem that a message must name, the gravest first."""
    seen, incidents = situation.seen, situation.incidents
    present = {name: each for name, each in seen.present.items() if each.alerts and _is_shown(name, each, incidents)}
    wrong = {name: present[name].text for name in sorted(present, key=lambda name: -present[name].level)}
    if seen.has_majority:  # otherwise the incidents may be as stale as the catalog
        unknown = (name for name in sorted(seen.unknown) if name in incidents and incidents[name].alerts)
        wrong |= {name: f"{incidents[name].summary} (when last checked)" for name in unknown}
    return wrong


def _is_shown(name: str, condition: Condition, incidents: Mapping[str, Incident]) -> bool:
    return condition.is_shown or (name in incidents and incidents[name].is_due)


def _is_news(name: str, situation: Situation, notice: Notice | None) -> bool:
    incident = situation.incidents.get(name)
    if incident is None or not incident.needs_alert or name in situation.muted:
        return False
    return notice is None or not notice.resolved or notice.level < incident.level


def _is_repeated(name: str, situation: Situation, notice: Notice | None) -> bool:
    condition = situation.seen.present.get(name)
    if condition is None or condition.level < ERROR_LEVEL or notice is None or name in situation.muted:
        return False
    return not _is_young(name, situation) and abs(situation.now_ms - notice.at_ms) >= REPEAT_S * 1000


def _is_young(name: str, situation: Situation) -> bool:
    """Return whether a problem may still be a brief one, whose end is not worth a message."""
    incident = situation.incidents.get(name)
    if incident is None:
        return True
    is_present = name in situation.seen.present
    return is_present and not incident.is_due and incident.observed_s < timing.RESOLVE_AFTER_S


def _is_part_of(name: str, wholes: Sequence[str], situation: Situation) -> bool:
    """Return whether the text of one of `wholes` names this incident, whose own alert would repeat that text."""
    return name in situation.incidents and situation.seen.present[name].part_of in wholes


def _is_changing(situation: Situation, notices: Mapping[str, Notice]) -> bool:
    """Return whether it is about to turn out if more is wrong. A message that only reports an end waits for that."""
    seen = situation.seen
    absent = situation.incidents.keys() - seen.present.keys() - seen.unknown
    if any(name in notices or situation.incidents[name].needs_alert for name in absent):
        return True
    return any(_is_young(name, situation) for name in _wrong(situation))


def _lines(names: Iterable[str], wrong: Mapping[str, str], situation: Situation) -> list[str]:
    """Return the texts of the problems `names`. One that is part of another is named in the text of that."""
    present = situation.seen.present
    wholes = (present[name].part_of if name in present and present[name].part_of in wrong else name for name in names)
    return list(dict.fromkeys(wrong[name] for name in wholes))


def _limited(lines: Sequence[str], what: str) -> list[str]:
    if len(lines) <= LINES_MAX:
        return list(lines)
    return [*lines[: LINES_MAX - 1], f"and {len(lines) - LINES_MAX + 1:,} more {what}"]


def format_time(wall_ms: int) -> str:
    """Format a time with its zone, because the reader of an alert may be elsewhere."""
    return f"{datetime.fromtimestamp(wall_ms / 1000, UTC).astimezone():%Y-%m-%d %H:%M %Z}"


def signed(lines: Sequence[str], sender: str, now_ms: int, bytes_max: int) -> str:
    """Return the text of a message, whose last line has its sender and its time."""
    signature = f"sent by {sender} at {format_time(now_ms)}"
    return f"{fitted(lines, bytes_max - _size(signature) - 1)}\n{signature}"


def fitted(lines: Sequence[str], bytes_max: int) -> str:
    """Return the lines as one text. If that is too long, the longest lines are cut, so that none hides another."""
    left = bytes_max
    for position, size in enumerate(sorted(map(_size, lines))):
        width = left // (len(lines) - position) - 1
        if size > width:
            return "\n".join(_cut(each, width) for each in lines)
        left -= size + 1
    return "\n".join(lines)


def _cut(line: str, bytes_max: int) -> str:
    if _size(line) <= bytes_max:
        return line
    return line.encode()[: bytes_max - _size("…")].decode(errors="ignore") + "…"


def _size(text: str) -> int:
    return len(text.encode())
