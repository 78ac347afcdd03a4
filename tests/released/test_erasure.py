"""What an older release has purged is erased after the upgrade, also next to a node that is not upgraded yet."""

import asyncio
import contextlib
import operator
from pathlib import Path

import pytest

from dfs_core.client import Client
from dfs_core.errors import DfsError
from dfs_core.local import LocalCluster
from tests.support.cli import Cli, draw_base_port
from tests.support.raw_search import files_with

from ..process.helpers import eventually
from .program import RELEASES, run
from .program import program as released

MARK = "TOPSECRET"


@pytest.mark.parametrize(("release", "nodes"), [("0.12.0", 1), ("0.13.0", 1)])
async def test_files_that_were_purged_before_the_upgrade_are_erased(tmp_path, release, nodes):
    source = released(RELEASES[release])
    run("dfs_core", source, "--version")
    old = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": str(source)})
    new = LocalCluster(tmp_path / "local")

    async def upgrade_and_free(name: str) -> bytes:
        data_dir = Path(new.node(name).data_dir)
        await new.stop(name)
        assert files_with(data_dir, [MARK.encode()])
        await new.start(name)
        await new.wait_ready()
        done = await asyncio.to_thread(Cli(tmp_path).run, "free", "--yes", "--data-dir", data_dir)
        assert done.returncode == 0
        await eventually(lambda: asyncio.to_thread(files_with, data_dir, [MARK.encode()]), operator.not_)
        return done.stderr

    try:
        await old.up(nodes, base_port=draw_base_port())
        async with await Client.connect(new.node("n1").control) as client:
            for number in range(100):
                await client.store(f"{number} {MARK if number % 2 else 'kept'}", bytes(40 * number))
            await client.remove([f"{number} {MARK}" for number in range(1, 100, 2)], purge=True)
            if release == "0.12.0":  # a later release would erase them itself
                await client.free("deleted")
        if nodes == 2:
            assert b"purged files stay in the databases of n1" in await upgrade_and_free("n2")
        assert b"stay" not in await upgrade_and_free("n1")

        # The log no longer has the first entries, from which a node without a peer used to repair its catalog.
        async with await Client.connect(new.node("n1").control) as client:
            await client.store("later", b"only in the log")
        await new.stop("n1")
        Path(new.node("n1").data_dir, "catalog.sqlite").unlink()
        await new.start("n1")

        async def count_keys() -> int:
            with contextlib.suppress(DfsError):
                async with await Client.connect(new.node("n1").control) as client:
                    return len([entry async for entry in client.keys("")])
            return 0

        await eventually(count_keys, lambda count: count == 51)
    finally:
        await new.down()
