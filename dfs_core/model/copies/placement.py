"""Chunk placement: choose the nodes that hold a chunk by weighted rendezvous hashing, in distinct zones.

`ranked` orders the nodes for a chunk, and `holders` returns the first R of them, where R is the number of copies. Both
depend only on the address and the *layout* (the members with their zones and capacities), so all nodes agree without
communicating. A *zone* is a group of nodes that can fail together. Each function in this chain deals with one of the
cases below, and calls the next:

    ranked                      placement groups
    _compute_order              intermittent nodes
    _order_as_always_on         copies per folder, through `_order_for_other_copies`
    _order_for_cluster_copies   zones; vaults and full nodes
    _scored                     the scores, with the weights that `_plan` computes once for each layout

Each node gets a score for each chunk, and the lowest scores win. With u uniform in (0, 1], computed from the address
and the node id, the score is −log2(u) / weight. This is an exponential variable with a rate proportional to the weight,
so a node is first with a probability proportional to its weight. Scores of different nodes are independent. As long as
the weights do not change, a node that joins or leaves therefore moves only its own copies, at most one of each chunk.

**Weights** are chosen so that a node's probability of being among the first R is its *share* of all chunks. The share
is proportional to the node's capacity, but at most 1, since a node holds only one copy of a chunk.
Equal capacities give equal weights. With unequal capacities, a layout change shifts all weights slightly and moves a
few more copies than necessary (docs/internals/decisions/0010-placement.md).

**Zones.** Nodes are ranked by score within their zone and ordered by (rank, score): first the best node of each zone,
then the second best of each. The first R nodes are thus in as many zones as possible. A node without a zone is its own
zone. Taking the best node of each zone first is a weighted draw among zones, since the lowest of several exponential
variables is exponential with the sum of their rates. With at least R zones, each zone gets its share and
divides it among its nodes by capacity. With fewer zones, each has R ÷ zones copies of each chunk, rounded up or down,
and its nodes get their shares of these.

**Vaults and full nodes** are the two *kinds* of storing nodes; a vault stores chunks that it cannot decrypt. If
`Layout.vault_copies` is set, each kind gets a fixed number of copies of every chunk, with separately computed shares.
The vaults together then hold everything. The kind with fewer zones to spare chooses first, and the other kind avoids
these zones. Up to three copies thus always lie in as many zones as possible, and more copies nearly always do.

**Copies per folder.** A folder may be set to more or fewer copies than the cluster's setting R. For every number, the
holders are a prefix of the same order, so the holders of fewer copies are among the holders of more.
Two nodes that assume different numbers therefore never both delete a copy because the other has it. The first R nodes
of this order are the holders described above, so that nothing moves in folders without their own number. Among them,
nodes are ordered by zone and capacity; if there are vaults, a vault comes first and a full node second.

**Intermittent nodes**, such as laptops, may be offline for days, so their copies are additional. They hold the chunks
that they would hold as ordinary nodes, and the other nodes hold R copies without them.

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
from itertools import product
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
    """A node that can hold chunks."""

    id_prefix: int  # the first 8 bytes of the node id
    inverse_weight: int  # 2^128 ÷ weight, so that scoring needs no division
    node: NodeId
    zone: int


_Scored = tuple[int, NodeId, int]  # score, node and the number of its zone


class _Kind(NamedTuple):
    """The vaults or the full nodes, and how many copies of each chunk they hold."""

    members: list[Member]
    copies: int

    @property
    def spare_zones(self) -> int:
        return len({member.failure_domain for member in self.members}) - self.copies


class _Plan(NamedTuple):
    """The values that placement precomputes once for each layout."""

    candidates: tuple[_CandidateNode, ...]
    zone_count: int
    inverse_weights: Mapping[NodeId, int]
    inverse_capacities: Mapping[NodeId, int]
    has_kinds: bool = False  # vaults and full nodes each get a fixed number of copies; only then is the rest set
    first_kind: frozenset[NodeId] = frozenset()  # the nodes of the kind that chooses first
    first_kind_copies: int = 0
    second_kind_copies: int = 0
    vaults: frozenset[NodeId] = frozenset()


def ranked(address: bytes, layout: Layout, copies: int = 0) -> tuple[NodeId, ...]:
    """Return all storing nodes in order of preference for this chunk.

    `copies` is the chunk's target number of copies, or 0 for the cluster's setting. The first
    `layout.target_copies(copies)` nodes should hold the chunk; the others stand in for unreachable holders, in this
    order. The result depends only on the address, the number of copies, and the ids, roles, zones and capacities of the
    storing members.
    """
    if layout.placement_groups:
        return _cached_group_order(address[:GROUP_BYTES], layout, copies)
    return _compute_order(address, layout, copies)


@lru_cache(maxsize=256)  # the orders of all groups would be too large, and bulk work goes through addresses in order
def _cached_group_order(group: bytes, layout: Layout, copies: int) -> tuple[NodeId, ...]:
    return _compute_order(group, layout, copies)


def _compute_order(address: bytes, layout: Layout, copies: int) -> tuple[NodeId, ...]:
    """Return the placement order, with the intermittent nodes at its end."""
    if not layout.intermittent:
        return _order_as_always_on(address, layout, copies)
    always_on = _order_as_always_on(address, layout.without_intermittent, copies)
    all_nodes = _order_as_always_on(address, layout, copies)
    return *always_on, *(node for node in all_nodes if node in layout.intermittent)


def _order_as_always_on(address: bytes, layout: Layout, copies: int) -> tuple[NodeId, ...]:
    """Return the placement order as if all nodes in `layout` were always on."""
    if copies in (0, layout.copies):
        return _order_for_cluster_copies(address, layout)
    return _order_for_other_copies(address, layout)


def _order_for_other_copies(address: bytes, layout: Layout) -> tuple[NodeId, ...]:
    """Return the placement order for a chunk whose number of copies differs from the cluster's setting.

    If the chunk has n copies, the first n nodes hold them, whatever n is. The order begins with the nodes that would
    hold the chunk under the cluster's setting, rearranged by zone and capacity.
    """
    plan = _plan(layout)
    default_order = _order_for_cluster_copies(address, layout)
    default_holders = frozenset(default_order[: layout.target_copies()])
    # The weights suit only the cluster's number of copies, so replace each holder's weight with its capacity.
    rescored = [
        (score // plan.inverse_weights[node] * plan.inverse_capacities[node], node, zone)
        for score, node, zone in _scored(address, plan)
        if node in default_holders
    ]
    spread_holders = _spread(sorted(rescored), [0] * plan.zone_count)
    holder_zones = {node: zone for _, node, zone in spread_holders}  # in their new order
    other_nodes = default_order[len(spread_holders) :]
    return _with_vault_and_full_node_first([*holder_zones, *other_nodes], holder_zones, plan)


def _with_vault_and_full_node_first(
    order: list[NodeId], holder_zones: Mapping[NodeId, int], plan: _Plan
) -> tuple[NodeId, ...]:
    """Move a vault and a full node to the front of `order`, from different zones if possible.

    `holder_zones` has the zone of each default holder. The order is unchanged unless one of these holders is a vault.
    """
    vaults = [node for node in order if node in plan.vaults and node in holder_zones]
    full_nodes = [node for node in order if node not in plan.vaults]
    if not vaults or not full_nodes:
        return tuple(order)
    full_nodes = [node for node in full_nodes if node in holder_zones] or full_nodes
    pair = (vaults[0], full_nodes[0])
    for vault, full_node in product(vaults, full_nodes):
        if holder_zones[vault] != holder_zones.get(full_node):
            pair = (vault, full_node)
            break
    return *pair, *(node for node in order if node not in pair)


def _order_for_cluster_copies(address: bytes, layout: Layout) -> tuple[NodeId, ...]:
    """Return the placement order for a chunk that has the cluster's number of copies."""
    plan = _plan(layout)
    order = _scored(address, plan)
    if plan.has_kinds:
        chosen, zone_uses = _choose_by_kind(order, plan)
        others = _spread([(score, node, zone) for score, node, zone in order if node not in chosen], zone_uses)
        # Vaults come first, so that another vault stands in for a vault whose disk is full.
        other_vaults = [node for _, node, _ in others if node in plan.vaults]
        other_full_nodes = [node for _, node, _ in others if node not in plan.vaults]
        return *chosen, *other_vaults, *other_full_nodes
    if plan.zone_count < len(order):  # some nodes share a zone
        order = _spread(order, [0] * plan.zone_count)
    return tuple(node for _, node, _ in order)


