"""The current version carries on with the disks, vault, jobs and folders that release 0.11.0 left (`make_disks.py`)."""

import asyncio
import json
import os
import sqlite3
from contextlib import closing
from datetime import datetime
from pathlib import Path

import pytest
from blake3 import blake3

from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.local import LocalCluster
from tests.support.cli import Cli
from tests.support.waiting import eventually

from ..process.helpers import clients_of, keys_of
from .archives import node_running, unpacked
from .make_disks import (
    BACKUP,
    CARD,
    DISKS,
    DOWNLOADS,
    PACKED,
    PURGED,
    SYNCED,
    add_restore_point,
    dashboard_transfers,
    receipts_of,
    rename_sync_bases,
)
from .make_synced import sync_daemon
from .recording import HOME_MARK, replace_path

BRANCH = "project/.git/refs/heads/topic"
RENAMED = "work/kept"  # `change` renames its directory


@pytest.fixture
def old_home(tmp_path, monkeypatch):
    """The unpacked home directory, with paths, attributes and inode numbers as if the release had run in it."""
    home = unpacked("disks", tmp_path.resolve())
    facts = json.loads((home / "facts.json").read_text())
    monkeypatch.setenv("DFS_HOME", str(home))
    replace_path(home, HOME_MARK, bytes(home))
    inodes = {}
    for name, (inode, mode, mtime_ns) in facts["attributes"].items():
        (home / name).chmod(mode)
        os.utime(home / name, ns=(mtime_ns, mtime_ns))
        inodes[inode] = (home / name).stat().st_ino % 2**63
    for directory in rename_sync_bases(home, facts["cluster"], HOME_MARK, bytes(home)):
        with closing(sqlite3.connect(directory / "agreed.sqlite")) as database, database:
            database.create_function("unpacked", 1, inodes.__getitem__)
            database.execute("UPDATE excluded SET inode = unpacked(inode), parent = unpacked(parent)")
            database.execute("DELETE FROM mounts")  # on another file system, sync would ask before it deletes
    return home


@pytest.fixture
def facts(old_home):
    return json.loads((old_home / "facts.json").read_text())


@pytest.fixture
async def client(old_home):
    """A client of the full node. The vault is off, so all content comes from the node's own disks."""
    cluster = LocalCluster(old_home / "local")
    try:
        await cluster.start("n1")
        async with clients_of(cluster) as (client,):
            await eventually(client.status, lambda status: status.leader)
            yield client
    finally:
        await cluster.down()


def hashes_in(directory: Path) -> dict[str, str]:
    files = filter(Path.is_file, directory.rglob("*"))
    return {str(path.relative_to(directory)): blake3(path.read_bytes()).hexdigest() for path in files}


async def stored_hashes(client):
    return {
        key: blake3(await client.retrieve(key)).hexdigest() for key in await keys_of(client) if not is_folder_key(key)
    }


@pytest.mark.smoke
async def test_all_disks_and_files_are_intact_and_the_scrub_is_repeated(old_home, facts, client):
    disks = await client.disks()
    assert [Path(disk.path).name for disk in disks] == ["data", *DISKS]
    assert all(disk.state == "working" and disk.chunks > 0 for disk in disks)
    assert await stored_hashes(client) == facts["hashes"]
    old_passes, _ = facts["scrub"]
    after = await eventually(client.scrub, lambda status: status.tours > old_passes)
    assert after.last_checked > 0 == after.last_skipped
    assert (after.last_damaged, after.missing, after.catalog) == (0, 0, "")

    await client.remove_disk(old_home / DISKS[0])
    await eventually(client.disks, lambda left: len(left) == 2)
    assert await stored_hashes(client) == facts["hashes"]


def test_the_vault_alone_restores_the_files_of_both_restore_points(old_home, facts, tmp_path):
    def restored(receipt):
        target = tmp_path / str(receipt["number"])
        at = datetime.fromtimestamp(receipt["completed_ms"] / 1000 + 1).isoformat(" ", "seconds")
        sheet = old_home / "local/recovery-sheet.txt"
        Cli(old_home).ok("recovery", "files", sheet, "--from", old_home / "vault", "--at", at, "--to", target)
        return hashes_in(target)

    for found, recorded in zip(receipts_of(old_home / "vault"), facts["receipts"], strict=True):
        assert found.items() >= recorded.items()
    assert restored(facts["receipts"][0]) == facts["hashes"]
    first = {key: blake3(content).hexdigest() for key, content in (*PACKED.items(), PURGED)}
    assert restored(facts["first receipt"]) == first


