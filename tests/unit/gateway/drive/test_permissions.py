"""For every kind of access key and policy, the drive allows what the S3 gateway allows, and nothing more."""

from functools import partial
from itertools import product
from urllib.parse import quote

import aiohttp
import pytest
import pytest_asyncio
from aiohttp.test_utils import RawTestServer

from dfs_core.client import AccessKey, KeyNotFound, KeyStatement
from dfs_core.gateway.s3.server import S3Gateway
from tests.support.drive import LOCK, Answer, new_link, opened, windows_date, zip_of
from tests.support.pictures import photo
from tests.support.rights_model import signed
from tests.support.virtual_time import advance
from tests.unit.gateway.conftest import policy

pytestmark = pytest.mark.integration

FOLDERS = ("own", "own/denied", "own-old")
UPLOAD_STEPS = (  # in the drive, and in S3
    ("begin", "POST", "uploads="),
    ("part=1", "PUT", "partNumber=1&uploadId=1"),
    ("complete", "POST", "uploadId=1"),
    ("cancel", "DELETE", "uploadId=1"),
)
NO_PARTS = b"<CompleteMultipartUpload/>"
VERSIONING = b"<VersioningConfiguration><Status>%s</Status></VersioningConfiguration>"
TAGGED = {"x-amz-tagging": "secret=yes"}


def imported(box):
    return (
        KeyStatement(True, ("listbucket",), (box,), {"StringLike": {"s3:prefix": ("own/*",)}}),
        KeyStatement(True, ("getobject", "putobject", "deleteobject"), (f"{box}/own/*",)),
        KeyStatement(False, ("putobject",), (f"{box}/own/denied/*",)),
    )


KEYS = {
    "unlimited": lambda box: {"all_buckets": True, "admin": True},
    "objects of a folder": lambda box: {"bucket": box, "prefix": "own/"},
    "start of a name": lambda box: {"bucket": box, "prefix": "own", "admin": True},
    "read-only": lambda box: {"all_buckets": True, "read_only": True},
    "add-only": lambda box: {"bucket": box, "deletes": False},
    "write-only": lambda box: {"bucket": box, "write_only": True},
    "other bucket": lambda box: {"bucket": "elsewhere", "admin": True},
    "imported": lambda box: {"policies": imported(box)},
    "imported, not admitted": lambda box: {"policies": imported(box)},
}


def statements(kind, box, user):
    deny, files = {"Effect": "Deny", "Principal": "*"}, f"arn:aws:s3:::{box}/own/denied/*"
    named = {"Principal": {"AWS": f"arn:aws:iam::123456789012:user/{user}"}}
    return {
        "denied folder": [
            deny | {"Action": ["s3:GetObject", "s3:DeleteObject"], "Resource": files},
            deny
            | {"Action": "s3:ListBucket", "Resource": f"arn:aws:s3:::{box}"}
            | {"Condition": {"StringLike": {"s3:prefix": "own-old/*"}}},
        ],
        "conditions": [
            deny | {"Resource": files, "Condition": {"StringEquals": {"s3:ExistingObjectTag/secret": "yes"}}},
            deny
            | {"Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{box}/own-old/*"}
            | {"Condition": {"Bool": {"aws:SecureTransport": "false"}}},
        ],
        "granted": [named | {"Action": ["s3:GetObject", "s3:PutObject"], "Resource": f"arn:aws:s3:::{box}/own-old/*"}],
    }[kind]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def s3_answer(world_of_file, visitor):
    """A function that returns the S3 gateway's answer to a request by an access key."""
    async with RawTestServer(S3Gateway(world_of_file.client).handle) as gateway, aiohttp.ClientSession() as http:

        async def answer(key, method, target, body=b"", headers=None):
            headers = {"host": "localhost", **(headers or {})}
            sent = signed(method, f"/{target}", body, headers, key.access_key_id, key.secret_access_key)
            async with http.request(method, gateway.make_url(f"/{target}"), data=body, headers=sent) as got:
                return Answer(got.status, got.headers, await got.read())

        yield answer


