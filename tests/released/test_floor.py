"""Clusters and vaults of releases that can no longer connect keep their data, and learn what to do."""

import asyncio
import contextlib
import json
import sqlite3
from datetime import datetime
from random import Random

import pytest

from dfs_core.local import LocalCluster
from dfs_core.model.copies.layout import BASE_LEVEL
from tests.support.cli import Cli, draw_base_port
from tests.support.waiting import eventually_sync

from ..process.helpers import clients_of, eventually
from .archives import node_running
from .program import RELEASES, program, run

pytestmark = [pytest.mark.needs("history"), pytest.mark.timeout(400)]
FILES = {"small": b"in the catalog", "large": Random("large").randbytes(1_500_000)}
ANYWHERE = ("--listen", "127.0.0.1:0", "--capacity", "1G")


def old_cli(home, release):
    source = program(RELEASES[release])
    run("dfs_core", source, "--version")  # compiles it
    return Cli(home, {"PYTHONPATH": str(source), "PYTHONSAFEPATH": "1"})


def store_files(cli, folder, *where):
    for key, content in FILES.items():
        (folder / key).write_bytes(content)
        cli.ok("store", folder / key, "--key", key, *where)


def shown(done):
    print(text := (done.stdout + done.stderr).decode())
    return text


def catalog_states(cluster):
    """Return the distinct triples of the last applied entry, the digest and the level."""
    query = "SELECT \"index\", digest, (SELECT value FROM counter WHERE name = 'level') FROM applied"
    found = set()
    for node in cluster.nodes():
        with contextlib.closing(sqlite3.connect(f"file:{node.data_dir}/catalog.sqlite?mode=ro", uri=True)) as catalog:
            found.add(catalog.execute(query).fetchone())
    return found


@pytest.mark.parametrize("release", ["0.1.0", "0.8.0"])
async def test_a_killed_cluster_with_a_lagging_node_is_upgraded(tmp_path, release):
    """n3 misses a rename, which it must apply as the others did although a higher level would record more of it."""
    cli = old_cli(tmp_path, release)
    new, at_n1 = LocalCluster(tmp_path / "local"), ("--data-dir", tmp_path / "local" / "n1" / "data")
    stack = contextlib.ExitStack()
    try:
        await asyncio.to_thread(cli.ok, "local", "up", "--base-port", str(draw_base_port()))
        await asyncio.to_thread(store_files, cli, tmp_path, *at_n1)
        await new.kill("n3")
        await asyncio.to_thread(cli.ok, "mv", "large", "renamed", *at_n1)
        for name in ("n1", "n2"):
            await new.kill(name)
        for name in ("n3", "n2"):
            await new.start(name)
        await asyncio.to_thread(stack.enter_context, node_running(cli, at_n1[1], listen=new.node("n1").listen))
        async with clients_of(new, "n3") as (client,):
            await eventually(lambda: client.store("later", b"without n1"))
            await eventually(client.peers, lambda peers: any("upgrade" in peer.error for peer in peers))
        shown(await asyncio.to_thread(Cli(tmp_path).run, "status", node="n3"))
        shown(await asyncio.to_thread(cli.run, "peers", *at_n1))
        assert "upgrade" in shown(await asyncio.to_thread(cli.run, "ls", node="n3"))
        assert "upgrade" in shown(await asyncio.to_thread(Cli(tmp_path).run, "ls", *at_n1))
        await asyncio.to_thread(stack.close)
        await new.start("n1")
        await new.wait_ready()
        async with clients_of(new) as clients:
            for client in clients:
                assert (await client.retrieve("small"), await client.retrieve("renamed")) == tuple(FILES.values())
        (state,) = await eventually(lambda: asyncio.to_thread(catalog_states, new), lambda found: len(found) == 1)
        assert state[2] == BASE_LEVEL
    finally:
        stack.close()
        await new.down()


@pytest.mark.parametrize("release", ["0.8.0", "0.12.0"])
def test_a_vault_that_still_runs_an_old_release_gives_its_files_and_serves_a_restore_once_upgraded(tmp_path, release):
    old, new = old_cli(tmp_path, release), Cli(tmp_path)
    full, vault, restored, sheet = (tmp_path / name for name in ("full", "vault", "restored", "sheet.txt"))
    old.ok("init", "--data-dir", full, *ANYWHERE)
    with node_running(old, full) as first:
        old.ok("recovery", "export", sheet, "--data-dir", full)
        invitation = json.loads(old.ok("invite", "--role", "vault", "--json", "--data-dir", full))["line"]
        old.ok("join", invitation, "--data-dir", vault, *ANYWHERE)
        with node_running(old, vault, first["listen"]):
            eventually_sync(lambda: b"up" in old.ok("peers", "--data-dir", full).split())
            store_files(old, tmp_path, "--data-dir", full)
            old.ok("recovery", "snapshot", "--data-dir", full)
            drill = ("recovery", "drill", sheet, "--data-dir", full)
            eventually_sync(lambda: b"2 files" in (done := old.run(*drill)).stdout and not done.returncode)
    with node_running(old, vault) as survivor:
        address = survivor["listen"]
        newest = json.loads(new.ok("recovery", "files", sheet, "--from", address, "--json").splitlines()[-1])
        at = datetime.fromtimestamp(newest["since_ms"] / 1000 + 1).isoformat(" ", "seconds")
        eventually_sync(lambda: datetime.now() > datetime.fromisoformat(at))  # a time in the future is refused
        shown(new.run("recovery", "files", sheet, "--from", address, "--at", at, "--to", tmp_path / "back"))
        assert {path.name: path.read_bytes() for path in (tmp_path / "back").iterdir()} == FILES
        shown(new.run("recovery", "restore", sheet, "--from", address, "--yes", "--data-dir", restored, *ANYWHERE))
    with node_running(new, vault, listen=address), node_running(new, restored, address):
        for key, content in FILES.items():
            eventually_sync(
                lambda key=key, content=content: new.run("cat", key, "--data-dir", restored).stdout == content
            )
