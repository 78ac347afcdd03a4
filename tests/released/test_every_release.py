"""The data of every release is upgraded whole: a killed cluster with a lagging node, and its vault after a fire.

Each release writes the same history with its own commands. The usual run has a sample of the releases, because the
archives cover the formats between them. With `--whole`, all run.
"""

import asyncio
import json
import shutil
from contextlib import ExitStack
from dataclasses import dataclass, field
from random import Random

import pytest

from dfs_core.client import SyncClient
from dfs_core.local import LocalCluster
from dfs_core.model.copies.layout import BASE_LEVEL, FEATURE_LEVEL
from dfs_core.reader import read_dfs
from tests.support.cli import Cli, draw_base_port
from tests.support.waiting import eventually_sync
from tests.unit.reader.stored_cluster import files_in

from .archives import node_running
from .catalogs import catalog_state, common_catalog_state
from .old_programs import cli_of, is_before, local_cluster
from .program import LAST_RELEASE, RELEASES

pytestmark = pytest.mark.needs("history")

# 0.8.0 is the last release that records no renames, and 0.12.0 the last without placement groups.
SAMPLE = ("0.1.0", "0.8.0", "0.12.0", LAST_RELEASE)
SIZES = {  # of the versions of each key, oldest first. No two are equal, so the size tells the content
    "inline": (0, 700, 701),
    "chunked": (70_000, 702, 70_001),
    "two chunks": (4_300_000,),
    "removed": (703, 70_002),
    "folder/draft": (704, 70_003),
}
OLD_NAME, NEW_NAME = "folder/draft", "folder/final"
NEWEST = ("--at", "2100-01-01")
KEYS = (*SIZES, NEW_NAME)
COMPARED = ("key", "version", "size", "removed", "mtime_ns", "mode", "stored_ms")  # the fields of a version


def content(size):
    return Random(size).randbytes(size)


FILES = {NEW_NAME if key == OLD_NAME else key: content(sizes[-1]) for key, sizes in SIZES.items() if key != "removed"}


@dataclass
class Killed:
    """A cluster of three full nodes and a vault that `old` has used, and what it reported before they were killed."""

    release: str
    old: Cli
    vault_address: str
    histories: dict[str, list[dict]] = field(default_factory=dict)

    def on_n1(self, *words):
        return (*words, "--data-dir", self.old.home / "local/n1/data")

    @property
    def sheet(self):
        return self.old.home / "sheet.txt"

    @property
    def source(self):
        """The arguments with which a recovery command reads from the running vault."""
        return self.sheet, "--from", self.vault_address


def pytest_generate_tests(metafunc):
    releases = RELEASES if metafunc.config.option.whole else SAMPLE
    cases = [pytest.param(each, marks=pytest.mark.xdist_group(f"data of {each}")) for each in releases]
    metafunc.parametrize("killed", cases, indirect=True, scope="module")


@pytest.fixture(scope="module")
def killed(request, tmp_path_factory):
    home = tmp_path_factory.mktemp("release")
    killed = Killed(request.param, cli_of(request.param, home), f"127.0.0.1:{draw_base_port()}")
    old, on_n1 = killed.old, killed.on_n1
    assert killed.release in old.ok("--version").decode()
    with local_cluster(old, 3) as cluster:
        old.ok(*on_n1("recovery", "export", killed.sheet))
        if killed.release == "0.1.0":  # it puts no copy on a vault unless every node gets one
            old.ok(*on_n1("settings", "copies", "4"))
        invitation = json.loads(old.ok(*on_n1("invite", "--role", "vault", "--json")))["line"]
        old.ok("join", invitation, "--data-dir", home / "vault", "--listen", killed.vault_address, "--capacity", "1G")
        with node_running(old, home / "vault", listen=killed.vault_address, is_killed=True):
            eventually_sync(lambda: old.ok(*on_n1("peers", "--json")).count(b'"up"') == 3)
            write_history(killed, cluster)
            for name in ("n1", "n2"):
                asyncio.run(cluster.kill(name))
    shutil.copytree(home / "vault", home / "spared vault", ignore=shutil.ignore_patterns("*.sock"))
    return killed


