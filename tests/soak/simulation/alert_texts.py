"""Read an alert as its receiver would: which problems does it call new, ended or still wrong?"""

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

ABSENT, ERROR, WARNING, BACKUP = "absent", "error", "warning", "backup"
DISK, GATEWAY, CLOCK = "disk", "gateway", "clock"
UNSERVED = "unserved"  # the S3 gateway of an absent node
FOLDER_KINDS = (WAITING, MISSING) = ("waiting", "missing")  # messages do not say which folder of a machine it is
FOLDERS = ("usb", "documents", "photos")
WORKERS = {ERROR: "rebalance", WARNING: "scrub"}  # pausing them causes a problem of that severity, and no other

_IDS = r"((?:[0-9a-f]{12}(?:, | and )?)+)"
_ABSENT = re.compile(
    rf"{_IDS} (?:cannot be reached|is offline|has been offline|is back)|cannot (?:be reached:|reach) {_IDS}"
)
_PAUSED = re.compile(r"on ([0-9a-f]{12})[^:]*: the worker (\w+) is paused")
_ID = r"(?P<node>[0-9a-f]{12})"
_OF_THINGS = {
    DISK: re.compile(rf"the disk \S+-disk-(?P<thing>\w) of {_ID} cannot be used"),
    GATEWAY: re.compile(rf"on {_ID}[^:]*: the (?P<thing>S3|drive) [^;]*? its certificate has expired"),
    CLOCK: re.compile(rf"on {_ID}[^:]*: the clock is (?!\w.*, compared with)"),
    UNSERVED: re.compile(rf"is down with {_ID}"),
    WAITING: re.compile(rf"a synced folder on {_ID} is waiting for confirmation"),
    MISSING: re.compile(rf"a synced folder on {_ID} [^→]*its directory is missing"),
}
_TWO_CLOCKS = re.compile(
    r"on ([0-9a-f]{12})[^:]*: the clock (?:differs from|is [^;]*compared with) that of ([0-9a-f]{12})"
)
_MUTE_NOTE = re.compile(r"stays muted until \d{4}-.*'dfs-core alerts unmute \w+'")
_ENDED = re.compile(
    r"resolved|no longer applies|the cluster is (HEALTHY again|no longer)|.* (again|is back|up to date|have ended)$"
)
_SINCE = re.compile(r" \(since [^)]*\)")  # a repetition with another start is still one
_STILL_WRONG = "still wrong: "


class Trouble(NamedTuple):
    """A problem that the simulation can cause. `node` is the number of the node that it is about, or 0."""

    kind: str
    node: int = 0
    thing: str = ""  # which disk, folder or gateway of the node


# Returns the troubles that a line may mean, given those that it cannot tell apart, and whether it reports an end.
Resolve = Callable[[set[Trouble], bool], set[Trouble]]


@dataclass
class Reading:
    """The meaning of one message."""

    signature: str
    news: list[str] = field(default_factory=list)  # the lines that announce a problem
    ends: list[str] = field(default_factory=list)  # and those that end one
    wrong: set[Trouble] = field(default_factory=set)
    unconfirmed: set[Trouble] = field(default_factory=set)  # those of `wrong` that are quoted as last seen
    ended: set[Trouble] = field(default_factory=set)
    missed: set[Trouble] = field(default_factory=set)  # ended, and named for the first time
    unreached: set[str] = field(default_factory=set)  # the kinds of receiver that it says cannot be told
    named: dict[str, set[Trouble]] = field(default_factory=dict)  # by line
    has_mute_note: bool = False


def read(text: str, numbers: Mapping[str, int], resolve: Resolve) -> Reading:
    """Return the meaning of `text`. `numbers` has the number of each node by its short id."""
    *lines, signature = _SINCE.sub("", text).splitlines()
    reading = Reading(signature)
    for line in lines:
        if line == "nothing else is wrong":
            continue
        if _MUTE_NOTE.search(line):
            reading.has_mute_note = True
            continue
        is_end = bool(_ENDED.match(line)) and not line.startswith(_STILL_WRONG)
        troubles = reading.named[line] = {
            trouble for alike in _troubles_in(line, numbers, is_end) for trouble in resolve(alike, is_end)
        }
        if is_end:
            reading.ends.append(line)
            (reading.missed if "not reported before" in line else reading.ended).update(troubles)
            continue
        if not line.startswith(_STILL_WRONG):
            reading.news.append(line)
        reading.wrong |= troubles
        reading.unreached.update(re.findall(r"alerts do not reach (\w+)", line))
        if "when last" in line:
            reading.unconfirmed |= troubles
    return reading


def _troubles_in(line: str, numbers: Mapping[str, int], is_end: bool) -> Iterator[set[Trouble]]:
    """Yield, for each trouble that `line` names, the troubles that it could be."""
    absent = re.findall(r"[0-9a-f]{12}", " ".join(before + after for before, after in _ABSENT.findall(line)))
    for node in absent:
        yield {Trouble(ABSENT, numbers[node])}
    for node, worker in _PAUSED.findall(line):
        yield {Trouble(kind, numbers[node]) for kind, name in WORKERS.items() if name == worker}
    if re.search(r"the backup \S+ is overdue", line):
        yield {Trouble(BACKUP)}
    for nodes in _TWO_CLOCKS.findall(line):
        # A third node can end the doubt about the first clock, although the second stays wrong.
        yield {Trouble(CLOCK, numbers[node]) for node in (nodes[:1] if is_end else nodes)}
    for kind, pattern in _OF_THINGS.items():
        for found in pattern.finditer(line):
            things = FOLDERS if kind in FOLDER_KINDS else [found.groupdict().get("thing", "").lower()]
            yield {Trouble(kind, numbers[found["node"]], thing) for thing in things}
