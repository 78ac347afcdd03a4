"""Drive the nodes of a release with that release's own programs, because today's client refuses most of them."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from dfs_core.local import LocalCluster
from tests.support.cli import Cli, draw_base_port

from .program import RELEASES, environment_of


def is_before(release: str, other: str) -> bool:
    return [*RELEASES].index(release) < [*RELEASES].index(other)


def cli_of(release: str, home: Path) -> Cli:
    return Cli(home, environment_of(release))


def run_script(release: str, script: str, *arguments: str | Path) -> str:
    """Run the Python text `script` under `release`, and return its standard output."""
    command = [sys.executable, "-c", script, *arguments]
    return subprocess.check_output(command, env=os.environ | environment_of(release), text=True)


@contextmanager
def local_cluster(old: Cli, nodes: int) -> Iterator[LocalCluster]:
    """Start a local cluster with the command line `old`. A node that the result starts runs the current version."""
    cluster = LocalCluster(old.home / "local")
    try:
        old.ok("local", "up", "--nodes", str(nodes), "--base-port", str(draw_base_port()))
        yield cluster
    finally:
        asyncio.run(cluster.down())


def upgrade_at_once(cluster: LocalCluster) -> None:
    asyncio.run(cluster.down())
    asyncio.run(cluster.up(None))
