"""Real programs of releases that can no longer connect: each side names the machine to upgrade, and nothing is lost.

`tests/cluster/problems/test_too_old.py` has the states of a cluster with such a member.
"""

import asyncio
import json
import re
from random import Random

import pytest

from dfs_core.client import Client, NoCommonProtocol
from tests.support.cli import Cli
from tests.support.waiting import eventually_sync

from .archives import node_running
from .program import environment_of, program, run

pytestmark = [pytest.mark.needs("history"), pytest.mark.timeout(400)]
CONTENT = Random("large").randbytes(300_000)
ANYWHERE = ("--listen", "127.0.0.1:0", "--capacity", "1G")
TOO_OLD = r"runs a release that is too old for dfs \d.*upgrade dfs on"


def cli_of(home, release):
    run("dfs_core", program(release), "--version")  # compiles it
    return Cli(home, environment_of(release))


def invitation(cli, folder, role):
    return json.loads(cli.ok("invite", "--role", role, "--json", "--data-dir", folder))["line"]


def refused(done, machine):
    """Check that a command has failed with the message about `machine`, and return its exit code."""
    text = done.stderr.decode()
    assert done.returncode
    assert re.search(f"{machine} {TOO_OLD}", text), text
    assert "no protocol" not in text
    return done.returncode


def problems(cli, folder):
    return json.loads(cli.run("status", "--json", "--data-dir", folder).stdout)["problems"]


def too_old(cli, folder):
    return [each["summary"] for each in problems(cli, folder) if each["kind"] == "too_old"]


async def connect(folder):
    async with Client.connect(data_dir=folder):
        pass


@pytest.mark.parametrize("release", ["0.1.0", "0.17.0"])  # the oldest and the newest wording of their goodbye
def test_an_old_cluster_is_not_taken_for_lost_and_its_vault_serves_a_restore(tmp_path, release):
    old, new = cli_of(tmp_path, release), Cli(tmp_path)
    full, vault, restored, sheet = (tmp_path / name for name in ("full", "vault", "restored", "sheet.txt"))
    (tmp_path / "large").write_bytes(CONTENT)
    old.ok("init", "--data-dir", full, *ANYWHERE)
    with node_running(old, full) as first:
        old.ok("recovery", "export", sheet, "--data-dir", full)
        old.ok("join", invitation(old, full, "vault"), "--data-dir", vault, *ANYWHERE)
        with node_running(old, vault, first["listen"]) as survivor:
            address = survivor["listen"]
            eventually_sync(lambda: b"up" in old.ok("peers", "--data-dir", full).split())
            old.ok("store", tmp_path / "large", "--key", "large", "--data-dir", full)
            old.ok("recovery", "snapshot", "--data-dir", full)

            assert refused(new.run("ls", "--data-dir", full), "the node at .*") == 14
            finding = json.loads(new.run("doctor", "--json", "--data-dir", full).stdout.splitlines()[0])
            assert (finding["state"], finding["problems"][0]["kind"]) == ("wrong", "too_old")
            with pytest.raises(NoCommonProtocol, match=TOO_OLD):
                asyncio.run(connect(full))
            joining = new.run("join", invitation(old, full, "full"), "--data-dir", tmp_path / "joiner", *ANYWHERE)
            refused(joining, f"at {first['listen']}")
            restore = "recovery", "restore", sheet, "--from", address, "--yes", "--data-dir", restored, *ANYWHERE
            refused(new.run(*restore, "--from", first["listen"]), f"nothing was restored.* at {first['listen']}")

            drill = "recovery", "drill", sheet, "--from", address
            eventually_sync(lambda: b"OK: 1 vault and this sheet can restore 1 file" in new.run(*drill).stdout)

    with node_running(old, vault, listen=address):
        done = new.run(*restore)
        assert done.returncode == 0, done.stderr
        before, after = done.stderr.decode().split("start it:")
        assert all(re.search(f"the vault \\w+ at {address} {TOO_OLD}", part) for part in (before, after))
    with node_running(new, restored):
        listed = problems(new, restored)  # before it has found the vault, which is off
        vault_id = survivor["node_id"][:12]
        assert [each["kind"] for each in listed if vault_id in each["nodes"]] == ["too_old"]
        assert not [each for each in listed if f"remove {vault_id}" in each["remedy"]["text"]]
        with node_running(new, vault, listen=address):
            eventually_sync(lambda: new.run("cat", "large", "--data-dir", restored).stdout == CONTENT)
            assert not too_old(new, restored)


def test_old_programs_learn_what_to_do_and_a_running_old_voter_prevents_a_forced_quorum(tmp_path):
    old, new = cli_of(tmp_path, "0.12.0"), Cli(tmp_path)
    desk, attic, laptop = (tmp_path / name for name in ("desk", "attic", "laptop"))
    old.ok("init", "--data-dir", desk, "--name", "desk", *ANYWHERE)
    with node_running(old, desk) as first:
        address = first["listen"]
        old.ok("join", invitation(old, desk, "operator"), "--data-dir", laptop, "--name", "laptop")
        old.ok("join", invitation(old, desk, "full"), "--data-dir", attic, "--name", "attic", *ANYWHERE)
        unused = invitation(old, desk, "full")
        with node_running(old, attic, address) as second:
            eventually_sync(
                lambda: len(json.loads(old.run("status", "--json", "--data-dir", attic).stdout)["voters"]) == 2
            )
            refused(new.run("ls", "--operator-dir", laptop, "--connect", address), f"at {address}")

    with node_running(old, attic, address, listen=second["listen"]):
        refused(new.run("recovery", "force-quorum", "--destroyed", "attic", "--yes", "--data-dir", desk), "attic")
        with node_running(new, desk, listen=address):
            refused(old.run("ls", "--data-dir", desk), "this program")
            refused(old.run("join", unused, "--data-dir", tmp_path / "joiner", *ANYWHERE), "this program")
            refused(
                old.run("sync", tmp_path / "desk" / "tmp", "box", "--operator-dir", laptop, "--connect", address),
                "laptop",
            )
            eventually_sync(lambda: {each.split()[0] for each in too_old(new, desk)} == {"attic", "laptop"})
            eventually_sync(
                lambda: re.search(f"attic {TOO_OLD}", old.ok("peers", "--json", "--data-dir", attic).decode())
            )
            new.run("status", "--operator-dir", laptop, "--connect", address)
            assert [each.split()[0] for each in too_old(new, desk)] == ["attic"]
