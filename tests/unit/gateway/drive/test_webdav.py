"""Files and folders through WebDAV, and the quirks of its clients.

tests/process/gateway/drive/test_drive.py runs real clients.
"""

import asyncio
import json
import stat
from functools import partial
from unicodedata import normalize
from unittest.mock import patch

import aiohttp
import pytest

from dfs_core.client.operations.transfer import plan_transfer
from dfs_core.encoding.admin_messages import MarkKeyRemoved
from dfs_core.encoding.control_messages import CopyKey, ListLevel, RemoveKeys
from dfs_core.encoding.folder_move_messages import CopyKeys
from dfs_core.errors import NoMajority
from dfs_core.gateway.drive import file_changes, files, locks, responses
from dfs_core.gateway.drive import server as drive_server
from dfs_core.gateway.s3 import server
from dfs_core.gateway.s3.request import page_of
from tests.support.drive import LOCK, Visitor, proppatch, serving, windows_date
from tests.support.virtual_time import settle

COLOUR = proppatch('<colour xmlns="urn:x">red</colour>')
SPACE = b'<propfind xmlns="DAV:"><prop><quota-used-bytes/><quota-available-bytes/></prop></propfind>'


async def paused_upload(dav, path, **headers):
    """Begin an upload, and return a function that finishes it and returns its status."""
    go_on = asyncio.Event()

    async def body():
        yield b"be"
        await go_on.wait()
        yield b"lated"

    upload = asyncio.create_task(dav.status("PUT", path, body(), **headers))
    await settle()
    return lambda: go_on.set() or upload


@pytest.fixture
def small_pages():
    with patch.object(files, "page_of", lambda *given, **more: page_of(*given, **{"limit": 2, **more})):
        yield


async def test_a_folder_stays_when_its_last_files_leave(world, dav, box):
    for name in ("d/a", "d/b", "e/c"):
        await world.client.store(f"{box}/{name}", b"1")
    assert await dav.status("PUT", f"{box}/missing/a", b"1") == 409
    assert await asyncio.gather(*(dav.status("DELETE", f"{box}/d/{name}") for name in "ab")) == [204, 204]
    assert await dav.status("MOVE", f"{box}/e/c", to=f"{box}/c") == 201
    assert (await dav("PROPFIND", box, depth="1")).paths[:2] == [f"/{box}/d/", f"/{box}/e/"]


async def test_the_clean_up_after_a_failed_upload_is_refused_but_a_deliberate_deletion_is_not(world, dav, box):
    path, rclone = f"{box}/first", {"user_agent": "rclone/v1"}
    for _ in range(2):
        with patch.object(server, "REQUESTS_MAX", 0):
            assert [await dav.status(method, path, **rclone) for method in ("PUT", "DELETE")] == [503, 503]
        assert await dav.status("DELETE", path, **rclone) == 409
    finish = await paused_upload(dav, path, if_match='"other"')
    assert (await finish(), await dav.status("DELETE", path)) == (412, 409)
    finish = await paused_upload(dav, path)  # the drive has not yet noticed that its connection is broken
    assert await dav.status("DELETE", path) == 409
    assert await world.client.retrieve(path) == b"first"
    assert (await finish(), await dav.status("DELETE", path, **rclone)) == (204, 204)


@pytest.mark.parametrize("case", ["clean-up", "rclone's clean-up at another drive", "COPY", "MOVE"])
async def test_a_folder_that_is_taken_for_a_file_gets_a_conflict_name(world, dav, box, case):
    path, rclone = f"{box}/Taxes", {"user_agent": "rclone/v1"}
    await world.client.store(f"{path}/2026/a", b"kept")
    if case in ("COPY", "MOVE"):
        assert await dav.status(case, f"{box}/first", to=path, **rclone) == 204
    else:
        if case == "clean-up":
            assert await dav.status("PUT", path, b"first") == 405
        assert await dav.status("DELETE", path, **({} if case == "clean-up" else rclone)) == 204
        assert await dav.status("PUT", path, b"first") == 201
    (kept,) = [entry.key async for entry in world.client.keys(f"{path}.conflict-")]
    assert kept.endswith("/2026/a") and await world.client.retrieve(kept) == b"kept"
    assert await world.client.retrieve(path) == b"first"
    assert await dav.status("DELETE", kept.removesuffix("2026/a"), **rclone) == 204
    assert [entry async for entry in world.client.keys(f"{path}.conflict-")] == []


