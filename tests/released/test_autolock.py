"""Nodes with autolock work with those of 0.12.0."""

import asyncio
import os
from pathlib import Path

import pytest

from dfs_core.autolock.slots import read_slots
from dfs_core.errors import NodeFailed
from dfs_core.local import LocalCluster, NodeWish
from tests.support.cli import Cli, draw_base_port

from .program import TWELFTH_COMMIT
from .program import program as released

pytestmark = pytest.mark.needs("sqlite3mc", "tmpfs")


def memory() -> dict[str, str]:
    return {"DFS_KEY_MEMORY": os.environ["DFS_KEY_MEMORY"], "DFS_MDNS": "off"}


@pytest.mark.needs("history")
@pytest.mark.parametrize("release", ["today"])
def test_snapshots_pass_between_nodes_with_and_without_autolock(tmp_path, release):
    """n1 has autolock and sends a snapshot to n2, which has none. Alone, n2 then sends one to n3, which has it."""
    old = {"PYTHONPATH": str(released(TWELFTH_COMMIT))}
    cluster, cli = LocalCluster(tmp_path / "local", environment=memory()), Cli(tmp_path, memory())
    other = LocalCluster(cluster.root, environment=old) if release == "0.12.0" else cluster

    def on(name, *arguments, given=b""):
        return cli.ok(*arguments, "--data-dir", cluster.root / name / "data", given=given)

    def join(name, inviter, *options):
        line, path = on(inviter, "invite").decode().strip(), cluster.root / name / "data"
        cli.ok("join", line, "--data-dir", path, "--listen", "127.0.0.1:0", *options)
        return path

    def has_snapshot(name):
        return "installed a catalog snapshot" in "".join(cluster.log_tail(name, 1000))

    try:
        asyncio.run(cluster.up(1, base_port=draw_base_port()))
        on("n1", "put", "-", "--key", "file", given=b"content")
        on("n1", "put", "-", "--key", "purged", given=b"erasing it shortens the log")
        on("n1", "rm", "--purge", "--yes", "purged")
        on("n1", "free", "--yes")
        sheet = on("n1", "recovery", "show")
        on("n1", "autolock", "on", "--yes", given=sheet)
        if release == "0.12.0":
            asyncio.run(cluster.stop("n1"))
            with pytest.raises(NodeFailed, match="written by a newer dfs"):
                asyncio.run(other.start("n1"))
            asyncio.run(cluster.start("n1"))
            asyncio.run(other.add())  # it overlooks the flag in the invitation
        else:
            join("n2", "n1", "--no-autolock")
            asyncio.run(cluster.add())
        assert on("n2", "cat", "file") == b"content"
        assert has_snapshot("n2") and read_slots(Path(cluster.node("n2").data_dir)) is None

        asyncio.run(cluster.remove("n1", force=True))
        path = join("n3", "n2", "--autolock")
        asyncio.run(cluster.add(wish=NodeWish(name="n3")))
        assert on("n3", "cat", "file") == b"content"
        assert has_snapshot("n3") and b"CREATE TABLE" not in (path / "catalog.sqlite").read_bytes()
    finally:
        asyncio.run(cluster.down())
