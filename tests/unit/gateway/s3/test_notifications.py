"""S3 event notifications that are posted to a webhook."""

import asyncio
import json
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from dfs_core.client import KeyChanged, Refused
from dfs_core.gateway.s3 import notifications
from dfs_core.gateway.s3.notifications import EventNotifier
from tests.support.kept_versions import KeptVersions
from tests.support.virtual_time import advance_until


class Watched(KeptVersions):
    """`changed`: the entries that are announced from now on. The webhook was told of all versions up to 1."""

    def __init__(self) -> None:
        super().__init__()
        self._number = 1
        self.changed = asyncio.Queue()

    async def retrieve(self, key: str) -> bytes:
        return b"1"

    async def watch(self, *_):
        while True:
            yield KeyChanged(await self.changed.get())

    async def put(self, key, **attributes):
        named = {name.replace("_", "-"): text for name, text in attributes.items()}
        entry = await self.store(key, b"", attributes=named)
        self.changed.put_nowait(entry)
        return entry


@pytest.fixture
def store() -> Watched:
    return Watched()


async def told(store: Watched, count: int, *patterns: str) -> list[tuple[str, str]]:
    """The first messages: what has happened, and to which object."""
    received: asyncio.Queue[dict[str, Any]] = asyncio.Queue()

    async def take(request: web.BaseRequest) -> web.Response:
        received.put_nowait(json.loads(await request.read()))
        return web.Response()

    async with RawTestServer(take) as webhook:
        client: Any = store
        telling = asyncio.create_task(EventNotifier(client, str(webhook.make_url("/")), patterns).run())
        try:
            async with asyncio.timeout(20):
                found = [await received.get() for _ in range(count)]
        finally:
            telling.cancel()
            await asyncio.gather(telling, return_exceptions=True)
    return [(each["EventName"].removeprefix("s3:"), each["Key"]) for each in found]


async def test_patterns_take_brackets_literally_and_know_both_unicode_forms(store):
    for key in ("photos/Trip 2/a", "photos/Trip [2024]/a", "photos/Bu\u0308cher/a", "photos/last"):
        await store.put(key)
    patterns = ("photos/Trip [2024]/*", "photos/B\u00fccher/*", "photos/last")
    found = [key for _, key in await told(store, 3, *patterns)]
    assert found == ["photos/Trip [2024]/a", "photos/Bu\u0308cher/a", "photos/last"]


async def test_an_older_content_that_is_current_again_is_reported_as_a_new_object(store):
    await store.put("box/k", content_type="a")
    tagged = await store.put("box/k", content_type="a", x_amz_tagging="a=b")
    await store.put("box/k", content_type="b")
    store.changed.put_nowait(tagged)  # as a node does when the newest version is deleted permanently
    created = ("ObjectCreated:Put", "box/k")
    assert await told(store, 4) == [created, ("ObjectTagging:Put", "box/k"), created, created]


@pytest.mark.slow
async def test_all_changes_are_delivered_in_order_despite_outages(world, monkeypatch, caplog):
    client, received = world.client, list[dict[str, Any]]()

    async def take(request: web.BaseRequest) -> web.Response:
        received.append(json.loads(await request.read()))
        return web.Response(status=503 if len(received) == 1 else 400 if received[-1]["Key"] == "told/wrong" else 204)

    async def refuse(*_):
        raise Refused("version", "this node runs an older dfs")
        yield

    async def end(*_):
        return
        yield

    async with RawTestServer(take) as webhook:

        async def tell(until_):
            telling = asyncio.create_task(EventNotifier(client, str(webhook.make_url("/"))).run())
            await advance_until(until_, within_s=2 * sum(notifications.RETRY_DELAYS_S))
            telling.cancel()
            await asyncio.gather(telling, return_exceptions=True)

        for watch, said in ((refuse, "this node runs an older dfs"), (end, "the node has stopped")):
            with monkeypatch.context() as patch:
                patch.setattr(client, "watch", watch)
                await tell(lambda said=said: f"until the node responds again: {said}" in caplog.text)
            await client.store(f"told/{said}", b"")
        await client.store("told/wrong", b"")
        await client.store("told/a b", b"tea")
        await client.remove("told/a b")
        await tell(lambda: bool(received) and "ObjectRemoved" in received[-1]["EventName"])
    *created, removed = dict.fromkeys((each["EventName"].split(":")[1], each["Key"]) for each in received)
    names = ("this node runs an older dfs", "the node has stopped", "wrong", "a b")
    assert created == [("ObjectCreated", f"told/{name}") for name in names]
    assert removed == ("ObjectRemoved", "told/a b")
    assert "keeps rejecting the notification for told/wrong (HTTP status 400)" in caplog.text