async def test_a_folder_stays_if_its_conflict_name_would_have_more_readers(world, dav, box):
    path = f"{box}/Taxes"
    await world.client.store(f"{path}/a", b"kept")
    await world.client.create_access(f"{box}-guest", bucket=box, prefix="Taxes.")
    assert [await dav.status(method, path) for method in ("PUT", "DELETE", "DELETE")] == [405, 409, 409]
    assert await world.client.retrieve(f"{path}/a") == b"kept"


async def test_a_drive_that_has_just_started_refuses_the_first_deletion_of_a_file_by_rclone(world, dav, box):
    async with serving(world.client) as url:
        rclone = partial(Visitor(dav.http, url, dav.key).status, user_agent="rclone/v1")
        assert [await rclone(each, f"{box}/first") for each in ("PROPFIND", "DELETE", "DELETE")] == [207, 409, 204]


@pytest.mark.parametrize(("name", "size", "said"), [("no/a", 3 * 2**30, b" 409 "), ("a", 100 * 2**40, b"at most 64")])
async def test_the_body_of_a_huge_refused_upload_is_not_awaited(dav, box, name, size, said):
    reader, writer = await asyncio.open_connection("127.0.0.1", int(dav.url.rpartition(":")[2]))
    head = f"PUT /{box}/{name} HTTP/1.1\r\nhost: a\r\nauthorization: {dav.login['authorization']}\r\n"
    with patch.object(drive_server, "SHORT_LINGER_S", 0.05):
        writer.write(f"{head}content-length: {size}\r\n\r\n".encode())
        assert said in await asyncio.wait_for(reader.read(), drive_server.LINGER_S / 2)
    writer.close()


async def test_a_missing_top_level_folder_is_left_to_the_owner(world, visitor):
    dav = visitor(await world.client.create_access("early", bucket="nosuch"))
    for refused in (await dav("PUT", "nosuch/a", b"1"), await dav("MKCOL", "nosuch")):
        assert refused.status in (403, 409) and b"cluster's owner" in refused.body


async def test_a_top_level_folder_stays_when_a_key_deletes_its_own_folder(world, visitor):
    await world.client.store("home/one/a", b"1")
    one = visitor(await world.client.create_access("one", bucket="home", prefix="one/"))
    assert (await one.status("DELETE", "home/one"), await one.status("PUT", "home/one/b", b"1")) == (204, 201)


async def test_top_level_folders_cannot_be_created_renamed_or_deleted(world, visitor, box):
    owner = visitor(await world.client.create_access(box, all_buckets=True))
    await world.client.store("loose", b"1")
    await world.client.store(f"{box}/d/a", b"1")
    for method, path, to in (
        *((method, "new", "") for method in ("MKCOL", "PUT")),
        *((method, box, "new") for method in ("DELETE", "MOVE", "COPY")),
        ("MOVE", f"{box}/d", "new"),
    ):
        assert await owner.status(method, path, to=to) == 403
    assert await owner.status("COPY", f"{box}/first", to="new/a") == 409
    assert await owner.status("GET", "loose") == 404
    assert not (await world.client.page_keys("new", folders=True)).entries