@pytest.fixture
def s3(s3_answer):
    """A function that returns whether the S3 gateway allows a request by an access key."""

    async def allows(*request):
        got = await s3_answer(*request)
        assert got.status in (200, 204, 403, 404, 412), got
        return got.status != 403

    return allows


@pytest.mark.sampled
@pytest.mark.parametrize(("kind", "rules"), [*product(KEYS, ("denied folder", "conditions", "granted"))])
async def test_the_drive_allows_exactly_what_s3_allows(world, visitor, s3, box, cache_ttl_s, kind, rules):
    client, owner = world.client, await world.client.create_access(f"{box}-owner", all_buckets=True, admin=True)
    key = await client.create_access(box, **KEYS[kind](box))
    assert await s3(owner, "PUT", f"{box}?policy", policy(*statements(rules, box, box)))
    if kind == "imported":
        assert (await world.run("access", "allow", box, box))[0] == 0
    await advance(cache_ttl_s)
    dav, everything = visitor(key), {}
    for folder in FOLDERS:
        path = f"{box}/{folder}/a"
        version = (await client.store(path, b"1", attributes=TAGGED)).version
        lists = await s3(key, "GET", f"{box}?delimiter=%2F&prefix={quote(folder, safe='')}%2F")
        reads, copies = await s3(key, "GET", path), await s3(key, "PUT", f"{path}2", b"", {"x-amz-copy-source": path})
        tests = await s3(key, "PUT", path, b"", {"if-none-match": "*"})
        writes, deletes = await s3(key, "PUT", path), await s3(key, "DELETE", path)
        everything[folder] = reads and deletes
        await client.store(path, b"1", attributes=TAGGED)
        listing = await dav("PROPFIND", f"{box}/{folder}/", depth="1")
        assert (listing.status == 207 and f"/{path}" in listing.paths) == lists, folder
        found = (await dav("GET", box, query="search=a")).json["entries"]
        assert (path in [each["path"] for each in found]) == lists, folder
        assert bool((await dav("GET", f"{box}/{folder}", query="space")).json["used"]) == lists, folder
        assert (await dav.status("GET", path, query="checksum") == 200) == reads, folder
        assert (await dav.status("GET", f"{box}/{folder}", query="zip") == 200) == (lists and reads), folder
        assert ((await zip_of(dav, f"{box}/{folder}", b'["a"]')).status == 200) == reads, folder
        for target, may_share in ((path, reads), (f"{box}/{folder}/", lists)):
            link = await dav("POST", target, query="share=60")
            assert (link.status == 200) == may_share, target
        if lists:
            guest, name = await opened(link.json, dav), folder.rpartition("/")[2]
            assert (await guest.status("GET", f"{name}/a") == 200) == reads, folder
            assert (await guest.status("GET", name, query="zip") == 200) == reads, folder
        await client.remove(path)
        has_history = reads and deletes
        assert (await dav.status("GET", path, query=f"version={version}") == 200) == has_history, folder
        deleted = (await dav("GET", box, query="trash&name=a")).json["entries"]
        assert (path in [each["path"] for each in deleted]) == (lists and has_history), folder
        for selection, may_name in ((None, lists), (b'["a"]', True)):
            await dav("POST", f"{box}/{folder}", selection, query="undelete")
            is_restored = not (await client.remove(path)).missing
            assert is_restored == (may_name and has_history and writes), folder
        for allowed, method, body, more in (
            (reads, "GET", None, {}),
            (copies, "COPY", None, {"to": f"{path}3"}),
            (copies, "PROPPATCH", windows_date(2020), {}),
            (copies and deletes, "MOVE", None, {"to": f"{path}4"}),
            (writes, "PUT", b"2", {}),
            (tests, "PUT", b"2", {"if_none_match": '"other"'}),
        ):
            await client.store(path, b"1", attributes=TAGGED)
            assert (await dav.status(method, path, body, **more) in (200, 201, 204, 207, 412)) == allowed, (
                folder,
                method,
            )
        picture = await client.store(f"{path}.jpg", photo(), attributes=TAGGED)
        assert await dav.status("GET", picture.key, query="picture=320") in ((200,) if reads else (403, 404)), folder
        earlier = await dav.status("GET", picture.key, query=f"picture=320&version={picture.version}")
        assert earlier == await dav.status("GET", picture.key, query=f"version={picture.version}"), folder
        await client.remove(picture.key)
        deleted_tile = await dav.status("GET", picture.key, query=f"picture=320&version={picture.version}")
        assert (deleted_tile == 200) == has_history, folder
        for step, method, query in UPLOAD_STEPS:
            allowed = await s3(key, method, f"{path}?{query}", NO_PARTS * (step == "complete"))
            status = await dav.status("POST", path, NO_PARTS, query=f"{step}&upload=1")
            assert status in ((200, 410) if allowed else (403,)), (folder, step)
        assert (await dav.status("LOCK", f"{path}5", LOCK) == 201) == tests, folder
        assert await dav.status("GET", path, query=f"version={version}") != 200 or (reads and deletes), folder
        assert await dav.status("DELETE", path) != 204 or deletes, folder
        await client.store(path, b"1", attributes=TAGGED)
        await client.remove(f"{path}5")
    if not everything["own/denied"]:
        before = (await client.status()).versions
        assert await dav.status("MOVE", f"{box}/own", to=f"{box}/own2") in (403, 404)
        assert (await client.status()).versions == before, "one denied file leaves the whole folder unchanged"


