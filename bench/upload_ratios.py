"""Compare an S3 PUT with MinIO's, and the upload of a remote client with that of a local one, in alternating rounds.

    sudo python -m bench.upload_ratios [MIB [ROUNDS]]     defaults: 1024 MiB, 3 rounds

The S3 client is rclone, with parts of 5 MiB. MinIO runs as four nodes with one drive each, and is skipped unless
`minio` is on the PATH. Its nodes refuse loopback addresses, so the benchmark runs in a network namespace of its own,
which needs root. Linux only.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

import psutil

from bench.endpoint import DEFAULTS, PROGRAM, SETTLE_S, change, measure, rclone_environment
from bench.transfers import make_large
from dfs_core.local import LocalNode

LOCAL, REMOTE, S3, MINIO = "local upload", "remote upload", "S3 PUT", "S3 PUT to MinIO"
MINIO_HOST, MINIO_PORTS = "10.99.0.1", range(9000, 9004)
MINIO_KEY = {"access_key_id": "benchkey", "secret_access_key": "benchsecret"}
RCLONE = ("rclone", "-q", "--s3-no-check-bucket", "--s3-no-head")
IN_NAMESPACE = "--in-namespace"


class Upload(NamedTuple):
    """A client command, and the process ids of the servers that do its work."""

    command: Sequence[str | Path]
    nodes: Sequence[int | None]
    gateway: Sequence[int] = ()
    environment: Mapping[str, str] | None = None


@contextmanager
def running(command: Sequence[str], environment: Mapping[str, str] | None = None) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=environment) as process:
        try:
            yield process
        finally:
            process.terminate()


def dfs_uploads(stack: ExitStack, file: Path, nodes: Sequence[LocalNode]) -> dict[str, Upload]:
    """Start the S3 gateway, create an operator, and return the three ways to upload `file` to dfs."""
    control, operator, pids = ("--control", nodes[0].control), file.parent / "operator", [node.pid for node in nodes]
    invitation = json.loads(subprocess.check_output((*PROGRAM, "invite", "--role", "operator", "--json", *control)))
    subprocess.check_output((*PROGRAM, "join", invitation["line"], "--data-dir", operator, "--json"))
    key = json.loads(subprocess.check_output((*PROGRAM, "access", "create", "bench", "--json", *control)))
    gateway = stack.enter_context(running((*PROGRAM, "serve", "s3", "--listen", "127.0.0.1:0", *control)))
    assert gateway.stdout is not None
    environment = rclone_environment(json.loads(gateway.stdout.readline())["url"], key)
    store = (*PROGRAM, "store", file, "--key")
    return {
        LOCAL: Upload((*store, "bench/local-{round}", *control), pids),
        REMOTE: Upload(
            (*store, "bench/remote-{round}", "--connect", nodes[0].listen, "--operator-dir", operator), pids
        ),
        S3: Upload((*RCLONE, "copyto", file, "s3:bench/s3-{round}"), pids, [gateway.pid], environment),
    }


def minio_upload(stack: ExitStack, file: Path) -> Upload:
    """Start MinIO, create a bucket, and return the upload of `file` to it."""
    drives = [f"http://{MINIO_HOST}:{port}{file.parent}/minio-{port}" for port in MINIO_PORTS]
    settings = {
        "PATH": os.environ["PATH"],
        "HOME": str(file.parent),
        "MINIO_ROOT_USER": MINIO_KEY["access_key_id"],
        "MINIO_ROOT_PASSWORD": MINIO_KEY["secret_access_key"],
        "MINIO_CI_CD": "on",  # accept drives on the root file system
        "MINIO_UPDATE": "off",
        "MINIO_BROWSER": "off",
    }
    commands = [("minio", "server", "--quiet", "--address", f"{MINIO_HOST}:{port}", *drives) for port in MINIO_PORTS]
    pids = [stack.enter_context(running(command, settings)).pid for command in commands]
    environment = rclone_environment(f"http://{MINIO_HOST}:{MINIO_PORTS[0]}", MINIO_KEY)
    environment["RCLONE_CONFIG_S3_PROVIDER"] = "Minio"
    subprocess.run(("rclone", "-q", "mkdir", "--retries", "10", "s3:bench"), check=True, env=environment)
    return Upload((*RCLONE, "copyto", file, "s3:bench/s3-{round}"), pids, (), environment)


def cpu_s(upload: Upload) -> list[float]:
    """Return the user and system CPU seconds used so far by clients, by the gateway and by the nodes."""
    used = [os.times().children_user, os.times().children_system]
    for pids in (upload.gateway, upload.nodes):
        times = [psutil.Process(pid).cpu_times() for pid in pids]
        used += [sum(each.user for each in times), sum(each.system for each in times)]
    return used


def timed(upload: Upload, number: int) -> list[float]:
    """Run the upload of round `number` to a new key. Return its wall time, followed by the CPU times of `cpu_s`."""
    command = [str(word).replace("{round}", str(number)) for word in upload.command]
    os.sync()
    before, started = cpu_s(upload), time.perf_counter()
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL, env=upload.environment)
    wall_s = time.perf_counter() - started
    time.sleep(SETTLE_S)
    return [wall_s, *(now - then for now, then in zip(cpu_s(upload), before, strict=True))]


def report(mib: int, times: Mapping[str, Sequence[Sequence[float]]]) -> None:
    medians = {name: [statistics.median(column) for column in zip(*rows, strict=True)] for name, rows in times.items()}
    print("| | speed | user + system CPU time: client | gateway | nodes | total |\n|---|---|---|---|---|---|")
    for name, (wall_s, *used) in medians.items():
        parts = " | ".join(f"{user:.2f} + {system:.2f} s" for user, system in zip(used[::2], used[1::2], strict=True))
        print(f"| {name} | {mib / wall_s:,.0f} MiB/s | {parts} | {sum(used):.2f} s |")
    print(f"\nA remote upload takes {medians[REMOTE][0] / medians[LOCAL][0]:.2f} times as long (goal: 1.25).")
    if MINIO in medians:
        print(f"An S3 PUT reaches {medians[MINIO][0] / medians[S3][0]:.2f} of MinIO's rate (goal: 0.9).")


def all_rounds(folder: Path, nodes: Sequence[LocalNode], mib: int, rounds: int) -> None:
    file = folder / "large"
    make_large(file, mib)
    times = defaultdict(list)
    with ExitStack() as stack:
        uploads = dfs_uploads(stack, file, nodes)
        if shutil.which("minio"):
            uploads[MINIO] = minio_upload(stack, file)
        for number in range(rounds):
            for name, upload in uploads.items():
                change(file)
                times[name].append(timed(upload, number))
    print(f"{mib} MiB, medians of {rounds} rounds, {os.cpu_count()} cores\n")
    report(mib, times)


def main() -> None:
    if sys.argv[1:2] != [IN_NAMESPACE]:
        os.execvp("unshare", ("unshare", "--net", sys.executable, "-m", __spec__.name, IN_NAMESPACE, *sys.argv[1:]))
    subprocess.run(("ip", "link", "set", "lo", "up"), check=True)
    subprocess.run(("ip", "address", "add", f"{MINIO_HOST}/32", "dev", "lo"), check=True)
    given = [int(word) for word in sys.argv[2:4]]
    mib, rounds = (*given, *DEFAULTS[len(given) :])
    asyncio.run(measure(lambda folder, nodes: all_rounds(folder, nodes, mib, rounds)))


if __name__ == "__main__":
    main()
