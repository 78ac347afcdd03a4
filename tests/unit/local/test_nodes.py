"""Starting, watching and stopping a node process, with a replacement program for the node."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
import threading
from unittest.mock import MagicMock

import msgspec
import pytest

from dfs_core.errors import NodeFailed
from dfs_core.local import nodes, process, state
from dfs_core.local.nodes import NodeProcesses
from dfs_core.local.state import ClusterRecord, NodeRecord
from tests.support.virtual_time import advance_until

pytestmark = pytest.mark.real_time

READY = (
    "import json, os, signal, sys, time\n"
    "{before}\n"
    "print(sys.argv[1:], file=sys.stderr, flush=True)\n"
    "print(json.dumps({{'event': 'ready', 'node_id': 'ab', 'listen': 'x', 'control': '/c', 'pid': os.getpid()}}), "
    "flush=True)\n"
    "signal.pause()\n"
)


@pytest.fixture
def stand_in(monkeypatch):
    """`stand_in(program)` runs that program instead of `dfs-core`."""

    def use(program: str) -> None:
        monkeypatch.setattr(process, "command", lambda *arguments: [sys.executable, "-c", program, *arguments])

    return use


@pytest.fixture
def processes(tmp_path, monkeypatch, stand_in):
    """Their nodes are ready at once, unless a test uses another program."""
    stand_in(READY.format(before=""))
    monkeypatch.setattr(state, "is_free", lambda port: True)  # the replacement programs do not listen
    state.save(tmp_path, ClusterRecord(made=2, nodes=(NodeRecord("n1", 21_001), NodeRecord("n2", 21_002))))
    (tmp_path / "n1").mkdir()
    (tmp_path / "n2").mkdir()
    yield NodeProcesses(tmp_path, {})
    for node in state.load(tmp_path).nodes:
        process.send_signal(node.pid, node.mark, signal.SIGKILL)


def record(root, name="n1"):
    return state.load(root).find(name)


async def test_a_node_is_started_watched_stopped_and_reaped(processes, tmp_path):
    told = MagicMock()
    assert processes.inspect(record(tmp_path)).state == "stopped"
    await processes.start(record(tmp_path), told)
    here = processes.inspect(record(tmp_path))
    assert (here.state, here.node_id, here.control) == ("running", "ab", "/c")
    assert os.getsid(here.pid) == here.pid, "Ctrl-C in our terminal does not reach the process"
    await processes.start(record(tmp_path), told)  # it runs already
    other = NodeProcesses(tmp_path, {})  # of another program
    assert (record(tmp_path).pid, other.inspect(record(tmp_path)).state) == (here.pid, "running")
    await other.stop(record(tmp_path), told)
    assert (processes.inspect(record(tmp_path)).state, processes.inspect(record(tmp_path)).pid) == ("stopped", None)
    with pytest.raises(ChildProcessError):
        os.waitpid(here.pid, os.WNOHANG)  # noqa: ASYNC222 - it does not wait: nothing is left of the process
    assert [call.args for call in told.call_args_list] == [("n1", "starting"), ("n1", "ready"), ("n1", "stopping")]


async def test_two_threads_may_notice_the_end_of_a_node(processes, tmp_path, monkeypatch):
    """The dashboard looks at all nodes in a thread while it stops one."""
    await processes.start(record(tmp_path), MagicMock())
    process.send_signal(record(tmp_path).pid, record(tmp_path).mark, signal.SIGKILL)
    poll, other = subprocess.Popen.poll, threading.Thread(target=lambda: processes.inspect(record(tmp_path)))

    def overtaken(child: subprocess.Popen[bytes]) -> int | None:
        if other.ident is None:
            child.wait()
            other.start()
            other.join()
        return poll(child)

    monkeypatch.setattr(subprocess.Popen, "poll", overtaken)
    assert processes.inspect(record(tmp_path)).state == "crashed"


async def test_a_node_whose_start_was_cancelled_is_recorded_and_can_be_stopped(processes, tmp_path, monkeypatch):
    """Cancelled at the moment when the process is created, as by a dashboard that quits at once."""
    begun, go_on, spawn = asyncio.Event(), threading.Event(), process.spawn
    loop = asyncio.get_running_loop()

    def slow(*arguments: object) -> object:
        loop.call_soon_threadsafe(begun.set)
        assert go_on.wait(30)
        return spawn(*arguments)

    monkeypatch.setattr(process, "spawn", slow)
    starting = asyncio.create_task(processes.start(record(tmp_path), MagicMock()))
    await begun.wait()
    starting.cancel()
    await asyncio.sleep(0)
    starting.cancel()  # by the end of the event loop
    loop.call_soon(go_on.set)
    with pytest.raises(asyncio.CancelledError):
        await starting
    pid = record(tmp_path).pid
    assert process.start_mark(pid) is not None
    await processes.stop(record(tmp_path), MagicMock())
    assert process.start_mark(pid) is None


async def test_nodes_dial_those_made_before_them_and_after_a_restart_all(processes, tmp_path):
    for name in ("n1", "n2"):
        await processes.start(record(tmp_path, name), MagicMock())
    await processes.stop(record(tmp_path), MagicMock())
    await processes.start(record(tmp_path), MagicMock())
    for name, listen, dialled in (("n1", 21_001, 21_002), ("n2", 21_002, 21_001)):
        (said,) = process.log_tail(tmp_path / name, 1)
        assert f"'--bootstrap', '127.0.0.1:{dialled}'" in said and f"'--listen', '127.0.0.1:{listen}'" in said


async def test_nodes_started_together_learn_each_others_changed_ports(processes, tmp_path, monkeypatch):
    names = ("n1", "n2")
    for name in names:
        await processes.start(record(tmp_path, name), MagicMock())
        await processes.kill(record(tmp_path, name))
    old = [record(tmp_path, name).port for name in names]
    monkeypatch.setattr(nodes, "choose_port", lambda wished, taken: wished + 100)
    await asyncio.gather(*(processes.start(record(tmp_path, name), MagicMock()) for name in names))
    new = [record(tmp_path, name).port for name in names]
    assert new == [port + 100 for port in old]
    (said,) = process.log_tail(tmp_path / "n2", 1)
    assert f"'--bootstrap', '127.0.0.1:{new[0]}'" in said, "n2 chose last"


async def test_a_failed_start_reports_the_reason(processes, stand_in, tmp_path):
    stand_in("import sys; sys.exit('dfs-core: the disk is on fire')")
    with pytest.raises(NodeFailed, match=r"^n1: exited during startup: the disk is on fire$"):
        await processes.start(record(tmp_path), MagicMock())
    assert processes.inspect(record(tmp_path)).state == "crashed"


async def test_a_node_without_its_disk_is_named_with_its_directory(processes, tmp_path):
    away = msgspec.structs.replace(record(tmp_path), folder=str(tmp_path / "away" / "n1"))
    with pytest.raises(NodeFailed, match=r"^n1: .*away/n1 cannot be used: .*\. Check whether its disk is connected$"):
        await processes.start(away, MagicMock())


async def test_a_node_that_does_not_get_ready_is_named_with_its_log(processes, stand_in, tmp_path, monkeypatch):
    stand_in("import signal; signal.pause()")
    monkeypatch.setattr(nodes, "NODE_START_TIMEOUT_S", 0.2)
    with pytest.raises(NodeFailed, match=r"node\.log"):
        await processes.start(record(tmp_path), MagicMock())
    assert processes.inspect(record(tmp_path)).state == "starting"


async def test_a_node_that_ignores_sigterm_is_killed(processes, stand_in, tmp_path, monkeypatch):
    stand_in(READY.format(before="signal.signal(signal.SIGTERM, signal.SIG_IGN)"))
    monkeypatch.setattr(nodes, "NODE_STOP_TIMEOUT_S", 0.1)
    await processes.start(record(tmp_path), MagicMock())
    told, running = MagicMock(), record(tmp_path)
    await processes.stop(running, told)
    assert [call.args[1] for call in told.call_args_list] == ["stopping", "did not stop in time; killing it"]
    assert not process.is_running(running.pid, running.mark)
    assert processes.inspect(record(tmp_path)).state == "stopped"


async def test_a_cancelled_stop_is_not_shown_as_a_crash(processes, stand_in, tmp_path):
    """Cancelled between the signal and the end of the process, as by a dashboard whose terminal is closed."""
    may_end = tmp_path / "may-end"
    stand_in(
        READY.format(
            before="def end(*_):\n"
            f"    while not os.path.exists({str(may_end)!r}): time.sleep(0.01)\n"
            "    sys.exit()\n"
            "signal.signal(signal.SIGTERM, end)"
        )
    )
    await processes.start(record(tmp_path), MagicMock())
    running = record(tmp_path)
    signalled = asyncio.Event()
    stopping = asyncio.create_task(processes.stop(running, lambda *_: signalled.set()))
    await signalled.wait()
    stopping.cancel()
    with pytest.raises(asyncio.CancelledError):
        await stopping
    may_end.touch()
    await advance_until(lambda: not process.is_running(running.pid, running.mark))
    assert processes.inspect(record(tmp_path)).state == "stopped"
    await processes.start(record(tmp_path), MagicMock())
    await processes.kill(record(tmp_path))
    assert processes.inspect(record(tmp_path)).state == "crashed", "the order to stop was for the previous process"


async def test_a_reused_process_id_is_not_signalled(processes, tmp_path):
    await processes.start(record(tmp_path), MagicMock())
    running = record(tmp_path)
    recycled = NodeRecord("n2", 21_002, "ab", "/c", running.pid, "the recorded identity", True)
    assert processes.inspect(recycled).state == "crashed"
    await processes.stop(recycled, MagicMock())
    await processes.kill(recycled)
    assert processes.inspect(running).state == "running"


async def test_a_port_occupied_after_the_check_is_skipped(processes, stand_in, tmp_path, monkeypatch):
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen(1)
        taken = other.getsockname()[1]
        state.save(tmp_path, ClusterRecord(made=2, nodes=(NodeRecord("n1", taken), NodeRecord("n2", 21_002))))
        stand_in(READY.format(before=f"if '127.0.0.1:{taken}' in sys.argv: sys.exit('Address already in use')"))
        looks = iter([True])
        monkeypatch.setattr(state, "is_free", lambda port: next(looks, False) or port != taken)
        told = MagicMock()
        await processes.start(record(tmp_path), told)
    assert processes.inspect(record(tmp_path)).state == "running"
    assert processes.inspect(record(tmp_path)).listen != f"127.0.0.1:{taken}"
    assert told.call_args_list[1].args[1].startswith(f"port {taken} is in use, using ")
