"""Processes are identified by more than their id."""

import asyncio
import errno
import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from unittest.mock import AsyncMock, MagicMock

import psutil
import pytest

from dfs_core.errors import NodeFailed
from dfs_core.local import process
from dfs_core.local.process import LOG_NAME, READY_NAME, NodePlan, Ready, environment, freeze, log_tail, read_ready, run
from tests.support.virtual_time import advance_until

pytestmark = pytest.mark.real_time


def test_an_ended_process_is_gone_before_it_is_reaped(child):
    mark = process.start_mark(child.pid)
    assert mark is not None
    child.kill()
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    assert process.start_mark(child.pid) is None
    assert not process.is_running(child.pid, mark)
    assert process.send_signal(child.pid, mark, signal.SIGTERM) is False
    child.wait()
    assert process.start_mark(child.pid) is None


ONLY_A_THREAD_IS_LEFT = """
import ctypes, os, sys, threading
threading.Thread(target=sys.stdin.read).start()
ctypes.CDLL(None).syscall({"x86_64": 60, "aarch64": 93}[os.uname().machine], 0)  # ends the calling thread
"""


@pytest.mark.needs("linux")
def test_a_process_runs_until_its_last_thread_has_ended():
    with subprocess.Popen([sys.executable, "-c", ONLY_A_THREAD_IS_LEFT], stdin=subprocess.PIPE) as child:
        stat = Path(f"/proc/{child.pid}/stat")
        while ") Z " not in stat.read_text():
            time.sleep(0.01)
        assert process.start_mark(child.pid) is not None
        child.kill()
    assert process.start_mark(child.pid) is None


@pytest.mark.parametrize("refusal", [None, errno.ENOSYS, errno.EPERM, "missing"])
def test_only_the_identified_process_is_signalled(child, monkeypatch, refusal):
    """Also with a kernel older than this Python, in a sandbox, and on macOS, where process descriptors are missing."""
    if refusal == "missing":
        monkeypatch.delattr(os, "pidfd_open", raising=False)  # some builds of Python lack it
    elif refusal:
        refuse = MagicMock(side_effect=OSError(refusal, os.strerror(refusal)))
        monkeypatch.setattr(os, "pidfd_open", refuse, raising=False)
    assert process.send_signal(child.pid, "the mark of another process", signal.SIGKILL) is False
    assert process.send_signal(0, "", signal.SIGKILL) is False
    assert process.send_signal(child.pid, mark(child), signal.SIGTERM) is True
    assert child.wait(10) == -signal.SIGTERM


def test_ps_is_used_where_proc_is_missing(child, tmp_path, monkeypatch):
    monkeypatch.setattr(process, "PROC", tmp_path)
    mark = process.start_mark(child.pid)
    assert mark
    assert process.start_mark(child.pid) == mark
    child.kill()
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    assert process.start_mark(child.pid) is None


def test_a_mark_from_ps_outlasts_a_change_of_time_zone_and_one_in_local_time_matches(child, tmp_path, monkeypatch):
    def set_zone_of_machine(zone):
        """Stand in for /etc/localtime, which applies to a program that gets no TZ."""
        monkeypatch.setattr(
            subprocess, "run", lambda words, env, **more: real_run(words, env={"TZ": zone} | env, **more)
        )

    real_run = subprocess.run
    monkeypatch.setattr(process, "PROC", tmp_path)
    set_zone_of_machine("JST-9")
    mark = process.start_mark(child.pid)
    shown = subprocess.run(["ps", "-o", "lstart=", "-p", str(child.pid)], env={"LC_ALL": "C"}, capture_output=True)
    mark_of_0_15 = shown.stdout.decode().strip()
    assert process.is_running(child.pid, mark_of_0_15)
    assert not process.is_running(child.pid, "Mon Jan  1 00:00:00 2001")

    set_zone_of_machine("EST5")
    assert process.is_running(child.pid, mark)


LONG_S = 600.0


def frozen(child: subprocess.Popen[bytes]) -> bool:
    return psutil.Process(child.pid).status() == psutil.STATUS_STOPPED


def mark(child: subprocess.Popen[bytes]) -> str:
    return process.start_mark(child.pid) or ""


async def test_a_frozen_process_resumes_after_the_given_time(child, tmp_path, monkeypatch):
    """No module in the current folder shadows an import of the guard."""
    (tmp_path / "select.py").write_text("raise SystemExit('not this one')")
    monkeypatch.chdir(tmp_path)
    assert await freeze(child.pid, mark(child), 0.05)
    assert not frozen(child)


@pytest.mark.parametrize("guard_hangs", [False, True])
async def test_a_frozen_process_resumes_on_request(child, guard_hangs):
    """Cancelled twice, as by a second Ctrl-C."""
    task = asyncio.create_task(freeze(child.pid, mark(child), LONG_S))
    await advance_until(lambda: frozen(child))
    guard = guard_of(child)
    if guard_hangs:
        os.kill(guard, signal.SIGSTOP)
    try:
        task.cancel()
        await asyncio.sleep(0)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        assert not frozen(child)
    finally:
        if guard_hangs:
            os.kill(guard, signal.SIGKILL)


@pytest.mark.parametrize("number", [None, signal.SIGTERM, signal.SIGHUP, signal.SIGINT])
async def test_a_frozen_process_resumes_when_the_caller_ends_or_the_guard_is_terminated(child, number):
    """There is only the guard, as if its starter did nothing more."""
    command = [sys.executable, "-m", process.__name__, str(child.pid), mark(child), str(LONG_S)]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as guard:  # noqa: ASYNC220 - nothing else goes on
        await advance_until(lambda: frozen(child))
        if number:
            guard.send_signal(number)
        else:
            guard.stdin.close()  # as the kernel does for a killed process
        await advance_until(lambda: not frozen(child))
        assert number or await asyncio.to_thread(guard.wait) == 0
        guard.kill()


