"""A node of 0.12.0 is no keeper, and becomes one when it is upgraded."""

import asyncio

import pytest

from dfs_core.local import LocalCluster
from tests.support.cli import draw_base_port

from ..process.test_unlocking import cut_power, turn_on_autolock, wait_for_keepers
from .program import RELEASES, run
from .program import program as released

pytestmark = pytest.mark.needs("sqlite3mc")


@pytest.mark.parametrize("release", ["0.12.0"])
def test_only_upgraded_nodes_keep_keys(tmp_path, release):
    source = released(RELEASES[release])
    run("dfs_core", source, "--version")
    old = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": str(source)})
    new = LocalCluster(tmp_path / "local")

    def upgrade(name: str) -> None:
        asyncio.run(new.stop(name))
        asyncio.run(new.start(name))

    try:
        asyncio.run(old.up(3, base_port=draw_base_port()))
        upgrade("n2")
        upgrade("n3")
        data_dir = turn_on_autolock(new, "n3")
        wait_for_keepers(data_dir, "n2")
        cut_power(new, "n3")
        asyncio.run(new.start("n3"))
        asyncio.run(new.wait_ready())
        upgrade("n1")
        wait_for_keepers(data_dir, "n1", "n2")
    finally:
        asyncio.run(new.down())