def holders(address: bytes, layout: Layout, copies: int = 0) -> tuple[NodeId, ...]:
    """Return the nodes that should hold the chunk: one for each copy, or all storing nodes if there are too few.

    `copies` is the chunk's target number of copies, or 0 for the cluster's setting. Intermittent nodes may be included
    beyond that number, since they hold additional copies.
    """
    if not layout.placement_groups:
        return _compute_holders(address, layout, copies)
    group = address[:GROUP_BYTES]
    holders_by_group = _holder_tables(layout.placement)[copies]
    group_number = int.from_bytes(group, "big")
    found = holders_by_group[group_number]
    if found is None:
        found = _compute_holders(group, layout, copies)
        holders_by_group[group_number] = found
    return found


@lru_cache(maxsize=4)
def _holder_tables(placement: str) -> Mapping[int, list[tuple[NodeId, ...] | None]]:
    """Return the tables that `holders` fills with its results: one of 5 MB, indexed by group, per number of copies.

    Only `lru_cache` uses `placement`. Layouts that place all chunks alike have the same one, and so share the tables.
    """
    return defaultdict(lambda: [None] * GROUP_COUNT)


def _compute_holders(address: bytes, layout: Layout, copies: int) -> tuple[NodeId, ...]:
    """Return the holders among the nodes that are always on, followed by the intermittent holders."""
    among_all_nodes = _holders_as_always_on(address, layout, copies)
    if not layout.intermittent:
        return among_all_nodes
    always_on = _holders_as_always_on(address, layout.without_intermittent, copies)
    return *always_on, *(node for node in among_all_nodes if node in layout.intermittent)


