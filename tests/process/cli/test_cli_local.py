"""`dfs-core local`: node processes that outlive the command and start again."""

import asyncio
import json
import os
import signal

import pytest

from dfs_core.client import Client
from dfs_core.local import LocalCluster, NodeWish
from dfs_tui.app.cluster_status_text import headline
from dfs_tui.cluster import events
from dfs_tui.cluster.node_processes import Supervisor
from dfs_tui.cluster.state import reduce
from dfs_tui.widgets.cells import text_of
from tests.support.cli import Cli, draw_base_port
from tests.support.waiting import eventually, eventually_sync
from tests.unit.tui.worlds import picture_of, view_of

FIELDS = {"name", "node_id", "pid", "state", "listen", "control", "data_dir", "rejection", "locked"}


@pytest.mark.smoke
def test_nodes_outlive_the_command_and_start_again_with_their_files(make_cluster, tmp_path):
    own = Cli(tmp_path)

    def status() -> list[dict[str, object]]:
        return [json.loads(line) for line in own.ok("local", "status", "--json").splitlines()]

    (first,) = make_cluster(1).nodes()
    assert [set(node) for node in status()] == [FIELDS]
    assert first.pid is not None
    assert os.getsid(first.pid) == first.pid, "Ctrl-C in the terminal of 'up' must not reach the node"
    own.ok("store", "-", "--key", "file", given=b"tea" * 1000)

    os.kill(first.pid, signal.SIGTERM)  # not through 'local down'
    eventually_sync(status, lambda nodes: nodes[0]["state"] == "crashed")
    racing = [own.start("local", "up", "--nodes", "2", "--base-port", f"{draw_base_port()}") for _ in range(2)]
    for running in racing:
        _, err = running.communicate(timeout=90)
        assert running.returncode == 0, err
    before = status()
    assert [(node["name"], node["state"]) for node in before] == [("n1", "running"), ("n2", "running")]
    assert before[0]["node_id"] == first.node_id

    own.ok("local", "down")
    assert {(node["state"], node["pid"]) for node in status()} == {("stopped", None)}
    (own.home / "node").mkdir()  # this machine also has a default node, which is not running
    up = own.run("local", "up", "--nodes", "2")
    assert b"other commands use this machine's own node" in up.stderr
    assert [node["listen"] for node in status()] == [node["listen"] for node in before]
    assert own.ok("cat", "file", node="n2") == b"tea" * 1000
    own.ok("local", "kill", "n2")
    assert [node["state"] for node in status()] == ["running", "crashed"]


async def test_a_node_is_added_restarted_and_removed_although_cluster_json_was_damaged(tmp_path):
    cluster = LocalCluster(tmp_path / "local")
    steps: list[str] = []
    try:
        base_port = draw_base_port()
        await cluster.up(1, base_port=base_port)
        assert base_port < LocalCluster(cluster.root).fill().port < base_port + 100
        added = await cluster.add(wish=NodeWish(folder=str(tmp_path / "disk"), capacity=1 << 30))
        assert (added.name, added.state) == ("n2", "running")
        assert (await cluster.restart("n2")).state == "running"
        assert cluster.log_tail("n2", 3)
        before, record = cluster.nodes(), tmp_path / "local" / "cluster.json"
        record.write_bytes(record.read_bytes()[:-6])
        assert cluster.nodes() == before, "including the node with a custom data directory"
        assert await cluster.up(2, lambda name, step: steps.append(step)) == before
        assert "cluster.json was damaged" in steps[-1]
        await cluster.remove("n2", force=True)
        assert [node.name for node in cluster.nodes()] == ["n1"]
        assert not (tmp_path / "disk" / "data").exists()
        async with await Client.connect(cluster.node("n1").control) as client:
            states = {peer.node: peer.member_state for peer in await client.peers()}
        assert states.get(added.node_id, "removed") == "removed"
    finally:
        await cluster.down()


@pytest.mark.parametrize("is_running", [True, False], ids=["removed while it runs", "removed after a crash"])
async def test_a_removed_node_is_shown_neither_as_crashed_nor_as_ready(make_cluster, tmp_path, is_running):
    """Takes some seconds, because real nodes start twice."""
    cluster, cli = await asyncio.to_thread(make_cluster), Cli(tmp_path)
    if not is_running:
        await cluster.kill("n3")
    await asyncio.to_thread(cli.ok, "remove", "n3", "--yes")
    await eventually(lambda: asyncio.to_thread(cluster.node, "n3"), lambda node: node.pid is None)
    await eventually(  # a crashed node is not shown as removed while the member list is stale
        lambda: asyncio.to_thread(cli.ok, "local", "status"),
        lambda shown: shown.splitlines()[-1].split()[:2] == [b"n3", b"removed"],
    )
    listed = await Supervisor(cluster, lambda: None, lambda name: None).list_nodes()
    view = view_of(events.LocalNodesListed(listed))
    for node in cluster.nodes()[:2]:
        async with await Client.connect(node.control) as client:
            view = reduce(view, events.LinkOpened(node.name), 0.0)
            view = reduce(view, events.NodeReported(node.name, await client.status()), 0.0)
    assert "nodes 2/2" in text_of(headline(picture_of(view), 120))
    await cluster.down()
    steps: list[tuple[str, str]] = []
    assert [node.name for node in await cluster.up(2, lambda *step: steps.append(step))] == ["n1", "n2"]
    assert sorted(name for name, step in steps if step == "ready") == ["n1", "n2"]
    assert any(name == "n3" and "was removed" in step for name, step in steps)
