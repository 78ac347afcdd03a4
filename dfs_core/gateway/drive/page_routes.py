"""What the file page needs besides WebDAV: listings as JSON, history and archives."""

from __future__ import annotations

import base64
import dataclasses
import hashlib
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from functools import partial

from aiohttp import web

from dfs_core.client import DeletedEntry
from dfs_core.client.operations.execution import gather_each
from dfs_core.gateway.drive import part_uploads
from dfs_core.gateway.drive.archive import Archive
from dfs_core.gateway.drive.deleted_files import DeletedFiles
from dfs_core.gateway.drive.drive_request import READ_HEADERS, DriveRequest, unchanged
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.files import Item
from dfs_core.gateway.drive.history import History
from dfs_core.gateway.drive.name_search import Words, search
from dfs_core.gateway.drive.paths import is_shown, name_of, parent_of
from dfs_core.gateway.drive.permissions import Permissions
from dfs_core.gateway.drive.picture_route import picture
from dfs_core.gateway.drive.responses import JSON, json_reply, reply, send_file, send_texts, send_zip
from dfs_core.gateway.drive.selections import Selections, read_selection, selected_paths
from dfs_core.gateway.drive.space import room_for_page, space_for_page
from dfs_core.gateway.drive.undeletion import Undeletion
from dfs_core.gateway.s3.metadata import etag_of
from dfs_core.gateway.s3.spool import Spool

DELETED_PER_PAGE = 500


async def session(permissions: Permissions) -> web.Response:
    folders = dict.fromkeys(f"{parent_of(prefix)}/" for prefix in await permissions.own_prefixes())
    return json_reply({"name": permissions.access.name, "folders": [*folders]})


async def _session(request: DriveRequest) -> web.StreamResponse:
    return await session(request.permissions)


async def _list(request: DriveRequest) -> web.StreamResponse:
    if (folder := await request.files.folder(request.path)) is None:
        raise DriveError(404)
    head = await _head(request, {folder.path})
    shows_hidden = "hidden" in request.http.query

    async def document() -> AsyncIterator[str]:
        yield json.dumps({**head, "entries": []}).removesuffix("]}")
        separator = ""
        async for page in request.files.children(folder.path):
            if rows := [row_of(item) for item in page if shows_hidden or is_shown(item.path)]:
                yield separator + json.dumps(rows)[1:-1]
                separator = ","
        yield "]}"

    # A listing holds no token and repeats nothing of its request, so its compressed length reveals no secret (BREACH).
    return await send_texts(request.http, 200, JSON, document(), compress=True)


async def _head(request: DriveRequest, folders: set[str]) -> dict[str, object]:
    """Return what the page should offer: thumbnails, and the changes that the key may make in one of `folders`."""
    rights = {
        right: any([await request.permissions.may(method, f"{folder}/new") for folder in folders])
        for right, method in (("may_write", "PUT"), ("may_delete", "DELETE"))
    }
    return {**rights, "thumbnails": request.thumbnails.extensions}


