"""Connection deadlines: timeouts, pings, and that time while this process is suspended does not count as silence."""

import pytest

from dfs_core.limits import LINK_SILENT_S, PING_INTERVAL_S, SUSPECT_AFTER_S
from dfs_core.transport.link_state_machine import LOCAL_TIMING, Deadlines, Timing

SILENCE_S = 1.125 * PING_INTERVAL_S  # before a ping: a report that is slightly late needs none


def greeted(now: float = 0.0, timing: Timing | None = None) -> Deadlines:
    deadlines = Deadlines(timing or Timing(), now)
    deadlines.on_hello()
    return deadlines


def heard(deadlines: Deadlines, now: float) -> None:
    deadlines.on_received(now, mid_frame=False, completed=True)


def test_the_first_deadline_is_for_the_hello():
    deadlines = Deadlines(Timing(hello_s=3), 100.0)
    assert deadlines.next() == 103.0
    assert deadlines.missed(102.9) == ""
    assert deadlines.ping(102.9) is None
    assert "HELLO" in deadlines.missed(103.0)


def test_the_time_of_each_frame_counts_from_its_first_byte():
    deadlines = greeted(timing=Timing(frame_s=2, ping_s=None))
    deadlines.on_received(10.0, mid_frame=True, completed=False)
    deadlines.on_received(11.5, mid_frame=True, completed=False)
    assert deadlines.next() == 12.0
    deadlines.on_received(11.75, mid_frame=True, completed=True)
    assert deadlines.next() == 13.75
    assert "frame" in deadlines.missed(13.75)
    deadlines.on_received(14.0, mid_frame=False, completed=True)
    assert deadlines.next() is None


def test_a_silent_link_is_pinged_every_interval_until_it_ends():
    deadlines = greeted()
    assert deadlines.next() == SILENCE_S
    assert deadlines.ping(PING_INTERVAL_S) is None
    times = [number * SILENCE_S for number in range(1, int(LINK_SILENT_S / SILENCE_S) + 1)]
    tokens = [deadlines.ping(now) for now in times if not deadlines.missed(now)]
    assert None not in tokens
    assert len(set(tokens)) == len(times)
    assert "no response" in deadlines.missed(LINK_SILENT_S)


@pytest.mark.parametrize("round_trip_s", [0.001, 0.2, 0.9])
def test_a_quiet_peer_can_answer_a_ping_before_it_becomes_suspect(round_trip_s):
    deadlines, now = greeted(), 0.0
    for _ in range(20):
        asked_at = deadlines.next()
        token = deadlines.ping(asked_at)
        assert asked_at + round_trip_s - now < SUSPECT_AFTER_S - 0.3
        now = asked_at + round_trip_s
        heard(deadlines, now)
        deadlines.on_pong(token, now)


def test_a_busy_link_is_pinged_occasionally():
    deadlines = greeted()
    sent = 0
    for tick in range(1, 101):
        now = tick / 10
        heard(deadlines, now)
        sent += deadlines.ping(now) is not None
    assert sent == 4


def test_answers_to_pings_are_measured_once_also_when_later_pings_were_sent():
    deadlines = greeted()
    tokens = [deadlines.ping(now) for now in (2.0, 4.0, 6.0)]
    deadlines.on_pong(b"whatever", 6.25)
    assert deadlines.trips.last_s is None
    for token in (tokens[0], tokens[1], tokens[0]):
        deadlines.on_pong(token, 6.5)
    assert deadlines.trips.last_s == 2.5
    assert deadlines.slow_s == 4.25  # the first one, and an eighth of the way to the second


def test_a_message_that_arrives_slowly_counts_as_a_slow_network():
    deadlines = greeted()
    deadlines.on_received(10.0, mid_frame=True, completed=False)
    deadlines.on_received(12.0, mid_frame=True, completed=False)
    assert deadlines.slow_s == 2.0
    deadlines.on_received(12.5, mid_frame=False, completed=True)
    assert deadlines.slow_s == 0.0


@pytest.mark.parametrize(("round_trip_s", "silent_s"), [(0, LINK_SILENT_S), (2, 2 * LINK_SILENT_S)])
def test_silence_ends_a_link_and_a_slow_network_extends_the_timeout(round_trip_s, silent_s):
    deadlines = greeted()
    token = deadlines.ping(SILENCE_S)
    heard_at = SILENCE_S + round_trip_s
    heard(deadlines, heard_at)
    deadlines.on_pong(token, heard_at)
    for second in range(1, int(silent_s)):
        assert deadlines.missed(heard_at + second) == ""
        deadlines.ping(heard_at + second)
    assert deadlines.missed(heard_at + silent_s) == f"no response for {silent_s:.0f} s"


def test_a_local_client_may_be_silent_or_suspended_within_a_frame_for_any_time():
    """Its socket says when it ends; silence is no news."""
    deadlines = greeted(timing=LOCAL_TIMING)
    for _ in range(2):
        assert deadlines.next() is None
        assert deadlines.missed(1e9) == ""
        assert deadlines.ping(1e9) is None
        deadlines.on_received(1e9, mid_frame=True, completed=False)


@pytest.mark.parametrize("slept_s", [5.0, 60.0, 86400.0])
def test_time_while_this_machine_slept_is_not_silence_of_the_peer(slept_s):
    deadlines = greeted()
    assert deadlines.missed(slept_s) == ""
    now = slept_s
    while not (reason := deadlines.missed(now)):
        deadlines.ping(now)
        now += 0.5
    assert "no response" in reason
    assert LINK_SILENT_S - 2 <= now - slept_s <= LINK_SILENT_S + 1


def test_deadlines_are_extended_by_the_time_this_machine_slept():
    deadlines = Deadlines(Timing(hello_s=5, frame_s=20), 0.0)
    deadlines.on_received(1.0, mid_frame=True, completed=False)
    assert deadlines.missed(100.0) == ""
    due = deadlines.next()
    assert due == 101.0
    assert "HELLO" in deadlines.missed(due)


def answer_pings(deadlines: Deadlines, round_trips_s: list[float]) -> list[float]:
    """Answer each ping after the next of these times, and return when the pings were sent."""
    sent = []
    for round_trip_s in round_trips_s:
        now = deadlines.next()
        sent.append(now)
        token = deadlines.ping(now)
        heard(deadlines, now + round_trip_s)
        deadlines.on_pong(token, now + round_trip_s)
    return sent


@pytest.mark.parametrize("round_trips_s", [[0.013, 0.042, 0.016, 0.001], [0.04] * 10], ids=["busy", "distant"])
def test_a_new_link_soon_knows_whether_its_peer_is_busy_or_distant(round_trips_s):
    deadlines = greeted()
    sent = answer_pings(deadlines, round_trips_s)
    assert sent[-1] - sent[0] < PING_INTERVAL_S
    assert deadlines.trips.shortest_s == pytest.approx(min(round_trips_s))
    assert deadlines.next() > sent[-1] + PING_INTERVAL_S