def _holders_as_always_on(address: bytes, layout: Layout, copies: int) -> tuple[NodeId, ...]:
    """Return the first nodes of `_order_as_always_on`, one for each copy."""
    plan = _plan(layout)
    if plan.has_kinds and copies in (0, layout.copies):  # the same result, without ordering the other nodes
        chosen, _ = _choose_by_kind(_scored(address, plan), plan)
        return tuple(chosen)
    return _order_as_always_on(address, layout, copies)[: layout.target_copies(copies)]


def _scored(address: bytes, plan: _Plan) -> list[_Scored]:
    """Score all candidates for this chunk and return them best first.

    The arithmetic is inlined because it runs for each chunk and node.
    """
    seed = int.from_bytes(address[:8], "big")
    table = log2_table()
    scored = []
    for id_prefix, inverse_weight, node, zone in plan.candidates:
        # Draw a number with the finaliser of MurmurHash3. Both inputs are uniform already; it only decorrelates them.
        mixed = seed ^ id_prefix
        mixed = ((mixed ^ (mixed >> 33)) * 0xFF51AFD7ED558CCD) & _MASK
        mixed = ((mixed ^ (mixed >> 33)) * 0xC4CEB9FE1A85EC53) & _MASK
        draw = (mixed ^ (mixed >> 33)) + 1  # u × 2^64, from 1 to 2^64
        # Write u as m / 2^shift with 1 ≤ m < 2. Then −log2(u) = shift − log2(m).
        shift = 65 - draw.bit_length()
        mantissa = draw << shift  # m × 2^64
        # The first 10 fractional bits of m select a step of the table, and the next 32 interpolate within that step.
        step = (mantissa >> 54) & 1023
        fraction = (mantissa >> 22) & 0xFFFFFFFF
        low = table[step]
        log2_mantissa = low + (((table[step + 1] - low) * fraction) >> 32)
        score = ((shift << _LOG_BITS) - log2_mantissa) * inverse_weight
        scored.append((score, node, zone))
    scored.sort()
    return scored


def _spread(order: Sequence[_Scored], zone_uses: list[int]) -> list[_Scored]:
    """Reorder nodes so that the least used zones come first. Updates `zone_uses`, the number of nodes in each zone."""
    sort_keys = []
    for position, (_, _, zone) in enumerate(order):
        rank_in_zone = zone_uses[zone]
        sort_keys.append((rank_in_zone, position))
        zone_uses[zone] += 1
    sort_keys.sort()
    return [order[position] for _, position in sort_keys]


def _choose_by_kind(order: Sequence[_Scored], plan: _Plan) -> tuple[list[NodeId], list[int]]:
    """Choose a chunk's holders when vaults and full nodes each get a fixed number of copies.

    Each holder is the best remaining node of its kind in the least used zones. Returns the holders, and how many of
    them are in each zone.
    """
    zone_uses = [0] * plan.zone_count
    chosen: list[NodeId] = []
    for number in range(plan.first_kind_copies + plan.second_kind_copies):
        wants_first_kind = number < plan.first_kind_copies
        best = None
        fewest_uses = len(order)
        for _, node, zone in order:
            if zone_uses[zone] < fewest_uses and (node in plan.first_kind) == wants_first_kind and node not in chosen:
                best = (node, zone)
                fewest_uses = zone_uses[zone]
                if fewest_uses == 0:  # no later node can be better
                    break
        assert best is not None, "internal error: too few vaults or full nodes for their copies"
        best_node, best_zone = best
        chosen.append(best_node)
        zone_uses[best_zone] += 1
    return chosen, zone_uses


