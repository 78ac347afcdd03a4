"""Alerts and heartbeats while a cluster of 0.14.0 or 0.15.0 is upgraded."""

import os

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from dfs_core.client import Client, MemberChange
from dfs_core.client.sync_service.connections import SharedClient
from dfs_core.encoding.synced_folder_messages import ReportFolder
from dfs_core.local import LocalCluster
from dfs_core.model.folder_records import NO_DIRECTORY
from tests.support.cli import draw_base_port
from tests.support.waiting import eventually

from .program import RELEASES
from .program import program as released

NEWS = ("the disk", "all disks", "a synced", "no synced", "resolved")  # how the lines begin that start or end an alert
SHORT_DELAYS = """
from dfs_core.model import incidents
from dfs_core.server.alerts import service
incidents.RESOLVE_AFTER_S = 2
service.SETTLE_S = 5
"""


@pytest.fixture
async def receiver():
    """A web server. Its list `alerts` has the body of each request to /hook, and `pings` the method of each other."""

    async def receive(request):
        if request.path == "/hook":
            server.alerts.append(await request.json())
        else:
            server.pings.append(request.method)
        return web.Response()

    async with RawTestServer(receive) as server:
        server.alerts, server.pings = [], []
        yield server


class Upgrade:
    """A local cluster of 0.15.0 whose nodes can be upgraded. Both versions run with `SHORT_DELAYS`."""

    def __init__(self, place, receiver):
        (place / "sitecustomize.py").write_text(SHORT_DELAYS)
        old_path = os.pathsep.join((str(released(RELEASES["0.15.0"])), str(place)))
        self.old = LocalCluster(place / "local", environment={"PYTHONPATH": old_path})
        self.new = LocalCluster(place / "local", environment={"PYTHONPATH": str(place)})
        self.place, self._receiver = place, receiver
        self._read = 0

    def client(self, name="n1"):
        return Client.connect(self.new.node(name).control)

    async def start(self, nodes):
        await self.old.up(nodes, base_port=draw_base_port())
        async with self.client() as client:
            await client.confirm_recovery()
            await client.change_setting("copies", 1)
            await client.change_setting("out_ms", 5000)
            await client.add_alert("webhook", str(self._receiver.make_url("/hook")))

    async def upgrade(self, name):
        await self.new.stop(name)
        await self.new.start(name)
        await self.new.wait_ready()

    async def coordinate_on(self, name, other):
        """Make `name` the only voter, and so the leader and the coordinator."""
        async with self.client(name) as client:
            nodes = {each.name: each.node for each in (await client.layout()).nodes}
            await client.change_layout([MemberChange(nodes[name], away_s=0), MemberChange(nodes[other], away_s=86_400)])
            await eventually(client.status, lambda status: status.leader == status.node)

    async def report(self, folder, result, error=""):
        async with self.client() as client:
            await SharedClient(client).send(ReportFolder(folder, f"/{folder}", folder, "host", False, result, error))

    async def lose_disk(self, name):
        async with self.client() as client:
            await client.add_disk(self.place / name, 50_000_000)
        (self.place / name).rename(self.place / f"unmounted {name}")

    async def _lines(self):
        texts = (each["text"].removeprefix("dfs: ") for each in self._receiver.alerts[self._read :])
        return [line for text in texts for line in text.splitlines()]

    def skip(self):
        self._read = len(self._receiver.alerts)

    async def has_sent(self, beginning):
        return any(line.startswith(beginning) for line in await self._lines())

    async def news(self):
        """Return the lines that have started or ended an alert since the last call.

        A worker is paused and resumed, and its messages show that all earlier delays have passed.
        """
        for action, words in (("pause", "resync is paused (since"), ("resume", "resync is paused)")):
            async with self.client() as client:
                await client.set_worker("resync", action)
            found = await eventually(self._lines, lambda found, words=words: words in str(found))
        self.skip()
        return [line for line in found if line.startswith(NEWS) and ("disk" in line or "folder" in line)]


@pytest.fixture
async def cluster(tmp_path, receiver):
    cluster = Upgrade(tmp_path, receiver)
    yield cluster
    await cluster.new.down()


@pytest.mark.timeout(400)
async def test_the_open_alerts_and_the_mutes_of_0_15_pass_to_the_things_that_fail_at_the_upgrade(cluster, receiver):
    await cluster.start(1)
    await cluster.report("photos", "waiting", NO_DIRECTORY)
    await cluster.report("letters", "waiting", "a change")
    await eventually(lambda: cluster.has_sent("a synced folder on n1 is waiting"))
    await cluster.lose_disk("first")
    async with cluster.client() as client:
        await eventually(client.status, lambda status: "disk_lost" in [each.kind for each in status.problems])
        await client.mute_alerts("disk_lost", 3600)
    await cluster.news()

    await cluster.upgrade("n1")
    assert await cluster.news() == []
    await cluster.lose_disk("second")
    await eventually(lambda: cluster.has_sent(f"the disk {cluster.place / 'second'} "))
    async with cluster.client() as client:
        await client.remove_disk(cluster.place / "first")
    await eventually(lambda: cluster.has_sent("if the same fails again, its alert (disk_lost) stays muted"))
    assert not any(each["good"] for each in receiver.alerts)
    assert all(each.keys() == receiver.alerts[0].keys() for each in receiver.alerts)


@pytest.mark.timeout(400)
async def test_an_alert_of_0_15_about_a_sleeping_laptop_does_not_end_with_the_upgrade(cluster, receiver):
    await cluster.start(2)
    await cluster.coordinate_on("n1", "n2")
    async with cluster.client() as client:
        await client.change_setting("copies", 2)
        await client.store("photo", os.urandom(200_000))
    await cluster.old.stop("n2")
    await eventually(lambda: cluster.has_sent("AT RISK: intermittent"))
    cluster.skip()
    await cluster.new.restart("n1")
    await cluster.news()
    assert "still wrong: the cluster is AT RISK" in receiver.alerts[-1]["text"]
