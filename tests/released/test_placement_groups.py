"""A cluster of 0.12.0 is upgraded, and switches to placement groups while it is in use and its nodes are killed."""

import asyncio
import json
import shutil
import signal
import subprocess
from contextlib import suppress
from datetime import datetime
from itertools import count
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from dfs_core.client import Client, DfsError
from dfs_core.limits import KIB
from tests.soak.thrash.long.report import until
from tests.soak.thrash.nodes import READY_WITHIN_S, ThrashNode
from tests.support.chunks_on_disk import chunks_on_disk
from tests.support.cli import Cli, draw_base_port
from tests.support.fork_server import forked

from .old_programs import cli_of

FILES = {f"old/{number}": Random(number).randbytes(20 * KIB) for number in range(600)}
REPAIR_LIMIT = "100K"  # so that the move outlasts the kills
DOWN_S = 2.0
SETTLED_WITHIN_S = 180.0

Copies = set[tuple[str, str]]  # the name of a node, and the address of a chunk on it


class Cluster:
    """Five full nodes and some vaults, each in a zone of its own."""

    def __init__(self, root: Path, vaults: int) -> None:
        self.root, self.sheet = root, root / "sheet.txt"
        self.new = Cli(root)
        self.old = cli_of("0.12.0", root)
        names = [f"n{number}" for number in range(1, 6)] + [f"v{number}" for number in range(1, vaults + 1)]
        self.nodes = [ThrashNode(name, root / name, port) for name, port in zip(names, count(draw_base_port()))]
        self.full, self.vaults = self.nodes[:5], self.nodes[5:]

    async def dfs(self, *arguments, at=None, cli=None) -> str:
        place = ("--data-dir", (at or self.full[0]).data_dir)
        return (await asyncio.to_thread((cli or self.new).ok, *arguments, *place)).decode()

    async def create(self) -> None:
        for node in self.nodes:
            node.directory.mkdir()
            command = ["init"]
            if node is not self.full[0]:
                role = "vault" if node in self.vaults else "full"
                command = ["join", json.loads(await self.dfs("invite", "--role", role, "--json", cli=self.old))["line"]]
            options = ("--listen", f"127.0.0.1:{node.port}", "--capacity", "200M", "--name", node.name)
            await self.dfs(*command, *options, "--zone", node.name, at=node, cli=self.old)
            await self.start(node, self.old)
        await self.dfs("recovery", "export", self.sheet, cli=self.old)

    async def start(self, node: ThrashNode, cli: Cli) -> None:
        # A deletion hold would keep a copy that is deleted too early.
        environment = cli.environment | ({"DFS_HOLD": "off"} if node in self.vaults else {})
        command = cli.command("node", "--data-dir", node.data_dir)
        with node.ready_file.open("wb") as stdout, node.log.open("ab") as stderr, forked():
            node.process = await asyncio.to_thread(
                subprocess.Popen, command, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr, env=environment
            )
        await node.until_ready(READY_WITHIN_S)

    async def stop(self, node: ThrashNode, how: signal.Signals) -> None:
        if node.process is not None:
            node.process.send_signal(how)
            await asyncio.to_thread(node.process.wait)

    async def ask(self, question):
        async with await Client.connect(self.full[0].control, timeout_s=READY_WITHIN_S) as client:
            return await question(client)

    async def until_settled(self, cli: Cli) -> None:
        """Wait until `cli` reports that every copy is where it belongs, and that the vaults have a restore point."""

        async def is_settled() -> bool:
            done = await asyncio.to_thread(cli.run, "health", "--json", "--data-dir", self.full[0].data_dir)
            if not done.stdout:
                return False
            report = json.loads(done.stdout, object_hook=lambda fields: SimpleNamespace(**fields)).report
            is_counted = report.chunks >= len(FILES) and not report.uncounted_buckets and not report.behind_s
            return is_counted and report.state == "HEALTHY" and not report.surplus_copies and report.vaults.restorable

        await until("all copies are in place", is_settled, SETTLED_WITHIN_S)

    async def has_one_release(self) -> bool:
        return len({peer.version for peer in await self.ask(Client.peers)}) == 1

    def copies(self) -> Copies:
        return {(node.name, chunk) for node in self.nodes for chunk in chunks_on_disk(node.data_dir)}

    def copies_made(self, before: Copies) -> int:
        """Return how many copies of the chunks in `before` are now on a node that did not have them."""
        chunks = {chunk for _, chunk in before}
        return sum(chunk in chunks for _, chunk in self.copies() - before)

    async def until_moved(self, before: Copies, copies: int) -> None:
        async def has_moved() -> bool:
            return await asyncio.to_thread(self.copies_made, before) >= copies

        await until(f"{copies} copies have moved", has_moved, SETTLED_WITHIN_S)

    def copy_vaults(self, target: Path) -> None:
        """Copy the data directories of all vaults as they are at one instant."""
        for vault in self.vaults:
            vault.process.send_signal(signal.SIGSTOP)
        for vault in self.vaults:
            shutil.copytree(vault.data_dir, target / vault.name, ignore=shutil.ignore_patterns("*.sock"))
        for vault in self.vaults:
            vault.process.send_signal(signal.SIGCONT)

    def restore(self, vaults: list[Path], target: Path) -> dict[str, bytes]:
        sources = [word for vault in vaults for word in ("--from", vault)]
        now = datetime.now().isoformat(" ", "seconds")
        self.new.ok("recovery", "files", self.sheet, *sources, "--at", now, "--to", target)
        return {str(path.relative_to(target)): path.read_bytes() for path in target.rglob("*") if path.is_file()}


