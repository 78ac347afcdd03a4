"""The end of all invitations, in a cluster with a node of 0.15.0 that cannot end its own."""

import asyncio
import json

from dfs_core.client import Client
from tests.support.cli import Cli
from tests.support.waiting import eventually_sync

from .archives import node_running
from .program import RELEASES, program

ANYWHERE = ("--listen", "127.0.0.1:0", "--capacity", "1G")


async def unchecked_nodes(data_dir):
    async with Client.connect(data_dir=data_dir) as client:
        return {each.name: each.unchecked for each in await client.open_invitations() if each.unchecked}


def test_a_node_of_0_15_is_named_and_ends_its_invitations_once_it_is_upgraded(tmp_path):
    new = Cli(tmp_path)
    old = Cli(tmp_path, {"PYTHONPATH": str(program(RELEASES["0.15.0"])), "PYTHONSAFEPATH": "1"})
    desk, attic = tmp_path / "desk", tmp_path / "attic"

    def invite(node, role):
        return json.loads(new.ok("invite", "--role", role, "--json", "--data-dir", node))["line"]

    def warnings(node, *command):
        done = new.run(*command, "--data-dir", node)
        assert done.returncode == 0, done.stderr
        return done.stderr.decode()

    new.ok("init", "--data-dir", desk, "--name", "desk", *ANYWHERE)
    with node_running(new, desk) as first:
        old.ok("join", invite(desk, "full"), "--data-dir", attic, "--name", "attic", *ANYWHERE)
        new.ok("join", invite(desk, "operator"), "--data-dir", tmp_path / "laptop", "--name", "laptop")
        with node_running(old, attic, first["listen"]) as second:
            eventually_sync(lambda: b'"0.15.0"' in new.ok("peers", "--json", "--data-dir", desk))
            earlier = invite(attic, "operator")
            assert asyncio.run(unchecked_nodes(desk)) == {"attic": "it runs dfs 0.15.0 or older"}
            assert "invitations from attic still work" in warnings(desk, "remove", "laptop", "--stolen", "--yes")
            assert "all invitations still work, because attic" in warnings(attic, "remove", "laptop", "--stolen")
            assert "invitations from attic still work" in warnings(desk, "rotate", "--json")
        with node_running(new, attic, first["listen"], listen=second["listen"]):
            assert b"had a theft since" in new.run("join", earlier, "--data-dir", tmp_path / "thief").stderr
