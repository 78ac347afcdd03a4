"""Members create, list and end links. What a link may read is tested with its pauses, permissions and privacy."""

import json
import logging
import random
from unittest.mock import patch

import aiohttp
import pytest
from yarl import URL

from dfs_core.catalog import apply_cluster
from dfs_core.client import InvalidInput, Refused, RunningDrive
from dfs_core.gateway.drive.link_visits import ENDED
from dfs_core.gateway.drive.server import Drive
from dfs_core.gateway.http.listener import running
from dfs_core.transport.link import Link
from tests.support.drive import Visitor, new_link, opened, serving
from tests.support.virtual_time import advance
from tests.support.waiting import eventually


async def has_ended(guest: Visitor) -> bool:
    answer = await guest("GET", "first")
    return (answer.status, answer.body.decode()) == (410, ENDED)


@pytest.mark.slow
@pytest.mark.parametrize("how", ["member", "owner", "expiry", "issuer"])
async def test_a_link_ends(world, dav, box, how):
    link = await new_link(dav, f"{box}/first", 3 if how == "expiry" else 3600)
    other = await new_link(dav, f"{box}/")
    guest = await opened(link, dav)
    assert (await guest("GET", "first", range="bytes=1-2")).body == b"ir"
    assert sorted((await dav("GET", "", query="links")).json["links"], key=[link, other].index) == [link, other]
    await world.client.store(f"{box}/second", b"2")
    if how == "member":
        assert await dav.status("POST", "", query=f"unshare={link['id']}") == 204
    elif how == "owner":
        assert (await world.run("access", "revoke", link["id"]))[0] == 0
    elif how == "issuer":
        await world.client.revoke_access(dav.key.name)
    await eventually(lambda: has_ended(guest))
    await advance(1)  # the drive has cached the member's key
    remaining = [each.id for each in await world.client.list_links(dav.key.access_key_id)]
    assert remaining == [other["id"]] * (how != "issuer")
    assert await dav.status("GET", f"{box}/second") == (401 if how == "issuer" else 200)


@pytest.mark.slow
@pytest.mark.parametrize("path", ["film", "?zip"])
async def test_a_running_download_ends_with_its_link(world, dav, box, path):
    await world.client.store(f"{box}/film", random.randbytes(24 * 2**20))  # more than the sockets hold
    link = await new_link(dav, f"{box}/")
    guest = await opened(link, dav)
    async with guest.http.get(f"{guest.url}/{box}/{path}", headers=guest.login) as download:
        await advance(2)
        await download.content.readexactly(2**20)
        assert await dav.status("POST", "", query=f"unshare={link['id']}") == 204
        await advance(1)
        with pytest.raises(aiohttp.ClientPayloadError):
            await download.read()


async def test_one_request_to_the_node_lists_the_links_of_a_member(world, dav, box):
    links = [await new_link(dav, f"{box}/first") for _ in range(3)]
    await world.client.share_path(f"{box}/first", 60)
    with patch.object(Link, "call", autospec=True, side_effect=Link.call) as call:
        listed = (await dav("GET", "", query="links")).json["links"]
    assert sorted(listed, key=links.index) == links
    sent = [type(each.args[1]).__name__ for each in call.call_args_list]
    assert [name for name in sent if "Link" in name] == ["FindLinks"]


async def test_a_key_that_is_imported_again_does_not_get_its_links_back(world, visitor, box):
    credentials = {"key_id": box, "secret": "a secret that is long enough", "bucket": box, "objects_only": True}
    await new_link(visitor(await world.client.create_access(box, **credentials)), f"{box}/first")
    await world.client.revoke_access(box)
    await world.client.create_access(box, **credentials)
    assert await world.client.list_links(box) == []


async def test_a_link_needs_its_own_secret_and_leaves_the_cookie_of_a_member_alone(dav, box, caplog):
    caplog.set_level(logging.DEBUG)
    one, two = [await new_link(dav, f"{box}/first") for _ in range(2)]
    url = URL(one["url"])
    assert (str(url.origin()), url.query_string) == ("https://files.example.org", "")
    guest = Visitor(dav.http, dav.url + url.path.removesuffix("/"))
    assert (await guest("GET", "", query="fbclid=1", sec_fetch_site="cross-site")).body == (await dav("GET", "")).body
    member = (await dav("POST", "", query="login")).headers["set-cookie"].partition(";")[0]
    for login in ({}, dav.login, {"cookie": member}, {"cookie": "dfs-link=ä"}, (await opened(two, dav)).login):
        guest.login = login
        assert await has_ended(guest)
    assert await guest.status("POST", "", query="login", authorization=f"Bearer {url.fragment[:-1]}") == 410
    cookie = (await guest("POST", "", query="login", authorization=f"Bearer {url.fragment}")).headers["set-cookie"]
    assert f"Path={url.path}" in cookie and "HttpOnly" in cookie
    assert await dav.status("GET", f"{box}/first", authorization=None, cookie=cookie.partition(";")[0]) == 401
    assert url.fragment not in caplog.text