@lru_cache(maxsize=16)
def _plan(layout: Layout) -> _Plan:
    members = sorted(layout.storing(), key=lambda member: member.node)
    zone_numbers: dict[str | NodeId, int] = {}  # number of each zone, assigned in the order of node ids
    for member in members:
        zone_numbers.setdefault(member.failure_domain, len(zone_numbers))
    vaults = [member for member in members if member.role == "vault"]
    full_nodes = [member for member in members if member.role != "vault"]
    if not layout.vault_copies or not vaults or not full_nodes:
        candidates = _candidates(members, zone_numbers, layout.target_copies())
        return _plan_without_kinds(members, candidates, len(zone_numbers))
    vault_copies, full_copies = layout.copies_by_kind()
    candidates = (
        *_candidates(vaults, zone_numbers, max(1, vault_copies)),
        *_candidates(full_nodes, zone_numbers, max(1, full_copies)),
    )
    # The kind with fewer zones to spare chooses first; otherwise the other kind might take the only zones it can use.
    first, second = sorted(
        [_Kind(vaults, vault_copies), _Kind(full_nodes, full_copies)], key=lambda kind: (kind.spare_zones, kind.copies)
    )
    return _plan_without_kinds(members, candidates, len(zone_numbers))._replace(
        has_kinds=True,
        first_kind=frozenset(member.node for member in first.members),
        first_kind_copies=first.copies,
        second_kind_copies=second.copies,
        vaults=frozenset(member.node for member in vaults),
    )


