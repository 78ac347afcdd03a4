"""Failure detection: a peer's state after given periods of silence, broken links, and which nodes are marked out."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs_core.limits import DOWN_AFTER_S
from dfs_core.model.ids import NodeId
from dfs_core.model.members.liveness import (
    HELD_FACTOR,
    SAME_TIME_S,
    BrokenLink,
    Liveness,
    PeerState,
    broken_links,
    decide_out,
    silent_s,
)
from dfs_core.model.members.member import Member

UNKNOWN, UP, SUSPECT, DOWN = PeerState.UNKNOWN, PeerState.UP, PeerState.SUSPECT, PeerState.DOWN


def believed(at: float, *events: tuple[str, float]) -> PeerState:
    liveness = Liveness(0.0)
    for event, now in events:
        if event == "heard":
            liveness.record_message(now)
        else:
            liveness.record_link_lost()
    return liveness.at(at)


@pytest.mark.parametrize(
    ("at", "events", "state"),
    [
        (0.0, [], UNKNOWN),
        (9.9, [], UNKNOWN),
        (10.0, [], DOWN),
        (5.0, [("heard", 5.0)], UP),
        (7.9, [("heard", 5.0)], UP),
        (8.0, [("heard", 5.0)], SUSPECT),
        (14.9, [("heard", 5.0)], SUSPECT),
        (15.0, [("heard", 5.0)], DOWN),
        (20.0, [("heard", 5.0), ("heard", 20.0)], UP),
        (5.0, [("heard", 5.0), ("lost", 5.0)], SUSPECT),
        (14.9, [("heard", 5.0), ("lost", 6.0)], SUSPECT),
        (15.0, [("heard", 5.0), ("lost", 6.0)], DOWN),
        (7.0, [("heard", 5.0), ("lost", 6.0), ("heard", 7.0)], UP),
        (1.0, [("lost", 1.0)], UNKNOWN),
        (6.0, [("heard", 5.0), ("heard", 2.0)], UP),
        (7.9, [("heard", 5.0), ("heard", 2.0)], UP),
    ],
)
def test_a_peer_is_up_suspect_or_down_by_the_length_of_its_silence(at, events, state):
    assert believed(at, *events) is state


def test_silence_counts_from_the_last_message():
    liveness = Liveness(0.0)
    liveness.record_message(4.0)
    assert liveness.silent_s(6.5) == 2.5
    assert liveness.silent_s(3.0) == 0.0


ONE, TWO, THREE, GONE = (NodeId(bytes([number]) * 32) for number in (1, 2, 3, 9))


def test_links_broken_in_one_or_both_directions_are_reported_once():
    assert broken_links({ONE: set(), TWO: set(), THREE: set()}) == broken_links({}) == []
    assert broken_links({ONE: {GONE}, TWO: {GONE}, THREE: {GONE}}) == [], "no node reaches it: it is down"
    both, one_way = broken_links({THREE: {ONE, TWO}, ONE: {THREE}, TWO: set()})
    assert (both, one_way) == (BrokenLink(ONE, THREE, mutual=True), BrokenLink(THREE, TWO, mutual=False))
    assert str(both).endswith("cannot reach each other, though both are up")
    assert str(one_way) == f"{THREE.short} receives nothing from {TWO.short}, though the other direction works"


OUT_S = 600.0


def node(number: int) -> NodeId:
    return NodeId(bytes([number]) * 32)


def member(number, state="joined", role="full", capacity=1 << 40):
    return Member(node(number), b"cert", role, "", capacity, state, (), number)


def members(count, **states):
    """`members(4, n3="out")`."""
    return [member(number, states.get(f"n{number}", "joined")) for number in range(1, count + 1)]


def agreed(silences, *up):
    """Build identical reports for all nodes that are up."""
    return {node(teller): {node(other): length for other, length in silences.items()} for teller in up}


def judge(listed, views, *, level=None, held=(), rested_s=0.0, out_s=OUT_S):
    """Return the numbers of the nodes that are marked out, marked in again, and held."""
    found = decide_out(
        listed,
        views,
        caught_up=frozenset(views) if level is None else level,
        held=[node(number) for number in held],
        out_s=out_s,
        since_last_out_s=rested_s,
    )
    return tuple([each.digest[0] for each in group] for group in (found.out, found.back, found.held))


LONG_S = HELD_FACTOR * OUT_S
DAY_S = 86_400.0
WITH_LAPTOP = [*members(3), replace(member(4), away_ms=int(3 * DAY_S * 1000))]


@pytest.mark.parametrize(
    ("listed", "views", "more", "then"),  # then: who goes out, comes back, is held
    [
        # A majority must not have heard it for the limit.
        (members(4), agreed({4: OUT_S - 0.1}, 1, 2, 3), {}, ([], [], [])),
        (members(4), agreed({4: OUT_S}, 1, 2, 3), {}, ([4], [], [])),
        (members(4), agreed({4: OUT_S}, 1) | agreed({}, 2) | agreed({4: OUT_S - 1}, 3), {}, ([], [], [])),
        (members(4), agreed({4: OUT_S}, 1) | agreed({}, 2) | agreed({4: OUT_S + 5}, 3), {}, ([4], [], [])),
        (members(5), agreed({5: OUT_S}, 1, 2) | agreed({}, 3, 4), {}, ([], [], [])),
        # Only nodes that are joined go out, and no operator.
        *((members(4, n4=state), agreed({4: LONG_S}, 1, 2, 3), {}, ([], [], [])) for state in ("draining", "removed")),
        (members(4, n4="out"), agreed({4: LONG_S}, 1, 2, 3), {}, ([], [], [])),
        ([*members(3), member(4, role="operator", capacity=0)], agreed({4: LONG_S}, 1, 2, 3), {}, ([], [], [])),
        # Of the nodes with capacity, more than a third that were lost within a minute are held, but never one alone.
        (members(6), agreed({5: OUT_S, 6: OUT_S + 30}, 1, 2, 3, 4), {}, ([5, 6], [], [])),
        (members(5), agreed({4: OUT_S + SAME_TIME_S, 5: OUT_S}, 1, 2, 3), {"rested_s": OUT_S}, ([], [], [4, 5])),
        (members(5), agreed({4: OUT_S + SAME_TIME_S + 0.1, 5: OUT_S}, 1, 2, 3), {}, ([4, 5], [], [])),
        (members(5), agreed({4: OUT_S, 5: OUT_S - 50}, 1, 2, 3), {}, ([], [], [4, 5])),
        (members(4, n3="out"), agreed({3: OUT_S + 20, 4: OUT_S}, 1, 2), {}, ([], [], [4])),
        ([member(1), member(2, role="vault")], agreed({2: OUT_S}, 1), {}, ([2], [], [])),
        (
            [*members(4), member(5, capacity=0), member(6, capacity=0)],
            agreed({4: OUT_S, 5: OUT_S, 6: OUT_S}, 1, 2, 3),
            {},
            ([4, 5, 6], [], []),
        ),
        (members(5), agreed({4: DOWN_AFTER_S, 5: DOWN_AFTER_S - 1}, 1, 2, 3), {"out_s": DOWN_AFTER_S}, ([4], [], [])),
        # A node that comes and goes is out only after the time that it named.
        (WITH_LAPTOP, agreed({4: DAY_S}, 1, 2, 3), {}, ([], [], [])),
        (WITH_LAPTOP, agreed({4: 3 * DAY_S}, 1, 2, 3), {}, ([4], [], [])),
        # They are held until they are heard, or go out one by one, the longest silent first.
        (members(5), agreed({5: OUT_S}, 1, 2, 3, 4), {"held": (4, 5)}, ([], [], [5])),
        (members(5), agreed({}, 1, 2, 3, 4, 5), {"held": (5,)}, ([], [], [])),
        (members(5), agreed({4: LONG_S + 1, 5: LONG_S + 2}, 1, 2, 3), {"rested_s": OUT_S - 1}, ([], [], [4, 5])),
        (members(5), agreed({4: LONG_S + 1, 5: LONG_S + 2}, 1, 2, 3), {"rested_s": OUT_S}, ([5], [], [4])),
        (members(5, n5="out"), agreed({4: LONG_S + 1, 5: LONG_S + 2}, 1, 2, 3), {"rested_s": 1.0}, ([], [], [4])),
        (members(5, n5="out"), agreed({4: LONG_S + 1, 5: LONG_S + 2}, 1, 2, 3), {"rested_s": OUT_S}, ([4], [], [])),
        # A node returns when half of the others hear it, it reports itself, and has read that it was out.
        (members(4, n4="out"), agreed({}, 1, 2, 3, 4), {}, ([], [4], [])),
        (members(4, n4="out"), agreed({}, 1, 4) | agreed({4: 3.0}, 2, 3), {}, ([], [4], [])),
        (members(4, n4="out"), agreed({}, 4) | agreed({4: 3.0}, 1, 2, 3), {}, ([], [], [])),
        (members(4, n4="out"), agreed({}, 1, 2, 3, 4), {"level": frozenset({node(1), node(2)})}, ([], [], [])),
        (members(4, n4="out"), agreed({}, 1, 2, 3), {"level": frozenset({node(4)})}, ([], [], [])),
    ],
)
def test_which_nodes_are_marked_out_marked_in_or_held(listed, views, more, then):
    assert judge(listed, views, **more) == then


def test_a_running_node_is_never_silent_to_itself():
    """Two of three nodes cannot reach the third, but the leader can: the majority decides."""
    assert silent_s(node(3), {node(1): {node(3): 9.0}, node(2): {}, node(3): {}}) == 0.0
    assert silent_s(node(3), {node(1): {node(3): 9.0}, node(2): {node(3): 7.0}, node(3): {}}) == 7.0
    assert silent_s(node(3), {node(3): {node(3): 9.0}}) == 0.0
    assert silent_s(node(3), {}) == 0.0


@given(
    count=st.integers(3, 12),
    lengths=st.dictionaries(st.integers(1, 12), st.floats(0, 8 * OUT_S, allow_nan=False)),
    states=st.lists(st.sampled_from(["joined", "joined", "out", "draining"]), min_size=12, max_size=12),
    rested_s=st.floats(0, 2 * OUT_S),
)
def test_at_most_a_third_of_the_nodes_lost_together_and_one_more_go_out(count, lengths, states, rested_s):
    listed = [member(number, states[number - 1]) for number in range(1, count + 1)]
    up = [number for number in range(1, count + 1) if lengths.get(number, 0.0) < DOWN_AFTER_S]
    views = agreed(lengths, *up)
    found = decide_out(listed, views, caught_up=frozenset(), held=(), out_s=OUT_S, since_last_out_s=rested_s)
    assert not found.back and not set(found.out) & set(found.held)
    ordered = sorted(found.out, key=lambda each: lengths[each.digest[0]])
    for first in ordered:
        start = lengths[first.digest[0]]
        together = [each for each in ordered if start <= lengths[each.digest[0]] <= start + SAME_TIME_S]
        assert len(together) <= max(1, count // 3) + 1
        if len(together) > max(1, count // 3):
            assert any(lengths[each.digest[0]] >= HELD_FACTOR * OUT_S for each in together)
