"""How fast a number grows."""

import pytest

from dfs_core.util.rate import RATE_HORIZON_S, Rate


def test_the_rate_follows_changes_and_falls_during_a_pause():
    rate = Rate()
    assert rate.at(0.0, 0) == 0.0
    assert [rate.at(second, 10 * second) for second in range(1, 4)] == [10.0] * 3, "a steady one is shown as it is"
    assert rate.at(3.1, 1000) == 10.0, "asked too soon to say anything new"
    falling = [rate.at(4.0 + second, 30) for second in range(30)]
    assert falling == sorted(falling, reverse=True)
    assert falling[0] == 10.0 * (1 - 1 / RATE_HORIZON_S) and falling[-1] < 0.1


def test_how_often_it_is_asked_changes_little():
    often, seldom = Rate(), Rate()
    for tick in range(400):
        now, total = tick / 20, tick + max(0, tick - 100)  # 20 a second, and 40 after five seconds
        last = often.at(now, total)
        if tick % 20 == 0:  # once a second
            assert seldom.at(now, total) == pytest.approx(last, rel=0.1)
    assert last == pytest.approx(40, rel=0.1)