async def test_an_upload_keeps_the_properties_and_ignores_the_headers_of_s3(world, dav, box):
    path = f"{box}/first"
    await dav("PROPPATCH", path, COLOUR)
    await dav("PUT", path, b"new", x_oc_mtime="1000", x_amz_acl="public-read", x_amz_copy_source=path)
    assert b">red</" in (await dav("PROPFIND", path)).body
    got = await dav("GET", path, range="bytes=1-")
    assert (got.status, got.body, got.headers["last-modified"]) == (206, b"ew", "Thu, 01 Jan 1970 00:16:40 GMT")
    assert "dfs-acl" not in (await world.client.find(path))[0].attributes


@pytest.mark.parametrize("header", ["if_match", "If"])
async def test_an_etag_is_checked_again_when_an_upload_is_committed(world, dav, box, header):
    etag = (await dav("HEAD", path := f"{box}/first")).headers["etag"]
    finish = await paused_upload(dav, path, **{header: etag if header == "if_match" else f"([{etag}])"})
    await world.client.store(path, b"other")
    assert (await finish(), await world.client.retrieve(path)) == (412, b"other")


@pytest.mark.parametrize("method", ["DELETE", "MOVE"])
async def test_a_conditional_removal_spares_a_version_that_arrives_after_the_check(world, dav, box, method):
    etag = (await dav("HEAD", path := f"{box}/first")).headers["etag"]
    for change in (CopyKey, MarkKeyRemoved, RemoveKeys):
        world.meanwhile[change] = partial(world.client.store, path, b"other")
    assert await dav.status(method, path, to=f"{box}/moved", if_match=etag) == 412
    assert await world.client.retrieve(path) == b"other"


async def test_a_move_that_names_the_version_of_its_target_replaces_no_other(world, dav, box):
    etag = (await dav("PUT", target := f"{box}/target", b"seen")).headers["etag"]

    async def overtaken(*given, **more):
        await world.client.store(target, b"other")
        return await plan_transfer(*given, **more)

    with patch.object(file_changes, "plan_transfer", overtaken):
        assert await dav.status("MOVE", f"{box}/first", to=target, If=f"</{target}> ([{etag}])") == 412
    assert await world.client.retrieve(target) == b"other"


async def test_a_lock_stops_an_upload_that_began_before_it_and_a_restore(world, dav, box):
    version = (await world.client.find(path := f"{box}/first"))[0].version
    finish = await paused_upload(dav, path)
    assert await dav.status("LOCK", path, LOCK) == 200
    assert (await finish(), await dav.status("POST", path, query=f"restore={version}")) == (423, 423)
    assert (await world.client.find(path))[0].version == version


async def test_a_lock_belongs_to_its_key_and_ends_by_itself(world, visitor, dav, box):
    other, path = visitor(await world.client.create_access(box, all_buckets=True)), f"{box}/first"
    token = (await dav("LOCK", path, LOCK)).headers["lock-token"]
    assert await other.status("PUT", path, b"1", If=f"({token})") == 423
    assert await other.status("UNLOCK", path, lock_token=token) == 409
    assert await other.status("PROPPATCH", path, windows_date(2020)) == 423
    with patch.object(locks, "LOCK_S", 0):
        assert await dav.status("LOCK", path, If=f"({token})") == 200
    assert await other.status("PUT", path, b"1") == 204


async def test_explorer_and_office_upload_a_file_with_its_date(world, dav, box):
    """They omit the brackets of the token, and the whole token when they set the date."""
    path = f"{box}/a.docx"
    assert await dav.status("PUT", path, b"") == 201
    token = (await dav("LOCK", path, LOCK)).headers["lock-token"].strip("<>")
    assert await dav.status("PUT", path, b"text", If=f"({token})") == 204
    assert await dav.status("PROPPATCH", path, COLOUR) == 423
    assert b"200 OK" in (await dav("PROPPATCH", path, windows_date(2020))).body
    assert await dav.status("UNLOCK", path, lock_token=token) == 204
    (version,) = (await dav("GET", path, query="versions")).json
    assert (version["size"], version["modified_ms"], version["current"]) == (4, 1_577_836_800_000, True)


