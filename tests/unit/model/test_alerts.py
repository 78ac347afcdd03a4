"""When an alert is sent for a problem, and when the problem is reported as resolved."""

import pytest

from dfs_core.model.alerts import RESOLVE_AFTER_S, AlertEvaluator, Condition, Notification

AWAY = Condition("nas is away", 600.0, "nas is back")
RISK = Condition("AT RISK: one copy", 120.0, "HEALTHY again", level=2)


class Watch:
    """Evaluates the problems every ten seconds, as a node does, and records what was reported."""

    def __init__(self) -> None:
        self.judge, self.now = AlertEvaluator(), 0.0
        self.told = {}
        self.sent: list[tuple[str, ...]] = []

    def see(self, for_s: float, **problems: Condition) -> list[tuple[str, ...]]:
        """Return the alerts that are sent while these problems last."""
        before = len(self.sent)
        for _ in range(int(for_s / 10)):
            self.now += 10
            if news := self.judge.evaluate(self.now, problems, self.told):
                self.told = dict(news.reported)
                self.sent.append(news.lines)
        return self.sent[before:]


@pytest.fixture
def watch() -> Watch:
    return Watch()


def test_an_alert_fires_once_after_its_delay_and_resolves_once(watch):
    assert watch.see(600, nas=AWAY) == []
    assert watch.see(86_400, nas=AWAY) == [("nas is away",)]
    assert watch.see(RESOLVE_AFTER_S) == []
    assert watch.see(86_400) == [("nas is back",)]


def test_interruptions_send_nothing_however_many_there_are(watch):
    for _ in range(100):
        assert watch.see(110, health=RISK) == []
        assert watch.see(10) == []


def test_a_flapping_problem_is_reported_once(watch):
    watch.see(1000, nas=AWAY)
    for _ in range(50):
        watch.see(RESOLVE_AFTER_S - 10)
        watch.see(600, nas=AWAY)
    assert watch.sent == [("nas is away",)]


def test_a_problem_is_reported_again_only_if_it_gets_worse(watch):
    degraded = Condition("DEGRADED: two copies", 600.0, "HEALTHY again")
    watch.see(1000, health=degraded)
    watch.see(1000, health=RISK)
    watch.see(1000, health=degraded)
    watch.see(1000, health=RISK)
    watch.see(1000)
    assert watch.sent == [("DEGRADED: two copies",), ("AT RISK: one copy",), ("HEALTHY again",)]


def test_problems_of_one_cause_share_a_message(watch):
    pi = Condition("pi is away", 600.0, "pi is back")
    named = Condition("nas is away", 600.0, "nas is back", part_of="health")
    assert watch.see(100, pi=pi) == []
    assert watch.see(1000, pi=pi, nas=AWAY) == [("pi is away", "nas is away")]
    assert watch.see(1000, pi=pi, nas=AWAY, health=RISK) == [("AT RISK: one copy",)]
    other = Watch()
    assert other.see(1000, nas=named, health=RISK) == [("AT RISK: one copy",)]
    ((*ends,),) = other.see(1000)
    assert sorted(ends) == ["HEALTHY again", "nas is back"]


def test_a_long_line_does_not_push_another_problem_out_of_an_alert():
    text = Notification(("a" * 500, "b" * 500, "the drive is down"), is_good=False, reported={}).text(200)
    assert text.splitlines() == ["a" * 89 + "…", "b" * 89 + "…", "the drive is down"]
