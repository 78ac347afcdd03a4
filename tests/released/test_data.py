"""The current version reads all that released versions stored: keys, versions, content, mtimes, modes and settings."""

import asyncio
import contextlib
import json
import os
import sqlite3
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest
from blake3 import blake3
from botocore.exceptions import ClientError

from dfs_core.client import Client, FileVersion
from dfs_core.local import LocalCluster
from tests.process.gateway.conftest import Endpoint, start_endpoint, stop_endpoint
from tests.support.cli import Cli

from ..process.helpers import clients_of, eventually, keys_of
from .archives import WRITTEN, node_running, unpacked
from .client_workload import content
from .make_buckets import BUCKET, LOCKED, RULES, TAGS, UNTIL
from .make_buckets import KEPT as HELD
from .make_renamed import NEW_NAME, OLD_NAME, VERSIONS
from .make_synced import DOCUMENTS, FILM, IMPORTED_KEY, sync_daemon

KEPT, PURGED = ("kept/of-0", "kept/of-700", "kept/of-5000"), ("purged/of-5001", "purged/of-70000")  # held.tar.xz


async def same_versions(client: Client, key: str, versions: list[dict[str, Any]]) -> None:
    """Assert that `key` has exactly these versions, with the recorded attributes and content."""
    found = [entry async for entry in client.history(key)]
    assert len(found) == len(versions), key
    for entry, wanted in zip(reversed(found), versions, strict=True):
        assert {name: getattr(entry, name) for name in wanted if name != "hash"} == {
            name: value for name, value in wanted.items() if name != "hash"
        }, key
        if not wanted["removed"]:
            data = await client.retrieve(key, version=entry.version)
            assert blake3(data).hexdigest() == wanted["hash"], (key, entry.version)
            assert (await client.stat(key, entry.version)).entry.hash == wanted["hash"], (key, entry.version)


async def same_files(cluster: LocalCluster, written: dict[str, list[dict[str, Any]]]) -> None:
    """Assert that every node lists all keys, and check a third of the files through each node."""
    current = {key for key, versions in written.items() if not versions[-1]["removed"]}
    async with clients_of(cluster) as clients:
        for number, client in enumerate(clients):
            assert await keys_of(client) == current
            for key in sorted(written)[number :: len(clients)]:
                await same_versions(client, key, written[key])


async def new_files_work(cluster: LocalCluster) -> None:
    """Assert that files stored, replaced and removed through one node appear that way on the others."""
    async with clients_of(cluster) as (first, *others):
        before = await keys_of(first)
        for data in (b"new", b"newer" * 50_000):
            await first.store("new/file", data)
            for client in others:
                assert await client.retrieve("new/file") == data
        await first.store("sizes/three chunks", b"another")
        assert len([entry async for entry in others[0].history("sizes/three chunks")]) == 2
        await others[0].restore("sizes/three chunks", WRITTEN["stopped"]["sizes/three chunks"][0]["version"])
        await first.remove(["new/file"])
        assert await keys_of(others[-1]) == before


async def compression_is_off(client: Client) -> None:
    assert {entry.name: entry.value for entry in (await client.settings()).settings}["compress"] == 0


async def an_edit_becomes_a_delta(cluster: LocalCluster, key: str) -> None:
    """Assert that compression is off, and that once it is on, an edit of `key` has the release's chunks as bases."""
    async with clients_of(cluster) as (client, other, _):
        await compression_is_off(client)
        old, edited = await client.stat(key, chunk_list=True), b"edited" + await client.retrieve(key)
        await client.change_setting("compress", 1)
        await client.store(key, edited)
        bases = {chunk.address for chunk in (await other.stat(key, chunk_list=True)).chunks if not chunk.length}
        assert bases and bases <= {chunk.address for chunk in old.chunks}
        assert await other.retrieve(key) == edited


async def test_all_that_was_stored_is_there_and_new_files_can_be_stored(cluster):
    await same_files(cluster, WRITTEN["stopped"])
    await new_files_work(cluster)
    async with clients_of(cluster, "n1") as (client,):
        settings = {entry.name: entry.value for entry in (await client.settings()).settings}
        assert (settings["copies"], settings["chunk_bytes"], settings["out_ms"]) == (4, 65_536, 15_000)


async def test_a_vault_and_an_operator_from_the_release_are_still_members(cluster, home):
    addresses = [node.listen for node in cluster.nodes()]
    with node_running(Cli(home), home / "vault", *addresses) as vault:
        async with await Client.connect_tls(home / "operator", addresses[1]) as operator:
            peers = await eventually(
                operator.peers, lambda peers: {"up"} == {each.liveness for each in peers} - {"self"} and len(peers) == 4
            )
            assert {peer.role for peer in peers if peer.node == vault["node_id"]} == {"vault"}
            stored = await operator.store("by the operator", b"x" * 5000)
            assert stored.copies >= 3
        await an_edit_becomes_a_delta(cluster, "history/copy")


