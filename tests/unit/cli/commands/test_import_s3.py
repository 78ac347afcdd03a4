"""`dfs-core import`, repeated after both sides were changed."""

import time

import pytest
from aiohttp.test_utils import RawTestServer

from dfs_core.gateway.s3.server import S3Gateway
from dfs_core.s3_import import source_connection
from dfs_core.store.objects import object_url
from tests.support.object_service import serving

pytestmark = pytest.mark.real_time  # the source's threads would stop a virtual clock, and batches have a timer


async def versions(client):
    return {entry.key: entry.version async for entry in client.keys("f/")}


@pytest.fixture
def import_from(at, monkeypatch):
    """`await import_from(service, "s3://bucket")` runs the command."""
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")

    def run(service, source, *options):
        return at("import", source, "f", "--endpoint", f"http://127.0.0.1:{service.server_port}", *options)

    return run


async def test_reimport_copies_source_changes_and_keeps_local_changes(import_from, world):
    here = world.client
    with serving() as there:
        for key in ("same", "changed there", "changed here", "deleted", "replaced by another"):
            there.objects[key] = b"old"
        assert (await import_from(there, "s3://bucket")).code == 0
        await here.store("f/changed here", b"")
        await here.store("f/own", b"")
        await here.remove("f/deleted")
        await here.copy("f/same", "f/replaced by another")
        for key in ("changed there", "changed here", "replaced by another", "own", "new"):
            there.objects[key] = b"newer"
        before = await versions(here)
        ended = await import_from(there, "s3://bucket")
        assert ended.code == 0
        after = await versions(here)
        assert dict(after.items() - before.items()).keys() == {"f/changed there", "f/new"}
        assert "2 copied (10 B), 1 already imported, 4 skipped because they were stored or changed" in ended.out
        assert "changed here: was changed in" in ended.err and "own: was stored in the cluster, not by an" in ended.err
        assert "deleted: was deleted in the cluster" in ended.err
        assert (await import_from(there, "s3://bucket", "--replace")).code == 0
        replaced = dict((await versions(here)).items() - after.items())
        assert replaced.keys() == {"f/changed here", "f/deleted", "f/own", "f/replaced by another"}


async def test_a_folder_is_not_imported_into_itself(at, world, monkeypatch):
    key = await world.client.create_access("own gateway", all_buckets=True)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", key.access_key_id)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", key.secret_access_key)
    await world.client.store("own/sub/a", b"x")
    async with RawTestServer(S3Gateway(world.client, []).handle) as server:
        options = ("--versions", "--endpoint", str(server.make_url("")))
        for words in (["s3://"], ["s3://own"], ["s3://own", "own/copy"], ["s3://own/sub", "own"]):
            ended = await at("import", *words, *options)
            assert ended.code != 0 and "cannot be imported into itself" in ended.err
        assert (await at("import", "s3://own/sub", "own/sub2", *options)).code == 0
    assert {entry.key async for entry in world.client.keys("own/")} == {"own/sub/a", "own/sub2/a"}


async def test_a_prefix_without_objects_is_an_error_unless_it_was_imported(import_from):
    with serving() as service:
        service.objects["2024/a"] = b"x"
        for options in ([], ["--verify"]):
            ended = await import_from(service, "s3://bucket/typo/", *options)
            assert ended.code == 1 and "the source has no object below s3://bucket/typo/" in ended.err
        assert (await import_from(service, "s3://bucket/2024/")).code == 0
        service.objects.clear()
        ended = await import_from(service, "s3://bucket/2024/")
        assert "1 object deleted at the source is still here: --delete removes it" in ended.err
        for options in (["--delete", "--yes"], ["--verify"]):
            ended = await import_from(service, "s3://bucket/2024/", *options)
            assert ended.code == 0 and "the source has no object below" in ended.err


