"""The S3 object operations: put, get, copy and delete, with conditions, ranges and versions."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import AsyncExitStack, aclosing, contextmanager, suppress

from dfs_core.client import (
    Client,
    DfsError,
    FileStored,
    FileVersion,
    KeyEntry,
    KeyNotFound,
    PeerUnreachable,
    Refused,
    Retrieval,
    VersionChanged,
    VersionLock,
    VersionNotFound,
)
from dfs_core.client.connections.connection import is_node_unreachable, repeated_requests
from dfs_core.gateway.http.transfer_buffers import TransferBuffers
from dfs_core.gateway.s3 import checksums, metadata
from dfs_core.gateway.s3.acls import PUBLIC_READ, PUBLIC_WRITE
from dfs_core.gateway.s3.buckets import NULL, Bucket, Buckets, acl_document, timestamp
from dfs_core.gateway.s3.delete_version import delete_version
from dfs_core.gateway.s3.errors import S3Error, not_implemented
from dfs_core.gateway.s3.key_mapping import IMPORTED, SOURCE_VERSION_ID, dfs_key, new_key, uploads_prefix
from dfs_core.gateway.s3.listing import Listings
from dfs_core.gateway.s3.null_markers import NullMarkers
from dfs_core.gateway.s3.object_lock import ObjectLocks, may_bypass, permitted_lock
from dfs_core.gateway.s3.pinned_content import check_pinned_content
from dfs_core.gateway.s3.public_access import PublicAccess
from dfs_core.gateway.s3.quotas import EarlyQuotaCheck
from dfs_core.gateway.s3.rclone_md5 import MD5_HEADER, is_rclone, md5_headers, without_md5
from dfs_core.gateway.s3.request import S3Request, S3Response, access_denied, s3_error
from dfs_core.gateway.s3.request_object_scope import extend_scope, without_taken_away
from dfs_core.gateway.s3.s3_xml import Value
from dfs_core.gateway.s3.tags import TAGGING, read_tags, tag_set, written_tags
from dfs_core.gateway.s3.upload_retry_buffer import ReplayBuffer
from dfs_core.limits import FILE_BYTES_MAX
from dfs_core.model.s3.object_acl import ACL, ACL_PERMISSION, inherited_acl
from dfs_core.model.s3.s3_versioning import original_number
from dfs_core.util.format import format_size

_DELETES_MAX = 1000
_FOLDER_MODE = 0o755
_SHORT_BYTES = 64 * 1024
_DOWNLOAD_BLOCK_BYTES = 1024 * 1024
_UPLOAD_BLOCK_BYTES = 512 * 1024  # each block costs a thread handoff and a message to the node


class Objects:
    """Handles the S3 operations that read, write, copy and delete objects."""

    def __init__(
        self,
        client: Client,
        buckets: Buckets,
        listings: Listings,
        public_access: PublicAccess,
        markers: NullMarkers,
        quotas: EarlyQuotaCheck,
        sends_md5s: bool,
    ) -> None:
        self._client, self._buckets, self._listings = client, buckets, listings
        self._public_access, self._markers = public_access, markers
        self.locks = ObjectLocks(client, buckets, self.find)
        self._replay_buffer = ReplayBuffer()
        self._quotas, self._sends_md5s = quotas, sends_md5s

    # -- resolving versions

    async def find(self, bucket: Bucket, key: str, version_id: str = "") -> KeyEntry:
        """Return the version `version_id` of an object, or its current version if no id is given.

        Raises S3Error if the version does not exist or is a delete marker.
        """
        if version_id:
            entry = await self._version(bucket, key, version_id)
            if entry.removed:
                headers = {"x-amz-delete-marker": "true", **bucket.id_header(entry)}
                raise S3Error("MethodNotAllowed", "This version is a delete marker", headers=headers)
            return entry
        return (await self._find_current(bucket, key))[0]

    async def _find_current(self, bucket: Bucket, key: str, *, small: bool = False) -> tuple[KeyEntry, bytes]:
        """Return the current version of an object, with its content if `Client.find` returns that."""
        try:
            return await self._client.find(dfs_key(bucket.name, key), small=small)
        except KeyNotFound:
            shown = await self._listings.visible_versions(bucket, key, 1) if bucket.spans else []
            marker_headers = {"x-amz-delete-marker": "true", **bucket.id_header(shown[0])} if shown else {}
            raise S3Error("NoSuchKey", "The specified key does not exist", {"Key": key}, marker_headers) from None

    async def _version(self, bucket: Bucket, key: str, version_id: str) -> KeyEntry:
        """Return the version with this id, which may be a delete marker. Raises S3Error if there is none."""
        stored = dfs_key(bucket.name, key)
        if version_id == NULL:
            if entries := await self._null_versions(bucket, key):
                return entries[0]
        elif not version_id.isascii() or not version_id.isdigit() or len(version_id) > 18:
            for entry in await self._listings.visible_versions(bucket, key):  # an imported version keeps its old id too
                if entry.attributes.get(SOURCE_VERSION_ID) == version_id:
                    return entry
            raise S3Error("InvalidArgument", "Invalid version id specified")
        elif bucket.has_id(int(version_id)):
            try:
                entries = (
                    await self._client.page_history(
                        stored, int(version_id) + 1, 1, hashes=True, in_bucket=bucket.is_renamed, latest_keys=True
                    )
                ).entries
            except KeyNotFound:
                entries = []
            if entries and entries[0].version == int(version_id) and await without_taken_away(entries):
                return entries[0]
        raise S3Error("NoSuchVersion", "The specified version does not exist", {"Key": key, "VersionId": version_id})

    async def _null_versions(self, bucket: Bucket, key: str) -> list[KeyEntry]:
        """Return the version that the id `null` names, followed by the older null versions that it has replaced.

        An import gives the source's null version an id. It also keeps the id `null`, until another version has that id.
        """
        versions = await self._listings.visible_versions(bucket, key)
        own = [entry for entry in versions if not bucket.has_id(entry.version)]
        has_markers = any(entry.removed and bucket.has_id(entry.version) for entry in versions)
        marker = await self._markers.read(dfs_key(bucket.name, key)) if has_markers else 0
        imported = [
            entry
            for entry in versions
            if (entry.version == marker if entry.removed else entry.attributes.get(SOURCE_VERSION_ID) == NULL)
        ]
        return own + [entry for entry in imported if not own or entry.version < own[0].version]

    # -- reading

    async def get(self, request: S3Request) -> S3Response:
        """Handle GetObject and HeadObject (GET and HEAD /bucket/key)."""
        bucket = await self._buckets.get(request.bucket)
        key, version_id = request.key, request.query.get("versionId", "")
        if request.public_kinds == frozenset(("OBJECTS",)):  # without list permission, do not reveal which keys exist
            try:
                await self.find(bucket, key)
            except S3Error:
                raise access_denied() from None
        if version_id:
            entry, content = await self.find(bucket, key, version_id), b""
        else:  # one request to the node returns the entry and, if it is small, the content
            is_whole = request.method == "GET" and "range" not in request.headers and "partNumber" not in request.query
            entry, content = await self._find_current(bucket, key, small=is_whole)
        async with AsyncExitStack() as opened:
            return await self._respond(request, bucket, entry, opened, content)

    async def get_top_level(self, request: S3Request) -> S3Response:
        """Handle GET and HEAD for a file that is in no bucket. `request.key` is its dfs key."""
        entry, _ = await self._client.find(request.key)
        return await self.get_entry(request, entry)

    async def get_entry(self, request: S3Request, entry: KeyEntry, content: bytes = b"") -> S3Response:
        """Handle GET and HEAD for a version that the caller has looked up, with its `content` if that is known."""
        async with AsyncExitStack() as opened:
            return await self._respond(request, Bucket(request.bucket, 0), entry, opened, content)

    async def _respond(
        self,
        request: S3Request,
        bucket: Bucket,
        entry: KeyEntry,
        opened: AsyncExitStack,
        content: bytes = b"",
    ) -> S3Response:
        """Build the GetObject or HeadObject response for the version `entry`.

        `content` is the whole object, if the node has already returned it. If the response is streamed, the stream
        takes over the resources in `opened`.
        """
        request.check_version(entry.version)
        check_pinned_content(request, entry)
        if request.public_kinds is not None:
            request.check_object_acl(await self._public_access.object_acl(bucket, entry))
        headers = metadata.headers_of(
            entry, checksums=request.headers.get("x-amz-checksum-mode", "").lower() == "enabled"
        )
        headers |= bucket.id_header(entry) | await self.locks.headers_of(bucket, entry)
        if not metadata.check_conditions(entry, request.headers):
            return S3Response(304, {name: headers[name] for name in ("etag", "last-modified")})
        headers |= metadata.response_overrides(request.query)
        span = await self._span(request, entry, headers)
        start, end = span or (0, entry.size)
        if span is not None:
            headers["content-range"] = f"bytes {start}-{end - 1}/{entry.size}"
            part_checksum = (
                metadata.checksum_of_part(entry, int(request.query["partNumber"]))
                if "partNumber" in request.query
                else {}
            )
            headers = {name: value for name, value in headers.items() if name not in checksums.HEADERS} | part_checksum
        if self._sends_md5s and is_rclone(request.headers):
            headers |= await md5_headers(self._client, entry, content)
        response = S3Response(206 if span is not None else 200, headers, size=end - start)
        if request.method == "GET" and end > start:
            if content:
                response.body = content[start:end]
                return response
            reading = self._client.retrieve_stream(entry.key, version=entry.version, start=start, end=end)
            retrieval = await opened.enter_async_context(reading)
            if retrieval.content:
                response.body = retrieval.content
            else:
                response.stream = self._blocks(retrieval, opened.pop_all())
        return response

    async def _blocks(self, retrieval: Retrieval, opened: AsyncExitStack) -> AsyncIterator[memoryview]:
        """Yield the blocks of a download. The last block is held back until the file's hash has been verified.

        If the node is lost during the download, the rest is read from another node.
        """
        entry, at, end = retrieval.entry, retrieval.start, retrieval.start + retrieval.length
        while True:
            try:
                buffers = opened.enter_context(TransferBuffers(_DOWNLOAD_BLOCK_BYTES))
                async with opened, aclosing(retrieval.views(buffers.block_bytes)) as blocks:  # type: ignore[type-var]
                    async for block in blocks:
                        yield block
                        at += len(block)
                return
            except PeerUnreachable as error:
                if not is_node_unreachable(error) or at == end:
                    raise
            opened = AsyncExitStack()
            rest = self._client.retrieve_stream(entry.key, version=entry.version, start=at, end=end)
            with repeated_requests():  # wait for a node, since a response that has begun cannot become an error
                retrieval = await opened.enter_async_context(rest)

    async def _span(self, request: S3Request, entry: KeyEntry, headers: dict[str, str]) -> tuple[int, int] | None:
        """Return the (start, end) that `partNumber` or the Range header selects, or None for the whole object.

        For a part of a multipart object, also add x-amz-mp-parts-count to the response `headers`.
        """
        if "partNumber" in request.query:
            number = request.number("partNumber", 0, 10_001)
            sizes = (await self._client.stat(entry.key, entry.version, holders=False)).parts or [entry.size]
            if not 0 < number <= len(sizes):
                raise S3Error("InvalidPartNumber", "The requested partnumber is not satisfiable")
            if len(sizes) > 1 or "-" in entry.attributes.get("etag", ""):
                headers["x-amz-mp-parts-count"] = str(len(sizes))
            start = sum(sizes[: number - 1])
            return (start, start + sizes[number - 1]) if entry.size else None
        text = request.headers.get("range", "")
        if_range = request.headers.get("if-range", "")
        if not text or (if_range and if_range not in (headers["etag"], headers["last-modified"])):
            return None
        return metadata.byte_range(text, entry.size)

    async def attributes(self, request: S3Request) -> S3Response:
        """Handle GetObjectAttributes (GET /bucket/key?attributes)."""
        bucket, entry = await self._find_target(request)
        wanted = {one.strip() for one in request.headers.get("x-amz-object-attributes", "").split(",")}
        if not wanted - {""}:
            raise S3Error("InvalidArgument", "x-amz-object-attributes must list at least one attribute")
        value: dict[str, Value] = {}
        if "ETag" in wanted:
            value["ETag"] = metadata.etag_of(entry).strip('"')
        checksum_values: dict[str, Value] = {
            checksums.ELEMENTS[header]: text
            for header, text in entry.attributes.items()
            if header in checksums.ELEMENTS
        }
        if "Checksum" in wanted and checksum_values:
            value["Checksum"] = checksum_values | {
                "ChecksumType": entry.attributes.get("x-amz-checksum-type", "FULL_OBJECT")
            }
        sizes = (await self._client.stat(entry.key, entry.version, holders=False)).parts
        if not sizes and "-" in entry.attributes.get("etag", ""):
            sizes = [entry.size]  # a multipart upload with a single part
        if "ObjectParts" in wanted and sizes:
            value["ObjectParts"] = _object_parts(request, entry, sizes)
        if "StorageClass" in wanted:
            value["StorageClass"] = metadata.storage_class(entry)
        if "ObjectSize" in wanted:
            value["ObjectSize"] = entry.size
        headers = {"last-modified": metadata.headers_of(entry, checksums=False)["last-modified"]}
        return S3Response.document("GetObjectAttributesResponse", value, headers | bucket.id_header(entry))

    async def _find_target(self, request: S3Request) -> tuple[Bucket, KeyEntry]:
        """Return the bucket and the object version that a request refers to."""
        bucket = await self._buckets.get(request.bucket)
        entry = await self.find(bucket, request.key, request.query.get("versionId", ""))
        request.check_version(entry.version)
        return bucket, entry

    async def get_acl(self, request: S3Request) -> S3Response:
        """Handle GetObjectAcl (GET /bucket/key?acl)."""
        acl = await self._public_access.object_acl(*await self._find_target(request))
        return acl_document({PUBLIC_READ: ["READ"], PUBLIC_WRITE: ["READ", "WRITE"]}.get(acl, []))

    async def get_tagging(self, request: S3Request) -> S3Response:
        """Handle GetObjectTagging (GET /bucket/key?tagging)."""
        bucket, entry = await self._find_target(request)
        return S3Response.document("Tagging", tag_set(entry.attributes), bucket.id_header(entry))

    async def restore(self, request: S3Request) -> S3Response:
        """Handle RestoreObject (POST /bucket/key?restore). This is a no-op: archived objects are always readable."""
        if request.body.size:
            wanted = await request.document("RestoreRequest")
            if wanted.all("SelectParameters") or wanted.all("OutputLocation"):
                raise not_implemented("Selecting from an archived object")
        _, entry = await self._find_target(request)
        if metadata.storage_class(entry) not in metadata.ARCHIVES:
            raise S3Error("InvalidObjectState", "Restore is not allowed for the object's current storage class")
        return S3Response()

    async def set_tagging(self, request: S3Request) -> S3Response:
        """Handle PutObjectTagging and DeleteObjectTagging (PUT and DELETE /bucket/key?tagging)."""
        deletes = request.method == "DELETE"
        tags = {} if deletes else read_tags(await request.document("Tagging"), "object")
        return await self.change(request, {TAGGING: written_tags(tags)}, 204 if deletes else 200)

    async def set_acl(self, request: S3Request, acl: str) -> S3Response:
        """Handle PutObjectAcl (PUT /bucket/key?acl)."""
        permission = "" if acl == "private" else request.headers[ACL_PERMISSION]
        return await self.change(request, {ACL: acl, ACL_PERMISSION: permission})

    async def change(self, request: S3Request, changes: Mapping[str, str], status: int = 200) -> S3Response:
        """Apply `changes` to the attributes of an object's current version. An empty value removes the attribute.

        Like any change, this creates a new version. It gets the same Object Lock settings as the previous one.
        """
        bucket = await self._buckets.get(request.bucket)
        version_id = request.query.get("versionId", "")
        entry = await self.find(bucket, request.key, version_id)
        request.check_version(entry.version)
        if version_id:
            named, entry = entry.version, await self.find(bucket, request.key)
            if named != original_number(entry.version, entry.attributes):
                raise not_implemented("Changing the tags or ACL of a noncurrent version")
        attributes = {name: text for name, text in {**entry.attributes, **changes}.items() if text}
        if attributes != entry.attributes:
            attributes.pop(IMPORTED, None)  # so that another import does not undo the change
            source = FileVersion(entry.key, entry.version)
            lock = await self.locks.lock_of(bucket, entry)
            with conditions():
                stored = await self._client.compose(
                    entry.key,
                    source,
                    mode=entry.mode,
                    mtime_ns=metadata.mtime_of(changes) if f"{metadata.META}mtime" in changes else entry.mtime_ns,
                    attributes=attributes,
                    expects=entry.version,
                    lock=lock,
                )
            return S3Response(status, headers=bucket.new_id_header(stored.version))
        return S3Response(status, headers=bucket.id_header(entry))

    # -- writing

    async def put(self, request: S3Request, more: Mapping[str, str] | None = None, *, mode: int = 0) -> S3Response:
        """Handle PutObject (PUT /bucket/key). S3 has no headers for the attributes in `more`, nor for `mode`."""
        metadata.check_supported(request.headers)
        bucket = await self._buckets.get(request.bucket)
        attributes = bucket.defaults | metadata.attributes_of(request.headers) | dict(more or {})
        lock = permitted_lock(request, bucket)
        if 0 <= request.body.size <= metadata.MD5_BYTES_MAX:  # compute the MD5 even if the client sent none
            request.body.add_digest("md5")
        stored = await self.store(request, bucket, new_key(bucket.name, request.key), attributes, lock=lock, mode=mode)
        headers = {"etag": f'"{attributes.get("etag") or metadata.opaque_etag(stored.hash)}"'}
        checksum_values = {name: value for name, value in attributes.items() if name in checksums.HEADERS}
        headers |= (
            checksum_values
            | ({"x-amz-checksum-type": "FULL_OBJECT"} if checksum_values else {})
            | metadata.encryption_of(attributes)
        )
        return S3Response(headers=headers | bucket.new_id_header(stored.version))

    async def store(
        self,
        request: S3Request,
        bucket: Bucket,
        key: str,
        attributes: dict[str, str],
        *,
        lock: VersionLock | None = None,
        mode: int = 0,
        on_block: Callable[[bytes], None] = lambda _: None,
    ) -> FileStored:
        """Store the request body under the dfs key `key`, and call `on_block` with each block.

        Once the body has been read, its ETag and checksum are added to `attributes`.
        """
        body = request.body
        if body.size > FILE_BYTES_MAX:
            raise S3Error("EntityTooLarge", f"A file can have at most {format_size(FILE_BYTES_MAX)}")
        if request.key.endswith("/"):
            mode = _FOLDER_MODE

        async def blocks() -> AsyncIterator[bytes]:
            async for block in body:
                on_block(block)
                yield block
            attributes.update(metadata.digest_attributes(body))

        expects = await self.expected_version(request, bucket)
        if "uploadId" in request.query:  # a part, for which the node knows no folder
            await self._quotas.check(dfs_key(bucket.name, request.key), body.size, part=key)
        elif body.size > _SHORT_BYTES:
            await self._quotas.check(key, body.size)
        if 0 <= body.size <= _SHORT_BYTES:  # read a short body first, so that the upload is a single message
            data = b"".join([block async for block in blocks()])
            with conditions():
                return await self._client.store(
                    key,
                    data,
                    mode=mode,
                    mtime_ns=metadata.mtime_of(attributes),
                    attributes=attributes,
                    expects=expects,
                    lock=lock,
                )
        with conditions(), TransferBuffers(_UPLOAD_BLOCK_BYTES) as buffers:
            body.block_bytes = buffers.block_bytes
            return await self._replay_buffer.send(
                blocks(),
                lambda sent: self._client.store_stream(
                    sent,
                    key,
                    size=body.size,
                    mode=mode,
                    mtime_ns=metadata.mtime_of(attributes),
                    attributes=attributes,
                    expects=expects,
                    lock=lock,
                ),
            )

    async def expected_version(self, request: S3Request, bucket: Bucket) -> int:
        """Check If-Match and If-None-Match for a write, and return the version number that the write depends on.

        The write may only be committed if that version is still current. Returns -1 if the write is unconditional, and
        0 if the object must not exist. Raises S3Error if a condition fails.
        """
        match, none_match = request.headers.get("if-match"), request.headers.get("if-none-match")
        if match is None and none_match is None:
            return -1
        try:
            entry = await self.find(bucket, request.key)
        except S3Error:
            if match is not None:
                raise
            return 0
        if (match is not None and not metadata.matches(match, metadata.etag_of(entry))) or (
            none_match is not None and metadata.matches(none_match, metadata.etag_of(entry))
        ):
            raise precondition_failed()
        return entry.version

    async def copy(self, request: S3Request) -> S3Response:
        """Handle CopyObject (PUT /bucket/key with x-amz-copy-source). The copy shares the source's chunks."""
        headers = request.headers
        metadata.check_supported(headers)
        bucket, source = await self._buckets.get(request.bucket), await self.source(request)
        entry, source_bucket = source
        directive = headers.get("x-amz-metadata-directive", "COPY").upper()
        if directive not in ("COPY", "REPLACE"):
            raise S3Error("InvalidArgument", "Unknown metadata directive")
        target = new_key(bucket.name, request.key)
        if entry.key == target and not metadata.changes_copy(headers):
            raise S3Error(
                "InvalidRequest",
                "This copy request is illegal because it is trying to copy an object to itself without changing the "
                "object's metadata, storage class, website redirect location or encryption attributes.",
            )
        tags = entry.attributes.get(TAGGING, "")
        attributes = metadata.inherited_attributes(entry.attributes)
        if directive == "REPLACE":
            own = {"etag", "x-amz-checksum-type", *checksums.HEADERS}
            if is_rclone(headers):
                own.add(MD5_HEADER)
                headers = without_md5(headers)
            attributes = {name: value for name, value in attributes.items() if name in own}
            attributes |= metadata.attributes_of(headers)
        else:
            attributes |= metadata.option_attributes(headers)
        attributes = bucket.defaults | inherited_acl(entry.attributes) | attributes | {metadata.COPIED: "1"}
        if tags and headers.get("x-amz-tagging-directive", "COPY").upper() == "COPY":
            attributes[TAGGING] = tags
        expects = await self.expected_version(request, bucket)
        replaces_source = entry.key == target and request.source is not None and not request.source.version_id
        if replaces_source and "x-amz-copy-source-if-match" in headers:
            expects = entry.version  # or the copy would undo a write that arrives after the source was checked
        lock = permitted_lock(request, bucket)

        async def copied() -> S3Response:
            with conditions():
                stored = await self._client.compose(
                    target,
                    [FileVersion(entry.key, entry.version)],
                    mode=entry.mode,
                    mtime_ns=metadata.mtime_of(attributes, entry.mtime_ns),
                    attributes=attributes,
                    expects=expects,
                    lock=lock,
                )
            result = (await self._client.stat(target, stored.version, holders=False)).entry
            value: dict[str, Value] = {"LastModified": timestamp(result.stored_ms), "ETag": metadata.etag_of(result)}
            sent = bucket.new_id_header(stored.version)
            if source_bucket.status:
                sent["x-amz-copy-source-version-id"] = source_bucket.id_of(entry)
            return S3Response.document("CopyObjectResult", value, sent)

        return S3Response(later=copied())

    async def source(self, request: S3Request) -> tuple[KeyEntry, Bucket]:
        """Return the source version of a copy request, and its bucket. `Authorizer` has already checked read access.

        Raises S3Error if the source does not exist or an x-amz-copy-source-if-* condition fails.
        """
        source = request.source
        assert source is not None
        bucket = await self._buckets.get(source.bucket)
        entry = await self.find(bucket, source.key, source.version_id)
        request.check_version(entry.version)
        if not metadata.check_conditions(entry, request.headers, "x-amz-copy-source-"):
            raise precondition_failed()
        return entry, bucket

    # -- deleting

    async def delete(self, request: S3Request) -> S3Response:
        """Handle DeleteObject (DELETE /bucket/key)."""
        if any(name in request.headers for name in ("x-amz-if-match-size", "x-amz-if-match-last-modified-time")):
            raise not_implemented("A delete condition other than If-Match")
        bucket = await self._buckets.get(request.bucket)
        version_id, match = request.query.get("versionId", ""), request.headers.get("if-match")
        is_marker, version = await self._remove(bucket, request.key, version_id, match, bypass=may_bypass(request))
        headers = {"x-amz-version-id": version} if version else {}
        return S3Response(204, headers | ({"x-amz-delete-marker": "true"} if is_marker else {}))

    async def _remove(
        self, bucket: Bucket, key: str, version_id: str, match: str | None, *, bypass: bool
    ) -> tuple[bool, str]:
        """Delete an object, or permanently delete its version `version_id`.

        Returns whether a delete marker was created or deleted, and the version id to report. If `match` is given, the
        object is deleted only if its current version has that ETag.
        """
        stored = dfs_key(bucket.name, key)
        if version_id and match is not None:
            raise not_implemented("A conditional delete of a specific version")
        if version_id and bucket.status:
            try:
                entry = await self._version(bucket, key, version_id)
            except S3Error as error:
                if error.code != "NoSuchVersion":
                    raise
                return False, version_id
            # The null versions that `entry` has replaced go first, so that none of them takes its place.
            replaced = await self._null_versions(bucket, key) if version_id == NULL else []
            for each in [*(old for old in reversed(replaced) if old.version < entry.version), entry]:
                await delete_version(self._client, bucket, each, bypass=bypass)
            return entry.removed, version_id
        if version_id not in ("", NULL):
            raise S3Error(
                "NoSuchVersion", "The specified version does not exist", {"Key": key, "VersionId": version_id}
            )
        if match is not None:
            await self._remove_matching(bucket, key, match)
        elif not await self._remove_current(stored) and bucket.status:
            await self._client.mark_removed(stored)  # S3 adds a delete marker even without a current version
        if not bucket.status:
            return False, ""
        return True, await self._newest_marker_id(bucket, stored)

    async def _remove_current(self, keys: str | list[str]) -> bool:
        """Delete the dfs keys `keys`, and return whether any existed. If the node is lost, finish on another node."""
        try:
            return bool((await self._client.remove(keys)).removed)
        except PeerUnreachable as error:
            if not is_node_unreachable(error):
                raise
            lost = error
        return any([await self._finish_removal(key, lost) for key in ([keys] if isinstance(keys, str) else keys)])

    async def _finish_removal(self, key: str, lost: PeerUnreachable) -> bool:
        """Finish deleting `key` after the connection to a node was lost in the middle of the deletion.

        Returns whether the key has any versions. The first attempt may have succeeded, and another client may have
        uploaded the key again since. If the history suggests that, keep the new version and raise `lost`, the
        connection error.
        """
        try:
            entries = (await self._client.page_history(key, 0, 2)).entries
        except KeyNotFound:
            return False
        if entries[0].removed:
            return True
        if entries[-1].removed:
            raise lost
        try:
            await self._client.mark_removed(key, entries[0].version)
        except (VersionChanged, Refused):
            raise lost from None
        return True

    async def _remove_matching(self, bucket: Bucket, key: str, match: str) -> None:
        """Delete an object if its ETag matches. Raises S3Error if it does not, or if the object changes concurrently.

        Removing a key cannot be made conditional on its version, but moving it can. So the object is moved to a hidden
        key and purged there.
        """
        entry = await self.find(bucket, key)
        stored = dfs_key(bucket.name, key)
        if entry.key != stored and (await self._client.page_history(stored, limit=1)).entries[0].key == stored:
            # The key itself is deleted; `find` returned the same name in another Unicode form.
            raise S3Error("NoSuchKey", "The specified key does not exist", {"Key": key})
        if not metadata.matches(match, metadata.etag_of(entry)):
            raise precondition_failed()
        hidden = f"{uploads_prefix(bucket.name)}{secrets.token_hex(16)}/removed"
        try:
            await self._client.move(entry.key, hidden, entry.version)
        except (Refused, VersionNotFound):
            raise S3Error(
                "ConditionalRequestConflict", "The object was changed by another request; try again"
            ) from None
        with suppress(DfsError):  # the object is deleted; the cluster purges leftovers after a week
            await self._client.remove(hidden, purge=True)

    async def _newest_marker_id(self, bucket: Bucket, stored: str) -> str:
        """Return the version id of a key's newest delete marker, or "" if it has none.

        The history is searched, because the key may have been uploaded again since it was deleted.
        """
        before = 0
        while entries := (await self._client.page_history(stored, before, 1)).entries:
            if entries[0].removed:
                return bucket.id_of(entries[0])
            before = entries[0].version
        return ""

    async def delete_many(self, request: S3Request) -> S3Response:
        """Handle DeleteObjects (POST /bucket?delete)."""
        bucket = await self._buckets.get(request.bucket)
        document = await request.document("Delete")
        wanted = [
            (each.get("Key"), each.get("VersionId"), each.get("ETag") if each.all("ETag") else None)
            for each in document.all("Object")
        ]
        if not 0 < len(wanted) <= _DELETES_MAX:
            raise S3Error("MalformedXML", f"A delete request must list 1 to {_DELETES_MAX} objects")
        if not all(key for key, *_ in wanted):  # an empty key would delete the bucket's own folder entry
            raise S3Error("MalformedXML", "Each object to delete needs a key")
        if any(each.get(name) for each in document.all("Object") for name in ("Size", "LastModifiedTime")):
            raise not_implemented("A delete condition other than ETag")
        may_delete = request.delete_check or request.may_delete
        extend_scope(dfs_key(bucket.name, key) for key, version, _ in wanted if may_delete(key, version))
        deleted: list[Value] = []
        errors: list[Value] = [
            {
                "Key": key,
                "VersionId": version,
                "Code": "AccessDenied",
                "Message": _refusal_to_delete(request, key, version),
            }
            for key, version, _ in wanted
            if not may_delete(key, version)
        ]
        wanted = [each for each in wanted if may_delete(*each[:2])]
        if not bucket.status and not any(version or match is not None for _, version, match in wanted):
            if wanted:
                await self._remove_current([dfs_key(bucket.name, key) for key, *_ in wanted])
            deleted = [{"Key": key} for key, *_ in wanted]
        else:
            slots = asyncio.Semaphore(16)

            bypass = may_bypass(request)

            async def one(key: str, version_id: str, match: str | None) -> None:
                async with slots:
                    try:
                        is_marker, version = await self._remove(bucket, key, version_id, match, bypass=bypass)
                    except (DfsError, S3Error) as error:
                        failure = error if isinstance(error, S3Error) else s3_error(error)
                        errors.append(
                            {"Key": key, "VersionId": version_id, "Code": failure.code, "Message": failure.text}
                        )
                        return
                done: dict[str, Value] = {"Key": key}
                if version_id:
                    done["VersionId"] = version_id
                if is_marker:
                    done |= {"DeleteMarker": True, "DeleteMarkerVersionId": version}
                deleted.append(done)

            await asyncio.gather(*(one(*each) for each in wanted))
        quiet = document.get("Quiet").lower() == "true"
        return S3Response.document("DeleteResult", {"Deleted": [] if quiet else deleted, "Error": errors})


