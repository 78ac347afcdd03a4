"""Round-trip estimates from pings, and how they extend the timeouts for a silent peer."""

import pytest

from dfs_core.model.members.round_trips import HALF_LIFE, LOADED_PINGS, TIMEOUT_FACTOR_MAX, RoundTrips, timeout_factor


def measured(*seconds: float) -> RoundTrips:
    trips = RoundTrips()
    for each in seconds:
        trips.record(each)
    return trips


def test_constant_round_trips_give_that_estimate():
    assert RoundTrips().slow_s == 0.0
    assert measured(*[0.04] * 50).slow_s == pytest.approx(0.04)


def test_one_late_response_counts_immediately_and_decays_by_half_lives():
    late = measured(*[0.02] * 50, 1.02)
    assert late.slow_s >= 1.02
    assert late.shortest_s == 0.02, "the distance stays"
    for _ in range(HALF_LIFE):
        late.record(0.02)
    assert late.spread_s == pytest.approx(0.5, abs=0.01)
    for _ in range(9 * HALF_LIFE):
        late.record(0.02)
    assert late.slow_s < 0.03


def test_load_can_shorten_the_distance_but_only_an_idle_link_can_lengthen_it():
    trips = measured(0.002)
    for seconds in [0.001, *[0.04] * 3 * HALF_LIFE]:
        trips.expect_load()
        trips.record(seconds)
    assert trips.shortest_s == 0.001
    for _ in range(LOADED_PINGS + HALF_LIFE):
        trips.record(0.04)
    assert trips.shortest_s == 0.04


@pytest.mark.parametrize(
    ("slow_s", "expected"), [(0.0, 1.0), (0.001, 1.0), (1.0, 1.0), (2.0, 2.0), (60.0, TIMEOUT_FACTOR_MAX)]
)
def test_timeouts_grow_only_on_a_slow_link(slow_s, expected):
    assert timeout_factor(slow_s) == expected