async def test_an_ended_process_or_another_one_with_its_id_is_not_frozen(child):
    known = mark(child)
    assert not await freeze(child.pid, "the mark of another process", LONG_S)
    assert not frozen(child)
    child.kill()
    child.wait()
    assert not await freeze(child.pid, known, LONG_S)


@pytest.mark.needs("linux")
async def test_a_frozen_process_resumes_when_its_guard_is_killed(child):
    task = asyncio.create_task(freeze(child.pid, mark(child), LONG_S))
    await advance_until(lambda: frozen(child))
    os.kill(guard_of(child), signal.SIGKILL)
    await task
    assert not frozen(child)


def guard_of(child: subprocess.Popen[bytes]) -> int:
    wanted = f"{process.__name__}\0{child.pid}\0".encode()
    (guard,) = [path.parent.name for path in Path("/proc").glob("[0-9]*/cmdline") if wanted in read(path)]
    return int(guard)


def read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError:  # the process has ended meanwhile
        return b""


def test_node_specific_variables_are_not_passed_to_nodes(monkeypatch):
    monkeypatch.setenv("DFS_LISTEN", "0.0.0.0:1")
    monkeypatch.setenv("DFS_DATA_DIR", "/somewhere")
    monkeypatch.setenv("DFS_DURABILITY", "relaxed")
    found = environment("n2", {"MORE": "1"})
    passed = {"DFS_NAME": "n2", "DFS_DURABILITY": "relaxed", "MORE": "1", "PATH": os.environ["PATH"]}
    assert found.items() >= passed.items()
    assert not {"DFS_LISTEN", "DFS_DATA_DIR"} & set(found)


def test_only_a_complete_readiness_line_counts(tmp_path):
    assert read_ready(tmp_path) is None
    line = {"event": "ready", "node_id": "ab", "listen": "127.0.0.1:1", "control": "/c.sock", "pid": 7, "more": "later"}
    text = json.dumps(line) + "\n"
    for cut in (0, 1, len(text) - 1):
        (tmp_path / READY_NAME).write_text(text[:cut])
        assert read_ready(tmp_path) is None
    (tmp_path / READY_NAME).write_text(text + "anything")
    assert read_ready(tmp_path) == Ready("ready", "ab", "127.0.0.1:1", "/c.sock", 7)
    (tmp_path / READY_NAME).write_text("a stray line\n")
    assert read_ready(tmp_path) is None


def test_the_tail_of_a_log_is_its_last_lines(tmp_path):
    assert log_tail(tmp_path, 5) == []
    (tmp_path / LOG_NAME).write_bytes(b"one\ntwo\nthree \xff\n")
    assert log_tail(tmp_path, 2) == ["two", "three \ufffd"]
    assert log_tail(tmp_path, 0) == []
    (tmp_path / LOG_NAME).write_bytes(b"x" * 5_000_000 + b"\nlast\n")
    assert log_tail(tmp_path, 1) == ["last"]


def plan(tmp_path: Path) -> NodePlan:
    return NodePlan("n1", tmp_path / "n1", "127.0.0.1:1", [])


async def test_a_successful_command_returns_its_output_and_logs_its_messages(tmp_path):
    assert (await run(plan(tmp_path), ["--version"], {})).startswith(b"dfs-core ")
    assert (tmp_path / "n1").stat().st_mode & 0o077 == 0


async def test_a_failed_command_is_reported_with_its_own_message(tmp_path):
    with pytest.raises(NodeFailed, match=r"n1: .*no invitation") as caught:
        await run(plan(tmp_path), ["join", "-"], {}, given=AsyncMock(return_value="\n"))
    assert "dfs-core:" not in str(caught.value)
    assert "no invitation" in log_tail(tmp_path / "n1", 1)[0]


async def test_a_command_that_hangs_is_ended(tmp_path, monkeypatch):
    monkeypatch.setattr(process, "command", lambda *arguments: ["sleep", "60"])
    monkeypatch.setattr(process, "NODE_START_TIMEOUT_S", 0.1)
    with pytest.raises(NodeFailed, match="did not finish"):
        await run(plan(tmp_path), ["init"], {})


@pytest.mark.parametrize("at_its_start", [True, False])
async def test_a_command_ends_with_its_caller(tmp_path, monkeypatch, at_its_start):
    begun = tmp_path / "pid"
    called = asyncio.Event()

    def command(*arguments: str) -> list[str]:
        called.set()
        return ["sh", "-c", f"echo $$ > {begun}; exec sleep 60"]

    monkeypatch.setattr(process, "command", command)
    running = asyncio.create_task(run(plan(tmp_path), ["init"], {}))
    await called.wait()
    await asyncio.sleep(0)  # the command is started
    while not (begun.exists() and begun.read_text().endswith("\n")):
        time.sleep(0.01)  # noqa: ASYNC251 - so that the event loop cannot connect the command's pipes yet
    if not at_its_start:
        await asyncio.sleep(0.1)
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    assert process.start_mark(int(begun.read_text())) is None


def test_an_oversized_log_is_truncated(tmp_path, monkeypatch):
    monkeypatch.setattr(process, "command", lambda *arguments: ["true"])
    monkeypatch.setattr(process, "NODE_LOG_BYTES_MAX", 10)
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / LOG_NAME).write_text("more than ten bytes")
    process.spawn(plan(tmp_path), {}).wait()
    assert (tmp_path / "n1" / LOG_NAME).read_text() == ""
    assert (tmp_path / "n1" / "node.log.1").read_text() == "more than ten bytes"
