"""Five node processes behind proxies, which can be killed, paused, cut off, filled and given a wrong clock."""

import asyncio
import contextlib
import json
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from random import Random

from dfs_core.client import Client, DfsError
from dfs_core.limits import GIB, MIB
from dfs_core.local.state import choose_port
from tests.support.chunks_on_disk import chunks_on_disk
from tests.support.cli import Cli, draw_base_port
from tests.support.fork_server import forked

_BLOCK_BYTES = 64 * 1024
_UNKNOWN = ""


class Proxies:
    """The proxies of all nodes, and which pairs are cut. Names are the nodes'."""

    def __init__(self, pids: Callable[[], dict[str, int]]) -> None:
        """`pids` tells the processes of the nodes that run now."""
        self._pids = pids
        self._cut: set[tuple[str, str]] = set()
        self._repaired = asyncio.Condition()
        self._servers: list[asyncio.Server] = []
        self._carrying: set[asyncio.Task[None]] = set()

    async def open(self, name: str, port: int) -> int:
        """Start the proxy of the node that listens on `port`; returns the port of the proxy."""

        async def connected(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            task = asyncio.current_task()
            assert task is not None
            self._carrying.add(task)
            try:
                await self._serve(name, port, reader, writer)
            except asyncio.CancelledError:  # the proxies close; asyncio.streams would report it as an error
                writer.transport.abort()
            finally:
                self._carrying.discard(task)

        server = await asyncio.start_server(connected, "127.0.0.1", 0)
        self._servers.append(server)
        return int(server.sockets[0].getsockname()[1])

    def cut(self, source: str, target: str) -> None:
        """What `source` sends does not reach `target` from now on."""
        self._cut.add((source, target))

    async def repair(self) -> None:
        """Everybody reaches everybody; what was held back arrives."""
        self._cut.clear()
        async with self._repaired:
            self._repaired.notify_all()

    async def close(self) -> None:
        for server in self._servers:
            server.close()
        for task in list(self._carrying):
            task.cancel()
        await asyncio.gather(*self._carrying, return_exceptions=True)

    async def _serve(self, target: str, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        source = await asyncio.to_thread(self._who, writer.get_extra_info("peername")[1])
        try:
            await self._passable(source, target)
            inner_reader, inner_writer = await asyncio.open_connection("127.0.0.1", port)
        except OSError:
            writer.transport.abort()
            return
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._carry(source, target, reader, inner_writer))
                group.create_task(self._carry(target, source, inner_reader, writer))
        except* (OSError, EOFError):
            pass
        finally:
            writer.transport.abort()
            inner_writer.transport.abort()

    async def _carry(self, source, target, reader, writer):
        while block := await reader.read(_BLOCK_BYTES):
            await self._passable(source, target)
            writer.write(block)
            await writer.drain()
        raise EOFError  # one side is gone: the connection is

    async def _passable(self, source: str, target: str) -> None:
        async with self._repaired:
            while (source, target) in self._cut:
                await self._repaired.wait()

    def _who(self, port: int) -> str:
        """The node that opened the connection whose other end has this port."""
        inode = _inode_of(port)
        for name, pid in self._pids().items():
            with contextlib.suppress(OSError):
                for place in Path(f"/proc/{pid}/fd").iterdir():
                    with contextlib.suppress(OSError):
                        if str(place.readlink()) == f"socket:[{inode}]":
                            return name
        return _UNKNOWN


def _inode_of(port: int) -> str:
    wanted = f"0100007F:{port:04X}"
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        fields = line.split()
        if fields[1] == wanted:
            return fields[9]
    return _UNKNOWN


NODES = 5
DISK_BYTES = GIB
SMALL_DISK_BYTES = 160 * MIB  # of the last node: it fills up by itself, and faults fill what is left
WRONG_CLOCK_S = 86_400.0
READY_WITHIN_S = 60.0


@dataclass
class ThrashNode:
    """One node: its folder and ports stay, `process` is there while it runs."""

    name: str
    folder: Path
    port: int
    proxy_port: int = 0
    process: subprocess.Popen[bytes] | None = None
    paused: bool = False
    control: str = ""
    ballast: Path | None = None

    @property
    def data_dir(self) -> Path:
        return self.folder / "data"

    @property
    def log(self) -> Path:
        return self.folder / "node.log"


class ThrashCluster:
    """Make it, `found` it, thrash it, `close` it: then no process, mount or port is left."""

    def __init__(self, root: Path, chances: Random, *, out_after_s: float, asleep_s: float) -> None:
        """`root` exists and is empty. `asleep_s`: for how long a store may sleep before its commit."""
        self._random, self._out_after_s, self._asleep_s = chances, out_after_s, asleep_s
        self.skewed = 0  # nodes that were started with a wrong clock
        self._cli = Cli(root)
        self._mounted: list[Path] = []
        base = draw_base_port()  # not of the seed: a node's port must stay free while it is down
        self.nodes: list[ThrashNode] = []
        for number in range(1, NODES + 1):
            port = choose_port(base, {node.port for node in self.nodes})
            self.nodes.append(ThrashNode(f"n{number}", root / f"n{number}", port))
        self.proxies = Proxies(lambda: {node.name: node.process.pid for node in self.nodes if node.process})

    async def found(self) -> None:
        """All nodes are members, run, and reach each other through the proxies only."""
        first, *others = self.nodes
        for node in self.nodes:
            node.folder.mkdir()
            node.proxy_port = await self.proxies.open(node.name, node.port)
        small = self.nodes[-1]
        self._small_disk(small)
        room = {node.name: str(SMALL_DISK_BYTES if node is small else DISK_BYTES) for node in self.nodes}
        out_after = f"{self._out_after_s:g}s"
        place = ("--listen", f"127.0.0.1:{first.port}", "--capacity", room[first.name])
        await self._run(first, "init", *place, "--out-after", out_after)
        await self.start(first)
        await asyncio.gather(*(self._join(node, first, room[node.name]) for node in others))
        await self.until_all_linked()

    async def _join(self, node: ThrashNode, inviter: ThrashNode, room: str) -> None:
        line = (await self._run(inviter, "invite")).decode().split()[-1]
        await self._run(node, "join", line, "--listen", f"127.0.0.1:{node.port}", "--capacity", room)
        await self.start(node)

    def _small_disk(self, node: ThrashNode) -> None:
        """Give the node a disk of its own that can be filled, where this user may mount one."""
        made = subprocess.run(
            ["mount", "-t", "tmpfs", "-o", f"size={2 * SMALL_DISK_BYTES}", "tmpfs", str(node.folder)],
            capture_output=True,
            check=False,
        )
        if made.returncode == 0:
            self._mounted.append(node.folder)

    async def _run(self, node: ThrashNode, *arguments: str) -> bytes:
        command = [arguments[0], "--data-dir", str(node.data_dir), *arguments[1:]]
        proxy = {"DFS_ADVERTISE": f"127.0.0.1:{node.proxy_port}"}  # no other node ever learns its own port
        return await asyncio.to_thread(Cli(self._cli.home, proxy).ok, *command)

    # -- life and death

    async def start(self, node: ThrashNode) -> None:
        """Start it with its clock set somewhere, and wait until it is ready. AssertionError: it does not get ready."""
        wrong_by_s = self._random.choice((0.0, self._random.uniform(-WRONG_CLOCK_S, WRONG_CLOCK_S)))
        self.skewed += bool(wrong_by_s)
        ready = node.folder / "ready.json"
        command = [sys.executable, "-m", "tests.thrash.skewed", str(wrong_by_s), str(self._asleep_s), "node"]
        command += ["--data-dir", str(node.data_dir), "--advertise", f"127.0.0.1:{node.proxy_port}"]
        for other in self.nodes:
            if other is not node and other.proxy_port:
                command += ["--bootstrap", f"127.0.0.1:{other.proxy_port}"]
        with ready.open("wb") as stdout, node.log.open("ab") as stderr, forked():
            node.process = await asyncio.to_thread(
                subprocess.Popen,
                command,
                stdin=subprocess.DEVNULL,
                stdout=stdout,
                stderr=stderr,
                env=self._cli.environment,
                start_new_session=True,
            )
        node.paused = False
        process = node.process
        async with asyncio.timeout(READY_WITHIN_S):
            while not (text := ready.read_bytes()).endswith(b"\n"):
                assert process.poll() is None, f"{node.name} ended by itself: {self.last_words(node)}"
                await asyncio.sleep(0.05)
        node.control = json.loads(text)["control"]

    async def kill(self, node: ThrashNode) -> None:
        """SIGKILL; its process is gone on return."""
        process, node.process = node.process, None
        if process is not None:
            process.kill()
            await asyncio.to_thread(process.wait)

    def pause(self, node: ThrashNode) -> None:
        """SIGSTOP: it keeps its sockets and says nothing."""
        if node.process is not None:
            node.process.send_signal(signal.SIGSTOP)
            node.paused = True

    def resume(self, node: ThrashNode) -> None:
        if node.process is not None:
            node.process.send_signal(signal.SIGCONT)
            node.paused = False

    def fill(self, node: ThrashNode) -> bool:
        """Leave nothing of the node's disk. False: it has none of its own."""
        if node.folder not in self._mounted or node.ballast is not None:
            return False
        node.ballast = node.folder / "ballast"
        with contextlib.suppress(OSError), node.ballast.open("wb", buffering=0) as file:
            while file.write(bytes(MIB)):
                pass
        return True

    def empty(self, node: ThrashNode) -> None:
        if node.ballast is not None:
            node.ballast.unlink()
            node.ballast = None

    # -- looking

    def check_alive(self) -> None:
        """AssertionError when a node ended by itself."""
        for node in self.nodes:
            code = node.process.poll() if node.process else None
            assert code is None, f"{node.name} ended by itself with {code}: {self.last_words(node)}"

    def last_words(self, node: ThrashNode) -> str:
        return node.log.read_text(errors="replace")[-2000:]

    async def until_all_linked(self) -> None:
        """Every node runs, reaches all others, and knows a leader."""
        running = [node for node in self.nodes if node.process is not None]
        async with asyncio.timeout(READY_WITHIN_S):
            while not all([await self._linked(node, len(running)) for node in running]):
                self.check_alive()
                await asyncio.sleep(0.2)

    async def _linked(self, node: ThrashNode, wanted: int) -> bool:
        try:
            async with await Client.connect(node.control) as client:
                status = await client.status()
        except DfsError:
            return False
        return bool(status.leader) and sum(peer.liveness in ("self", "up") for peer in status.peers) >= wanted

    def chunks_of(self, node: ThrashNode) -> set[str]:
        return set(chunks_on_disk(node.data_dir))

    def deleted_elsewhere(self, node: ThrashNode) -> set[str]:
        """What is on this node's disk and on that of no other one that runs: it was away when they deleted it."""
        running = [other for other in self.nodes if other is not node and other.process and not other.paused]
        others = (self.chunks_of(other) for other in running)
        return self.chunks_of(node).difference(*others)

    def log_lines(self) -> Iterator[str]:
        for node in self.nodes:
            if node.log.exists():
                yield from node.log.read_text(errors="replace").splitlines()

    @property
    def may_fill(self) -> bool:
        return bool(self._mounted)

    async def close(self) -> None:
        for node in self.nodes:
            await self.kill(node)
        await self.proxies.close()
        for folder in self._mounted:
            await asyncio.to_thread(subprocess.run, ["umount", str(folder)], capture_output=True, check=True)
        self._mounted.clear()


def may_read_proc() -> bool:
    """Whether the proxies can find out who connects."""
    return Path("/proc/net/tcp").exists()
