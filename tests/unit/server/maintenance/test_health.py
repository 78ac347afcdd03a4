"""The health of the cluster: how it is counted, shared between nodes, and explained."""

import asyncio
from itertools import pairwise
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from dfs_core.encoding.admin_messages import HealthChanged, HealthItem, HealthReport, ListItems, Repair
from dfs_core.encoding.control_messages import EventRecorded
from dfs_core.errors import InvalidInput, NoMajority
from dfs_core.limits import LIST_PAGE_MAX
from dfs_core.model.audit.count_basis import CountBasis
from dfs_core.model.audit.health import Totals
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member
from dfs_core.problems.advice import Explanation
from dfs_core.problems.cluster_kinds import UNREACHABLE
from dfs_core.problems.health_kinds import COUNTING, NO_LEADER
from dfs_core.problems.too_old import Absence
from dfs_core.replication.event_bus import EventBus
from dfs_core.replication.log.member_list import MemberList, known_members
from dfs_core.server.maintenance.health import CHECK_INTERVAL_S, REPEAT_S, SHARE_S, SILENT_S, HealthBoard, HealthSharer
from tests.support.clock import ManualClock
from tests.support.context import context
from tests.support.virtual_time import advance_until, settle
from tests.world import CHUNK

ME, OTHER, VAULT = (NodeId(bytes([number]) * 32) for number in (1, 2, 3))
NONE_TOO_OLD = {"too_old": list, "too_new": list, "awaiting_upgrade": frozenset, "absence": lambda nodes: Absence()}
NO_PEERS = SimpleNamespace(alive=set, silences=dict, **NONE_TOO_OLD)


async def test_every_node_shows_the_leaders_count_and_lists_files_with_missing_copies(own_world):
    """Three copies are wanted and two nodes are there."""
    client, there = own_world.client, await own_world.client_of(await own_world.join("full"))
    stored = await client.store("a", bytes(CHUNK))
    far = await advance_until(there.health, lambda found: found.report.copies_found == [0, 0, 1])
    near, status = await client.health(), await there.status()
    assert (near.state, near.report.under_chunks, near.report.term) == (far.state, 1, status.term)
    assert (status.health, status.copies_found, status.under_chunks) == (far.state, [0, 0, 1], 1)
    assert 0 <= far.age_s < 30 and far.reasons
    for asked in (client, there):
        assert [item async for item in asked.short_files()] == [HealthItem("a", stored.version, CHUNK, 1, 1, 2)]
    for limit in (0, LIST_PAGE_MAX + 1):
        with pytest.raises(InvalidInput):
            await own_world.ask(ListItems(limit=limit))


@pytest.mark.parametrize("role", ["full", "vault"])
async def test_health_does_not_name_a_node_that_was_just_removed(own_world, role):
    client = own_world.client
    await own_world.join("full")
    absent = await own_world.join(role)
    await own_world.stop(absent)
    await advance_until(client.health, lambda found: "cannot be reached" in str(found.reasons))
    await client.remove_member(str(absent.node_id))
    assert "cannot be reached" not in str((await client.health()).reasons)


async def test_without_a_leader_the_reason_explains_what_is_missing(world):
    consensus = world.node.full.consensus

    def seen():
        return " ".join((world.node.health.state, *world.node.health.reasons))

    with patch.object(type(consensus), "leader", None):
        assert "AT RISK no leader is known" in seen()
        with patch.object(consensus, "awaited_voters", return_value=[OTHER]):
            assert OTHER.short in seen() and "no leader is known," not in seen()
        with patch.object(consensus, "majority_alive", return_value=False):
            assert "AT RISK" not in seen(), "it has just joined and asks nobody to start voters"
            with patch.object(consensus, "missing_voters", return_value=[str(OTHER)]):
                assert f"AT RISK no majority of the voters can be reached ({OTHER.short} missing)" in seen()
        with pytest.raises(NoMajority):
            await anext(world.client.short_files())


def report(term, number, state="HEALTHY", *reasons):
    problems = [UNREACHABLE(reason) for reason in reasons]
    return HealthReport(state=state, problems=problems, term=term, number=number)


def test_the_problems_of_an_outdated_report_are_shown_without_advice_and_without_its_counting():
    board = HealthBoard(context(clock=ManualClock(), members=known_members(1, 3, []), peers=NO_PEERS))
    problems = [COUNTING("copies are being counted"), NO_LEADER("no leader is known", "start the voters")]
    board.receive(HealthReport(state="AT RISK", term=1, number=1, problems=problems))
    assert [problem.text for problem in board.last_counted()] == ["as last counted, no leader is known"]


def test_a_node_keeps_the_newest_report_and_a_vault_notices_when_reports_stop():
    clock = ManualClock(now=1000.0)
    board = HealthBoard(context(clock=clock, members=MemberList(known_members(1, 3, [])), peers=NO_PEERS))
    assert (board.current().age_s, board.current().state) == (-1.0, "DEGRADED")
    board.receive(report(3, 5, "DEGRADED", "why"))
    for late in (report(2, 99, "LOST"), report(3, 4, "LOST"), report(9, 9, "nonsense")):
        board.receive(late)
    clock.advance(SILENT_S - 1)
    assert (board.current().state, board.current().reasons, board.current().age_s) == (
        "DEGRADED",
        ["why"],
        SILENT_S - 1,
    )
    clock.advance(1)
    assert board.current().state == "AT RISK" and "no leader has reported" in board.current().reasons[0]
    board.receive(report(4, 1))
    assert (board.current().state, board.current().report.term) == ("HEALTHY", 4)


