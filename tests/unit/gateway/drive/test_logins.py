"""Who can sign in to the drive, for how long, and what a browser may do with that login."""

import time
from unittest.mock import Mock, patch

import pytest
from aiohttp.test_utils import make_mocked_request

from dfs_core.gateway.drive import login_token
from dfs_core.gateway.drive.login_token import login_link
from dfs_core.gateway.drive.server import Drive
from tests.support.drive import basic
from tests.support.virtual_time import advance


def bearer(key):
    return f"Bearer {login_link('https://nas/', key).removeprefix('https://nas/#login=')}"


async def cookie_for(visitor, **headers):
    return (await visitor("POST", "", query="login", **headers)).headers["set-cookie"].partition(";")[0]


async def test_every_login_ends_within_a_second_of_the_revocation(world, visitor, dav, box):
    stranger, key, path = visitor(), dav.key, f"{box}/first"
    link, cookie = bearer(key), await cookie_for(dav)

    async def statuses():
        names = (key.name, f"HOUSE\\{key.name}", key.access_key_id)
        return [
            *[await stranger.status("GET", path, authorization=basic(name, key.secret_access_key)) for name in names],
            await stranger.status("GET", path, cookie=cookie),
            await stranger.status("POST", "", query="login", authorization=link),
        ]

    assert await statuses() == [200] * 5
    await world.client.revoke_access(key.name)
    successor = visitor(await world.client.create_access(key.name, all_buckets=True))
    await advance(1)
    assert await statuses() == [401] * 5
    assert await successor.status("GET", path) == 200


async def test_a_link_only_signs_in_and_a_cookie_does_not(visitor, dav, box):
    stranger, link = visitor(), bearer(dav.key)
    cookie = await cookie_for(stranger, authorization=link)
    assert (await stranger("GET", "", query="session", cookie=cookie)).json["folders"] == [f"{box}/"]
    name, _, token = cookie.partition("=")
    assert await stranger.status("GET", f"{box}/first", authorization=link) == 401
    assert await stranger.status("GET", f"{box}/first", cookie=f"{name}={link.split()[1]}") == 401
    assert await stranger.status("POST", "", query="login", cookie=cookie) == 401
    assert await stranger.status("POST", "", query="login", authorization=f"Bearer {token}") == 401
    with patch.object(login_token, "LINK_S", 0):
        assert await stranger.status("POST", "", query="login", authorization=bearer(dav.key)) == 401


async def test_a_browser_stays_signed_in_while_it_is_used(visitor, dav, box):
    unused = cookie = await cookie_for(dav)
    for day, query in ((29, "session"), (58, "list"), (87, "list")):
        with patch.object(login_token, "time", Mock(time=Mock(return_value=time.time() + day * 86400))):
            answer = await visitor()("GET", box, query=query, cookie=cookie)
            cookie = answer.headers["set-cookie"].partition(";")[0]
            assert await visitor().status("GET", f"{box}/first", cookie=unused) == (200 if day < 30 else 401)


async def test_the_cookie_of_https_is_bound_to_the_host_and_hidden_from_scripts(dav):
    for query, age in (("login", "Max-Age=2592000"), ("logout", "Max-Age=0")):
        first, *rest = (await dav("POST", "", query=query, x_forwarded_proto="https")).headers["set-cookie"].split("; ")
        assert first.startswith("__Host-") and {*rest} == {age, "HttpOnly", "Path=/", "SameSite=Strict", "Secure"}


async def test_wrong_short_and_internal_secrets_are_refused(world, visitor, dav, box):
    short = await world.client.create_access(
        "short", key_id="imported", secret="password123", all_buckets=True, admin=True
    )
    public = await world.client.create_access("everybody", bucket=box, public="READ")
    for key in (short, public, await world.client.create_access("links", all_buckets=True)):
        assert await visitor(key).status("GET", f"{box}/first") == 401
        assert await visitor().status("POST", "", query="login", authorization=bearer(key)) == 401
    wrong = await dav("GET", f"{box}/first", authorization=basic(dav.key.name, "wrong"))
    assert wrong.status == 401 and wrong.headers["www-authenticate"].startswith("Basic ")
    assert "www-authenticate" not in (await visitor()("GET", f"{box}/first", sec_fetch_site="none")).headers
    assert (await visitor()("OPTIONS", "")).headers["dav"] == "1, 2"


