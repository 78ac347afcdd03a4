"""The audit of chunk copies, the health state derived from it, and whether the vaults could restore the cluster."""

from dataclasses import replace
from random import Random

import pytest

from dfs_core.model.audit.health import (
    AT_RISK,
    DEGRADED,
    HEALTHY,
    LOST,
    NO_EXPECTED_COPIES,
    Finding,
    LatestSnapshot,
    RepairAdvice,
    Totals,
    cluster_health,
    displayed_health,
    expected_copies,
    restorable,
)
from dfs_core.model.audit.partition_audit import audit_partition, check_releases
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import holders, ranked
from dfs_core.model.ids import (
    EMPTY_SUM,
    PARTITION_COUNT,
    Address,
    NodeId,
    before_partition,
    partition_bounds,
    partition_of,
    sum_of,
)
from dfs_core.model.members.member import Member
from dfs_core.problems.health_kinds import DATA_LOST, NO_MAJORITY

NODES = [NodeId(bytes([number]) * 32) for number in range(1, 5)]
NAMES = [str(node)[:12] for node in NODES]


def member(number, state="joined"):
    return Member(NODES[number], b"cert", "full", "", 1 << 40, state, (), 0)


def layout_of(**states):
    """Four equal nodes, joined unless it is said otherwise: `n4="out"`."""
    return Layout(7, tuple(member(number, states.get(f"n{number + 1}", "joined")) for number in range(4)), 3)


LAYOUT = layout_of()
WELL = Totals(chunks=10, by_copies={3: 10})


def counted(found: dict[int, int], copies: int = 3, **more: int) -> Totals:
    """Chunks that need so many copies each."""
    few = {(there, copies): chunks for there, chunks in found.items() if there < copies}
    return Totals(by_copies=found, by_shortfall=few, under_chunks=sum(few.values()), **more)


def judged(totals=WELL, layout=LAYOUT, reachable=NODES, counting=None):
    state, reasons = cluster_health(totals, layout, reachable, reachable if counting is None else counting)
    return state, "; ".join(each.text for each in reasons)


def test_a_cluster_with_all_nodes_and_copies_is_healthy_without_reasons():
    assert judged() == (HEALTHY, "")
    assert judged(Totals()) == (HEALTHY, "")


@pytest.mark.parametrize(
    ("totals", "state", "words"),
    [
        (counted({3: 9, 2: 1}), DEGRADED, "1 chunk has 2 of 3 copies"),
        (counted({3: 9, 2: 1200}), DEGRADED, "1,200 chunks have 2 of 3 copies"),
        (counted({1: 2, 2: 1}), AT_RISK, "2 chunks have 1 of 3 copies"),
        (counted({0: 2, 3: 1}, absent=2), AT_RISK, "2 chunks have no reachable copy"),
        (counted({0: 2, 3: 1}, lost=2), LOST, "2 chunks have no copy anywhere"),
        (Totals(by_copies={3: 9, 4: 1}, surplus=1), HEALTHY, ""),
        (counted({3: 9, 2: 1}, copies=2), HEALTHY, ""),
        (counted({3: 9, 1: 1}, copies=2), AT_RISK, "1 chunk has 1 of 2 copies"),
        (counted({4: 9, 3: 1}, copies=4), DEGRADED, "1 chunk has 3 of 4 copies"),
        (
            Totals(by_copies={1: 9}, folder_copies={"Films": 1, "Photos": 2, "Podcasts": 1}),
            HEALTHY,
            "a disk failure loses files: Films, Podcasts",
        ),
        (Totals(by_copies={3: 9}, left=4), HEALTHY, ""),  # moved, not missing
        (Totals(uncounted_partitions=96), DEGRADED, "4,000 of 4,096 partitions"),
    ],
)
def test_each_count_decides_the_state_and_is_given_as_a_reason(totals, state, words):
    found, reasons = judged(totals)
    assert found == state
    assert words in reasons


