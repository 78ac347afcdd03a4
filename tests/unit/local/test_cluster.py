"""Decisions of a local cluster: names, ports, order, refusals.

With node processes: tests/process/cli/test_cli_local.py.
"""

import os
from collections.abc import Sequence

import msgspec
import pytest

from dfs_core.crypto.invitation import Invitation
from dfs_core.encoding.admin_messages import GetLayout
from dfs_core.encoding.control_messages import GetStatus, RemoveMember
from dfs_core.encoding.message_base import Done
from dfs_core.errors import InvalidInput, NodeFailed, NodeNotRunning
from dfs_core.local import LocalCluster, NodeWish, member_lists, process, state
from dfs_core.local import cluster as cluster_module
from dfs_core.local.cluster import SHEET_NAME
from dfs_core.local.nodes import NodeProcesses
from dfs_core.local.state import ClusterRecord, NodeRecord
from dfs_core.model.ids import NodeId
from dfs_core.problems.text_parsers import PORT_IN_USE
from dfs_core.server.creation import cluster_init


class StandIns(NodeProcesses):
    """Nodes that are started by recording this process; all are the node of `world`."""

    node_id = control = ""
    commands: list[tuple[str, Sequence[str], str]]
    started: list[str]
    refuse: set[str]
    why = "not today"

    async def set_up(self, plan, arguments, *, given=None):
        text = await given() if given else ""
        if plan.name in self.refuse:
            raise NodeFailed(plan.name, self.why)
        self.commands.append((plan.name, arguments, text))
        plan.data_dir.mkdir(parents=True)
        (plan.data_dir / "marker").write_bytes(b"")
        return msgspec.json.encode({"recovery_sheet": "the sheet"})

    async def start(self, record, report):
        self.started.append(record.name)
        mark = process.start_mark(os.getpid()) or ""
        here = {"node_id": self.node_id, "control": self.control, "ready": True}
        self.save(msgspec.structs.replace(record, pid=os.getpid(), mark=mark, **here))

    async def stop(self, record, report):
        self.save(msgspec.structs.replace(record, pid=0, mark="", ready=False))


@pytest.fixture
def stand_ins(tmp_path, world, monkeypatch):
    monkeypatch.setattr(cluster_module, "NodeProcesses", StandIns)
    monkeypatch.setattr(state, "is_free", lambda port: True)
    monkeypatch.setattr(StandIns, "control", str(world.control))
    monkeypatch.setattr(StandIns, "node_id", str(world.node.node_id))
    for name, value in (("commands", []), ("started", []), ("refuse", set())):
        monkeypatch.setattr(StandIns, name, value, raising=False)
    return StandIns(tmp_path, {})


@pytest.fixture
def cluster(tmp_path, stand_ins):
    """It has no nodes yet."""
    return LocalCluster(tmp_path / "root")


async def test_the_first_node_creates_the_cluster_and_the_others_join(cluster, tmp_path, stand_ins):
    """Invitations do not appear on a command line."""
    nodes = await cluster.up(3)
    assert [node.listen for node in nodes] == ["127.0.0.1:3000", "127.0.0.1:7000", "127.0.0.1:5000"]
    assert stand_ins.started == ["n1", "n2", "n3"]
    (first, *joined) = stand_ins.commands
    assert (first[0], first[1][0]) == ("n1", "init")
    found = [(name, words[:2], given[:5]) for name, words, given in joined]
    assert found == [(name, ["join", "-"], "dfs1-") for name in ("n2", "n3")]
    assert not any("dfs1-" in word for _, words, _ in joined for word in words)
    sheet = tmp_path / "root" / SHEET_NAME
    assert (sheet.read_text(), sheet.stat().st_mode & 0o077) == ("the sheet", 0)


async def test_an_interrupted_init_continues_with_its_recovery_sheet(tmp_path, stand_ins):
    founded = cluster_init.init(tmp_path / "root" / "n1" / "data", capacity=1 << 30)
    await LocalCluster(tmp_path / "root").up(1)
    assert (tmp_path / "root" / SHEET_NAME).read_text() == founded.recovery_sheet
    assert stand_ins.commands == []


async def test_down_stops_the_nodes_although_another_process_holds_the_lock(tmp_path, stand_ins):
    told: list[str] = []
    await LocalCluster(tmp_path / "root").up(3)
    async with state.locked(tmp_path / "root", timeout_s=1):
        await LocalCluster(tmp_path / "root").down(lambda _, step: told.append(step))
    assert {node.state for node in LocalCluster(tmp_path / "root").nodes()} == {"stopped"}
    assert f"process {os.getpid()} ('kill {os.getpid()}' ends it) is still changing" in told[0]


