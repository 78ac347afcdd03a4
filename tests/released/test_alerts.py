"""The open alerts and the mutes that 0.15.0 has stored keep their meaning after the upgrade."""

import asyncio
import json
import os
from contextlib import ExitStack

import pytest

from dfs_core.client import SyncClient
from dfs_core.local import LocalCluster
from dfs_core.model.folder_records import NO_DIRECTORY
from tests.process.gateway.conftest import webhook
from tests.support.cli import Cli
from tests.support.waiting import eventually_sync

from .old_programs import cli_of, local_cluster, run_script

__all__ = ["webhook"]

pytestmark = [pytest.mark.needs("history"), pytest.mark.timeout(400)]

RELEASE = "0.15.0"
NEWS = ("the disk", "all disks", "a synced", "no synced", "resolved")  # how the lines begin that start or end an alert
SHORT_DELAYS = """
from dfs_core.model import incidents
from dfs_core.server.alerts import service
incidents.RESOLVE_AFTER_S = 2
service.SETTLE_S = 5
"""
REPORT_WAITING_FOLDER = """
import asyncio, sys
from dfs_core.client import Client
from dfs_core.client.sync_service.connections import Connection
from dfs_core.encoding.synced_folder_messages import ReportFolder

async def report(control, folder, error):
    async with Client.connect(control) as client:
        report = ReportFolder(folder, f"/{folder}", folder, "host", False, "waiting", error)
        await Connection(client).send(report)

asyncio.run(report(*sys.argv[1:]))
"""


class Upgrade:
    """A local cluster of 0.15.0 with a webhook. `dfs` runs the release of n1. Both releases have `SHORT_DELAYS`."""

    def __init__(self, place, webhook, stack):
        (place / "sitecustomize.py").write_text(SHORT_DELAYS)
        self.place, self._stack, self._cli = place, stack, cli_of(RELEASE, place)
        self._url, self._bodies = webhook
        self._read = 0
        self.nodes = LocalCluster(place / "local", environment={"PYTHONPATH": str(place)})

    def start(self, nodes):
        path = os.pathsep.join((self._cli.environment["PYTHONPATH"], str(self.place)))
        starting = Cli(self.place, {**self._cli.environment, "PYTHONPATH": path})
        self._stack.enter_context(local_cluster(starting, nodes))
        self.dfs("recovery", "confirm")
        self.dfs("settings", "copies", str(nodes), "--yes")
        self.dfs("settings", "out_ms", "5s")
        self.dfs("alerts", "add", "webhook", self._url)

    def dfs(self, *words, given=b""):
        return self._cli.ok(*words, "--data-dir", self.nodes.node("n1").data_dir, given=given)

    def upgrade_n1(self):
        asyncio.run(self.nodes.restart("n1"))
        self._cli = Cli(self.place)

    def lose_disk(self, name):
        self.dfs("disk", "add", self.place / name, "--capacity", "50M")
        (self.place / name).rename(self.place / f"unmounted {name}")

    @property
    def alerts(self):
        return [json.loads(body) for body in self._bodies]

    def _lines(self):
        texts = (each["text"].removeprefix("dfs: ") for each in self.alerts[self._read :])
        return [line for text in texts for line in text.splitlines()]

    def skip(self):
        self._read = len(self._bodies)

    def wait_for_line(self, beginning):
        eventually_sync(self._lines, lambda lines: any(line.startswith(beginning) for line in lines))

    def news(self):
        """Return the lines that have started or ended an alert since the last call.

        A worker is paused and resumed, and its messages show that all earlier delays have passed.
        """
        for action, words in (("pause", "resync is paused (since"), ("resume", "resync is paused)")):
            self.dfs("workers", action, "resync")
            found = eventually_sync(self._lines, lambda found, words=words: words in str(found))
        self.skip()
        return [line for line in found if line.startswith(NEWS) and ("disk" in line or "folder" in line)]


@pytest.fixture
def upgrade(tmp_path, webhook):
    with ExitStack() as stack:
        yield Upgrade(tmp_path, webhook, stack)


def test_the_open_alerts_and_the_mutes_of_0_15_pass_to_the_things_that_fail_at_the_upgrade(upgrade):
    upgrade.start(1)
    control = upgrade.nodes.node("n1").control
    for folder, error in (("photos", NO_DIRECTORY), ("letters", "a change")):
        run_script(RELEASE, REPORT_WAITING_FOLDER, control, folder, error)
    upgrade.wait_for_line("a synced folder on n1 is waiting")
    upgrade.lose_disk("first")
    eventually_sync(lambda: b'"disk_lost"' in upgrade.dfs("status", "--json"))
    upgrade.dfs("alerts", "mute", "disk_lost", "--for", "1h")
    upgrade.news()

    upgrade.upgrade_n1()
    assert upgrade.news() == []
    upgrade.lose_disk("second")
    upgrade.wait_for_line(f"the disk {upgrade.place / 'second'} ")
    with SyncClient.connect(control) as client:
        client.remove_disk(upgrade.place / "first")
    upgrade.wait_for_line("if the same fails again, its alert (disk_lost) stays muted")
    assert not any(each["good"] for each in upgrade.alerts)
    assert all(each.keys() == upgrade.alerts[0].keys() for each in upgrade.alerts)


def test_an_alert_of_0_15_about_a_sleeping_laptop_does_not_end_with_the_upgrade(upgrade):
    upgrade.start(2)
    upgrade.dfs("layout", "set", upgrade.nodes.node("n2").node_id, "--away", "1d", "--yes")
    eventually_sync(lambda: len(json.loads(upgrade.dfs("status", "--json"))["voters"]) == 1)
    upgrade.dfs("put", "-", "--key", "photo", given=os.urandom(200_000))
    asyncio.run(upgrade.nodes.stop("n2"))
    upgrade.wait_for_line("AT RISK: intermittent")
    upgrade.skip()
    upgrade.upgrade_n1()
    upgrade.news()
    assert "still wrong: the cluster is AT RISK" in upgrade.alerts[-1]["text"]
