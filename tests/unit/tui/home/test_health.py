"""The lines of health and the Storage box of the Home view."""

import re

import pytest

from dfs_core.client import FreeableFound, Load, SpaceAccount
from dfs_core.encoding.control_messages import VaultCover, VaultFill
from dfs_core.encoding.space_messages import DataSize, Room
from dfs_core.model.audit.health import Totals, cluster_health
from dfs_core.model.audit.health_finding import HealthFinding
from dfs_core.model.copies.layout import Layout
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member
from dfs_core.problems.advice import START
from dfs_core.problems.cluster_kinds import NODE_FULL, UNREACHABLE
from dfs_core.problems.health_kinds import COUNTING, DATA_LOST, DATA_UNREACHABLE, FEW_COPIES, NO_MAJORITY
from dfs_core.problems.node_kinds import GATEWAY_DOWN
from dfs_core.problems.suggestion_kinds import NO_VAULT
from dfs_core.server.problems.reported_problems import attributed
from dfs_tui.cluster import events
from dfs_tui.cluster.shared_value_types import ProcessState
from dfs_tui.cluster.state import reduce
from dfs_tui.home.health import health_lines
from dfs_tui.home.storage import storage_lines
from dfs_tui.home.to_do_line import to_do_text
from dfs_tui.logs.timeline import Incident
from dfs_tui.nodes.state import shared_disk_note
from dfs_tui.repair.render import UnderReplicatedKeys
from dfs_tui.space.render import summary_lines
from dfs_tui.widgets.cells import ASCII, text_of
from tests.unit.tui.values import replace
from tests.unit.tui.worlds import IDS, healthy, local, picture_of, report, view_of

COUNTED = {"keys": 20_101, "health_age_s": 0.1, "recovery_confirmed": True}
N2_IS_DOWN = UNREACHABLE("n2 is offline", START(it="it"), nodes=[IDS["n2"][:12]])
TWO_COPIES = FEW_COPIES("some data has 2 of 3 copies")


def in_health(*problems):
    return [replace(each, in_health=True) for each in problems]


def reporting(**fields):
    return reduce(healthy(), events.NodeReported("n1", replace(report("n1"), **{**COUNTED, **fields})), 1.0)


def n2_is(state):
    return events.LocalNodesListed((local("n1"), local("n2", state), local("n3")))


def health(view, width=78, most=3, now=1.0):
    return [text_of(line) for line in health_lines(picture_of(view, now=now), width, most, UnderReplicatedKeys())]


def test_a_healthy_cluster_takes_one_line():
    assert health(reporting()) == ["* All files have 3 copies"]
    assert health(reporting(problems=[NO_VAULT("no vault")])) == ["* All files have 3 copies"]


def test_a_problem_is_shown_below_healthy_files_and_its_remedy_is_left_to_the_list():
    view = reporting(problems=[GATEWAY_DOWN("the drive is down", "run 'dfs-core free'")])
    assert health(view) == ["* All files have 3 copies", "! the drive is down"]


def test_the_problems_of_an_outage_become_one_sentence_which_needs_a_current_count():
    ids = {name: IDS[name][:12] for name in ("n2", "n3")}
    down = [UNREACHABLE(f"{name} is offline", nodes=[node]) for name, node in ids.items()]
    few = FEW_COPIES("some data has 2 of 3 copies")
    view = reduce(
        reporting(health="DEGRADED", problems=[few, down[0]], under_chunks=9), n2_is(ProcessState.KILLED), 1.0
    )
    assert health(view) == ["! n2 is down. All files are readable, but copies are missing"]
    majority = replace(NO_MAJORITY("n2 and n3 are missing", nodes=ids.values()), in_health=True)
    view = reporting(health="AT RISK", problems=[majority, few, *down], under_chunks=9)
    assert health(view) == ["! n2 and n3 are missing", "! some data has 2 of 3 copies"]


def test_a_sleeping_laptop_is_named_although_it_is_no_problem():
    asleep = HealthFinding("offline", kind="unreachable", nodes=[IDS["n2"][:12]])
    view = reporting(findings=[asleep], peers=report("n1", n2="down").peers)
    assert health(view)[1:] == ["! n2 is offline, as expected"]


@pytest.mark.parametrize("reaches_leader", [False, True])
def test_what_a_connected_node_reports_about_itself_is_shown_once(reaches_leader):
    own = [attributed(GATEWAY_DOWN("the drive is down"), NodeId.parse(IDS["n2"]))]
    view = reporting(problems=own if reaches_leader else [])
    view = reduce(view, events.NodeReported("n2", replace(report("n2"), problems=own)), 1.0)
    assert health(view)[1:] == [f"! {own[0].summary}"]


def test_a_local_node_that_has_failed_is_a_problem_until_it_runs():
    failed = replace(local("n2", ProcessState.FAILED), error="port in use")
    view = reduce(reporting(), events.LocalNodesListed((local("n1"), failed, local("n3"))), 1.0)
    assert health(view)[1:] == ["! n2 failed: port in use"]
    assert health(reduce(view, n2_is(ProcessState.RUNNING), 1.0))[1:] == []


