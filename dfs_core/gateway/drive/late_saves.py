"""Keep a late save as a conflict copy: a PUT with a valid lock token, whose condition on the ETag fails.

Somebody else has changed the content while the lock was not binding, or in a way that no lock binds. The PUT is
refused, but a mount cannot tell its user, whose program has long finished. A mount also uploads documents that were
merely open, so a content that the cluster has had before is not work, and gets no copy. Nor does the edit of a version
that is no longer kept, because a copy would undo a purge.

The answer stays 412: after a success, davfs2 would go on showing its own content under the document's name.
"""

from __future__ import annotations

import operator
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import suppress
from functools import reduce
from pathlib import Path

from blake3 import blake3

from dfs_core.client import DfsError, KeyEntry
from dfs_core.client.connections.paged_history import history_rows
from dfs_core.client.filename_key_mapping import CONFLICT_MARK, original_name
from dfs_core.client.local_files.conflict_names import conflict_name
from dfs_core.client.local_files.safe_renames import numbered
from dfs_core.gateway.drive.drive_request import DriveRequest, unchanged
from dfs_core.gateway.drive.errors import DriveError, drive_error, is_failed_condition
from dfs_core.gateway.drive.files import Files, is_file
from dfs_core.gateway.drive.paths import name_of, parent_of
from dfs_core.gateway.drive.readers import has_more_readers
from dfs_core.gateway.drive.upload_target import UploadTarget, upload_headers, upload_target
from dfs_core.gateway.s3.body import Content
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.metadata import etag_of
from dfs_core.gateway.s3.spool import Spool
from dfs_core.gateway.s3.tags import TAGGING
from dfs_core.model.s3.object_acl import inherited_acl

RECORDED_BYTES_MAX = 64 * 1024 * 1024
_ATTEMPTS = 3


async def upload_or_keep(
    request: DriveRequest, store: Callable[[UploadTarget], Awaitable[str]]
) -> tuple[UploadTarget, str]:
    """Upload the body of a PUT with `store`, and return its target and its ETag. Raises DriveError for a late save.

    If another version arrives during the upload, the save is judged again, since that version may change no content.
    """
    if not (request.tests_etag and request.held_locks(request.path)):
        target = await upload_target(request)
        return target, await store(target)
    with Spool() as spool:
        recording = _Recording(request.content, spool)
        target = await _target_or_copy(request, recording)
        for _ in range(_ATTEMPTS):
            request.content = _Blocks(recording.replay())
            try:
                return target, await store(target)
            except Exception as error:
                if not is_failed_condition(error):
                    raise
            target = await _target_or_copy(request, recording)
            if not recording.is_complete:
                break
    raise DriveError(503, "The file was touched during the upload. Send it again.", {"retry-after": "1"})


async def _target_or_copy(request: DriveRequest, recording: _Recording) -> UploadTarget:
    """Return the target of a save that is not late. Otherwise, keep its body if possible, and raise the refusal."""
    try:
        return await upload_target(request)
    except DriveError as error:
        if is_failed_condition(error) and (copy := await _try_copy(request, recording)):
            raise DriveError(412, f"The file has changed in the meantime. Yours was kept as {copy}.") from None
        raise


class _Recording:
    """A body that can be read again, because the other write may arrive while this one is being uploaded."""

    def __init__(self, content: Content, spool: Spool) -> None:
        self._content = content
        self._spool = spool
        self._read_bytes = 0
        self._recorded_bytes = 0

    @property
    def is_complete(self) -> bool:
        return self._recorded_bytes == self._read_bytes

    async def readany(self) -> bytes:
        block = await self._content.readany()
        has_room = self.is_complete and self._read_bytes + len(block) <= RECORDED_BYTES_MAX
        self._read_bytes += len(block)
        if block and has_room:
            with suppress(S3Error):  # a full temporary directory must not fail an ordinary save
                await self._spool.append(block)
                self._recorded_bytes += len(block)
        return block

    async def replay(self) -> AsyncIterator[bytes]:
        """Yield the whole body: what has been read, and then the rest. Raises DriveError if some is not recorded."""
        if not self.is_complete:
            raise DriveError(412)
        async for block in self._spool:
            yield block
        while block := await self.readany():
            yield block


