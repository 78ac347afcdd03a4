"""No listing, status, history or trash of the drive reveals the private files of another access key."""

import asyncio
import re

import pytest
import pytest_asyncio

from tests.support.drive import LOCK, begun, new_link, opened, proppatch, zip_of
from tests.support.pictures import photo
from tests.support.virtual_time import advance
from tests.support.waiting import eventually


@pytest_asyncio.fixture(loop_scope="module")
async def people(world, visitor, box):
    """Two visitors, each with a folder of its own in `box`/home, and both with `box`/shared."""
    await world.client.store(f"{box}/shared/‛folder", b"")
    scopes = {name: [f"{box}/home/{name}/", f"{box}/shared/"] for name in ("one", "two")}
    return [visitor(await world.client.create_access(f"{box}-{name}", buckets=scopes[name])) for name in scopes]


@pytest.mark.integration
async def test_every_answer_is_the_same_whether_or_not_another_key_has_files(people, box, cache_ttl_s):
    (one, two), other = people, f"{box}/home/two"
    await one("PUT", mine := f"{box}/home/one/a", b"mine")
    space = b'<propfind xmlns="DAV:"><prop><quota-used-bytes/><lockdiscovery/><getlastmodified/></prop></propfind>'

    async def answers():
        found = []
        for path in ("", box, f"{box}/home", other, f"{other}/file", f"{other}/gone", f"{other}/d"):
            found += [await one("GET", path, query=query) for query in ("", "list", "trash", "versions", "version=1")]
            found += [await one(method, path, to=f"{mine}2") for method in ("PUT", "MKCOL", "DELETE", "MOVE", "COPY")]
            found += [await one("PROPFIND", path, body, depth="1") for body in (None, space)]
            found += [await one("GET", path, query=query) for query in ("picture=320", "picture=320&version=1")]
            found += [await one("LOCK", path, LOCK), await one("PROPPATCH", path, proppatch("<a/>"))]
            found += [await one("POST", path, query="restore=1"), await one("COPY", mine, to=path, overwrite="F")]
            found += [await one("GET", path, query=query) for query in ("trash", "trash&name=gone", "search=e", "zip")]
            for selection in (None, b'["gone"]', b'["file"]', b'["d/"]'):
                found += [await one("POST", path, selection, query="undelete"), await zip_of(one, path, selection)]
                found += [await one("POST", path, selection, query=query) for query in ("linked", "undelete&check")]
                found += [await one("POST", path, selection, query="look")]
            found += [await one("GET", path, query="list&hidden"), await one("GET", path, query="links")]
            if path.startswith(other):
                found += [await one("POST", path, query="share=60")]
            found += [await one("GET", path, query="checksum")]
            found += [(await one("GET", path, query="mark"))._replace(body=b"")]
            used = await one("GET", path, query="space")
            found += [used._replace(body=used.json["used"])]
            found += [await one("PUT", mine, b"mine", If=f"</{path}> ([*])")]
            found += [await one("POST", path, query=step) for step in ("begin", "part=1", "complete", "cancel")]
        return [(each.status, each.body) for each in found]

    before = await answers()
    for method, name in (("PUT", "file"), ("PUT", "gone"), ("DELETE", "gone"), ("MKCOL", "d"), ("LOCK", "file")):
        assert await two.status(method, f"{other}/{name}", {"PUT": b"secret", "LOCK": LOCK}.get(method)) < 300
    await new_link(two, f"{other}/d/")
    link = await new_link(two, f"{other}/file")
    await advance(cache_ttl_s)
    assert await answers() == before
    assert await one.status("POST", "", query=f"unshare={link['id']}") == 404
    assert (await one("PROPFIND", f"{box}/home", depth="1")).paths == [f"/{box}/home/one/"]


@pytest.mark.integration
async def test_a_cached_thumbnail_is_refused_to_another_key_after_a_purge_and_after_a_revocation(world, people, box):
    one, two = people
    kept = await world.client.store(f"{box}/home/two/kept.jpg", photo())
    purged = await world.client.store(f"{box}/home/two/purged.jpg", photo())
    etag = (await two("GET", kept.key, query="picture=320")).headers["etag"]

    async def statuses(person, file):
        return {
            await person.status("GET", file.key, query=query, if_none_match=known)
            for query in ("picture=320", f"picture=320&version={file.version}")
            for known in (None, etag)
        }

    async def is_signed_out():
        return await statuses(two, kept) == {401}

    assert await statuses(two, purged) == {200, 304}
    assert await statuses(one, kept) <= {403, 404}
    await world.client.remove(purged.key, purge=True)
    assert await statuses(two, purged) == {404}
    await world.client.revoke_access(two.key.name)
    await eventually(is_signed_out)


@pytest.mark.integration
@pytest.mark.real_time
async def test_ten_thousand_foreign_matches_change_no_search(world, people, box):
    one, two = people
    await one("PUT", f"{box}/shared/photo", b"")
    before = (await one("GET", "", query="search=photo")).json
    await world.client.gather()
    for thousand in range(10):
        await asyncio.gather(*(world.client.store(f"{box}/home/two/photo {thousand}-{at}", b"") for at in range(1000)))
    assert (await two("GET", "", query="search=photo")).json["more"]
    assert (await one("GET", "", query="search=photo")).json == before


