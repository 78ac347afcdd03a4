"""The MD5 that rclone gets in `x-amz-meta-md5chksum`, on a real node. `test_rclone_edits.py` has the real rclone."""

import base64
import hashlib
import random
import re

import aiohttp
import pytest
import pytest_asyncio
from aiohttp.test_utils import RawTestServer
from blake3 import blake3

from dfs_core.client import Client, IntegrityError
from dfs_core.encoding.batch_lookup_messages import FindFiles
from dfs_core.encoding.control_messages import RetrieveFile
from dfs_core.gateway.s3 import rclone_md5
from dfs_core.gateway.s3.md5_memory import Md5Memory
from dfs_core.gateway.s3.server import S3Gateway
from dfs_core.limits import MIB
from tests.support.rights_model import signed
from tests.support.virtual_time import advance
from tests.unit.gateway.conftest import policy

HEADER = "x-amz-meta-md5chksum"
VERSIONED = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
SMALL, STREAMED = 50_000, 200_000


def md5(content):
    return base64.b64encode(hashlib.md5(content).digest()).decode()


def content_of(size, seed=0):
    return random.Random(seed).randbytes(size)


@pytest_asyncio.fixture(loop_scope="module")
async def send(own_world):
    """Yield a function that sends a request, by default as rclone, and returns its response with `body`."""
    await own_world.client.create_access("owner", key_id="owner", secret="secret", all_buckets=True, admin=True)
    async with (
        Client.connect(own_world.control) as client,
        RawTestServer(S3Gateway(client).handle) as listening,
        aiohttp.ClientSession() as http,
    ):

        async def send(method, target, body=b"", headers=None, *, by="owner", agent="rclone/v1.73.3"):
            sent = signed(method, target, body, {"host": "localhost", "user-agent": agent, **(headers or {})}, by)
            async with http.request(method, listening.make_url(target), data=body, headers=sent) as response:
                response.body = await response.read()
                return response

        assert (await send("PUT", "/box")).status == 200
        yield send


def reads(world):
    """Return how many requests have asked the node for more content than the catalog has."""
    return sum(1 for request in world.asked(FindFiles) if request.size_max) + len(world.asked(RetrieveFile))


@pytest.mark.parametrize("size", [0, 8, SMALL, STREAMED])
async def test_every_response_has_the_md5_of_its_own_version(own_world, send, size):
    await send("PUT", "/box?versioning", VERSIONED)
    old, new, other = (content_of(size, seed) for seed in range(3))
    version = (await own_world.client.store("box/a", old)).version
    await own_world.client.store("box/a", new)
    await own_world.client.store("box/b", other)
    for method, target, content in (
        ("HEAD", "/box/a", new),
        ("GET", f"/box/a?versionId={version}", old),
        ("GET", "/box/a", new),
    ):
        response = await send(method, target)
        assert (response.headers[HEADER], response.body) == (md5(content), content * (method == "GET"))
        assert response.headers["etag"] == f'"{blake3(content).hexdigest()[:32]}-1"'
    part = await send("GET", "/box/b", headers={"range": "bytes=-5"})
    assert (part.headers[HEADER], part.body) == (md5(other), other[-5:])


@pytest.mark.parametrize("size", [SMALL, STREAMED])
async def test_a_content_is_read_once_for_its_md5_and_its_download_and_never_for_other_clients(own_world, send, size):
    await own_world.client.store("box/a", content := content_of(size))
    assert HEADER not in (await send("HEAD", "/box/a", agent="Boto3/1.35")).headers
    assert reads(own_world) == 0

    await send("HEAD", "/box/a")
    assert (await send("GET", "/box/a")).body == content
    await own_world.client.move("box/a", "box/b")
    await advance(5)
    assert (await send("HEAD", "/box/b")).headers[HEADER] == md5(content)
    assert reads(own_world) == 1
    assert HEADER not in (await send("GET", "/box/b", agent="Boto3/1.35")).headers


async def test_a_download_gets_no_kept_content_of_a_purged_file(own_world, send):
    await own_world.client.store("box/known", known := content_of(STREAMED))
    await own_world.client.store("box/a", content_of(STREAMED, seed=1))
    for name in ("known", "a"):
        await send("HEAD", f"/box/{name}")
    await own_world.client.remove("box/a", purge=True)
    assert (await send("GET", "/box/a")).status == 404
    await own_world.client.copy("box/known", "box/a")
    assert (await send("GET", "/box/a")).body == known


