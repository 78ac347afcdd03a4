"""A vault of 0.15.0 accepts any member list with a higher revision, so a rival restore must not offer it one."""

import json

from tests.support.cli import Cli
from tests.support.waiting import eventually_sync

from .archives import node_running
from .program import RELEASES, program

ANYWHERE = ("--listen", "127.0.0.1:0", "--capacity", "1G")


def test_a_restore_leaves_a_vault_of_0_15_to_its_rival(tmp_path):
    new = Cli(tmp_path)
    old = Cli(tmp_path, {"PYTHONPATH": str(program(RELEASES["0.15.0"])), "PYTHONSAFEPATH": "1"})
    lost, vault, real, abandoned, sheet = (tmp_path / name for name in ("lost", "vault", "real", "abandoned", "sheet"))
    old.ok("init", "--data-dir", lost, *ANYWHERE)
    with node_running(old, lost) as first:
        new.ok("recovery", "export", sheet, "--data-dir", lost)
        invitation = json.loads(new.ok("invite", "--role", "vault", "--json", "--data-dir", lost))["line"]
        old.ok("join", invitation, "--data-dir", vault, *ANYWHERE)
        with node_running(old, vault, first["listen"]):
            new.ok("recovery", "snapshot", "--data-dir", lost)
            eventually_sync(lambda: b"can restore" in new.run("recovery", "drill", sheet, "--data-dir", lost).stdout)
    with node_running(old, vault) as survivor:
        for node in (real, abandoned):
            new.ok("recovery", "restore", sheet, "--from", survivor["listen"], "--yes", "--data-dir", node, *ANYWHERE)
        with node_running(new, real, survivor["listen"]):
            eventually_sync(lambda: b"up" in new.ok("peers", "--data-dir", real).split())
        with node_running(new, abandoned, survivor["listen"]):
            assert b"belongs to another restore" in new.run("store", sheet, "--data-dir", abandoned).stderr