def test_the_worst_finding_decides_the_state_and_all_are_given_as_reasons():
    state, reasons = judged(counted({0: 3, 1: 1, 2: 1}, lost=1, absent=2), reachable=NODES[:3])
    assert state == LOST
    away = f"1 node cannot be reached: {NAMES[3]}"
    for words in ("no copy anywhere", "no reachable copy", "1 of 3", "2 of 3", away):
        assert words in reasons


def test_an_absent_node_degrades_the_cluster_unless_it_has_no_capacity():
    assert judged(reachable=NODES[:3])[0] == DEGRADED
    door = replace(member(3), capacity=0)
    state, reasons = judged(layout=replace(LAYOUT, members=(*LAYOUT.members[:3], door)), reachable=NODES[:3])
    assert state == HEALTHY
    assert NAMES[3] in reasons


def test_a_cluster_that_replaced_the_copies_of_an_out_node_is_healthy_and_names_it():
    layout = replace(LAYOUT, members=(*LAYOUT.members[:3], member(3, "out")))
    assert judged(layout=layout, reachable=NODES[:3]) == (
        HEALTHY,
        f"nodes that are marked out, and whose copies were replaced: {NAMES[3]}",
    )


def test_operators_and_removed_members_do_not_count_as_absent():
    operator, removed = replace(member(2), role="operator"), member(3, "removed")
    layout = replace(LAYOUT, members=(*LAYOUT.members[:2], operator, removed), copies=2)
    assert judged(Totals(by_copies={2: 1}), layout=layout, reachable=NODES[:2]) == (HEALTHY, "")


def test_a_node_without_an_inventory_or_behind_the_log_is_named():
    state, reasons = judged(counting=NODES[:3])
    assert state == DEGRADED
    assert f"no list of stored chunks yet from {NAMES[3]}" in reasons
    state, (reason,) = cluster_health(WELL, LAYOUT, NODES, NODES, behind=NODES[3:])
    assert state == DEGRADED
    assert f"not catching up with the cluster's log: {NAMES[3]}" in reason.summary


@pytest.mark.parametrize(("state", "is_there"), [("joined", False), ("out", False), ("draining", True), ("out", True)])
def test_fewer_copies_are_never_advised_while_another_node_may_have_some(state, is_there):
    """A user who followed that advice would have the copies deleted when the node returns."""
    layout = replace(LAYOUT, members=(member(0), member(1, state)), copies=2)
    reachable = NODES[: 1 + is_there]
    _, reasons = judged(Totals(by_copies={1: 5}, under_chunks=5, stored=True), layout, reachable, reachable)
    assert "settings copies" not in reasons and "were replaced" not in reasons
    assert ("start it" in reasons) is not is_there


@pytest.mark.parametrize(
    ("nodes", "state", "takers"), [(1, AT_RISK, "1 node stores"), (2, DEGRADED, "2 nodes store"), (3, HEALTHY, "none")]
)
def test_a_cluster_with_files_and_fewer_nodes_than_copies_is_not_healthy(nodes, state, takers):
    few = Layout(7, tuple(member(number, "joined" if number < nodes else "removed") for number in range(4)), 3)
    chunks = Totals(chunks=5, by_copies={nodes: 5}, under_chunks=5 if nodes < 3 else 0, stored=True)
    for totals in (chunks, Totals(stored=True)):  # files of some KiB have no chunks
        found, reasons = judged(totals, few, NODES[:nodes])
        assert found == state
        assert (f"should have 3 copies, but only {takers} chunks" in reasons) == (nodes < 3)
        assert (f"'dfs-core settings copies {nodes}'" in reasons) == (nodes < 3)
    assert judged(Totals(), few, NODES[:nodes]) == (HEALTHY, "")
    assert judged(chunks, replace(few, copies=nodes), NODES[:nodes]) == (HEALTHY, "")


def test_the_advice_to_add_a_node_names_the_command_of_a_local_cluster():
    layout, totals = replace(LAYOUT, members=(member(0), member(1, "out"))), Totals(stored=True)
    for reachable in (NODES[:1], NODES[:2]):
        _, reasons = cluster_health(totals, layout, reachable, reachable, add_command="dfs-core local add")
        assert "node: 'dfs-core local add'" in reasons[-1].remedy.text


