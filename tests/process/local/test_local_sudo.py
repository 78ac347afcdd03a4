"""Root runs `dfs-core local` on the cluster of another user, as with sudo."""

import json
import os
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.support.cli import Cli, draw_base_port

USER = 12345


def run_as_root(cli: Cli, *words: str) -> bytes:
    """Run a command with a umask that hides root's new files from the user."""
    done = subprocess.run(cli.command(*words), env=cli.environment, umask=0o077, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout


@pytest.mark.needs("root")
def test_a_cluster_that_root_starts_extends_and_stops_still_belongs_to_its_user():
    with tempfile.TemporaryDirectory(dir="/tmp") as name:  # other users cannot enter pytest's directories
        home, cli = Path(name), Cli(Path(name))
        try:
            run_as_root(cli, "local", "up", "--nodes", "1", "--base-port", str(draw_base_port()))
            run_as_root(cli, "local", "down")
            for path in (home, *home.rglob("*")):
                os.chown(path, USER, USER)

            nodes = [json.loads(run_as_root(cli, "local", command, "--json")) for command in ("up", "add")]
            assert [(node["state"], Path(node["control"]).stat().st_uid) for node in nodes] == [("running", USER)] * 2
        finally:
            run_as_root(cli, "local", "down")
        assert [path for path in home.rglob("*") if path.stat().st_uid != USER] == []
