"""The dashboard keeps the size of a local cluster, and the commands that it prints about one can be run."""

import asyncio
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from dfs_core.local import LocalCluster
from dfs_tui.cluster.shared_value_types import NewNode
from dfs_tui.nodes.new_node_form import command_line
from dfs_tui.startup.shutdown import still_running
from tests.support.cli import draw_base_port
from tests.support.terminal import Terminal
from tests.unit.tui.printed_commands.templates import assert_all_were_run, fixed


@pytest.mark.timeout(300)
def test_the_dashboard_adds_no_nodes_and_its_commands_for_a_local_cluster_run(tmp_path, monkeypatch):
    """Takes seconds: it starts two nodes and two dashboards."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DFS_HOME", str(tmp_path / "my home"))
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    cluster, lines = LocalCluster(), fixed("local")

    def run(line):
        subprocess.run(["sh", "-c", line], check=True, capture_output=True)
        return line

    try:
        run(f"dfs-core local up --nodes 1 --base-port {draw_base_port()} && dfs-core local down && dfs-core local up")
        run("dfs-core local down")
        for line in lines:
            terminal = Terminal(["-c", f"exec {line} --detached"], {}, program="/bin/sh")
            terminal.sees("nodes 1/1")
            terminal.press("q")
            assert terminal.leaves() == 0
        assert len(cluster.nodes()) == 1
        lines.append(run(command_line(NewNode(name="attic", folder=str(tmp_path / "it's here")))))
        assert [node.state for node in cluster.nodes()] == ["running", "running"]
        lines.append(run(re.sub(".*stop with: ", "", still_running())))
        assert not any(node.pid for node in cluster.nodes())
    finally:
        asyncio.run(cluster.down())
    assert_all_were_run("local", lines)
