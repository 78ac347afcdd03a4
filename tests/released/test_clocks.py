"""A wrong clock is reported while a cluster of 0.15.0 is upgraded, on whichever release its node runs."""

import os

import pytest

from dfs_core.client import Client, problems_of
from dfs_core.local import LocalCluster
from tests.support.cli import draw_base_port
from tests.support.waiting import eventually

from .program import RELEASES
from .program import program as released

A_DAY_AHEAD = "import time\n_time = time.time\ntime.time = lambda: _time() + 86_400\n"


@pytest.mark.parametrize("is_old", [False, True])
async def test_an_old_node_lists_the_wrong_clock(tmp_path, is_old):
    (tmp_path / "sitecustomize.py").write_text(A_DAY_AHEAD)
    release = str(released(RELEASES["0.15.0"]))
    old = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": release})
    new = LocalCluster(tmp_path / "local")
    paths = [str(tmp_path), release] if is_old else [str(tmp_path)]
    wrong = LocalCluster(tmp_path / "local", environment={"PYTHONPATH": os.pathsep.join(paths)})
    expected = "on n2: the clock of n3 is wrong" if is_old else "on n3: the clock is wrong"

    async def about_clocks():
        return [each.summary for each in problems_of(await client.status()) if each.kind == "clock_wrong"]

    try:
        await old.up(3, base_port=draw_base_port())
        for name, cluster in (("n2", new), ("n3", wrong)):
            await cluster.stop(name)
            await cluster.start(name)
            await cluster.wait_ready()
        async with await Client.connect(new.node("n1").control) as client:
            await eventually(about_clocks, lambda found: found == [expected])
    finally:
        await new.down()
