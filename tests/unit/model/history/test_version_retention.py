"""The retention policy: each rule on its own, and all rules for arbitrary histories."""

from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dfs_core.model.history import file_history
from dfs_core.model.history.version_retention import THINNED_ABOVE, Policy, VersionAge, deletable, expired
from dfs_core.model.settings import SETTINGS

DAY = 86_400_000
POLICY = Policy(versions=10, age_ms=30 * DAY, removed_ms=30 * DAY)


def contents(*ages_days: float, first: int = 1) -> list[VersionAge]:
    """Contents of these ages at day 1,000, oldest first."""
    return [VersionAge(first + place, int((1_000 - age) * DAY), False) for place, age in enumerate(ages_days)]


def gone(rows: list[VersionAge]) -> list[int]:
    return expired(rows, POLICY, 1_000 * DAY)


def test_the_defaults_are_ten_versions_thirty_days_and_thirty_days_after_a_removal():
    assert Policy.of({name: setting.default for name, setting in SETTINGS.items()}) == POLICY


def removal(number: int, age_days: float) -> VersionAge:
    return VersionAge(number, int((1_000 - age_days) * DAY), True)


@pytest.mark.parametrize(
    ("rows", "policy", "lost"),
    [
        ([], POLICY, []),
        (contents(900), POLICY, []),
        (contents(3, 2, 1), Policy(1, 0, 1), [1, 2]),  # the current version is kept under any policy
        (contents(*range(900, 890, -1)), POLICY, []),
        (contents(*range(900, 888, -1)), POLICY, [1, 2]),  # the ten newest stay however old they are …
        (contents(31, 30, 29.99, *([5] * 10)), POLICY, [1, 2]),  # … and more that are younger than 30 days
        ([*contents(400, 300), removal(3, 29.99)], POLICY, []),  # a removed key keeps its history …
        ([*contents(400, 300), removal(3, 30)], POLICY, [1, 2, 3]),  # … until its removal is old
        ([*contents(90, 80), removal(3, 40), *contents(35, 34, first=4)], POLICY, [1, 2, 3]),
        ([*contents(90, 80), removal(3, 1), *contents(0.5, first=4)], Policy(2, 0, 30 * DAY), [1]),  # it is no version
        ([*contents(90, 80), removal(3, 1)], Policy(1, 0, 30 * DAY), [1]),  # it can be undone
    ],
)
def test_versions_expire_by_their_number_and_age_and_by_the_age_of_a_removal(rows, policy, lost):
    assert expired(rows, policy, 1_000 * DAY) == lost


def test_above_a_hundred_young_versions_the_most_crowded_one_expires():
    minute = DAY // 1440
    rows = [VersionAge(number, 999 * DAY + number * minute, False) for number in range(1, 101)]
    assert gone(rows) == []
    crowded = [*rows[:50], VersionAge(1_000, 999 * DAY + 50 * minute + 1, False), *rows[50:]]
    assert gone(crowded) == [1_000]


