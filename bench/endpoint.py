"""Benchmark the upload and download of one large file through the S3 gateway, compared with the command line.

    python -m bench.endpoint [MIB [ROUNDS]]                       defaults: 1024 MiB, 3 rounds
    python -m bench.endpoint small [SECONDS [ROUNDS [BYTES]]]     small objects; see `bench.small_objects`

Three local nodes and the gateway (`dfs-core serve s3`) run on this machine. Each step is a new client process:
`dfs-core`, rclone or curl. Steps whose program is not installed are skipped. Linux only, since it reads /proc.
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
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from bench import small_objects
from bench.small_objects import Service
from bench.transfers import BASE_PORT, make_large, spent_s, used_s
from dfs_core.local import LocalCluster, LocalNode

DEFAULTS = (1024, 3)
PROGRAM = (sys.executable, "-m", "dfs_core")
ONE_REQUEST = ("--multi-thread-streams", "0", "--s3-upload-cutoff", "4G")
SETTLE_S = 2.0  # wait this long after each step, to count the work that nodes do after they have responded


def commands(file: Path, back: Path, url: str, control: str, key: Mapping[str, str]) -> dict[str, Sequence[str | Path]]:
    """Return the command of each step of a round, by the step's name in the result table."""
    rclone = ("rclone", "-q", "copyto", "--ignore-times", "--s3-no-head", "--s3-no-check-bucket")
    curl = ("curl", "-sSf", "--aws-sigv4", "aws:amz:us-east-1:s3", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD")
    curl += ("--user", f"{key['access_key_id']}:{key['secret_access_key']}")
    return {
        "`dfs-core store`": (*PROGRAM, "store", file, "--key", "bench/large", "--control", control),
        "upload with rclone": (*rclone, file, "s3:bench/large"),
        "upload with rclone, one request": (*rclone, *ONE_REQUEST, file, "s3:bench/large"),
        "upload with curl": (*curl, "-T", file, f"{url}/bench/large"),
        "`dfs-core retrieve`": (*PROGRAM, "retrieve", "bench/large", "-o", back, "--control", control),
        "download with rclone": (*rclone, "s3:bench/large", back),
        "download with curl": (*curl, "-o", back, f"{url}/bench/large"),
    }


def rclone_environment(url: str, key: Mapping[str, str]) -> dict[str, str]:
    """Return an environment in which rclone's remote `s3:` is the server at `url`."""
    # Ignore the user's AWS setup
    kept = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    return kept | {
        "AWS_ACCESS_KEY_ID": key["access_key_id"],
        "AWS_SECRET_ACCESS_KEY": key["secret_access_key"],
        "AWS_EC2_METADATA_DISABLED": "true",
        "RCLONE_CONFIG": os.devnull,
        "RCLONE_CONFIG_S3_TYPE": "s3",
        "RCLONE_CONFIG_S3_PROVIDER": "Other",
        "RCLONE_CONFIG_S3_ENV_AUTH": "true",
        "RCLONE_CONFIG_S3_ENDPOINT": url,
    }


def one_round(
    folder: Path, nodes: Sequence[LocalNode], mib: int, gateway: int, url: str, key: Mapping[str, str]
) -> None:
    """Run each step once, and append its wall time and CPU times to `TIMES`. `gateway` is the gateway's process id."""
    file, back = folder / "large", folder / "back"
    environment = rclone_environment(url, key)
    for name, command in commands(file, back, url, nodes[0].control, key).items():
        if shutil.which(str(command[0])) is None:
            continue
        if "retrieve" not in name and "download" not in name:
            make_large(file, mib)  # an edit of the stored content would measure deltas
        back.unlink(missing_ok=True)
        os.sync()
        before = spent_s(), used_s([gateway]), used_s(node.pid for node in nodes)
        started = time.perf_counter()
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, env=environment)
        wall_s, client_s = time.perf_counter() - started, spent_s() - before[0]
        time.sleep(SETTLE_S)
        gateway_s, nodes_s = used_s([gateway]) - before[1], used_s(node.pid for node in nodes) - before[2]
        TIMES[name].append((wall_s, client_s, gateway_s, nodes_s))
        if back.exists():
            subprocess.run(["cmp", file, back], check=True)