def row_of(item: Item) -> dict[str, object]:
    entry = item.entry
    size, modified_ms, etag = (entry.size, entry.mtime_ns // 10**6, etag_of(entry)) if entry else (0, 0, "")
    return {"name": name_of(item.path), "folder": not entry, "size": size, "modified_ms": modified_ms, "etag": etag}


async def _look(request: DriveRequest) -> web.StreamResponse:
    """Answer with what the key sees at each selected path: a file's `etag`, the number of a folder's `files`, or null.

    The page compares two such answers to learn how far a change has come.
    """
    files = request.files
    paths = selected_paths(request.path, await read_selection(request))

    async def describe(path: str) -> dict[str, object] | None:
        if not path.endswith("/"):
            item = await files.file(path)
            return {"etag": etag_of(item.entry)} if item and item.entry else None
        if (folder := await files.folder(path[:-1])) is None:
            return None
        may_count = await request.permissions.may_list_folder(folder.path)
        totals = (await files.client.folder_totals(folder.path)).totals if may_count else []
        return {"files": sum(total.files for total in totals)}

    return json_reply(dict(zip(paths, await gather_each(paths, describe), strict=True)))


async def _undo_mark(request: DriveRequest) -> web.StreamResponse:
    """Answer with the cluster's version number, which separates the deletion of a folder from earlier ones.

    The answer to the DELETE itself could be lost.
    """
    folder = await request.existing()
    await request.permissions.require("DELETE", folder.key)
    return json_reply((await request.files.client.page_removal(folder.key)).up_to)


async def _versions(request: DriveRequest) -> web.StreamResponse:
    versions, item = await History(request.files).versions(request.path), await request.files.file(request.path)
    current = item.entry if item else None
    return json_reply(
        [
            {
                "version": each.version,
                "stored_ms": each.stored_ms,
                "author": each.author,
                "modified_ms": each.mtime_ns // 10**6,
                "size": each.size,
                "current": current is not None and each.hash == current.hash,
                "etag": etag_of(current if current and each.hash == current.hash else each),
            }
            for each in versions
        ]
    )


async def _version(request: DriveRequest) -> web.StreamResponse:
    history = History(request.files)
    entry = await history.version(request.path, request.version_number("version"))
    result = await history.read(request.http.method, entry, request.passed(*READ_HEADERS))
    return await send_file(request.http, request.path, entry, result)


async def _checksum(request: DriveRequest) -> web.StreamResponse:
    """Answer with the SHA-256 of a file or of its range, with which the page compares it without a download."""
    if (item := await request.files.file(request.path)) is None:
        raise DriveError(404)
    result = await request.files.read("GET", item, request.passed("range", "if-match"))
    digest = hashlib.sha256()
    async with aclosing(result.blocks()) as blocks:
        async for block in blocks:
            request.check_connected()
            digest.update(block)
    return reply(200, base64.b64encode(digest.digest()).decode())


async def _search(request: DriveRequest) -> web.StreamResponse:
    items, more = await search(request, Words(request.http.query["search"]))
    head = await _head(request, {parent_of(item.path) for item in items})
    return json_reply(
        {**head, "entries": [row_of(item) | {"path": request.shown_path(item.path)} for item in items], "more": more}
    )


async def _room(request: DriveRequest) -> web.StreamResponse:
    return json_reply(await room_for_page(request.files, request.path))


async def _space(request: DriveRequest) -> web.StreamResponse:
    return json_reply(await space_for_page(request.files, request.path))


async def _keep_selection(request: DriveRequest, selections: Selections) -> web.StreamResponse:
    selection = await read_selection(request)
    selected_paths(request.path, selection)  # the page can show an error now, but not during the download
    return json_reply({"selection": selections.keep(request.user, selection)})


async def _zip(request: DriveRequest, selections: Selections, *, only_shown: bool) -> web.StreamResponse:
    if token := request.http.query["zip"]:
        folder = request.path
        paths = selected_paths(request.path, selections.find(request.user, token))
    else:
        folder = parent_of(request.path)
        paths = [f"{request.path}/"]
    with Spool() as entries:
        archive = Archive(request, folder, entries, only_shown=only_shown)
        size = await archive.collect(paths)
        if "check" in request.http.query:  # the page does not learn why a download fails
            return reply(204)
        del paths  # they can be many, and the client may be slow
        return await send_zip(request.http, name_of(request.path) or "files", size, archive.blocks())


async def _trash(request: DriveRequest) -> web.StreamResponse:
    query = request.http.query
    words = Words(query["name"]) if query.get("name") else None
    deleted = DeletedFiles(request)
    found, cursor = await deleted.page(query["trash"], words, limit=DELETED_PER_PAGE)
    head = {"may_see": bool(found) or await deleted.may_see_any(), "thumbnails": request.thumbnails.extensions}
    return json_reply({**head, "entries": [*map(_deleted_row, found)], "next": cursor})


def _deleted_row(entry: DeletedEntry) -> dict[str, object]:
    detail = {"version": entry.last.version} if entry.last else {"files": entry.files}
    return {"path": entry.key, "size": entry.size, "deleted_ms": entry.deleted_ms, "author": entry.author, **detail}


async def _undelete(request: DriveRequest) -> web.StreamResponse:
    selection = await read_selection(request)
    paths = selected_paths(request.path, selection) if selection else [f"{request.path}/"]
    query = request.http.query
    after = request.version_number("after") if "after" in query else None
    results = await Undeletion(request, after, is_undo="undo" in query).restore(paths, check_only="check" in query)
    return json_reply({path: dataclasses.asdict(result) for path, result in results.items()})


async def _restore(request: DriveRequest) -> web.StreamResponse:
    history = History(request.files)
    entry = await history.version(request.path, request.version_number("restore"))
    await request.permissions.require("PUT", request.path)
    item = await request.files.find(request.path)
    await request.check(item, request.path)
    if item and not item.entry:
        raise DriveError(409, "A folder has this name now. Rename it first.")
    await history.restore(request.path, entry, unchanged(item) if request.tests_etag else {})
    return reply(204)


def archive_routes(
    *, only_shown: bool = False
) -> dict[tuple[str, str], Callable[[DriveRequest], Awaitable[web.StreamResponse]]]:
    """Return the routes that share the selections of one drive. `only_shown` is that of `Archive`."""
    selections = Selections()
    return {
        ("POST", "zip"): partial(_keep_selection, selections=selections),
        ("GET", "zip"): partial(_zip, selections=selections, only_shown=only_shown),
    }


ROUTES: dict[tuple[str, str], Callable[[DriveRequest], Awaitable[web.StreamResponse]]] = {  # by method and parameter
    ("POST", "begin"): part_uploads.begin,
    ("POST", "part"): part_uploads.store_part,
    ("POST", "complete"): part_uploads.complete,
    ("POST", "cancel"): part_uploads.cancel,
    ("GET", "session"): _session,
    ("GET", "list"): _list,
    ("POST", "look"): _look,
    ("GET", "picture"): picture,
    ("HEAD", "picture"): picture,
    ("GET", "checksum"): _checksum,
    ("GET", "search"): _search,
    ("GET", "room"): _room,
    ("GET", "space"): _space,
    ("GET", "versions"): _versions,
    ("GET", "version"): _version,
    ("HEAD", "version"): _version,
    ("GET", "trash"): _trash,
    ("GET", "mark"): _undo_mark,
    ("POST", "undelete"): _undelete,
    ("POST", "restore"): _restore,
}
