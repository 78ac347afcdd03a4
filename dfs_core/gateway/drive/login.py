"""Find the access key of a request to the drive, and refuse connections and browser requests that could expose it."""

from __future__ import annotations

import hmac
from base64 import b64decode
from contextlib import suppress
from ipaddress import ip_address
from urllib.parse import unquote

from aiohttp import web

from dfs_core.client import AccessKey, Client, KeyNotFound
from dfs_core.gateway.drive import login_token
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.login_token import COOKIE, COOKIE_S, LINK
from dfs_core.gateway.s3.http_sender import sender_of
from dfs_core.gateway.s3.server import AccessCache

PAGE_HEADER = "x-dfs-page"  # a form or a link on another site cannot send it
_USER_HEADER = "x-dfs-user"  # the name that the page shows; another tab may have replaced the cookie since
_RENEWAL_S = 3600
_CHALLENGE = {"www-authenticate": 'Basic realm="dfs", charset="UTF-8"'}


def check_connection(request: web.BaseRequest) -> None:
    """Raise DriveError for plain HTTP from another machine, also if a proxy on this machine has forwarded it."""
    headers = request.headers
    if "x-forwarded-proto" in headers:
        is_safe = headers["x-forwarded-proto"] == "https" and (request.secure or _is_local(request))
    else:
        is_forwarded = "x-forwarded-for" in headers or "forwarded" in headers
        if is_forwarded and not request.secure:
            raise DriveError(403, "The proxy in front of the drive must use HTTPS, and send X-Forwarded-Proto: https.")
        is_safe = request.secure or _is_local(request)
    if not is_safe:
        raise DriveError(403, "You cannot sign in over plain HTTP from another machine. Use https://.")


def check_site(request: web.BaseRequest) -> None:
    """Raise DriveError if a page of another origin has caused the request.

    That includes other ports of this host, which get the same cookies: the S3 port serves uploaded HTML unchanged.
    """
    headers = request.headers
    if "sec-fetch-site" in headers:  # the browser's own verdict, which holds even if a proxy changes Host
        is_foreign = headers["sec-fetch-site"] not in ("none", "same-origin")
    else:
        hosts = filter(None, (headers.get("host"), headers.get("x-forwarded-host")))
        is_foreign = "origin" in headers and headers["origin"].partition("://")[2] not in hosts
    if is_foreign or (request.method == "POST" and PAGE_HEADER not in headers):
        raise DriveError(403, "Another site has sent this request. Open the drive's own page.")


def _is_local(request: web.BaseRequest) -> bool:
    try:
        return ip_address(sender_of(request).peer.ip or "").is_loopback
    except ValueError:
        return False


def is_https(request: web.BaseRequest) -> bool:
    return request.secure or request.headers.get("x-forwarded-proto") == "https"


def _cookie_name(request: web.BaseRequest) -> str:
    """Return the name of the cookie. Some browsers refuse a secure one over plain HTTP, even from this machine."""
    return "__Host-dfs" if is_https(request) else "dfs-drive"


def set_cookie(request: web.BaseRequest, response: web.StreamResponse, key: AccessKey | None) -> None:
    """Sign the browser in with `key`, or sign it out if that is None."""
    value, age_s = (login_token.new_token(key, COOKIE, COOKIE_S), COOKIE_S) if key else ("", 0)
    name = _cookie_name(request)
    response.set_cookie(name, value, max_age=age_s, secure=is_https(request), httponly=True, samesite="Strict")


def renew_cookie(request: web.BaseRequest, response: web.StreamResponse, key: AccessKey) -> None:
    """Extend the login of a browser that is in use.

    A response that arrives after signing out must not sign in again. So this happens rarely, and only for a GET.
    """
    token = request.cookies.get(_cookie_name(request), "")
    if request.method != "GET" or not login_token.is_valid(token, key, COOKIE):
        return
    if login_token.seconds_left(token) < COOKIE_S - _RENEWAL_S:
        set_cookie(request, response, key)


def _is_expected(request: web.BaseRequest, key: AccessKey) -> bool:
    return _USER_HEADER not in request.headers or unquote(request.headers[_USER_HEADER]) == key.name


def basic_credentials(encoded: str) -> tuple[str, bytes]:
    """Return the user name and the password of Basic authentication, which are empty if it is malformed."""
    try:
        name, _, password = b64decode(encoded.strip(), validate=True).partition(b":")
        return name.decode().rpartition("\\")[2], password  # Windows may send DOMAIN\name
    except ValueError:
        return "", b""


class Logins:
    def __init__(self, client: Client) -> None:
        self._client, self._keys = client, AccessCache(client)
        self._ids: dict[str, str] = {}  # by name, and by id

    async def authenticate(self, request: web.BaseRequest, *, signs_in: bool) -> AccessKey:
        """Return the request's access key. Raises DriveError if it has no valid login.

        If the request `signs_in` a browser, a link's token counts and a cookie does not.
        """
        scheme, _, given = request.headers.get("authorization", "").partition(" ")
        if scheme.lower() == "basic":
            name, password = basic_credentials(given)
            key = await self._find(name)
            if key and hmac.compare_digest(password, key.secret_access_key.encode()):
                return key
        else:
            token, purpose = (given, LINK) if signs_in else (request.cookies.get(_cookie_name(request), ""), COOKIE)
            key = await self._find(login_token.name_in(token))
            if key and login_token.is_valid(token, key, purpose) and (signs_in or _is_expected(request, key)):
                return key
        is_browser = PAGE_HEADER in request.headers or "sec-fetch-site" in request.headers
        raise DriveError(401, headers={} if is_browser else _CHALLENGE)  # a browser would keep a Basic login

    async def _find(self, name: str) -> AccessKey | None:
        if not name:
            return None
        if (key := await self._known(name)) is None:
            ids = {one.name: one.access_key_id for one in await self._client.list_access() if not one.public}
            self._ids = {id_: id_ for id_ in ids.values()} | ids
            key = await self._known(name)
        return key if key and login_token.can_sign_in(key) else None

    async def _known(self, name: str) -> AccessKey | None:
        with suppress(KeyNotFound):
            key = await self._keys.find(self._ids[name]) if name in self._ids else None
            if key and name in (key.name, key.access_key_id):  # an imported id can be reused
                return key
        return None