def test_nothing_is_promised_before_the_copies_are_counted_or_while_no_node_answers():
    assert health(reporting(health_age_s=-1.0)) == ["? Copies are being counted."]
    view = reporting()
    for name in IDS:
        view = reduce(view, events.LinkLost(name, "silent", 9.0), 2.0)
    assert health(view, now=13.0) == ["? Health is unknown: the last report is 12 s old."]


def test_a_vault_does_not_say_that_nothing_is_stored():
    view = view_of(events.LinkOpened("node"), events.NodeReported("node", replace(report("n1"), role="vault")))
    assert "This node is a vault" in health(view)[0]


def test_problems_that_do_not_fit_are_counted():
    others = (GATEWAY_DOWN(text, subject=text) for text in ("second", "third", "fourth"))
    view = reporting(health="AT RISK", problems=in_health(NO_MAJORITY("no majority can be reached: start n2"), *others))
    assert health(view, 30) == ["! no majority can be reached:", "  start n2", "! second"]
    assert text_of(to_do_text(picture_of(view, now=1.0))) == "C To do: 4 problems"


def test_a_node_that_was_killed_here_is_no_reason_to_check_the_network():
    status = replace(report("n1", n2="down"), health="DEGRADED", problems=in_health(N2_IS_DOWN), **COUNTED)
    view = view_of(events.LinkOpened("n1"), events.NodeReported("n1", status))
    assert "check the network" in health(view, 120)[0]
    assert "check the network" not in health(reduce(view, n2_is(ProcessState.KILLED), 1.0), 120)[0]


def test_nodes_that_are_starting_are_not_a_problem():
    view = reporting(health="AT RISK", problems=in_health(N2_IS_DOWN))
    view = reduce(view, events.LocalNodesListed((local("n1"), local("n2", ProcessState.STARTING))), 1.0)
    assert health(view) == [": Nodes are starting."]


@pytest.mark.parametrize(
    ("counts", "reason", "said"),
    [
        ({"under_chunks": 9}, TWO_COPIES, "All files are readable, but copies are missing"),
        ({"absent_chunks": 1}, DATA_UNREACHABLE("some data has no reachable copy"), "Some files cannot be read now"),
        ({"lost_chunks": 1200}, DATA_LOST("some data has no copy anywhere"), "Some files have lost data"),
    ],
)
def test_a_node_that_is_down_and_what_that_means_for_the_files_take_one_line(counts, reason, said):
    view = reduce(
        reporting(health="DEGRADED", problems=in_health(N2_IS_DOWN, reason), **counts), n2_is(ProcessState.KILLED), 1.0
    )
    assert health(view, 70, most=1) == [f"! n2 is down. {said}"]


@pytest.mark.parametrize(
    ("liveness", "up_s", "said"),
    [("up", 60.0, "back"), ("down", 1.0, "back"), ("down", 60.0, "running, but cut off from the others")],
)
def test_a_node_that_answers_is_not_called_down(liveness, up_s, said):
    problems = in_health(N2_IS_DOWN, TWO_COPIES)
    view = reporting(health="DEGRADED", problems=problems, under_chunks=9, peers=report("n1", n2=liveness).peers)
    view = reduce(view, events.NodeReported("n2", replace(report("n2"), up_s=up_s)), 1.0)
    assert health(view, 200) == [f"! n2 is {said}. All files are readable, but copies are missing"]


@pytest.mark.parametrize(("up_s", "said"), [(1.0, ": Nodes are starting."), (60.0, "! copies are being counted")])
def test_a_new_cluster_is_starting_until_its_first_count(up_s, said):
    counting = COUNTING("copies are being counted")
    assert health(reporting(health="DEGRADED", problems=in_health(counting), keys=0, up_s=up_s)) == [said]


def test_files_on_a_read_only_disk_are_not_called_unreadable():
    *peers, last = report("n1").peers
    counted = DATA_UNREACHABLE("some data has no copy on working storage")
    view = reporting(
        health="AT RISK", problems=in_health(counted), absent_chunks=1, peers=[*peers, replace(last, storage="failed")]
    )
    assert health(view) == ["! Some files have no copy on a working disk"]


@pytest.mark.parametrize("uncounted", [0, 9])
def test_the_findings_of_the_leader_have_plain_words(uncounted):
    one, two, three = nodes = [NodeId(bytes([number]) * 32) for number in (1, 2, 3)]
    members = tuple(Member(node, b"cert", "full", "", 1 << 40, "joined", (), 0) for node in nodes)
    layout = Layout(1, members, 4)
    totals = Totals(
        lost=3,
        lost_of_snapshots=1,
        absent=1200,
        by_shortfall={(2, 4): 1},
        uncounted_partitions=uncounted,
    )
    _, findings = cluster_health(totals, layout, [one, two], [one], [one], rejected=[three], chunk_bytes=1 << 20)
    original = "; ".join(each.text for each in findings)
    assert original.count("chunk") > 5
    lines = health(reporting(health="LOST", lost_chunks=3, problems=findings), 500, most=20)
    assert len(lines) > 4
    assert not re.search("chunk|partition", " ".join(lines))


