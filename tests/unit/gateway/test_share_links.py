"""A link gives access to one file and nothing else, on a real node and over HTTP."""

import re
import time
from contextlib import asynccontextmanager

import aiohttp
import pytest
from yarl import URL

from dfs_core.client import InvalidInput
from dfs_core.gateway.s3.key_mapping import FOLDER_PART, TOP_LEVEL
from dfs_core.gateway.s3.signing import presigned
from dfs_core.gateway.share_links import link_to
from dfs_core.gateway.temporary_gateway import TemporaryGateway


@asynccontextmanager
async def running(world, *, serves_s3):
    async def client():
        return world.client

    gateway = TemporaryGateway("127.0.0.1", serves_s3=serves_s3, client=client)
    await gateway.start()
    try:
        yield gateway
    finally:
        await gateway.stop()


async def fetch(url, method="GET", **headers):
    """Return the body of the response, or its status if that is an error."""
    async with aiohttp.request(method, URL(url, encoded=True), headers=headers) as response:
        return await response.read() if response.ok else response.status


def signed_by(key, gateway, path):
    return presigned(gateway.url, path, key.access_key_id, key.secret_access_key, expires_s=60, now_s=time.time())


async def test_a_presigned_url_serves_a_top_level_file_and_no_other(own_world):
    client, large = own_world.client, bytes(range(256)) * 2000
    for key, content in (("ä #1?.txt", large), ("other", b"private"), ("box/a", b"private")):
        await client.store(key, content)
    async with running(own_world, serves_s3=True) as gateway:
        url = await link_to(client, "ä #1?.txt", 60, gateway.url)
        assert await fetch(url) == large
        assert await fetch(url, range="bytes=1-2") == large[1:3]
        assert await fetch(url, "DELETE") == 403
        assert await fetch(url.replace("%C3%A4%20%231%3F.txt", "other")) == 403
        assert await fetch(url.partition("?")[0]) == 403
        signer = await client.find_access((await client.list_access())[0].access_key_id)
        for path in (f"{TOP_LEVEL}/box/a", f"{TOP_LEVEL}/"):
            assert await fetch(signed_by(signer, gateway, path)) == 403
        unrestricted = await client.create_access("laptop", all_buckets=True, admin=True)
        assert await fetch(signed_by(unrestricted, gateway, f"{TOP_LEVEL}/other")) == 403


async def all_reads(url):
    """Return the status of each way to read the URL, or to learn something about its file."""
    statuses = []
    for method, headers in (
        ("GET", {}),
        ("HEAD", {}),
        ("GET", {"range": "bytes=0-1"}),
        ("GET", {"range": "bytes=999999-"}),
        ("GET", {"if-none-match": "*"}),
        ("HEAD", {"if-match": '"other"'}),
    ):
        async with aiohttp.request(method, URL(url, encoded=True), headers=headers) as response:
            statuses.append(response.status)
    return statuses


@pytest.mark.parametrize("key", ["box/scan.pdf", "scan.pdf"])
@pytest.mark.parametrize("size", [10, 500_000])
async def test_a_shared_url_serves_only_the_content_that_it_was_made_for(world, key, size):
    client, shared, works, is_gone = world.client, b"s" * size, [200, 200, 206, 416, 304, 412], [404] * 6
    await client.store("box/stays", b"")
    await client.store(key, shared)
    async with running(world, serves_s3=True) as gateway:
        urls = await link_to(client, key, 60, gateway.url), await gateway.add_link(client, key, 60)
        for change, expected in (
            (lambda: client.store(key, b"p" * size), is_gone),
            (lambda: client.store(key, shared), works),
            (lambda: client.remove(key), is_gone),
            (lambda: client.remove(key, purge=True), is_gone),
            (lambda: client.store(key, b"p" * size), is_gone),
        ):
            await change()
            assert [await all_reads(url) for url in urls] == [expected] * 2


async def test_the_tag_of_a_shared_url_cannot_be_changed_and_other_presigned_urls_have_none(own_world):
    client = own_world.client
    await client.store("box/a", b"shared")
    async with running(own_world, serves_s3=True) as gateway:
        url = await link_to(client, "box/a", 60, gateway.url)
        of_client = signed_by(await client.create_access("laptop", bucket="box"), gateway, "box/a")
        await client.store("box/a", b"private")
        later = await link_to(client, "box/a", 60, gateway.url)
        tag, later_tag = (re.search("&dfs-content=[^&]+", each)[0] for each in (url, later))
        for changed in (url.replace(tag, ""), url.replace(tag, later_tag), url + later_tag, f"{url}&versionId=null"):
            assert await fetch(changed) == 403
        assert await fetch(later) == await fetch(of_client) == b"private"


async def test_a_folder_entry_gets_no_link_because_it_would_list_the_bucket(own_world):
    await own_world.client.store(f"box/{FOLDER_PART}", b"")
    with pytest.raises(InvalidInput, match="cannot be shared"):
        await link_to(own_world.client, f"box/{FOLDER_PART}", 60, "http://127.0.0.1:1")


async def test_the_link_of_a_deleted_file_does_not_reveal_its_path(own_world):
    await own_world.client.store("box/lawyer/a", b"shared")
    async with running(own_world, serves_s3=False) as gateway:
        link = await gateway.add_link(own_world.client, "box/lawyer/a", 60)
        await own_world.client.remove("box/lawyer/a")
        async with aiohttp.request("GET", link) as response:
            assert (response.status, await response.text()) == (404, "This link no longer works.\n")


async def test_a_gateway_for_the_network_serves_only_its_links_until_they_expire(own_world, monkeypatch):
    client = own_world.client
    await client.store("box/a", b"shared")
    await client.store("box/b", b"private")
    async with running(own_world, serves_s3=False) as gateway:
        link = await gateway.add_link(client, "box/a", 60)
        assert await fetch(link) == b"shared"
        for changed in (f"{link[:-1]}b", f"{link}?versions", f"{link}?acl"):
            assert await fetch(changed) == b"shared"
        assert await fetch(link, "PUT") == 404
        assert (
            await fetch(signed_by(await client.create_access("laptop", all_buckets=True, admin=True), gateway, "box/b"))
            == 404
        )
        now = time.time
        monkeypatch.setattr("dfs_core.gateway.s3.server.time.time", lambda: now() + 62)
        assert await fetch(link) == 403


async def test_a_link_answers_head_although_other_presigned_urls_do_not(own_world):
    client = own_world.client
    await client.store("box/a.jpg", b"shared")
    async with running(own_world, serves_s3=True) as gateway:
        links = await gateway.add_link(client, "box/a.jpg", 60), await link_to(client, "box/a.jpg", 60, gateway.url)
        for link in links:
            async with aiohttp.request("HEAD", URL(link, encoded=True)) as response:
                assert (response.status, response.content_length) == (200, 6)
        assert await fetch(links[1].replace("a.jpg", "b.jpg"), "HEAD") == 403
        assert (
            await fetch(
                signed_by(await client.create_access("laptop", all_buckets=True, admin=True), gateway, "box/a.jpg"),
                "HEAD",
            )
            == 403
        )
