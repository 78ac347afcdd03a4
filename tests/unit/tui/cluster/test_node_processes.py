"""How the dashboard reports and controls local node processes, tested against a fake cluster."""

import asyncio
from pathlib import Path
from unittest import mock

import pytest

from dfs_core.client import NotEnoughCopies
from dfs_core.errors import NodeFailed
from dfs_core.local import LocalNode, NodeWish
from dfs_tui.cluster.events import LocalNodesListed
from dfs_tui.cluster.live_source import LiveSource
from dfs_tui.cluster.node_processes import Supervisor
from dfs_tui.cluster.shared_value_types import NewNode, ProcessState
from dfs_tui.cluster.source import SourceError, SystemClock
from tests.unit.tui.cluster.watched import hearing


class StandIn:
    """Two nodes made, a third one only begun. `during` runs in the middle of every action."""

    def __init__(self):
        self.root = Path("/nowhere")
        self.steps = ["joining", "joined", "starting"]
        self.states = {"n1": "running", "n2": "stopped"}
        self.during = mock.AsyncMock()
        self.error: Exception | None = None

    def nodes(self):
        if self.error is not None:
            raise self.error
        return [
            LocalNode(name, name * 4, 7 if state == "running" else None, state, "127.0.0.1:1", f"/{name}.sock", "/d")
            for name, state in self.states.items()
        ]

    async def _act(self, name, state):
        await self.during()
        if self.error is not None:
            raise self.error
        self.states[name] = state
        return next(node for node in self.nodes() if node.name == name)

    async def up(self, nodes, on_progress, *, base_port, replace_removed):
        on_progress("n2", "starting")
        on_progress("n3", "joining")
        await self._act("n2", "running")
        on_progress("n2", "ready")

    async def start(self, name, on_progress):
        on_progress(name, "starting")
        await self._act(name, "running")
        on_progress(name, "ready")

    def fill(self, wish):
        name = wish.name or f"n{len(self.states) + 1}"
        return NodeWish(name, wish.folder or f"/nowhere/{name}", wish.port or 5000, wish.capacity, wish.invitation)

    async def check(self, wish):
        return {"port": "port 7000 is n2's"} if wish.port == 7000 else {}

    async def add(self, on_progress, wish):
        wish = self.fill(wish)
        for step in self.steps:
            on_progress(wish.name, step)
        made = await self._act(wish.name, "running")
        on_progress(wish.name, "ready")
        return made

    async def stop(self, name):
        await self._act(name, "stopped")

    async def kill(self, name):
        await self._act(name, "crashed")

    async def restart(self, name, on_progress):
        await self._act(name, "restarted")

    async def freeze(self, name, seconds):
        await self._act(name, f"frozen for {seconds:g} s")

    async def remove(self, name, force):
        del self.states[name]

    def log_tail(self, name, lines):
        return [name] * lines


@pytest.fixture
def cluster():
    return StandIn()


@pytest.fixture
def supervisor(cluster):
    return Supervisor(cluster, lambda: None, lambda _: None)


async def test_the_states_of_processes_are_reported(supervisor):
    nodes = await supervisor.list_nodes()
    assert [(node.name, node.state, node.pid, node.control) for node in nodes] == [
        ("n1", ProcessState.RUNNING, 7, "/n1.sock"),
        ("n2", ProcessState.STOPPED, 0, "/n2.sock"),
    ]


async def test_processes_are_listed_again_when_one_has_changed(cluster):
    source = LiveSource(SystemClock(), "local", cluster=cluster, start=False)
    async with hearing(source.watch) as heard:
        await heard.has(LocalNodesListed)
        cluster.states["n2"] = "crashed"
        await heard.has(LocalNodesListed, 2)


async def test_every_step_of_starting_the_cluster_is_reported(supervisor, cluster):
    seen = looks_during(cluster, supervisor)
    await supervisor.bring_up(3)
    steps = [(node.name, node.node, node.state, node.error) for node in seen[0].values()]
    starting = ProcessState.STARTING
    assert steps[1:] == [("n2", "n2" * 4, starting, "starting"), ("n3", "", starting, "joining")]


async def test_only_nodes_started_here_are_stopped_at_the_end(supervisor, cluster):
    await supervisor.list_nodes()
    assert supervisor.started_here == ()
    await supervisor.start("n2")
    await supervisor.list_nodes()
    assert supervisor.started_here == ("n2",)
    restarted = [LocalNode("n2", "n2" * 4, 8, "running", "127.0.0.1:1", "/n2.sock", "/d")]
    with mock.patch.object(cluster, "nodes", return_value=restarted):
        assert supervisor.started_here == (), "another program has started this process"
    await supervisor.stop_started()
    assert cluster.states == {"n1": "running", "n2": "stopped"}
    await supervisor.list_nodes()
    assert supervisor.started_here == ()