async def test_a_second_up_starts_existing_nodes_and_adds_missing_ones(cluster, stand_ins):
    await cluster.up(2, base_port=9000)
    await cluster.down()
    assert {node.state for node in cluster.nodes()} == {"stopped"}
    stand_ins.started.clear()
    await cluster.up(3, base_port=9000)
    assert len(await cluster.up(1)) == 3, "a smaller number stops no node"
    assert stand_ins.started[:3] == ["n1", "n2", "n3"]
    assert [node.listen.rpartition(":")[2] for node in cluster.nodes()] == ["9000", "9001", "9002"]
    assert sum(words[0] == "init" for _, words, _ in stand_ins.commands) == 1


async def test_up_replaces_a_node_that_was_removed_from_the_cluster(cluster, world):
    layout = await world.client.layout()
    told: list[tuple[str, str]] = []

    async def up_without_n2(*, stale: bool) -> list[str]:
        await cluster.stop("n2")
        removed = msgspec.structs.replace(state.load(cluster.root).nodes[1], node_id="cd" * 32)
        state.change(cluster.root, lambda known: known.with_node(removed))
        world.answers[GetLayout] = msgspec.structs.replace(layout, stale=stale)
        return [each.name for each in await cluster.up(3, lambda *said: told.append(said))]

    await cluster.up(3)
    assert await up_without_n2(stale=True) == ["n1", "n2", "n3"], "an old member list proves nothing"
    assert await up_without_n2(stale=False) == ["n1", "n3", "n4"]
    assert told[0][0] == "n2" and "was removed" in told[0][1]


async def test_without_a_number_up_finishes_the_creation_and_then_keeps_the_size(cluster, stand_ins, world):
    stand_ins.refuse.add("n2")
    with pytest.raises(NodeFailed):
        await cluster.up(2)
    stand_ins.refuse.clear()
    assert len(await cluster.up(None, replace_removed=False)) == 2
    world.answers[RemoveMember] = Done()
    await cluster.remove("n2")
    assert len(await cluster.up(None)) == 1


@pytest.mark.parametrize(("replace_removed", "names"), [(True, ["n1", "n3"]), (False, ["n1"])])
async def test_a_removed_node_is_replaced_only_on_request(cluster, replace_removed, names):
    await cluster.up(2)
    await cluster.stop("n2")
    removed = msgspec.structs.replace(state.load(cluster.root).nodes[1], node_id="cd" * 32)
    state.change(cluster.root, lambda known: known.with_node(removed))
    assert [node.name for node in await cluster.up(None, replace_removed=replace_removed)] == names


async def test_the_next_up_repeats_only_the_failed_join(cluster, stand_ins):
    stand_ins.refuse.add("n2")
    with pytest.raises(NodeFailed, match="n2: not today"):
        await cluster.up(3)
    stand_ins.refuse.clear()
    assert [node.name for node in await cluster.up(3)] == ["n1", "n2", "n3"]
    assert [name for name, words, _ in stand_ins.commands if words[0] == "join"] == ["n3", "n2"]


@pytest.mark.parametrize("free_again", [False, True])
async def test_a_port_occupied_while_a_node_joins_is_skipped(tmp_path, stand_ins, monkeypatch, free_again):
    told: list[tuple[str, str]] = []
    stand_ins.refuse.add("n2")
    monkeypatch.setattr(StandIns, "why", PORT_IN_USE if free_again else "not today")

    chosen = iter([3000, 7000])

    def is_free(port: int) -> bool:
        if next(chosen, 0) == port:
            return True
        stand_ins.refuse.clear()
        return free_again or port != 7000

    monkeypatch.setattr(state, "is_free", is_free)
    nodes = await LocalCluster(tmp_path / "root").up(2, on_progress=lambda name, step: told.append((name, step)))
    assert [node.listen for node in nodes] == ["127.0.0.1:3000", "127.0.0.1:7001"]
    assert ("n2", "port 7000 is in use, using 7001") in told


async def test_a_default_port_taken_after_the_check_of_a_new_node_is_skipped(cluster, monkeypatch):
    check = cluster.check

    async def check_and_lose_port(wish: NodeWish) -> dict[str, str]:
        found = await check(wish)
        monkeypatch.setattr(state, "is_free", lambda port: port != 7000)
        return found

    monkeypatch.setattr(cluster, "check", check_and_lose_port)
    await cluster.up(1)
    assert (await cluster.add()).listen == "127.0.0.1:7001"
    with pytest.raises(InvalidInput, match="7000 is in use"):
        await cluster.add(wish=NodeWish(port=7000))


async def test_a_node_is_removed_as_member_first_and_its_name_is_not_reused(cluster, tmp_path, stand_ins, world):
    world.answers[RemoveMember] = Done()
    await cluster.up(2)
    await cluster.remove("n2", force=True)
    assert world.asked(RemoveMember) == [RemoveMember(stand_ins.node_id, force=True)]
    assert not (tmp_path / "root" / "n2").exists()
    assert (await cluster.add()).name == "n3"


