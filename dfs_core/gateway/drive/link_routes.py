"""The routes with which a member manages the links of their own access key, and counts those of others."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from functools import partial

from aiohttp import web

from dfs_core.client import AccessKey, LinkFound, Refused
from dfs_core.client.filename_key_mapping import folders_above
from dfs_core.gateway.drive.drive_request import DriveRequest
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.responses import json_reply, reply
from dfs_core.gateway.drive.selections import read_selection, selected_paths
from dfs_core.gateway.drive_links import url_of_link
from dfs_core.model.shared_links import PER_ISSUER_MAX, VALID_S_MAX

_NO_ADDRESS = (
    "Links need the address at which other people reach this drive. Ask the person who runs dfs to set drive_url in"
    " node.toml, or to start the drive with --url."
)
_REFUSALS = {
    "missing": "This folder is empty. Add a file first.",
    "limit": f"You have {PER_ISSUER_MAX} links already. End one of them first.",
}


def routes(drive_url: str) -> dict[tuple[str, str], Callable[[DriveRequest], Awaitable[web.StreamResponse]]]:
    """Return the routes of a drive with this public address. Without one, members cannot create links."""
    return {
        ("POST", "share"): partial(_share, drive_url=drive_url),
        ("GET", "links"): partial(_links, drive_url=drive_url),
        ("POST", "resume"): _resume,
        ("POST", "unshare"): _unshare,
        ("POST", "linked"): _count_links,
    }


async def _share(request: DriveRequest, drive_url: str) -> web.StreamResponse:
    if not drive_url:
        raise DriveError(409, _NO_ADDRESS)
    seconds = request.http.query["share"]
    if not (re.fullmatch(r"[0-9]{1,9}", seconds) and 1 <= int(seconds) <= VALID_S_MAX):
        raise DriveError(400, f"The parameter share must be a number of seconds from 1 to {VALID_S_MAX}.")
    if not request.path:
        raise DriveError(400, "Choose a file or a folder to share.")
    item = await request.existing()
    if item.entry:
        await request.permissions.require_reading(item.entry)
    elif not await request.files.listable_prefixes(item.path):
        raise DriveError(403)
    path = item.path if item.entry else f"{item.path}/"
    try:
        found = await request.files.client.create_link(_key_id(request), path, int(seconds))
    except Refused as error:
        if error.reason not in _REFUSALS:
            raise
        raise DriveError(409, _REFUSALS[error.reason]) from error
    return json_reply(_row(found, drive_url))


async def _links(request: DriveRequest, drive_url: str) -> web.StreamResponse:
    own = await request.files.client.find_links(_key_id(request))
    rows = [_row(found, drive_url) for found in own]
    return json_reply({"links": rows, "unavailable": "" if drive_url else _NO_ADDRESS})


async def _resume(request: DriveRequest) -> web.StreamResponse:
    id_ = await _own_link_id(request, "resume")
    try:
        await request.files.client.resume_link(id_)
    except Refused as error:
        if error.reason != "missing":
            raise
        raise DriveError(409, "Nothing has this name now.") from error
    return reply(204)


async def _unshare(request: DriveRequest) -> web.StreamResponse:
    await request.files.client.end_link(await _own_link_id(request, "unshare"))
    return reply(204)


async def _own_link_id(request: DriveRequest, parameter: str) -> str:
    id_ = request.http.query[parameter]
    own = await request.files.client.list_links(_key_id(request))
    if all(link.id != id_ for link in own):
        raise DriveError(404, "You have no such link. It may have ended already.")
    return id_


async def _count_links(request: DriveRequest) -> web.StreamResponse:
    """Count the working links to the selected paths and below them, as far as the key can see what they share."""
    selected = set(selected_paths(request.path, await read_selection(request)))
    counts = {"own": 0, "others": 0}
    for link in await request.files.client.list_links():
        if not link.paused and _is_within(link.path, selected) and await _may_see(request, link.path):
            counts["own" if link.issuer_id == _key_id(request) else "others"] += 1
    return json_reply(counts)


def _is_within(path: str, selected: set[str]) -> bool:
    return path in selected or any(f"{folder}/" in selected for folder in folders_above(path))


async def _may_see(request: DriveRequest, path: str) -> bool:
    if path.endswith("/"):
        return await request.permissions.may_list(path)
    return await request.permissions.may("GET", path)


def _key_id(request: DriveRequest) -> str:
    key = request.permissions.access
    assert isinstance(key, AccessKey)
    return key.access_key_id


def _row(found: LinkFound, drive_url: str) -> dict[str, object]:
    link = found.link
    url = url_of_link(drive_url, found) if drive_url else ""
    state = {"paused": link.paused, "resumable": link.resumable}
    return {"id": link.id, "path": link.path, "expires_ms": link.expires_ms, "url": url, **state}