def write_history(killed, cluster):
    """n3 misses the rename, which it must apply as the others did, although a higher level would record more of it."""
    old, on_n1, file = killed.old, killed.on_n1, killed.old.home / "file"
    for key, sizes in SIZES.items():
        for size in sizes:
            file.write_bytes(content(size))
            old.ok(*on_n1("store", file, "--key", key))
    old.ok(*on_n1("rm", "removed"))
    old.ok(*on_n1("recovery", "snapshot"))
    asyncio.run(cluster.kill("n3"))
    old.ok(*on_n1("mv", OLD_NAME, NEW_NAME))
    for key in KEYS:
        versions = map(json.loads, old.ok(*on_n1("history", key, "--json")).splitlines())
        killed.histories[key] = [{name: each[name] for name in COMPARED} for each in versions]
    old.ok(*on_n1("recovery", "snapshot"))
    # The drill would also pass with the first snapshot, so wait until the vault offers one that has the new name.
    probe = ("recovery", "files", *killed.source, *NEWEST, "--only", NEW_NAME, "--to", old.home / "probe")
    eventually_sync(lambda: Cli(old.home).run(*probe), lambda _: (old.home / "probe" / NEW_NAME).exists())
    if killed.release != "0.1.0":  # it has no drill
        eventually_sync(lambda: old.run(*on_n1("recovery", "drill", killed.sheet)), lambda done: not done.returncode)


def assert_has_all_files_and_versions(client, killed):
    eventually_sync(lambda: not client.page_keys().stale)
    assert {entry.key: client.retrieve(entry.key) for entry in client.keys("")} == FILES
    read = set()
    for key, history in killed.histories.items():
        assert [{name: getattr(each, name) for name in COMPARED} for each in client.history(key)] == history
        for each in history:
            if not each["removed"]:
                assert client.retrieve(key, version=each["version"]) == content(each["size"]), each
                read.add(each["size"])
    assert read == {size for sizes in SIZES.values() for size in sizes}


def assert_an_edit_becomes_a_delta(client, release):
    """Assert that compression is as the release left it, and that an edit then has the release's chunks as bases."""
    assert {each.name: each.value for each in client.settings().settings}["compress"] != is_before(release, "0.10.0")
    client.change_setting("compress", 1)
    before, edited = client.stat("chunked", chunk_list=True).chunks, b"edited" + FILES["chunked"]
    client.store("chunked", edited)
    bases = {each.address for each in client.stat("chunked", chunk_list=True).chunks if not each.length}
    assert bases == {each.address for each in before}
    assert client.retrieve("chunked") == edited


def test_a_killed_cluster_with_a_lagging_node_is_upgraded(killed):
    home, cluster = killed.old.home, LocalCluster(killed.old.home / "local")
    with ExitStack() as stack:
        stack.callback(lambda: asyncio.run(cluster.down()))
        for name in ("n3", "n2"):
            asyncio.run(cluster.start(name))
        of_n3 = stack.enter_context(SyncClient.connect(cluster.node("n3").control))
        eventually_sync(lambda: catalog_state(cluster.node("n3").data_dir).level == BASE_LEVEL)
        asyncio.run(cluster.start("n1"))
        stack.enter_context(node_running(Cli(home), home / "vault", listen=killed.vault_address))
        asyncio.run(cluster.wait_ready())
        for node in cluster.nodes():
            with SyncClient.connect(node.control) as client:
                assert_has_all_files_and_versions(client, killed)

        assert_an_edit_becomes_a_delta(of_n3, killed.release)
        eventually_sync(of_n3.health, lambda health: health.state == "HEALTHY")
        assert common_catalog_state(cluster).level == FEATURE_LEVEL
        assert of_n3.layout().placement_groups != is_before(killed.release, "0.13.0"), "the switch moves data"


def test_the_vault_alone_restores_the_cluster(killed, tmp_path):
    new, vault, restored = Cli(tmp_path), killed.old.home / "spared vault", tmp_path / "restored"
    with node_running(killed.old, vault, listen=killed.vault_address):
        new.ok("recovery", "files", *killed.source, *NEWEST, "--to", tmp_path / "files")
        assert files_in(tmp_path / "files") == FILES
        assert read_dfs.main([str(vault), "--sheet", str(killed.sheet), "--to", str(tmp_path / "read")]) == 0
        assert files_in(tmp_path / "read") == FILES

    with node_running(new, vault, listen=killed.vault_address):
        place = ("--data-dir", restored, "--listen", "127.0.0.1:0", "--capacity", "1G")
        new.ok("recovery", "restore", *killed.source, "--yes", *place)
        with node_running(new, restored) as ready, SyncClient.connect(ready["control"]) as client:
            eventually_sync(lambda: [each.liveness for each in client.peers() if each.role == "vault"] == ["up"])
            assert_has_all_files_and_versions(client, killed)
            eventually_sync(lambda: catalog_state(restored).level == FEATURE_LEVEL)
