"""Placement groups: their chunks stay together, and there are enough of them for even shares and small moves."""

from collections import Counter
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import GROUP_BYTES, GROUP_COUNT, achievable_shares, holders, ranked

from .test_placement import addresses, layout, mixed_lists


@given(addresses, mixed_lists, st.integers(0, 2), st.integers(0, 4), st.booleans())
def test_a_chunk_is_placed_as_without_groups_but_by_the_start_of_its_address(address, members, on_vaults, copies, away):
    members[0] = replace(members[0], away_ms=1000 * away)
    plain = Layout(1, tuple(members), 3, on_vaults)
    grouped, seed = replace(plain, placement_groups=True), address[:GROUP_BYTES].rjust(8, b"\0")
    assert ranked(address, grouped, copies) == ranked(seed, plain, copies)
    for number in (0, copies):
        assert holders(address, grouped, number) == holders(seed, plain, number)


def placed(capacities: list[int], zones: int) -> tuple[Layout, list[set]]:
    """Return a layout with these capacities in TiB, and the holders of all its groups."""
    names = [f"zone {number % zones}" for number in range(len(capacities))] if zones else None
    made = replace(layout([1024 * each for each in capacities], zones=names), placement_groups=True)
    return made, [set(holders(number.to_bytes(GROUP_BYTES, "big"), made)) for number in range(GROUP_COUNT)]


@pytest.mark.sampled
@pytest.mark.model
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("capacities", "zones"),
    [
        ([1, 2, 4], 0),
        ([2] * 10, 0),
        ([1, 2, 4, 8, 1, 2, 4, 8, 3, 5], 0),
        ([1, 2, 3, 4, 2, 3, 2, 2, 1, 4], 5),
        ([1, 2, 4, 8] * 25, 0),
        ([1, 2, 4] * 33 + [1], 10),
    ],
)
def test_no_node_is_a_tenth_above_its_share_and_a_join_moves_little_more_than_it_must(capacities, zones):
    made, before = placed(capacities, zones)
    held = Counter(node for nodes in before for node in nodes)
    shares = achievable_shares(capacities, made.copies)
    assert max(held[each.node] / GROUP_COUNT / share for each, share in zip(made.members, shares, strict=True)) <= 1.1
    _, after = placed([*capacities, 2], zones)
    moved = sum(len(new - old) for old, new in zip(before, after, strict=True))
    limit = 1.25 if zones == 5 else 1.1  # with few zones the weights shift more, also without groups (decision 0010)
    assert moved / GROUP_COUNT <= limit * achievable_shares([*capacities, 2], made.copies)[-1]
