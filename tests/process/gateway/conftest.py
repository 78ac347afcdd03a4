"""Fixtures for the S3 gateway of a real cluster, and for the S3 clients that use it."""

import http.client
import json
import re
import subprocess
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any
from urllib.parse import urlsplit

import boto3
import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

from dfs_core.local import LocalCluster
from tests.support.cli import Cli
from tests.support.programs import place_of


@dataclass
class Endpoint:
    url: str
    key: str
    secret: str
    addressing: str = "path"

    def client(self, verify: str | None = None, **more: Any) -> Any:
        """Return a boto3 client that does not retry. `verify` is the path of the certificate to trust."""
        return boto3.client(
            "s3",
            endpoint_url=self.url,
            aws_access_key_id=self.key,
            aws_secret_access_key=self.secret,
            region_name="us-east-1",
            verify=verify,
            config=Config(retries={"total_max_attempts": 1}, s3={"addressing_style": self.addressing}, **more),
        )

    @property
    def environment(self) -> dict[str, str]:
        return {
            "AWS_ACCESS_KEY_ID": self.key,
            "AWS_SECRET_ACCESS_KEY": self.secret,
            "AWS_DEFAULT_REGION": "us-east-1",
            "AWS_EC2_METADATA_DISABLED": "true",
        }


def start_endpoint(cli: Cli, *options: str) -> tuple[subprocess.Popen[bytes], str]:
    """Start `dfs-core serve s3` on a free port, and return the process and its URL."""
    process = cli.start("serve", "s3", "--listen", "127.0.0.1:0", *options)
    assert process.stdout is not None
    line = process.stdout.readline()
    if not line:
        _, stderr = process.communicate()
        raise AssertionError(stderr.decode())
    return process, json.loads(line)["url"]


def stop_endpoint(process: subprocess.Popen[bytes]) -> str:
    process.terminate()
    _, stderr = process.communicate(timeout=30)
    return stderr.decode()


def create_access(cli: Cli, name: str, *options: str) -> tuple[str, str]:
    made = json.loads(cli.ok("access", "create", name, "--json", *options))
    return made["access_key_id"], made["secret_access_key"]


@pytest.fixture(scope="module")
def endpoint(cluster: LocalCluster, cli: Cli) -> Iterator[Endpoint]:
    """The S3 gateway of the module's cluster. Teardown fails if the gateway has logged a traceback."""
    process, url = start_endpoint(cli)
    try:
        yield Endpoint(url, *create_access(cli, "tests", "--all-buckets", "--admin"))
    finally:
        stderr = stop_endpoint(process)
    assert "Traceback" not in stderr, stderr


@pytest.fixture(scope="module")
def s3(endpoint: Endpoint) -> Any:
    return endpoint.client()


@pytest.fixture
def bucket(s3: Any, request: pytest.FixtureRequest) -> str:
    """A new bucket, named after the test."""
    name: str = re.sub(r"[_\[\]]", "-", request.node.name)[-60:].strip("-")
    s3.create_bucket(Bucket=name)
    return name


@pytest.fixture
def webhook() -> Iterator[tuple[str, list[bytes]]]:
    """Run a webhook receiver, and yield its URL and the list of request bodies that it has received."""
    received: list[bytes] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            received.append(self.rfile.read(int(self.headers["content-length"])))
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            """Suppress the request log."""

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05})
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}/hook", received
        server.shutdown()
        thread.join()


def refusal(call: Any, **arguments: Any) -> str:
    with pytest.raises(ClientError) as refused:
        call(**arguments)
    return str(refused.value.response["Error"]["Code"])


def got(endpoint: Endpoint, target: str, **headers: str) -> tuple[int, bytes]:
    """Send an anonymous GET request, and return the status and body of the response."""
    try:
        with urllib.request.urlopen(urllib.request.Request(f"{endpoint.url}/{target}", headers=headers)) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()


def signed(endpoint: Endpoint, method: str, target: str, body: bytes, **headers: str) -> tuple[int, bytes]:
    """Send an arbitrary request with a valid signature, and return the status and body of the response."""
    request = AWSRequest(method, endpoint.url + target, data=body, headers=headers)
    S3SigV4Auth(Credentials(endpoint.key, endpoint.secret), "s3", "us-east-1").add_auth(request)
    address = urlsplit(endpoint.url)
    connection = http.client.HTTPConnection(address.hostname or "", address.port, timeout=30)
    connection.request(method, target, body, dict(request.headers))
    response = connection.getresponse()
    return response.status, response.read()


rclone = place_of("rclone")
restic = place_of("restic")
s3fs = place_of("s3fs")
fusermount3 = place_of("fusermount3")
haproxy = place_of("haproxy")
aws = place_of("aws")
nginx = place_of("nginx")
caddy = place_of("caddy")
traefik = place_of("traefik")