def test_files_are_not_called_readable_while_the_count_is_incomplete():
    problems = in_health(COUNTING("copies are being counted"), TWO_COPIES)
    view = reporting(health="DEGRADED", problems=problems, under_chunks=9)
    assert health(view) == ["! Some files have too few copies", "! copies are being counted"]


@pytest.mark.parametrize(("room", "size", "share"), [(300, "300 B", "25%"), (0, "0 B", "100%")])
def test_the_only_free_space_is_the_room_for_more_files(room, size, share):
    peers = [replace(peer, bytes=1, capacity=2000) for peer in report("n1").peers]
    figures = {"bytes": 100, "room": Room(room, offered_bytes=6000), "data": DataSize(100, 100, 0)}
    view = healthy()
    for name in IDS:
        view = reduce(view, events.NodeReported(name, replace(report(name), peers=peers, **figures)), 1.0)
    first, bar, used = (" ".join(text_of(line).split()) for line in storage_lines(picture_of(view), 44, 3))
    assert (first, bar.split()[-1], used) == (f"room for more files {size}", share, "data, all copies 300 B")


def test_a_busy_machine_is_no_news_on_home():
    peers = [replace(peer, load=Load(processor=100, memory=95, disk=99)) for peer in report("n1").peers]
    assert health(reporting(peers=peers)) == ["* All files have 3 copies"]


@pytest.mark.parametrize(
    ("vaults", "words"),
    [
        (VaultCover(True, vaults=1, text="yes, everything as of noon; 2 later changes"), "Vaults alone can restore"),
        (VaultCover(vaults=1, missing_chunks=2, text="no: 2 chunks are on no vault"), "yet: some files"),
        (
            VaultCover(vaults=1, missing_chunks=2, text="no", fills={"ab" * 32: VaultFill(3 << 40, 1 << 40, 2e5)}),
            "has 75% of its data, done in 2 d",
        ),
        (VaultCover(text="no, there is no vault: if all 3 are lost"), "No vault: a fire could destroy all copies."),
    ],
)
def test_the_vault_status_is_shown_as_a_sentence(vaults, words):
    view = reporting(vaults=vaults, problems=[NO_VAULT("there is no vault")])
    assert words in " ".join(map(text_of, storage_lines(picture_of(view), 44, 6)))


def test_a_screen_without_the_storage_box_shows_the_fill_of_a_vault():
    vaults = VaultCover(vaults=1, missing_chunks=2, text="no", fills={"ab" * 32: VaultFill(3 << 40, 1 << 40, 2e5)})
    (line,) = health_lines(picture_of(reporting(vaults=vaults)), 78, 3, UnderReplicatedKeys(), with_room=True)
    assert "has 75% of its data, done in 2 d" in text_of(line)


@pytest.mark.parametrize(("offered", "is_shared", "full"), [(3000, False, "10%"), (1200, True, "25%")])
def test_a_shared_disk_is_named_and_counts_once_in_the_fill_level(offered, is_shared, full):
    peers = [replace(peer, bytes=100, free=900, capacity=2000) for peer in report("n1").peers]
    view = reporting(peers=peers, room=Room(offered_bytes=offered))
    assert bool(shared_disk_note(view)) == is_shared
    accounts = [SpaceAccount(peer.node, used={"current": 100}, free=900) for peer in peers]
    _, bar = summary_lines(FreeableFound([], [], accounts), view.reference, 76, ASCII)
    assert text_of(bar).endswith(f"{full} of the disks")


def test_too_few_nodes_are_mentioned_once():
    gone = events.LocalNodesListed((local("n1"), local("n2"), local("n3", ProcessState.KILLED)))
    few = HealthFinding("each chunk should have 3 copies", "add a node", "few_nodes")
    short = replace(report("n1", n3="down"), health="degraded", under_chunks=7, findings=[few])
    view = reduce(reduce(healthy(), gone, 1.0), events.NodeReported("n1", short), 1.0)
    picture = picture_of(view)
    picture.timeline.incidents.append(Incident("n3 is down", 1.0, 1.0))
    lines = health_lines(picture, 120, 9, UnderReplicatedKeys())
    assert sum("Too few nodes" in text_of(line) for line in lines) == 1


def test_full_nodes_share_one_line():
    view = reporting(problems=[NODE_FULL(f"{name} is full", nodes=[IDS[name][:12]]) for name in ("n2", "n3")])
    assert [line.partition(" →")[0] for line in health(view)[1:]] == ["! no room for more files on 2 nodes"]
