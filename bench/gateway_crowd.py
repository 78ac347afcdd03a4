"""Measure the peak memory of a node and its S3 gateway while many slow clients use them.

    python -m bench.gateway_crowd [CLIENTS [MBIT]]     defaults: 150 clients, which share 300 Mbit/s

As in the case `crowd` of `bench.peers`, each client uploads a file of 10 MB and 20 files of 1 MB to a cluster of three
nodes, and then downloads and checks them. Like rclone, it transfers four files at a time, and retries what fails.
"""

from __future__ import annotations

import asyncio
import os
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path

import aiohttp
from blake3 import blake3

from bench.endpoint import gateway_of, measure
from bench.figure import Figure, peak_mib, report
from bench.small_objects import Service, signed
from dfs_core.local import LocalNode

DEFAULTS = (150, 300)
SIZES = (10_000_000, *[1_000_000] * 20)
TRANSFERS = 4
PIECE_BYTES = 125_000  # divides all sizes
RETRY_S = 2.0
LOST_MAX = 1000
TARGET_MIB = 700


class Crowd:
    """The clients, whose transfers share one link of `mbit`."""

    def __init__(self, http: aiohttp.ClientSession, service: Service, mbit: int) -> None:
        self._http = http
        self._service = service
        self._piece_s = 8 * PIECE_BYTES / (mbit * 1e6)
        self._link_free_at = 0.0
        self._hashes: dict[str, blake3] = {}
        self.refusals = 0
        self.lost = 0

    async def request(self, method: str, path: str, size: int = 0) -> None:
        """Send a request until it succeeds, and check the content of a download."""
        while True:
            try:
                if await self._is_served(method, path, size):
                    return
                self.refusals += 1
            except aiohttp.ClientConnectionError as error:
                self.lost += 1
                if self.lost > LOST_MAX:
                    raise SystemExit(f"too many connections were lost: {error}") from None
            await asyncio.sleep(RETRY_S)

    async def _is_served(self, method: str, path: str, size: int) -> bool:
        headers = signed(self._service, method, path) | {"content-length": str(size if method == "PUT" else 0)}
        body = self._content(path, size) if method == "PUT" and size else None
        url = self._service.url + path
        async with self._http.request(method, url, data=body, headers=headers, expect100=bool(body)) as response:
            if response.status == 503:
                return False
            response.raise_for_status()
            if method == "GET":
                await self._check(path, size, response)
            return True

    async def _content(self, path: str, size: int) -> AsyncIterator[bytes]:
        self._hashes[path] = blake3()
        for _ in range(size // PIECE_BYTES):
            await self._wait_for_link()
            piece = os.urandom(PIECE_BYTES)
            self._hashes[path].update(piece)
            yield piece

    async def _check(self, path: str, size: int, response: aiohttp.ClientResponse) -> None:
        received = blake3()
        for _ in range(size // PIECE_BYTES):
            await self._wait_for_link()
            received.update(await response.content.readexactly(PIECE_BYTES))
        if received.digest() != self._hashes[path].digest():
            raise SystemExit(f"{path} has other content than was uploaded")

    async def _wait_for_link(self) -> None:
        self._link_free_at = max(self._link_free_at, time.monotonic()) + self._piece_s
        await asyncio.sleep(self._link_free_at - time.monotonic())


async def one_client(number: int, transfer: Callable[[str, int], Awaitable[None]]) -> None:
    files = enumerate(SIZES)

    async def one_by_one() -> None:
        for name, size in files:
            await transfer(f"/crowd/{number}/{name}", size)

    await asyncio.gather(*(one_by_one() for _ in range(TRANSFERS)))


async def transfer_all(service: Service, clients: int, mbit: int) -> Crowd:
    """Run all uploads, then all downloads."""
    connector = aiohttp.TCPConnector(limit=0, force_close=True)
    async with aiohttp.ClientSession(connector=connector, timeout=aiohttp.ClientTimeout()) as http:
        crowd = Crowd(http, service, mbit)
        await crowd.request("PUT", "/crowd")
        for method in ("PUT", "GET"):
            await asyncio.gather(*(one_client(number, partial(crowd.request, method)) for number in range(clients)))
        return crowd


def run(clients: int, mbit: int, _: Path, nodes: Sequence[LocalNode]) -> None:
    with gateway_of(nodes) as (gateway, url, key):
        service = Service("dfs", url, key["access_key_id"], key["secret_access_key"], [nodes[0].pid, gateway])
        crowd = asyncio.run(transfer_all(service, clients, mbit))
        node_mib, gateway_mib = map(peak_mib, service.processes)
    report(
        [
            Figure("requests that were refused and repeated", crowd.refusals, ""),
            Figure("connections that were lost", crowd.lost, ""),
            Figure("peak memory of the node", node_mib, "MiB"),
            Figure("peak memory of its gateway", gateway_mib, "MiB"),
            Figure("their sum", node_mib + gateway_mib, "MiB", TARGET_MIB),
        ]
    )


if __name__ == "__main__":
    given = [int(word) for word in sys.argv[1:3]]
    asyncio.run(measure(partial(run, *given, *DEFAULTS[len(given) :])))
