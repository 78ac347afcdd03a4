"""The layout: the target number of copies, the write quorum, which nodes store chunks, and feature levels."""

from dataclasses import replace

import pytest

from dfs_core.errors import InvalidInput
from dfs_core.limits import COPIES_MAX
from dfs_core.model.copies.layout import Layout
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member


def member(n, *, role="full", state="joined", capacity=10**12):
    return Member(NodeId(bytes([n]) * 32), b"", role, "", capacity, state, (), n)


def layout(*members: Member, copies: int = 3) -> Layout:
    return Layout(9, members, copies)


def test_chunks_are_placed_on_joined_nodes_with_capacity():
    kept = [member(1), member(2, role="vault")]
    others = [member(3, role="operator"), member(4, capacity=0), member(5, state="out"), member(6, state="draining")]
    assert layout(*kept, *others, member(7, state="removed")).storing() == tuple(kept)


@pytest.mark.parametrize(
    ("nodes", "copies", "wanted", "durable"),
    [(1, 3, 1, 1), (2, 3, 2, 2), (3, 3, 3, 2), (4, 3, 3, 2), (5, 5, 5, 3), (9, 4, 4, 3), (3, 1, 1, 1), (0, 3, 0, 1)],
)
def test_a_majority_of_the_target_copies_must_be_durable(nodes, copies, wanted, durable):
    made = layout(*(member(n) for n in range(nodes)), copies=copies)
    assert (made.target_copies(), made.durable_copies()) == (wanted, durable)


def test_intermittent_nodes_do_not_raise_the_write_quorum():
    laptops = [replace(member(n), away_ms=1, state=state) for n, state in ((8, "joined"), (9, "out"))]
    assert [layout(*(member(n) for n in range(n)), *laptops).durable_copies() for n in range(4)] == [2, 1, 2, 2]
    assert layout(member(1), member(2), *laptops).expected_copies() == 2


def test_losing_nodes_does_not_lower_the_target_copies_and_removing_them_does():
    assert layout(member(1), member(2, state="out"), member(3, state="draining")).target_copies() == 3
    assert layout(member(1), member(2, state="removed"), member(3, role="operator")).target_copies() == 1


def test_members_are_found_by_id_including_removed_ones():
    gone = member(2, state="removed")
    made = layout(member(1), gone)
    assert made.member(gone.node) == gone
    assert made.member(NodeId(bytes(32))) is None


def test_equal_layouts_have_equal_hashes():
    assert layout(member(1)) == layout(member(1))
    assert hash(layout(member(1))) == hash(layout(member(1)))
    assert layout(member(1)) != layout(member(2))


@pytest.mark.parametrize("copies", [0, COPIES_MAX + 1])
def test_a_number_of_copies_out_of_bounds_is_refused(copies):
    with pytest.raises(InvalidInput, match="copies must be 1 to"):
        layout(member(1), copies=copies)


def test_a_member_listed_twice_is_refused():
    with pytest.raises(InvalidInput, match="a member twice"):
        layout(member(1), member(1, role="vault"))


FULL, VAULT, OUT = member(1), member(2, role="vault"), member(3, state="out")
