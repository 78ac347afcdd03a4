"""Run private MinIO or Garage servers for a test or a benchmark. For SeaweedFS, see `seaweed`."""

import os
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.support.seaweed import HOST, START_S, Machine, answers, free_port

GARAGE_KEY, GARAGE_SECRET = "GK" + "ab" * 12, "cd" * 32
MINIO_KEY = "minioadmin"
MINIO_SETTINGS = {"MINIO_UPDATE": "off", "MINIO_CI_CD": "on"}  # the second accepts drives on the root file system


class Store(NamedTuple):
    """The URL and credentials of an S3 service. `manage` is the command line of its administration tool."""

    url: str
    key: str
    secret: str
    region: str = "us-east-1"
    manage: tuple[str, ...] = ()


@contextmanager
def _running(commands: Sequence[Sequence[str]], folder: Path, urls: Sequence[str], **variables: str) -> Iterator[None]:
    """Start servers, wait until they respond at all `urls`, and kill them when the block ends."""
    log, environment = folder / "log.txt", {"HOME": str(folder), "PATH": os.defpath, **variables}
    with log.open("ab") as output:
        processes = [
            subprocess.Popen(command, stdout=output, stderr=output, cwd=folder, env=environment) for command in commands
        ]
    try:
        deadline = time.monotonic() + START_S
        while not all(map(answers, urls)):
            if any(process.poll() is not None for process in processes) or time.monotonic() > deadline:
                raise AssertionError(log.read_text()[-3000:])
            time.sleep(0.1)
        yield
    finally:
        for process in processes:
            process.kill()
            process.wait()


@contextmanager
def minio(program: str, folder: Path, **environment: str) -> Iterator[Store]:
    """Run a MinIO server with one drive."""
    folder.mkdir()
    port, console = free_port(), free_port()
    address = f"{HOST}:{port}"
    command = [program, "server", "--quiet", "--address", address, "--console-address", f"{HOST}:{console}", "drive"]
    health = f"http://{address}/minio/health/cluster"  # /ready succeeds while other requests still get a 503
    with _running([command], folder, [health], **environment | MINIO_SETTINGS):
        yield Store(f"http://{address}", MINIO_KEY, MINIO_KEY)


@contextmanager
def minio_cluster(program: str, folder: Path, machines: Sequence[Machine]) -> Iterator[Store]:
    """Run a MinIO node with one drive on each machine. They refuse 127.0.0.1, so they need a private network."""
    folder.mkdir()
    addresses = [f"{machine.host}:{port}" for port, machine in enumerate(machines, 9000)]
    drives = [f"http://{address}{folder}/drive{number}" for number, address in enumerate(addresses)]
    commands = [
        [*machine.prefix, program, "server", "--quiet", "--address", address, *drives]
        for machine, address in zip(machines, addresses, strict=True)
    ]
    urls = [f"http://{address}/minio/health/cluster" for address in addresses]
    with _running(commands, folder, urls, MINIO_BROWSER="off", **MINIO_SETTINGS):
        yield Store(f"http://{addresses[0]}", MINIO_KEY, MINIO_KEY)


def _configure_garage(folder: Path, copies: int, engine: str) -> str:
    """Write the configuration of one Garage node to `folder`, and return the URL of its S3 API."""
    folder.mkdir(parents=True)
    rpc, s3, admin = (free_port() for _ in range(3))
    (folder / "garage.toml").write_text(f"""
metadata_dir = "{folder}/meta"
data_dir = "{folder}/data"
db_engine = "{engine}"
replication_factor = {copies}
rpc_bind_addr = "{HOST}:{rpc}"
rpc_public_addr = "{HOST}:{rpc}"
rpc_secret = "{"ab" * 32}"

[s3_api]
s3_region = "garage"
api_bind_addr = "{HOST}:{s3}"

[admin]
api_bind_addr = "{HOST}:{admin}"
""")
    return f"http://{HOST}:{s3}"


@contextmanager
def garage(program: str, folder: Path, *, nodes: int = 1, engine: str = "sqlite") -> Iterator[Store]:
    """Run a Garage cluster with a copy on each node, and with an access key that may create buckets."""
    places = [folder / f"node{number}" for number in range(nodes)]
    urls = [_configure_garage(place, nodes, engine) for place in places]
    manage = [(program, "-c", str(place / "garage.toml")) for place in places]

    def run(*arguments: str, node: int = 0) -> str:
        command = [*manage[node], *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=True, timeout=60).stdout

    with _running([[*each, "server"] for each in manage], folder, urls, RUST_LOG="garage=warn"):
        for node in range(nodes):
            address = run("node", "id", "-q", node=node).strip()
            if node:
                run("node", "connect", address)
            run("layout", "assign", "-z", f"zone{node}", "-c", "1G", address.partition("@")[0])
        run("layout", "apply", "--version", "1")
        run("key", "import", GARAGE_KEY, GARAGE_SECRET, "--yes", "-n", "tests")
        run("key", "allow", "--create-bucket", GARAGE_KEY)
        yield Store(urls[0], GARAGE_KEY, GARAGE_SECRET, "garage", manage[0])
