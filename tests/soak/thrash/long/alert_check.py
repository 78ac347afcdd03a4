"""Judge the messages that the webhook has got since the upgrade, only by the diary of the run.

1. A message names only what may be wrong when it arrives, and all that surely is. It ends nothing that lasts.
2. It is sent only for a trouble that has outlasted its delay, and each such trouble gets one.
3. Once the run has mended everything, the last message is an all-clear.
"""

import math
import time
from collections.abc import Iterator, Sequence

from tests.soak.thrash.long.alert_texts import AT_RISK, DEGRADED, LOG_LAG, OLD_COUNT, OVERLOAD, VAULT_LAG, read
from tests.soak.thrash.long.diary import ABSENCE, DAMAGE, LOST_DISK, REBUILDING, UPGRADE, WRITING, Episode, Trouble
from tests.soak.thrash.long.webhook import Message

# The default delays, from docs/reference/problems.md.
_DELAYS_S = {
    **dict.fromkeys((LOST_DISK, AT_RISK), 120),
    **dict.fromkeys((ABSENCE, DAMAGE, DEGRADED, LOG_LAG, OLD_COUNT), 600),
    **dict.fromkeys((VAULT_LAG, OVERLOAD), 86_400),
}
_NOTICE_S = 60.0  # for busy nodes to notice a change
_CATCH_UP_S = 300.0  # for them to make the missing copies, or to send an alert despite changes of the leader

_LOSSES = (ABSENCE, LOST_DISK, DAMAGE, REBUILDING)
_LOADS = (WRITING, REBUILDING)  # all nodes share one computer and its disk
_CAUSES = {
    **dict.fromkeys((DEGRADED, AT_RISK, LOG_LAG, OLD_COUNT), _LOSSES),
    **dict.fromkeys((VAULT_LAG, OVERLOAD), _LOADS),
}


def check(messages: Sequence[Message], episodes: Sequence[Episode]) -> str:
    """Return a summary. Raises AssertionError if a rule is broken. Call it when the cluster is well."""
    upgraded_at = max(each.ended for each in episodes if each.trouble.kind == UPGRADE)
    judged = [each for each in messages if each.at > upgraded_at]
    faults = [
        f"the message of {time.strftime('%X', time.localtime(message.at))} {untruth}"
        for message in judged
        for untruth in _untruths(message, episodes)
    ]
    faults += [f"no message names {each.trouble}" for each in episodes if _is_unreported(each, judged)]
    assert not faults, faults
    assert any(read(each.text).news for each in judged), "no alert has arrived"
    assert judged[-1].is_good, "the last message is no all-clear"
    return f"{len(judged)} messages since the upgrade were true, and the last is an all-clear"


def _untruths(message: Message, episodes: Sequence[Episode]) -> Iterator[str]:
    reading = read(message.text)
    for trouble in sorted(reading.wrong):
        since = _possible_since(trouble, message.at, episodes)
        if since is None:
            yield f"invents {trouble}"
        elif trouble in reading.news and message.at - since < _DELAYS_S[trouble.kind]:
            yield f"reports {trouble} before its delay"
    for trouble in sorted(reading.ended):
        if not any(began < message.at for began, _ in _possible_periods(trouble, episodes)):
            yield f"ends {trouble}, which never began"
    certain = {each.trouble for each in episodes if each.certain[0] + _NOTICE_S < message.at < each.certain[1]}
    for trouble in sorted(certain & reading.ended):
        yield f"ends {trouble}, which lasts"
    if not reading.is_shortened:
        yield from (f"omits {trouble}" for trouble in sorted(certain - reading.wrong))
    if not message.is_good == reading.is_all_clear == (not reading.wrong):
        yield "contradicts itself about whether all is well"


def _possible_periods(trouble: Trouble, episodes: Sequence[Episode]) -> list[tuple[float, float]]:
    """Return the periods in which a node may rightly see `trouble`, by their start."""
    if trouble.kind in _CAUSES:
        causes = [each.possible for each in episodes if each.trouble.kind in _CAUSES[trouble.kind]]
        return sorted((began, ended + _CATCH_UP_S) for began, ended in causes)
    own = [each.possible for each in episodes if each.trouble == trouble]
    return sorted((began, ended + _NOTICE_S) for began, ended in own)


def _possible_since(trouble: Trouble, at: float, episodes: Sequence[Episode]) -> float | None:
    """Return since when `trouble` may have lasted without a break. Returns None if it cannot exist at that time."""
    since = until = -math.inf
    for began, ended in _possible_periods(trouble, episodes):
        if until < began <= at:
            since = began
        if began <= at:
            until = max(until, ended)
    return since if at <= until else None


def _is_unreported(episode: Episode, messages: Sequence[Message]) -> bool:
    evident, mending = episode.certain
    if episode.evident is None or mending - evident < _DELAYS_S[episode.trouble.kind] + _CATCH_UP_S:
        return False
    readings = [read(each.text) for each in messages if episode.began < each.at < mending]
    return not any(episode.trouble in each.wrong or each.is_shortened for each in readings)
