"""A PUT under a lock whose condition fails: when its content is kept as a conflict copy, and who may read that."""

import asyncio
import hashlib
from random import Random

import pytest
import pytest_asyncio
from aiohttp.test_utils import RawTestServer

from dfs_core.client import KeyStatement
from dfs_core.client.filename_key_mapping import CONFLICT_MARK, original_name
from dfs_core.gateway.drive import late_saves
from dfs_core.gateway.s3.server import S3Gateway
from tests.support.drive import LOCK, new_link
from tests.support.rights_model import signed
from tests.support.virtual_time import settle
from tests.unit.gateway.conftest import policy

pytestmark = pytest.mark.slow

OLD, MINE, THEIRS = b"monday", b"my edit", b"their edit"
LARGE = Random(0).randbytes(700_000)
WITH_MD5 = {"etag": hashlib.md5(OLD).hexdigest()}  # as after an upload through the drive


class Document:
    """A document that a mount has opened, in a folder with another file."""

    def __init__(self, client, dav, box):
        self.client, self.dav, self.folder = client, dav, f"{box}/docs"

    async def open(self, name="letter.odt", content=OLD, **stored):
        self.path = f"{self.folder}/{name}"
        await self.client.store(f"{self.folder}/neighbour", b"1")
        await self.client.store(self.path, content, **stored)
        self.token = (await self.dav("LOCK", self.path, LOCK)).headers["lock-token"]
        self.etag = (await self.dav("HEAD", self.path)).headers["etag"]

    async def overtaken(self, *name, **stored):
        await self.open(*name, **stored)
        await self.client.store(self.path, THEIRS)

    async def save(self, content=MINE, **headers):
        """Send a save that must be refused, and return the contents of the folder's conflict copies."""
        self.answer = await self.dav(
            "PUT", self.path, content, **{"If": f"({self.token})", "if_match": self.etag, **headers}
        )
        assert self.answer.status == 412
        return sorted([await self.client.retrieve(each.key) for each in await self.copies()])

    async def set_policy(self, principal, effect, action, name):
        """Give the bucket a policy about the files `name` of the folder."""
        box = self.folder.partition("/")[0]
        owner = await self.client.create_access(f"owner-of-{box}", all_buckets=True, admin=True)
        resource = f"arn:aws:s3:::{self.folder}/{name}"
        body = policy({"Principal": principal, "Effect": effect, "Action": action, "Resource": resource})
        target = f"/{box}?policy"
        headers = signed("PUT", target, body, {"host": "localhost"}, owner.access_key_id, owner.secret_access_key)
        async with (
            RawTestServer(S3Gateway(self.client).handle) as server,
            self.dav.http.put(server.make_url(target), data=body, headers=headers) as answer,
        ):
            assert answer.status == 204

    async def copies(self):
        keys = [each.key async for each in self.client.keys(f"{self.folder}/") if CONFLICT_MARK in each.key]
        return [(await self.client.find(key))[0] for key in keys]


@pytest_asyncio.fixture(loop_scope="module")
async def doc(world, dav, box):
    return Document(world.client, dav, box)


@pytest.mark.parametrize("condition", ["If-Match", "If-None-Match", "If"])
async def test_a_late_save_is_refused_and_kept_beside_the_file(world, doc, box, condition):
    await doc.overtaken(mode=0o640)
    headers = {
        "If-Match": {},
        "If-None-Match": {"if_match": None, "if_none_match": "*"},
        "If": {"if_match": None, "If": f"({doc.token} [{doc.etag}])"},
    }[condition]
    assert await doc.save(**headers) == [MINE]
    (copy,) = await doc.copies()
    assert (original_name(copy.key), copy.mode) == (doc.path, 0o640)
    assert copy.key.endswith(f"-of-{box}.odt") and copy.key.rpartition("/")[2].encode() in doc.answer.body
    assert [row.size async for row in world.client.history(doc.path)] == [len(THEIRS), len(OLD)]


@pytest.mark.parametrize("name", ["letter.odt", "README", ".profile", "é" * 120 + ".txt"], ids=len)
async def test_each_content_gets_one_copy(doc, name):
    await doc.overtaken(name)
    for content in (MINE, OLD, THEIRS, MINE):
        assert await doc.save(content) == [MINE]
    assert await doc.save(b"once more") == [MINE, b"once more"]


@pytest.mark.parametrize("token", [None, "(<opaquelocktoken:other>)"])
async def test_a_save_without_a_valid_token_gets_no_copy(doc, token):
    await doc.overtaken()
    assert await doc.save(If=token) == []