LINK_REQUESTS = (  # method, path, query, and the status for a link to the folder b/ and for one to the file b
    ("GET", "", "list", 200, 200),
    ("GET", "b", "", 404, 200),
    ("HEAD", "b", "", 404, 200),
    ("GET", "b/", "list", 200, 404),
    ("GET", "b/a.jpg", "", 200, 404),
    ("HEAD", "b/a.jpg", "", 200, 404),
    ("GET", "b/a.jpg", "picture=320", 200, 404),
    ("GET", "b/", "search=a", 200, 200),
    ("GET", "b/", "zip", 200, 404),
    ("GET", "b/gone", "", 404, 404),
    ("GET", "bc", "", 404, 404),
    ("GET", "bc/", "list", 404, 404),
    ("GET", "bc/a", "", 404, 404),
    ("GET", "bc/", "zip", 404, 404),
    ("GET", "b/a.jpg", "picture=320&version=1", 403, 403),
    ("POST", "", "zip", 403, 403),
    ("POST", "b/", "linked", 403, 403),
    ("POST", "b/", "look", 403, 403),
    *(
        ("GET", path, query, 403, 403)
        for path in ("b", "b/", "b/a.jpg", "b/gone")
        for query in ("versions", "version=1", "trash", "space", "room", "session", "checksum", "mark")
    ),
    *(
        ("POST", path, query, 403, 403)
        for path in ("", "b", "b/", "b/a.jpg")
        for query in ("restore=1", "undelete", "begin", "part=1", "complete", "cancel", "share=60", "unshare", "logout")
    ),
    *(
        (method, path, "", 403, 403)
        for path in ("", "b", "b/", "b/a.jpg", "b/new")
        for method in ("PUT", "DELETE", "MKCOL", "COPY", "MOVE", "PROPFIND", "PROPPATCH", "LOCK", "UNLOCK")
    ),
)


async def test_a_link_only_reads_the_current_files_at_its_path(world, dav, box):
    for name in ("b", "b/a.jpg", "b/a.jpg", "b/gone", "bc", "bc/a"):
        await world.client.store(f"{box}/{name}", photo())
    await world.client.remove(f"{box}/b/gone")
    guests = [await opened(await new_link(dav, f"{box}/{name}"), dav) for name in ("b/", "b")]
    before = (await world.client.status()).versions
    for method, path, query, *expected in LINK_REQUESTS:
        found = [await guest.status(method, path, query=query, to="b/copy") for guest in guests]
        assert found == expected, (method, path, query)
    assert (await world.client.status()).versions == before
    assert len(await world.client.list_links(dav.key.access_key_id)) == 2
    assert (await guests[1]("GET", "b/", query="search=a")).json["entries"] == []
    for selection, statuses in ((b'["a.jpg"]', [200, 404]), (b'["gone"]', [404, 404])):
        assert [(await zip_of(guest, "b/", selection)).status for guest in guests] == statuses