async def test_a_node_is_created_with_the_requested_options(cluster, tmp_path, stand_ins, world):
    world.answers[RemoveMember] = Done()
    told: list[str] = []
    await cluster.up(1)
    wish = NodeWish("tea", str(tmp_path / "disk"), 9001, 5 << 30)
    added = await cluster.add(lambda name, step: told.append(f"{name} {step}"), wish)
    assert (added.name, added.listen) == ("tea", "127.0.0.1:9001")
    assert added.data_dir == str(tmp_path / "disk" / "data")
    name, words, _ = stand_ins.commands[-1]
    assert (name, words[words.index("--capacity") + 1]) == ("tea", str(5 << 30))
    assert told == ["tea joining", "tea joined"]
    assert (await cluster.add()).name == "n2", "a name without a number is not counted"
    (tmp_path / "disk" / "node.log").write_text("one\n")
    assert cluster.log_tail("tea") == ["one"]
    (tmp_path / "disk" / "mine.txt").touch()
    await cluster.remove("tea", force=True)
    assert [path.name for path in (tmp_path / "disk").iterdir()] == ["mine.txt"], "it is not the node's"


async def test_the_first_node_is_initialised_with_the_requested_options(tmp_path, stand_ins):
    added = await LocalCluster(tmp_path / "root").add(wish=NodeWish("n7", port=9001, capacity=1 << 30))
    assert (added.name, added.listen, stand_ins.commands[-1][1][0]) == ("n7", "127.0.0.1:9001", "init")
    assert "--capacity" in stand_ins.commands[-1][1]
    assert LocalCluster(tmp_path / "root").fill().name == "n8", "a number in a custom name is counted"


async def test_an_invalid_request_for_a_node_creates_nothing(cluster, stand_ins):
    await cluster.up(1)
    for wish in (NodeWish("n1"), NodeWish(port=3000), NodeWish(capacity=3), NodeWish(invitation="tea")):
        with pytest.raises(InvalidInput):
            await cluster.add(wish=wish)
    assert [node.name for node in cluster.nodes()] == ["n1"]
    assert len(stand_ins.commands) == 1


async def test_an_invitation_of_this_cluster_is_used_and_that_of_another_one_refused(cluster, stand_ins):
    def line(inviter: str) -> str:
        return Invitation(("127.0.0.1:1",), NodeId(bytes.fromhex(inviter)), "full", b"s" * 16).to_line()

    await cluster.up(1)
    with pytest.raises(InvalidInput, match="another cluster; use 'dfs-core join INVITATION --start'"):
        await cluster.add(wish=NodeWish(invitation=line("cd" * 32)))
    await cluster.add(wish=NodeWish(invitation=line(stand_ins.node_id)))
    assert stand_ins.commands[-1][2] == line(stand_ins.node_id)


async def test_many_nodes_join_a_few_at_a_time_and_are_told_of_each_other(cluster, monkeypatch):
    running, counts, set_up = set(), [], StandIns.set_up

    async def counted(self, plan, arguments, *, given=None):
        running.add(plan.name)
        counts.append(len(running - {"n1"}))
        try:
            return await set_up(self, plan, arguments, given=given)
        finally:
            running.remove(plan.name)

    monkeypatch.setattr(StandIns, "set_up", counted)
    monkeypatch.setattr(cluster_module, "JOINS_AT_ONCE", 2)
    told = []
    monkeypatch.setattr(member_lists, "share_newest_members", told.extend)
    nodes = await cluster.up(5)
    assert max(counts) == 2
    assert list(map(str, told)) == [node.data_dir for node in nodes[1:]]


async def test_the_last_running_node_cannot_be_removed(cluster):
    await cluster.up(1)
    with pytest.raises(NodeNotRunning):
        await cluster.remove("n1")
    assert [node.name for node in cluster.nodes()] == ["n1"]


async def test_the_reason_why_a_node_cannot_connect_is_reported(cluster, world):
    await cluster.up(1)
    status = await world.client.status()
    alone = "not connected to the cluster after 0 s: no leader is known"
    for change, why in (({"leader": ""}, alone), ({"peers": []}, "no connection to n1")):
        world.answers[GetStatus] = msgspec.structs.replace(status, **change)
        with pytest.raises(NodeFailed, match=f"n1: .*{why}"):
            await cluster.wait_ready(timeout_s=0.1)


async def test_invalid_arguments_are_refused(tmp_path):
    cluster = LocalCluster(tmp_path / "root")
    with pytest.raises(InvalidInput, match="at least one"):
        await cluster.up(0)
    with pytest.raises(InvalidInput, match="dfs-core local up"):
        cluster.node("n1")
    state.save(tmp_path, ClusterRecord(made=1, nodes=(NodeRecord("n1", 1),)))
    with pytest.raises(InvalidInput, match="the nodes are n1"):
        LocalCluster(tmp_path).node("n7")


async def test_down_creates_no_cluster(tmp_path):
    await LocalCluster(tmp_path / "root").down()
    assert list(tmp_path.iterdir()) == []
