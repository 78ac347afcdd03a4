"""Run a private MinIO or Garage server on 127.0.0.1 for a test. For SeaweedFS, see `seaweed`."""

import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.support.seaweed import HOST, START_S, answers, free_port

GARAGE_KEY, GARAGE_SECRET = "GK" + "ab" * 12, "cd" * 32


class Store(NamedTuple):
    """The URL and credentials of an S3 service. `manage` is the command line of its administration tool."""

    url: str
    key: str
    secret: str
    region: str = "us-east-1"
    manage: tuple[str, ...] = ()


@contextmanager
def _running(command: list[str], folder: Path, url: str, **environment: str) -> Iterator[None]:
    """Start a server, wait until it responds at `url`, and kill it when the block ends."""
    log = folder / "log.txt"
    with log.open("wb") as output:
        process = subprocess.Popen(
            command,
            stdout=output,
            stderr=output,
            cwd=folder,
            env={"HOME": str(folder), "PATH": os.defpath, **environment},
        )
    try:
        deadline = time.monotonic() + START_S
        while not answers(url):
            if process.poll() is not None or time.monotonic() > deadline:
                raise AssertionError(log.read_text()[-3000:])
            time.sleep(0.1)
        yield
    finally:
        process.kill()
        process.wait()


@contextmanager
def minio(program: str, folder: Path, **environment: str) -> Iterator[Store]:
    """Run a MinIO server with one drive."""
    folder.mkdir()
    with ExitStack() as open_sockets:
        port, console = (free_port(open_sockets) for _ in range(2))
    address, key = f"{HOST}:{port}", "minioadmin"
    command = [program, "server", "--quiet", "--address", address, "--console-address", f"{HOST}:{console}", "drive"]
    environment |= {"MINIO_UPDATE": "off", "MINIO_CI_CD": "on"}
    with _running(command, folder, f"http://{address}/minio/health/ready", **environment):
        yield Store(f"http://{address}", key, key)


@contextmanager
def garage(program: str, folder: Path) -> Iterator[Store]:
    """Run a one-node Garage cluster with an access key that may create buckets."""
    folder.mkdir()
    with ExitStack() as open_sockets:
        rpc, s3, admin = (free_port(open_sockets) for _ in range(3))
    (folder / "garage.toml").write_text(f"""
metadata_dir = "{folder}/meta"
data_dir = "{folder}/data"
db_engine = "sqlite"
replication_factor = 1
rpc_bind_addr = "{HOST}:{rpc}"
rpc_public_addr = "{HOST}:{rpc}"
rpc_secret = "{"ab" * 32}"

[s3_api]
s3_region = "garage"
api_bind_addr = "{HOST}:{s3}"

[admin]
api_bind_addr = "{HOST}:{admin}"
""")
    manage = (program, "-c", str(folder / "garage.toml"))

    def run(*arguments: str) -> str:
        return subprocess.run([*manage, *arguments], capture_output=True, text=True, check=True, timeout=60).stdout

    with _running([*manage, "server"], folder, f"http://{HOST}:{s3}", RUST_LOG="garage=warn"):
        run("layout", "assign", "-z", "here", "-c", "1G", run("node", "id", "-q").partition("@")[0])
        run("layout", "apply", "--version", "1")
        run("key", "import", GARAGE_KEY, GARAGE_SECRET, "--yes", "-n", "tests")
        run("key", "allow", "--create-bucket", GARAGE_KEY)
        yield Store(f"http://{HOST}:{s3}", GARAGE_KEY, GARAGE_SECRET, "garage", manage)
