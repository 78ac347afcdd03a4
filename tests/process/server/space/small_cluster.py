"""Node processes with default settings, each on a small file system of its own."""

import asyncio
import json
import subprocess
import sys
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from dfs_core.client import Client
from dfs_core.server.creation.cluster_init import init
from dfs_core.server.creation.cluster_join import join
from tests.support.cli import Cli, draw_base_port
from tests.support.fork_server import forked
from tests.support.waiting import DEADLINE_S, POLL_S, eventually


@dataclass
class SmallNode:
    """One node. Its log is not on its disk, which may be full."""

    name: str
    role: str
    disk: Path
    log: Path
    process: subprocess.Popen[bytes] | None = None
    client: Client | None = None

    @property
    def data_dir(self) -> Path:
        return self.disk / "node"

    async def start(self) -> None:
        command = [
            sys.executable,
            "-m",
            "tests.process.server.space.impatient_node",
            "node",
            "--data-dir",
            str(self.data_dir),
        ]
        ready, environment = self.log.with_suffix(".json"), Cli(self.log.parent, {"DFS_MDNS": "off"}).environment
        with ready.open("wb") as stdout, self.log.open("ab") as stderr, forked():
            self.process = await asyncio.to_thread(
                subprocess.Popen,
                command,
                stdin=subprocess.DEVNULL,
                stdout=stdout,
                stderr=stderr,
                env=environment,
                start_new_session=True,
            )
        async with asyncio.timeout(DEADLINE_S):
            while not (line := ready.read_bytes()).endswith(b"\n"):
                self.check_running()
                await asyncio.sleep(POLL_S)
        self.client = await Client.connect(json.loads(line)["control"], timeout_s=DEADLINE_S)

    def check_running(self) -> None:
        assert self.process.poll() is None, f"{self.name} has exited: {self.log.read_text()[-2000:]}"

    async def kill(self) -> None:
        """Send SIGKILL to the process, and wait until it has exited."""
        if self.process:
            self.process.kill()
            await asyncio.to_thread(self.process.wait)
        if self.client:
            with suppress(OSError):
                await self.client.close()


class SmallCluster:
    """A cluster of `nodes`, of which the first is a full node. Leaving the `async with` block kills them."""

    def __init__(self, nodes: list[SmallNode]) -> None:
        self.nodes = nodes
        self.full_nodes = [node for node in nodes if node.role == "full"]

    async def __aenter__(self) -> "SmallCluster":
        return self

    async def __aexit__(self, kind: object, *_: object) -> None:
        if kind is not None:
            await asyncio.sleep(3)  # a node that has failed disconnects first, and then logs why
        for node in self.nodes:
            await node.kill()

    async def create(self) -> None:
        first, base = self.nodes[0], draw_base_port()
        for number, node in enumerate(self.nodes):
            options = {"listen": f"127.0.0.1:{base + number}", "name": node.name}
            if node is first:
                await asyncio.to_thread(init, node.data_dir, **options)
            else:
                invited = await first.client.invite(node.role)
                await asyncio.to_thread(join, invited.line, node.data_dir, **options)
            await node.start()
        await self.until_connected()

    async def until_connected(self) -> None:
        """Wait until every full node has a leader and reaches all nodes, and at least three nodes vote."""

        def is_connected(status) -> bool:
            up = [peer for peer in status.peers if peer.liveness in ("self", "up") and peer.free >= 0]
            return bool(status.leader) and len(status.voters) >= 3 and len(up) == len(self.nodes)

        for node in self.full_nodes:
            await eventually(node.client.status, is_connected)

    async def leader(self) -> SmallNode:
        status = await eventually(self.full_nodes[0].client.status, lambda status: status.leader)
        name = next(peer.name for peer in status.peers if peer.node == status.leader)
        return next(node for node in self.nodes if node.name == name)