async def test_the_features_of_later_releases_work_on_the_data_of_the_first(tmp_path):
    """Each needs a higher feature level. At the old one, the catalog would ignore the limits of the access key."""
    cluster = LocalCluster(await asyncio.to_thread(unpacked, "stopped", tmp_path) / "local")
    try:
        await cluster.up(3)
        async with clients_of(cluster, "n2", "n3") as (client, other):
            key = await client.create_access("reader", read_only=True, buckets=["sizes", "history"])
            assert await other.find_access(key.access_key_id) == key
            assert (key.read_only, len(key.buckets)) == (True, 2)

            parts = [entry async for entry in client.keys("sizes/")]
            contents = [await client.retrieve(part.key) for part in parts]
            await client.set_quota("sizes", 10**9)
            assert [each.used_bytes for each in await other.quotas()] == [sum(map(len, contents))]
            link = (await client.create_link(key.access_key_id, "sizes/", 3600)).link
            assert [each.id for each in await other.list_links()] == [link.id]

            await client.compose(
                "whole", [FileVersion(part.key, part.version) for part in parts], attributes={"a": "b"}
            )
            await client.remove("sizes", prefix=True, purge=True)
            assert await other.retrieve("whole") == b"".join(contents)
            assert (await other.stat("whole")).entry.attributes == {"a": "b"}
    finally:
        await cluster.down()


async def test_after_a_power_cut_all_that_was_acknowledged_is_there(tmp_path):
    home = await asyncio.to_thread(unpacked, "killed", tmp_path)
    cluster = LocalCluster(home / "local")
    try:
        await cluster.up(3)
        await same_files(cluster, WRITTEN["killed"])
        await new_files_work(cluster)
    finally:
        await cluster.down()


async def test_packs_and_chunks_under_a_deletion_hold_are_intact(tmp_path):
    home = await asyncio.to_thread(unpacked, "held", tmp_path)
    cli, cluster, vault = Cli(home), LocalCluster(home / "local"), home / "vault"
    past = ("recovery", "files", home / "local" / "recovery-sheet.txt", "--from", vault)
    state = json.loads(await asyncio.to_thread(cli.ok, *past, "--json"))
    at = datetime.fromtimestamp(state["since_ms"] / 1000 + 1).isoformat(" ", "seconds")
    await asyncio.to_thread(cli.ok, *past, "--at", at, "--to", tmp_path / "back")
    for key in KEPT + PURGED:
        assert (tmp_path / "back" / key).read_bytes() == content(key)
    try:
        await cluster.up(1)
        with node_running(cli, vault, cluster.node("n1").listen):
            async with await Client.connect(data_dir=vault) as client:
                assert (await client.held()).chunks >= len(PURGED)
            async with clients_of(cluster) as (client,):
                assert await keys_of(client) == set(KEPT)
                await compression_is_off(client)
                for key in KEPT:
                    assert await client.retrieve(key) == content(key)
                stored = await eventually(
                    lambda: client.store(PURGED[0], content(PURGED[0])), lambda it: it.copies == 2
                )
                assert await client.retrieve(stored.key) == content(PURGED[0])
    finally:
        await cluster.down()


async def test_a_witness_and_locked_objects_are_intact(tmp_path):
    """One of the two full nodes stays offline, so the majority depends on the witness."""
    home = await asyncio.to_thread(unpacked, "buckets", tmp_path)
    cli, cluster = Cli(home), LocalCluster(home / "local")
    await cluster.start("n1")
    try:
        with node_running(cli, home / "vault", cluster.node("n1").listen):
            await eventually(lambda: _leader(cluster), bool)
            async with clients_of(cluster, "n1") as (client,):
                await compression_is_off(client)
            endpoint, url = await asyncio.to_thread(start_endpoint, cli)
            try:
                await asyncio.to_thread(_same_bucket, Endpoint(url, *json.loads((home / "access.json").read_text())))
            finally:
                await asyncio.to_thread(stop_endpoint, endpoint)
    finally:
        await cluster.down()


async def _leader(cluster: LocalCluster) -> str:
    async with clients_of(cluster, "n1") as (client,):
        return (await client.status()).leader


def _same_bucket(endpoint: Endpoint) -> None:
    s3 = endpoint.client()
    assert s3.get_bucket_lifecycle_configuration(Bucket=BUCKET)["Rules"] == RULES["Rules"]
    found = s3.list_object_versions(Bucket=BUCKET)
    assert [marker["Key"] for marker in found["DeleteMarkers"]] == sorted((LOCKED[0], HELD[0]))
    for version in found["Versions"]:
        which = {"Bucket": BUCKET, "Key": version["Key"], "VersionId": version["VersionId"]}
        stored = s3.get_object(**which)
        assert (version["Key"], stored["Body"].read()) in (LOCKED, HELD)
        assert s3.get_object_tagging(**which)["TagSet"] == TAGS
        assert stored.get("ObjectLockRetainUntilDate", UNTIL) == UNTIL
        with pytest.raises(ClientError, match="AccessDenied"):
            s3.delete_object(**which)
    assert len(found["Versions"]) == 2


