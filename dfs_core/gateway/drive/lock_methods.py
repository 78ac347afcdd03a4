"""The WebDAV methods LOCK and UNLOCK. `locks.py` and `unfilled_files.py` have their rules."""

from __future__ import annotations

import time
from functools import partial

from aiohttp import web

from dfs_core.gateway.drive import dav_xml
from dfs_core.gateway.drive.drive_request import DriveRequest, unchanged
from dfs_core.gateway.drive.editor_saves import return_last_content, save_of
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.failed_uploads import FailedUploads
from dfs_core.gateway.drive.files import Item
from dfs_core.gateway.drive.lock_tokens import new_lock
from dfs_core.gateway.drive.responses import XML, reply
from dfs_core.gateway.drive.unfilled_files import unfilled_item


async def lock(request: DriveRequest, failed_uploads: FailedUploads) -> web.StreamResponse:
    data, found = await request.document(), await request.find(unfilled=True)
    is_stored = found is not None and not found.is_unfilled
    await request.permissions.require(
        "PUT", found.key if found else request.path, None if is_stored else unchanged(None)
    )
    if not data:
        return await _refresh(request, found)
    is_shared, owner_xml = dav_xml.read_lockinfo(data)
    item = found or await _new_file(request)
    await request.check(found, *([] if found else [item.path]))
    save = await save_of(request.files, item.path, item, partial(failed_uploads.has_deleted, request.http))
    new = new_lock(
        item.path,
        request.permissions.access,
        is_deep=request.headers.get("depth") != "0",
        is_shared=is_shared,
        owner_xml=owner_xml,
        unfilled_s=0 if is_stored else item.date_s,
    )
    request.locks.add(new)
    try:
        if not found:
            await request.unfilled.add(request.user, item)
        elif found.is_unfilled:
            await request.unfilled.keep(request.user, item)
    except BaseException:
        request.locks.end(new)
        raise
    if item.entry:
        request.locks.at_timeout(new, partial(return_last_content, request.files, save))
    return reply(200 if found else 201, dav_xml.lock_document(new), XML, {"lock-token": f"<{new.token}>"})


async def unlock(request: DriveRequest) -> web.StreamResponse:
    token = request.headers.get("lock-token", "").strip("<> ")  # Windows sometimes omits the brackets
    request.submit(token, request.path)
    for held in request.held_locks(request.path):
        if held.token == token:
            request.locks.end(held)
            if held.unfilled_s and not any(each.path == held.path for each in request.locks.on(held.path)):
                await request.unfilled.end(request.user, held.path)
            return reply(204)
    raise DriveError(409, "This access key holds no such lock.")


async def _new_file(request: DriveRequest) -> Item:
    return unfilled_item(await request.files.new_path(request.path), int(time.time()))


async def _refresh(request: DriveRequest, item: Item | None) -> web.StreamResponse:
    for held in request.held_locks(request.path):
        request.locks.renew(held, is_unfilled=bool(held.unfilled_s and item and item.is_unfilled))
        if item and item.is_unfilled:
            await request.unfilled.keep(request.user, item)
        return reply(200, dav_xml.lock_document(held), XML)
    raise DriveError(412, "This access key holds no such lock.")
