import json
import logging
import os
import signal
from itertools import count

import pytest

from dfs_core.errors import StoreFull
from dfs_core.limits import GIB
from dfs_core.server import Node, NodeConfig, process
from dfs_core.server.creation.cluster_init import init
from dfs_core.store.durable_io import RESERVE_NAME
from tests.support.autolock import also_with_encrypted_nodes
from tests.support.cli import Cli


@pytest.mark.integration
@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGINT])
def test_a_node_prints_one_ready_line_and_stops_on_request(tmp_path, how):
    cli = Cli(tmp_path / "home")
    cli.ok("init", "--data-dir", tmp_path / "node", "--listen", "127.0.0.1:0")
    process = cli.start("node", "--data-dir", tmp_path / "node")
    ready = json.loads(process.stdout.readline())
    assert (ready["event"], ready["pid"]) == ("ready", process.pid)
    assert set(ready) == {"event", "node_id", "listen", "control", "pid"}
    process.send_signal(how)
    out, err = process.communicate(timeout=30)
    assert (process.returncode, out) == (0, b""), err
    assert b"Traceback" not in err


def test_a_repeated_warning_is_logged_every_ten_minutes_and_each_event():
    now = 0.0
    passes = process.RepeatedWarningFilter(lambda: now)

    def logged(text: str, level: int = logging.WARNING, name: str = "dfs_core.some.module") -> bool:
        return passes(logging.LogRecord(name, level, "", 0, "the disk: %s", (text,), None))

    assert [logged("full"), logged("full"), logged("broken"), logged("full")] == [True, False, True, False]
    assert all(logged("full", name="dfs_core.replication.event_bus") for _ in range(2))
    assert all(logged("full", logging.INFO) for _ in range(2))
    now = 599.0
    assert not logged("full")
    now = 600.0
    assert [logged("full"), logged("full")] == [True, False]
    assert all(logged(str(number)) for number in range(3 * process.REPEATS_MAX))
    assert logged("0"), "not every text is remembered"


@pytest.mark.parametrize("is_stopped", [False, True])
@also_with_encrypted_nodes
def test_on_a_full_disk_a_starting_node_uses_its_reserve_and_then_waits_for_free_space_or_a_stop(
    tmp_path, monkeypatch, capfd, is_stopped
):
    start, starts = Node.start, count(1)
    init(tmp_path / "node", listen="127.0.0.1:0", capacity=GIB)
    (tmp_path / "node" / RESERVE_NAME).write_bytes(b"room")

    async def start_with_room(node: Node, **options) -> None:
        if (number := next(starts)) == 5:
            assert not (tmp_path / "node" / RESERVE_NAME).exists()
            os.kill(os.getpid(), signal.SIGTERM)  # a node that runs by then ends, too
        if is_stopped or number < 5:
            raise StoreFull("no room for log.sqlite-shm")
        await start(node, **options)

    monkeypatch.setattr(Node, "start", start_with_room)
    monkeypatch.setattr(process, "FULL_WAIT_S", 0.001)
    monkeypatch.setattr(process, "use_one_heap", lambda: None)  # other tests run in this process
    assert process.run_node(NodeConfig.load(tmp_path / "node")) == 0
    assert ("ready" in capfd.readouterr().out) is not is_stopped