async def test_a_purged_folder_is_imported_again_only_with_replace(import_from, at, world):
    with serving() as service:
        service.objects["purged"] = b"x"
        await import_from(service, "s3://bucket")
        assert (await at("rm", "-r", "--purge", "--yes", "f")).code == 0
        for options, code in (([], 0), (["--dry-run"], 0), (["--verify"], 1)):
            ended = await import_from(service, "s3://bucket", *options)
            assert ended.code == code and "f/purged: was deleted permanently in the cluster" in ended.err
            assert "with --replace" in ended.err and not await versions(world.client)
        assert "1 copied" in (await import_from(service, "s3://bucket", "--replace")).out
    assert await world.client.retrieve("f/purged") == b"x"


@pytest.mark.usefixtures("import_from")
async def test_the_summary_is_escaped_on_a_terminal(at):
    with serving() as service:
        endpoint = f"http://127.0.0.1:{service.server_port}"
        ended = await at("import", "s3://bucket", "f\u202e", "--endpoint", endpoint, terminal=True)
    assert "0 copied" in ended.out and "\u202e" not in ended.out


async def test_an_object_may_take_longer_than_a_chunk(import_from, world, monkeypatch):
    monkeypatch.setattr(object_url, "UPLOAD_S", 0.05)

    def take_long(request):
        if request.key == "video":
            time.sleep(0.2)

    with serving() as service:
        service.objects["video"], service.rule = b"long", take_long
        assert (await import_from(service, "s3://bucket")).code == 0
    assert await world.client.retrieve("f/video") == b"long"


async def test_folders_that_a_console_has_created_are_imported_once(import_from, world):
    with serving() as service:
        service.objects.update({"vault/": b"", "vault/2024/": b"", "vault/empty": b"", "vault/x": b"x"})
        for copied in (3, 0):
            ended = await import_from(service, "s3://bucket/vault")
            assert ended.code == 0 and f"{copied} copied" in ended.out
    stored = (await world.client.page_keys("f/", folders=True)).entries
    names = {entry.key for entry in stored}
    assert names == {"f/2024/\u201bfolder", "f/empty", "f/x"}, "f/\u201bfolder has the settings of the bucket f"


async def test_unsupported_items_are_listed_before_anything_is_copied(import_from, world):
    with serving() as service:
        service.objects.update({"a//b": b"", "tab\tx": b"", **{f"old/{number}": b"x" for number in range(3)}})
        service.archived = "old/"
        ended = await import_from(service, "s3://bucket")
    assert ended.code == 1 and "3 objects cannot be imported, such as old/0: archived" in ended.err
    assert {entry.key async for entry in world.client.keys("f/")} == {"f/a/.‛/b", "f/tab\tx"}


async def test_the_service_is_asked_for_the_region_of_the_bucket(import_from):
    """Amazon refuses requests that are signed for another region."""
    asked: list[str] = []

    def note(request):
        asked.append(f"{request.headers['Authorization']} {request.path}")

    with serving() as service:
        service.objects["a"], service.headers, service.rule = b"x", {"x-amz-bucket-region": "eu-central-1"}, note
        assert (await import_from(service, "s3://bucket")).code == 0
    assert len(asked) > 2 and all("eu-central-1" in line for line in asked[1:])


async def test_the_import_stops_with_one_message_once_the_source_is_gone(import_from, monkeypatch):
    monkeypatch.setattr(source_connection, "RETRY_DELAYS_S", (0.0,))
    downloads = []

    def fail_from_the_first_download(request):
        if request.command == "GET" and request.key and "?" not in request.path:
            downloads.append(request.key)
        return (503, "ServiceUnavailable") if downloads else None

    with serving() as service:
        service.objects.update({f"gone/{number}": b"x" * 70_000 for number in range(20)})
        service.rule = fail_from_the_first_download
        ended = await import_from(service, "s3://bucket")
    assert ended.code != 0 and ended.err.count("unavailable") == 1 and "once the source is back" in ended.err
