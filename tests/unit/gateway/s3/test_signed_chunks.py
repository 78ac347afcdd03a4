"""An upload in signed chunks, as restic sends it, is stored only if all of it arrives and every signature is right."""

import re
from hashlib import sha256
from random import Random
from uuid import uuid4

import aiohttp
import pytest
import pytest_asyncio
from aiohttp.test_utils import RawTestServer
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from dfs_core.gateway.s3.server import S3Gateway
from tests.support.virtual_time import settle

pytestmark = pytest.mark.slow
CHUNK = 64 * 1024
SIZES = {"one message": 1000, "several blocks": 24 * CHUNK}


class ChunkSigner(S3SigV4Auth):
    def payload(self, request):
        return "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"

    def chunks(self, request, data):
        """Return the encoded chunks of the signed `request`, including the empty last one."""
        signature = request.headers["Authorization"].rpartition("=")[2]
        start = ["AWS4-HMAC-SHA256-PAYLOAD", request.context["timestamp"], self.credential_scope(request)]
        chunks = []
        for piece in [*(data[at : at + CHUNK] for at in range(0, len(data), CHUNK)), b""]:
            text = "\n".join([*start, signature, sha256().hexdigest(), sha256(piece).hexdigest()])
            signature = self.signature(text, request)
            chunks.append(b"%x;chunk-signature=%s\r\n%s\r\n" % (len(piece), signature.encode(), piece))
        return chunks


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def put(world_of_file):
    """Yield a function that uploads `data`, after `change` has joined its chunks, and returns the error code or ""."""
    client = world_of_file.client
    access = await client.create_access("owner", all_buckets=True, admin=True)
    signer = ChunkSigner(Credentials(access.access_key_id, access.secret_access_key), "s3", "us-east-1")
    async with RawTestServer(S3Gateway(client).handle) as listening, aiohttp.ClientSession() as http:

        async def put(key, data, change=b"".join):
            url = str(listening.make_url(f"/{key}"))
            request = AWSRequest("PUT", url, headers={"x-amz-decoded-content-length": str(len(data))})
            signer.add_auth(request)
            async with http.put(url, data=change(signer.chunks(request, data)), headers=dict(request.headers)) as got:
                return "" if got.ok else re.search(r"<Code>(\w+)", await got.text())[1]

        assert not await put("box", b"")
        yield put


def with_wrong_signature(index):
    def change(chunks):
        chunks[index] = re.sub(rb"=\w{64}", b"=" + b"0" * 64, chunks[index], count=1)
        return b"".join(chunks)

    return change


FAULTS = {
    "first signature": (with_wrong_signature(0), "SignatureDoesNotMatch"),
    "signature of the last data": (with_wrong_signature(-2), "SignatureDoesNotMatch"),
    "signature of the empty chunk": (with_wrong_signature(-1), "SignatureDoesNotMatch"),
    "cut within a chunk": (lambda chunks: b"".join(chunks)[:-500], "IncompleteBody"),
    "cut before the last data": (lambda chunks: b"".join(chunks[:-2]), "IncompleteBody"),
    "cut before the empty chunk": (lambda chunks: b"".join(chunks[:-1]), "IncompleteBody"),
}


@pytest.mark.parametrize("size", SIZES)
async def test_a_correct_upload_is_stored(world_of_file, put, size):
    key = f"box/{uuid4().hex}"
    data = Random(size).randbytes(SIZES[size])
    assert not await put(key, data)
    assert await world_of_file.client.retrieve(key) == data


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("fault", FAULTS)
async def test_a_faulty_upload_stores_nothing(world_of_file, put, size, fault):
    key = f"box/{uuid4().hex}"
    change, code = FAULTS[fault]
    assert await put(key, Random(size).randbytes(SIZES[size]), change) == code
    await settle()
    assert not [entry async for entry in world_of_file.client.keys(key)]
