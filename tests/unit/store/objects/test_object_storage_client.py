"""Chunks in an S3 service: unsupported requests, slow networks, and error advice that names the cause."""

import asyncio
import threading
import time
from base64 import b64encode
from hashlib import sha256
from importlib import metadata

import pytest

from dfs_core.errors import ConfigError, StoreError
from dfs_core.model.ids import Address
from dfs_core.store.objects import object_backend as objects
from dfs_core.store.objects import object_storage_client, object_url
from dfs_core.store.objects.object_backend import OWNER_NAME, claim
from dfs_core.store.objects.object_storage_client import ServiceClient
from dfs_core.store.objects.object_url import CONCURRENCY, ObjectUrl
from tests.support.object_service import serving
from tests.support.objects import NODE, opened
from tests.support.virtual_time import advance_until

pytestmark = pytest.mark.real_time  # requests block threads

TEA = Address.of(b"tea")


@pytest.fixture
def service(monkeypatch):
    monkeypatch.setattr(object_url, "RETRIES", 0)
    with serving() as service:
        yield service


async def test_the_requests_for_each_chunk_are_as_documented(service, tmp_path):
    store = await opened(service.address, tmp_path)
    service.served.clear()
    await store.put(TEA, b"tea")
    assert await store.has(TEA)
    assert await store.list(None, 10) == [(TEA, 3)]
    await store.usage()
    assert await store.get(TEA) == b"tea"
    await store.delete(TEA)
    assert service.served == ["PUT", "GET", "DELETE"]
    await store.close()


@pytest.mark.parametrize("answer", [(501, "NotImplemented"), (400, "InvalidArgument")])
async def test_a_service_without_conditional_requests_can_be_used(service, tmp_path, answer):
    service.rule = lambda request: answer if "If-None-Match" in request.headers else None
    store = await opened(service.address, tmp_path)
    assert await store.put(TEA, b"tea")
    with pytest.raises(StoreError, match=f"belongs to node {NODE}"):
        claim(ObjectUrl.parse(service.address), "cd" * 32)
    await store.close()


async def test_checksums_are_sent_once_a_bucket_with_object_lock_asks_for_them(service, tmp_path):
    """The refusal has Amazon's words. Not tried at Amazon."""
    text = "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests with Object Lock parameters"
    store = await opened(service.address, tmp_path)
    checksums = []

    def require_checksum(request):
        checksums.append(request.headers.get("x-amz-checksum-sha256"))
        return None if checksums[-1] else (400, f"InvalidRequest</Code><Message>{text}</Message><Code>")

    service.rule = require_checksum
    for chunk in (b"tea", b"milk"):
        assert await store.put(Address.of(chunk), chunk)
    assert checksums == [None, *(b64encode(sha256(chunk).digest()).decode() for chunk in (b"tea", b"milk"))]
    await store.close()


async def test_a_conflict_raises_store_error_unless_the_object_exists(service, tmp_path):
    """Azure answers so for a container that is being deleted. Not tried in Azure."""
    store = await opened(service.address, tmp_path)
    objects = ServiceClient(ObjectUrl.parse(service.address))
    service.rule = lambda request: (409, "ContainerBeingDeleted") if request.command == "PUT" else None
    with pytest.raises(StoreError, match="ContainerBeingDeleted"):
        await store.put(TEA, b"tea")
    with pytest.raises(StoreError, match="ContainerBeingDeleted"):
        await asyncio.to_thread(objects.put_new, "new", b"")
    service.objects["vault/new"] = b""
    assert not await asyncio.to_thread(objects.put_new, "new", b"")
    await store.close()


def test_an_upload_may_take_longer_than_other_requests(service, monkeypatch):
    monkeypatch.setattr(object_storage_client, "REQUEST_S", 0.05)
    service.rule = lambda request: time.sleep(0.2)
    ServiceClient(ObjectUrl.parse(service.address)).put("slow", b"tea")
    assert service.objects == {"vault/slow": b"tea"}


async def test_slow_uploads_delay_no_other_request(service, tmp_path):
    store = await opened(service.address, tmp_path)
    await store.put(TEA, b"tea")
    slow, goes_on = [b"slow %d" % number for number in range(CONCURRENCY)], threading.Event()
    service.rule = lambda request: goes_on.wait(30) and None if request.body in slow else None
    uploads = [asyncio.create_task(store.put(Address.of(chunk), chunk)) for chunk in slow]
    await advance_until(lambda: service.most >= CONCURRENCY)
    assert await store.get(TEA) == b"tea"
    assert not any(upload.done() for upload in uploads)
    goes_on.set()
    assert await asyncio.gather(*uploads) == [True] * CONCURRENCY
    await store.close()