async def test_finder_s_cancelled_upload_changes_nothing_and_its_own_files_are_hidden_in_the_page(dav, box):
    async def chunks():
        yield b"part"

    cut = await dav("PUT", f"{box}/first", chunks(), x_expected_entity_length="9")
    assert (cut.status, (await dav("GET", f"{box}/first")).body) == (400, b"first") and b"interrupted" in cut.body
    for name in ("._a", ".DS_Store", "~$first"):
        assert await dav.status("PUT", f"{box}/{name}", chunks(), x_expected_entity_length="4") == 201
    await dav("DELETE", f"{box}/~$first")
    assert len((await dav("PROPFIND", box, depth="1")).paths) == 3
    assert [each["name"] for each in (await dav("GET", box, query="list")).json["entries"]] == ["first"]
    assert (await dav("GET", box, query="trash")).json["entries"] == []


@pytest.mark.parametrize(("stored", "sent"), [("NFC", "NFD"), ("NFD", "NFC"), ("NFD", "NFD")])
async def test_a_name_is_found_in_either_unicode_form_and_gets_no_twin(world, dav, box, stored, sent):
    await world.client.store(normalize(stored, f"{box}/été/à"), b"old")
    for name, status in (("à", 204), ("ü", 201)):
        assert await dav.status("PUT", normalize(sent, f"{box}/été/{name}"), b"new") == status
        assert (await dav("GET", normalize(sent, f"{box}/été/{name}"))).body == b"new"
    listed = (await dav("PROPFIND", normalize(sent, f"{box}/été"), depth="1")).paths
    assert listed == [normalize(stored, f"/{box}/été/{name}") for name in "àü"]


async def test_the_deleted_files_of_a_folder_return_with_one_request(world, dav, box):
    keys = [(await world.client.store(f"{box}/d/{name}", b"1")).key for name in "abc"]
    await world.client.remove(keys)
    assert (await dav("POST", "", json.dumps([f"{box}/d/"]), query="undelete")).json[f"{box}/d/"]["files"] == 3
    assert (len(world.asked(CopyKeys)), world.asked(CopyKey)) == (1, [])


async def test_names_that_other_programs_have_stored_are_usable_and_symlinks_are_hidden(world, dav, box):
    names = ["<b>&\"'\r\n\x01%41#?", "First", "gr‛xF6‛xDFe", "‛folder‛"]
    for name in names:
        await world.client.store(f"{box}/d/{name}", b"1")
    await world.client.store(f"{box}/d/link", b"target", mode=stat.S_IFLNK | 0o777)
    assert await dav.status("MOVE", f"{box}/d", to=f"{box}/e") == 201
    assert (len(world.asked(CopyKeys)), world.asked(CopyKey)) == (1, []), "the files share a request"
    assert (await dav("PROPFIND", f"{box}/e", depth="1")).paths == [f"/{box}/e/{name}" for name in names]
    assert [await dav.status("GET", f"{box}/e/{name}") for name in (*names, "link")] == [200] * 4 + [404]
    assert await world.client.retrieve(f"{box}/e/link") == b"target"


async def test_a_change_of_the_page_is_known_to_run_and_begins_neither_twice_nor_late(world, dav, box):
    first, late = "1" * 32, "2" * 32

    async def is_running(id_):
        return (await dav("POST", "", query=f"running={id_}")).json

    held = world.hold(RemoveKeys)
    deletion = asyncio.create_task(dav.status("DELETE", f"{box}/first", x_dfs_request=first))
    await settle()
    assert await is_running(first)
    held.set()
    assert await deletion == 204
    assert not await is_running(late)
    for id_ in (first, late):
        assert await dav.status("MKCOL", f"{box}/new", x_dfs_request=id_) == 503
    assert not await is_running(first) and await dav.status("GET", f"{box}/new") == 404