@pytest.mark.parametrize(
    ("address", "headers", "status"),
    [
        ("192.0.2.7", {}, 403),
        ("192.0.2.7", {"x-forwarded-proto": "https"}, 403),
        ("127.0.0.1", {"x-forwarded-for": "192.0.2.7"}, 403),
        ("127.0.0.1", {"x-forwarded-for": "192.0.2.7", "x-forwarded-proto": "http"}, 403),
        ("127.0.0.1", {"x-forwarded-for": "192.0.2.7", "x-forwarded-proto": "https"}, 200),
        ("::ffff:127.0.0.1", {}, 200),
    ],
)
async def test_plain_http_from_another_machine_is_refused(world, dav, box, address, headers, status):
    transport = Mock(get_extra_info={"peername": (address, 1)}.get)
    request = make_mocked_request("GET", f"/{box}/first", headers | dav.login, transport=transport)
    assert (await Drive(world.client).handle(request)).status == status


async def test_other_sites_and_ports_cannot_use_the_login(dav, box):
    for headers in (
        {"sec_fetch_site": "same-site"},
        {"sec_fetch_site": "cross-site"},
        {"origin": "http://127.0.0.1:1"},
        {"origin": "null"},
    ):
        assert await dav.status("GET", f"{box}/first", **headers) == 403
    assert await dav.status("POST", "", query="logout", x_dfs_page=None) == 403
    assert await dav.status("PUT", f"{box}/first", b"1", origin=dav.url) == 204
    assert await dav.status("PUT", f"{box}/first", b"1", origin="https://proxy", sec_fetch_site="same-origin") == 204
    preflight = await dav("OPTIONS", box, origin="https://example.org", access_control_request_method="PUT")
    assert not [name for name in preflight.headers if name.lower().startswith("access-control")]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "kind"),
    [("a.html", ""), ("a.svg", ""), ("a.js", ""), ("png", ""), ("a.PNG", "image/png"), ('"\r\n;.txt', "text/plain")],
)
async def test_only_types_without_scripts_are_shown_inline(world, dav, box, name, kind):
    claimed = {"content-type": "text/html", "content-disposition": "inline", "content-encoding": "gzip"}
    version = (await world.client.store(f"{box}/{name}", b"<script>", attributes=claimed)).version
    for query in ("", f"version={version}"):
        headers = (await dav("GET", f"{box}/{name}", query=query)).headers
        assert headers["content-type"].partition(";")[0] == (kind or "application/octet-stream")
        disposition, _ = headers["content-disposition"].split(";")
        assert disposition == ("inline" if kind else "attachment")
        assert headers["content-security-policy"].startswith("sandbox allow-same-origin; default-src 'none'")
        assert (headers["x-content-type-options"], headers["cross-origin-resource-policy"]) == (
            "nosniff",
            "same-origin",
        )
        assert headers["cache-control"].startswith("private")


@pytest.mark.parametrize("site", ["none", "cross-site"])
async def test_a_browser_without_a_login_is_led_to_the_form_and_then_to_its_address(visitor, dav, box, site):
    tab = {"sec_fetch_site": site, "sec_fetch_dest": "document"}
    for path in (f"{box}/", f"{box}/first", "missing/"):
        answer = await visitor()("GET", path, **tab)
        assert (answer.status, answer.headers["location"]) == (302, f"/#/{path}")
    signed_in = await visitor().status("GET", f"{box}/first", cookie=await cookie_for(dav), **tab)
    assert signed_in == (200 if site == "none" else 403)
