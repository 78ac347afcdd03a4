"""Placement compared with a naive algorithm, and its guarantees: balance, minimal movement, distinct zones."""

from collections import Counter
from dataclasses import replace
from itertools import combinations, pairwise, permutations, product
from math import log2
from random import Random

import pytest
from blake3 import blake3
from hypothesis import given, settings
from hypothesis import strategies as st

from dfs_core.errors import InvalidInput, PeerUnreachable
from dfs_core.limits import GIB, MIB
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.layout_preview import MemberEdit, edited_layout, preview
from dfs_core.model.copies.placement import achievable_shares, draw_weights, holders, ranked
from dfs_core.model.copies.write_quorum import WriteQuorum
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member


def named(name: str) -> NodeId:
    return NodeId(blake3(name.encode()).digest())


def address(n: int) -> bytes:
    return blake3(b"chunk %d" % n).digest()


def member(n: int, *, capacity: int = 100 * GIB, zone: str = "") -> Member:
    return Member(named(f"node {n}"), b"", "full", zone, capacity, "joined", (), n)


def layout(capacities, *, copies=3, zones=None):
    zones = zones or [""] * len(capacities)
    members = [member(n, capacity=c * GIB, zone=z) for n, (c, z) in enumerate(zip(capacities, zones, strict=True))]
    return Layout(1, tuple(members), copies)


zones = st.sampled_from(["", "attic", "cellar", "shed"])
members = st.builds(member, st.integers(0, 10**6), capacity=st.integers(1, 2**50), zone=zones)
member_lists = st.lists(members, max_size=12, unique_by=lambda each: each.node)
equal_members = st.builds(member, st.integers(0, 10**6))
equal_lists = st.lists(equal_members, max_size=12, unique_by=lambda each: each.node)
addresses = st.binary(min_size=32, max_size=32)