async def test_folder_copies_imported_keys_and_synced_folders_of_0_8_0_are_intact(tmp_path):
    """Starts three nodes and the sync service."""
    home = await asyncio.to_thread(unpacked, "synced", tmp_path)
    cluster = LocalCluster(home / "local")
    try:
        await cluster.up(3)
        async with clients_of(cluster, "n1") as (client,):
            assert await client.retrieve(FILM[0]) == FILM[1]
            assert [folder.copies for folder in (await client.copies("Films")).folders] == [2]
            assert (await client.find_access(IMPORTED_KEY[0])).secret_access_key == IMPORTED_KEY[1]
            await compression_is_off(client)
            await _sync_continues(home, client)
    finally:
        await cluster.down()


@pytest.mark.parametrize("state", ["renamed", "upgraded"], ids=["0.9.0", "0.10.0"])
async def test_renamed_files_skipped_numbers_and_synced_folders_are_intact(tmp_path, state):
    """Starts three nodes and the sync service."""
    home = await asyncio.to_thread(unpacked, state, tmp_path)
    cluster = LocalCluster(home / "local")
    try:
        await cluster.up(3)
        async with clients_of(cluster, "n1") as (client,):
            earlier = [entry async for entry in client.history(NEW_NAME) if entry.key == OLD_NAME and not entry.removed]
            assert [await client.retrieve(NEW_NAME, version=each.version) for each in earlier[::-1]] == [*VERSIONS]
            skipped = (await client.status()).versions_lost[0]
            assert skipped.last < (await client.stat("Documents/kept")).entry.version
            await compression_is_off(client)
            await _sync_continues(home, client)
    finally:
        await cluster.down()


async def _sync_continues(home: Path, client: Client) -> None:
    """Deletions propagate only if the state of the last sync is still read; without it, both files would return."""
    cli, documents = Cli(home), _relocate_synced_folder(home)
    (status_file,) = (home / "client" / "synced").glob("*.state")
    listed = json.loads(cli.run("folder", "list", "--json").stdout)
    assert listed.keys() >= {*json.loads(status_file.read_text()), "path", "key", "direction", "delete"}
    (documents / "deleted-here").unlink()
    (documents / "edited").write_bytes(b"another text")
    await client.remove("Documents/deleted-there")

    async def both_sides() -> tuple[set[str], dict[str, bytes]]:
        entries = [entry async for entry in client.keys("Documents/")]
        on_disk = {path.name for path in documents.iterdir()}
        return on_disk, {each.key: await client.retrieve(each.key) for each in entries}

    in_cluster = {"Documents/kept": DOCUMENTS["kept"], "Documents/edited": b"another text"}
    with sync_daemon(cli):
        await eventually(both_sides, lambda found: found == ({"kept", "edited"}, in_cluster))


def _relocate_synced_folder(home: Path) -> Path:
    """Point the folder list at the unpacked directory, and rename its sync state as the release would have named it."""
    documents, config = (home / "Documents").resolve(), home / "client" / "synced" / "folders.json"
    (folder,) = json.loads(config.read_text())
    config.write_text(json.dumps([{**folder, "path": str(documents)}]))
    (state,) = (home / "client" / "sync").iterdir()
    with contextlib.closing(sqlite3.connect(state / "agreed.sqlite")) as database, database:
        database.execute("DELETE FROM mounts")  # on another file system, sync would ask before it deletes
        for key, mtime_ns in database.execute("SELECT key, mtime_ns FROM agreed"):
            os.utime(home / key.decode(), ns=(mtime_ns, mtime_ns))  # tar has rounded them
    state.rename(state.with_name(blake3(f"{folder['cluster']}\0{documents}\0Documents".encode()).hexdigest()[:32]))
    return documents


async def test_a_recovery_sheet_and_a_vault_from_the_release_restore_every_file(tmp_path):
    home, new = await asyncio.to_thread(unpacked, "stopped", tmp_path), tmp_path / "new"
    cli, sheet = Cli(home), home / "local" / "recovery-sheet.txt"
    with node_running(cli, home / "vault") as vault:
        where = ("--data-dir", new, "--from", vault["listen"], "--listen", "127.0.0.1:0")
        restored = await asyncio.to_thread(cli.ok, "recovery", "restore", sheet, *where, "--yes", "--json")
        assert json.loads(restored).keys() >= {"node_id", "cluster_id", "data_dir"}
        with node_running(cli, new) as node:
            async with await Client.connect(node["control"]) as client:
                await eventually(client.status, lambda status: status.leader == status.node)
                await eventually(client.peers, lambda peers: "up" in {peer.liveness for peer in peers})
                for key, versions in WRITTEN["stopped"].items():
                    await same_versions(client, key, versions)
