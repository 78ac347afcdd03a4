"""When a receiver gets a message, and what it says. `tests/cluster/problems/test_alerts.py` has real nodes."""

from dataclasses import replace

import pytest

from dfs_core.model.alerts import ALL_CLEAR, LINES_MAX, REPEAT_S, Situation, compose, fitted, missed, signed
from dfs_core.model.incidents import RESOLVE_AFTER_S, WARNING_LEVEL, Condition, IncidentTimer, Observation

DAY_S = 86_400


def condition(text, delay_s=600.0, **more):
    return Condition("kind", f"{text} → advice", text, f"over: {text}", delay_s, **more)


AWAY = condition("nas is away", is_absence=True)
PAUSED = condition("paused")
RISK = condition("AT RISK", 120.0, is_absence=True)
SLOW = condition("slow", DAY_S, level=WARNING_LEVEL, confirmed_after_s=600.0)
TRIP = condition("laptop is overdue", 3 * DAY_S, confirmed_after_s=600.0, is_dated=True)


class Watch:
    """Applies the rules every ten seconds, as the coordinator does, for one receiver."""

    def __init__(self):
        self.timer, self.now_ms = IncidentTimer(), 0
        self.incidents, self.notices = {}, {}
        self.is_reachable, self.muted = True, set()

    def restart(self, after_s=0):
        """Also stands for another node that takes over."""
        self.timer = IncidentTimer()
        self.now_ms += after_s * 1000

    def see(self, for_s, unknown=(), has_majority=True, trusts_clock=True, **present):
        """Return the lines of each message that arrives while these conditions last."""
        seen = Observation(present, set(unknown), has_majority=has_majority, trusts_clock=trusts_clock)
        sent = []
        for _ in range(int(for_s / 10)):
            self.now_ms += 10_000
            changes = self.timer.advance(self.incidents, seen, 10, self.now_ms)
            for name in [name for name, each in changes.items() if each is None]:
                self.notices |= missed(name, self.incidents[name], self.notices, self.now_ms)
            self.incidents = {name: each for name, each in (self.incidents | changes).items() if each}
            alert = compose(Situation(seen, self.incidents, self.now_ms, self.muted), self.notices)
            if alert and self.is_reachable:
                self.notices = {name: each for name, each in (self.notices | alert.notices).items() if each}
                assert alert.is_good == (ALL_CLEAR in alert.lines)
                sent.append(list(alert.lines))
        return sent


@pytest.fixture
def watch():
    return Watch()


def test_an_alert_comes_once_after_its_delay_and_its_end_after_a_minute(watch):
    assert watch.see(600, nas=AWAY) == []
    assert watch.see(3600, nas=AWAY) == [[AWAY.text]]
    assert watch.see(RESOLVE_AFTER_S) == []
    assert watch.see(600) == [[AWAY.resolved, ALL_CLEAR]]


def test_short_outages_send_nothing_but_a_crash_loop_sends_one_alert(watch):
    for _ in range(20):
        assert watch.see(110, health=RISK) + watch.see(RESOLVE_AFTER_S + 10) == []
    assert [sent for _ in range(50) for sent in watch.see(40, nas=AWAY) + watch.see(20)] == [[AWAY.text]]


def test_a_crash_loop_of_the_observer_does_not_reset_the_delay(watch):
    sent = []
    for _ in range(40):
        sent += watch.see(30, nas=AWAY)
        watch.restart(after_s=20)
    assert sent == [[AWAY.text]]


def test_a_day_passes_although_the_machine_is_off_at_night(watch):
    assert watch.see(3600, disk=SLOW) == []
    watch.restart(after_s=DAY_S)
    assert watch.see(610, disk=SLOW) == [[SLOW.text]]
    assert watch.incidents["disk"].since_ms == 10_000


def test_a_warning_that_ends_soon_after_a_holiday_sends_nothing(watch):
    assert watch.see(3600, backup=SLOW) == []
    watch.restart(after_s=14 * DAY_S)
    assert watch.see(300, backup=SLOW) + watch.see(600) == []


def test_neither_a_night_nor_a_clock_step_makes_a_brief_problem_due(watch):
    assert watch.see(100, health=RISK, disk=SLOW, worker=PAUSED) == []
    watch.restart(after_s=14 * DAY_S)
    assert watch.see(100, health=RISK, disk=SLOW, worker=PAUSED) + watch.see(600) == []


@pytest.mark.parametrize(("seen_s", "is_overdue"), [(590, False), (610, True)])
def test_the_start_of_an_absence_counts_once_it_has_lasted_the_usual_delay(watch, seen_s, is_overdue):
    assert watch.see(seen_s, laptop=TRIP) == []
    watch.restart(after_s=10 * DAY_S)  # the machines were off, or an old date was corrected
    assert watch.see(3600, laptop=TRIP) == [[TRIP.text]] * is_overdue