def _plan_without_kinds(members: Sequence[Member], candidates: tuple[_CandidateNode, ...], zone_count: int) -> _Plan:
    inverse_weights = {candidate.node: candidate.inverse_weight for candidate in candidates}
    inverse_capacities = {member.node: 2**64 // _capacity_mib(member) for member in members}
    return _Plan(candidates, zone_count, inverse_weights, inverse_capacities)


def _candidates(
    members: Sequence[Member], zone_numbers: Mapping[str | NodeId, int], copies: int
) -> tuple[_CandidateNode, ...]:
    """Return these members as candidates, weighted to distribute `copies` copies of each chunk among them."""
    zones: dict[str | NodeId, list[Member]] = {}
    for member in members:
        zones.setdefault(member.failure_domain, []).append(member)
    weights_by_zone = _weights(list(zones.values()), copies)
    candidates = []
    for (zone, zone_members), weights in zip(zones.items(), weights_by_zone, strict=True):
        for member, weight in zip(zone_members, weights, strict=True):
            id_prefix = int.from_bytes(member.node.digest[:8], "big")
            candidates.append(_CandidateNode(id_prefix, 2**128 // weight, member.node, zone_numbers[zone]))
    return tuple(candidates)


def _weights(zones: list[list[Member]], copies: int) -> list[list[int]]:
    """Return the placement weight (at least 1) of each member of each zone."""
    sizes_by_zone = [[_capacity_mib(member) for member in members] for members in zones]
    weights_by_zone = []
    if len(zones) >= copies:  # each copy has a zone of its own, whose members divide its weight by capacity
        zone_weights = _integer_weights([sum(sizes) for sizes in sizes_by_zone], copies)
        for sizes, zone_weight in zip(sizes_by_zone, zone_weights, strict=True):
            weights_by_zone.append([max(1, zone_weight * size // sum(sizes)) for size in sizes])
        return weights_by_zone
    for sizes in sizes_by_zone:
        zone_copies_max = (copies + len(zones) - 1) // len(zones)  # rounded up
        member_weights = _integer_weights(sizes, min(zone_copies_max, len(sizes)))
        # If the copies do not divide equally among the zones, this factor makes larger zones get the remaining ones.
        weights_by_zone.append([weight * sum(sizes) for weight in member_weights])
    return weights_by_zone


def _integer_weights(sizes: list[int], draws: int) -> list[int]:
    """Return integer weights for drawing `draws` nodes or zones with these capacities.

    An item that must always be drawn gets 2^32 times the largest other weight.
    """
    weights = draw_weights(achievable_shares(sizes, draws), draws)
    return [2**64 if weight is None else max(1, int(weight * 2**32)) for weight in weights]


def _capacity_mib(member: Member) -> int:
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
        x = ((_LOG_STEPS + i) << precision) // _LOG_STEPS
        result = 0
        for _ in range(_LOG_BITS):
            x = (x * x) >> precision
            bit = x >> (precision + 1)
            result = (result << 1) | bit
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
_ITERATIONS_MAX = 50  # 20 were enough for the most unequal capacities tried
_TOLERANCE = 1e-3  # relative tolerance; far below the sampling noise of any real number of chunks
_POINTS = 48  # of the numerical integration
_HALVINGS = 10  # the n of `_exp_minus`
_NEGLIGIBLE = 60.0  # e^-60 is treated as 0


def achievable_shares(capacities: Sequence[int], copies: int) -> list[float]:
    """Return the fraction of all chunks (0 to 1) that each node should hold.

    The fractions add up to `copies`, or are all 1 if there are fewer nodes. `capacities` are positive, in any unit.
    """
    shares = [0.0] * len(capacities)
    largest_first = sorted(range(len(capacities)), key=lambda node: (-capacities[node], node))
    capacity_left = sum(capacities)
    copies_left = min(copies, len(capacities))
    for rank, node in enumerate(largest_first):
        if capacities[node] * copies_left < capacity_left:  # this node and all smaller ones get a share below 1
            for other in largest_first[rank:]:
                shares[other] = capacities[other] * copies_left / capacity_left
            break
        shares[node] = 1.0
        capacity_left -= capacities[node]
        copies_left -= 1
    return shares


def draw_weights(shares: Sequence[float], copies: int) -> list[float | None]:
    """Return weights (at most 1) such that each node is among the first `copies` draws with probability `shares[i]`.

    The weight is None for a node whose share is 1. `shares` must be the `achievable_shares` for the same `copies`.
    """
    partial_shares = [share for share in shares if share < 1.0]
    always_drawn = len(shares) - len(partial_shares)
    weights = iter(_solve(partial_shares, copies - always_drawn))
    return [next(weights) if share < 1.0 else None for share in shares]


def _solve(wanted: Sequence[float], draws: int) -> list[float]:
    """Find by iteration the weights with which each node is among the first `draws` with its `wanted` probability."""
    if not wanted or draws < 1:
        return [1.0] * len(wanted)
    weights = list(wanted)
    if draws > 1 and max(wanted) > min(wanted):  # for one draw or equal shares, the shares already are the weights
        for _ in range(_ITERATIONS_MAX):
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
        # The midpoint rule over u in (0, 1), which is mapped to t in (0, ∞). `width` is the step in t.
        u = (point + 0.5) / _POINTS
        t = scale * u / (1.0 - u)
        width = scale / ((1.0 - u) * (1.0 - u)) / _POINTS
        not_arrived = [_exp_minus(weight * t) for weight in weights]  # each node's probability of arriving after t
        # A node's rivals are those to its left in the list and those to its right. `left[node][count]` is the
        # probability that exactly `count` of those to its left have arrived by t.
        left = _arrivals_to_the_left(not_arrived, draws)
        right = _arrivals_to_the_left(not_arrived[::-1], draws)[::-1]
        for node, weight in enumerate(weights):
            in_time = 0.0  # the probability that fewer than `draws` others have arrived by t
            for count, chance in enumerate(left[node]):
                in_time += chance * _add_in_order(right[node][: draws - count])
            arrival_density = weight * not_arrived[node]
            chances[node] += arrival_density * in_time * width
    total = _add_in_order(chances)
    return [chance * draws / total for chance in chances]


def _add_in_order(numbers: Sequence[float]) -> float:
    """Add from left to right. From Python 3.12 on, `sum` compensates for rounding, and so gives other bits."""
    total = 0.0
    for number in numbers:
        total = total + number
    return total


def _arrivals_to_the_left(not_arrived: Sequence[float], draws: int) -> list[list[float]]:
    """Return, for each node in a list, the probabilities that exactly 0 … draws-1 of those to its left have arrived.

    `not_arrived` has each node's probability of not having arrived yet, in the race that `_probabilities` describes.
    """
    counts = [1.0] + [0.0] * (draws - 1)
    rows = []
    for absent in not_arrived:
        rows.append(counts)
        arrived = 1.0 - absent
        counts = [counts[0] * absent] + [counts[k] * absent + counts[k - 1] * arrived for k in range(1, draws)]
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
