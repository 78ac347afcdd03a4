"""Real node processes behind TCP proxies, which can be killed, paused, partitioned, and given a full disk or a
skewed clock.
"""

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
    """One TCP proxy for each node, which can block traffic between pairs of nodes. Nodes are identified by name."""

    def __init__(self, pids: Callable[[], dict[str, int]]) -> None:
        """`pids` returns the process id of each running node by name."""
        self._pids = pids
        self._cut: set[tuple[str, str]] = set()
        self._healed = asyncio.Condition()
        self._servers: list[asyncio.Server] = []
        self._connections: set[asyncio.Task[None]] = set()

    async def open(self, name: str, port: int) -> int:
        """Start a proxy for the node that listens on `port`, and return the proxy's port."""

        async def connected(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            task = asyncio.current_task()
            assert task is not None
            self._connections.add(task)
            try:
                await self._serve(name, port, reader, writer)
            except asyncio.CancelledError:  # the proxies are closing; asyncio.streams would log this as an error
                writer.transport.abort()
            finally:
                self._connections.discard(task)

        server = await asyncio.start_server(connected, "127.0.0.1", 0)
        self._servers.append(server)
        return int(server.sockets[0].getsockname()[1])

    def cut(self, source: str, target: str) -> None:
        """Hold back everything that `source` sends to `target` until `heal` is called."""
        self._cut.add((source, target))

    async def heal(self) -> None:
        """Unblock all pairs of nodes and deliver the bytes that were held back."""
        self._cut.clear()
        async with self._healed:
            self._healed.notify_all()

    async def close(self) -> None:
        for server in self._servers:
            server.close()
        for task in list(self._connections):
            task.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)

    async def _serve(self, target: str, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        source = await asyncio.to_thread(self._node_with_port, writer.get_extra_info("peername")[1])
        try:
            await self._until_unblocked(source, target)
            inner_reader, inner_writer = await asyncio.open_connection("127.0.0.1", port)
        except OSError:
            writer.transport.abort()
            return
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._forward(source, target, reader, inner_writer))
                group.create_task(self._forward(target, source, inner_reader, writer))
        except* (OSError, EOFError):
            pass
        finally:
            writer.transport.abort()
            inner_writer.transport.abort()

    async def _forward(self, source, target, reader, writer):
        while block := await reader.read(_BLOCK_BYTES):
            await self._until_unblocked(source, target)
            writer.write(block)
            await writer.drain()
        raise EOFError  # one side has closed, so close both directions

    async def _until_unblocked(self, source: str, target: str) -> None:
        async with self._healed:
            while (source, target) in self._cut:
                await self._healed.wait()

    def _node_with_port(self, port: int) -> str:
        """Return the name of the node that opened a connection from the local `port`, or "" if it is unknown."""
        inode = _inode_of(port)
        for name, pid in self._pids().items():
            with contextlib.suppress(OSError):
                for descriptor in Path(f"/proc/{pid}/fd").iterdir():
                    with contextlib.suppress(OSError):
                        if str(descriptor.readlink()) == f"socket:[{inode}]":
                            return name
        return _UNKNOWN


def _inode_of(port: int) -> str:
    wanted = f"0100007F:{port:04X}"
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        fields = line.split()
        if fields[1] == wanted:
            return fields[9]
    return _UNKNOWN


NODES = 5  # the default, and the fewest that keep three copies while two are down
DISK_BYTES = GIB
SMALL_DISK_BYTES = 160 * MIB  # the last node's capacity: the workload fills it, and faults fill the rest of the disk
MAX_SKEW_S = 86_400.0
READY_WITHIN_S = 60.0
JOINS_AT_ONCE = 4  # dozens of processes that start together would exceed their timeouts


@dataclass
class ThrashNode:
    """One real node. Its directory and ports survive restarts; `process` is None while it is down."""

    name: str
    directory: Path
    port: int
    proxy_port: int = 0
    process: subprocess.Popen[bytes] | None = None
    paused: bool = False
    control: str = ""
    ballast: Path | None = None

    @property
    def data_dir(self) -> Path:
        return self.directory / "data"

    @property
    def log(self) -> Path:
        return self.directory / "node.log"

    @property
    def ready_file(self) -> Path:
        """The file for the node's standard output."""
        return self.directory / "ready.json"

    def log_tail(self) -> str:
        return self.log.read_text(errors="replace")[-2000:]

    async def until_ready(self, within_s: float) -> None:
        """Wait for the started process. Raises AssertionError if it exits, and TimeoutError if it takes too long."""
        process = self.process
        async with asyncio.timeout(within_s):
            while not (text := self.ready_file.read_bytes()).endswith(b"\n"):
                assert process.poll() is None, f"{self.name} exited unexpectedly: {self.log_tail()}"
                await asyncio.sleep(0.05)
        self.control = json.loads(text)["control"]


