"""`LocalCluster.running` leaves no node behind that it has started."""

import asyncio
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from dfs_core.local import LocalCluster, NodeFailed
from tests.support.cli import draw_base_port


@pytest.fixture
def local(tmp_path: Path) -> Iterator[LocalCluster]:
    made = LocalCluster(tmp_path / "demo")
    yield made
    asyncio.run(made.down())


def running_nodes(local: LocalCluster) -> list[str]:
    return [node.name for node in local.nodes() if node.pid]


def test_an_error_stops_the_nodes_except_those_that_ran_before(local):
    asyncio.run(local.up(1, base_port=draw_base_port()))
    with pytest.raises(ZeroDivisionError), local.running(2):
        assert running_nodes(local) == ["n1", "n2"]
        raise ZeroDivisionError
    assert running_nodes(local) == ["n1"]


def test_a_node_that_cannot_start_stops_the_others(local):
    (local.root / "n2/data").mkdir(parents=True)
    (local.root / "n2/data/node.toml").write_text("not a setting")

    async def start():
        async with local.running(2, base_port=draw_base_port()):
            pytest.fail("the cluster has started")

    with pytest.raises(NodeFailed, match="n2"):
        asyncio.run(start())
    assert [(node.name, node.state) for node in local.nodes()] == [("n1", "stopped")]


def test_ctrl_c_during_the_start_stops_the_nodes(local):
    program = f"""
from dfs_core.local import LocalCluster
with LocalCluster({str(local.root)!r}).running(2, base_port={draw_base_port()}):
    input()
"""
    with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, stderr=subprocess.PIPE) as child:
        while not running_nodes(local) and child.poll() is None:
            time.sleep(0.02)
        child.send_signal(signal.SIGINT)
        child.wait()
        assert child.stderr.read().endswith(b"KeyboardInterrupt\n")
    assert running_nodes(local) == []