TIMES: dict[str, list[tuple[float, ...]]] = defaultdict(list)


def table(mib: int) -> str:
    """Return a Markdown table of the medians over all rounds."""
    lines = ["| | speed | CPU time: client | gateway | nodes | total |", "|---|---|---|---|---|---|"]
    for name, times in TIMES.items():
        wall_s, *parts = (statistics.median(column) for column in zip(*times, strict=True))
        seconds = " | ".join(f"{part:.1f} s" for part in (*parts, sum(parts)))
        lines.append(f"| {name} | {mib / wall_s:,.0f} MiB/s | {seconds} |")
    return "\n".join(lines)


@contextmanager
def gateway_of(
    nodes: Sequence[LocalNode], variables: Mapping[str, str] | None = None
) -> Iterator[tuple[int, str, dict[str, str]]]:
    """Run an S3 gateway in front of the first node, and yield its process id, its URL and a new access key."""
    control = ("--control", nodes[0].control)
    command = (*PROGRAM, "serve", "s3", "--listen", "127.0.0.1:0", *control)
    environment = {**os.environ, **(variables or {})}
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=environment) as serving:
        try:
            assert serving.stdout is not None
            url = json.loads(serving.stdout.readline())["url"]
            created = subprocess.check_output(
                (*PROGRAM, "access", "create", "bench", "--all-buckets", "--json", *control), env=environment
            )
            yield serving.pid, url, json.loads(created)
        finally:
            serving.terminate()


def all_rounds(folder: Path, nodes: Sequence[LocalNode], mib: int, rounds: int) -> None:
    """Run all rounds with a file of `mib` MiB."""
    with gateway_of(nodes) as gateway:
        for _ in range(rounds):
            one_round(folder, nodes, mib, *gateway)


def small(folder: Path, nodes: Sequence[LocalNode], seconds: float, rounds: int, size: int) -> None:
    """Start the S3 gateway, and SeaweedFS if it is installed, and run the small-object benchmark against both."""
    with gateway_of(nodes) as (gateway, url, key), small_objects.seaweed(folder) as others:
        pids = [gateway, *(node.pid for node in nodes)]
        services = [Service("dfs", url, key["access_key_id"], key["secret_access_key"], pids), *others]
        services = [service._replace(object_bytes=size) for service in services]
        print(f"{size} bytes, {rounds} rounds of {seconds:g} s, {os.cpu_count()} cores\n")
        print(small_objects.measure(services, seconds, rounds))


async def measure(work: Callable[[Path, Sequence[LocalNode]], None]) -> None:
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as name:
        cluster = LocalCluster(Path(name) / "local")
        nodes = await cluster.up(3, base_port=BASE_PORT)
        try:
            await asyncio.to_thread(work, Path(name), nodes)
        finally:
            await cluster.down()


def main() -> None:
    if sys.argv[1:2] == ["small"]:
        arguments = sys.argv[2:5]
        seconds, turns, size = (*map(float, arguments), *(5.0, 3, 1024)[len(arguments) :])
        asyncio.run(measure(lambda folder, nodes: small(folder, nodes, seconds, int(turns), int(size))))
        return
    given = [int(word) for word in sys.argv[1:3]]
    mib, rounds = (*given, *DEFAULTS[len(given) :])
    asyncio.run(measure(lambda folder, nodes: all_rounds(folder, nodes, mib, rounds)))
    print(f"{mib} MiB, medians of {rounds} rounds, {os.cpu_count()} cores\n\n{table(mib)}")


if __name__ == "__main__":
    main()
