"""The links of the owner and of operators, which the drive serves (`dfs-core share` and the dashboard)."""

from __future__ import annotations

import stat
from collections.abc import Iterable, Sequence
from urllib.parse import urlsplit

from msgspec.structs import replace

from dfs_core.client import (
    Client,
    InvalidInput,
    KeyNotFound,
    LinkFound,
    PeerStatus,
    RunningDrive,
    confirmed_reads,
)
from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.gateway.http.urls import Reach, reach_of
from dfs_core.gateway.s3.key_mapping import can_be_bucket
from dfs_core.gateway.share_links import running_peers, served_path, unheld_warning
from dfs_core.model.shared_links import check_validity as check_validity


def url_of_link(drive_url: str, found: LinkFound) -> str:
    return f"{drive_url}/.{found.link.id}/#{found.secret}"


def address_of(drive: RunningDrive) -> str:
    """Return the URL at which other people reach `drive`."""
    return drive.public_url or drive.url


def avoiding(drive: RunningDrive, unheld: Sequence[str]) -> RunningDrive:
    """Return `drive` at its machine's own address if there are `unheld_hosts`, and other people can reach that."""
    if unheld and drive.own_url and reach_of(drive.own_url) is Reach.OTHERS:
        return replace(drive, url=drive.own_url, fingerprint=drive.own_fingerprint)
    return drive


def address_note(url: str, drive: RunningDrive, unheld: Sequence[str]) -> str:
    """Return what `unheld_hosts` mean for a link of `drive` that begins with `url`, or ""."""
    if warning := unheld_warning(url, unheld):
        return warning
    if unheld and url == drive.own_url and not drive.public_url:
        return "no machine has the shared address now, so this link has the address of one machine, and needs that one"
    return ""


def preference(drive: RunningDrive, unheld: Sequence[str] = ()) -> tuple[Reach, bool, bool, bool]:
    """Return the sort key that puts the most widely reachable drive first, and then one at the shared address."""
    address = address_of(drive)
    return reach_of(address), not drive.public_url, bool(unheld_warning(address, unheld)), not drive.own_url


def fingerprint_at(drive: RunningDrive, url: str) -> str:
    """Return the fingerprint of the generated authority with which `drive` serves `url`, or "" if none is known."""
    return {drive.own_url: drive.own_fingerprint, drive.url: drive.fingerprint}.get(url, "")


def running_drives(peers: Iterable[PeerStatus]) -> list[RunningDrive]:
    return [drive for peer in running_peers(peers) for drive in peer.drives]


def choose_drive(running: Iterable[RunningDrive], unheld: Sequence[str] = ()) -> RunningDrive:
    """Return the one of the `running` drives that suits a link best. Raises InvalidInput if its URL is not known."""
    drive = min((avoiding(each, unheld) for each in running), key=lambda each: preference(each, unheld))
    if reach_of(address_of(drive)) is Reach.UNKNOWN:
        raise InvalidInput("the drive listens on all addresses of its machine: give its URL with --endpoint")
    return drive


def is_s3_gateway(url: str, peers: Sequence[PeerStatus]) -> bool:
    """Return whether `url` leads to an S3 gateway that a node has reported, where a link of the drive would not work.

    A machine has many names, so a port that only S3 uses counts too.
    """
    drives = [drive for peer in peers for drive in peer.drives]
    try:
        host, port = _host_and_port(url)
        gateways = {_host_and_port(each) for peer in peers for each in peer.gateways}
        of_drives = {_host_and_port(each) for drive in drives for each in (drive.url, drive.own_url, drive.public_url)}
    except ValueError:
        return False
    if (host, port) in gateways | of_drives:
        return (host, port) not in of_drives
    return port is not None and port in {each for _, each in gateways} - {each for _, each in of_drives}


def _host_and_port(url: str) -> tuple[str | None, int | None]:
    """Return the host of `url`, and its port unless that is a default one. Raises ValueError if `url` is invalid."""
    parts = urlsplit(url)
    return parts.hostname, None if parts.port in (80, 443) else parts.port


def link_warnings(path: str, *, has_own_authority: bool) -> list[str]:
    """Return what the owner must know before sending a link to `path`."""
    if path.endswith("/"):
        warnings = ["the link also shows files that are later added to this folder"]
    else:
        warnings = ["the link also shows later changes, including a file that overwrites this one"]
    if has_own_authority:
        warnings.append("a browser without the drive's certificate authority shows a warning")
    return warnings


async def folder_named(client: Client, key: str) -> str:
    """Return the folder `key` as it is stored, with its slash, or "". A file of that name comes first."""
    name = key.rstrip("/")
    for spelling in dict.fromkeys((name, to_nfc(name))):
        entries = (await client.page_keys(f"{spelling}/", limit=1, folders=True)).entries
        if entries and (key.endswith("/") or not await _is_file(client, key)):
            return "/".join(entries[0].key.split("/")[: name.count("/") + 1]) + "/"
    return ""


async def _is_file(client: Client, key: str) -> bool:
    try:
        await client.stat(key, holders=False)
    except KeyNotFound:
        return False
    return True


async def shareable_path(client: Client, key: str) -> str:
    """Return the path of a link to `key`. Raises KeyNotFound, or InvalidInput if the drive does not show it."""
    if not key.strip("/"):
        raise InvalidInput("a link cannot show the whole cluster: choose a file or a folder")
    with confirmed_reads():
        if folder := await folder_named(client, key):
            if not can_be_bucket(folder.partition("/")[0]):
                raise InvalidInput(f"{key!r} cannot be shared, because dfs reserves a part of this name")
            return folder
        if key.endswith("/"):
            raise KeyNotFound(key, noun="folder")
        entry = (await client.stat(key, holders=False)).entry
    if stat.S_ISLNK(entry.mode):
        raise InvalidInput(f"{key!r} is a symlink, which the drive does not show: share its target")
    served_path(entry.key)  # refuses reserved names
    return entry.key


async def drive_link(client: Client, path: str, for_s: float, drive_url: str) -> str:
    """Create a link to a result of `shareable_path`, and return its URL at the drive `drive_url`."""
    valid_s = int(check_validity(for_s))
    found = await client.share_path(path, valid_s)
    return url_of_link(drive_url, found)
