"""A second storing node does not take the only copy, also if it or its inviter runs 0.17.0."""

import json
import os

import pytest

from tests.support.cli import Cli

from .old_programs import cli_of, local_cluster

pytestmark = pytest.mark.needs("history")


def invitation_with_one_copy(nas):
    nas.ok("settings", "copies", "1", "--yes")
    return json.loads(nas.ok("invite", "--role", "vault", "--json"))["line"]


def copies(nas):
    return json.loads(nas.ok("layout", "--json"))["copies"]


def test_an_old_joiner_and_local_add_are_refused_without_a_trace_and_an_upgraded_joiner_gets_the_second_copy(tmp_path):
    nas, old, vault = Cli(tmp_path), cli_of("0.17.0", tmp_path), tmp_path / "vault"
    with local_cluster(nas, 1) as cluster:
        joining = ("join", invitation_with_one_copy(nas), "--data-dir", vault, "--listen", "127.0.0.1:0")
        nas.ok("put", "-", "--key", "film", given=os.urandom(2 << 20))
        for refused in (old.run(*joining, "--capacity", "9M"), nas.run("local", "add", "--capacity", "9M")):
            assert refused.returncode and b"give the node --capacity" in refused.stderr, refused.stderr
        assert not vault.exists() and not (cluster.root / "n2").exists()
        assert b"upgrade it first" in old.run(*joining).stderr
        nas.ok(*joining)
        assert copies(nas) == 2


def test_a_node_that_an_old_inviter_admits_cannot_start_before_the_setting_is_raised(tmp_path):
    nas, new, vault = cli_of("0.17.0", tmp_path), Cli(tmp_path), tmp_path / "vault"
    with local_cluster(nas, 1):
        joining = ("join", invitation_with_one_copy(nas), "--data-dir", vault, "--listen", "127.0.0.1:0")
        remedy = new.run(*joining).stderr.decode().split("'")[1]
        assert b"was interrupted" in new.run("node", "--data-dir", vault).stderr
        nas.ok(*remedy.split()[1:])
        new.ok(*joining)
        assert copies(nas) == 2