async def test_only_the_option_links_shows_them_to_the_owner(world, dav, box):
    before = [await world.run("access", "list", *options) for options in ((), ("--json",))]
    link = await new_link(dav, f"{box}/")
    assert [await world.run("access", "list", *options) for options in ((), ("--json",))] == before
    text, lines = [(await world.run("access", "list", "--links", *options))[1] for options in ((), ("--json",))]
    (listed,) = [each for each in map(json.loads, lines.splitlines()) if each["id"] == link["id"]]
    assert (listed["path"], listed["issuer"]) == (f"{box}/", dav.key.name)
    assert link["id"] in text and URL(link["url"]).fragment not in text + lines


async def test_a_link_needs_a_public_address_a_valid_duration_and_room(world, dav, box, monkeypatch):
    async with serving(world.client, url="") as url:
        refusal = await Visitor(dav.http, url, dav.key)("POST", f"{box}/first", query="share=60")
    assert refusal.status == 409 and b"drive_url" in refusal.body
    for address in ("files.example.org", "http://files.example.org", "https://example.org/files"):
        with pytest.raises(InvalidInput, match="https://HOST"):
            Drive(world.client, url=address)
    for seconds in ("", "0", "-1", "1.5", 30 * 86400 + 1):
        assert await dav.status("POST", f"{box}/first", query=f"share={seconds}") == 400
    assert await dav.status("POST", "", query="share=60") == 400
    monkeypatch.setattr(apply_cluster, "PER_ISSUER_MAX", 2)
    assert [await dav.status("POST", box, query=f"share={seconds}") for seconds in (30 * 86400, 2, 60)] == [
        200,
        200,
        409,
    ]
    await advance(2)
    assert await dav.status("POST", box, query="share=60") == 200


async def test_the_links_that_a_change_would_pause_are_counted(world, visitor, dav, box):
    other = visitor(await world.client.create_access(box, bucket=box))
    for name in ("a/b/one", "a/b/two", "ab", "gone"):
        await world.client.store(f"{box}/{name}", b"1")
    for member, name in ((dav, "a/b/one"), (dav, "ab"), (dav, "gone"), (other, "a/b/")):
        await new_link(member, f"{box}/{name}")
    await world.client.remove(f"{box}/gone")
    for names, own, others in (
        (["a/b/one"], 1, 0),
        (["a/b/two", "a", "gone"], 0, 0),
        (["a/"], 1, 1),
        (["a/b/", "ab"], 2, 1),
    ):
        assert (await dav("POST", box, json.dumps(names), query="linked")).json == {"own": own, "others": others}


async def shared(world, dav, *arguments: str) -> Visitor:
    async with running(world.client.announce_drive(RunningDrive(dav.url))):
        await advance(1)
        code, output, *_ = await world.run("share", *arguments)
    assert code == 0
    return await opened({"url": output.split()[0]}, dav)


@pytest.mark.parametrize("slash", ["", "/"])
async def test_the_owner_shares_a_folder_with_a_listed_link(world, dav, box, slash):
    guest = await shared(world, dav, box + slash, "--for", "30d")
    assert (await guest("GET", f"{box}/first")).body == b"first"
    assert [link.issuer for link in await world.client.list_links() if link.path == f"{box}/"] == ["links"]


async def test_another_key_that_is_named_links_does_not_issue_the_links_of_the_owner(own_world):
    client = own_world.client
    await client.store("private", b"x")
    for permissions in ({"all_buckets": True}, {"read_only": True, "bucket": "photos"}):
        await client.create_access("links", **permissions)
        with pytest.raises(Refused, match="revoke that key"):
            await client.share_path("private", 60)
        await client.revoke_access("links")


async def test_only_the_owner_shares_a_file_that_is_in_no_folder(world, dav, box):
    name = f"{box}.txt"
    await world.client.store(name, b"top")
    await world.client.store(f"{name}.old", b"private")
    guest = await shared(world, dav, name, "--drive")
    assert len((await guest("GET", "", query="list")).json["entries"]) == 1
    assert (await guest("GET", name)).body == b"top"
    assert await guest.status("GET", f"{name}.old") == 404
    member = Visitor(dav.http, dav.url, await world.client.create_access(f"{box}-all", all_buckets=True))
    assert await member.status("POST", name, query="share=60") == 404
