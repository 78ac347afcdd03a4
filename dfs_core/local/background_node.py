"""Run a node as a detached process, where no service manager can. Nothing restarts it after a crash or a reboot."""

from __future__ import annotations

import asyncio
import os
import subprocess
from pathlib import Path

from blake3 import blake3

from dfs_core.errors import NodeFailed
from dfs_core.limits import NODE_START_TIMEOUT_S
from dfs_core.local import process
from dfs_core.local.state import is_node_running
from dfs_core.paths import home, local_cluster_of
from dfs_core.problems.released_texts import child_error
from dfs_core.util.child_python import python_environment


def log_directory(data_dir: Path) -> Path:
    """Return the directory of the node's log. It is outside `data_dir`, whose disk may be the reason for a failure."""
    if local_cluster_of(data_dir):
        return data_dir.parent
    return home() / "logs" / blake3(os.fsencode(os.path.realpath(data_dir))).hexdigest(4)


async def start_in_background(data_dir: Path) -> None:
    """Start the node, and wait until it listens. Raises NodeFailed if it exits or takes too long."""
    child = await asyncio.to_thread(_spawn, data_dir)
    try:
        async with asyncio.timeout(NODE_START_TIMEOUT_S):
            await process.wait_until(lambda: child.poll() is not None or is_node_running(data_dir))
    except TimeoutError:
        raise NodeFailed(str(data_dir), f"it is still starting after {NODE_START_TIMEOUT_S:.0f} s") from None
    if child.returncode is not None:
        lines = process.log_tail(log_directory(data_dir), 1) or [f"exited with code {child.returncode}"]
        raise NodeFailed(str(data_dir), child_error(lines[-1]))


def _spawn(data_dir: Path) -> subprocess.Popen[bytes]:
    directory = log_directory(data_dir)
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    environment = python_environment()
    if environment.get("DFS_HOME"):
        environment["DFS_HOME"] = str(home())  # it may be relative
    with process.open_log(directory) as log:
        return subprocess.Popen(
            process.command("node", "--data-dir", str(data_dir)),
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            cwd="/",
            env=environment,
            start_new_session=True,
        )