class ThrashCluster:
    """A cluster of real node processes. Call `create` first; `close` releases all processes, mounts and ports."""

    def __init__(
        self, root: Path, rng: Random, *, out_after_s: float, commit_delay_s: float, nodes: int = NODES
    ) -> None:
        """`root` is an empty directory. `commit_delay_s` is the longest time that an upload stalls before its
        commit.
        """
        self._random, self._out_after_s, self._commit_delay_s = rng, out_after_s, commit_delay_s
        self.skewed = 0  # how many node starts had a skewed clock
        self._cli = Cli(root)
        self._mounted: list[Path] = []
        base = draw_base_port()  # not from the seed: a node's port must stay free while it is down
        self.nodes: list[ThrashNode] = []
        for number in range(1, nodes + 1):
            port = choose_port(base, {node.port for node in self.nodes})
            self.nodes.append(ThrashNode(f"n{number}", root / f"n{number}", port))
        self.proxies = Proxies(lambda: {node.name: node.process.pid for node in self.nodes if node.process})

    async def create(self) -> None:
        """Create the cluster and start all nodes. They reach each other only through the proxies."""
        first, *others = self.nodes
        for node in self.nodes:
            node.directory.mkdir()
            node.proxy_port = await self.proxies.open(node.name, node.port)
        small = self.nodes[-1]
        self._small_disk(small)
        capacity = {node.name: str(SMALL_DISK_BYTES if node is small else DISK_BYTES) for node in self.nodes}
        out_after = f"{self._out_after_s:g}s"
        options = ("--listen", f"127.0.0.1:{first.port}", "--capacity", capacity[first.name])
        await self._run(first, "init", *options, "--out-after", out_after)
        await self.start(first)
        for start in range(0, len(others), JOINS_AT_ONCE):
            joining = others[start : start + JOINS_AT_ONCE]
            await asyncio.gather(*(self._join(node, first, capacity[node.name]) for node in joining))
        await self.until_all_linked()

    async def _join(self, node: ThrashNode, inviter: ThrashNode, capacity: str) -> None:
        invitation = (await self._run(inviter, "invite")).decode().split()[-1]
        await self._run(node, "join", invitation, "--listen", f"127.0.0.1:{node.port}", "--capacity", capacity)
        await self.start(node)

    def _small_disk(self, node: ThrashNode) -> None:
        """Mount a small tmpfs for the node, so that its disk can be filled. Does nothing if this user may not mount."""
        made = subprocess.run(
            ["mount", "-t", "tmpfs", "-o", f"size={2 * SMALL_DISK_BYTES}", "tmpfs", str(node.directory)],
            capture_output=True,
            check=False,
        )
        if made.returncode == 0:
            self._mounted.append(node.directory)

    async def _run(self, node: ThrashNode, *arguments: str) -> bytes:
        command = [arguments[0], "--data-dir", str(node.data_dir), *arguments[1:]]
        proxy = {"DFS_ADVERTISE": f"127.0.0.1:{node.proxy_port}"}  # so that other nodes never learn its real port
        return await asyncio.to_thread(Cli(self._cli.home, proxy).ok, *command)

    # -- starting and stopping nodes

    async def start(self, node: ThrashNode) -> None:
        """Start `node`, possibly with a skewed clock, and wait until it is ready.

        Raises AssertionError if it exits, and TimeoutError if it does not become ready.
        """
        skew_s = self._random.choice((0.0, self._random.uniform(-MAX_SKEW_S, MAX_SKEW_S)))
        self.skewed += bool(skew_s)
        command = [sys.executable, "-m", "tests.soak.thrash.skewed", str(skew_s), str(self._commit_delay_s), "node"]
        command += ["--data-dir", str(node.data_dir), "--advertise", f"127.0.0.1:{node.proxy_port}"]
        for other in self.nodes:
            if other is not node and other.proxy_port:
                command += ["--bootstrap", f"127.0.0.1:{other.proxy_port}"]
        # The uploads of the third node send all copies directly, as nodes on one machine normally do.
        chains = {} if node in self.nodes[2:3] else {"DFS_TEST_CHAINS": "1"}
        with node.ready_file.open("wb") as stdout, node.log.open("ab") as stderr, forked():
            node.process = await asyncio.to_thread(
                subprocess.Popen,
                command,
                stdin=subprocess.DEVNULL,
                stdout=stdout,
                stderr=stderr,
                env={**self._cli.environment, **chains},
                start_new_session=True,
            )
        node.paused = False
        await node.until_ready(READY_WITHIN_S)

    async def kill(self, node: ThrashNode) -> None:
        """Send SIGKILL to the node and wait until its process has exited."""
        process, node.process = node.process, None
        if process is not None:
            process.kill()
            await asyncio.to_thread(process.wait)

    def pause(self, node: ThrashNode) -> None:
        """Send SIGSTOP to the node, so that its sockets stay open but it sends nothing."""
        if node.process is not None:
            node.process.send_signal(signal.SIGSTOP)
            node.paused = True

    def resume(self, node: ThrashNode) -> None:
        if node.process is not None:
            node.process.send_signal(signal.SIGCONT)
            node.paused = False

    def fill(self, node: ThrashNode) -> bool:
        """Fill the node's disk completely. Returns False if it has no disk of its own or was already filled."""
        if node.directory not in self._mounted or node.ballast is not None:
            return False
        node.ballast = node.directory / "ballast"
        with contextlib.suppress(OSError), node.ballast.open("wb", buffering=0) as file:
            while file.write(bytes(MIB)):
                pass
        return True

    def empty(self, node: ThrashNode) -> None:
        if node.ballast is not None:
            node.ballast.unlink()
            node.ballast = None

    # -- inspecting nodes

    def check_alive(self) -> None:
        """Raise AssertionError if a node has exited unexpectedly."""
        for node in self.nodes:
            code = node.process.poll() if node.process else None
            assert code is None, f"{node.name} exited unexpectedly with {code}: {node.log_tail()}"

    async def until_all_linked(self) -> None:
        """Wait until every running node reaches all other running nodes and knows a leader."""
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
        """Return the chunks that `node` has and no other active node has, because they were deleted while it was
        down.
        """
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
        for directory in self._mounted:
            await asyncio.to_thread(subprocess.run, ["umount", str(directory)], capture_output=True, check=True)
        self._mounted.clear()


def may_read_proc() -> bool:
    """Return whether /proc is available, which the proxies need to identify the node that connects."""
    return Path("/proc/net/tcp").exists()
