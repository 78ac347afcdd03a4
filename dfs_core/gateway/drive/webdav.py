"""The WebDAV methods (RFC 4918) that read, write, move and lock. Each authorizes before it looks at locks."""

from __future__ import annotations

from functools import partial

from aiohttp import web

from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.gateway.drive import dav_xml
from dfs_core.gateway.drive.drive_request import READ_HEADERS, DriveRequest, unchanged
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.failed_uploads import FailedUploads
from dfs_core.gateway.drive.file_changes import FileChanges
from dfs_core.gateway.drive.locks import Lock
from dfs_core.gateway.drive.login import PAGE_HEADER
from dfs_core.gateway.drive.paths import is_within, path_of, url_of
from dfs_core.gateway.drive.responses import ALLOW, XML, media_type, reply, send_file
from dfs_core.gateway.drive.upload_target import committing, upload_target


async def get(request: DriveRequest) -> web.StreamResponse:
    method = request.http.method
    item = await request.existing(small=method == "GET" and "range" not in request.headers)
    if item.entry is None:
        in_page = {"location": f"/#{url_of(item.path, is_folder=True)}"}
        return reply(200) if method == "HEAD" else reply(302, headers=in_page)
    result = await request.files.read(method, item, request.passed(*READ_HEADERS))
    return await send_file(request.http, item.path, item.entry, result)


async def put(request: DriveRequest) -> web.StreamResponse:
    if "content-range" in request.headers:  # the part would replace the whole file
        raise DriveError(400, "A file can only be uploaded as a whole.")
    target = await upload_target(request)
    body = request.body(at_end=partial(request.locks.check, target.path, request.user, request.tokens))
    with committing():
        headers = {"etag": await request.files.write(target.path, target.headers, body, target.replaced)}
    if request.headers.get("x-oc-mtime"):
        headers["x-oc-mtime"] = "accepted"
    return reply(204 if target.replaced else 201, headers=headers)


async def mkcol(request: DriveRequest) -> web.StreamResponse:
    if await request.document():
        raise DriveError(415, "MKCOL takes no body.")
    if await request.files.find(request.path):
        raise DriveError(405, "This name is taken.", ALLOW)
    _refuse_top_level(request.path)
    await request.permissions.require("PUT", folder_key(request.path))
    path = await request.files.new_path(request.path)
    await request.check(None, path)
    await request.files.write(folder_key(path), {})
    return reply(201)


async def delete(request: DriveRequest, failed_uploads: FailedUploads) -> web.StreamResponse:
    item = await request.existing()
    _refuse_top_level(item.path)

    async def check() -> None:
        await request.check(item, item.path)
        if item.entry and not request.tests_etag:
            failed_uploads.refuse_clean_up(request.http)

    headers = {}
    is_from_page = PAGE_HEADER in request.headers
    if is_from_page and not item.entry:  # for Undo, which leaves earlier deletions alone
        headers["x-dfs-after"] = str((await request.files.client.page_removal(item.key)).up_to)
    await FileChanges(request.files, check).delete(
        item, is_conditional=request.tests_etag, may_end_save=not is_from_page
    )
    request.locks.forget(item.path)
    return reply(204, headers=headers)


async def transfer(request: DriveRequest, *, move: bool) -> web.StreamResponse:
    """Handle COPY and MOVE. The host in Destination is ignored, because a proxy may know the drive by another name."""
    files, item = request.files, await request.existing()
    target = path_of(request.headers.get("destination", ""))
    _refuse_top_level(item.path)
    _refuse_top_level(target)
    if is_within(target, item.path) or is_within(item.path, target):
        raise DriveError(403, "The source and the target must not be the same, or contain each other.")
    await request.permissions.require("PUT", target if item.entry else folder_key(target))
    replaced = await files.find(target)
    target = replaced.path if replaced else await files.new_path(target)
    changes = FileChanges(files, partial(request.check, item, target, *[item.path] * move))
    overwrite = request.headers.get("overwrite", "T").upper() == "T"
    if not (move or item.entry) and request.headers.get("depth") == "0":
        await changes.copy_empty(target, replaced, overwrite=overwrite)
    else:
        await changes.transfer(item, target, replaced, move=move, overwrite=overwrite)
    if move:
        request.locks.forget(item.path)
    return reply(204 if replaced else 201)


async def lock(request: DriveRequest) -> web.StreamResponse:
    data, item = await request.document(), await request.find()
    await request.permissions.require("PUT", item.key if item else request.path, None if item else unchanged(None))
    if not data:
        for held in request.locks.held(request.path, request.user, request.tokens):
            held.renew()
            return reply(200, dav_xml.lock_document(held), XML)
        raise DriveError(412, "The lock has ended.")
    is_shared, owner = dav_xml.read_lockinfo(data)
    path = item.path if item else await request.files.new_path(request.path)
    await request.check(item, *([] if item else [path]))
    new = Lock(path, request.user, request.headers.get("depth") != "0", is_shared, owner)
    request.locks.add(new)
    if item is None:  # a lock on a free name creates an empty file
        try:
            await request.files.write(path, unchanged(None) | {"content-type": media_type(path)})
        except BaseException:
            request.locks.remove(new)
            raise
    return reply(200 if item else 201, dav_xml.lock_document(new), XML, {"lock-token": f"<{new.token}>"})


async def unlock(request: DriveRequest) -> web.StreamResponse:
    token = request.headers.get("lock-token", "").strip("<> ")  # Windows sometimes omits the brackets
    for held in request.locks.held(request.path, request.user, [token]):
        request.locks.remove(held)
        return reply(204)
    raise DriveError(409, "This access key holds no such lock.")


def _refuse_top_level(path: str) -> None:
    if "/" not in path:
        raise DriveError(403, "Only the cluster's owner can create, rename or delete something at the top level.")
