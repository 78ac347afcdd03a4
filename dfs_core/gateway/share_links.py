"""Links to one file, for people without an access key (`dfs-core share`, and the dashboard)."""

from __future__ import annotations

import time
from ipaddress import ip_address
from urllib.parse import urlsplit

from dfs_core.client import AccessKey, Client, InvalidInput, Refused
from dfs_core.gateway.key_mapping import object_key
from dfs_core.gateway.signing import EXPIRES_MAX_S, presigned
from dfs_core.util.format import shell_line

SIGNER = "links"  # the access key that signs all links
_USUAL_PORT = {"http": ":80", "https": ":443"}
_OTHERS, _UNKNOWN, _THIS_MACHINE = range(3)  # who can connect; the best first


async def link_to(client: Client, key: str, for_s: float = EXPIRES_MAX_S, endpoint: str = "") -> str:
    """A link with which anybody can download the file `key`. `endpoint`: its URL for others; empty: a running one."""
    if not 1 <= for_s <= EXPIRES_MAX_S:
        raise InvalidInput("a link works for 1 second to 7 days")
    given = _as_sent(endpoint) if endpoint else ""
    found = (await client.stat(key, holders=False)).entry
    bucket, slash, _ = key.partition("/")
    if not slash:
        move = shell_line(["dfs-core", "mv", key, f"FOLDER/{key}"])
        raise InvalidInput(f"only files in a folder can be shared: move it with '{move}'")
    url = given or _as_sent(_best([one for peer in await client.peers() for one in peer.gateways]))
    signer = await _signer(client)
    path = f"{bucket}/{object_key(found.key)}"
    return presigned(url, path, signer.access_key_id, signer.secret_access_key, expires_s=int(for_s), now_s=time.time())


def advice(link: str) -> str:
    """What whoever made this link should know; empty: nothing."""
    if _reach(link) != _THIS_MACHINE:
        return ""
    return "this link works on this machine only; others need an endpoint with a certificate ('serve s3 --help')"


def _best(gateways: list[str]) -> str:
    """The endpoint that most people can reach, if possible with HTTPS. InvalidInput: there is none."""
    if not gateways:
        raise InvalidInput("no S3 endpoint runs: start one with 'dfs-core serve s3', or name it with --endpoint")
    return min(gateways, key=lambda url: (_reach(url), not url.startswith("https:")))


def _as_sent(endpoint: str) -> str:
    """The URL with its host as browsers send it, since the host is signed. InvalidInput: it leads nowhere."""
    try:
        parts = urlsplit(endpoint)
        usual = _USUAL_PORT[parts.scheme]
        port = parts.port
    except (KeyError, ValueError):
        parts = urlsplit("")
    if not parts.hostname:
        raise InvalidInput(f"--endpoint is a URL like https://s3.example.org, not {endpoint!r}")
    url = f"{parts.scheme}://{parts.netloc.lower().removesuffix(usual)}{parts.path.rstrip('/')}"
    if _reach(url) == _UNKNOWN:
        example = f"{parts.scheme}://HOST{'' if port is None else f':{port}'}"
        raise InvalidInput(
            f"the S3 endpoint listens on all addresses of its machine: name one with --endpoint {example}"
        )
    return url


def _reach(url: str) -> int:
    """Who can connect to an endpoint."""
    host = urlsplit(url).hostname or ""
    try:
        address = ip_address("127.0.0.1" if host == "localhost" else host)
    except ValueError:
        return _OTHERS
    return _UNKNOWN if address.is_unspecified else _THIS_MACHINE if address.is_loopback else _OTHERS


async def _signer(client: Client) -> AccessKey:
    """The key for links, which may only read. It is made when the first link is."""
    for key in await client.list_access():
        if key.name == SIGNER:
            if not key.read_only:
                raise Refused(
                    "taken", f"there is an access key {SIGNER!r} that may write; revoke it, or give it another name"
                )
            return await client.find_access(key.access_key_id)
    return await client.create_access(SIGNER, read_only=True)
