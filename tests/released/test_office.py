"""The current version carries on with the locked cluster and the laptops that 0.18.0 left (`make_office.py`)."""

import json
import sqlite3
import tarfile
from contextlib import ExitStack, closing, contextmanager

import pytest

from dfs_core.client import SyncClient
from dfs_core.reader import read_dfs
from dfs_core.transport.control_socket import find_control_socket
from tests.support.waiting import eventually_sync
from tests.unit.reader.stored_cluster import files_in

from .archives import HERE, move_sync_base
from .make_office import AUTHORS, FILES, FULL_NODES, PORTS, RECORDED_IN, SALARIES, SYNCED, command_line, started, sync
from .program import extract

pytestmark = [pytest.mark.needs("sqlite3mc", "tmpfs"), pytest.mark.xdist_group("office")]  # the ports are fixed


@pytest.fixture
def office(tmp_path):
    """The directory with the unpacked machines, whose sync bases are as if the release had run there."""
    with tarfile.open(HERE / "office.tar.xz") as archive:
        extract(archive, tmp_path)
    top = tmp_path.resolve() / "office"
    cluster = json.loads((top / "facts.json").read_text())["cluster"]
    for name, folder in SYNCED.items():
        move_sync_base(top / name, cluster, folder, RECORDED_IN / name / folder, top / name / folder)
    return top


@contextmanager
def powered_on(office):
    """Start the full nodes at once, since none opens alone, and yield a client of the desk."""
    with ExitStack() as stack:
        nodes = []
        for name in FULL_NODES:
            node = command_line(office, name).start("node", "--listen", f"127.0.0.1:{PORTS[name]}")
            stack.callback(node.communicate)
            stack.callback(node.terminate)
            nodes.append(node)
        ready = [json.loads(node.stdout.readline()) for node in nodes]
        client = stack.enter_context(SyncClient.connect(ready[0]["control"]))
        eventually_sync(lambda: not client.page_keys().stale)
        yield client


def stored_files(client):
    return {each.key: client.retrieve(each.key) for each in client.keys("") if read_dfs.FOLDER_ENTRY not in each.key}


def test_the_machines_open_each_other_and_have_the_files_and_their_authors(office):
    with powered_on(office) as client:
        assert client.status().cluster_lock.state == "locked"
        assert stored_files(client) == FILES
        assert {key: [each.author for each in client.history(key)] for key in AUTHORS} == AUTHORS


def test_the_sheet_opens_one_machine(office):
    command_line(office, "desk").ok("unlock", given=(office / "sheet.txt").read_bytes())
    with started(office, "desk") as ready, SyncClient.connect(ready["control"]) as client:
        assert stored_files(client) == FILES


def test_the_limited_operator_keeps_its_limit(office):
    with powered_on(office):
        intern = command_line(office, "intern")
        assert intern.ok("ls").decode().splitlines() == sorted(key for key in FILES if key.startswith("shared/"))
        assert intern.run("cat", SALARIES).returncode != 0
        assert command_line(office, "laptop").ok("cat", SALARIES) == FILES[SALARIES]


@pytest.mark.parametrize("name", SYNCED)
def test_the_sync_continues_and_follows_a_purge(office, name):
    """Without its checkpoint, the sync would take the purged file for lost, and store it again."""
    folder = SYNCED[name]
    directory = office / name / folder
    (directory / "deleted-here").unlink()
    (directory / "edited").write_bytes(b"another text")
    with powered_on(office) as client:
        command_line(office, "desk").ok("rm", "--purge", "--yes", f"{folder}/purged")
        done = sync(office, name)
        assert done.returncode == 0, done.stderr
        stored = {key.removeprefix(f"{folder}/"): data for key, data in stored_files(client).items() if folder in key}
    assert files_in(directory) == stored
    assert stored.keys() - {"scan"} == {"edited", "kept"} and stored["edited"] == b"another text"


def base_id(home):
    (path,) = home.rglob("agreed.sqlite")
    with closing(sqlite3.connect(path)) as database:
        return database.execute("SELECT id FROM identity").fetchone()[0]


def test_a_purge_is_followed_through_another_node_after_a_sync_without_changes(office):
    """The release has left the checkpoints only in the state of the desk. The new level waits for the vault."""
    with powered_on(office) as client, started(office, "vault"):
        for name in SYNCED:
            assert sync(office, name).returncode == 0
        with SyncClient.connect(find_control_socket(office / "attic")) as attic:
            eventually_sync(lambda: all(attic.sync_checkpoint(base_id(office / name)) for name in SYNCED))
        client.remove([f"{folder}/purged" for folder in SYNCED.values()], purge=True)
        for name, folder in SYNCED.items():
            done = sync(office, name, "attic")
            assert done.returncode == 0, done.stderr
            assert not (office / name / folder / "purged").exists()
