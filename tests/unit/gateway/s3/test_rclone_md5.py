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
from dfs_core.encoding.md5_messages import GetMd5
from dfs_core.gateway.s3 import rclone_md5
from dfs_core.gateway.s3.server import S3Gateway
from dfs_core.limits import MIB
from dfs_core.transport.hello import PROTOCOL_MAX
from tests.support.file_reads import record_reads
from tests.support.rights_model import signed
from tests.unit.gateway.conftest import policy

HEADER = "x-amz-meta-md5chksum"
VERSIONED = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
NEW_METADATA = {"x-amz-metadata-directive": "REPLACE"}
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


@pytest.fixture
def reads(monkeypatch):
    return record_reads(monkeypatch)


@pytest.fixture
def low_limits(monkeypatch):
    """Make files of `STREAMED` bytes large, and any larger ones too large."""
    monkeypatch.setattr(rclone_md5, "MD5_BYTES_MAX", SMALL)
    monkeypatch.setattr(rclone_md5, "EDITED_BYTES_MAX", STREAMED)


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
async def test_a_content_is_read_once_for_its_md5_and_never_for_other_clients(own_world, send, reads, size):
    await own_world.client.store("box/a", content := content_of(size))
    assert HEADER not in (await send("HEAD", "/box/a", agent="Boto3/1.35")).headers
    assert not reads

    await send("HEAD", "/box/a")
    await own_world.client.move("box/a", "box/b")
    assert (await send("HEAD", "/box/b")).headers[HEADER] == md5(content)
    assert reads == ["box/a"]
    assert HEADER not in (await send("GET", "/box/b", agent="Boto3/1.35")).headers


@pytest.mark.slow
async def test_a_large_file_has_an_md5_only_if_it_was_edited(own_world, send, reads, low_limits):
    client, content = own_world.client, content_of(STREAMED)
    edited = ("in-place", "renamed-since", "replaced-by-a-move", "stored-after-a-backup", "stored-after-a-removal")
    for name in ("in-place", "draft", *edited[2:], "too-large"):
        await client.store(f"box/{name}", content_of(STREAMED, seed=1))
    await client.move("box/stored-after-a-backup", "box/backup")
    await client.remove("box/stored-after-a-removal")
    await client.store("box/filled", b"")
    films = ("film", "filled", "new-date", "restored", "renamed-film")
    for name in ("in-place", "draft", "temporary", *edited[3:], *films[:-1], "unnamed-film"):
        await client.store(f"box/{name}", content)
    await client.move("box/draft", "box/renamed-since")
    await client.move("box/temporary", "box/replaced-by-a-move")
    await client.move("box/unnamed-film", "box/renamed-film")
    await send("PUT", "/box/new-date", headers=NEW_METADATA | {"x-amz-copy-source": "box/new-date"})
    removed, _ = await client.find("box/restored")
    await client.remove("box/restored")
    await client.copy("box/restored", "box/restored", removed.version)
    await client.store("box/too-large", content + b"!")
    reads.clear()

    async def md5s(*names):
        responses = [await send("HEAD", f"/box/{name}") for name in names]
        assert {response.status for response in responses} == {200}
        return [response.headers.get(HEADER) for response in responses]

    assert not any(await md5s(*films, "too-large")) and not reads
    assert await md5s(*edited) == [md5(content)] * len(edited) and reads == ["box/in-place"]
    assert not any(await md5s(*films)), "an MD5 would reveal that another file has this content"


async def test_a_node_of_the_last_release_still_gives_the_md5s_of_small_files(own_world, send, low_limits, monkeypatch):
    for seed in range(2):
        await own_world.client.store("box/large", content_of(STREAMED, seed))
    await own_world.client.store("box/small", content := content_of(SMALL))
    monkeypatch.setattr(GetMd5, "protocol", PROTOCOL_MAX + 1)
    assert (await send("HEAD", "/box/small")).headers[HEADER] == md5(content)
    large = await send("HEAD", "/box/large")
    assert large.status == 200 and HEADER not in large.headers


@pytest.mark.slow
async def test_only_an_unedited_object_above_8_mib_keeps_the_md5_of_its_metadata(own_world, send):
    await own_world.use_large_chunks()
    claimed = {HEADER: md5(b"other")}
    for name, size, served in (
        ("edited", 8 * MIB, md5(bytes(8 * MIB))),
        ("edited", 8 * MIB + 1, md5(bytes(8 * MIB + 1))),
        ("a", 8 * MIB + 1, claimed[HEADER]),
    ):
        await own_world.client.store(f"box/{name}", bytes(size), attributes=claimed)
        assert (await send("HEAD", f"/box/{name}")).headers[HEADER] == served

    await send("PUT", "/box/a", headers=NEW_METADATA | {"x-amz-copy-source": "box/a", HEADER: md5(b"earlier")})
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
        await send("PUT", "/box/a", headers=metadata | source | NEW_METADATA)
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
    own_world.refuse(GetMd5, IntegrityError("damaged"))
    assert (await send("HEAD", "/box/a")).status == 500
    own_world.calm()
    assert (await send("HEAD", "/box/a")).headers[HEADER] == md5(content)
