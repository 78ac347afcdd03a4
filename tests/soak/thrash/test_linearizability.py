"""The checker of S3 histories accepts what a correct store may do, and rejects everything else."""

from itertools import permutations
from random import Random

import pytest

from tests.soak.thrash.linearizability import ABSENT, UNKNOWN, Operation, check


def write(start, end, value, **condition):
    return Operation(start, end, writes=(value,), **condition)


def read(start, end, value):
    return Operation(start, end, finds=value)


BAD = {
    "a replaced value": [write(0, 1, "a"), write(2, 3, "b"), read(4, 5, "a")],
    "an acknowledged object is missing": [write(0, 1, "a"), read(2, 3, ABSENT)],
    "a deleted object is back": [write(0, 1, "a"), write(2, 3, ABSENT), read(4, 5, "a")],
    "a value from the future": [read(0, 1, "a"), write(2, UNKNOWN, "a")],
    "readers go back in time": [write(0, 1, "a"), write(2, 9, "b"), read(3, 4, "b"), read(5, 6, "a")],
    "two writers create one object": [write(0, 3, "a", finds=ABSENT), write(1, 2, "b", finds=ABSENT)],
    "a true condition fails": [write(0, 1, "a"), Operation(2, 3, excludes="a")],
    "one write takes effect twice": [write(0, UNKNOWN, "a"), read(1, 2, "a"), write(3, 4, "b"), read(5, 6, "a")],
}


@pytest.mark.parametrize("history", BAD.values(), ids=BAD)
def test_an_impossible_history_is_rejected(history):
    with pytest.raises(AssertionError, match="not linearizable"):
        check(history)


def has_order(history):
    """Try all orders. A write with an unknown outcome that never took effect comes last."""

    def is_valid(order):
        value = ABSENT
        for at, one in enumerate(order):
            if not one.accepts(value) or any(later.end < one.start for later in order[at:]):
                return False
            value = one.writes[0] if one.writes else value
        return True

    return any(map(is_valid, permutations(history)))


def test_the_checker_agrees_with_a_search_of_all_orders():
    random, verdicts = Random(1), []
    for _ in range(400):
        history = []
        for _ in range(5):
            start, (one, other) = random.uniform(0, 6), random.choices((ABSENT, "a", "b", "c"), k=2)
            end = start + random.uniform(0, 3)
            kinds = (write(start, end, one), write(start, UNKNOWN, one), write(start, end, one, finds=other))
            history.append(random.choice((*kinds, read(start, end, one), Operation(start, end, excludes=one))))
        verdicts.append(has_order(history))
        if verdicts[-1]:
            check(history)
        else:
            with pytest.raises(AssertionError):
                check(history)
    assert 50 < sum(verdicts) < 300