class _AlreadyKept(Exception):
    """Ends the upload of a copy before its commit."""


class _Blocks:
    """A body that consists of `blocks`."""

    def __init__(self, blocks: AsyncIterator[bytes]) -> None:
        self._blocks = blocks

    async def readany(self) -> bytes:
        return await anext(self._blocks, b"")


async def _unless_kept(blocks: AsyncIterator[bytes], hashes: set[str]) -> AsyncIterator[bytes]:
    """Yield `blocks`. Raises _AlreadyKept at their end if they have one of these hashes."""
    content_hash = blake3()
    async for block in blocks:
        content_hash.update(block)
        yield block
    if content_hash.hexdigest() in hashes:
        raise _AlreadyKept


async def _try_copy(request: DriveRequest, recording: _Recording) -> str:
    """Return the name of the new copy, or "" if there is none. Raises an error after which the client tries again."""
    try:
        return await _store_copy(request, recording)
    except _AlreadyKept:
        return ""
    except (DriveError, S3Error, DfsError) as error:
        if drive_error(error).status == 503:
            raise
        return ""  # its folder is gone, or it is refused like another upload


async def _store_copy(request: DriveRequest, recording: _Recording) -> str:
    files = request.files
    path = await files.new_path(request.path)
    rows = history_rows(files.client, path, hashes=True, latest_keys=True)
    versions = [row async for row in rows if is_file(row)]
    etags = request.expected_etags
    named = [version for version in versions if etag_of(version).strip('"') in etags]
    if not versions or (etags and not named):
        return ""

    first_choice = f"{parent_of(path)}/{conflict_name(name_of(path), request.user)}"
    copies = await _conflict_copies(files, first_choice)
    taken = {entry.key for entry in copies}
    copy = next(str(each) for each in numbered(Path(first_choice)) if str(each) not in taken)
    await request.permissions.require("PUT", copy)
    request.locks.check(copy, request.submitted)

    originals = [*versions[:1], *named[:1]]
    later_names = {each.renamed_to for each in originals if each.renamed_to}
    for name in {path, *later_names}:
        if await has_more_readers(files, copy, name):
            return ""
    originals += (await files.entries_of([*later_names])).values()

    hashes = {entry.hash for entry in (*versions, *copies)}
    if 0 <= request.body().size <= RECORDED_BYTES_MAX:
        # Compare it first, or a full folder would report an unchanged document as a refused upload.
        request.content = _Blocks(_unless_kept(recording.replay(), hashes))
        async for _ in request.body():
            pass
    request.content = _Blocks(_unless_kept(recording.replay(), hashes))
    headers = upload_headers(request) | unchanged(None)
    allowed = await request.permissions.require("PUT", copy, headers, body=request.body())
    await files.objects.put(allowed, _attributes_of_copy(originals), mode=_mode_of_copy(originals))
    return name_of(copy)


async def _conflict_copies(files: Files, copy: str) -> list[KeyEntry]:
    """Return the current conflict copies that have the same original as the path `copy`."""
    stem = name_of(copy).partition(CONFLICT_MARK)[0]
    pages = files.pages(f"{parent_of(copy)}/{stem}{CONFLICT_MARK}", "/")
    return [entry async for page in pages for entry in page.entries if original_name(entry.key) == original_name(copy)]


def _mode_of_copy(originals: Sequence[KeyEntry]) -> int:
    """Return the strictest of the modes, or 0 for none."""
    modes = [each.mode for each in originals if each.mode]
    return reduce(operator.and_, modes) if modes else 0


def _attributes_of_copy(originals: Sequence[KeyEntry]) -> dict[str, str]:
    """Return the attributes that limit who may read: a private ACL, and the tags that a policy can test."""
    attributes: dict[str, str] = {}
    for each in originals:
        attributes |= inherited_acl(each.attributes)
        if TAGGING in each.attributes:
            attributes.setdefault(TAGGING, each.attributes[TAGGING])
    return attributes