async def test_s3_the_drive_and_a_link_show_a_policy_the_same_sender(world, s3, dav, box):
    guest = await opened(await new_link(dav, f"{box}/first"), dav)
    sender = {"StringEquals": {"aws:Referer": "denied"}, "IpAddress": {"aws:SourceIp": "127.0.0.1/32"}}
    rule = {"Effect": "Deny", "Principal": "*", "Resource": f"arn:aws:s3:::{box}/*", "Condition": sender}
    assert await s3(
        await world.client.create_access(box, all_buckets=True, admin=True), "PUT", f"{box}?policy", policy(rule)
    )
    for referer, is_allowed in (("denied", False), ("other", True)):
        assert await s3(dav.key, "GET", f"{box}/first", b"", {"referer": referer}) == is_allowed
        assert (await dav.status("GET", f"{box}/first", referer=referer) == 200) == is_allowed
        assert (await guest.status("GET", "first", referer=referer) == 200) == is_allowed


async def test_a_link_loses_what_its_issuer_loses(world, s3, dav, box):
    await world.client.store(f"{box}/own/denied/a", b"1")
    folder, file = [await opened(await new_link(dav, f"{box}/{path}"), dav) for path in ("own/", "own/denied/a")]
    assert [await folder.status("GET", "own/denied/a"), await file.status("GET", "a")] == [200, 200]
    owner = await world.client.create_access(box, all_buckets=True, admin=True)
    assert await s3(owner, "PUT", f"{box}?policy", policy(*statements("denied folder", box, "")))
    assert [await folder.status("GET", "own/denied/a"), await file.status("GET", "a")] == [404, 404]
    assert await folder.status("GET", "own/", query="zip") == 403
    assert await file.status("GET", "", query="list") == 410


async def test_the_secret_of_a_link_is_no_access_key(world, visitor, s3_answer, dav, box):
    link = await new_link(dav, f"{box}/")
    found = await world.client.find_link(link["id"])
    for name in (link["id"], link["id"].partition("/")[2], dav.key.name):
        key = AccessKey(name, name, found.secret, False, "")
        assert await visitor(key).status("GET", f"{box}/first") == 401
        assert (await s3_answer(key, "GET", f"{box}/first")).status in (400, 403)
    assert await visitor().status("POST", "", query="login", authorization=f"Bearer {found.secret}") == 401
    with pytest.raises(KeyNotFound):
        await world.client.find_access(link["id"])


async def test_a_denied_file_stops_the_removal_of_its_folder_and_public_access_does_not_count(world, visitor, s3, box):
    owner = await world.client.create_access(box, all_buckets=True, admin=True)
    for name in ("own/a", "own/denied/b", "own/z"):
        await world.client.store(f"{box}/{name}", b"1")
    await s3(owner, "PUT", f"{box}?policy", policy(*statements("denied folder", box, "")))
    await world.client.store(f"{box}/other/c", b"1")
    before, dav = (await world.client.status()).versions, visitor(owner)
    assert await dav.status("DELETE", f"{box}/own") == await dav.status("COPY", f"{box}/other", to=f"{box}/own") == 403
    assert (await world.client.status()).versions == before
    assert await dav.status("GET", f"{box}/own", query="zip") == 403
    await world.client.remove(f"{box}/own/denied/b")
    assert (await dav("GET", f"{box}/own", query="trash")).json["entries"] == []
    await s3(owner, "PUT", f"{box}?acl", b"", {"x-amz-acl": "public-read-write"})
    stranger = await world.client.create_access(f"{box}-stranger", bucket="elsewhere")
    assert await s3(stranger, "GET", f"{box}/first")
    assert [await visitor(stranger).status(method, f"{box}/first") for method in ("GET", "PUT")] == [404, 403]