def test_long_lists_of_names_are_shortened():
    members = tuple(replace(member(0), node=NodeId(bytes([number]) * 32)) for number in range(1, 20))
    reachable = [each.node for each in members[:3]]
    assert "and 11 more" in judged(layout=Layout(1, members, 3), reachable=reachable)[1]


def test_without_a_leader_the_cluster_is_at_risk_and_keeps_its_last_counts():
    assert displayed_health(HEALTHY, [], 2.0, leaderless=NO_MAJORITY("no majority")) == (
        AT_RISK,
        [NO_MAJORITY("no majority")],
    )
    state, reasons = displayed_health(
        LOST, [DATA_LOST("2 chunks", "advice")], 7.4, leaderless=NO_MAJORITY("no majority")
    )
    assert state == LOST
    assert [each.text for each in reasons] == ["no majority", "as last counted, 7 s ago: 2 chunks"]
    assert displayed_health("", [], 0.0, leaderless=NO_MAJORITY("no majority"))[0] == AT_RISK


def test_before_the_first_report_the_health_is_unknown():
    state, reasons = displayed_health("", [], 0.0, leaderless=None)
    assert state == DEGRADED
    assert "not reported yet" in reasons[0].text


def test_findings_add_up():
    totals = Totals()
    totals.add(Finding(chunks=3, chunk_bytes=30, by_copies={3: 2, 1: 1}, under_chunks=1, under_bytes=10, surplus=1))
    totals.add(
        Finding(
            chunks=2, chunk_bytes=20, by_copies={3: 1, 0: 1}, under_chunks=1, under_bytes=5, lost=1, orphan_chunks=4
        )
    )
    assert (totals.chunks, totals.chunk_bytes, totals.under_chunks, totals.under_bytes) == (5, 50, 2, 15)
    assert (totals.surplus, totals.lost, totals.orphan_chunks) == (1, 1, 4)
    assert totals.histogram() == [1, 1, 0, 3]
    assert Totals().histogram() == []


CHUNKS = sorted((Random(number).randbytes(32), 100 + number) for number in range(40))


class World:
    """Chunks on nodes, at first where they belong."""

    def __init__(self, layout: Layout | None = None) -> None:
        self.layout = layout or layout_of()
        self.wanted = expected_copies(CHUNKS, self.layout)
        self.held = {
            node: {address: size for address, size in CHUNKS if node in holders(address, self.layout)} for node in NODES
        }
        self.counting = [node for node in NODES if self.layout.member(node).state in ("joined", "draining")]

    def judge(self) -> tuple[Finding, RepairAdvice]:
        differing = {
            node: chunks
            for node, chunks in self.held.items()
            if node in self.counting and sum_of(chunks) != self.wanted.sum_of(node)
        }
        return audit_partition(self.wanted, self.layout, self.counting, differing, all_count=len(self.counting) == 4)

    def placed(self, number: int) -> tuple[bytes, int, tuple[NodeId, ...]]:
        address, size = CHUNKS[number]
        return address, size, holders(address, self.layout)


@pytest.fixture
def world() -> World:
    return World()


def test_a_partition_without_findings_counts_all_copies_and_sends_no_tasks(world):
    assert all(world.wanted.sum_of(node) == sum_of(world.held[node]) != EMPTY_SUM for node in NODES)
    assert NO_EXPECTED_COPIES.sum_of(NODES[0]) == EMPTY_SUM
    finding, advice = world.judge()
    assert (finding.chunks, finding.chunk_bytes) == (40, sum(size for _, size in CHUNKS))
    assert finding.by_copies == {3: 40}
    assert (finding.under_chunks, finding.surplus, finding.missing_on, finding.orphans, finding.lost) == (
        0,
        0,
        {},
        {},
        0,
    )
    assert advice == RepairAdvice()


