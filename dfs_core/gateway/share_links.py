"""Presigned URLs that let people without an access key download one file (`share --s3` and the dashboard)."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from urllib.parse import urlsplit

from dfs_core.client import (
    AccessKey,
    Client,
    InvalidInput,
    NodeStatus,
    PeerStatus,
    Refused,
    SharedAddress,
    confirmed_reads,
)
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.gateway.http.urls import Reach, reach_of, with_host
from dfs_core.gateway.s3 import pinned_content
from dfs_core.gateway.s3.key_mapping import SIGNER, TOP_LEVEL, can_be_bucket, dfs_key, object_key
from dfs_core.gateway.s3.signing import EXPIRES_MAX_S, presigned
from dfs_core.problems.cluster_kinds import ADDRESS_UNHELD
from dfs_core.util.host_names import is_loopback

_DEFAULT_PORT = {"http": ":80", "https": ":443"}
_NO_SHARED_ADDRESS = SharedAddress()


async def link_to(client: Client, key: str, for_s: float = EXPIRES_MAX_S, endpoint: str = "") -> str:
    """Return a presigned URL with which anyone can download the present content of `key` for `for_s` seconds.

    `endpoint` is the S3 gateway's URL as recipients reach it. If it is empty, a running gateway is chosen. Raises
    NoMajority if no leader confirms that the file and the signing key still exist.
    """
    check_duration(for_s)
    given = normalise_url(endpoint) if endpoint else ""
    with confirmed_reads():
        found = (await client.stat(key, holders=False)).entry
    path = served_path(found.key)
    url = given or normalise_url(_best_gateway(await client.status()))
    with confirmed_reads():
        signer = await signing_key(client)
    secret = signer.secret_access_key
    pin = [(pinned_content.PARAMETER, pinned_content.content_tag(found, secret))]
    return presigned(url, path, signer.access_key_id, secret, expires_s=int(for_s), now_s=time.time(), parameters=pin)


def check_duration(for_s: float) -> float:
    """Return `for_s`. Raises InvalidInput if a link cannot be valid for that many seconds."""
    if not 1 <= for_s <= EXPIRES_MAX_S:
        raise InvalidInput("a presigned URL must be valid for between 1 second and 7 days")
    return for_s


def served_path(key: str) -> str:
    """Return the BUCKET/KEY under which a gateway serves the file `key`, and nothing else.

    Raises InvalidInput if there is no such path. The path of a folder entry, for example, would list its bucket.
    """
    bucket, slash, _ = key.partition("/")
    if not slash:
        return f"{TOP_LEVEL}/{key}"
    name = object_key(key)
    if is_folder_key(key) or not can_be_bucket(bucket) or dfs_key(bucket, name) != key:
        raise InvalidInput(f"{key!r} cannot be shared, because dfs reserves a part of this name")
    return f"{bucket}/{name}"


def running_peers(peers: Iterable[PeerStatus]) -> list[PeerStatus]:
    """Return the nodes to which a link may lead. The status of any other node keeps its last gateways."""
    return [peer for peer in peers if peer.liveness in ("self", "up")]


def gateways_for(peers: Iterable[PeerStatus], shared: SharedAddress = _NO_SHARED_ADDRESS) -> list[str]:
    """Return the URLs of the running gateways, the most widely reachable first."""
    urls = (url for peer in running_peers(peers) for url in peer.gateways)
    return sorted(urls, key=lambda url: (reach_of(url), not shared.is_in(url), not url.startswith("https:")))


def unheld_hosts(status: NodeStatus) -> list[str]:
    """Return the shared address and its name if no machine has them. The seconds of a move do not count."""
    shared = status.shared_address
    is_listed = any(each.kind == ADDRESS_UNHELD.name for each in status.problems)
    is_set_up = any(peer.address_state for peer in status.peers) or is_loopback(shared.address)
    return shared.hosts if is_listed or not is_set_up else []


def unheld_warning(link: str, unheld: Sequence[str]) -> str:
    """Return a warning if `link` leads to one of `unheld_hosts`, or else ""."""
    if urlsplit(link).hostname not in unheld:
        return ""
    return "no machine has the shared address now, so this link does not work until one has it"


def advice(link: str) -> str:
    """Return a warning if the presigned URL `link` works only on this machine, or else ""."""
    if reach_of(link) != Reach.THIS_MACHINE:
        return ""
    return "this URL works on this machine only; others need an S3 gateway with a certificate ('serve s3 --help')"


def _best_gateway(status: NodeStatus) -> str:
    """Return the first of `gateways_for`. Raises InvalidInput if there is none."""
    if found := gateways_for(status.peers, status.shared_address):
        return found[0]
    raise InvalidInput("no S3 gateway is running: start one with 'dfs-core serve s3', or give its URL with --endpoint")


def normalise_url(endpoint: str) -> str:
    """Normalise a gateway URL so that its host is spelled as browsers send it, because the host is signed.

    Raises InvalidInput if it is not an HTTP or HTTPS URL, or if its host is a wildcard address such as 0.0.0.0.
    """
    try:
        parts = urlsplit(endpoint)
        usual = _DEFAULT_PORT[parts.scheme]
        _ = parts.port  # raises ValueError if the port is invalid
    except (KeyError, ValueError):
        parts = urlsplit("")
    if not parts.hostname:
        raise InvalidInput(f"--endpoint must be a URL like https://s3.example.org, not {endpoint!r}")
    url = f"{parts.scheme}://{parts.netloc.lower().removesuffix(usual)}{parts.path.rstrip('/')}"
    if reach_of(url) == Reach.UNKNOWN:
        example = with_host(endpoint, "HOST")
        raise InvalidInput(
            f"the S3 gateway listens on all addresses of its machine: choose one with --endpoint {example}"
        )
    return url


async def signing_key(client: Client) -> AccessKey:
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
    return await client.create_access(SIGNER, read_only=True, all_buckets=True)
