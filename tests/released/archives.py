"""Unpack the archived data of earlier releases, and run the current version on it with free ports."""

import asyncio
import json
import signal
import sqlite3
import subprocess
import tarfile
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from dfs_core.disk.mounts import mounts_of
from dfs_core.local import LocalCluster
from tests.support.cli import Cli, draw_base_port

from .program import extract
from .recording import sync_base_directory

HERE = Path(__file__).parent
ARCHIVES = {  # state → archive, and the release that wrote it
    "stopped": "format-1",  # 0.1.0
    "killed": "format-1",
    "held": "held",  # 0.3.0
    "buckets": "buckets",  # 0.4.0
    "synced": "synced",  # 0.8.0
    "renamed": "renamed",  # 0.9.0
    "compressed": "compressed",  # 0.10.0
    "upgraded": "compressed",
    "disks": "disks",  # 0.11.0
    "migrated": "migrated",  # 0.12.0
}
WRITTEN: Mapping[str, Any] = json.loads((HERE / "format-1.json").read_text())  # state → key → versions, oldest first


def unpacked(state: str, folder: Path) -> Path:
    """Unpack the archived `state` below `folder`, assign free ports to its local cluster, and return its DFS_HOME."""
    with tarfile.open(HERE / f"{ARCHIVES[state]}.tar.xz") as archive:
        wanted = [entry for entry in archive if entry.name.startswith(f"{state}/")]
        extract(archive, folder, wanted)
    home, base_port = folder / state, draw_base_port()
    place = home / "local" / "cluster.json"
    record = json.loads(place.read_text())
    for number, node in enumerate(record["nodes"]):
        node["port"] = base_port + number
    place.write_text(json.dumps(record))
    return home


def move_sync_base(home: Path, cluster: str, key: str, recorded: Path, directory: Path) -> None:
    """Make the sync base of the directory `recorded` and the folder `key` that of the unpacked `directory`."""
    old, new = (sync_base_directory(home, cluster, bytes(each), key) for each in (recorded, directory))
    with closing(sqlite3.connect(old.rename(new) / "agreed.sqlite")) as database, database:
        database.execute("UPDATE mounts SET path = ?", [bytes(mounts_of(directory)[0].path)])


@contextmanager
def running(home: Path) -> Iterator[LocalCluster]:
    """Run the three-node local cluster below `home` for the duration of the block. Missing nodes are created."""
    cluster = LocalCluster(home / "local")
    try:
        asyncio.run(cluster.up(3, base_port=None if cluster.nodes() else draw_base_port()))
        yield cluster
    finally:
        asyncio.run(cluster.down())


@contextmanager
def node_running(
    cli: Cli, folder: Path, *addresses: str, listen: str = "127.0.0.1:0", is_killed: bool = False
) -> Iterator[dict[str, Any]]:
    """Run an additional node from `folder` that connects to `addresses`, and yield its parsed ready line.

    At the end of the block, the node stops cleanly unless it `is_killed`.
    """
    bootstrap = [word for address in addresses for word in ("--bootstrap", address)]
    process = cli.start("node", "--data-dir", folder, "--listen", listen, *bootstrap)
    try:
        assert process.stdout is not None
        line = process.stdout.readline()
        assert line, process.communicate(timeout=60)[1].decode()
        yield json.loads(line)
    finally:
        process.send_signal(signal.SIGKILL if is_killed else signal.SIGTERM)
        try:
            process.communicate(timeout=20)
        except subprocess.TimeoutExpired:
            process.kill()
            process.communicate()