def test_a_missing_copy_becomes_a_task_of_the_node_that_lacks_it(world):
    address, size, (first, *_) = world.placed(0)
    del world.held[first][address]
    finding, advice = world.judge()
    assert finding.by_copies == {3: 39, 2: 1}
    assert (finding.under_chunks, finding.under_bytes, finding.under_replicated) == (1, size, {address: 2})
    assert (finding.missing_on[first].copies, finding.missing_on[first].chunk_bytes) == (1, size)
    assert advice.to_fetch == {first: [(address, 2)]}
    assert advice.to_release == {}


def test_a_surplus_copy_is_released_only_when_every_holder_has_its_copy(world):
    address, size, placed = world.placed(0)
    (elsewhere,) = set(NODES) - set(placed)
    world.held[elsewhere][address] = size
    finding, advice = world.judge()
    assert (finding.surplus, finding.by_copies, finding.under_chunks) == (1, {3: 39, 4: 1}, 0)
    assert advice.to_release == {elsewhere: [(address, 0)]}
    del world.held[placed[0]][address]
    finding, advice = world.judge()
    assert (finding.surplus, finding.by_copies, finding.under_chunks) == (1, {3: 40}, 0)
    assert (advice.to_release, list(advice.to_fetch)) == ({}, [placed[0]])


@pytest.mark.parametrize("mistake", ["a holder is released", "a holder has no copy", "a holder does not count"])
def test_advice_that_would_leave_too_few_copies_is_refused_whatever_rule_gave_it(world, mistake):
    address, _, placed = world.placed(0)
    (other,) = set(NODES).difference(placed)
    check_releases(RepairAdvice(to_release={other: [(address, 0)]}), world.wanted, world.layout, NODES, {})
    advice = RepairAdvice(to_release={placed[0] if mistake == "a holder is released" else other: [(address, 0)]})
    held = {placed[0]: {}} if mistake == "a holder has no copy" else {}
    counting = [other, *placed[1:]] if mistake == "a holder does not count" else NODES
    with pytest.raises(AssertionError, match="only 2 copies"):
        check_releases(advice, world.wanted, world.layout, counting, held)


def test_a_folders_own_number_of_copies_decides_what_is_fetched_and_released():
    world = World()
    (fewer, _, held), (more, size, few) = world.placed(0), world.placed(1)
    world.wanted = expected_copies(CHUNKS, world.layout, {fewer: 2, more: 4})
    finding, advice = world.judge()
    (lacks,) = set(NODES) - set(few)
    assert advice.to_fetch == {lacks: [(more, 2)]}, "as urgent as if one of three was missing"
    assert (finding.under_chunks, finding.by_shortfall, finding.missing_on[lacks].chunk_bytes) == (1, {(3, 4): 1}, size)
    (surplus,) = set(held) - set(holders(fewer, world.layout, 2))
    assert advice.to_release == {surplus: [(fewer, 2)]}


def test_a_draining_node_does_not_wait_for_a_laptop_that_is_offline():
    laptop = replace(member(3), away_ms=1)
    layout = Layout(7, (member(0), member(1), member(2, "draining"), laptop), 2)
    wanted = expected_copies(CHUNKS, layout)
    assert any(laptop.node in placed for placed in wanted.placed)
    _, advice = audit_partition(wanted, layout, NODES[:3], {NODES[2]: dict(CHUNKS)}, all_count=False)
    assert advice.to_release == {NODES[2]: [(address, 0) for address, _ in CHUNKS]}


def test_a_draining_node_keeps_its_copies_while_there_are_too_few_others():
    before = World()
    world = World(layout_of(n3="draining", n4="out"))
    world.held = {**before.held, NODES[2]: before.held[NODES[2]]}
    for address, size in CHUNKS:
        for node in NODES[:2]:
            world.held[node][address] = size
    finding, advice = world.judge()
    assert advice.to_release == {}
    assert finding.surplus == len(before.held[NODES[2]])


