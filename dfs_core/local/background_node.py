"""Run a node as a detached process, where no service manager can. Nothing restarts it after a crash or a reboot."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
from collections.abc import Sequence
from pathlib import Path

from blake3 import blake3

from dfs_core.errors import NodeFailed
from dfs_core.limits import NODE_START_TIMEOUT_S
from dfs_core.local import process
from dfs_core.local.state import is_node_running
from dfs_core.paths import home, local_cluster_of
from dfs_core.problems.text_parsers import child_error
from dfs_core.transport.control_socket import find_control_socket
from dfs_core.transport.sockets import peer_pid
from dfs_core.util.child_python import python_environment


def log_directory(data_dir: Path) -> Path:
    """Return the directory of the node's log. It is outside `data_dir`, whose disk may be the reason for a failure."""
    if local_cluster_of(data_dir):
        return data_dir.parent
    return home() / "logs" / blake3(os.fsencode(os.path.realpath(data_dir))).hexdigest(4)


async def start_in_background(data_dir: Path, options: Sequence[str] = ()) -> None:
    """Start the node with `options`, and wait until it listens. Raises NodeFailed if it exits or takes too long."""
    child = await asyncio.to_thread(_spawn, data_dir, options)
    try:
        async with asyncio.timeout(NODE_START_TIMEOUT_S):
            await process.wait_until(lambda: child.poll() is not None or is_node_running(data_dir))
    except TimeoutError:
        raise NodeFailed(str(data_dir), f"it is still starting after {NODE_START_TIMEOUT_S:.0f} s") from None
    if child.returncode is not None:
        lines = process.log_tail(log_directory(data_dir), 1) or [f"exited with code {child.returncode}"]
        raise NodeFailed(str(data_dir), child_error(lines[-1]))


async def stop_process(data_dir: Path) -> None:
    """Stop the node if it runs, and wait until it has released its directory.

    Raises NodeFailed if that takes too long, and OSError if the process is not this user's.
    """
    if not await asyncio.to_thread(is_node_running, data_dir):
        return
    pid = await asyncio.to_thread(_listening_pid, data_dir)
    mark = process.start_mark(pid) or ""
    process.send_signal(pid, mark, signal.SIGTERM)
    try:
        async with asyncio.timeout(NODE_START_TIMEOUT_S):
            await process.wait_until(lambda: not process.is_running(pid, mark))
    except TimeoutError:
        raise NodeFailed(str(data_dir), f"it is still stopping after {NODE_START_TIMEOUT_S:.0f} s") from None


def _listening_pid(data_dir: Path) -> int:
    """Ask the kernel for the node's process. A node in a container reports an id that names another process here."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.connect(str(find_control_socket(data_dir)))
        return peer_pid(probe)


def _spawn(data_dir: Path, options: Sequence[str]) -> subprocess.Popen[bytes]:
    directory = log_directory(data_dir)
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    environment = python_environment()
    if environment.get("DFS_HOME"):
        environment["DFS_HOME"] = str(home())  # it may be relative
    with process.open_log(directory) as log:
        return subprocess.Popen(
            process.command("node", "--data-dir", str(data_dir), *options),
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            cwd="/",
            env=environment,
            start_new_session=True,
        )
