"""Older releases never give a kind of access key that they do not know more rights than it has."""

import asyncio
import json

import aiohttp
import pytest
from botocore.exceptions import ClientError

from dfs_core.client import DfsError, InvalidInput
from dfs_core.local import LocalCluster
from tests.support.cli import Cli, draw_base_port
from tests.support.drive import Visitor, serving

from ..process.gateways.conftest import Endpoint, start_endpoint, stop_endpoint
from ..process.helpers import clients_of, eventually
from .make_compressed import ACCESS_KEYS
from .test_compression import environment_of


@pytest.mark.parametrize("release", ["0.8.0", "0.9.0"])
async def test_older_nodes_prevent_such_keys_and_older_gateways_refuse_them(tmp_path, release):
    """Starts a node of each version, and then the release's command line and S3 gateway."""
    old, new = LocalCluster(tmp_path / "local", environment=environment_of(release)), LocalCluster(tmp_path / "local")
    try:
        await old.up(1, base_port=draw_base_port())
        await new.add()
        async with clients_of(new) as (of_old, of_new):
            await of_old.store("bucket/a", b"private")
            for client in (of_old, of_new):
                for name, permissions in ACCESS_KEYS.items():
                    with pytest.raises(DfsError, match=r"older|upgrade"):
                        await client.create_access(name, **permissions)
            await of_old.create_access("backup")
            await of_old.create_access("plain", key_id="backup", secret="secret")
            with pytest.raises(InvalidInput, match="matches two"):
                await of_old.revoke_access("backup")
            await of_old.revoke_access("backup", by="name")
            assert [key.name for key in await of_old.list_access()] == ["plain"]

        await new.stop("n1")
        await new.start("n1")
        await new.wait_ready()
        cli = Cli(tmp_path)
        await eventually(
            lambda: asyncio.to_thread(cli.run, "access", "create", "first", "--write-only"),
            lambda done: not done.returncode,
        )
        async with clients_of(new, "n1") as (client,):
            for name, permissions in ACCESS_KEYS.items():
                await client.create_access(name, key_id=name, secret="secret", **permissions)
            await client.create_access("backup")
        await asyncio.to_thread(_use_with, Cli(tmp_path, environment_of(release)))
    finally:
        await new.down()


async def test_the_last_release_gives_a_key_for_objects_no_more_rights(tmp_path):
    """Creates the key on today's node, and uses it through a node and a gateway of 0.10.0."""
    environment = environment_of("0.10.0")
    old, new = LocalCluster(tmp_path / "local", environment=environment), LocalCluster(tmp_path / "local")
    try:
        await old.up(1, base_port=draw_base_port())
        await new.add()
        async with clients_of(new) as (of_old, of_new):
            await of_old.store("bucket/a", b"private")
            with pytest.raises(DfsError, match=r"older|upgrade"):
                await of_old.create_access("app", objects_only=True)
            await of_new.create_access("app", key_id="app", secret="secret", objects_only=True)
        await asyncio.to_thread(_use_key_for_objects, Cli(tmp_path, environment))
    finally:
        await new.down()


def _use_key_for_objects(cli: Cli) -> None:
    process, url = start_endpoint(cli)
    try:
        s3 = Endpoint(url, "app", "secret").client()
        s3.put_object(Bucket="bucket", Key="a", Body=b"new")
        for call, arguments in (
            (s3.put_bucket_versioning, {"VersioningConfiguration": {"Status": "Enabled"}}),
            (s3.put_object_acl, {"Key": "a", "ACL": "public-read"}),
            (s3.delete_object, {"Key": "a", "VersionId": "null"}),
        ):
            with pytest.raises(ClientError, match="AccessDenied"):
                call(Bucket="bucket", **arguments)
    finally:
        stop_endpoint(process)


def _use_with(cli: Cli) -> None:
    assert b"matches two" in cli.run("access", "revoke", "backup").stderr
    listed = {key["name"]: key for key in map(json.loads, cli.ok("access", "list", "--json").splitlines())}
    assert [listed[name]["bucket"] for name in ACCESS_KEYS] == [
        "n/a (write-only: other)",
        "other/, third/",
        "n/a (policy)",
    ]
    process, url = start_endpoint(cli)
    try:
        assert Endpoint(url, "backup", "secret").client().get_object(Bucket="bucket", Key="a")["Body"].read()
        for name in ACCESS_KEYS:
            with pytest.raises(ClientError, match="too old to enforce"):
                Endpoint(url, name, "secret").client().get_object(Bucket="bucket", Key="a")
    finally:
        stop_endpoint(process)


async def test_a_node_of_0_12_prevents_links_and_its_programs_take_none_for_a_key(tmp_path):
    environment = environment_of("0.12.0")
    old, new = LocalCluster(tmp_path / "local", environment=environment), LocalCluster(tmp_path / "local")
    try:
        await old.up(1, base_port=draw_base_port())
        await new.add()
        async with clients_of(new) as clients, aiohttp.ClientSession() as http:
            await clients[0].store("box/a", b"private")
            key = await clients[0].create_access("anna")
            for client in clients:
                async with serving(client) as url:
                    member = Visitor(http, url, key)
                    assert (await member("GET", "", query="links")).json["links"] == []
                    refusal = await member("POST", "box/", query="share=60")
                    assert refusal.status == 409 and b"on every node" in refusal.body

        await new.stop("n1")
        await new.start("n1")
        await new.wait_ready()
        async with clients_of(new, "n1") as (client,):
            await eventually(lambda: client.create_link(key.access_key_id, "box/", 3600))
        listed = await asyncio.to_thread(Cli(tmp_path, environment).ok, "access", "list", "--json")
        assert [json.loads(line)["name"] for line in listed.splitlines()] == ["anna"]
    finally:
        await new.down()
