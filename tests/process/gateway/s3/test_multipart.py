"""Multipart uploads, the content hash that the S3 gateway sends to the node on completion, and slow clients."""

import asyncio
import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from blake3 import blake3
from botocore.exceptions import ClientError

from dfs_core.client import Client, FileVersion, IntegrityError
from dfs_core.gateway.http.endpoint import Endpoint as Listen
from dfs_core.gateway.run import serve_s3
from dfs_core.local import LocalCluster
from tests.process.gateway.conftest import Endpoint, start_endpoint, stop_endpoint
from tests.support.certificates import self_signed

NODES = 1

PART = 5 << 20


class SpyingClient(Client):
    """A client that records the content hash of each compose request, and counts streamed files."""

    hashes: list[str]
    streamed = 0  # files that were read or written

    def store_stream(self, stream: Any, key: str, **more: Any) -> Any:
        self.streamed += more.get("size") != 0
        return super().store_stream(stream, key, **more)

    def retrieve_stream(self, name: str, **more: Any) -> Any:
        self.streamed += 1
        return super().retrieve_stream(name, **more)

    async def compose(self, *given: Any, content_hash: str = "", **more: Any) -> Any:
        self.hashes.append(content_hash)
        return await super().compose(*given, content_hash=content_hash, **more)


def upload(s3: Any, key: str, parts: list[tuple[int, bytes]]) -> None:
    """Upload `parts` in the given order, and complete the upload with the last part sent for each number."""
    upload_id = s3.create_multipart_upload(Bucket="parts", Key=key)["UploadId"]
    where = {"Bucket": "parts", "Key": key, "UploadId": upload_id}
    tags = {number: s3.upload_part(**where, PartNumber=number, Body=body)["ETag"] for number, body in parts}
    chosen = [{"PartNumber": number, "ETag": tag} for number, tag in sorted(tags.items())]
    s3.complete_multipart_upload(**where, MultipartUpload={"Parts": chosen})


async def served(cluster: LocalCluster, endpoint: Endpoint, work: Callable[[Any, SpyingClient], None]) -> list[str]:
    """Run `work` against an S3 gateway in this process. Return the content hashes that it sent to the node."""
    async with SpyingClient.connect(cluster.nodes()[0].control) as client:
        client.hashes, ready = [], asyncio.get_running_loop().create_future()
        serving = asyncio.create_task(serve_s3(client, Listen("127.0.0.1", 0), ready.set_result))
        s3 = Endpoint((await ready).bound_url, endpoint.key, endpoint.secret).client()
        await asyncio.to_thread(work, s3, client)
        serving.cancel()
        await asyncio.wait({serving})
        return client.hashes


def test_the_node_reads_parts_again_only_if_the_gateway_has_not_hashed_them(cluster, endpoint):
    one, two, three = os.urandom(PART), os.urandom(PART), b"the end"

    def work(s3: Any, _: SpyingClient) -> None:
        s3.create_bucket(Bucket="parts")
        upload(s3, "ordered", [(1, one), (2, two), (3, three)])
        upload(s3, "backwards", [(3, three), (2, two), (1, one)])
        upload(s3, "replaced", [(1, three), (1, one), (2, two), (3, three)])
        upload(s3, "numbered", [(2, one), (7, two), (9, three)])

    whole = one + two + three
    digest = blake3(whole).hexdigest()
    assert asyncio.run(served(cluster, endpoint, work)) == [digest, digest, "", ""]

    async def check() -> None:
        async with Client.connect(cluster.nodes()[0].control) as client:
            for key in ("ordered", "backwards", "replaced", "numbered"):
                assert await client.retrieve(f"parts/{key}") == whole  # retrieve verifies the hash

    asyncio.run(check())


