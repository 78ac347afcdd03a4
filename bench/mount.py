"""Benchmark `dfs-core mount` beside `rclone mount`, or on a cluster with a million keys.

    python -m bench.mount [MIB [ROUNDS]]            defaults: a large file of 256 MiB, 3 rounds
    python -m bench.mount large [MIB [ROUNDS]]      only the large file
    python -m bench.mount keys [KEYS [DIRECTORY]]   default: 1000000; DIRECTORY keeps the cluster for another run

Three local nodes run on this machine. dfs connects as an operator with TLS, and rclone to the S3 gateway with plain
HTTP, each through a relay that adds the round trip. Each job gets a new mount with an empty cache. Linux only.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from random import Random
from typing import NamedTuple

from bench.dashboard_at_scale import prepare
from bench.endpoint import PROGRAM, rclone_environment
from bench.figure import Figure, peak_mib, table
from bench.relay import Relay
from bench.transfers import make_large, used_s
from dfs_core.local import LocalCluster, LocalNode
from dfs_core.mount.mount_point import missing_fuse
from tests.support.cli import draw_base_port

DEFAULTS = (256, 3)
FOLDERS, FILES_PER_FOLDER = 25, 20
DISTANT_S = 0.04
LIST, SEARCH, READ = "ls -lR tree", "grep -r needle tree", "cat large"
REQUESTS_MAX = {LIST: 25, SEARCH: 70}
DISTANT_SHARE_MAX = {LIST: 20, SEARCH: 20, READ: 100}  # of rclone's time, in percent
STARTS, START_S_MAX, MEMORY_MIB_MAX = 5, 2, 200

# Runs dfs-core, and appends one byte for each request to the file in its first argument. The relay cannot see into TLS.
COUNTING = """
import sys
from dfs_core.__main__ import main
from dfs_core.transport.link import Link

tally = open(sys.argv.pop(1), "ab", buffering=0)
for name in ("call", "open"):
    def counted(*arguments, send=getattr(Link, name), **options):
        tally.write(b".")
        return send(*arguments, **options)
    setattr(Link, name, counted)
main()
"""


class Contender(NamedTuple):
    """A program that mounts the folder `bench`, and a function that returns how many requests it has sent so far."""

    command: Sequence[str | Path]
    environment: Mapping[str, str]
    relay: Relay
    requests: Callable[[], int]


@contextmanager
def mounted(command: Sequence[str | Path], environment: Mapping[str, str], directory: Path) -> Iterator[int]:
    """Run a command that mounts `directory` in the foreground, and yield its process id once the mount responds."""
    directory.mkdir(exist_ok=True)
    with subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL) as process:
        try:
            while not directory.is_mount():
                if process.poll() is not None:
                    raise SystemExit("the mount has not started")
                time.sleep(0.01)
            yield process.pid
        finally:
            subprocess.run(["fusermount3", "-uzq", directory], check=False)
            process.terminate()


def show(figures: Iterator[Figure | str]) -> None:
    for figure in figures:
        print(figure, flush=True)


def make_files(top: Path, mib: int) -> None:
    """Create 500 text files of 100 bytes to 60 kB in `top`/tree, and the file `top`/large."""
    draw = Random(1)
    for number in range(FOLDERS):
        folder = top / f"tree/part{number % 5}/folder{number}"
        folder.mkdir(parents=True)
        for index in range(FILES_PER_FOLDER):
            text = draw.randbytes(int(50 * 600 ** draw.random())).hex() + "\nneedle\n" * (index == 7)
            (folder / f"file{index}.txt").write_text(text)
    make_large(top / "large", mib)


def run_job(work: Path, contender: Contender, job: str) -> tuple[float, int, float]:
    """Run `job` in a new mount, check its output, and return its time, its requests and the mount's CPU time."""
    shutil.rmtree(work / "cache", ignore_errors=True)
    with mounted(contender.command, contender.environment, work / "mounted") as process:
        time.sleep(0.5)  # requests of the start do not belong to the job
        before, cpu_s, started = contender.requests(), used_s([process]), time.perf_counter()
        output = subprocess.check_output(f"{job} | wc -{'l' if job == LIST else 'c'}", shell=True, cwd=work / "mounted")
        result = time.perf_counter() - started, contender.requests() - before, used_s([process]) - cpu_s
    expected = subprocess.check_output(f"{job} | wc -{'l' if job == LIST else 'c'}", shell=True, cwd=work / "bench")
    assert output == expected, f"{job} has printed {output!r} instead of {expected!r}"
    return result