@pytest.mark.parametrize("change", ["deleted", "renamed"])
@pytest.mark.parametrize("stored", [{}, {"etag": f"{'0' * 32}-2"}], ids=["opaque ETag", "several parts"])
async def test_a_file_that_is_gone_gets_a_copy_only_if_it_was_edited(world, doc, stored, change):
    await doc.open(attributes=stored)
    await (world.client.remove(doc.path) if change == "deleted" else world.client.move(doc.path, f"{doc.path}.final"))
    assert await doc.save(OLD) == []
    assert await doc.save() == [MINE]
    assert await doc.dav.status("GET", doc.path) == 404


@pytest.mark.parametrize("case", ["purged", "purged, any ETag", "purged and reused", "renamed and purged", "freed"])
async def test_the_save_of_a_version_that_is_no_longer_kept_gets_no_copy(world, doc, case):
    client = world.client
    await doc.open(attributes=WITH_MD5)
    if case == "freed":
        await client.store(doc.path, THEIRS)
        assert (await world.run("free", "versions", "--yes", "--folder", doc.folder))[0] == 0
    elif case == "renamed and purged":
        await client.move(doc.path, f"{doc.folder}/final")
        await client.remove(f"{doc.folder}/final", purge=True)
    else:
        await client.remove(doc.path, purge=True)
    if case == "purged and reused":
        await client.store(doc.path, THEIRS)
    assert await doc.save(if_match="*" if case == "purged, any ETag" else doc.etag) == []


@pytest.mark.parametrize(
    ("header", "value", "status"),
    [
        ("if_match", "{etag}", 204),
        ("If", "({token} [{etag}])", 204),
        ("If", "({token} Not [{etag}])", 204),
        ("If", "({token} [{etag}] [unknown])", 412),
        ("if_match", '"unknown"', 412),
    ],
)
async def test_a_save_under_a_lock_may_name_any_version_with_the_current_content(world, doc, header, value, status):
    await doc.overtaken(attributes=WITH_MD5)
    await world.client.store(doc.path, OLD)
    condition = {header: value.format(**vars(doc))}
    assert await doc.dav.status("PUT", doc.path, MINE, **{"If": f"({doc.token})", **condition}) == status
    assert await world.client.retrieve(doc.path) == (MINE if status == 204 else OLD)


async def test_without_a_lock_a_save_must_name_the_current_etag(world, doc):
    await doc.open(attributes=WITH_MD5)
    await doc.dav("UNLOCK", doc.path, lock_token=doc.token)
    await world.client.store(doc.path, OLD)
    assert await doc.save(If=None) == []


@pytest.mark.parametrize(
    ("arrives", "recorded_max", "status", "current"),
    [(OLD, len(LARGE), 204, LARGE), (OLD, len(LARGE) - 1, 503, OLD), (THEIRS, len(LARGE), 412, THEIRS)],
    ids=["touched", "touched and too large to repeat", "edited"],
)
async def test_a_save_is_judged_again_if_a_version_arrives_during_its_upload(
    world, doc, monkeypatch, arrives, recorded_max, status, current
):
    monkeypatch.setattr(late_saves, "RECORDED_BYTES_MAX", recorded_max)
    await doc.open(attributes=WITH_MD5)
    await world.client.store(doc.path, OLD)

    async def body():
        yield LARGE[:600_000]
        await has_arrived.wait()
        yield LARGE[600_000:]

    has_arrived = asyncio.Event()
    saving = asyncio.create_task(doc.dav.status("PUT", doc.path, body(), If=f"({doc.token})", if_match=doc.etag))
    await settle()
    await world.client.store(doc.path, arrives)
    has_arrived.set()
    assert await saving == status
    assert await world.client.retrieve(doc.path) == current
    assert len(await doc.copies()) == (status == 412)


@pytest.mark.parametrize("case", ["folder gone", "name is a folder", "full quota", "folder locked"])
async def test_the_answer_is_412_whatever_becomes_of_the_copy(world, visitor, doc, box, case):
    await doc.overtaken()
    if case == "folder gone":
        await world.client.remove([doc.path, f"{doc.folder}/neighbour"])
    elif case == "name is a folder":
        await world.client.move(doc.path, f"{doc.path}/inside")
    elif case == "full quota":
        await world.client.set_quota(box, 1)
    else:
        await doc.dav("UNLOCK", doc.path, lock_token=doc.token)
        assert (
            await visitor(await world.client.create_access(box, all_buckets=True, admin=True)).status(
                "LOCK", doc.folder, LOCK
            )
            == 200
        )
    assert await doc.save() == ([MINE] if case == "name is a folder" else [])