async def test_an_interrupted_folder_move_is_continued(world, dav, box, small_pages):
    for name in "abcde":
        await world.client.store(f"{box}/d/{name}", b"1")

    def fail_at_c(request):
        if request.source.endswith("/c"):
            raise NoMajority([])

    world.answers[CopyKey] = fail_at_c
    failed = await dav("MOVE", f"{box}/d", to=f"{box}/e")
    assert failed.status == 503 and b"Not all files" in failed.body
    world.calm()
    assert await dav.status("MOVE", f"{box}/d", to=f"{box}/e", overwrite="F") == 204
    assert (await dav("PROPFIND", f"{box}/e", depth="1")).paths == [f"/{box}/e/{name}" for name in "abcde"]
    assert not (await world.client.status()).unfinished_moves


@pytest.mark.parametrize(("method", "query"), [("PROPFIND", ""), ("GET", "list")])
async def test_a_listing_is_sent_page_by_page_and_never_looks_complete_if_it_is_not(
    world, dav, box, small_pages, method, query
):
    for name in "abcd":
        await world.client.store(f"{box}/{name}", b"1")

    def fail_on_last_page(request):
        if request.after.endswith("/d"):
            raise NoMajority([])

    with patch.object(responses, "PART_CHARS", 10):
        whole = await dav(method, box, query=query, depth="1")
        assert len(whole.json["entries"] if query else whole.paths) == 5
        world.answers[ListLevel] = fail_on_last_page
        with pytest.raises(aiohttp.ClientPayloadError):
            await dav(method, box, query=query, depth="1")


async def test_a_folder_has_a_fixed_date_and_the_size_of_the_key_s_own_files(world, visitor, box):
    await world.client.store(f"{box}/own/‛folder", b"", mtime_ns=10**9)
    await world.client.store(f"{box}/own/d/a", b"123")
    own = visitor(await world.client.create_access(box, bucket=box, prefix="own/"))
    assert b"01 Jan 1970 00:00:01" in (await own("PROPFIND", box, depth="1")).body
    assert b"used-bytes>3<" in (await own("PROPFIND", "", SPACE, depth="0")).body


async def test_a_busy_drive_and_one_without_a_majority_ask_to_try_again(world, dav, box):
    finish = await paused_upload(dav, path := f"{box}/first")
    with patch.object(server, "REQUESTS_MAX", 1):
        assert await dav.status("GET", path) == 503
    assert await finish() == 204
    with world.without_leader():
        assert [await dav.status(method, path) for method in ("GET", "PROPFIND", "DELETE")] == [503] * 3


async def test_large_or_nested_xml_and_unlimited_depth_are_refused_at_once(dav, box):
    async def endless():
        while True:
            yield b" " * 65536

    nested = b"<propfind>" + b"<a>" * 100 + b"</a>" * 100 + b"</propfind>"
    entities = b'<!DOCTYPE a [<!ENTITY b "c">]><propfind xmlns="DAV:"/>'
    names = f'<propfind xmlns="DAV:"><prop xmlns:a="{"n" * 5000}"><a:a/><a:b/></prop></propfind>'.encode()
    bodies = (nested, entities, names, endless())
    assert [await dav.status("PROPFIND", box, body, depth="0") for body in bodies] == [400, 400, 413, 413]
    assert await dav.status("LOCK", box, b"<", content_length=str(2**40)) == 413
    assert [await dav.status("PROPFIND", box, depth=depth) for depth in ("infinity", None)] == [403, 403]
    assert b" 507 " in (await dav("PROPPATCH", f"{box}/first", proppatch(f'<a xmlns="x">{"a" * 9000}</a>'))).body


async def test_the_cookies_of_other_applications_lock_nobody_out_without_advice(dav, box):
    assert await dav.status("GET", f"{box}/first", cookie="other=" + "x" * 30_000) == 200
    refused = await dav("GET", f"{box}/first", cookie="other=" + "x" * 40_000)
    assert refused.status == 400 and b"delete the cookies" in refused.body