async def test_kept_contents_are_limited_and_make_room_again(own_world, send, monkeypatch):
    monkeypatch.setattr(rclone_md5, "KEPT_BYTES_MAX", STREAMED)
    for seed, name in enumerate("abc"):
        await own_world.client.store(f"box/{name}", content_of(STREAMED, seed))
    for method, name in (("HEAD", "a"), ("HEAD", "b"), ("GET", "b")):
        await send(method, f"/box/{name}")
    assert len(own_world.asked(RetrieveFile)) == 3
    await advance(5)
    await send("GET", "/box/c")
    assert len(own_world.asked(RetrieveFile)) == 4


@pytest.mark.slow
async def test_only_an_object_above_8_mib_keeps_the_md5_of_its_metadata(own_world, send):
    await own_world.use_large_chunks()
    claimed = {HEADER: md5(b"other")}
    for size, served in ((8 * MIB, md5(bytes(8 * MIB))), (8 * MIB + 1, claimed[HEADER])):
        await own_world.client.store("box/a", bytes(size), attributes=claimed)
        assert (await send("HEAD", "/box/a")).headers[HEADER] == served
    assert reads(own_world) == 1

    replace = {"x-amz-copy-source": "box/a", "x-amz-metadata-directive": "REPLACE"}
    await send("PUT", "/box/a", headers=replace | {HEADER: md5(b"earlier")})
    assert (await send("HEAD", "/box/a")).headers[HEADER] == claimed[HEADER]

    await send("PUT", "/box/b", b"text", claimed)
    assert (await send("HEAD", "/box/b")).headers[HEADER] == md5(b"text")
    assert (await send("HEAD", "/box/b", agent="Boto3/1.35")).headers[HEADER] == claimed[HEADER]


@pytest.mark.parametrize("source_range", [None, {}, {"x-amz-copy-source-range": "bytes=0-3"}])
async def test_a_new_date_does_not_store_the_md5_of_a_content_that_was_replaced(own_world, send, source_range):
    await own_world.client.store("box/a", b"rent 200")
    metadata = {HEADER: (await send("HEAD", "/box/a")).headers[HEADER], "x-amz-meta-mtime": "5"}
    await own_world.client.store("box/a", b"rent 300")
    source = {"x-amz-copy-source": "box/a"}
    if source_range is None:
        await send("PUT", "/box/a", headers=metadata | source | {"x-amz-metadata-directive": "REPLACE"})
    else:
        upload = re.search(rb"<UploadId>(\w+)", (await send("POST", "/box/a?uploads", headers=metadata)).body)[1]
        target = f"/box/a?uploadId={upload.decode()}"
        copied = await send("PUT", f"{target}&partNumber=1", headers=source | source_range)
        part = b"<Part><PartNumber>1</PartNumber>%s</Part>" % re.search(rb"<ETag>.*</ETag>", copied.body)[0]
        await send("POST", target, b"<CompleteMultipartUpload>%s</CompleteMultipartUpload>" % part)
    entry, _ = await own_world.client.find("box/a")
    assert entry.mtime_ns == 5 * 10**9 and HEADER not in entry.attributes


async def test_a_request_that_may_not_read_the_content_gets_no_md5(own_world, send):
    client = own_world.client
    await client.store("box/a", content := content_of(STREAMED))
    await client.create_access("drop", key_id="drop", secret="secret", buckets=["box"], write_only=True)
    await client.create_access("guest", key_id="guest", secret="secret", buckets=["box"], objects_only=True)
    await send("PUT", "/box?policy", policy({"Effect": "Deny"}))
    assert (await send("HEAD", "/box/a")).headers[HEADER] == md5(content)
    for by in ("drop", "guest", ""):
        for method in ("HEAD", "GET"):
            response = await send(method, "/box/a", by=by)
            assert response.status == 403 and HEADER not in response.headers


async def test_an_unreadable_object_is_an_error_and_not_one_without_md5(own_world, send):
    await own_world.client.store("box/a", content := content_of(STREAMED))
    own_world.refuse(RetrieveFile, IntegrityError("damaged"))
    assert (await send("HEAD", "/box/a")).status == 500
    own_world.calm()
    assert (await send("HEAD", "/box/a")).headers[HEADER] == md5(content)


@pytest.mark.slow
def test_a_full_memory_stays_bounded_and_still_serves_a_sync_of_more_files():
    capacity = 2**15
    memory = Md5Memory(capacity)
    hashes = [blake3(b"%d" % number).digest() for number in range(capacity * 5 // 4)]
    for _ in range(2):
        known = 0
        for each in hashes:
            if (found := memory.get(each.hex())) is None:
                memory.add(each.hex(), each[16:])
            else:
                known += 1
                assert found == each[16:]
    assert capacity / 2 < known <= capacity
