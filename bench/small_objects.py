"""Benchmark small objects over S3: requests per second, and server CPU time per request.

    python -m bench.endpoint small [SECONDS [ROUNDS [BYTES]]]     defaults: 5, 3, 1024

First, 16 clients send the mix of MinIO's `warp` (GET 45 %, HEAD 30 %, PUT 15 %, DELETE 10 %) with objects of BYTES
bytes. Then they send each kind of request alone. Finally a single client sends requests, which shows their latency. The
CPU time that the servers use while idle is subtracted.

dfs runs as three local nodes with one S3 gateway. It is compared with SeaweedFS with three volume servers, if the
program `weed` is installed or named in DFS_TEST_WEED. Both keep three copies, run throughout, and are measured
alternately.
"""

from __future__ import annotations

import asyncio
import os
import random
import statistics
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

import aiohttp

from bench.figure import table
from bench.transfers import used_s
from dfs_core.gateway.s3.signing import ALGORITHM, UNSIGNED, sign, signing_key

CLIENTS = 16
READ = 100  # number of objects that GET and HEAD choose from
COPIES = 3


class Load(NamedTuple):
    name: str
    weights: Mapping[str, int]
    clients: int = CLIENTS
    deleted: int = 0  # objects to prepare for DELETE, per second of the run; a client stops if none is left


LOADS = (
    Load("mix", {"GET": 45, "HEAD": 30, "PUT": 15, "DELETE": 10}, deleted=400),
    *(Load(method, {method: 1}) for method in ("GET", "HEAD", "PUT")),
    Load("DELETE", {"DELETE": 1}, deleted=1000),
    *(Load(f"{method}, one client", {method: 1}, clients=1) for method in ("GET", "PUT")),
)
BUCKET = "small"
IDLE_S = 8.0


class Service(NamedTuple):
    name: str
    url: str
    key: str
    secret: str
    processes: Sequence[int]
    object_bytes: int = 1024


class Result(NamedTuple):
    per_second: float
    cpu_ms: Sequence[float]  # per request, for each server process


def signed(service: Service, method: str, path: str) -> dict[str, str]:
    """Return the headers of a request, signed with AWS Signature Version 4 as the SDKs do."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    host, scope = urlsplit(service.url).netloc, f"{now[:8]}/us-east-1/s3/aws4_request"
    names = "host;x-amz-content-sha256;x-amz-date"
    canonical = (
        f"{method}\n{path}\n\nhost:{host}\nx-amz-content-sha256:{UNSIGNED}\nx-amz-date:{now}\n\n{names}\n{UNSIGNED}"
    )
    text = f"{ALGORITHM}\n{now}\n{scope}\n{sha256(canonical.encode()).hexdigest()}"
    signature = sign(signing_key(service.secret, scope), text)
    claim = f"{ALGORITHM} Credential={service.key}/{scope}, SignedHeaders={names}, Signature={signature}"
    return {"authorization": claim, "x-amz-content-sha256": UNSIGNED, "x-amz-date": now}


async def request(session: aiohttp.ClientSession, service: Service, method: str, path: str) -> int:
    body = os.urandom(service.object_bytes) if method == "PUT" and path.count("/") > 1 else b""
    headers = signed(service, method, path)
    async with session.request(method, service.url + path, data=body or None, headers=headers) as response:
        await response.read()
        return response.status


def used_each_s(service: Service) -> list[float]:
    """Return the CPU seconds that each process of the service has used so far."""
    return [used_s([process]) for process in service.processes]


async def measure_load(service: Service, load: Load, seconds: float, seed: int, idle_rates: Sequence[float]) -> Result:
    """Send the requests of `load` for `seconds`, and return their rate and CPU cost.

    `idle_rates` has the CPU seconds per second that each server process uses without requests. Raises RuntimeError if a
    request is refused.
    """
    chance = random.Random(seed)
    made = [f"/{BUCKET}/{seed}-{number}" for number in range(READ + int(load.deleted * seconds))]
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=CLIENTS)) as session:
        await request(session, service, "PUT", f"/{BUCKET}")
        for start in range(0, len(made), CLIENTS):
            await asyncio.gather(*(request(session, service, "PUT", path) for path in made[start : start + CLIENTS]))
        count: Counter[int] = Counter()
        end = time.monotonic() + seconds

        async def client(number: int) -> None:
            new = 0
            while time.monotonic() < end:
                (method,) = chance.choices(list(load.weights), list(load.weights.values()))
                path = made[chance.randrange(READ)]
                if method == "PUT":
                    new += 1
                    path = f"/{BUCKET}/{seed}-{number}-{new}"
                elif method == "DELETE":
                    if len(made) == READ:
                        return
                    path = made.pop()
                count[await request(session, service, method, path)] += 1

        before, began = used_each_s(service), time.monotonic()
        await asyncio.gather(*map(client, range(load.clients)))
        took_s, after = time.monotonic() - began, used_each_s(service)
    if refused := {status: number for status, number in count.items() if status >= 300}:
        raise RuntimeError(f"{service.name} refused requests: {refused}")
    spent = [used - at_first - idle * took_s for used, at_first, idle in zip(after, before, idle_rates, strict=True)]
    return Result(count.total() / took_s, [1000 * each / count.total() for each in spent])


def measure(services: Sequence[Service], seconds: float, rounds: int) -> str:
    """Run all loads against all services, and return two Markdown tables of medians over the rounds.

    The first compares the services. The second has the CPU time per request of each process of the first service.
    """
    results: dict[tuple[str, str], list[Result]] = defaultdict(list)
    before = [used_each_s(service) for service in services]
    time.sleep(IDLE_S)
    idle_rates = [
        [(after - used) / IDLE_S for after, used in zip(used_each_s(service), each, strict=True)]
        for service, each in zip(services, before, strict=True)
    ]
    for turn in range(rounds):
        for number, load in enumerate(LOADS):
            for service, idle in zip(services, idle_rates, strict=True):
                result = asyncio.run(measure_load(service, load, seconds, turn * 100 + number, idle))
                results[load.name, service.name].append(result)

    def cell(load: Load, service: Service) -> str:
        found = results[load.name, service.name]
        per_second = statistics.median(one.per_second for one in found)
        return f"{per_second:,.0f}/s, {statistics.median(sum(one.cpu_ms) for one in found):.2f} ms"

    def parts(load: Load) -> list[str]:
        found = [one.cpu_ms for one in results[load.name, services[0].name]]
        return [f"{statistics.median(column):.2f} ms" for column in zip(*found, strict=True)]

    names = [service.name for service in services]
    processes = ["S3 gateway", "its node", *["another node"] * (len(services[0].processes) - 2)]
    return "\n\n".join(
        (
            table(names, {load.name: [cell(load, service) for service in services] for load in LOADS}),
            table(processes, {load.name: parts(load) for load in LOADS}),
        )
    )


@contextmanager
def seaweed(folder: Path) -> Iterator[list[Service]]:
    """Run a temporary SeaweedFS and yield a list with its service. The list is empty if SeaweedFS is not installed."""
    from tests.support.seaweed import KEY, SECRET, Seaweed, find_weed

    program = find_weed()
    if program is None:
        yield []
        return
    server = Seaweed(program, folder / "seaweed", copies=COPIES)
    try:
        server.start()
        yield [Service("SeaweedFS", server.url, KEY, SECRET, server.pids)]
    finally:
        server.stop()
