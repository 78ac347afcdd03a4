"""A node is killed and removed, and the others restore its copies."""

import pytest

from dfs_core.limits import CHUNK_BYTES_MIN
from tests.process.helpers import NAMES, chunks_of, content
from tests.support.cli import Cli
from tests.support.waiting import eventually_sync


@pytest.mark.smoke
def test_the_copies_of_a_killed_node_are_made_again(make_cluster, tmp_path):
    cluster, cli = make_cluster(4), Cli(tmp_path)
    film = content("film", 40 * CHUNK_BYTES_MIN)  # so many chunks that every node gets some
    cli.ok("settings", "chunk_bytes", str(CHUNK_BYTES_MIN))
    eventually_sync(lambda: cli.run("store", "-", "--key", "film", given=film), lambda done: not done.returncode)
    lost = set(eventually_sync(lambda: chunks_of(cluster, "n4")))

    cli.ok("local", "kill", "n4")
    eventually_sync(lambda: cli.run("remove", "n4", "--yes"), lambda done: not done.returncode)
    for name in NAMES:
        eventually_sync(lambda name=name: lost - chunks_of(cluster, name).keys(), lambda missing: not missing)
    eventually_sync(lambda: cli.run("health").stdout, lambda report: b"HEALTHY" in report)
    assert cli.ok("cat", "film") == film
