"""Chaos plans: which failures are injected, and when."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs_tui.app.chaos import ChaosError, parse_duration, plan


@given(st.integers(3, 9), st.integers(10, 300), st.integers(0, 10_000))
def test_chaos_stops_only_a_minority_and_starts_all_again(count, seconds, seed):
    nodes = [f"n{number}" for number in range(1, count + 1)]
    made = plan(nodes, seconds, seed)
    assert made == plan(list(reversed(nodes)), seconds, seed), "the seed decides, not the order"
    assert made.steps_of("kill")
    down: set[str] = set()
    cut: tuple[str, ...] = ()
    mended_at_s = 0.0
    for step in made.steps:
        assert 0 <= step.at_s <= seconds
        if step.action == "kill":
            assert step.node not in down and not cut
            down.add(step.node)
        elif step.action == "cut":
            assert not down and not cut and step.node != step.other
            cut = (step.node, step.other)
            mended_at_s = step.at_s + step.for_s
        elif step.action == "freeze":
            assert not down and not cut and step.node in nodes
            assert step.at_s + step.for_s <= seconds + 0.1, "it goes on before the plan is over"
        elif step.action == "mend":
            assert cut == (step.node, step.other)
            assert step.at_s < mended_at_s, "the ban expires shortly after the plan lifts it"
            cut = ()
        else:
            down.remove(step.node)
        assert 2 * len(down) < count
    assert not down and not cut
    assert [step.at_s for step in made.steps] == sorted(step.at_s for step in made.steps)


@pytest.mark.parametrize(("text", "seconds"), [("30", 30), ("30s", 30), ("2M", 120), ("1h", 3600)])
def test_a_duration_is_parsed(text, seconds):
    assert parse_duration(text) == seconds


@pytest.mark.parametrize("text", ["", "9s", "2h", "soon", "-30", "30 s s", "3d"])
def test_an_invalid_duration_is_refused_with_examples(text):
    with pytest.raises(ChaosError, match="like 30s or 2m"):
        parse_duration(text)
