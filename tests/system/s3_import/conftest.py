"""Fixtures for migration tests: a one-node cluster with its S3 gateway, and real S3 servers to import from.

`make suite WHAT=s3-import` runs these tests. They are not part of `make test`, because the servers come from
conda-forge.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config

from tests.process.gateway.conftest import start_endpoint, stop_endpoint
from tests.support import fork_server, other_stores
from tests.support.cli import Cli, draw_base_port
from tests.support.other_stores import Store
from tests.support.programs import found
from tests.support.seaweed import KEY, SECRET, Seaweed

# Loading these takes longer than most imports of a bucket. test_documents.py runs the commands without a fork server.
fork_server.PRELOADED += ["dfs_core.gateway.run", "dfs_core.s3_import.bucket", "dfs_core.s3_import.deleted_buckets"]


def client(url: str, store: Store) -> Any:
    """Return a boto3 client with the credentials of `store`, connected to `url`."""
    return boto3.client(
        "s3",
        endpoint_url=url,
        aws_access_key_id=store.key,
        aws_secret_access_key=store.secret,
        region_name=store.region,
        config=Config(retries={"total_max_attempts": 1}, s3={"addressing_style": "path"}),
    )


@dataclass
class Here:
    cli: Cli
    url: str

    def take_key(self, store: Store) -> Any:
        """Import the access key of `store` into dfs, and return a client that uses it with the S3 gateway."""
        given = store.secret.encode()
        self.cli.ok(
            "access",
            "create",
            "program",
            "--all-buckets",
            "--admin",
            "--key-id",
            store.key,
            "--secret-file",
            "-",
            given=given,
        )
        return client(self.url, store)

    def import_from(self, store: Store, *words: str) -> tuple[int, str]:
        """Run `dfs-core import` from `store`, and return its exit code and all its output."""
        variables = {"AWS_ACCESS_KEY_ID": store.key, "AWS_SECRET_ACCESS_KEY": store.secret}
        ended = Cli(self.cli.home, variables).run("import", *words, "--endpoint", store.url, timeout_s=300)
        return ended.returncode, (ended.stdout + ended.stderr).decode()


@contextmanager
def running_cluster(home: Path) -> Iterator[Here]:
    cli = Cli(home)
    cli.ok("local", "up", "--nodes", "1", "--base-port", str(draw_base_port()))
    try:
        process, url = start_endpoint(cli)
        try:
            yield Here(cli, url)
        finally:
            stderr = stop_endpoint(process)
        assert "Traceback" not in stderr, stderr
    finally:
        cli.run("local", "down")


@pytest.fixture
def here(tmp_path: Path) -> Iterator[Here]:
    with running_cluster(tmp_path / "dfs") as cluster:
        yield cluster


@pytest.fixture
def minio(tmp_path: Path) -> Iterator[Store]:
    with other_stores.minio(found("minio"), tmp_path / "minio", MINIO_BROWSER="off") as store:  # starts faster
        yield store


@pytest.fixture
def garage(tmp_path: Path) -> Iterator[Store]:
    with other_stores.garage(found("garage"), tmp_path / "garage") as store:
        yield store


@pytest.fixture
def weed(tmp_path: Path) -> Iterator[Store]:
    server = Seaweed(found("weed"), tmp_path / "weed")
    server.start()
    try:
        yield Store(server.url, KEY, SECRET)
    finally:
        server.stop()