def test_an_object_that_is_copied_in_ranges_is_neither_read_nor_written(cluster, endpoint):
    body = os.urandom(3 * PART + 5)

    def copy(s3: Any, key: str, spans: list[tuple[int, int]]) -> dict[str, Any]:
        where = {"Bucket": "copied", "Key": key}
        where["UploadId"] = s3.create_multipart_upload(**where)["UploadId"]
        parts = []
        for number, (start, end) in enumerate(spans, 1):
            copied = s3.upload_part_copy(
                **where, PartNumber=number, CopySource="copied/source", CopySourceRange=f"bytes={start}-{end - 1}"
            )
            parts.append({"PartNumber": number, "ETag": copied["CopyPartResult"]["ETag"]})
        listed = s3.list_parts(**where)["Parts"]
        assert [part["Size"] for part in listed] == [end - start for start, end in spans]
        s3.complete_multipart_upload(**where, MultipartUpload={"Parts": parts})
        return dict(s3.get_object(**{name: where[name] for name in ("Bucket", "Key")}))

    def work(s3: Any, client: SpyingClient) -> None:
        s3.create_bucket(Bucket="copied")
        s3.put_object(Bucket="copied", Key="source", Body=body)
        before = client.streamed
        whole = copy(s3, "whole", [(0, PART), (PART, 2 * PART), (2 * PART, len(body))])
        assert client.streamed == before + 1  # the one that reads the result
        assert whole["Body"].read() == body
        turned = copy(s3, "turned", [(PART, 2 * PART + 1), (0, PART), (7, 8)])
        assert turned["Body"].read() == body[PART : 2 * PART + 1] + body[:PART] + body[7:8]

    asyncio.run(served(cluster, endpoint, work))


def test_a_wrong_hash_harms_only_the_file_that_was_made_with_it(cluster, tmp_path):
    async def work() -> None:
        async with Client.connect(cluster.nodes()[0].control) as client:
            parts = [await client.store(f"halves/{number}", os.urandom(100_000)) for number in range(2)]
            sources = [FileVersion(part.key, part.version) for part in parts]
            wrong = await client.compose("wrong", sources, content_hash=parts[0].hash)
            assert wrong.hash == parts[0].hash
            with pytest.raises(IntegrityError):
                await client.retrieve_path("wrong", tmp_path / "wrong")
            assert not (tmp_path / "wrong").exists()
            whole = b"".join([await client.retrieve(part.key) for part in parts])
            assert (await client.compose("right", sources)).hash == blake3(whole).hexdigest()
            assert await client.retrieve("right") == whole

    asyncio.run(work())


def test_an_aborted_upload_rejects_further_parts(endpoint):
    s3 = endpoint.client()
    s3.create_bucket(Bucket="aborted")
    where = {"Bucket": "aborted", "Key": "k"}
    where["UploadId"] = s3.create_multipart_upload(**where)["UploadId"]
    s3.upload_part(**where, PartNumber=1, Body=b"x")
    s3.abort_multipart_upload(**where)
    with pytest.raises(ClientError, match="NoSuchUpload"):
        s3.upload_part(**where, PartNumber=2, Body=b"x")


def test_slow_and_simultaneous_clients_with_tls_get_the_right_bytes(endpoint, cli, tmp_path):
    size, certificate = 20_000_003, self_signed(tmp_path)
    contents = {f"k{number}": os.urandom(size + number) for number in range(3)}
    process, url = start_endpoint(cli, "--certificate", str(certificate))
    s3 = Endpoint(url, endpoint.key, endpoint.secret).client(verify=str(certificate))

    def read_slowly(key: str, first: int = 0, last: int = 2 * size) -> bool:
        """Read a range so slowly that the gateway has to wait repeatedly, and return whether it is correct."""
        found = bytearray()
        for block in s3.get_object(Bucket="slow", Key=key, Range=f"bytes={first}-{last}")["Body"].iter_chunks(300_000):
            found += block
            time.sleep(0.002)
        return found == contents[key][first : last + 1]

    try:
        s3.create_bucket(Bucket="slow")
        with ThreadPoolExecutor(6) as pool:
            list(pool.map(lambda key: s3.put_object(Bucket="slow", Key=key, Body=contents[key]), contents))
            spans = [(1, 7_000_000), (4_194_304, 8_388_607), (size - 3_000_000, size - 1)]
            assert all([*pool.map(read_slowly, contents), *pool.map(lambda span: read_slowly("k1", *span), spans)])
    finally:
        assert "Traceback" not in stop_endpoint(process)