@contextmanager
def conditions() -> Iterator[None]:
    """Turn a VersionChanged raised in the `with` block into the S3 error PreconditionFailed."""
    try:
        yield
    except VersionChanged:
        raise precondition_failed() from None


def _refusal_to_delete(request: S3Request, key: str, version_id: str) -> str:
    return (request.denial(key) if version_id else access_denied()).text


def precondition_failed() -> S3Error:
    return S3Error("PreconditionFailed", "At least one of the pre-conditions you specified did not hold")


def _object_parts(request: S3Request, entry: KeyEntry, sizes: list[int]) -> dict[str, Value]:
    after = request.headers.get("x-amz-part-number-marker", "0")
    max_parts = request.headers.get("x-amz-max-parts", "1000")
    if not all(text.isascii() and text.isdigit() and len(text) < 20 for text in (after, max_parts)):
        raise S3Error("InvalidArgument", "x-amz-max-parts and x-amz-part-number-marker must be numbers")
    first, end = int(after), min(int(after) + min(int(max_parts), 1000), len(sizes))
    parts: list[Value] = []
    for number in range(first + 1, end + 1):
        digest = metadata.checksum_of_part(entry, number)
        checksum_values = {checksums.ELEMENTS[header]: text for header, text in digest.items()}
        parts.append({"PartNumber": number, "Size": sizes[number - 1], **checksum_values})
    return {
        "PartsCount": len(sizes),
        "PartNumberMarker": first,
        "NextPartNumberMarker": end,
        "MaxParts": min(int(max_parts), 1000),
        "IsTruncated": end < len(sizes),
        "Part": parts,
    }
