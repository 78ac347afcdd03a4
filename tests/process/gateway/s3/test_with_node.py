"""An S3 gateway fails over between nodes, and one that a node has started exits with that node."""

import asyncio
import os
import signal
import socket
import urllib.request
from functools import partial
from pathlib import Path

import pytest

from dfs_core.client import Client
from dfs_core.local.process import start_mark
from dfs_core.server.config import NodeConfig
from dfs_core.server.s3_process import GatewayProcess
from tests.process.gateway.conftest import Endpoint, create_access, got, start_endpoint, stop_endpoint
from tests.process.helpers import paused
from tests.support.cli import Cli, draw_base_port
from tests.support.waiting import eventually, eventually_sync


async def answers(port: int) -> bool:
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=5) as connection:
            connection.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
            return b"AccessDenied" in connection.recv(4096)
    except ConnectionError:
        return False


@pytest.mark.smoke
async def test_the_s3_gateway_of_a_node_exits_with_the_node(make_cluster, webhook):
    """Also checks that the node serves metrics and that its gateway sends event notifications."""
    port = draw_base_port()
    url, events = webhook
    environment = {"DFS_S3": f"127.0.0.1:{port}", "DFS_S3_EVENTS": url, "DFS_METRICS": str(port + 1)}
    cluster = await asyncio.to_thread(partial(make_cluster, 1, **environment))
    (node,) = cluster.nodes()
    await eventually(lambda: answers(port))
    async with await Client.connect(node.control) as client:

        async def listed() -> bool:
            return [peer.gateways for peer in await client.peers()] == [[f"http://127.0.0.1:{port}"]]

        await eventually(listed)

        async def is_notified() -> bool:
            await client.store("box/k", b"")
            return bool(events)

        await eventually(is_notified)
    with await asyncio.to_thread(urllib.request.urlopen, f"http://127.0.0.1:{port + 1}/metrics") as metrics:
        assert b"dfs_leads 1.0" in metrics.read()
    assert node.pid is not None
    os.kill(node.pid, signal.SIGKILL)
    await eventually(lambda: answers(port), lambda there: not there)


async def test_a_node_keeps_plain_http_beside_https(make_cluster):
    port = draw_base_port()
    environment = {"DFS_S3": f"127.0.0.1:{port}", "DFS_S3_NAMES": "localhost", "DFS_S3_HTTP": f"127.0.0.1:{port + 1}"}
    await asyncio.to_thread(partial(make_cluster, 1, **environment))
    await eventually(lambda: answers(port + 1))
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
        connection.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert b"accepts only HTTPS" in connection.makefile("rb").read()


def test_a_gateway_fails_over_and_reports_whether_the_cluster_is_writable(make_cluster, tmp_path):
    cluster, cli = make_cluster(), Cli(tmp_path)
    process, url = start_endpoint(cli)
    endpoint = Endpoint(url, *create_access(cli, "tests", "--all-buckets"))
    s3, health = endpoint.client(), "minio/health/ready"
    k = {"Bucket": "bucket", "Key": "k"}
    try:
        s3.create_bucket(Bucket="bucket")
        s3.put_object(**k, Body=b"x")
        with paused(cluster, "n1"):  # its sockets stay open, but it does not respond
            assert s3.get_object(**k)["Body"].read() == b"x"
            s3.put_object(**k, Body=b"yy")
        asyncio.run(cluster.stop("n1"))
        assert s3.get_object(**k)["Body"].read() == b"yy"
        eventually_sync(lambda: got(endpoint, health)[0] == 200)  # it waits only half a second for a majority
        asyncio.run(cluster.stop("n2"))
        eventually_sync(lambda: got(endpoint, health)[0] == 503)
        asyncio.run(cluster.start("n2"))
        eventually_sync(lambda: got(endpoint, health)[0] == 200)
    finally:
        stderr = stop_endpoint(process)
    assert "Traceback" not in stderr


async def test_a_node_reports_why_its_gateway_fails_until_the_gateway_runs(make_cluster, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        cluster = await asyncio.to_thread(partial(make_cluster, 1, DFS_S3=address))
        (node,) = cluster.nodes()

        async def alarms() -> list[str]:
            async with await Client.connect(node.control) as client:
                return (await client.status()).alarms

        await eventually(alarms)
        reason = f"the S3 gateway is not running: the setting s3: cannot listen on {address}: another program uses"
        for command in ("status", "doctor"):
            ended = await asyncio.to_thread(partial(Cli(tmp_path).run, command, "--control", str(node.control)))
            assert reason in " ".join(ended.stdout.decode().split())
    await eventually(alarms, lambda found: not found)


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({"s3": "", "drive": "127.0.0.1:0", "drive_certificate": "/"}, "drive is not running: the setting drive_cert"),
        ({"s3_certificate": "missing.pem"}, "the setting s3_certificate: missing.pem: cannot load"),
    ],
)
async def test_the_alarm_of_a_gateway_names_the_wrong_setting(tmp_path, settings, reason):
    alarms: asyncio.Queue[str] = asyncio.Queue()
    async with GatewayProcess(NodeConfig(data_dir=tmp_path, **{"s3": "127.0.0.1:0", **settings})).running(
        alarms.put_nowait
    ):
        assert reason in await alarms.get()


@pytest.mark.needs("linux")
async def test_a_frozen_gateway_ends_with_its_node_and_frees_its_port(tmp_path):
    """It takes the ten seconds that the process gets to end by itself."""
    alarms: asyncio.Queue[str] = asyncio.Queue()
    children = Path(f"/proc/self/task/{os.getpid()}/children")
    before = set(children.read_text().split())
    async with GatewayProcess(NodeConfig(data_dir=tmp_path, s3="127.0.0.1:0")).running(alarms.put_nowait):
        await alarms.get()  # it runs, and finds no node
        (pid,) = map(int, set(children.read_text().split()) - before)
        os.kill(pid, signal.SIGSTOP)
    await eventually(lambda: asyncio.to_thread(start_mark, pid), lambda mark: mark is None)