def naive_weights(layout: Layout) -> dict[NodeId, float]:
    """Return each storing node's weight, as the module docstring defines it. Only the proportions matter."""
    by_zone: dict[object, list[Member]] = {}
    for each in sorted(layout.storing(), key=lambda member: member.node):
        by_zone.setdefault(each.zone or each.node, []).append(each)
    copies, weights = layout.target_copies(), dict[NodeId, float]()
    sizes = {zone: sum(max(1, each.capacity // MIB) for each in members) for zone, members in by_zone.items()}
    for zone, weight in zip(by_zone, drawn([*sizes.values()], copies), strict=True):
        for each in by_zone[zone]:
            weights[each.node] = weight * max(1, each.capacity // MIB) / sizes[zone]
    if len(by_zone) < copies:
        for zone, members in by_zone.items():
            draws = min(-(-copies // len(by_zone)), len(members))
            within = drawn([max(1, each.capacity // MIB) for each in members], draws)
            weights |= {each.node: weight * sizes[zone] for each, weight in zip(members, within, strict=True)}
    return weights


def drawn(sizes: list[int], draws: int) -> list[float]:
    weights = draw_weights(achievable_shares(sizes, draws), draws)
    return [2.0**32 if weight is None else weight for weight in weights]


def naive(address: bytes, layout: Layout) -> tuple[NodeId, ...]:
    """The definition, slowly: floating logarithms, and for each place the best node of the least used zones."""

    def score(member: Member) -> float:
        x = int.from_bytes(address[:8], "big") ^ int.from_bytes(member.node.digest[:8], "big")
        for factor in (0xFF51AFD7ED558CCD, 0xC4CEB9FE1A85EC53):
            x = (x ^ x >> 33) * factor % 2**64
        return -log2(((x ^ x >> 33) + 1) / 2**64) / weights[member.node]

    weights = naive_weights(layout)

    left, used, order = list(layout.storing()), Counter[object](), []
    while left:
        least = min(used[member.zone or member.node] for member in left)
        best = min((m for m in left if used[m.zone or m.node] == least), key=score)
        left.remove(best)
        used[best.zone or best.node] += 1
        order.append(best.node)
    return tuple(order)


@given(addresses, member_lists)
def test_the_order_equals_a_naive_implementation(address, members):
    made = Layout(1, tuple(members), 3)
    assert ranked(address, made) == naive(address, made)


@given(addresses, member_lists, st.randoms(use_true_random=False))
def test_the_order_of_the_member_list_does_not_matter(address, members, random):
    order = ranked(address, Layout(1, tuple(members), 3))
    assert ranked(address, Layout(2, tuple(reversed(members)), 3)) == order


@given(addresses, member_lists, st.integers(1, 6))
def test_holders_are_spread_over_as_many_zones_as_possible(address, members, copies):
    made = Layout(1, tuple(members), copies)
    zone_of = {member.node: member.zone or str(member.node) for member in members}
    used = [zone_of[node] for node in holders(address, made)]
    assert len(set(used)) == min(len(used), len(set(zone_of.values())))


@given(addresses, equal_lists, equal_members, st.integers(1, 6))
def test_a_new_node_among_equals_takes_at_most_one_copy_and_moves_no_other(address, members, new, copies):
    old = [member for member in members if member.node != new.node]
    before = set(ranked(address, Layout(1, tuple(old), copies))[:copies])
    after = set(ranked(address, Layout(2, (*old, new), copies))[:copies])
    assert after - before <= {new.node}
    assert len(before - after) <= 1


@given(addresses, equal_lists.filter(bool), st.integers(1, 6))
def test_a_lost_node_among_equals_is_replaced_and_no_other_copy_moves(address, members, copies):
    lost = members[0].node
    before = ranked(address, Layout(1, tuple(members), copies))[:copies]
    after = ranked(address, Layout(2, tuple(members[1:]), copies))[:copies]
    assert set(before) - {lost} <= set(after)


@given(addresses, equal_lists, st.integers(1, 6))
def test_one_more_copy_among_equals_moves_none_of_the_others(address, members, copies):
    fewer, more = (holders(address, Layout(1, tuple(members), count)) for count in (copies, copies + 1))
    assert more[: len(fewer)] == fewer


def counted(made: Layout, chunks: int) -> Counter[NodeId]:
    return Counter(node for n in range(chunks) for node in holders(address(n), made))


TABLES = [
    ([1, 2, 3, 4], 1),
    ([100, 1, 1, 50, 8], 1),
    ([1] * 7, 3),
    ([4, 1, 1], 2),
    ([3, 2, 1], 2),
    ([4, *[1] * 9], 3),
    (list(range(1, 11)), 3),
    ([8, 4, 2, 1, 1], 3),
]


@pytest.mark.slow
@pytest.mark.parametrize(("capacities", "copies"), TABLES)
def test_several_copies_are_spread_as_far_as_capacity_and_one_copy_a_node_allow(capacities, copies):
    chunks = 8_000
    held = counted(layout([100 * each for each in capacities], copies=copies), chunks)
    for n, share in enumerate(achievable_shares(capacities, copies)):
        noise = 5 * (chunks * share * (1 - share)) ** 0.5
        assert abs(held[named(f"node {n}")] - chunks * share) <= noise + 0.002 * chunks * share


@pytest.mark.parametrize("capacities", [[400, 300, 200, 100, 250], list(range(100, 1000, 60)), [100] * 8 + [800]])
def test_among_unequal_nodes_a_new_one_moves_few_extra_copies(capacities):
    chunks, copies = 1_500, 3
    old, new = layout(capacities), layout([*capacities, 300])
    before, after = achievable_shares(capacities, copies), achievable_shares([*capacities, 300], copies)
    least = after[-1] + sum(max(0.0, now - then) for then, now in zip(before, after, strict=False))
    moved = sum(len(set(holders(address(n), new)) - set(holders(address(n), old))) for n in range(chunks))
    assert moved < 1.2 * least * chunks


@settings(max_examples=50)
@given(addresses)
def test_the_smallest_node_holds_some_chunks(address):
    made = Layout(1, (member(1, capacity=1), member(2, capacity=2**60)), 1)
    assert len(ranked(address, made)) == 2


kinds = st.sampled_from(["full", "full", "vault"])
mixed = st.builds(
    lambda each, role: replace(each, role=role), st.builds(member, st.integers(0, 10**6), zone=zones), kinds
)

mixed_lists = st.lists(mixed, min_size=1, max_size=7, unique_by=lambda each: each.node)


@given(mixed_lists, st.integers(1, 3), st.integers(1, 2), addresses)
def test_vaults_and_full_nodes_hold_their_copies_in_as_many_zones_as_possible(members, copies, on_vaults, address):
    made = Layout(1, tuple(members), copies, on_vaults)
    by_node = {each.node: each for each in members}
    chosen = [by_node[node] for node in holders(address, made)]
    wanted = made.copies_by_kind()
    assert (sum(each.role == "vault" for each in chosen), sum(each.role != "vault" for each in chosen)) == wanted
    vaults, full = ([each for each in members if (each.role == "vault") is vault] for vault in (True, False))
    most = max(
        len({each.zone or each.node for each in (*some, *others)})
        for some in combinations(vaults, wanted[0])
        for others in combinations(full, wanted[1])
    )
    assert len({each.zone or each.node for each in chosen}) == most
    assert ranked(address, made)[: len(chosen)] == holders(address, made)
    assert sorted(ranked(address, made)) == sorted(by_node)


@pytest.mark.parametrize(
    ("vaults", "full", "copies", "wanted"),
    [
        (1, 3, 3, (1, 2)),
        (2, 3, 3, (2, 1)),  # any one of them may be lost, too
        (5, 3, 3, (2, 1)),
        (2, 3, 2, (1, 1)),  # both kinds have everything
        (1, 3, 1, (1, 0)),
        (3, 1, 3, (2, 1)),
        (3, 0, 3, (3, 0)),
        (0, 3, 3, (0, 3)),
        (2, 1, 5, (2, 1)),
        (2, 4, 5, (2, 3)),
    ],
)
def test_the_number_of_copies_on_vaults_follows_from_the_members(vaults, full, copies, wanted):
    members = [replace(member(n), role="vault" if n < vaults else "full") for n in range(vaults + full)]
    assert Layout(1, tuple(members), copies, 2).copies_by_kind() == wanted


def test_vaults_hold_copies_by_capacity_and_few_move_on_a_change():
    vaults = [replace(member(n, capacity=size * GIB), role="vault") for n, size in enumerate((100, 200, 300))]
    full = [member(n) for n in range(10, 13)]
    before = Layout(1, (*vaults, *full), 3, 1)
    sample = [address(n) for n in range(3_000)]
    held = Counter(node for each in sample for node in holders(each, before))
    assert [round(held[each.node] / 500) for each in vaults] == [1, 2, 3]
    after = Layout(2, (*vaults[1:], *full), 3, 1)
    moved = [each for each in sample if vaults[0].node not in holders(each, before)]
    assert all(set(holders(each, before)) == set(holders(each, after)) for each in moved)


@given(mixed_lists, st.integers(1, 5), st.integers(0, 2), st.booleans(), addresses)
def test_the_holders_of_fewer_copies_are_among_those_of_more(members, copies, on_vaults, guest, address):
    """Two nodes that assume different numbers must never both delete a copy because the other has it."""
    made = Layout(1, (replace(members[0], away_ms=int(guest)), *members[1:]), copies, on_vaults)
    placed = [set(holders(address, made, number)) for number in range(1, 8)]
    assert all(fewer <= more for fewer, more in pairwise(placed))
    assert placed[copies - 1] == set(holders(address, made))
    there = made.without_intermittent
    for number in range(1, 8):
        found = holders(address, there, number)
        assert found == ranked(address, there, number)[: len(found)]
        assert len(found) == min(number, len(there.storing()))
        zones = {each.node: each.zone or each.node for each in there.storing()}
        if not on_vaults:
            assert len({zones[node] for node in found}) == min(number, len({*zones.values()}))
    kinds = {each.role for each in there.storing()}
    if on_vaults and len(kinds) > 1:
        two = [each for each in there.members if each.node in holders(address, there, 2)]
        assert {each.role for each in two} == kinds
        assert there.has_role(holders(address, there, 1)[0], "vault")


@pytest.mark.slow
@pytest.mark.parametrize("capacities", [[100, 200, 400], [100, 200, 400, 800, 800], [100] * 5])
@pytest.mark.parametrize("copies", [1, 2, 4])
def test_other_numbers_of_copies_are_spread_nearly_as_far_as_capacity_allows(capacities, copies):
    made, chunks = layout(capacities), 1_000
    held = Counter(node for n in range(chunks) for node in holders(address(n), made, copies))
    for each, share in zip(made.members, achievable_shares(capacities, copies), strict=True):
        assert abs(held[each.node] / chunks - share) < 0.12


capacities = st.lists(st.integers(1, 10**9), min_size=1, max_size=8)


@given(capacities, st.integers(1, 7))
def test_shares_add_up_to_the_copies_and_none_exceeds_one(sizes, copies):
    shares = achievable_shares(sizes, copies)
    assert sum(shares) == pytest.approx(min(copies, len(sizes)))
    assert all(0 < share <= 1 for share in shares)


@given(capacities, st.integers(1, 7))
def test_nodes_that_do_not_hold_every_chunk_hold_in_proportion_to_capacity(sizes, copies):
    shares = achievable_shares(sizes, copies)
    rates = [share / size for share, size in zip(shares, sizes, strict=True) if share < 1]
    assert all(rate == pytest.approx(rates[0]) for rate in rates)
    full = [1 / size for share, size in zip(shares, sizes, strict=True) if share == 1]
    assert not rates or all(rate <= rates[0] * (1 + 1e-9) for rate in full), "a full node has at least the others' rate"


def chances(weights: list[float], draws: int) -> list[float]:
    """By going through every order in which nodes can be drawn."""
    given = [0.0] * len(weights)
    for order in permutations(range(len(weights)), draws):
        chance, left = 1.0, sum(weights)
        for place in order:
            chance *= weights[place] / left
            left -= weights[place]
        for place in order:
            given[place] += chance
    return given


@given(st.lists(st.integers(1, 40), min_size=2, max_size=6), st.integers(1, 4))
def test_drawing_by_weight_gives_the_computed_shares(sizes, copies):
    copies = min(copies, len(sizes))
    shares = achievable_shares(sizes, copies)
    weights = draw_weights(shares, copies)
    drawn = [weight for weight in weights if weight is not None]
    rest = [share for share, weight in zip(shares, weights, strict=True) if weight is not None]
    assert all(share == 1 for share, weight in zip(shares, weights, strict=True) if weight is None)
    assert chances(drawn, copies - weights.count(None)) == pytest.approx(rest, rel=0.01)


SIZE = 1 << 20
SAMPLE = [(Random(number).randbytes(32), SIZE) for number in range(1000)]


def judged(before, after, *, scale=1, up=None):
    nodes = [one.node for one in before.members] if up is None else [named(f"node {number}") for number in sorted(up)]
    return preview(before, after, SAMPLE, chunks=scale * 1000, chunk_bytes=scale * 1000 * SIZE, up=nodes)


FOUR = layout([100] * 4)


def test_a_plan_without_a_change_moves_and_risks_nothing():
    found = judged(FOUR, FOUR)
    assert (found.moved_chunks, found.moved_bytes, found.at_risk_chunks, found.lost_chunks) == (0, 0, 0, 0)
    assert found.usable_before == found.usable_after
    assert all(share.before_bytes == share.after_bytes for share in found.shares)
    assert sum(share.before_bytes for share in found.shares) == 3 * 1000 * SIZE
    empty = preview(FOUR, FOUR, [], chunks=0, chunk_bytes=0, up=[])
    assert (empty.moved_chunks, empty.usable_before) == (0, pytest.approx(400 * GIB // 3, rel=0.02))


def test_a_plan_counts_the_copies_that_new_holders_lack():
    after = edited_layout(FOUR, {named("node 0"): MemberEdit(state="draining")})
    moved = sum(len(set(holders(address, after)) - set(holders(address, FOUR))) for address, _ in SAMPLE)
    found = judged(FOUR, after)
    assert (found.moved_chunks, found.moved_bytes) == (moved, moved * SIZE)
    assert 700 < moved < 800, "each chunk that it held, and it held three quarters"
    drained = next(share for share in found.shares if share.node == named("node 0"))
    assert (drained.before_bytes, drained.after_bytes) == (moved * SIZE, 0)
    ten = judged(FOUR, after, scale=10)
    assert (ten.moved_chunks, ten.moved_bytes) == (10 * moved, 10 * moved * SIZE), "the sample stands for all chunks"


def test_removing_a_node_puts_copies_at_risk_and_draining_does_not():
    drained = judged(FOUR, edited_layout(FOUR, {named("node 0"): MemberEdit(state="draining")}))
    assert (drained.at_risk_chunks, drained.lost_chunks) == (0, 0)
    gone = edited_layout(FOUR, {named("node 0"): MemberEdit(state="removed")})
    assert judged(FOUR, gone).at_risk_chunks == 0, "two of three copies are left, which is the write quorum"
    alone = judged(FOUR, gone, up={0, 1})
    assert alone.lost_chunks > 0 and alone.at_risk_chunks > 0


def test_removing_the_only_holder_loses_everything():
    two = layout([100, 100], copies=1)
    found = judged(two, edited_layout(two, {named("node 0"): MemberEdit(state="removed")}))
    assert found.lost_chunks == sum(holders(address, two) == (named("node 0"),) for address, _ in SAMPLE) > 0


def test_a_planned_change_leaves_other_members_unchanged():
    after = edited_layout(FOUR, {named("node 1"): MemberEdit(zone="attic", capacity=5)}, copies=2)
    one = after.member(named("node 1"))
    assert one is not None and (one.zone, one.capacity, one.state) == ("attic", 5, "joined")
    assert after.member(named("node 2")) == FOUR.member(named("node 2"))
    assert (after.copies, after.revision > FOUR.revision) == (2, True)


def test_a_planned_change_to_an_invalid_member_is_refused():
    with pytest.raises(InvalidInput, match="not a member"):
        edited_layout(FOUR, {named("node 9"): MemberEdit(zone="attic")})
    with pytest.raises(InvalidInput):
        edited_layout(FOUR, {named("node 1"): MemberEdit(zone="a\nb")})
    gone = Layout(1, (member(0), member(1).with_state("removed")), 3)
    with pytest.raises(InvalidInput, match="cannot be used again"):
        edited_layout(gone, {named("node 1"): MemberEdit(state="joined")})


NODES = [NodeId(bytes([n]) * 32) for n in range(6)]
A, B, C, D, E, F = NODES
GONE = PeerUnreachable("peer", "no link")


@pytest.mark.parametrize(
    ("answers", "asked", "holding"),  # two of three copies are enough
    [
        ([], (), ()),
        ([(B, False)], (D,), ()),
        ([(B, False), (D, True), (C, True)], (), (D, C)),
        ([(A, True), (A, True)], (), (A,)),
        ([(B, True), (A, False), (A, True)], (), (B, A)),  # a success after a timeout
        ([(A, True), (B, True), (A, False)], (D,), (B,)),  # it went out
    ],
)
def test_the_holders_are_asked_first_and_the_next_nodes_replace_those_that_fail(answers, asked, holding):
    tally = WriteQuorum(NODES, copies=3, needed=2)
    assert tally.take() == (A, B, C)
    for node, succeeded in answers:
        if succeeded:
            tally.succeed(node)
        else:
            tally.fail(node, GONE)
    assert (tally.take(), tally.holding, tally.is_reached) == (asked, holding, len(holding) == 2)
    assert not set(tally.failures) & set(holding)


def test_a_node_that_has_the_chunk_is_not_asked():
    tally = WriteQuorum(NODES, copies=3, needed=2)
    tally.succeed(A)
    tally.succeed(E)
    assert tally.is_reached
    assert tally.take() == (B,)


def test_a_node_that_is_named_twice_counts_once():
    assert WriteQuorum([A, A], copies=3, needed=2).take() == (A,)


def test_a_write_quorum_needs_at_least_one_copy():
    with pytest.raises(ValueError, match="invalid write quorum: 0"):
        WriteQuorum(NODES, copies=3, needed=0)


@pytest.mark.parametrize("needed", [1, 2, 3])
@pytest.mark.parametrize("count", [1, 2, 3, 4])
@pytest.mark.parametrize("copies", [1, 2, 3])
def test_the_result_does_not_depend_on_the_order_of_answers(count, copies, needed):
    """Each node has one fixed answer; every order in which the answers of those asked can arrive is played."""
    if needed > copies:
        return
    nodes = NODES[:count]
    for answers in product((True, False), repeat=count):
        enough = sum(answers) >= needed
        for order in permutations(range(count)):
            assert play(nodes, answers, order, copies, needed) is enough


def play(nodes: list[NodeId], answers: tuple[bool, ...], order: tuple[int, ...], copies: int, needed: int) -> bool:
    tally = WriteQuorum(nodes, copies=copies, needed=needed)
    asked = set(tally.take())
    while asked:
        n = next(n for n in order if nodes[n] in asked)
        asked.remove(nodes[n])
        succeeded = len(tally.holding)
        if answers[n]:
            tally.succeed(nodes[n])
        else:
            tally.fail(nodes[n], GONE)
        assert tally.is_reached is (succeeded + answers[n] >= needed)
        asked.update(tally.take())
        assert len(tally.holding) + len(asked) <= max(copies, len(tally.holding))
    return tally.is_reached


def test_a_failed_node_can_be_asked_again_after_all_others():
    tally = WriteQuorum([A, B, C], copies=2, needed=2)
    tally.take()
    tally.succeed(A)
    tally.fail(B, GONE)
    tally.take()
    tally.fail(C, GONE)
    assert tally.take() == ()
    tally.retry([A, B, D])
    assert tally.take() == (B,)
    tally.succeed(B)
    assert tally.is_reached


@given(member_lists, st.integers(1, 4), st.integers(0, 3), addresses)
def test_an_intermittent_node_causes_no_copying_among_the_others(listed, copies, vault_copies, chunk):
    kinds = ["full", "vault"]
    listed = [replace(each, role=kinds[number // 2 % 2]) for number, each in enumerate(listed)]
    guests = {each.node for each in listed[::3]} if len(listed) > 1 else set()

    def placed(state):
        members = [replace(each, away_ms=1, state=state) if each.node in guests else each for each in listed]
        return Layout(1, tuple(members), copies, vault_copies)

    there = placed("joined")
    with_guests, without = holders(chunk, there), holders(chunk, placed("out"))
    assert set(with_guests) - guests == set(without)
    assert len(with_guests) == len(set(with_guests)) >= min(copies, len(listed))
    assert set(ranked(chunk, there)) == {each.node for each in listed}
