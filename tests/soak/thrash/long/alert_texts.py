"""Read an alert as the owner would: what does it call new, still wrong or ended?"""

import re
from dataclasses import dataclass, field

from tests.soak.thrash.long.diary import ABSENCE, DAMAGE, LOST_DISK, Trouble

# These follow from what the run does.
DEGRADED, AT_RISK, VAULT_LAG, OVERLOAD = "DEGRADED", "AT RISK", "vault lag", "overload"
LOG_LAG, OLD_COUNT = "log lag", "outdated count"  # reasons for DEGRADED that have their own alerts

_NAMES = r"(?P<names>\w+(?:, \w+)*)"
_WORDINGS = (
    (ABSENCE, rf"^{_NAMES} (cannot be reached|is offline|is back)"),
    (ABSENCE, rf"(nodes? cannot be reached:|cannot reach) {_NAMES}"),
    (LOST_DISK, rf"^the disk .+ of {_NAMES} cannot be used"),
    (DAMAGE, rf"^on {_NAMES}(, when last seen)?: \d+ damaged cop"),
    (DEGRADED, r"^DEGRADED: |^the cluster is (DEGRADED|HEALTHY again)"),
    (AT_RISK, r"^AT RISK: |^the cluster is (no longer )?AT RISK|has no majority|has a majority again"),
    (VAULT_LAG, r"^the vault backup is up to date|^vault backup: |^the vaults alone cannot restore"),
    (OVERLOAD, r"^the storage of .+ is slow"),
    (LOG_LAG, r"^nodes that are not catching up with the cluster's log|^the witness .+ lags behind"),
    (OLD_COUNT, r"^the state of the copies is unknown"),
)
_STILL_WRONG = "still wrong: "
_ALL_CLEAR = "nothing else is wrong"
_END = re.compile(r"resolved \(was: (.*)|(the cluster is no longer .*|.* (?:again|is back|up to date))")
_MISSED = re.compile(r"resolved, and not reported before \(was, from .+? to .+?: (.*)")
_MORE = re.compile(r"and \d+ more (problems|have ended)")


@dataclass
class Reading:
    news: set[Trouble] = field(default_factory=set)  # the problems that it is sent for
    wrong: set[Trouble] = field(default_factory=set)  # these, and all others that it calls present
    ended: set[Trouble] = field(default_factory=set)
    is_all_clear: bool = False
    is_shortened: bool = False  # it only counts some problems


def read(text: str) -> Reading:
    """Return the meaning of an alert. A line about anything else than the run causes is a trouble of its own kind."""
    reading = Reading()
    *lines, _signature = text.removeprefix("dfs: ").splitlines()
    for line in lines:
        statement = line.partition(" → ")[0]
        if line == _ALL_CLEAR:
            reading.is_all_clear = True
        elif _MORE.fullmatch(line):
            reading.is_shortened = True
        elif line.startswith(_STILL_WRONG):
            reading.wrong.update(_troubles_in(line.removeprefix(_STILL_WRONG)))
        elif end := _MISSED.fullmatch(statement) or _END.fullmatch(statement):
            reading.ended.add(_troubles_in(end[end.lastindex])[-1])
        else:
            troubles = _troubles_in(line)
            reading.wrong.update(troubles)
            reading.news.add(troubles[-1])
    return reading


def _troubles_in(line: str) -> list[Trouble]:
    """Return the troubles that a line names. Its subject is last, after the absences that explain a health state."""
    found = [
        Trouble(kind, name)
        for kind, wording in _WORDINGS
        for match in re.finditer(wording, line)
        for name in match.groupdict().get("names", "").split(", ")
    ]
    return found if found and not line.startswith("LOST") else [Trouble(line)]
