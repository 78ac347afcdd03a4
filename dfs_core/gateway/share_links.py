"""Presigned URLs that let people without an access key download one file (`dfs-core share` and the dashboard)."""

from __future__ import annotations

import time
from ipaddress import ip_address
from urllib.parse import urlsplit

from dfs_core.client import AccessKey, Client, InvalidInput, Refused, confirmed_reads
from dfs_core.gateway.key_mapping import object_key
from dfs_core.gateway.signing import EXPIRES_MAX_S, presigned
from dfs_core.util.format import shell_line

SIGNER = "links"  # the name of the access key that signs all shared URLs
_DEFAULT_PORT = {"http": ":80", "https": ":443"}
_OTHERS, _UNKNOWN, _THIS_MACHINE = range(3)  # who can connect to a gateway, best first


async def link_to(client: Client, key: str, for_s: float = EXPIRES_MAX_S, endpoint: str = "") -> str:
    """Return a presigned URL with which anyone can download the file `key` for `for_s` seconds.

    `endpoint` is the S3 gateway's URL as recipients reach it. If it is empty, a running gateway is chosen. Raises
    NoMajority if no leader confirms that the file and the signing key still exist.
    """
    if not 1 <= for_s <= EXPIRES_MAX_S:
        raise InvalidInput("a presigned URL must be valid for between 1 second and 7 days")
    given = _normalise_url(endpoint) if endpoint else ""
    with confirmed_reads():
        found = (await client.stat(key, holders=False)).entry
    bucket, slash, _ = key.partition("/")
    if not slash:
        move = shell_line(["dfs-core", "mv", key, f"FOLDER/{key}"])
        raise InvalidInput(f"only files in a folder can be shared: move the file with '{move}'")
    url = given or _normalise_url(_best_gateway([one for peer in await client.peers() for one in peer.gateways]))
    with confirmed_reads():
        signer = await _signer(client)
    path = f"{bucket}/{object_key(found.key)}"
    return presigned(url, path, signer.access_key_id, signer.secret_access_key, expires_s=int(for_s), now_s=time.time())


def advice(link: str) -> str:
    """Return a warning if the presigned URL `link` works only on this machine, or else ""."""
    if _reachability(link) != _THIS_MACHINE:
        return ""
    return "this URL works on this machine only; others need an S3 gateway with a certificate ('serve s3 --help')"


def _best_gateway(gateways: list[str]) -> str:
    """Return the most widely reachable gateway URL, preferring HTTPS. Raises InvalidInput if `gateways` is empty."""
    if not gateways:
        raise InvalidInput(
            "no S3 gateway is running: start one with 'dfs-core serve s3', or give its URL with --endpoint"
        )
    return min(gateways, key=lambda url: (_reachability(url), not url.startswith("https:")))


def _normalise_url(endpoint: str) -> str:
    """Normalise a gateway URL so that its host is spelled as browsers send it, because the host is signed.

    Raises InvalidInput if it is not an HTTP or HTTPS URL, or if its host is a wildcard address such as 0.0.0.0.
    """
    try:
        parts = urlsplit(endpoint)
        usual = _DEFAULT_PORT[parts.scheme]
        port = parts.port
    except (KeyError, ValueError):
        parts = urlsplit("")
    if not parts.hostname:
        raise InvalidInput(f"--endpoint must be a URL like https://s3.example.org, not {endpoint!r}")
    url = f"{parts.scheme}://{parts.netloc.lower().removesuffix(usual)}{parts.path.rstrip('/')}"
    if _reachability(url) == _UNKNOWN:
        example = f"{parts.scheme}://HOST{'' if port is None else f':{port}'}"
        raise InvalidInput(
            f"the S3 gateway listens on all addresses of its machine: choose one with --endpoint {example}"
        )
    return url


def _reachability(url: str) -> int:
    """Return who can connect to the gateway at `url`: _OTHERS, _THIS_MACHINE, or _UNKNOWN for a wildcard address."""
    host = urlsplit(url).hostname or ""
    try:
        address = ip_address("127.0.0.1" if host == "localhost" else host)
    except ValueError:
        return _OTHERS
    return _UNKNOWN if address.is_unspecified else _THIS_MACHINE if address.is_loopback else _OTHERS


async def _signer(client: Client) -> AccessKey:
    """Return the read-only access key that signs shared URLs, creating it on first use.

    Raises Refused if an access key with its name exists and has write permission.
    """
    for key in await client.list_access():
        if key.name == SIGNER:
            if not key.read_only:
                raise Refused(
                    "taken", f"the access key {SIGNER!r} signs shared URLs but is not read-only; revoke or rename it"
                )
            return await client.find_access(key.access_key_id)
    return await client.create_access(SIGNER, read_only=True)
