"""The WebDAV methods (RFC 4918) that read, write, move and delete. Each authorizes before it looks at locks."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

from aiohttp import web
from msgspec.structs import replace

from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.gateway.drive.drive_request import READ_HEADERS, DriveRequest
from dfs_core.gateway.drive.editor_saves import return_last_content, save_of
from dfs_core.gateway.drive.errors import DriveError, is_failed_condition
from dfs_core.gateway.drive.failed_uploads import FailedUploads
from dfs_core.gateway.drive.file_changes import FileChanges
from dfs_core.gateway.drive.files import Item
from dfs_core.gateway.drive.late_saves import upload_or_keep
from dfs_core.gateway.drive.paths import is_shown, is_within, path_of, url_of
from dfs_core.gateway.drive.responses import ALLOW, http_date, reply, send_file
from dfs_core.gateway.drive.upload_target import UploadTarget, committing
from dfs_core.gateway.s3.rclone_md5 import is_rclone


async def get(request: DriveRequest) -> web.StreamResponse:
    method = request.http.method
    item = await request.existing(small=method == "GET" and "range" not in request.headers, unfilled=True)
    if item.entry is None:
        in_page = {"location": f"/#{url_of(item.path, is_folder=True)}"}
        return reply(200) if method == "HEAD" else reply(302, headers=in_page)
    if item.is_unfilled:
        return reply(200, headers={"content-length": "0", "last-modified": http_date(item.entry.mtime_ns)})
    result = await request.files.read(method, item, request.passed(*READ_HEADERS))
    return await send_file(request.http, item.path, item.entry, result)


async def put(request: DriveRequest, failed_uploads: FailedUploads) -> web.StreamResponse:
    if "content-range" in request.headers:  # the part would replace the whole file
        raise DriveError(400, "A file can only be uploaded as a whole.")
    target, etag = await upload_or_keep(request, partial(_store, request, failed_uploads=failed_uploads))
    headers = {"etag": etag}
    if target.replaced and target.replaced.is_unfilled:
        request.locks.mark_filled(target.path)
        await request.unfilled.end(request.user, target.path)
    if request.headers.get("x-oc-mtime"):
        headers["x-oc-mtime"] = "accepted"
    return reply(204 if target.replaced else 201, headers=headers)


async def _store(request: DriveRequest, target: UploadTarget, failed_uploads: FailedUploads) -> str:
    body = request.body(at_end=partial(request.locks.check, target.path, request.submitted))
    save = await save_of(request.files, target.path, target.replaced, partial(failed_uploads.has_deleted, request.http))
    try:
        with committing():
            return await request.files.write(target.path, target.headers, body, target.replaced)
    except Exception as error:
        if not (request.is_from_page or is_failed_condition(error)):
            await return_last_content(request.files, save)
        raise


async def mkcol(request: DriveRequest) -> web.StreamResponse:
    if await request.document():
        raise DriveError(415, "MKCOL takes no body.")
    if await request.files.find(request.path):
        raise DriveError(405, "This name is taken.", ALLOW)
    _refuse_top_level(request.path)
    _refuse_hidden(request, request.path)
    await request.permissions.require("PUT", folder_key(request.path))
    path = await request.files.new_path(request.path)
    await request.check(None, path)
    await request.files.write(folder_key(path), {})
    await request.unfilled.end(request.user, path)
    return reply(201)


async def delete(request: DriveRequest, failed_uploads: FailedUploads) -> web.StreamResponse:
    item = await request.existing(unfilled=True)
    _refuse_top_level(item.path)
    # rclone names a folder with a slash. Without one it means a file, even if another process has refused its upload.
    means_file = is_rclone(request.headers) and not request.names_folder
    if not item.entry and (means_file or failed_uploads.has_failed(request.http, item.path)):
        await _rename_to_conflict(request, item, partial(request.check, item, item.path))
        return reply(204)

    async def check() -> None:
        await request.check(item, item.path)
        if item.entry and not request.tests_etag:
            failed_uploads.refuse_clean_up(request.http)

    async def awaits_content(path: str) -> bool:
        return failed_uploads.has_failed(request.http, path) or bool(await request.unfilled.find(request.user, path))

    if item.is_unfilled:
        await request.check(item, item.path)
    else:
        changes = FileChanges(request.files, check, awaits_content)
        await changes.delete(item, is_conditional=request.tests_etag, may_end_save=not request.is_from_page)
    if item.entry:
        await request.unfilled.end(request.user, item.path)
    else:
        await request.unfilled.end_below(item.path)
    request.locks.end_within(item.path)
    return reply(204)


async def _rename_to_conflict(request: DriveRequest, folder: Item, check: Callable[[], Awaitable[None]]) -> None:
    """Free the name of a folder that the client takes for a file. After a refusal, `rclone bisync` fails for good."""
    await request.permissions.require("DELETE", folder.key)
    changes = FileChanges(request.files, check)
    target = await changes.conflict_path(folder.path, request.user)
    await changes.transfer(folder, target, None, move=True, overwrite=False)
    await request.unfilled.move_folder(request.user, folder.path, target)
    request.locks.end_within(folder.path)


async def transfer(request: DriveRequest, failed_uploads: FailedUploads, *, move: bool) -> web.StreamResponse:
    """Handle COPY and MOVE. The host in Destination is ignored, because a proxy may know the drive by another name."""
    files, item = request.files, await request.existing(unfilled=move)
    target = path_of(request.headers.get("destination", ""))
    _refuse_top_level(item.path)
    _refuse_top_level(target)
    _refuse_hidden(request, target)
    if is_within(target, item.path) or is_within(item.path, target):
        raise DriveError(403, "The source and the target must not be the same, or contain each other.")
    await request.permissions.require("PUT", target if item.entry else folder_key(target))
    replaced = await files.find(target)
    target = replaced.path if replaced else await files.new_path(target)
    if replaced and _is_empty(item) and failed_uploads.has_failed(request.http, item.path):
        raise DriveError(409, "The upload of this file has just failed, so it is empty. Nothing was replaced.")
    check = partial(request.check, item, target, *[item.path] * move)
    changes = FileChanges(files, check)
    if item.is_unfilled:
        await _move_unfilled(request, item, target, replaced)
    elif item.entry and replaced and not replaced.entry and is_rclone(request.headers) and _overwrites(request):
        await changes.authorize(item.entry, target, move=move, overwrite=False)
        await _rename_to_conflict(request, replaced, check)  # rclone always overwrites, and has not seen the folder
        await changes.transfer(item, target, None, move=move, overwrite=False)
    elif not (move or item.entry) and request.headers.get("depth") == "0":
        await changes.copy_empty(target, replaced, overwrite=_overwrites(request))
    else:
        await changes.transfer(item, target, replaced, move=move, overwrite=_overwrites(request))
        if replaced and not replaced.entry:
            await request.unfilled.end_below(target)
        request.locks.mark_filled(target)
    ended = [] if item.is_unfilled else [target]
    if move and item.entry:
        ended.append(item.path)
    await request.unfilled.end(request.user, *ended)
    if move:
        if not item.entry:
            await request.unfilled.move_folder(request.user, item.path, target)
        request.locks.end_within(item.path)
    return reply(204 if replaced else 201)


def _is_empty(item: Item) -> bool:
    return item.entry is not None and item.entry.size == 0


async def _move_unfilled(request: DriveRequest, item: Item, target: str, replaced: Item | None) -> None:
    """Move an unfilled file. A stored file at `target` stays until the upload that follows replaces it."""
    await request.check(item, target, item.path)
    if replaced and not _overwrites(request):
        raise DriveError(412)
    if replaced and not replaced.entry:
        raise DriveError(409, "A file without content cannot replace a folder.")
    if not replaced:
        assert item.entry is not None
        await request.unfilled.keep(request.user, Item(target, replace(item.entry, key=target)))


def _overwrites(request: DriveRequest) -> bool:
    return request.headers.get("overwrite", "T").upper() == "T"


def _refuse_hidden(request: DriveRequest, path: str) -> None:
    """Refuse a name that the page would hide, if the request has `shown`. A person has typed it there."""
    if "shown" in request.http.query and not is_shown(path):
        raise DriveError(400, "The page hides .DS_Store, and names that begin with ._ or ~$. Choose another name.")


def _refuse_top_level(path: str) -> None:
    if "/" not in path:
        raise DriveError(403, "Only the cluster's owner can create, rename or delete something at the top level.")