async def test_an_unchanged_document_is_no_refused_upload_in_a_full_quota(world, doc, box):
    await doc.overtaken(content=LARGE)
    await world.client.set_quota(box, 1)
    assert await doc.save(LARGE) == []
    await world.client.set_quota(box, None)
    assert box not in (await world.run("health"))[1]


@pytest.mark.parametrize(
    ("recorded_max", "copies"), [(len(LARGE), [LARGE]), (len(LARGE) - 1, [])], ids=["fits", "more"]
)
async def test_a_save_that_is_overtaken_during_its_upload_is_kept_up_to_a_size(
    world, doc, monkeypatch, recorded_max, copies
):
    monkeypatch.setattr(late_saves, "RECORDED_BYTES_MAX", recorded_max)
    await doc.open()

    async def body():
        yield LARGE[:600_000]
        await overtaken.wait()
        yield LARGE[600_000:]

    overtaken = asyncio.Event()
    saving = asyncio.create_task(doc.save(body()))
    await settle()
    await world.client.store(doc.path, THEIRS)
    overtaken.set()
    assert await saving == copies
    assert await world.client.retrieve(doc.path) == THEIRS
    assert await doc.save(LARGE + b"late from the start") == [*copies, LARGE + b"late from the start"]


async def test_a_late_save_that_breaks_off_leaves_no_copy(doc):
    async def cut_short():
        yield MINE

    await doc.overtaken()
    assert await doc.save(cut_short(), x_expected_entity_length="99") == []


@pytest.mark.parametrize("case", ["replaced", "deleted", "reused by another file", "renamed, then closed"])
async def test_a_copy_is_as_private_as_its_original(world, doc, case):
    client, private = world.client, {"mode": 0o600, "attributes": {"dfs-acl": "private", "x-amz-tagging": "secret=yes"}}
    name = "é" * 120  # shortened in the copy, so that a node cannot find the original by it
    if case == "renamed, then closed":
        await doc.open(name, mode=0o644)
        await client.move(doc.path, f"{doc.folder}/final")
        await client.store(f"{doc.folder}/final", THEIRS, **private)
    else:
        await doc.overtaken(name, **private)
    if case == "deleted":
        await client.remove(doc.path)
    elif case == "reused by another file":
        await client.store(doc.path, b"for all", mode=0o644, attributes={"dfs-acl": ""})
    assert await doc.save() == [MINE]
    (copy,) = await doc.copies()
    assert (copy.mode, copy.attributes["dfs-acl"]) == (0o600, "private")
    assert copy.attributes["x-amz-tagging"] == "secret=yes"


@pytest.mark.parametrize("reader", ["nobody else", "key", "public", "link", "other top-level folder"])
async def test_a_file_that_was_moved_out_of_somebodys_reach_gets_no_copy(world, doc, dav, box, reader):
    await doc.open()
    if reader == "key":
        await world.client.create_access(box, bucket=box, prefix="docs/", read_only=True)
    elif reader == "public":
        await doc.set_policy("*", "Allow", "s3:GetObject", "*")
    elif reader == "link":
        await new_link(dav, f"{doc.folder}/")
    await world.client.move(doc.path, f"{box}{'-2' if reader == 'other top-level folder' else ''}/mine/letter.odt")
    assert await doc.save() == ([MINE] if reader == "nobody else" else [])


@pytest.mark.parametrize("holder", ["bucket", "key"])
@pytest.mark.parametrize(
    ("allows", "action", "name", "is_kept"),
    [
        (False, "getobject", "letter.odt", False),
        (False, "getobject", "*.odt", True),
        (False, "deleteobject", "letter.odt", True),
        (True, "get*", "*-*", False),
        (True, "getobject", "letter.odt", True),
    ],
)
async def test_a_policy_that_would_show_only_the_copy_prevents_it(
    world, doc, box, holder, allows, action, name, is_kept
):
    await doc.overtaken()
    if holder == "key":
        await world.client.create_access(box, policies=(KeyStatement(allows, (action,), (f"{doc.folder}/{name}",)),))
    else:
        await world.client.create_access(box, all_buckets=True, admin=True)
        reader = {"AWS": f"arn:aws:iam::123456789012:user/{box}"}
        await doc.set_policy(reader, "Allow" if allows else "Deny", f"s3:{action}", name)
    assert await doc.save() == ([MINE] if is_kept else [])