@pytest.mark.integration
@pytest.mark.parametrize("name", ["b/", "b"])
async def test_a_link_reveals_nothing_above_or_beside_its_path(world, dav, box, cache_ttl_s, name):
    above = f"{box}/above"
    await world.client.store(f"{above}/{name}{'file' * name.endswith('/')}", b"1")
    guest = await opened(await new_link(dav, f"{above}/{name}"), dav)

    async def answers():
        found = []
        for path in ("", "b", "b/", "b/file", "b/moved", "b/..", "b/../bc", "..", "../", "bc", "bc/", "bc/file"):
            for query in ("", "list", "list&hidden", "search=e", "zip", "picture=320", "trash", "versions", "links"):
                found += [
                    await guest("GET", path, query=query),
                    await guest("GET", path, query=query, range="bytes=9-"),
                ]
            for selection in (b'["b/"]', b'["bc"]', b'["../bc"]', b'["file"]'):
                found += [await zip_of(guest, path, selection)]
        for each in found:
            assert not {box, "above"} & set(re.findall(r"[\w-]+", f"{each.headers} {each.body.decode('latin-1')}")), (
                each
            )
        return [(each.status, each.body) for each in found]

    before = await answers()
    for beside in ("bc", "bc/file", "b" if name == "b/" else "b/file", "b/moved"):
        await world.client.store(f"{above}/{beside}", b"secret")
    await world.client.move(f"{above}/b/moved", f"{box}/private")
    await advance(cache_ttl_s)
    assert await answers() == before


async def test_the_id_of_a_private_upload_is_of_no_use_to_another_key(people, box):
    one, two = people
    step, parts = await begun(two, f"{box}/home/two/a", b"secret")
    for name in ("part=1", "complete", "cancel"):
        assert (await step(name, parts, by=one)).status == 403
        assert (await step(name, parts, by=one, at=f"{box}/home/one/a")).status == 410
    assert (await step("complete", parts)).status == 204


async def test_a_file_that_moves_to_a_shared_folder_leaves_its_drafts_private(world, people, box):
    (one, two), private, shared = people, f"{box}/home/two/a", f"{box}/shared/a"
    draft = (await world.client.store(private, b"private draft")).version
    await two("PUT", private, b"final")
    await two("MOVE", private, to=shared)
    for _ in ("existing", "deleted"):
        assert [each["size"] for each in (await one("GET", shared, query="versions")).json] == [5]
        assert await one.status("GET", shared, query=f"version={draft}") == 404
        assert await one.status("POST", shared, query=f"restore={draft}") == 404
        assert (await two("GET", shared, query=f"version={draft}")).body == b"private draft"
        await one("DELETE", shared)
    (deleted,) = (await one("GET", "", query="trash&name=a")).json["entries"]
    for status in (204, 412):
        assert await one.status("POST", shared, query=f"restore={deleted['version']}", if_none_match="*") == status
    assert (await one("GET", shared)).body == b"final"


@pytest.mark.slow
@pytest.mark.parametrize("earlier", ["none", "deleted", "replaced"])
async def test_a_file_that_is_taken_back_cannot_be_read_under_its_shared_name(world, people, box, earlier):
    one, two = people
    private = f"{box}/home/two/a"
    shared = f"{box}/shared/a"
    if earlier != "none":
        await one("PUT", shared, b"old")
    if earlier == "deleted":
        await one("DELETE", shared)
    await two("PUT", private, b"secret")
    await two("MOVE", private, to=shared)
    version = (await world.client.find(shared))[0].version
    await two("MOVE", shared, to=f"{shared}2")
    assert (await one("GET", f"{shared}2", query=f"version={version}")).body == b"secret"
    await two("MOVE", f"{shared}2", to=shared)
    await two("MOVE", shared, to=private)
    assert (await two("GET", private, query=f"version={version}")).body == b"secret"

    await world.client.mark_removed(f"{shared}2")  # as S3 does in a versioned bucket
    await one("POST", box, b'["shared/a2"]', query="undelete")
    await one("POST", box, query="undelete")
    assert await one.status("GET", f"{shared}2") == 404
    for step in (("HEAD", private), ("DELETE", private), ("PUT", shared, b"open")):
        await two(*step)
        assert await one.status("GET", f"{shared}2", query="versions") == 404
        assert await one.status("GET", shared, query=f"version={version}") == 404
        assert await one.status("POST", shared, query=f"restore={version}") == 404
        assert 6 not in [each["size"] for each in (await one("GET", "", query="trash&name=a")).json["entries"]]
    sizes = [each["size"] for each in (await one("GET", shared, query="versions")).json]
    assert sizes == {"none": [4], "deleted": [4, 3], "replaced": [4]}[earlier]


async def test_a_save_with_a_backup_in_a_shared_subfolder_keeps_the_new_content_private(world, visitor, people, box):
    (one, _), backup, document = people, f"{box}/shared/a", f"{box}/a"
    owner = visitor(await world.client.create_access(box, all_buckets=True))
    await owner("PUT", document, b"open")
    await owner("MOVE", document, to=backup)
    await owner("PUT", document, b"secret")
    await owner("DELETE", backup)
    assert [each["size"] for each in (await owner("GET", document, query="versions")).json] == [6, 4]
    assert await one.status("GET", backup, query="versions") == 404


async def test_a_key_that_may_not_delete_gets_no_history(world, visitor, dav, box):
    version = (await world.client.find(path := f"{box}/first"))[0].version
    await dav("DELETE", path)
    await dav("PUT", f"{box}/other", b"1")
    for name, limits in (("reader", {"read_only": True}), ("adder", {"deletes": False})):
        limited = visitor(await world.client.create_access(f"{box}-{name}", bucket=box, **limits))
        assert [await limited.status("GET", path, query=query) for query in ("versions", f"version={version}")] == [
            403
        ] * 2
        assert await limited.status("POST", path, query=f"restore={version}") == 403
        for query in ("trash", "trash&name=first"):
            assert (await limited("GET", box, query=query)).json["entries"] == []
        for selection in (None, b'["first"]'):
            await limited("POST", box, selection, query="undelete")
            assert await dav.status("GET", path) == 404
