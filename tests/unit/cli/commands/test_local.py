"""`dfs-core local` without starting a node; the rest is in tests/process/cli/test_cli_local.py."""

import asyncio
import json
import os
import signal

from dfs_core.local import LocalCluster, LocalNode, process, state
from dfs_core.local.state import ClusterRecord, NodeRecord


def test_status_shows_one_line_or_one_json_object_per_node(run, tmp_path):
    state.save(tmp_path, ClusterRecord(made=2, nodes=(NodeRecord("n1", 3000, "ab" * 32, "/c"), NodeRecord("n2", 7000))))
    heading, first, second = run("local", "status", "--root", str(tmp_path)).out.splitlines()
    assert heading.split() == ["NAME", "STATE", "LISTEN", "NODE", "PID", "DATA"]
    assert first.split()[:4] == ["n1", "stopped", "127.0.0.1:3000", "ab" * 6]
    assert second.startswith("n2")
    found = [json.loads(line) for line in run("local", "status", "--root", str(tmp_path), "--json").out.splitlines()]
    assert [tuple(item) for item in found] == [LocalNode.__struct_fields__] * 2
    assert found[0]["pid"] is None


def test_an_interrupted_up_names_the_running_nodes(run, tmp_path, monkeypatch):
    async def interrupted(*_: object, **__: object) -> None:
        node = NodeRecord("n1", 3000, pid=os.getpid(), mark=process.start_mark(os.getpid()) or "")
        state.save(tmp_path, ClusterRecord(made=1, nodes=(node,)))
        os.kill(os.getpid(), signal.SIGINT)  # as Ctrl-C does
        await asyncio.Event().wait()

    monkeypatch.setattr(LocalCluster, "up", interrupted)
    ended = run("local", "up", "--root", str(tmp_path))
    assert ended.code == 130
    assert f"these nodes keep running: n1; 'dfs-core local down --root {tmp_path}' stops them" in ended.err