def test_a_chunk_without_a_copy_is_lost_only_when_no_node_is_absent(world):
    address, _, _ = world.placed(5)
    for chunks in world.held.values():
        chunks.pop(address, None)
    finding, advice = world.judge()
    assert (finding.lost, finding.absent, finding.under_replicated) == (1, 0, {address: 0})
    assert advice.to_fetch == {}, "there is no node to fetch it from"
    away = next(node for node in NODES)
    world.counting.remove(away)
    finding, _ = world.judge()
    assert (finding.lost, finding.absent) == (0, 1)


def test_an_unreferenced_chunk_is_an_orphan_and_not_surplus(world):
    stray = bytes(32)
    world.held[NODES[0]][stray] = 9
    world.held[NODES[1]][stray] = 9
    finding, advice = world.judge()
    assert (finding.orphans, finding.orphan_chunks, finding.orphan_bytes) == ({stray: 9}, 1, 9)
    assert finding.orphans_on == {NODES[0]: 1, NODES[1]: 1}
    assert (finding.surplus, advice) == (0, RepairAdvice())
    assert not finding.is_empty


def test_a_chunk_without_a_copy_on_a_vault_is_counted():
    members = [replace(each, role="vault") if each.node in NODES[:2] else each for each in layout_of().members]
    world = World(Layout(7, tuple(members), 3, 2))
    assert world.judge()[0].off_vaults == 0
    for node in NODES[:2]:
        world.held[node].pop(CHUNKS[0][0])
    assert world.judge()[0].off_vaults == 1
    world.counting = NODES[2:]
    assert world.judge()[0].off_vaults == len(CHUNKS), "vaults that cannot be reached have nothing to give"


def test_another_vault_takes_the_copies_that_a_full_one_refuses():
    members = [replace(each, role="vault") if each.node in NODES[:2] else each for each in layout_of().members]
    layout = Layout(7, tuple(members), 3, 1)
    address, placed = next(
        (address, holders(address, layout)) for address, _ in CHUNKS if NODES[0] in holders(address, layout)
    )
    world = World(layout)
    del world.held[NODES[0]][address]
    differing = {NODES[0]: world.held[NODES[0]]}

    def owed(full: list[NodeId]) -> set[NodeId]:
        _, advice = audit_partition(world.wanted, layout, NODES, differing, all_count=True, without_space=full)
        return {node for node, chunks in advice.to_fetch.items() if address in {each for each, _ in chunks}}

    assert NODES[1] not in placed
    assert owed([]) == {NODES[0]}
    assert owed([NODES[0]]) == {NODES[0], NODES[1]}
    assert owed(NODES[:2]) == {NODES[0]}, "no vault has free space"


def test_a_chunk_without_a_copy_is_fetched_by_a_node_with_space_or_else_taken_back_by_every_vault():
    members = [replace(each, role="vault") if each.node in NODES[:2] else each for each in layout_of().members]
    layout, address = Layout(7, tuple(members), 2, 1), CHUNKS[0][0]
    placed, wanted = set(holders(address, layout)), expected_copies(CHUNKS[:1], layout)

    def takers(*full: NodeId) -> set[NodeId]:
        empty = {node: {} for node in placed}
        finding, advice = audit_partition(wanted, layout, NODES, empty, all_count=True, without_space=full)
        assert (finding.lost, finding.missing_on) == (1, {}), "no repair is promised"
        return set(advice.to_fetch)

    (other_full_node,) = set(NODES[2:]) - placed
    assert takers() == placed
    assert takers(*placed, *NODES[:2]) == {*placed, other_full_node}
    assert takers(*NODES) == {*placed, *NODES[:2]}


def test_repair_passes_over_a_full_node_and_waits_only_if_all_others_are_full_too():
    layout, (address, size) = layout_of(), CHUNKS[0]
    full, *_ = holders(address, layout)
    spare = ranked(address, layout)[3:]
    held = {node: dict(chunks) for node, chunks in World(layout).held.items()}
    del held[full][address]

    def awaited(*without_space: NodeId) -> set[NodeId]:
        wanted = World(layout).wanted
        finding, advice = audit_partition(wanted, layout, NODES, held, all_count=True, without_space=without_space)
        assert advice.to_fetch.keys() == {full, *finding.missing_on}
        assert not advice.to_release
        return set(finding.missing_on)

    assert awaited() == awaited(full, *spare) == {full}
    assert awaited(full) == {spare[0]}
    held[spare[0]][address] = size
    assert awaited(full) == set()
    assert awaited() == {full}, "the copy moves back when there is space"


