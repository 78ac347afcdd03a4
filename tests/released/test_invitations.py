"""The open invitations of 0.15.0, which could not end them, work after the upgrade, and end with a theft."""

import json

import pytest

from tests.support.cli import Cli

from .old_programs import cli_of, local_cluster, upgrade_at_once


@pytest.mark.needs("history")
def test_the_invitations_of_0_15_work_after_the_upgrade_until_a_theft(tmp_path):
    old, new = cli_of("0.15.0", tmp_path), Cli(tmp_path)
    with local_cluster(old, 2) as cluster:
        used, stolen = (json.loads(old.ok("invite", "--role", "operator", "--json", node="n2"))["line"] for _ in "12")
        upgrade_at_once(cluster)
        new.ok("join", used, "--data-dir", tmp_path / "laptop", "--name", "laptop")
        new.ok("remove", "laptop", "--stolen", "--yes", node="n1")
        assert b"had a theft since" in new.run("join", stolen, "--data-dir", tmp_path / "thief").stderr