@pytest.mark.parametrize(
    ("kind", "shown"),
    [
        ("objects of a folder", ["own/"]),
        ("start of a name", ["own-old/", "own/"]),
        ("imported", ["own/"]),
        ("imported, not admitted", None),
        ("write-only", []),
    ],
)
async def test_a_key_sees_the_way_to_its_folders(world, visitor, box, kind, shown):
    for folder in FOLDERS:
        await world.client.store(f"{box}/{folder}/a", b"1")
    dav = visitor(await world.client.create_access(box, **KEYS[kind](box)))
    if kind == "imported":
        await world.run("access", "allow", box, box)
    assert (await dav("PROPFIND", "", depth="1")).paths == [f"/{box}/"] * (shown is not None)
    inside = await dav("PROPFIND", box, depth="1")
    assert inside.status == 404 if shown is None else inside.paths == [f"/{box}/{name}" for name in shown]


@pytest.mark.parametrize("later", ["Enabled", "Suspended"])
async def test_s3_has_no_versions_of_a_file_that_moved_out_of_reach(world, s3_answer, box, later):
    owner = await world.client.create_access(f"{box}-owner", all_buckets=True, admin=True)
    member = await world.client.create_access(box, bucket=box, admin=True)
    shared = f"{box}/first"

    async def set_versioning(status):
        assert (await s3_answer(owner, "PUT", f"{box}?versioning", VERSIONING % status.encode())).status == 200

    await set_versioning("Enabled")
    version = f"{shared}?versionId={(await world.client.store(shared, b'secret')).version}"
    await set_versioning(later)
    await world.client.move(shared, f"{box}/renamed")
    marker = (await world.client.page_history(shared)).entries[0].version
    assert (await s3_answer(member, "GET", version)).body == b"secret"
    await world.client.move(f"{box}/renamed", f"{box}-private/a")

    assert b"<Key>" not in (await s3_answer(member, "GET", f"{box}?versions")).body
    another = await s3_answer(member, "PUT", shared, b"another")
    for deleted in (another.headers.get("x-amz-version-id", "null"), marker):
        assert (await s3_answer(member, "DELETE", f"{shared}?versionId={deleted}")).status == 204
    for target in (shared, version, f"{shared}?versionId=null"):
        assert (await s3_answer(member, "GET", target)).status == 404
        assert (await s3_answer(member, "PUT", f"{box}/copy", b"", {"x-amz-copy-source": target})).status == 404
    assert (await s3_answer(owner, "GET", version)).body == b"secret"
    assert (await s3_answer(member, "DELETE", box)).status == 204


@pytest.mark.parametrize("denied", ["s3:GetObject", "s3:GetObject*"])
async def test_a_move_between_names_with_the_same_rights_hides_no_version(world, s3_answer, box, denied):
    send = partial(s3_answer, await world.client.create_access(box, all_buckets=True, admin=True))
    await send("PUT", f"{box}?versioning", VERSIONING % b"Enabled")
    rule = {"Effect": "Deny", "Principal": "*", "Action": denied, "Resource": f"arn:aws:s3:::{box}/*"}
    assert (await send("PUT", f"{box}?policy", policy(rule))).status == 204
    version = (await world.client.store(f"{box}/a", b"1")).version
    listed = b"<VersionId>%d<" % version
    before = (await send("GET", f"{box}/a?versionId={version}")).status
    await world.client.move(f"{box}/a", f"{box}/archive/a")
    assert (await send("GET", f"{box}/a?versionId={version}")).status == before
    assert listed in (await send("GET", f"{box}?versions")).body
    await send("DELETE", f"{box}/a?versionId={version}")
    assert listed not in (await send("GET", f"{box}?versions")).body