SEALED = LatestSnapshot(1_700_000_000_000, 0, 1_204)


@pytest.mark.parametrize(
    ("vaults", "full", "missing", "sealed", "answer", "words"),
    [
        (1, 3, 0, SEALED, True, "yes, everything as of 2023-11-14 22:13 UTC"),
        (2, 3, 0, LatestSnapshot(1_700_000_000_000, 3, 9), True, "3 later changes are not included yet"),
        (1, 3, 1, SEALED, False, "no: 1 chunk is not on any reachable vault"),
        (1, 3, 2, LatestSnapshot(1, 0, 9, "level 1 waits for n2"), False, "reachable vault; level 1 waits for n2"),
        (1, 3, -1, SEALED, False, "counted"),
        (1, 3, 0, LatestSnapshot(), False, "no vault has completed a restore point"),
        (0, 3, 0, SEALED, False, "losing all 3 full nodes would lose all 1,204 files → 'dfs-core invite --role vault'"),
        (0, 3, 0, LatestSnapshot(), False, "there is no vault → 'dfs-core invite"),
        (0, 1, 0, LatestSnapshot(0, 0, 1), False, "losing the only full node would lose 1 file"),
    ],
)
def test_whether_a_cluster_can_be_restored_is_answered_with_a_reason(vaults, full, missing, sealed, answer, words):
    found, text, _ = restorable(vaults, full, missing, sealed)
    assert found is answer
    assert words in text


@pytest.mark.parametrize(("missing", "is_reachable"), [(0, True), (0, False), (2, True)])
def test_the_summary_for_the_dashboard_quotes_the_receipt_also_of_a_vault_that_is_off_or_behind(missing, is_reachable):
    vault = NodeId(bytes(32))
    sealed = LatestSnapshot(SEALED.taken_ms, issuers=[vault], is_reachable=is_reachable)
    _, text, summary = restorable(1, 3, missing, sealed, "5 min")
    assert f"(5 min ago, receipt from {vault.short})" in summary
    assert summary in text


@pytest.mark.parametrize(
    ("arrived_s", "ending"), [(-60, "; older snapshots back to 2023-11-14 22:12 UTC"), (-1, ""), (60, "")]
)
def test_older_snapshots_are_mentioned_only_if_their_time_is_earlier(arrived_s, ending):
    sealed = LatestSnapshot(SEALED.taken_ms, 0, 9, past_ms=SEALED.taken_ms + 1000 * arrived_s)
    assert restorable(1, 3, 0, sealed)[1] == f"yes, everything as of 2023-11-14 22:13 UTC{ending}"


ADDRESSES = [Random(number).randbytes(32) for number in range(20)]


def test_the_inventory_sum_does_not_depend_on_the_order_of_changes():
    found = EMPTY_SUM
    for address in ADDRESSES:
        found = found.plus(address)
    for address in ADDRESSES[5:]:
        found = found.minus(address)
    assert found == sum_of(reversed(ADDRESSES[:5])) != sum_of(ADDRESSES[1:6])
    assert sum_of([]) == EMPTY_SUM == sum_of(ADDRESSES[:1]).minus(ADDRESSES[0])


@pytest.mark.parametrize("bucket", [0, 1, 2048, PARTITION_COUNT - 1])
def test_the_bounds_of_a_partition_enclose_exactly_its_addresses(bucket):
    first, last = partition_bounds(bucket)
    assert partition_of(first) == partition_of(last) == Address(first).partition == Address(last).partition == bucket
    before = before_partition(bucket)
    assert (before is None) == (bucket == 0)
    if before is not None:
        assert before.partition == bucket - 1
        assert int.from_bytes(before.digest, "big") + 1 == int.from_bytes(first, "big")
