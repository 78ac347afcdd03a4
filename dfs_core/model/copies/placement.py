"""Chunk placement: choose the nodes that hold a chunk by weighted rendezvous hashing, in distinct zones.

Each node gets a score for each chunk, and the lowest scores win. With u uniform in (0, 1], computed from the address
and the node id, the score is −log2(u) / weight. This is an exponential variable with a rate proportional to the weight,
so a node is first with a probability proportional to its weight. Scores of different nodes are independent. As long as
the weights do not change, a node that joins or leaves therefore moves only its own copies, at most one of each chunk.

**Weights** are chosen so that a node's probability of being among the first R is its achievable share (see below).
Equal capacities give equal weights. With unequal capacities, a layout change shifts all weights slightly and moves a
few more copies than necessary (docs/internals/decisions/0010-placement.md).

**Zones.** Nodes are ranked by score within their zone and ordered by (rank, score): first the best node of each zone,
then the second best of each. The first R nodes are thus in as many zones as possible. A node without a zone is its own
zone. Taking the best node of each zone first is a weighted draw among zones, since the lowest of several exponential
variables is exponential with the sum of their rates. With at least R zones, each zone gets its achievable share and
divides it among its nodes by capacity. With fewer zones, each has R ÷ zones copies of each chunk, rounded up or down,
and its nodes get their shares of these.

**Vaults and full nodes.** If `Layout.vault_copies` is set, each kind of node gets a fixed number of copies of every
chunk (`Layout.copies_by_kind`), with separately computed shares. The vaults together then hold everything. The kind
with fewer zones to spare chooses first, and the other kind avoids these zones. Up to three copies thus always lie in as
many zones as these numbers allow, and more copies nearly always do.

**Copies per folder.** A folder may be set to more or fewer copies than the setting R. For every number, the holders are
a prefix of the same order (`_prefix_order`), so the holders of fewer copies are among the holders of more. Two nodes
that assume different numbers therefore never both delete a copy because the other has it. The first R nodes of this
order are the holders described above, so that nothing moves in folders without their own number. Among them, nodes are
ordered by zone and capacity; if there are vaults, a vault comes first and a full node second.

**Intermittent nodes** hold the share that they would hold as ordinary nodes. The other nodes hold R copies without
them.

**Placement groups.** If `Layout.placement_groups` is set, only the first two bytes of the address seed the draw. The
chunks that share them form a group and have the same order. A partition then has 16 groups however many nodes there
are, and the holders of a group are computed once for each layout.

**Determinism.** Two nodes that computed different weights or scores would permanently disagree about holders. Scores
are therefore integers, and the logarithm is a table of 1,024 steps with linear interpolation (error below 2e-7).
Weights use only +, −, × and ÷ of IEEE doubles in a fixed order, which give the same result on every machine, and our
own exponential function.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import cache, lru_cache
from typing import NamedTuple

from dfs_core.limits import MIB
from dfs_core.model.copies.layout import Layout
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member

GROUP_BYTES = 2  # the first bytes of an address, which name its placement group
GROUP_COUNT = 256**GROUP_BYTES

_LOG_STEPS = 1024
_LOG_BITS = 40  # fractional bits of a logarithm
_MASK = 2**64 - 1


class _CandidateNode(NamedTuple):
    hashed: int  # first 8 bytes of the node id
    rarity: int  # 2^128 ÷ weight: a higher value gives higher scores
    node: NodeId
    zone: int


_Scored = tuple[int, NodeId, int]  # score, node and the number of its zone


class _PreparedLayout(NamedTuple):
    """The values that placement precomputes once for each layout."""

    candidates: tuple[_CandidateNode, ...]
    zones: int
    # The kind of nodes (vaults or full nodes) that chooses first; empty if kinds do not matter
    first: frozenset[NodeId]
    quotas: tuple[int, int]  # the number of copies for that kind, and for the other
    vaults: frozenset[NodeId]
    sizes: Mapping[NodeId, tuple[int, int]]  # each node's rarity, and its rarity by capacity alone


def ranked(address: bytes, layout: Layout, copies: int = 0) -> tuple[NodeId, ...]:
    """Return all storing nodes in order of preference for this chunk.

    `copies` is the chunk's target number of copies, or 0 for the cluster's setting. The first
    `layout.target_copies(copies)` nodes should hold the chunk; the others stand in for unreachable holders, in this
    order. The result depends only on the address, the number of copies, and the ids, roles, zones and capacities of the
    storing members.
    """
    if layout.placement_groups:
        return _group_order(address[:GROUP_BYTES], layout, copies)
    return _order(address, layout, copies)


@lru_cache(maxsize=256)  # the orders of all groups would be too large, and bulk work goes through addresses in order
def _group_order(group: bytes, layout: Layout, copies: int) -> tuple[NodeId, ...]:
    return _order(group, layout, copies)


def _order(address: bytes, layout: Layout, copies: int) -> tuple[NodeId, ...]:
    if not layout.intermittent:
        return _ranked(address, layout, copies)
    always_on = _ranked(address, layout.without_intermittent, copies)
    return *always_on, *(node for node in _ranked(address, layout, copies) if node in layout.intermittent)


def _ranked(address: bytes, layout: Layout, copies: int) -> tuple[NodeId, ...]:
    return _prefix_order(address, layout) if copies not in (0, layout.copies) else _default_order(address, layout)


def _prefix_order(address: bytes, layout: Layout) -> tuple[NodeId, ...]:
    """Return the placement order for a chunk whose number of copies differs from the cluster's setting.

    If the chunk has n copies, the first n nodes hold them, whatever n is. The order begins with the nodes that would
    hold the chunk under the cluster's setting, rearranged by zone and capacity.
    """
    plan, usual = _plan(layout), _default_order(address, layout)
    placed = frozenset(usual[: layout.target_copies()])
    drawn = []
    for score, node, zone in _scored(address, plan):
        if node in placed:
            rarity, by_size = plan.sizes[node]
            drawn.append((score // rarity * by_size, node, zone))
    first = _spread(sorted(drawn), [0] * plan.zones)
    order = [*(node for _, node, _ in first), *usual[len(first) :]]
    zones = {node: zone for _, node, zone in first}
    vaults = [node for node in order if node in plan.vaults and node in placed]
    full = [node for node in order if node not in plan.vaults]
    full = [node for node in full if node in placed] or full
    if vaults and full:
        pairs = ((vault, other) for vault in vaults for other in full)
        pair = min(pairs, key=lambda pair: zones[pair[0]] == zones.get(pair[1], -1))
        order = [*pair, *(node for node in order if node not in pair)]
    return tuple(order)


def _default_order(address: bytes, layout: Layout) -> tuple[NodeId, ...]:
    plan = _plan(layout)
    order = _scored(address, plan)
    if plan.first:
        chosen, used = _by_kind(order, plan)
        rest = _spread([each for each in order if each[1] not in chosen], used)
        # Prefer another vault as the stand-in for a vault whose disk is full
        rest.sort(key=lambda each: each[1] not in plan.vaults)
        return *chosen, *(node for _, node, _ in rest)
    if plan.zones < len(order):
        order = _spread(order, [0] * plan.zones)
    return tuple(node for _, node, _ in order)


def holders(address: bytes, layout: Layout, copies: int = 0) -> tuple[NodeId, ...]:
    """Return the nodes that should hold the chunk: one for each copy, or all storing nodes if there are too few.

    `copies` is the chunk's target number of copies, or 0 for the cluster's setting. Intermittent nodes may be included
    beyond that number, since they hold additional copies.
    """
    if not layout.placement_groups:
        return _with_intermittent(address, layout, copies)
    group = address[:GROUP_BYTES]
    known, number = _known_holders(layout.placement)[copies], int.from_bytes(group, "big")
    found = known[number]
    if found is None:
        found = known[number] = _with_intermittent(group, layout, copies)
    return found


@lru_cache(maxsize=4)
def _known_holders(placement: str) -> Mapping[int, list[tuple[NodeId, ...] | None]]:
    """Return the table in which `holders` keeps its results, by number of copies and group: 5 MB for each number."""
    return defaultdict(lambda: [None] * GROUP_COUNT)


def _with_intermittent(address: bytes, layout: Layout, copies: int) -> tuple[NodeId, ...]:
    usual = _holders(address, layout, copies)
    if not layout.intermittent:
        return usual
    always_on = _holders(address, layout.without_intermittent, copies)
    return *always_on, *(node for node in usual if node in layout.intermittent)


def _holders(address: bytes, layout: Layout, copies: int) -> tuple[NodeId, ...]:
    plan = _plan(layout)
    if plan.first and copies in (0, layout.copies):
        return tuple(_by_kind(_scored(address, plan), plan)[0])
    return _ranked(address, layout, copies)[: layout.target_copies(copies)]


def _scored(address: bytes, plan: _PreparedLayout) -> list[_Scored]:
    """Score all candidates for this chunk and return them best first.

    The arithmetic is inlined because it runs for each chunk and node.
    """
    seed = int.from_bytes(address[:8], "big")
    table = log2_table()
    scored = []
    for hashed, rarity, node, zone in plan.candidates:
        # The finaliser of MurmurHash3. Both inputs are uniform already; it only decorrelates them.
        mixed = seed ^ hashed
        mixed = ((mixed ^ mixed >> 33) * 0xFF51AFD7ED558CCD) & _MASK
        mixed = ((mixed ^ mixed >> 33) * 0xC4CEB9FE1A85EC53) & _MASK
        draw = (mixed ^ mixed >> 33) + 1  # 1 … 2^64
        # −log2(draw / 2^64) with _LOG_BITS fractional bits.
        digits = draw.bit_length()
        normal = draw << (65 - digits)  # 2^64 … 2^65 − 1
        step = normal >> 54 & 1023
        low = table[step]
        log2 = low + ((table[step + 1] - low) * (normal >> 22 & 0xFFFFFFFF) >> 32)
        scored.append(((((65 - digits) << _LOG_BITS) - log2) * rarity, node, zone))
    scored.sort()
    return scored


def _spread(order: Sequence[_Scored], used: list[int]) -> list[_Scored]:
    """Reorder nodes so that the least used zones come first. Updates `used`, which counts the uses of each zone."""
    rounds = []
    for place, (_, _, zone) in enumerate(order):
        rounds.append((used[zone], place))
        used[zone] += 1
    rounds.sort()
    return [order[place] for _, place in rounds]


def _by_kind(order: Sequence[_Scored], plan: _PreparedLayout) -> tuple[list[NodeId], list[int]]:
    """Choose a chunk's holders when vaults and full nodes each get a fixed number of copies.

    Each holder is the best remaining node of its kind in the least used zones. Returns the holders, and how many of
    them are in each zone.
    """
    used = [0] * plan.zones
    chosen: list[NodeId] = []
    for quota, is_first in zip(plan.quotas, (True, False), strict=True):
        for _ in range(quota):
            best, least = None, len(order)
            for _, node, zone in order:
                if used[zone] < least and (node in plan.first) is is_first and node not in chosen:
                    best, least = (node, zone), used[zone]
                    if not least:
                        break
            assert best is not None, "internal error: too few vaults or full nodes for their copies"
            chosen.append(best[0])
            used[best[1]] += 1
    return chosen, used


@lru_cache(maxsize=16)
def _plan(layout: Layout) -> _PreparedLayout:
    members = sorted(layout.storing(), key=lambda member: member.node)
    zone_numbers: dict[str | NodeId, int] = {}  # number of each zone, assigned in the order of node ids
    for member in members:
        zone_numbers.setdefault(member.failure_domain, len(zone_numbers))
    vaults = [member for member in members if member.role == "vault"]
    if not layout.vault_copies or not vaults or len(vaults) == len(members):
        candidates = _candidates(members, zone_numbers, layout.target_copies())
        return _PreparedLayout(
            candidates, len(zone_numbers), frozenset(), (0, 0), frozenset(), _sizes(members, candidates)
        )
    full = [member for member in members if member.role != "vault"]
    on_vaults, on_full = layout.copies_by_kind()
    candidates = (
        *_candidates(vaults, zone_numbers, max(1, on_vaults)),
        *_candidates(full, zone_numbers, max(1, on_full)),
    )
    # The kind with fewer zones to spare chooses first; otherwise the other kind might take the only zones it can use.
    kinds = [
        (len({each.failure_domain for each in kind}) - quota, quota, kind)
        for kind, quota in ((vaults, on_vaults), (full, on_full))
    ]
    (_, quota, first), (_, other_quota, _) = sorted(kinds, key=lambda each: each[:2])
    named = frozenset(member.node for member in first)
    return _PreparedLayout(
        candidates,
        len(zone_numbers),
        named,
        (quota, other_quota),
        frozenset(each.node for each in vaults),
        _sizes(members, candidates),
    )


def _sizes(members: Sequence[Member], candidates: Sequence[_CandidateNode]) -> dict[NodeId, tuple[int, int]]:
    rarities = {each.node: each.rarity for each in candidates}
    return {member.node: (rarities[member.node], 2**64 // _size(member)) for member in members}


def _candidates(
    members: Sequence[Member], zone_numbers: Mapping[str | NodeId, int], copies: int
) -> tuple[_CandidateNode, ...]:
    """Return these members as candidates, weighted to distribute `copies` copies of each chunk among them."""
    zones: dict[str | NodeId, list[Member]] = {}
    for member in members:
        zones.setdefault(member.failure_domain, []).append(member)
    weights = _weights(list(zones.values()), copies)
    return tuple(
        _CandidateNode(int.from_bytes(member.node.digest[:8], "big"), 2**128 // weight, member.node, zone_numbers[zone])
        for (zone, inside), of_zone in zip(zones.items(), weights, strict=True)
        for member, weight in zip(inside, of_zone, strict=True)
    )


def _weights(zones: list[list[Member]], copies: int) -> list[list[int]]:
    """Return the placement weight (at least 1) of each member of each zone."""
    if len(zones) >= copies:
        of_zones = _draw([sum(map(_size, members)) for members in zones], copies)
        return [
            [max(1, weight * _size(member) // sum(map(_size, members))) for member in members]
            for members, weight in zip(zones, of_zones, strict=True)
        ]
    each = -(-copies // max(1, len(zones)))  # rounded up: the most copies of a chunk that a zone may get
    return [
        [weight * sum(map(_size, members)) for weight in _draw([*map(_size, members)], min(each, len(members)))]
        for members in zones  # copies left after an equal distribution go to zones by capacity
    ]


def _draw(sizes: list[int], draws: int) -> list[int]:
    """Return integer weights for drawing `draws` nodes or zones with these capacities.

    An item that must always be drawn gets 2^32 times the largest other weight.
    """
    weights = draw_weights(achievable_shares(sizes, draws), draws)
    return [2**64 if weight is None else max(1, int(weight * 2**32)) for weight in weights]


def _size(member: Member) -> int:
    """Return the member's capacity in whole MiB, so that tiny differences do not move chunks."""
    return max(1, member.capacity // MIB)


@cache
def log2_table() -> tuple[int, ...]:
    """Return log2(1 + i/1024) for i = 0 … 1024 as fixed-point integers with _LOG_BITS fractional bits, rounded down.

    Each value is computed bit by bit through repeated squaring: the next bit is 1 if x² ≥ 2.
    """
    precision = 96
    table = []
    for i in range(_LOG_STEPS):
        x, result = ((_LOG_STEPS + i) << precision) // _LOG_STEPS, 0
        for _ in range(_LOG_BITS):
            x = x * x >> precision
            bit = x >> (precision + 1)
            result = result << 1 | bit
            x >>= bit
        table.append(result)
    return (*table, 1 << _LOG_BITS)


# -- Shares of unequal nodes
#
# R copies of a chunk are on R different nodes, so no node can hold more than one copy of each chunk. The achievable
# share of a node is min(1, x × capacity), with the x for which all shares add up to R (water filling).
#
# The first R nodes of a weighted rendezvous order are R draws without replacement. Using the shares as weights would
# give large nodes too little, since a drawn node cannot be drawn again. The weights are therefore found by iteration:
# each step multiplies a weight by target ÷ actual probability. The probabilities are integrated over the time at which
# a node's turn comes (see Hájek, "Sampling from a finite population", 1981).
_STEPS = 50  # at most; 20 were enough for the most unequal capacities tried
_TOLERANCE = 1e-3  # relative tolerance; far below the sampling noise of any real number of chunks
_POINTS = 48
_HALVINGS = 10
_NEGLIGIBLE = 60.0  # e^-60 is treated as 0


def achievable_shares(capacities: Sequence[int], copies: int) -> list[float]:
    """Return the fraction of all chunks (0 to 1) that each node should hold.

    The fractions add up to `copies`, or are all 1 if there are fewer nodes. `capacities` are positive, in any unit.
    """
    shares = [0.0] * len(capacities)
    order = sorted(range(len(capacities)), key=lambda place: (-capacities[place], place))
    left, copies_left = sum(capacities), min(copies, len(capacities))
    for done, place in enumerate(order):
        if capacities[place] * copies_left < left:  # this node and all smaller ones get a share below 1
            for rest in order[done:]:
                shares[rest] = capacities[rest] * copies_left / left
            break
        shares[place] = 1.0
        left -= capacities[place]
        copies_left -= 1
    return shares


def draw_weights(shares: Sequence[float], copies: int) -> list[float | None]:
    """Return weights (at most 1) such that each node is among the first `copies` draws with probability `shares[i]`.

    The weight is None for a node whose share is 1. `shares` must be the `achievable_shares` for the same `copies`.
    """
    always = [share >= 1.0 for share in shares]
    draws = copies - sum(always)
    wanted = [share for share, certain in zip(shares, always, strict=True) if not certain]
    weights = iter(_solve(wanted, draws))
    return [None if certain else next(weights) for certain in always]


def _solve(wanted: Sequence[float], draws: int) -> list[float]:
    if not wanted or draws < 1:
        return [1.0] * len(wanted)
    weights = list(wanted)
    if draws > 1 and max(wanted) > min(wanted):  # one draw, or equal shares: the shares are the weights
        for _ in range(_STEPS):
            chances = _probabilities(weights, draws)
            if all(abs(chance - want) <= _TOLERANCE * want for chance, want in zip(chances, wanted, strict=True)):
                break
            weights = [weight * want / chance for weight, want, chance in zip(weights, wanted, chances, strict=True)]
            largest = max(weights)
            weights = [weight / largest for weight in weights]
    largest = max(weights)
    return [weight / largest for weight in weights]


def _probabilities(weights: Sequence[float], draws: int) -> list[float]:
    """Return each node's probability of being among the first `draws` nodes in a weighted random draw.

    The draw is modelled as a race in which each node arrives after an exponentially distributed time, with its weight
    as the rate. The result is the integral over time t of the probability that the node arrives at t and fewer than
    `draws` others have arrived before.
    """
    scale = draws / _add_in_order(weights)
    chances = [0.0] * len(weights)
    for point in range(_POINTS):
        u = (point + 0.5) / _POINTS
        t = scale * u / (1.0 - u)
        width = scale / ((1.0 - u) * (1.0 - u)) / _POINTS
        waits = [_exp_minus(weight * t) for weight in weights]
        before = _arrivals_before(waits, draws)
        after = list(reversed(_arrivals_before(list(reversed(waits)), draws)))
        for place, weight in enumerate(weights):
            few = 0.0  # probability that fewer than `draws` others have arrived by t
            for count, chance in enumerate(before[place]):
                few = few + chance * _add_in_order(after[place][: draws - count])
            chances[place] = chances[place] + weight * waits[place] * few * width
    total = _add_in_order(chances)
    return [chance * draws / total for chance in chances]


def _add_in_order(numbers: Sequence[float]) -> float:
    """Add from left to right. From Python 3.12 on, `sum` compensates for rounding, and so gives other bits."""
    total = 0.0
    for number in numbers:
        total = total + number
    return total


def _arrivals_before(waits: Sequence[float], draws: int) -> list[list[float]]:
    """Return, for each node in the list, the probabilities that exactly 0 … draws-1 of those before it have arrived.

    `waits` has each node's probability of not having arrived yet, in the race that `_probabilities` describes.
    """
    counts = [1.0] + [0.0] * (draws - 1)
    rows = []
    for wait in waits:
        rows.append(counts)
        came = 1.0 - wait
        counts = [counts[0] * wait] + [counts[k] * wait + counts[k - 1] * came for k in range(1, draws)]
    return rows


def _exp_minus(x: float) -> float:
    """Compute e^-x for x >= 0 identically on every machine: a short series for x / 2^n, squared n times.

    The relative error is below 1e-5 where it matters.
    """
    if x > _NEGLIGIBLE:
        return 0.0
    y = x / (1 << _HALVINGS)
    result = 1.0 - y * (1.0 - y / 2.0 * (1.0 - y / 3.0 * (1.0 - y / 4.0)))
    for _ in range(_HALVINGS):
        result = result * result
    return result
