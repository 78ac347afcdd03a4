"""The three machines of the pictures: network namespaces on one switch, each with a real node.

The process must have namespaces of its own (see ISOLATED). It is the machine desk, and holds the switch. Nothing here
can reach another network, and all programs end with the process. It needs root, because keepalived cannot run its
checks in a user namespace.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from subprocess import DEVNULL, PIPE
from typing import NamedTuple

from dfs_core.local.keepalived import AddressPlan, config_text

ISOLATED = ("unshare", "--net", "--mount", "--uts", "--pid", "--kill-child", "--mount-proc")
PROGRAMS = ("unshare", "ip", "tc", "keepalived")
SHARED_ADDRESS = "192.168.1.100"
_ROUTER = "192.168.1.1"  # does not exist, but a node finds its own address by the default route
_LINK_SPEED = "tbf rate 1gbit burst 1mb latency 20ms"  # as at home; a faster upload ends before it has a TIME LEFT
_GATEWAYS = {"DFS_DRIVE": "0.0.0.0:7443", "DFS_S3": "0.0.0.0:7480"}
_started: list[asyncio.subprocess.Process] = []


class Machine(NamedTuple):
    """A machine. Its `capacity` is small, so that a few files fill a visible part of it."""

    name: str
    address: str
    capacity: str

    @property
    def prefix(self) -> tuple[str, ...]:
        """The words that run a command on this machine."""
        if self == DESK:
            return ()
        home = Path.home() / ".machines" / self.name
        variables = (f"HOME={home}", f"DFS_HOME={home}/dfs", f"DFS_SYSTEM_ROOT={home}/system")
        return ("ip", "netns", "exec", self.name, "env", *variables)

    async def run(self, *command: str, text: str = "") -> str:
        """Run a command with the input `text`, and return its output. Raises RuntimeError if it fails."""
        process = await asyncio.create_subprocess_exec(*self.prefix, *command, stdin=PIPE, stdout=PIPE, stderr=PIPE)
        output, errors = await process.communicate(text.encode())
        if process.returncode:
            raise RuntimeError(f"{' '.join(command)} failed on {self.name}: {errors.decode()}")
        return output.decode()

    async def dfs(self, *arguments: str, text: str = "") -> str:
        return await self.run(sys.executable, "-m", "dfs_core", *arguments, text=text)

    async def start(self, *command: str) -> asyncio.subprocess.Process:
        """Start a program, which runs until `connected_machines` ends."""
        command = (*self.prefix, *command)
        process = await asyncio.create_subprocess_exec(*command, stdin=DEVNULL, stdout=PIPE, stderr=DEVNULL)
        _started.append(process)
        return process

    async def start_node(self) -> asyncio.subprocess.Process:
        """Start the node with a drive and an S3 gateway, and wait until it is ready."""
        gateways = (f"{name}={address}" for name, address in _GATEWAYS.items())
        process = await self.start("env", *gateways, sys.executable, "-m", "dfs_core", "node")
        assert process.stdout
        if not await process.stdout.readline():
            raise RuntimeError(f"the node of {self.name} did not start")
        return process

    async def join(self, invitation: str) -> asyncio.subprocess.Process:
        """Join the cluster, and return the running node."""
        await self.dfs("join", "-", "--name", self.name, "--capacity", self.capacity, text=invitation)
        return await self.start_node()

    async def start_keepalived(self, cluster: str) -> asyncio.subprocess.Process:
        """Run keepalived as `shared-address install` would, but without systemd."""
        stem = f"/run/{self.name}"
        config = config_text(AddressPlan(cluster, SHARED_ADDRESS, "eth0"))
        await asyncio.to_thread(Path(f"{stem}.conf").write_text, config)
        files = (f"--use-file={stem}.conf", f"--pid={stem}.pid", f"--vrrp_pid={stem}-vrrp.pid")
        return await self.start("keepalived", "--dont-fork", "--vrrp", "--no-syslog", *files)


DESK = Machine("desk", "192.168.1.10", "2G")
ATTIC = Machine("attic", "192.168.1.11", "3G")
CELLAR = Machine("cellar", "192.168.1.12", "4G")
MACHINES = (DESK, ATTIC, CELLAR)


@contextlib.asynccontextmanager
async def connected_machines() -> AsyncIterator[None]:
    """Set up the network, and stop the programs of all machines afterwards."""
    await _connect()
    try:
        yield
    finally:
        for process in reversed(_started):
            with contextlib.suppress(ProcessLookupError):
                process.terminate()
            await process.wait()


async def _connect() -> None:
    socket.sethostname(DESK.name)
    await DESK.run("mount", "-t", "tmpfs", "tmpfs", "/run")  # where `ip netns` keeps its names
    await _ip(DESK, "link add eth0 type bridge")
    for machine in (ATTIC, CELLAR):
        await _ip(DESK, f"netns add {machine.name}")
        await _ip(DESK, f"link add {machine.name} up master eth0 type veth peer eth0 netns {machine.name}")
        await DESK.run("tc", "qdisc", "add", "dev", machine.name, "root", *_LINK_SPEED.split())
    for machine in MACHINES:
        await _ip(machine, "link set lo up")
        await _ip(machine, f"address add {machine.address}/24 dev eth0")
        await _ip(machine, "link set eth0 up")
        await _ip(machine, f"route add default via {_ROUTER}")


async def _ip(machine: Machine, arguments: str) -> None:
    await machine.run("ip", *arguments.split())