async def test_a_node_killed_here_is_distinguished_from_a_crashed_one(supervisor, cluster):
    await supervisor.kill("n1")
    assert (await looked(supervisor))["n1"].state is ProcessState.KILLED
    await supervisor.start("n1")
    assert (await looked(supervisor))["n1"].state is ProcessState.RUNNING
    cluster.states["n1"] = "crashed"
    node = (await supervisor.list_nodes())[0]
    assert node.state is ProcessState.FAILED
    assert node.error
    seen = looks_during(cluster, supervisor)
    await supervisor.start("n1")
    assert seen[0]["n1"].state is ProcessState.STARTING, "it was started again"


async def test_a_node_that_could_not_be_killed_is_shown_as_running(supervisor, cluster):
    seen = looks_during(cluster, supervisor, PermissionError(1, "Operation not permitted"))
    with pytest.raises(SourceError, match="not permitted"):
        await supervisor.kill("n1")
    assert seen[0]["n1"].state is ProcessState.KILLED
    assert (await looked(supervisor))["n1"].state is ProcessState.RUNNING


async def test_a_node_is_frozen_restarted_and_removed_and_its_log_read(supervisor, cluster):
    await supervisor.freeze("n1", 5.0)
    await supervisor.restart("n2")
    assert cluster.states == {"n1": "frozen for 5 s", "n2": "restarted"}
    assert await supervisor.log("n2", 2) == ("n2", "n2")
    await supervisor.remove("n2")
    assert [*cluster.states] == ["n1"]


async def looked(supervisor):
    return {node.name: node for node in await supervisor.list_nodes()}


def looks_during(cluster, supervisor, error=None):
    """Record the listed nodes in the middle of each later action, which then fails with `error` if given."""
    seen = []

    async def look():
        seen.append(await looked(supervisor))
        if error:
            raise error

    cluster.during = look
    return seen


async def test_nodes_added_concurrently_are_reported_with_distinct_names(supervisor, cluster):
    assert sorted(await asyncio.gather(supervisor.add(NewNode()), supervisor.add(NewNode()))) == ["n3", "n4"]
    seen = looks_during(cluster, supervisor)
    assert await supervisor.add(NewNode()) == "n5"
    assert seen[0]["n5"].error == "joined, starting"


async def test_a_planned_node_is_checked_for_problems(supervisor):
    found = await supervisor.propose(NewNode(port=7000, capacity_bytes=5))
    assert found.chosen == NewNode("n3", "/nowhere/n3", 7000, 5)
    assert (found.troubles, found.root) == ({"port": "port 7000 is n2's"}, "/nowhere")
    assert found.free_bytes > 0


async def test_a_node_that_could_not_be_created_is_kept_with_its_reason(supervisor, cluster):
    edited = NewNode("tea", replaces="n3")
    for name, wanted in (("n3", NewNode(port=7421)), ("tea", edited)):
        cluster.during = mock.AsyncMock(side_effect=NodeFailed(name, "not today"))
        with pytest.raises(SourceError, match="not today"):
            await supervisor.add(wanted)
    assert "n3" not in await looked(supervisor), "the try that was edited is gone"
    failed = (await looked(supervisor))["tea"]
    assert (failed.state, failed.error) == (ProcessState.FAILED, "not today")
    assert failed.wish == NewNode("tea", replaces="tea")
    cluster.during = mock.AsyncMock()
    assert await supervisor.add(failed.wish or NewNode()) == "tea"
    assert (await looked(supervisor))["tea"].state is ProcessState.RUNNING
    cluster.during = mock.AsyncMock(side_effect=NodeFailed("cup", "no"))
    with pytest.raises(SourceError):
        await supervisor.add(NewNode("cup"))
    await supervisor.remove("cup")
    assert "cup" not in await looked(supervisor)


async def test_a_joined_node_that_did_not_start_can_be_started_later(supervisor, cluster):
    async def fail():
        cluster.states["n3"] = "crashed"
        raise NodeFailed("n3", "ended while it was started: no room")

    cluster.during = fail
    with pytest.raises(SourceError, match="no room"):
        await supervisor.add(NewNode())
    found = (await looked(supervisor))["n3"]
    assert (found.wish, found.error) == (None, "ended while it was started: no room")


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (NotEnoughCopies(2, 1, {}), "1 of 2 required copies"),
        (PermissionError(13, "Permission denied", "/data/local"), "/data/local: Permission denied"),
    ],
)
async def test_errors_are_explained_in_words(supervisor, cluster, error, text):
    cluster.error = error
    for attempt in (supervisor.start("n2"), supervisor.stop("n1"), supervisor.list_nodes(), supervisor.bring_up(3)):
        with pytest.raises(SourceError, match=text):
            await attempt
