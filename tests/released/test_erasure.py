"""What an older release has purged is erased after the upgrade."""

import asyncio
import operator
from pathlib import Path

import pytest

from tests.support.cli import Cli
from tests.support.raw_search import files_with
from tests.support.waiting import eventually_sync

from .old_programs import cli_of, local_cluster

MARK = "TOPSECRET"


@pytest.mark.needs("history")
@pytest.mark.parametrize(("release", "nodes"), [("0.12.0", 1), ("0.12.0", 2), ("0.13.0", 1)])
def test_files_that_were_purged_before_the_upgrade_are_erased(tmp_path, release, nodes):
    old, new, files = cli_of(release, tmp_path), Cli(tmp_path), tmp_path / "files"
    files.mkdir()
    for number in range(100):
        (files / f"{number} {MARK if number % 2 else 'kept'}").write_bytes(bytes(40 * number))
    with local_cluster(old, nodes) as cluster:
        data_dirs = [Path(node.data_dir) for node in cluster.nodes()]
        old.ok("put", "-r", files)
        old.ok("rm", "--purge", "--yes", *(f"files/{number} {MARK}" for number in range(1, 100, 2)))
        if release == "0.12.0":  # a later release would erase them itself
            old.ok("free", "--yes")
        asyncio.run(cluster.down())
        assert all(files_with(each, [MARK.encode()]) for each in data_dirs)

        asyncio.run(cluster.up(nodes))
        done = new.run("free", "--yes")
        assert done.returncode == 0 and b"stay" not in done.stderr, done
        eventually_sync(
            lambda: [path for each in data_dirs for path in files_with(each, [MARK.encode()])], operator.not_
        )

        # The log no longer has the first entries, from which a node without a peer used to repair its catalog.
        new.ok("put", "-", "--key", "later", given=b"only in the log")
        asyncio.run(cluster.stop("n1"))
        (data_dirs[0] / "catalog.sqlite").unlink()
        asyncio.run(cluster.start("n1"))
        eventually_sync(lambda: new.run("ls", "--json", node="n1").stdout.splitlines(), lambda keys: len(keys) == 51)
