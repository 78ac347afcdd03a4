"""Import of tags and metadata, from services that return them, deny access to them or fail."""

import asyncio
import gzip
import random

import aiohttp
import pytest
import pytest_asyncio
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from dfs_core.client import KeyNotFound
from dfs_core.gateway.s3.metadata import CONTENT_HEADERS
from dfs_core.gateway.s3.tags import tags_of
from dfs_core.s3_import.bucket import BucketImport
from dfs_core.s3_import.source import Credentials, SourceBucket, SourceService


def error(status: int) -> web.Response:
    code = {403: "AccessDenied", 404: "NoSuchKey", 400: "NotImplemented", 501: "NotImplemented"}.get(status, "Other")
    return web.Response(status=status, text=f"<Error><Code>{code}</Code></Error>", headers={"location": "/elsewhere"})


class Tagged:
    """A service whose objects are all identical. `status` is the HTTP status of its responses to tag requests."""

    def __init__(self) -> None:
        self.tags: dict[str, str] = {}
        self.status = 200
        self.padding, self.packs = b"", False
        self.counts = True  # the tags, for those who may not read them, too: MinIO and Ceph do, and Amazon does not
        self.asked: list[str] = []
        self.modified = 0
        self.content, self.carried, self.headers = b"", 1 << 30, dict[str, str]()

    async def answer(self, request: web.BaseRequest) -> web.StreamResponse:
        if "list-type" in request.query:
            return web.Response(text=self.listing())
        if request.path in ("/", "/bucket") or request.method == "OPTIONS":
            return error(404)
        if request.method == "HEAD":
            return web.Response(headers={"x-amz-tagging-count": str(len(self.tags))} if self.counts else {})
        if "tagging" not in request.query:
            return await self.object(request)
        self.asked.append(request.path)
        if self.status != 200:
            return error(self.status)
        tags = "".join(f"<Tag><Key>{key}</Key><Value>{value}</Value></Tag>" for key, value in self.tags.items())
        text = f"<Tagging><TagSet>{tags}</TagSet></Tagging>".encode() + self.padding
        if self.packs:  # although it was asked not to
            return web.Response(body=gzip.compress(text), headers={"content-encoding": "gzip"})
        answer = web.StreamResponse()
        await answer.prepare(request)
        await answer.write(text[:30])
        await asyncio.sleep(0.05)  # the client sees the first part by itself
        await answer.write(text[30:])
        return answer

    def listing(self) -> str:
        date = f"2026-01-01T00:00:0{self.modified}Z"
        facts = f"<Key>k</Key><Size>{len(self.content)}</Size><ETag>tag</ETag><LastModified>{date}</LastModified>"
        return f"<ListBucketResult><Contents>{facts}</Contents></ListBucketResult>"

    async def object(self, request: web.BaseRequest) -> web.StreamResponse:
        """Send the object, but break the connection after `carried` bytes."""
        start = request.http_range.start or 0
        assert not start or request.headers["if-match"] == '"tag"'
        count = {"x-amz-tagging-count": str(len(self.tags))} if self.counts else {}
        answer = web.StreamResponse(status=206 if start else 200, headers={"etag": '"tag"', **count, **self.headers})
        if start:
            answer.headers["content-range"] = f"bytes {start}-{len(self.content) - 1}/{len(self.content)}"
        answer.content_length = len(self.content) - start
        await answer.prepare(request)
        await answer.write(self.content[start : start + self.carried])
        if start + self.carried < len(self.content):
            assert request.transport
            request.transport.abort()
        return answer


@pytest.fixture
def service() -> Tagged:
    return Tagged()


@pytest.fixture
def said() -> list[str]:
    """The messages shown to the user."""
    return []


