"""A switch with shaped ports, for four servers and for this process, which is the client's machine."""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import uvloop

from bench.namespaces import Namespaces, run
from bench.relay import Relay
from tests.support.seaweed import Machine

SERVERS = (1, 2, 3, 4)
CLIENT = 5
ROUND_TRIP_S = 0.04
_SWITCH_BUFFER = "4m"  # for each port; deep enough to delay a heartbeat
_STREAM_S = 1.5
_SOURCE = """
import contextlib, socket, sys
server = socket.create_server((sys.argv[1], 0))
print(server.getsockname()[1], flush=True)
connection, block = server.accept()[0], bytes(1 << 20)
with contextlib.suppress(OSError):
    while True:
        connection.sendall(block)
"""


class Switch(Namespaces):
    """Each port is full duplex. `queue` is the queueing discipline in which a machine's own packets wait."""

    def __init__(self, folder: Path, queue: str) -> None:
        super().__init__(folder, SERVERS)
        self._queue = queue
        self.machines = [Machine(f"10.77.0.{number}", self.prefix(number)) for number in SERVERS]
        self._do(0, f"ip link add h{CLIENT} type veth peer eth0 netns {os.getpid()}")
        self._do(0, "ip link add switch up type bridge")
        for number in (*SERVERS, CLIENT):
            self._do(0, f"ip link set h{number} master switch up")
            self._do(number, "ip link set lo up")
            self._do(number, "ip link set eth0 up")
            self._do(number, f"ip address add 10.77.0.{number}/24 dev eth0")
            self._do(number, "ip route replace 10.77.0.0/24 dev eth0 congctl cubic")  # the usual one; it fills queues
        self._relays = uvloop.new_event_loop()
        threading.Thread(target=self._relays.run_forever, daemon=True).start()

    def _do(self, number: int, command: str) -> None:
        program, *words = command.split()
        place = () if number == CLIENT else ("-n", self._space(number))
        run(program, *place, *words)

    def shape(self, mbit: int, ports: Sequence[int] = (*SERVERS, CLIENT)) -> None:
        """Set the speed of these ports."""
        limit = f"root handle 1: tbf rate {mbit}mbit burst 256k limit {_SWITCH_BUFFER}"
        for number in ports:
            self._do(0, f"tc qdisc replace dev h{number} {limit}")
            self._do(number, f"tc qdisc replace dev eth0 {limit}")
            self._do(number, f"tc qdisc replace dev eth0 parent 1:1 {self._queue}")

    @contextmanager
    def unplugged(self, port: int) -> Iterator[None]:
        """Disconnect a port during the block."""
        self._do(0, f"ip link set h{port} down")
        try:
            yield
        finally:
            self._do(0, f"ip link set h{port} up")

    def distant(self, address: str) -> str:
        """Return another "host:port" for `address`, with a round trip of ROUND_TRIP_S. Many kernels lack netem."""
        host, port = address.split(":")
        relay = Relay(int(port), host)
        relay.round_trip_s = ROUND_TRIP_S
        asyncio.run_coroutine_threadsafe(relay.start(), self._relays).result()
        return f"127.0.0.1:{relay.port}"

    def tcp_bytes_per_s(self, *, is_distant: bool) -> float:
        """Return the speed of a plain TCP stream from a server to the client, counted from its first byte."""
        machine = self.machines[0]
        command = [*machine.prefix, sys.executable, "-c", _SOURCE, machine.host]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as source:
            assert source.stdout is not None
            address = f"{machine.host}:{int(source.stdout.readline())}"
            host, port = (self.distant(address) if is_distant else address).split(":")
            buffer = bytearray(1 << 20)
            received = 0
            with socket.create_connection((host, int(port))) as connection:
                connection.recv_into(buffer)
                began = time.perf_counter()
                while (took_s := time.perf_counter() - began) < _STREAM_S:
                    received += connection.recv_into(buffer)
            source.kill()
        return received / took_s
