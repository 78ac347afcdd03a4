"""Which incarnations of a node are accepted, and the reasons given for refusing the others."""

import pytest

from dfs_core.model.ids import NodeId
from dfs_core.model.members.incarnation import Incarnation, Incarnations
from dfs_core.problems.text_parsers import REMOVED, decode_refusal

NODE, OTHER = NodeId(b"n" * 32), NodeId(b"o" * 32)
MET = Incarnation(boot=7, nonce=b"a", term=3, log_end=100)


@pytest.fixture
def met() -> Incarnations:
    return Incarnations({NODE: MET})


@pytest.mark.parametrize(
    "start",
    [
        Incarnation(8, b"b", 3, 100),
        Incarnation(9, b"b", 4, 120),
        Incarnation(7, b"a", 2, 90),  # the same process: its HELLO was written before its newest report
    ],
)
def test_a_later_incarnation_with_all_durable_entries_is_accepted(met, start):
    assert met.observe(NODE, start) == ""
    assert met.get(NODE) == Incarnation(start.boot, start.nonce, max(3, start.term), 100), "what it had applied"


@pytest.mark.parametrize(
    ("start", "said"),
    [
        (Incarnation(6, b"b", 3, 100), "start counter (incarnation) went back from 7 to 6"),
        (Incarnation(7, b"b", 3, 100), "both with the start counter (incarnation) 7"),
        (Incarnation(8, b"b", 3, 99), "its log ends at entry 99 in term 3, but had reached entry 100"),
        (Incarnation(8, b"b", 2, 100), "in term 2, but had reached entry 100 in term 3"),
    ],
)
def test_a_rolled_back_node_is_refused_with_a_reason_and_a_remedy(met, start, said):
    reason = met.observe(NODE, start)
    assert reason.startswith("refused: ")
    assert said in reason
    assert f"then run 'dfs-core remove {str(NODE)[:12]}'" in reason
    assert len(reason) < 1000, "a goodbye carries it"
    assert decode_refusal(reason).is_permanent
    assert met.get(NODE) == MET


def test_a_node_whose_entries_were_truncated_by_a_later_leader_is_accepted(met):
    """An isolated leader appends entries that never commit, reports them in its HELLOs, and then truncates them."""
    assert met.observe(NODE, Incarnation(7, b"a", 3, 110)) == ""
    met.record_progress(NODE, 7, 4, 104)
    assert met.observe(NODE, Incarnation(8, b"b", 4, 106)) == ""
    assert "had reached entry 104" in met.observe(NODE, Incarnation(9, b"c", 4, 103))


def test_a_removal_is_a_permanent_refusal_and_other_reasons_are_not():
    assert decode_refusal(REMOVED).is_permanent
    for reason in ("", "no answer", "banned here for a while", "refused: it is of generation 0 of the log"):
        assert not decode_refusal(reason).is_permanent


def test_only_incarnations_seen_since_startup_are_shared(met):
    """Incarnations read from disk may be damaged, and must not make other nodes refuse a healthy node."""
    assert met.to_share([NODE.digest]) == []
    assert met.observe(NODE, Incarnation(8, b"b", 3, 100)) == ""
    assert [node for node, _ in met.to_share([NODE.digest])] == [NODE]


def test_an_unknown_node_is_accepted(met):
    assert met.observe(OTHER, Incarnation(1, b"x")) == ""
    assert met.observe(OTHER, Incarnation(1, b"y")) != ""


def test_progress_is_recorded_only_for_the_incarnation_that_was_seen(met):
    met.record_progress(NODE, 6, 9, 900)
    met.record_progress(OTHER, 1, 9, 900)
    assert met.items() == [(NODE, MET)]
    met.record_progress(NODE, 7, 4, 50)
    assert met.get(NODE) == Incarnation(7, b"a", 4, 100)


def test_an_incarnation_is_refused_once_another_node_has_seen_a_later_one(met):
    assert not met.learn(NODE, 6, b"x")
    assert not met.learn(NODE, 7, b"a")
    assert not met.learn(OTHER, 1, b"x")
    assert met.learn(NODE, 8, b"b")
    assert "went back from 8 to 7" in met.observe(NODE, Incarnation(7, b"a", 3, 200))
    assert met.observe(NODE, Incarnation(8, b"b", 3, 100)) == ""


def test_two_incarnations_with_one_number_are_both_refused_until_a_later_one(met):
    assert met.learn(NODE, 7, b"b")
    assert not met.learn(NODE, 7, b"a"), "told once"
    for nonce in (b"a", b"b"):
        assert "two processes" in met.observe(NODE, Incarnation(7, nonce, 3, 100))
    met.record_progress(NODE, 7, 9, 900)
    assert met.to_share([NODE.digest]) == []
    assert met.observe(NODE, Incarnation(8, b"c", 3, 100)) == ""
    assert [node for node, _ in met.to_share([NODE.digest])] == [NODE]
    assert met.to_share([OTHER.digest]) == []