async def store_until(is_over: asyncio.Event, cluster: Cluster, acknowledged: dict[str, bytes]) -> None:
    for number in count():
        if is_over.is_set():
            return
        key, content = f"new/{number}", Random(f"new {number}").randbytes(20 * KIB)
        with suppress(DfsError):
            async with await Client.connect(cluster.full[number % 5].control, timeout_s=2.0) as client:
                await client.store(key, content)
            acknowledged[key] = content
        await asyncio.sleep(0.1)


async def upgrade(cluster: Cluster) -> None:
    for node in cluster.nodes:
        await cluster.stop(node, signal.SIGTERM)
    for node in cluster.nodes:
        await cluster.start(node, cluster.new)
    await cluster.until_settled(cluster.new)


async def switch_under_kills(cluster: Cluster, before: Copies, expected: int) -> dict[Path, int]:
    """Switch, and at four stages of the move copy the vaults and kill a node.

    Returns the directories with those copies, each with the number of chunk copies that had moved by then.
    """
    await cluster.dfs("settings", "repair_bytes_s", REPAIR_LIMIT)
    await cluster.dfs("layout", "groups", "--yes")
    leaders = [peer.name for peer in await cluster.ask(Client.peers) if peer.leader]
    leader, first, second, *_ = sorted(cluster.full, key=lambda node: node.name not in leaders)
    moments = {}
    for stage, victim in enumerate((first, leader, cluster.vaults[0], second), 1):
        await cluster.until_moved(before, expected * stage // 6)
        place = cluster.root / f"stage {stage}"
        await asyncio.to_thread(cluster.copy_vaults, place)
        moments[place] = cluster.copies_made(before)
        await cluster.stop(victim, signal.SIGKILL)
        await asyncio.sleep(DOWN_S)
        await cluster.start(victim, cluster.new)
    await cluster.dfs("settings", "repair_bytes_s", "0")
    return moments


@pytest.mark.needs("history")
@pytest.mark.timeout(900)
@pytest.mark.parametrize("vaults", [1, 3], ids=["one vault", "two copies on three vaults"])
async def test_an_upgraded_cluster_switches_under_load_and_kills_and_its_vaults_stay_restorable(tmp_path, vaults):
    cluster, acknowledged, is_over = Cluster(tmp_path, vaults), dict(FILES), asyncio.Event()
    try:
        await cluster.create()
        (tmp_path / "old").mkdir()
        for key, content in FILES.items():
            (tmp_path / key).write_bytes(content)
        await cluster.dfs("put", "-r", tmp_path / "old", cli=cluster.old)
        await cluster.dfs("recovery", "snapshot", cli=cluster.old)
        await cluster.until_settled(cluster.old)
        before = cluster.copies()

        await upgrade(cluster)
        await until("the last node has reported its new release", cluster.has_one_release, SETTLED_WITHIN_S)
        estimate = json.loads(await cluster.dfs("layout", "groups", "--json"))
        assert not (await cluster.ask(Client.layout)).placement_groups
        assert cluster.copies_made(before) == 0

        async with asyncio.TaskGroup() as group:
            group.create_task(store_until(is_over, cluster, acknowledged))
            moments = await switch_under_kills(cluster, before, estimate["moved_chunks"])
            is_over.set()
        await cluster.until_settled(cluster.new)
        moved = cluster.copies_made(before)
        assert moved == pytest.approx(estimate["moved_chunks"], rel=0.05) and moved > len(FILES) / 2
        assert min(moments.values()) < moved and len(acknowledged) > len(FILES), "nothing happened during the move"
        async with await Client.connect(cluster.full[-1].control, timeout_s=READY_WITHIN_S) as client:
            assert {key: await client.retrieve(key) for key in acknowledged} == acknowledged
        cluster.copy_vaults(tmp_path / "end")
    finally:
        for node in cluster.nodes:
            await cluster.stop(node, signal.SIGKILL)

    for number, moment in enumerate([*moments, tmp_path / "end"]):
        copies = sorted(moment.iterdir())
        if vaults > 1:  # with two copies on vaults, any one of them may be lost too
            del copies[number % vaults]
        assert FILES.items() <= cluster.restore(copies, moment / "restored").items(), moment.name
