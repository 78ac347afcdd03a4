"""The order of a list that is too long to be sorted at once."""

from unittest import mock

from hypothesis import given
from hypothesis import strategies as st

from dfs_tui.files import lazy_order


@given(st.lists(st.integers(0, 30), max_size=60), st.booleans(), st.randoms(use_true_random=True))
def test_rows_that_are_read_in_any_order_are_those_of_a_stable_sort(values, reverse, random):
    positions = range(100, 100 + len(values))[::-1]
    expected = sorted(positions, key=dict(zip(positions, values, strict=True)).get, reverse=reverse)
    with mock.patch.multiple(lazy_order, EAGER_MAX=0, SAMPLES=8, MARGIN=1):
        order = lazy_order.sorted_by(positions, values, reverse=reverse)
        for at in random.sample(range(len(values)), len(values)):
            assert (order[at], order.index(expected[at])) == (expected[at], at)
        assert list(order) == expected
