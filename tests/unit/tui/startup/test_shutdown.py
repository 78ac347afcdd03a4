"""Shutdown on a signal or a closed terminal: orderly if possible, forced otherwise."""

import os
import signal
import subprocess
import sys
from unittest import mock

import pytest

from dfs_core.local import state
from dfs_core.local.process import start_mark
from dfs_core.local.state import ClusterRecord, NodeRecord
from dfs_tui.startup.shutdown import SIGNALS, Shutdown, hang_up, still_running

PROGRAM = """
import os, signal, sys, threading, time
from dfs_tui.startup import shutdown
shutdown.LEAVE_S, shutdown.AGAIN_S, shutdown.RESTORE_S = float(sys.argv[1]), 0.01, 60
asked = threading.Event()  # on a busy machine, the watchdog could overtake the signal handler
with shutdown.Shutdown(lambda: asked.wait() and print("restored", flush=True)) as end:
    end.leave = lambda: print("asked", flush=True) or asked.set()
    end.last_message = lambda: "n1 goes on"
    os.kill(os.getpid(), signal.SIGTERM)
    end_at = time.monotonic() + float(sys.argv[2])
    while time.monotonic() < end_at:
        pass
    os.kill(os.getpid(), signal.SIGTERM)
    while True:
        pass
"""


@pytest.mark.parametrize(("patience_s", "again_s"), [(0.1, 999), (999, 0.1)], ids=["too slow", "asked twice"])
def test_a_signal_ends_a_dashboard_that_hangs(patience_s, again_s):
    command = [sys.executable, "-c", PROGRAM, str(patience_s), str(again_s)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (143, "asked\nrestored\n", "n1 goes on\n")


def test_the_final_message_is_written_in_one_call(monkeypatch):
    """Another thread may end the process between two."""
    written: list[str] = []
    monkeypatch.setattr(sys, "stderr", mock.Mock(write=written.append))
    with Shutdown(lambda: None) as ending:
        ending.last_message = lambda: "n1 goes on"
    assert written == ["n1 goes on\n"]


def test_a_signal_before_the_start_ends_the_program_and_restores_the_terminal():
    restore = mock.Mock()
    before = signal.getsignal(signal.SIGTERM)
    for number in SIGNALS:
        with pytest.raises(SystemExit) as ended, Shutdown(restore):
            os.kill(os.getpid(), number)
        assert ended.value.code == 128 + number
    assert restore.call_count == len(SIGNALS)
    assert signal.getsignal(signal.SIGTERM) == before


def test_a_signal_ends_the_process_also_where_exceptions_are_ignored():
    """As in modules written in C while they are imported: they would be used half made, and crash."""
    program = """
import contextlib, os, signal
from dfs_tui.startup.shutdown import Shutdown
with Shutdown(lambda: print("restored", flush=True), is_process=True):
    with contextlib.suppress(BaseException):
        os.kill(os.getpid(), signal.SIGTERM)
    print("went on", flush=True)
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stdout) == (143, "restored\n")


def test_a_closed_terminal_is_noticed_only_by_a_running_dashboard():
    hang_up()
    with pytest.raises(SystemExit), Shutdown(lambda: None):
        hang_up()


def test_nodes_that_keep_running_are_named_with_the_command_to_stop_them(tmp_path, monkeypatch):
    monkeypatch.setenv("DFS_HOME", str(tmp_path / "my data"))
    root = tmp_path / "my data" / "local"
    assert still_running() == ""
    root.mkdir(parents=True)
    lives = NodeRecord("n1", 1, pid=os.getpid(), mark=start_mark(os.getpid()) or "")
    state.save(root, ClusterRecord(made=2, nodes=(lives, NodeRecord("n2", 2))))
    line = still_running()
    assert line.startswith("dfs-tui: n1 is still running; stop with: ")
    assert line.endswith(f"dfs-core local down --root '{root}'")
