"""`put -r` and `store_roots` do and report the same as in the last release, on generated histories."""

import asyncio

import pytest

from dfs_core.local import LocalCluster
from tests.support.cli import draw_base_port

from .program import LAST_RELEASE, ROOT, run
from .program import program as released

SEEDS = ("2", "4")


@pytest.mark.needs("history")
def test_uploads_of_directories_are_those_of_the_release(tmp_path):
    cluster = LocalCluster(tmp_path / "local")
    try:
        (node,) = asyncio.run(cluster.up(1, base_port=draw_base_port()))
        before, now = (
            run("tests.released.upload_histories", source, str(tmp_path / name), node.data_dir, node.control, *SEEDS)
            for name, source in (("@1", released(LAST_RELEASE)), ("@2", ROOT))
        )
    finally:
        asyncio.run(cluster.down())
    assert now.splitlines() == before.splitlines()
    for expected in ("out: stored ", "out: unchanged ", "out: key ", "exit code 130", "exit code -9"):
        assert expected in now, "choose seeds that cover this"
