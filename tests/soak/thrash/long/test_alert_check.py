"""The long run's check of alerts can fail."""

import pytest

from tests.soak.thrash.long.alert_check import check
from tests.soak.thrash.long.diary import ABSENCE, DAMAGE, LOST_DISK, UPGRADE, Episode, Trouble
from tests.soak.thrash.long.webhook import Message

_EPISODES = [
    Episode(Trouble(UPGRADE, "n1"), 1, ended=10),
    Episode(Trouble(LOST_DISK, "n1"), 1000, 1010, 1300, 1310),
    Episode(Trouble(ABSENCE, "n3"), 1100, 1101, 1115, 1120),
    Episode(Trouble(DAMAGE, "n2"), 2000, 2010, 3000, 3010),
]
_DISK = "the disk /mnt/a of n1 cannot be used: it is not mounted (since 12:00) → mount it again"
_DISK_ENDED = "resolved (was: the disk /mnt/a of n1 cannot be used: it is missing)"
_DAMAGE = "on n2: 6 damaged copies found and quarantined"
_DEGRADED = "still wrong: DEGRADED: 1 node cannot be reached: n3 (since 12:01) → start it; 5 chunks have 2 of 3 copies"
_CLEAR = "nothing else is wrong"
_TRUE = {
    5: ["anything before the upgrade"],
    1130: [_DISK, _DEGRADED],
    1400: [_DISK_ENDED, "the cluster is HEALTHY again", _CLEAR],
    2620: [f"{_DAMAGE} (since 12:15) → on that machine, scrub again"],
    3080: [f"resolved (was: {_DAMAGE})", _CLEAR],
}


def _check(lines_by_time: dict[int, list[str]]) -> str:
    messages = [
        Message(at, "dfs: " + "\n".join([*lines, "sent by n1 at 12:00"]), is_good=_CLEAR in lines)
        for at, lines in sorted(lines_by_time.items())
        if lines
    ]
    return check(messages, _EPISODES)


def test_true_messages_pass():
    assert _check(_TRUE).startswith("4 messages")


@pytest.mark.parametrize(
    "summary",
    [
        "nodes that are not catching up with the cluster's log: n3",
        "the witness w1 lags behind: if a full node fails, nothing can be stored",
        "the state of the copies is unknown: the leader last counted them all 45 s ago",
    ],
)
def test_a_reason_for_the_health_state_may_end_by_itself_but_needs_a_cause(summary):
    _check(_TRUE | {1400: [f"resolved (was: {summary})", *_TRUE[1400]]})
    with pytest.raises(AssertionError, match="invents"):
        _check(_TRUE | {1800: [f"still wrong: {summary}"]})


@pytest.mark.parametrize(
    ("changes", "complaint"),
    [
        ({1130: [_DISK.replace("n1", "n2")]}, "invents .*lost disk.*n2"),
        ({1130: [_DISK, _DEGRADED.replace("n3", "n3, n4")]}, "invents .*absence.*n4"),
        ({1130: [_DISK, "still wrong: LOST: 1 node cannot be reached: n3"]}, "invents .*LOST"),
        ({1130: [_DISK, "still wrong: on n1: the worker gc is paused"]}, "invents .*paused"),
        ({1500: [_DISK]}, "invents .*lost disk"),
        ({1800: ["still wrong: DEGRADED: 5 chunks have 2 of 3 copies"]}, "invents .*DEGRADED"),
        ({1050: [_DISK]}, "before its delay"),
        ({1200: [_DISK_ENDED, _CLEAR]}, "ends .*lost disk.*which lasts"),
        ({1400: ["n4 is back", _CLEAR]}, "never began"),
        ({2300: ["n3 is back", _CLEAR]}, "omits .*damage"),
        ({1130: [_DISK, _CLEAR]}, "contradicts itself"),
        ({2620: []}, "no message names .*damage"),
        ({3080: []}, "no all-clear"),
        ({1130: [], 2620: [f"still wrong: {_DAMAGE}"]}, "no alert has arrived"),
    ],
)
def test_a_false_or_missing_message_is_noticed(changes, complaint):
    with pytest.raises(AssertionError, match=complaint):
        _check(_TRUE | changes)
