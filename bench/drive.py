"""Benchmark the drive's process: its CPU time compared with the S3 gateway's, and its peak memory.

    python -m bench.drive [UPLOAD_MIB [FILES [ROUNDS]]]     defaults: 5120 MiB, 100,000 files, 5 rounds

One local node, `dfs-core serve drive` and `dfs-core serve s3` run on this machine, and curl is the client of both. The
exit code is 1 if a target is missed. Linux only, since it reads /proc.
"""

from __future__ import annotations

import asyncio
import json
import os
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from bench.endpoint import PROGRAM, gateway_of
from bench.figure import Figure, peak_mib, report
from bench.transfers import BASE_PORT, make_large, used_s
from dfs_core.limits import MIB
from dfs_core.local import LocalCluster, LocalNode

DEFAULTS = (5120, 100_000, 5)
COMPARED_MIB = 512
MEMORY_TARGET_MIB, CPU_TARGET = 150, 1.2
CURL = ("curl", "--silent", "--show-error", "--fail", "--noproxy", "*")

Command = Sequence[str | Path]


@contextmanager
def one_node() -> Iterator[tuple[Path, LocalNode]]:
    """Run a node in a temporary directory, and yield both."""
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as name:
        cluster = LocalCluster(Path(name) / "local")
        (node,) = asyncio.run(cluster.up(1, base_port=BASE_PORT))
        try:
            yield Path(name), node
        finally:
            asyncio.run(cluster.down())


@contextmanager
def drive_of(node: LocalNode) -> Iterator[tuple[int, str]]:
    """Run a new drive, so that its peak memory is that of one step. Yield its process id and its URL."""
    command = (*PROGRAM, "serve", "drive", "--listen", "127.0.0.1:0", "--control", node.control)
    with subprocess.Popen(command, stdout=subprocess.PIPE) as serving:
        try:
            assert serving.stdout is not None
            yield serving.pid, json.loads(serving.stdout.readline())["url"]
        finally:
            serving.terminate()


def cpu_s_per_gib(server: int, command: Command) -> float:
    before = used_s([server])
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return (used_s([server]) - before) * 1024 / COMPARED_MIB


def compare_cpu(file: Path, servers: dict[str, tuple[int, str, Command]], rounds: int) -> Iterator[Figure]:
    """Let the servers take turns. Each has a process id, a URL and a curl command that signs in."""
    times: dict[tuple[str, str], list[float]] = {}
    for _ in range(rounds):
        for name, (pid, url, curl) in servers.items():
            make_large(file, COMPARED_MIB)
            for step, options in (("upload", ("-T", file)), ("download", ())):
                times.setdefault((step, name), []).append(cpu_s_per_gib(pid, (*curl, *options, f"{url}/bench/{name}")))
    for step in ("upload", "download"):
        s3, drive = (statistics.median(times[step, name]) for name in ("s3", "drive"))
        yield Figure(f"{step}: S3 gateway", s3 * 1000, "ms/GiB")
        yield Figure(f"{step}: drive", drive * 1000, "ms/GiB")
        yield Figure(f"{step}: drive compared with S3", drive / s3 * 100, "%", CPU_TARGET * 100)


def large_upload(node: LocalNode, curl: Command, mib: int) -> Figure:
    with drive_of(node) as (pid, url):
        with subprocess.Popen((*curl, "-T", "-", f"{url}/bench/large"), stdin=subprocess.PIPE) as sending:
            assert sending.stdin is not None
            for _ in range(mib):
                sending.stdin.write(os.urandom(MIB))
        assert sending.returncode == 0
        assert (
            f"content-length: {mib * MIB}"
            in subprocess.check_output((*curl, "-I", f"{url}/bench/large")).decode().lower()
        )
        return Figure(f"peak memory: upload of {mib:,} MiB", peak_mib(pid), "MiB", MEMORY_TARGET_MIB)


def large_folder(folder: Path, node: LocalNode, curl: Command, files: int) -> Iterator[Figure]:
    folder.mkdir()
    for number in range(files):
        (folder / f"IMG_{number:06}.jpg").write_text(str(number))
    store = (*PROGRAM, "store", "-r", folder, "--key", "bench/many", "--control", node.control)
    subprocess.run(store, check=True, stdout=subprocess.DEVNULL)
    for step, path, options in (
        ("list for WebDAV", "many/", ("-X", "PROPFIND", "-H", "Depth: 1")),
        ("list for the page", "many/?list", ("-H", "X-Dfs-Page: 1")),
    ):
        with drive_of(node) as (pid, url):
            before = used_s([pid])
            response = subprocess.check_output((*curl, *options, f"{url}/bench/{path}"))
            assert response.count(b"IMG_") >= files, response[:1000]
            cpu_ms = (used_s([pid]) - before) * 1000
            yield Figure(f"peak memory: {files:,} files, {step}", peak_mib(pid), "MiB", MEMORY_TARGET_MIB, cpu_ms)


def figures(folder: Path, node: LocalNode, mib: int, files: int, rounds: int) -> Iterator[Figure]:
    subprocess.run((*PROGRAM, "mkdir", "bench", "--control", node.control), check=True, stdout=subprocess.DEVNULL)
    with gateway_of([node]) as (s3_pid, s3_url, key), drive_of(node) as (pid, url):
        curl = (*CURL, "--user", f"{key['access_key_id']}:{key['secret_access_key']}")
        # An unsigned payload is the cheapest upload that S3 has.
        signing = (*curl, "--aws-sigv4", "aws:amz:us-east-1:s3", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD")
        yield from compare_cpu(folder / "file", {"s3": (s3_pid, s3_url, signing), "drive": (pid, url, curl)}, rounds)
    yield large_upload(node, curl, mib)
    yield from large_folder(folder / "many", node, curl, files)


def main() -> int:
    given = [int(word) for word in sys.argv[1:4]]
    mib, files, rounds = (*given, *DEFAULTS[len(given) :])
    with one_node() as (folder, node):
        return report(figures(folder, node, mib, files, rounds))


if __name__ == "__main__":
    sys.exit(main())
