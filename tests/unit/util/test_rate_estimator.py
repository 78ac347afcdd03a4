"""Smoothed rates and remaining times."""

import pytest

from dfs_core.util.rate_estimator import STALLED_S, WINDOW_S, Rate


def steady(per_s: float, seconds: float, step_s: float = 0.25) -> Rate:
    rate = Rate.begin(0.0)
    for number in range(1, int(seconds / step_s) + 1):
        rate = rate.observe(number * step_s, int(per_s * number * step_s))
    return rate


def test_a_rate_is_shown_from_the_start_and_follows_a_change_within_a_few_seconds():
    assert steady(1000, 0.5).per_s == pytest.approx(1000)
    rate = steady(1000, 20)
    assert rate.per_s == pytest.approx(1000)
    for number in range(1, 41):
        rate = rate.observe(20 + number * 0.25, 20000 + number * 50)
    assert 200 <= rate.per_s < 400


def test_the_remaining_time_needs_enough_data_a_known_size_and_progress():
    assert steady(1000, 1).remaining_s(10_000, 1.0) is None
    assert steady(1000, 4).remaining_s(10_000, 4.0) == pytest.approx(6.0)
    assert steady(1000, 10).remaining_s(-1, 10.0) is None
    later = 10 + STALLED_S
    rate = steady(1000, 10).observe(later, 10_000)
    assert rate.stalled_s(10.5) is None
    assert rate.stalled_s(later) == pytest.approx(STALLED_S)
    assert rate.remaining_s(20_000, later) is None


def test_a_smaller_total_restarts_the_rate_and_two_at_one_moment_give_none():
    assert steady(1000, 10).observe(11.0, 0) == Rate.begin(11.0)
    rate = Rate.begin(5.0).observe(5.0, 100)
    assert (rate.total, rate.per_s) == (100, 0.0)


def test_the_first_measurement_starts_the_rate_and_a_long_pause_ends_it():
    assert Rate().observe(7.0, 500) == Rate.begin(7.0, 500)
    assert steady(1000, 10).observe(10 + WINDOW_S, 10_000).per_s == 0.0


def test_the_interval_of_the_measurements_changes_little():
    often, seldom = Rate(), Rate()
    for tick in range(400):
        now, total = tick / 20, tick + max(0, tick - 100)  # 20 a second, and 40 after five seconds
        often = often.observe(now, total)
        if tick % 20 == 0:
            seldom = seldom.observe(now, total)
            assert seldom.per_s == pytest.approx(often.per_s, rel=0.1)
    assert often.per_s == pytest.approx(40, rel=0.1)
