"""The requests with which the page uploads a large file in parts. Each is a step of an S3 multipart upload.

All of them are POSTs, because a PUT or a DELETE stands for the file itself.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping

from aiohttp import web

from dfs_core.gateway.drive.drive_request import DriveRequest
from dfs_core.gateway.drive.files import properties_of
from dfs_core.gateway.drive.responses import JSON, reply
from dfs_core.gateway.drive.upload_target import committing, upload_target
from dfs_core.gateway.s3 import s3_xml
from dfs_core.gateway.s3.metadata import content_attributes
from dfs_core.gateway.s3.request import S3Request


async def begin(request: DriveRequest) -> web.StreamResponse:
    """Answer with the id of a new upload, and with the spelling of the path that its other requests must use.

    With the parameter `size`, a file for which a quota has no room is refused now.
    """
    target = await upload_target(request)
    allowed = await request.permissions.require("POST", target.path, target.headers, query={"uploads": ""})
    if re.fullmatch(r"[0-9]{1,18}", size := request.http.query.get("size", "")):
        await request.files.client.check_quota(target.path, int(size))
    result = await request.files.uploads.create(allowed)
    upload_id = s3_xml.read(result.body, "InitiateMultipartUploadResult").get("UploadId")
    return reply(200, json.dumps({"id": upload_id, "path": target.path}), JSON)


async def store_part(request: DriveRequest) -> web.StreamResponse:
    """Answer with the part's ETag. It is in the body, because a proxy may change the header."""
    allowed = await _authorized(request, "PUT", partNumber=request.http.query["part"])
    result = await request.files.uploads.put_part(allowed)
    await request.files.uploads.discard_late_part(allowed)
    return reply(200, result.headers["etag"])


async def complete(request: DriveRequest) -> web.StreamResponse:
    """Make the parts the current version. The body lists them as in S3's CompleteMultipartUpload."""
    uploads = request.files.uploads
    allowed = await _authorized(request, "POST")
    attributes: Mapping[str, str] = {}
    if await uploads.created_version(allowed) is None:  # a repetition would fail its conditions on its own result
        target = await upload_target(request)
        # Another file than the one that began the upload may have continued it, so the date given now counts.
        attributes = properties_of(target.replaced) | content_attributes(target.headers)
        allowed = await _authorized(request, "POST", target.headers)
    with committing():
        result = await uploads.complete(allowed, attributes)
        if result.later:
            await result.later
    return reply(204)


async def cancel(request: DriveRequest) -> web.StreamResponse:
    await request.files.uploads.abort(await _authorized(request, "DELETE"))
    return reply(204)


async def _authorized(
    request: DriveRequest, method: str, headers: Mapping[str, str] | None = None, **more: str
) -> S3Request:
    query = {"uploadId": request.http.query.get("upload", ""), **more}
    return await request.permissions.require(method, request.path, headers, body=request.body(), query=query)