async def test_the_vault_adds_a_restore_point(old_home, client):
    vault = old_home / "vault"
    with node_running(Cli(old_home), vault, (await client.status()).listen):
        await client.store("new", b"new")
        await add_restore_point(client, vault)
        assert receipts_of(vault)[0]["is_intact"]


async def test_the_dashboard_continues_an_upload_and_a_download(old_home, client):
    transfers = await dashboard_transfers(client, old_home)
    download, upload = sorted(transfers.jobs.values(), key=lambda job: job.state.direction)
    assert (upload.state.files_done, download.state.files_done) == (2, 1)

    assert await transfers.store(upload.work, name=upload.row)
    for key in CARD:
        assert await client.retrieve(key) == key.encode()
        assert len([entry async for entry in client.history(key)]) == 1

    await transfers.retrieve_all(download.work, download.row)
    fetched = {f"fetched/{path.name}": path.read_bytes() for path in (old_home / "fetched").iterdir()}
    assert fetched == {name: PACKED[key] for key, name in DOWNLOADS.items()}
    assert not list(old_home.glob("dashboard-jobs/*/*"))


async def test_a_continued_upload_keeps_later_changes_and_adds_no_file_that_may_have_been_deselected(old_home, client):
    transfers = await dashboard_transfers(client, old_home)
    (upload,) = (job for job in transfers.jobs.values() if job.state.direction == "store")
    edited, purged = upload.job.done
    await client.store(edited, b"newer")
    await client.remove(purged, purge=True)
    (old_home / "card/private").touch()
    await transfers.store(upload.work, name=upload.row)
    await transfers.close()
    stored = {entry.key: await client.retrieve(entry.key) async for entry in client.keys("card/")}
    assert stored == {edited: b"newer", "card/failed/3": b"card/failed/3"}


def change(directory: Path, hashes: dict[str, str]) -> dict[str, str]:
    """Edit a file, delete a branch, and rename the directory of an excluded file. Return the hashes to expect."""
    (directory / "Documents/edited").write_bytes(b"another text")
    (directory / BRANCH).unlink()
    (directory / "work").rename(directory / "office")
    expected = dict(hashes)
    expected[f"{directory.name}/Documents/edited"] = blake3(b"another text").hexdigest()
    expected[f"{directory.name}/office/kept"] = hashes[f"{directory.name}/{RENAMED}"]
    del expected[f"{directory.name}/{BRANCH}"]
    return expected


async def test_a_backup_continues_with_its_repository_and_exclusions(old_home, facts, client):
    expected = change(old_home / BACKUP, facts["hashes"])
    done = await asyncio.to_thread(Cli(old_home).run, "put", "-r", old_home / BACKUP)
    assert all(name in done.stderr for name in (b"office", b"/tax.pdf", b"/trip"))
    assert await stored_hashes(client) == expected
    assert not [key for key in expected if key.endswith((".pdf", ".jpg", "private"))]


async def test_a_synced_folder_continues_with_its_repository_and_exclusions(old_home, facts, client):
    """Deletions propagate only if the state of the last sync is still read."""
    directory = old_home / SYNCED
    expected = change(directory, facts["hashes"])
    repository = hashes_in(directory / "project")
    await client.remove(f"{SYNCED}/Documents/deleted")
    del expected[f"{SYNCED}/Documents/deleted"]
    del expected[f"{SYNCED}/{RENAMED}"]
    with sync_daemon(Cli(old_home)):
        await eventually(lambda: stored_hashes(client), lambda found: found == expected)
        await eventually(lambda: asyncio.to_thread((directory / "Documents/deleted").exists), lambda exists: not exists)
    assert await stored_hashes(client) == expected
    assert hashes_in(directory / "project") == repository
    assert hashes_in(directory).keys() >= {"Documents/tax.pdf", "Pictures/trip/1.jpg", "office/private"}