@pytest_asyncio.fixture(loop_scope="module")
async def copy(service, said):
    """Return a function that imports the service's objects through the given client."""
    async with RawTestServer(service.answer) as server, aiohttp.ClientSession() as http:
        foreign_service = SourceService(http, str(server.make_url("")).rstrip("/"), Credentials("key", "secret"))
        there = SourceBucket(foreign_service, "bucket")

        async def move(here, *, replace=False):
            done, line = await BucketImport(here, there, "f", said.append, replace=replace).run()
            said.append(line)
            return done.failed

        yield move


async def tags(here):
    """Return the tags of the imported object, if there is one."""
    try:
        return tags_of((await here.stat("f/k")).entry.attributes)
    except KeyNotFound:
        return None


@pytest.mark.parametrize("counts", [True, False])
async def test_an_object_whose_tags_are_denied_is_imported_without_them(service, copy, world, said, counts):
    here = world.client
    service.tags, service.status, service.counts = {"a": "b"}, 403, counts
    assert await copy(here) == 0
    assert await tags(here) == {}
    text = "\n".join(said)
    assert "1 copied" in text and "tags of 1 object" in text and "s3:GetObjectTagging" in text
    service.status = 200
    assert await copy(here, replace=True) == 0
    assert await tags(here) == {"a": "b"}
    service.status = 403
    assert await copy(here, replace=True) == 0
    assert await tags(here) == {"a": "b"}, "a key with fewer rights deletes none"


@pytest.mark.parametrize("status", [501, 400])
async def test_a_service_without_tag_support_causes_no_warning(service, copy, world, said, status):
    here = world.client
    service.status, service.counts = status, False
    assert await copy(here) == 0
    assert await tags(here) == {} and "tags" not in "".join(said)


@pytest.mark.parametrize(
    "answers",
    [{"status": 503}, {"padding": b" " * (1 << 17)}, {"packs": True}, {"status": 307}],
    ids=["not now", "too long", "of any length when it is unpacked", "elsewhere"],
)
async def test_an_object_whose_tags_cannot_be_read_is_left_for_the_next_import(service, copy, world, answers):
    """Even a hostile service can neither exhaust memory nor redirect the import to another host."""
    vars(service).update(tags={"a": "b"}, **answers)
    assert await copy(world.client) != 0
    assert await tags(world.client) is None and set(service.asked) == {"/bucket/k"}


async def test_tags_changed_at_the_source_are_copied_with_replace(service, copy, world):
    here = world.client
    service.tags = {f"tag {number}": "v" * 200 for number in range(10)}
    await copy(here)
    assert await tags(here) == service.tags
    before = (await here.stat("f/k")).entry.attributes
    for changed in ({"a": "new"}, {}):
        service.tags = changed
        for _ in range(2):  # the second time, there is nothing to do
            assert await copy(here, replace=True) == 0
        assert await tags(here) == changed
    after = await here.stat("f/k")
    assert len(after.history) == 3
    changed_names = {name for name, _ in before.items() - after.entry.attributes.items()}
    assert changed_names == {"x-amz-tagging", "dfs-imported-after"}


async def test_all_metadata_that_the_gateway_supports_is_imported(service, copy, world):
    here = world.client
    kept = {name: f"a {name}" for name in CONTENT_HEADERS}
    service.headers = {**kept, "x-amz-meta-a": "Jürgen", "x-amz-meta-B": "=?UTF-8?B?TWluacO2?=", "x-amz-id-2": "x"}
    assert await copy(here) == 0
    found = (await here.stat("f/k")).entry.attributes
    assert found.items() >= {**kept, "x-amz-meta-a": "Jürgen", "x-amz-meta-b": "Miniö"}.items()
    assert "x-amz-id-2" not in found


async def test_an_object_is_imported_over_a_connection_that_breaks(service, copy, world):
    here = world.client
    service.content, service.carried = random.Random(1).randbytes(3_000_000), 1_100_000
    service.modified += 1
    assert await copy(here) == 0
    assert await here.retrieve("f/k") == service.content
    service.content = service.content[::-1]
    service.modified += 1
    service.carried = 0
    assert await copy(here) != 0
    assert await here.retrieve("f/k") == service.content[::-1], "it is still the old one"