def compare(work: Path, dfs: Contender, rclone: Contender, jobs: Sequence[str], rounds: int) -> Iterator[Figure | str]:
    """Yield the medians of alternating rounds, and then the same as a Markdown table.

    Many small files at a distance take rclone minutes, so they run once.
    """
    rows: dict[str, list[str]] = {job: [] for job in jobs}
    for round_trip_s in (0.0, DISTANT_S):
        dfs.relay.round_trip_s = rclone.relay.round_trip_s = round_trip_s
        for job in jobs:
            count = rounds if job == READ or not round_trip_s else 1
            results = [[run_job(work, contender, job) for contender in (dfs, rclone)] for _ in range(count)]
            (dfs_s, dfs_requests, dfs_cpu_s), (rclone_s, rclone_requests, rclone_cpu_s) = (
                map(statistics.median, zip(*runs, strict=True)) for runs in zip(*results, strict=True)
            )
            name = f"{job}, {round_trip_s * 1000:g} ms"
            share_max = DISTANT_SHARE_MAX[job] if round_trip_s or job == READ else 0
            yield Figure(f"{name}: rclone", rclone_requests, "requests")
            yield Figure(f"{name}: dfs", dfs_requests, "requests", REQUESTS_MAX.get(job, 0))
            yield Figure(f"{name}: rclone", rclone_s, "s", cpu_ms=1000 * rclone_cpu_s)
            yield Figure(f"{name}: dfs", dfs_s, "s", cpu_ms=1000 * dfs_cpu_s)
            yield Figure(f"{name}: dfs, of rclone's time", 100 * dfs_s / rclone_s, "%", share_max)
            rows[job] += [] if round_trip_s else [f"{dfs_requests:,.0f}", f"{rclone_requests:,.0f}"]
            rows[job] += [f"{dfs_s:.1f} s", f"{rclone_s:.1f} s"]
    titles = {
        LIST: f"`ls -lR`, {FOLDERS * FILES_PER_FOLDER} files in {FOLDERS} folders",
        SEARCH: "`grep -r` in them",
        READ: f"read {(work / 'bench/large').stat().st_size >> 20} MiB",
    }
    columns = ("requests: dfs", "rclone", "time: dfs", "rclone", f"at a round trip of {DISTANT_S * 1000:g} ms: dfs")
    yield "\n" + table((*columns, "rclone"), {titles[job]: cells for job, cells in rows.items()})


def own_environment(home: Path) -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not name.startswith("DFS_")} | {"DFS_HOME": str(home)}


def dfs_contender(work: Path, node: LocalNode, relay: Relay) -> Contender:
    invite = (*PROGRAM, "invite", "--role", "operator", "--control", node.control)
    invitation = subprocess.check_output(invite, stderr=subprocess.DEVNULL)
    environment = own_environment(work / "cache") | {"DFS_OPERATOR_DIR": str(work / "operator")}
    subprocess.run((*PROGRAM, "join", invitation.strip()), env=environment, check=True, capture_output=True)
    tally = work / "requests"
    command = (sys.executable, "-c", COUNTING, tally, "mount", work / "mounted", "bench", "--foreground")
    return Contender(
        (*command, "--connect", f"127.0.0.1:{relay.port}"), environment, relay, lambda: tally.stat().st_size
    )