@pytest.mark.parametrize("years", [1, -1])
def test_a_distrusted_clock_neither_shortens_nor_stops_the_delay_of_a_day(watch, years):
    assert watch.see(3600, folder=SLOW) == []
    watch.now_ms += years * 365 * DAY_S * 1000
    assert watch.see(DAY_S - 3600, trusts_clock=False, folder=SLOW) == []
    assert watch.see(20, trusts_clock=False, folder=SLOW) == [[SLOW.text]]


def test_silence_ends_no_problem_and_allows_no_all_clear(watch):
    watch.see(700, worker=PAUSED, nas=AWAY)
    assert watch.see(3600, unknown=["worker"]) == [[AWAY.resolved, "still wrong: paused (when last checked)"]]
    assert watch.see(600) == [[PAUSED.resolved, ALL_CLEAR]]


def test_a_message_names_all_that_is_wrong_even_if_it_is_not_due(watch):
    assert watch.see(3600, nas=AWAY, disk=SLOW) == [[AWAY.text, f"still wrong: {SLOW.text}"]]
    assert watch.see(600, disk=SLOW) == [[AWAY.resolved, f"still wrong: {SLOW.text}"]]
    assert watch.see(600) == [[SLOW.resolved, ALL_CLEAR]]


def test_a_warning_holds_back_no_message_even_if_the_usual_delay_is_short(watch):
    slow = replace(SLOW, confirmed_after_s=5.0)
    watch.see(700, nas=AWAY)
    assert watch.see(120, disk=slow) == [[AWAY.resolved, f"still wrong: {slow.text}"]]


def test_problems_of_one_cause_share_a_message(watch):
    assert watch.see(1000, nas=replace(AWAY, part_of="health"), health=RISK) == [[RISK.text]]
    assert watch.see(30, health=RISK) + watch.see(600) == [[RISK.resolved, AWAY.resolved, ALL_CLEAR]]


def test_a_cause_that_is_noticed_later_does_not_repeat_the_message(watch):
    health = replace(RISK, delay_s=30.0)
    nas = replace(AWAY, delay_s=30.0, part_of="health")
    assert watch.see(10, health=health) + watch.see(600, health=health, nas=nas) == [[RISK.text]]


def test_a_receiver_that_was_down_hears_what_is_true_now_and_what_it_has_missed(watch):
    watch.is_reachable = False
    watch.see(700, nas=AWAY, worker=PAUSED)
    watch.see(50, health=RISK, worker=PAUSED)
    watch.see(600, worker=PAUSED)
    watch.is_reachable = True
    ((current, ended),) = watch.see(600, worker=PAUSED)
    assert current == PAUSED.text
    assert ended.startswith("resolved, and not reported before") and ended.endswith(": nas is away)")


def test_a_node_without_a_majority_repeats_nothing_that_it_cannot_check(watch):
    watch.is_reachable = False
    watch.see(700, backup=PAUSED)
    watch.is_reachable = True
    assert watch.see(600, unknown=["backup"], has_majority=False, majority=RISK) == [[RISK.text]]


def test_a_problem_is_sent_again_if_it_gets_worse_and_an_error_every_week(watch):
    nearly_full = condition("nearly full", level=WARNING_LEVEL)
    assert watch.see(700, room=nearly_full) == [[nearly_full.text]]
    watch.restart(after_s=REPEAT_S)
    assert watch.see(100, room=nearly_full) == []
    assert watch.see(100, room=PAUSED) == [[PAUSED.text]]
    watch.restart(after_s=REPEAT_S - 200)
    assert watch.see(100, room=PAUSED) == []
    assert watch.see(600, room=PAUSED) == [[f"still wrong: {PAUSED.text}"]]
    watch.restart(after_s=REPEAT_S)
    watch.muted = {"room"}
    assert watch.see(100, room=PAUSED) == []


def test_a_message_is_bounded_and_a_long_line_hides_no_other(watch):
    (lines,) = watch.see(700, **{f"n{number}": condition(f"{number}" * 500) for number in range(100)})
    assert len(lines) == LINES_MAX and lines[-1] == "and 93 more problems"
    text = signed(lines, "nas", 0, 1500)
    assert len(text) <= 1500 and text.splitlines()[-1].startswith("sent by nas at 19")
    assert fitted(("a" * 500, "界" * 500, "the drive is down"), 200).splitlines() == [
        "a" * 87 + "…",
        "界" * 29 + "…",
        "the drive is down",
    ]