async def test_fewer_uploads_run_concurrently_on_a_slow_network(service, tmp_path, monkeypatch):
    monkeypatch.setattr(objects, "SLOW_S", 0.05)
    store = await opened(service.address, tmp_path)

    async def most(name: str) -> int:
        service.most = 0
        chunks = [b"%s %d" % (name.encode(), number) for number in range(CONCURRENCY)]
        await asyncio.gather(*(store.put(Address.of(chunk), chunk) for chunk in chunks))
        return service.most

    def wait_for_all(_: object) -> None:
        end = time.monotonic() + 10
        while service.most < CONCURRENCY and time.monotonic() < end:
            time.sleep(0.01)
        time.sleep(0.1)

    service.rule = wait_for_all
    assert await most("first") == CONCURRENCY
    service.rule = lambda request: time.sleep(0.06)
    assert await most("second") == 2
    monkeypatch.setattr(objects, "SLOW_S", 60)
    await most("quick")
    assert await most("quick again") > 2
    await store.close()


@pytest.mark.parametrize(
    ("answer", "advice"),
    [
        ((403, "AccessDenied"), "AccessDenied.*check the credentials"),
        ((503, "SlowDown"), "SlowDown.*check the service"),
        ((301, "PermanentRedirect"), "region"),
    ],
)
async def test_the_advice_names_the_cause(service, tmp_path, answer, advice):
    store = await opened(service.address, tmp_path)
    service.rule = lambda request: answer
    with pytest.raises(StoreError, match=advice) as raised:
        await store.put(TEA, b"tea")
    assert ("credentials and" in str(raised.value)) == (answer == (403, "AccessDenied"))
    await store.close()


@pytest.mark.parametrize(
    ("status", "code", "words", "advice"),
    [
        (403, "AccessDenied", "Cannot download file - the account's cap is exceeded", "raise that limit"),
        (507, "XMinioStorageFull", "The drive has too little room", "raise that limit"),
        (400, "AuthorizationHeaderMalformed", "Unexpected scope", "as region=garage"),
        (403, "AccessDenied", "The invoice is unpaid", "check the service"),
        (403, "InvalidAccessKeyId", "There is no such key", "check the credentials"),
    ],
)
def test_a_refusal_of_any_request_is_quoted(service, status, code, words, advice):
    objects = ServiceClient(ObjectUrl.parse(service.address))
    service.rule = lambda request: (status, f"{code}</Code>\n<Message>{words}</Message><Region>garage</Region><Code>")
    requests = [
        lambda: objects.put("a", b"a"),
        lambda: objects.get("a", 1),
        lambda: objects.size_of("a"),
        lambda: objects.delete("a"),
        lambda: list(objects.list("a")),
    ]
    for request in requests:
        with pytest.raises(StoreError, match=rf"\({code}\): {words}; .*{advice}") as raised:
            request()
        assert ("credentials and" in str(raised.value)) == ("credentials" in advice)


def test_the_advice_after_a_timeout_names_the_slow_network(service, monkeypatch):
    monkeypatch.setattr(object_url, "UPLOAD_S", 0.2)
    goes_on = threading.Event()
    service.rule = lambda request: goes_on.wait(30) and None
    with pytest.raises(StoreError, match=r"in time.*slow") as raised:
        ServiceClient(ObjectUrl.parse(service.address)).put("slow", b"tea")
    goes_on.set()
    assert "credentials and" not in str(raised.value)


def test_a_library_that_is_too_old_is_named(tmp_path, monkeypatch):
    monkeypatch.setattr(object_url, "version", lambda name: "0.10.1")
    with pytest.raises(ConfigError, match=r"obstore 0\.11 or newer, but 0\.10\.1"):
        ObjectUrl.parse("s3://bucket/a").check_library()

    def missing(name: str) -> str:
        raise metadata.PackageNotFoundError(name)

    monkeypatch.setattr(object_url, "version", missing)
    with pytest.raises(ConfigError, match="pip install"):
        ObjectUrl.parse("s3://bucket/a").check_library()
    (tmp_path / OWNER_NAME).touch()
    ObjectUrl.parse(f"file://{tmp_path}").check_library()  # a folder needs none
