"""Create buckets.tar.xz: two full nodes and a witness of release 0.4.0 after a clean shutdown.

    python -m tests.released.make_buckets

It contains what 0.4.0 introduced: a witness, and a bucket with versions, locked objects, lifecycle rules and tags.
Never regenerate the archive of a release; copy this script to record the features of a later one.
"""

import asyncio
import contextlib
import json
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from dfs_core.client import Client, MemberChange
from dfs_core.local import LocalCluster
from tests.process.gateway.conftest import Endpoint, create_access, start_endpoint, stop_endpoint

from ..support.cli import Cli
from .program import run_here_or_there
from .recording import BASE_PORT, LEFT_OUT, pack, until

BUCKET, UNTIL = "photos", datetime(2200, 1, 1, tzinfo=UTC)
LOCKED, KEPT = ("locked", b"until 2200"), ("kept", b"until the hold ends")
RULES = {"Rules": [{"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 7}}]}
TAGS = [{"Key": "album", "Value": "summer"}]


def fill(s3: Any) -> None:
    """Create a bucket with two locked objects, each hidden by a delete marker."""
    s3.create_bucket(Bucket=BUCKET, ObjectLockEnabledForBucket=True)
    s3.put_bucket_lifecycle_configuration(Bucket=BUCKET, LifecycleConfiguration=RULES)
    locks = ({"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": UNTIL}, {"ObjectLockLegalHoldStatus": "ON"})
    for (key, data), lock in zip((LOCKED, KEPT), locks, strict=True):
        s3.put_object(Bucket=BUCKET, Key=key, Body=data, Tagging="album=summer", **lock)
        s3.delete_object(Bucket=BUCKET, Key=key)


async def join_vault(client: Client, vault: Path) -> None:
    join = [sys.executable, "-m", "dfs_core", "join", (await client.invite("vault")).line, "--data-dir", str(vault)]
    await asyncio.to_thread(subprocess.run, [*join, "--listen", f"127.0.0.1:{BASE_PORT + 10}"], check=True)


@contextlib.contextmanager
def vault_running(folder: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Run the vault's node, and kill it at the end of the block if it is still running."""
    command = [sys.executable, "-m", "dfs_core", "node", "--data-dir", str(folder)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, cwd=folder) as process:
        try:
            assert process.stdout is not None
            process.stdout.readline()
            yield process
        finally:
            process.kill()


async def make(folder: Path) -> None:
    home, vault = folder / "home", folder / "home" / "vault"
    cli, cluster = Cli(home), LocalCluster(home / "local")
    await cluster.up(2, base_port=BASE_PORT)
    async with await Client.connect(cluster.node("n1").control) as client:
        await join_vault(client, vault)
        with vault_running(vault) as process:
            own = next(peer.node for peer in await client.peers() if peer.role == "vault")
            await client.change_layout(MemberChange(own, witness=True))

            async def witness_votes() -> bool:
                return len((await client.status()).voters) == 3

            await until(witness_votes)
            endpoint, url = await asyncio.to_thread(start_endpoint, cli)
            access = await asyncio.to_thread(create_access, cli, "tests")
            (home / "access.json").write_text(json.dumps(access))
            await asyncio.to_thread(fill, Endpoint(url, *access).client())
            await asyncio.to_thread(stop_endpoint, endpoint)
            process.terminate()
            process.wait()
    await cluster.down()
    shutil.copytree(home, folder / "kept" / "buckets", ignore=lambda _, names: LEFT_OUT.intersection(names))


def made() -> str:
    with tempfile.TemporaryDirectory(prefix="dfs-") as name:
        asyncio.run(make(Path(name)))
        pack(Path(name) / "kept", Path(__file__).with_name("buckets.tar.xz"))
    return ""


if __name__ == "__main__":
    run_here_or_there("tests.released.make_buckets", made, "0.4.0")