@pytest.mark.parametrize(
    ("assumed", "states", "recorded"),
    [
        ("", ["HEALTHY", "HEALTHY", "LOST", "LOST", "HEALTHY"], ["error LOST HEALTHY", "info HEALTHY LOST"]),
        ("", ["LOST"], ["error LOST "]),  # it starts while files are lost
        ("no leader", ["DEGRADED", "HEALTHY"], []),  # the cluster starts
        ("", ["HEALTHY", "DEGRADED", "AT RISK", "HEALTHY"], []),  # nodes join
        ("", ["HEALTHY", *["DEGRADED"] * 12, "HEALTHY"], ["warning DEGRADED HEALTHY", "info HEALTHY DEGRADED"]),
    ],
)
async def test_watchers_are_notified_of_changes_only(assumed, states, recorded):
    clock = ManualClock(now=1000.0)  # the machine has run for a while
    events, heard, changed = EventBus(clock), [], []
    watcher, board = (
        events.subscribe(),
        HealthBoard(context(clock=clock, events=events, peers=NO_PEERS), lambda: Explanation(assumed)),
    )
    running = asyncio.create_task(board.run())
    for number, state in enumerate(states):
        await clock.sleeping()
        assumed = ""
        board.receive(report(3, number, state, "why"))
        clock.advance(CHECK_INTERVAL_S)
        await settle()
    running.cancel()
    events.publish(last := HealthChanged("", "", []))
    while (event := await watcher.next()) is not last:
        if isinstance(event, EventRecorded):
            heard.append(event)
        else:
            changed.append(event.state)
    assert [(event.level, event.text) for event in heard] == [
        (level, f"the cluster is {now}{before and f' (before: {before})'}; why")
        for level, now, before in (line.split(" ") for line in recorded)
    ]
    assert changed == [state for before, state in pairwise(["", *states]) if state != before]


def test_a_changed_report_is_sent_within_a_second_and_an_equal_one_rarely():
    clock, up, told = ManualClock(now=1000.0), {OTHER}, list[NodeId]()
    totals = Totals(chunks=4, by_copies={3: 4})
    everybody = (ME, OTHER, VAULT)
    members = known_members(1, 3, [Member(node, b"", "full", "", 1 << 40, "joined", (), 0) for node in everybody])
    peers = SimpleNamespace(
        alive=lambda: frozenset(up),
        rejected=frozenset,
        of_other_restore=frozenset,
        **NONE_TOO_OLD,
        notify=lambda node, _, within_s: told.append(node),
    )
    audit = SimpleNamespace(
        totals=lambda: totals, counted_nodes=lambda: everybody, why_surplus_waits=lambda _: "", basis=CountBasis()
    )
    board = HealthBoard(context(clock=clock, members=known_members(1, 3, []), peers=NO_PEERS))
    here = context(node=ME, members=MemberList(members), peers=peers, clock=clock, consensus=SimpleNamespace(term=3))
    sharer = HealthSharer(here, board, without_space=list)

    def sent(after_s):
        clock.advance(after_s)
        told.clear()
        sharer.share(audit)
        return list(told)

    assert sent(0.0) == [OTHER]
    assert (board.current().report.copies_found, board.current().report.term) == ([0, 0, 0, 4], 3)
    assert (sent(0.2), sent(SHARE_S), sent(REPEAT_S)) == ([], [], [OTHER])
    up.add(VAULT)
    assert sent(SHARE_S) == [OTHER, VAULT], "who has just come gets it soon"
    totals = Totals(chunks=4, by_copies={3: 3, 2: 1}, under_chunks=1, left=1, left_bytes=10)
    assert (sent(SHARE_S / 2), sent(SHARE_S / 2)) == ([], [OTHER, VAULT])
    assert board.current().report.repair.left == 1
    totals = Totals(uncounted_partitions=7, left=5, left_bytes=50)
    assert sent(SHARE_S) and board.current().report.repair == Repair(), "an incomplete count shows no progress"


@pytest.mark.parametrize(
    ("full", "free", "has_rate", "has_time"),
    [([], 500, True, True), ([], 300, True, False), ([VAULT], 500, True, False), ([OTHER, VAULT], 500, False, False)],
)
def test_repair_has_a_remaining_time_only_if_the_missing_copies_fit(full, free, has_rate, has_time):
    clock, everybody = ManualClock(now=1000.0), (ME, OTHER, VAULT)
    members = known_members(1, 3, [Member(node, b"", "full", "", 1 << 40, "joined", (), 0) for node in everybody])
    peers = SimpleNamespace(alive=frozenset, rejected=frozenset, of_other_restore=frozenset, **NONE_TOO_OLD)
    board = HealthBoard(context(clock=clock, members=known_members(1, 3, []), peers=NO_PEERS))
    here = context(node=ME, members=MemberList(members), peers=peers, clock=clock, consensus=SimpleNamespace(term=3))
    sharer = HealthSharer(here, board, without_space=lambda: full, has_room=lambda _, size: size <= free)
    for each in (500, 400):
        totals = Totals(left=each // 50, left_bytes=2 * each, left_on={OTHER: each, VAULT: each})
        sharer.share(
            SimpleNamespace(
                totals=lambda totals=totals: totals,
                counted_nodes=tuple,
                why_surplus_waits=lambda _: "",
                basis=CountBasis(),
            )
        )
        clock.advance(SHARE_S)
    repair = board.current().report.repair
    assert (repair.rate > 0, repair.eta_s >= 0, len(repair.waits_for)) == (has_rate, has_time, len(full))
