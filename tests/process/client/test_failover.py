"""Long-running clients fail over to another node when theirs dies, without losing or repeating any write."""

import asyncio
import json

import boto3
import fsspec
from botocore.config import Config

from dfs_tui.cluster.connect import connected
from dfs_tui.cluster.events import NodeReported
from dfs_tui.cluster.source import SystemClock
from tests.process.helpers import client_of, content
from tests.support.cli import Cli
from tests.support.waiting import eventually


async def test_clients_fail_over_when_their_node_is_killed(make_cluster, tmp_path, monkeypatch):
    cluster = await asyncio.to_thread(make_cluster)
    cli, folder = Cli(tmp_path, {"DFS_MDNS": "off"}), tmp_path / "folder"
    folder.mkdir()
    line = await asyncio.to_thread(cli.ok, "invite", "--role", "operator")
    await asyncio.to_thread(cli.ok, "join", line.split()[-1].decode(), "--data-dir", tmp_path / "laptop")
    access = json.loads(await asyncio.to_thread(cli.ok, "access", "create", "test", "--all-buckets", "--json"))
    here = await asyncio.to_thread(cli.ok, "status", "--json")
    peers = sorted(json.loads(here)["peers"], key=lambda peer: peer["name"])
    addresses = [peer["addresses"][0] for peer in peers]
    elsewhere = ("--connect", addresses[0], "--operator-dir", tmp_path / "laptop")

    monkeypatch.setenv("DFS_HOME", str(tmp_path))
    monkeypatch.delenv("DFS_DATA_DIR", raising=False)
    watching = [cli.start("sync", folder, "near", "--watch"), cli.start("sync", folder, "far", "--watch", *elsewhere)]
    serving = cli.start("serve", "s3", "--listen", "127.0.0.1:0")
    shown: list[object] = []
    dashboard = connected(SystemClock(), addresses[0], str(tmp_path / "laptop"))
    showing = asyncio.create_task(dashboard.watch(shown.append))

    async def nodes_shown() -> set[str]:
        return {event.report.name for event in shown if isinstance(event, NodeReported)}

    try:
        assert serving.stdout is not None
        url = json.loads(await asyncio.to_thread(serving.stdout.readline))["url"]
        s3 = boto3.client(
            "s3",
            endpoint_url=url,
            aws_access_key_id=access["access_key_id"],
            aws_secret_access_key=access["secret_access_key"],
            region_name="us-east-1",
            config=Config(s3={"addressing_style": "path"}),
        )
        await asyncio.to_thread(s3.create_bucket, Bucket="buck")
        fs = fsspec.filesystem("dfs", skip_instance_cache=True)
        (folder / "before").write_text("1")
        async with await client_of(cluster, "n2") as other:
            await eventually(lambda: other.stat("near/before"))
            await eventually(lambda: other.stat("far/before"))
            await eventually(nodes_shown, lambda names: names == {"n1"})
            file = await asyncio.to_thread(fs.open, "buck/open", "wb")
            file.write(b"written before")
            large = content(1, 24 * 2**20)
            await asyncio.to_thread(fs.pipe, "buck/large", large)
            body = (await asyncio.to_thread(s3.get_object, Bucket="buck", Key="large"))["Body"]
            begin = await asyncio.to_thread(body.read, 1000)

            await cluster.kill("n1")
            assert begin + await asyncio.to_thread(body.read) == large
            (folder / "after").write_text("2")
            await asyncio.to_thread(s3.put_object, Bucket="buck", Key="put", Body=b"3")
            assert await asyncio.to_thread(fs.cat, "buck/large") == large
            await asyncio.to_thread(file.close)
            await eventually(lambda: other.stat("near/after"))
            await eventually(lambda: other.stat("far/after"))
            await eventually(nodes_shown, lambda names: len(names) >= 2)
            for key in ("near/after", "far/after", "buck/put", "buck/open"):
                assert len([entry async for entry in other.history(key)]) == 1
            assert await other.retrieve("buck/open") == b"written before"
    finally:
        showing.cancel()
        await asyncio.gather(showing, return_exceptions=True)
        for process in (*watching, serving):
            process.terminate()
            await asyncio.to_thread(process.communicate)

    named = ",".join(addresses[:2])
    listed = Cli(tmp_path / "nowhere", {"DFS_CONNECT": named, "DFS_OPERATOR_DIR": str(tmp_path / "laptop")})
    assert b"near/after" in await asyncio.to_thread(listed.ok, "ls", "near/")