def test_thinning_keeps_versions_spread_over_time():
    rows = [VersionAge(number, 990 * DAY + number * 60_000, False) for number in range(1, 10_001)]
    lost = set(gone(rows))
    kept = [row for row in rows if row.number not in lost]
    assert len(kept) == THINNED_ABOVE
    assert [row.number for row in kept[-10:]] == list(range(9_991, 10_001))
    gaps = [later.number - earlier.number for earlier, later in pairwise(kept)]
    assert max(gaps) <= 4 * (10_000 // THINNED_ABOVE), "no stretch of the past is lost"


@pytest.mark.slow
@pytest.mark.parametrize("pause_ms", [1_000, 10_000, 60_000, 500_000])
def test_automatic_saves_keep_the_last_hour_and_are_thinned_in_proportion_to_their_age(pause_ms):
    saved = [VersionAge(number, DAY + number * pause_ms, False) for number in range(5_000)]
    rows = []
    for start in range(0, len(saved), 100):
        rows += saved[start : start + 100]
        now_ms = rows[-1].log_ms
        lost = set(deletable(rows, POLICY, now_ms))
        rows = [row for row in rows if row.number not in lost]
    assert {row for row in saved[-360:] if now_ms - row.log_ms < DAY // 24} <= set(rows)
    for row, following in pairwise(rows):
        assert following.log_ms - row.log_ms <= pause_ms + (now_ms - row.log_ms) / 8
    assert len(rows) < 600


def test_thinning_keeps_the_newest_tombstone():
    rows = [VersionAge(number, 999 * DAY + number, number % 2 == 0) for number in range(1, 301)]
    lost = set(gone(rows))
    assert 300 not in lost
    assert len(rows) - len(lost) == THINNED_ABOVE


some_rows = st.lists(st.tuples(st.integers(0, 40 * DAY), st.booleans()), max_size=150).map(
    lambda items: [
        VersionAge(number, log_ms, removed)
        for number, (log_ms, removed) in enumerate(sorted(items, key=lambda item: item[0]), 1)
    ]
)
some_policy = st.builds(Policy, st.integers(1, 100), st.integers(0, 40 * DAY), st.integers(1_000, 40 * DAY))


@given(some_rows, some_policy, st.integers(40 * DAY, 90 * DAY))
def test_for_any_history_the_policy_holds_and_is_idempotent(rows, policy, now_ms):
    lost = expired(rows, policy, now_ms)
    assert lost == sorted(set(lost))
    kept = [row for row in rows if row.number not in lost]
    assert not expired(kept, policy, now_ms)
    if rows and not rows[-1].removed:
        assert rows[-1] in kept, "the current version"
    for row in kept:
        assert not any(
            later.removed and now_ms - later.log_ms >= policy.removed_ms for later in rows[row.number - 1 :]
        ), "what was removed long ago is gone"
    assert len(kept) <= max(THINNED_ABOVE, policy.versions + 2)
    alive = rows[max((r.number for r in rows if r.removed and now_ms - r.log_ms >= policy.removed_ms), default=0) :]
    assert {r.number for r in [r for r in alive if not r.removed][-policy.versions :]} <= {r.number for r in kept}


def test_a_version_that_was_replaced_lately_stays_although_it_is_old():
    rows = contents(90, 80, *([5] * 10))
    assert gone(rows) == [1, 2]
    assert deletable(rows, POLICY, 1_000 * DAY) == [1], "until five days ago, the second one was current"


@pytest.mark.parametrize(
    ("history", "versions", "left"),
    [("a_bb_cc_dd", 3, "bc_dd"), ("abab", 3, "bab"), ("ab_", 1, "_"), ("aab__", 3, "ab__")],
)
def test_empty_and_repeated_versions_do_not_displace_older_contents(history, versions, left):
    rows = [VersionAge(at, at, False, each.encode(), is_empty=each == "_") for at, each in enumerate(history)]
    lost = deletable(rows, Policy(versions, 0, 1), DAY)
    assert "".join(each for at, each in enumerate(history) if at not in lost) == left


@given(st.lists(st.integers(0, 6), min_size=1, max_size=30), st.integers(1, 5), st.integers(0, 30), st.integers(1, 30))
def test_a_restored_file_keeps_its_newest_versions_however_often_expiry_runs(history, versions, age_ms, removed_ms):
    """In `history`, 0 is a deletion, and other numbers are contents."""
    rows = [VersionAge(at, at, not content, bytes(content)) for at, content in enumerate(history)]
    final = [at for at, content in enumerate(history) if not content and {*history[:at]} & {*history[at:]} <= {0}]
    newest = {*[row for row in rows[max(final, default=0) :] if not row.removed][-versions:]}
    policy = Policy(versions, age_ms, removed_ms)
    for now_ms in range(len(history), len(history) + 35):
        lost = file_history.deletable([file_history.Stretch("key", rows)], policy, now_ms)
        assert lost <= set(expired(rows, policy, now_ms)), "otherwise the log refuses to delete them"
        rows = [row for row in rows if row.number not in lost]
    assert newest <= set(rows)


def current(rows: list[VersionAge], at_ms: int) -> VersionAge | None:
    """Return the version that a key had at a point in time."""
    there = [row for row in rows if row.log_ms <= at_ms]
    return there[-1] if there and not there[-1].removed else None


few_versions = st.builds(Policy, st.integers(1, 3), st.integers(0, 40 * DAY), st.integers(1_000, 40 * DAY))


@pytest.mark.slow
@settings(max_examples=200)
@given(some_rows, few_versions, st.integers(40 * DAY, 41 * DAY), st.integers(0, 40 * DAY))
def test_every_retained_point_in_time_keeps_its_version(rows, policy, now_ms, ago_ms):
    rows = rows[:THINNED_ABOVE]
    lost = deletable(rows, policy, now_ms)
    kept = [row for row in rows if row.number not in lost]
    assert set(lost) <= set(expired(rows, policy, now_ms)), "otherwise the log refuses to delete them"
    assert not deletable(kept, policy, now_ms)
    at_ms = now_ms - min(ago_ms, policy.age_ms, policy.removed_ms) + 1
    assert current(kept, at_ms) == current(rows, at_ms)