def rclone_contender(work: Path, node: LocalNode, relay: Relay) -> Contender:
    key = json.loads(
        subprocess.check_output(
            (*PROGRAM, "access", "create", "b", "--all-buckets", "--json", "--control", node.control)
        )
    )
    command = ("rclone", "-q", "mount", "s3:bench", work / "mounted", "--cache-dir", work / "cache")
    environment = rclone_environment(f"http://127.0.0.1:{relay.port}", key)
    return Contender(command, environment, relay, lambda: relay.http_requests)


async def beside_rclone(work: Path, node: LocalNode, jobs: Sequence[str], mib: int, rounds: int) -> None:
    serve = ("serve", "s3", "--listen", "127.0.0.1:0", "--control", node.control)
    gateway = await asyncio.create_subprocess_exec(*PROGRAM, *serve, stdout=subprocess.PIPE)
    try:
        assert gateway.stdout is not None
        url = json.loads(await gateway.stdout.readline())["url"]
        to_node, to_gateway = (Relay(int(address.rpartition(":")[2])) for address in (node.listen, url))
        servers = [await to_node.start(), await to_gateway.start()]

        def measure() -> None:
            make_files(work / "bench", mib)
            store = (*PROGRAM, "store", "-r", work / "bench", "--control", node.control)
            subprocess.run(store, check=True, capture_output=True)
            contenders = dfs_contender(work, node, to_node), rclone_contender(work, node, to_gateway)
            show(compare(work, *contenders, jobs, rounds))
            assert to_node.received_bytes > 2 * rounds * mib << 20, "the mount has bypassed the relay"

        await asyncio.to_thread(measure)
        for server in servers:
            server.close()
    finally:
        gateway.terminate()
        await gateway.wait()


def walk(work: Path, node: LocalNode, keys: int) -> Iterator[Figure]:
    """Mount all keys and walk them with `find`. Then read the attributes of a tenth of them, which `find` does not."""
    directory = work / "mounted"
    command = (*PROGRAM, "mount", directory, "--foreground", "--control", node.control)
    starts = []
    for _ in range(STARTS):
        shutil.rmtree(work / "cache", ignore_errors=True)
        started = time.perf_counter()
        with mounted(command, own_environment(work / "cache"), directory) as process:
            names = sorted(directory.iterdir())
            starts.append((time.perf_counter() - started, used_s([process])))
    wall_s, cpu_s = map(statistics.median, zip(*starts, strict=True))
    yield Figure(f"start until the first listing, median of {STARTS}", wall_s, "s", START_S_MAX, 1000 * cpu_s)
    with mounted(command, own_environment(work / "cache"), directory) as process:
        for title, tops, tests in (("find", [directory], ()), ("find -size", names[::10], ("-size", "-1000"))):
            started = time.perf_counter()
            found = len(subprocess.check_output(("find", *tops, "-type", "f", *tests, "-printf", ".")))
            assert tests or found == keys, f"find has seen {found:,} of {keys:,} files"
            yield Figure(f"{title}, {found:,} files", time.perf_counter() - started, "s")
            yield Figure("  peak memory of the mount", peak_mib(process), "MiB", MEMORY_MIB_MAX)


async def run(words: Sequence[str]) -> None:
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as name:
        work = Path(name)
        cluster = LocalCluster(Path(words[2] if "keys" in words[:1] and len(words) > 2 else work) / "local")
        try:
            if "keys" in words[:1]:
                keys = await prepare(cluster, 3, int(words[1]) if len(words) > 1 else 1_000_000)
                await asyncio.to_thread(show, walk(work, cluster.nodes()[0], keys))
            else:
                nodes = await cluster.up(3, base_port=draw_base_port())
                jobs, numbers = ((READ,), words[1:]) if "large" in words[:1] else ((LIST, SEARCH, READ), words)
                await beside_rclone(work, nodes[0], jobs, *map(int, numbers), *DEFAULTS[len(numbers) :])
        finally:
            await cluster.down()


def main() -> None:
    words = sys.argv[1:]
    if problem := missing_fuse() or ("" if "keys" in words or shutil.which("rclone") else "rclone is not installed"):
        print(f"skipped: {problem}")
    else:
        asyncio.run(run(words))


if __name__ == "__main__":
    main()
