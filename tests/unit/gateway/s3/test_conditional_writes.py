"""A conditional request never replaces a version that arrives after the gateway has checked the condition."""

import re
import uuid
from hashlib import md5

import pytest
import pytest_asyncio

from dfs_core.client import Client

from .test_multipart import completion
from .test_stale_reads import gateway

pytestmark = pytest.mark.slow
SEEN = f'"{md5(b"seen").hexdigest()}"'


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def send(world_of_file):
    async with gateway(world_of_file) as send:
        yield send


@pytest.fixture
def key():
    return f"box/{uuid.uuid4().hex}"


@pytest.fixture
def overtaken(world_of_file, send, key, monkeypatch):
    """Return a function that sends a request, and returns its status.

    A second writer stores `key` just before the gateway calls the client's method `commits_with`. That version must
    still be current afterwards.
    """
    second_writer = world_of_file.client

    async def overtaken(commits_with, *request):
        commit = getattr(Client, commits_with)

        async def late_commit(*arguments, **options):
            monkeypatch.setattr(Client, commits_with, commit)
            await second_writer.store(key, b"unseen")
            return await commit(*arguments, **options)

        monkeypatch.setattr(Client, commits_with, late_commit)
        status, _, _ = await send(*request)
        assert await second_writer.retrieve(key) == b"unseen"
        return status

    return overtaken


@pytest_asyncio.fixture(loop_scope="module", params=["if-match", "if-none-match"])
async def condition(request, send, key):
    """Headers with a condition that holds for `key`."""
    if request.param == "if-none-match":
        return {"if-none-match": "*"}
    await send("PUT", f"/{key}", b"seen")
    return {"if-match": SEEN}


@pytest.mark.parametrize(("commits_with", "size"), [("store", 1), ("store_stream", 100_000)])
async def test_an_upload_is_refused(overtaken, key, condition, commits_with, size):
    assert await overtaken(commits_with, "PUT", f"/{key}", bytes(size), condition) == 412


async def test_a_copy_is_refused(overtaken, key, condition):
    assert await overtaken("compose", "PUT", f"/{key}", b"", {"x-amz-copy-source": "box/a", **condition}) == 412


async def test_the_completion_of_a_multipart_upload_is_refused(overtaken, send, key, condition):
    _, _, document = await send("POST", f"/{key}?uploads")
    upload_id = re.search(rb"<UploadId>(\w+)", document)[1].decode()
    await send("PUT", f"/{key}?partNumber=1&uploadId={upload_id}", b"part")
    assert await overtaken("compose", "POST", f"/{key}?uploadId={upload_id}", completion(b"part"), condition) == 412


async def test_a_copy_onto_itself_that_names_its_source_is_refused(overtaken, send, key):
    await send("PUT", f"/{key}", b"seen")
    headers = {"x-amz-copy-source": key, "x-amz-copy-source-if-match": SEEN, "x-amz-metadata-directive": "REPLACE"}
    assert (await send("PUT", f"/{key}", b"", headers))[0] == 200
    assert await overtaken("compose", "PUT", f"/{key}", b"", headers) == 412
