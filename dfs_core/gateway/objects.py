"""Objects: put, get, copy and delete, with conditions, ranges and versions."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import AsyncExitStack, aclosing, contextmanager, suppress
from functools import partial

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
    VersionNotFound,
)
from dfs_core.client.connection import concerns_all, lasting
from dfs_core.gateway import checksums, metadata
from dfs_core.gateway.acls import PUBLIC_READ, PUBLIC_WRITE
from dfs_core.gateway.buckets import NULL, Bucket, Buckets, acl_document, timestamp
from dfs_core.gateway.delete_version import forget_version
from dfs_core.gateway.errors import S3Error, not_offered
from dfs_core.gateway.key_mapping import IMPORTED, VERSION_THERE, new_key, store_key, uploads_into
from dfs_core.gateway.listing import Listings
from dfs_core.gateway.object_lock import Locks, may_bypass, wanted_lock
from dfs_core.gateway.replay_buffer import ReplayBuffer
from dfs_core.gateway.request import S3Request, S3Response, access_denied, from_any_node, s3_error
from dfs_core.gateway.request_scope import judged
from dfs_core.gateway.s3_xml import Value
from dfs_core.gateway.tags import TAGGING, read_tags, tag_set, written_tags

_DELETES_MAX = 1000
_FOLDER_MODE = 0o755
_SHORT_BYTES = 64 * 1024


class Objects:
    def __init__(self, client: Client, buckets: Buckets, listings: Listings) -> None:
        self._client, self._buckets, self._listings = client, buckets, listings
        self.locks = Locks(client, buckets, self.find)
        self._resending = ReplayBuffer()

    # -- which version is meant

    async def find(self, bucket: Bucket, key: str, version_id: str = "") -> KeyEntry:
        """The version that is meant, which is no removal. S3Error: there is none."""
        if version_id:
            entry = await self._version(bucket, key, version_id)
            if entry.removed:
                headers = {"x-amz-delete-marker": "true", **bucket.id_header(entry.version)}
                raise S3Error("MethodNotAllowed", "This version is a delete marker", headers=headers)
            return entry
        try:
            return (await self._client.find(store_key(bucket.name, key)))[0]
        except KeyNotFound:
            shown = await self._listings.shown_versions(bucket, key) if bucket.spans else []
            removal = {"x-amz-delete-marker": "true", **bucket.id_header(shown[0].version)} if shown else {}
            raise S3Error("NoSuchKey", "The specified key does not exist", {"Key": key}, removal) from None

    async def _version(self, bucket: Bucket, key: str, version_id: str) -> KeyEntry:
        """The version with this id, which may be a removal."""
        stored = store_key(bucket.name, key)
        if version_id == NULL:
            for entry in await self._listings.shown_versions(bucket, key):
                if not bucket.has_id(entry.version):
                    return entry
        elif not version_id.isascii() or not version_id.isdigit() or len(version_id) > 18:
            for entry in await self._listings.shown_versions(bucket, key):  # programs may know it from there
                if entry.attributes.get(VERSION_THERE) == version_id:
                    return entry
            raise S3Error("InvalidArgument", "Invalid version id specified")
        elif bucket.has_id(int(version_id)):
            try:
                entries = (await self._client.page_history(stored, int(version_id) + 1, 1, hashes=True)).entries
            except KeyNotFound:
                entries = []
            if entries and entries[0].version == int(version_id):
                return entries[0]
        raise S3Error("NoSuchVersion", "The specified version does not exist", {"Key": key, "VersionId": version_id})

    # -- reading

    async def get(self, request: S3Request) -> S3Response:
        """GET and HEAD /bucket/key"""
        bucket = await self._buckets.get(request.bucket)
        key, version_id = request.key, request.query.get("versionId", "")
        if request.anyone == frozenset(("OBJECTS",)):  # who may not list learns nothing of other keys
            try:
                await self.find(bucket, key)
            except S3Error:
                raise access_denied() from None
        headers = request.headers
        simple = (
            request.method == "GET" and not version_id and "range" not in headers and "partNumber" not in request.query
        )
        async with AsyncExitStack() as opened:
            if simple:  # one question to the node answers it all
                try:
                    entry, content = await self._client.find(store_key(bucket.name, key), small=True)
                except KeyNotFound:
                    await self.find(bucket, key)
                    raise
                return await self._answer(request, bucket, entry, opened, content)
            return await self._answer(request, bucket, await self.find(bucket, key, version_id), opened)

    async def _answer(
        self,
        request: S3Request,
        bucket: Bucket,
        entry: KeyEntry,
        opened: AsyncExitStack,
        content: bytes = b"",
    ) -> S3Response:
        """The answer for a version. `content`: all of it, if that is known already. What is in `opened` goes over to
        its stream, if it has one.
        """
        request.may_use_version(entry.version)
        request.may_read(entry.attributes.get(metadata.ACL, ""))
        headers = metadata.headers_of(
            entry, checksums=request.headers.get("x-amz-checksum-mode", "").lower() == "enabled"
        )
        headers |= bucket.id_header(entry.version) | await self.locks.headers_of(bucket, entry)
        if not metadata.check_conditions(entry, request.headers):
            return S3Response(304, {name: headers[name] for name in ("etag", "last-modified")})
        headers |= metadata.overridden(request.query)
        span = await self._span(request, entry, headers)
        start, end = span or (0, entry.size)
        if span is not None:
            headers["content-range"] = f"bytes {start}-{end - 1}/{entry.size}"
            kept = (
                metadata.checksum_of_part(entry, int(request.query["partNumber"]))
                if "partNumber" in request.query
                else {}
            )
            headers = {name: value for name, value in headers.items() if name not in checksums.HEADERS} | kept
        answer = S3Response(206 if span is not None else 200, headers, size=end - start)
        if request.method == "GET" and end > start:
            if content:
                answer.body = content[start:end]
                return answer
            reading = self._client.retrieve_stream(entry.key, version=entry.version, start=start, end=end)
            retrieval = await opened.enter_async_context(reading)
            if retrieval.content:
                answer.body = retrieval.content
            else:
                answer.stream = self._blocks(retrieval, opened.pop_all())
        return answer

    async def _blocks(self, retrieval: Retrieval, opened: AsyncExitStack) -> AsyncIterator[memoryview]:
        """The bytes; the last block only once the hash of the file was found right.

        If the node ends meanwhile, another one sends the rest.
        """
        entry, at, end = retrieval.entry, retrieval.start, retrieval.start + retrieval.length
        while True:
            try:
                async with opened, aclosing(retrieval.views()) as blocks:  # type: ignore[type-var]
                    async for block in blocks:
                        yield block
                        at += len(block)
                return
            except PeerUnreachable as error:
                if not concerns_all(error) or at == end:
                    raise
            opened = AsyncExitStack()
            rest = partial(self._client.retrieve_stream, entry.key, version=entry.version, start=at, end=end)
            retrieval = await lasting(lambda: opened.enter_async_context(rest()))  # noqa: B023 - called at once

    async def _span(self, request: S3Request, entry: KeyEntry, headers: dict[str, str]) -> tuple[int, int] | None:
        """The requested bytes; None: all."""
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
        """GET /bucket/key?attributes"""
        bucket, entry = await self._named(request)
        wanted = {one.strip() for one in request.headers.get("x-amz-object-attributes", "").split(",")}
        if not wanted - {""}:
            raise S3Error("InvalidArgument", "x-amz-object-attributes must name what is wanted")
        value: dict[str, Value] = {}
        if "ETag" in wanted:
            value["ETag"] = metadata.etag_of(entry).strip('"')
        sums: dict[str, Value] = {
            checksums.ELEMENTS[header]: text
            for header, text in entry.attributes.items()
            if header in checksums.ELEMENTS
        }
        if "Checksum" in wanted and sums:
            value["Checksum"] = sums | {"ChecksumType": entry.attributes.get("x-amz-checksum-type", "FULL_OBJECT")}
        sizes = (await self._client.stat(entry.key, entry.version, holders=False)).parts
        if not sizes and "-" in entry.attributes.get("etag", ""):
            sizes = [entry.size]  # an upload of one part
        if "ObjectParts" in wanted and sizes:
            value["ObjectParts"] = _object_parts(request, entry, sizes)
        if "StorageClass" in wanted:
            value["StorageClass"] = metadata.storage_class(entry)
        if "ObjectSize" in wanted:
            value["ObjectSize"] = entry.size
        headers = {"last-modified": metadata.headers_of(entry, checksums=False)["last-modified"]}
        return S3Response.document("GetObjectAttributesResponse", value, headers | bucket.id_header(entry.version))

    async def _named(self, request: S3Request) -> tuple[Bucket, KeyEntry]:
        """The version that a request names, and its bucket."""
        bucket = await self._buckets.get(request.bucket)
        entry = await self.find(bucket, request.key, request.query.get("versionId", ""))
        request.may_use_version(entry.version)
        return bucket, entry

    async def get_acl(self, request: S3Request) -> S3Response:
        """GET /bucket/key?acl"""
        _, entry = await self._named(request)
        acl = entry.attributes.get(metadata.ACL, "")
        return acl_document({PUBLIC_READ: ["READ"], PUBLIC_WRITE: ["READ", "WRITE"]}.get(acl, []))

    async def get_tagging(self, request: S3Request) -> S3Response:
        """GET /bucket/key?tagging"""
        bucket, entry = await self._named(request)
        return S3Response.document("Tagging", tag_set(entry.attributes), bucket.id_header(entry.version))

    async def restore(self, request: S3Request) -> S3Response:
        """POST /bucket/key?restore. There is nothing to do: archived objects can be read like all others."""
        if request.body.size:
            wanted = await request.document("RestoreRequest")
            if wanted.all("SelectParameters") or wanted.all("OutputLocation"):
                raise not_offered("Selecting from an archived object")
        _, entry = await self._named(request)
        if metadata.storage_class(entry) not in metadata.ARCHIVES:
            raise S3Error("InvalidObjectState", "Restore is not allowed for the object's current storage class")
        return S3Response()

    async def set_tagging(self, request: S3Request) -> S3Response:
        """PUT and DELETE /bucket/key?tagging"""
        deletes = request.method == "DELETE"
        tags = {} if deletes else read_tags(await request.document("Tagging"), "object")
        return await self.change(request, {TAGGING: written_tags(tags)}, 204 if deletes else 200)

    async def set_acl(self, request: S3Request, acl: str) -> S3Response:
        """PUT /bucket/key?acl"""
        return await self.change(request, {metadata.ACL: acl})

    async def change(self, request: S3Request, changes: Mapping[str, str], status: int = 200) -> S3Response:
        """Change attributes of an object; empty ones are removed. This makes a new version, as any change.

        It is locked like the one before.
        """
        bucket = await self._buckets.get(request.bucket)
        version_id = request.query.get("versionId", "")
        entry = await self.find(bucket, request.key, version_id)
        request.may_use_version(entry.version)
        if version_id and entry.version != (await self.find(bucket, request.key)).version:
            raise not_offered("Changing what is known of an older version")
        attributes = {name: text for name, text in {**entry.attributes, **changes}.items() if text}
        if attributes != entry.attributes:
            attributes.pop(IMPORTED, None)  # so that another import does not undo the change
            source = FileVersion(entry.key, entry.version)
            lock = await self.locks.of(bucket, entry)
            with conditions():
                stored = await self._client.compose(
                    entry.key,
                    source,
                    mode=entry.mode,
                    mtime_ns=entry.mtime_ns,
                    attributes=attributes,
                    expects=entry.version,
                )
            await self.locks.store(stored, lock)
            return S3Response(status, headers=bucket.new_id_header(stored.version))
        return S3Response(status, headers=bucket.id_header(entry.version))

    # -- writing

    async def put(self, request: S3Request) -> S3Response:
        """PUT /bucket/key"""
        metadata.check_offered(request.headers)
        bucket = await self._buckets.get(request.bucket)
        attributes = bucket.defaults | metadata.attributes_of(request.headers)
        lock = wanted_lock(request.headers, bucket)
        if 0 <= request.body.size <= metadata.MD5_BYTES_MAX:  # although the client sent none
            request.body.also("md5")
        stored = await self.store(request, bucket, new_key(bucket.name, request.key), attributes)
        await self.locks.store(stored, lock)
        headers = {"etag": f'"{attributes.get("etag") or metadata.opaque_etag(stored.hash)}"'}
        sums = {name: value for name, value in attributes.items() if name in checksums.HEADERS}
        headers |= sums | ({"x-amz-checksum-type": "FULL_OBJECT"} if sums else {}) | metadata.encryption_of(attributes)
        return S3Response(headers=headers | bucket.new_id_header(stored.version))

    async def store(
        self,
        request: S3Request,
        bucket: Bucket,
        key: str,
        attributes: dict[str, str],
        *,
        seen: Callable[[bytes], None] = lambda _: None,
    ) -> FileStored:
        """Store the body of the request; `attributes` gets what is known at its end. `seen` gets each block."""
        body = request.body

        async def blocks() -> AsyncIterator[bytes]:
            async for block in body:
                seen(block)
                yield block
            attributes.update(metadata.facts_of_body(body))

        expects = await self.expected(request, bucket)
        if 0 <= body.size <= _SHORT_BYTES:  # its digests are known before the store, which is then one message
            data = b"".join([block async for block in blocks()])
            with conditions():
                return await self._client.store(
                    key,
                    data,
                    mode=_FOLDER_MODE if request.key.endswith("/") else 0,
                    mtime_ns=metadata.mtime_of(attributes),
                    attributes=attributes,
                    expects=expects,
                )
        with conditions():
            return await self._resending.send(
                blocks(),
                lambda sent: self._client.store_stream(
                    sent,
                    key,
                    size=body.size,
                    mode=_FOLDER_MODE if request.key.endswith("/") else 0,
                    mtime_ns=metadata.mtime_of(attributes),
                    attributes=attributes,
                    expects=expects,
                ),
            )

    async def expected(self, request: S3Request, bucket: Bucket) -> int:
        """Which version must be current for the conditions of a write: -1 any, 0 none. S3Error: it is not."""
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
        """PUT /bucket/key with x-amz-copy-source: no byte is moved."""
        headers = request.headers
        metadata.check_offered(headers)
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
        attributes = metadata.copied(entry.attributes)
        if directive == "REPLACE":
            own = {"etag", "x-amz-checksum-type", *checksums.HEADERS}
            attributes = {name: value for name, value in attributes.items() if name in own}
            attributes |= metadata.attributes_of(headers)
        else:
            attributes |= metadata.choices_of(headers)
        attributes = bucket.defaults | attributes | {metadata.COPIED: "1"}
        if tags and headers.get("x-amz-tagging-directive", "COPY").upper() == "COPY":
            attributes[TAGGING] = tags
        expects, lock = await self.expected(request, bucket), wanted_lock(headers, bucket)

        async def copied() -> S3Response:
            with conditions():
                stored = await from_any_node(
                    lambda: self._client.compose(
                        target,
                        [FileVersion(entry.key, entry.version)],
                        mode=entry.mode,
                        mtime_ns=metadata.mtime_of(attributes, entry.mtime_ns),
                        attributes=attributes,
                        expects=expects,
                    )
                )
            await self.locks.store(stored, lock)
            result = (await self._client.stat(target, stored.version, holders=False)).entry
            value: dict[str, Value] = {"LastModified": timestamp(result.stored_ms), "ETag": metadata.etag_of(result)}
            sent = bucket.new_id_header(stored.version)
            if source_bucket.status:
                sent["x-amz-copy-source-version-id"] = source_bucket.id_of(entry.version)
            return S3Response.document("CopyObjectResult", value, sent)

        return S3Response(later=copied())

    async def source(self, request: S3Request) -> tuple[KeyEntry, Bucket]:
        """The version that a copy is made of, and its bucket. `Rights` has found that it may be read."""
        source = request.source
        assert source is not None
        bucket = await self._buckets.get(source.bucket)
        entry = await self.find(bucket, source.key, source.version_id)
        request.may_use_version(entry.version)
        if not metadata.check_conditions(entry, request.headers, "x-amz-copy-source-"):
            raise precondition_failed()
        return entry, bucket

    # -- deleting

    async def delete(self, request: S3Request) -> S3Response:
        """DELETE /bucket/key"""
        if any(name in request.headers for name in ("x-amz-if-match-size", "x-amz-if-match-last-modified-time")):
            raise not_offered("A condition for deleting other than If-Match")
        bucket = await self._buckets.get(request.bucket)
        version_id, match = request.query.get("versionId", ""), request.headers.get("if-match")
        removal, version = await self._remove(bucket, request.key, version_id, match, bypass=may_bypass(request))
        headers = {"x-amz-version-id": version} if version else {}
        return S3Response(204, headers | ({"x-amz-delete-marker": "true"} if removal else {}))

    async def _remove(
        self, bucket: Bucket, key: str, version_id: str, match: str | None, *, bypass: bool
    ) -> tuple[bool, str]:
        """Remove a key, or one version for ever. Whether a removal was made or deleted, and the id of the version.

        `match`: only if the current version has this tag.
        """
        stored = store_key(bucket.name, key)
        if version_id and match is not None:
            raise not_offered("A condition for deleting a version")
        if version_id and bucket.status:
            try:
                entry = await self._version(bucket, key, version_id)
            except S3Error as error:
                if error.code != "NoSuchVersion":
                    raise
                return False, version_id
            await forget_version(self._client, bucket, entry, bypass=bypass)
            return entry.removed, version_id
        if version_id not in ("", NULL):
            raise S3Error(
                "NoSuchVersion", "The specified version does not exist", {"Key": key, "VersionId": version_id}
            )
        if match is not None:
            await self._remove_matching(bucket, key, match)
        elif not await self._remove_current(stored) and not (bucket.status and await self._mark(stored)):
            return False, ""
        if not bucket.status:
            return False, ""
        return True, await self._newest_removal(bucket, stored)

    async def _remove_current(self, keys: str | list[str]) -> bool:
        """Whether there was something to remove. If the node is lost meanwhile, another one goes on."""
        try:
            return bool((await self._client.remove(keys)).removed)
        except PeerUnreachable as error:
            if not concerns_all(error):
                raise
            lost = error
        return any([await self._finish_removal(key, lost) for key in ([keys] if isinstance(keys, str) else keys)])

    async def _finish_removal(self, key: str, lost: PeerUnreachable) -> bool:
        """Remove a key that a lost node may have removed, but nothing that was stored since. `lost` is raised if it is
        unknown which of them is there.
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

    async def _mark(self, stored: str) -> bool:
        """Add a removal to a key that has no content. False: a node runs an older dfs."""
        try:
            await self._client.mark_removed(stored)
        except Refused as error:
            if error.reason not in ("level", "version"):
                raise
            return False
        return True

    async def _remove_matching(self, bucket: Bucket, key: str, match: str) -> None:
        """Remove a key if its tag matches. S3Error: it does not, or another request was faster.

        The log removes a certain version only together with moving it, so it goes to a hidden key that is then purged.
        """
        entry = await self.find(bucket, key)
        stored = store_key(bucket.name, key)
        if entry.key != stored and (await self._client.page_history(stored, limit=1)).entries[0].key == stored:
            raise S3Error("NoSuchKey", "The specified key does not exist", {"Key": key})  # only another Unicode form is
        if not metadata.matches(match, metadata.etag_of(entry)):
            raise precondition_failed()
        hidden = f"{uploads_into(bucket.name)}{secrets.token_hex(16)}/removed"
        try:
            await self._client.move(entry.key, hidden, entry.version)
        except (Refused, VersionNotFound):
            raise S3Error("ConditionalRequestConflict", "The object was changed meanwhile; try again") from None
        with suppress(DfsError):  # it is removed; the cluster purges what is left here after a week
            await self._client.remove(hidden, purge=True)

    async def _newest_removal(self, bucket: Bucket, stored: str) -> str:
        """Its id. Others may have stored newer versions since."""
        before = 0
        while entries := (await self._client.page_history(stored, before, 1)).entries:
            if entries[0].removed:
                return bucket.id_of(entries[0].version)
            before = entries[0].version
        return ""

    async def delete_many(self, request: S3Request) -> S3Response:
        """POST /bucket?delete"""
        bucket = await self._buckets.get(request.bucket)
        document = await request.document("Delete")
        wanted = [
            (each.get("Key"), each.get("VersionId"), each.get("ETag") if each.all("ETag") else None)
            for each in document.all("Object")
        ]
        if not 0 < len(wanted) <= _DELETES_MAX:
            raise S3Error("MalformedXML", f"A request deletes 1 to {_DELETES_MAX} objects")
        if not all(key for key, *_ in wanted):  # it would be the bucket's own entry
            raise S3Error("MalformedXML", "Each object to delete needs a key")
        if any(each.get(name) for each in document.all("Object") for name in ("Size", "LastModifiedTime")):
            raise not_offered("A condition for deleting other than ETag")
        may_delete = request.deletes or request.may_delete
        judged(store_key(bucket.name, key) for key, version, _ in wanted if may_delete(key, version))
        deleted: list[Value] = []
        errors: list[Value] = [
            {"Key": key, "VersionId": version, "Code": "AccessDenied", "Message": "Access Denied"}
            for key, version, _ in wanted
            if not may_delete(key, version)
        ]
        wanted = [each for each in wanted if may_delete(*each[:2])]
        if not bucket.status and not any(version or match is not None for _, version, match in wanted):
            if wanted:
                await self._remove_current([store_key(bucket.name, key) for key, *_ in wanted])
            deleted = [{"Key": key} for key, *_ in wanted]
        else:
            at_once = asyncio.Semaphore(16)

            bypass = may_bypass(request)

            async def one(key: str, version_id: str, match: str | None) -> None:
                async with at_once:
                    try:
                        removal, version = await self._remove(bucket, key, version_id, match, bypass=bypass)
                    except (DfsError, S3Error) as error:
                        failure = error if isinstance(error, S3Error) else s3_error(error)
                        errors.append(
                            {"Key": key, "VersionId": version_id, "Code": failure.code, "Message": failure.text}
                        )
                        return
                done: dict[str, Value] = {"Key": key}
                if version_id:
                    done["VersionId"] = version_id
                if removal:
                    done |= {"DeleteMarker": True, "DeleteMarkerVersionId": version}
                deleted.append(done)

            await asyncio.gather(*(one(*each) for each in wanted))
        quiet = document.get("Quiet").lower() == "true"
        return S3Response.document("DeleteResult", {"Deleted": [] if quiet else deleted, "Error": errors})


@contextmanager
def conditions() -> Iterator[None]:
    """Convert VersionChanged to the S3 error of a failed condition."""
    try:
        yield
    except VersionChanged:
        raise precondition_failed() from None


def precondition_failed() -> S3Error:
    return S3Error("PreconditionFailed", "At least one of the pre-conditions you specified did not hold")


def _object_parts(request: S3Request, entry: KeyEntry, sizes: list[int]) -> dict[str, Value]:
    after = request.headers.get("x-amz-part-number-marker", "0")
    most = request.headers.get("x-amz-max-parts", "1000")
    if not (after.isascii() and after.isdigit() and most.isascii() and most.isdigit()):
        raise S3Error("InvalidArgument", "x-amz-max-parts and x-amz-part-number-marker must be numbers")
    first, end = int(after), min(int(after) + min(int(most), 1000), len(sizes))
    parts: list[Value] = []
    for number in range(first + 1, end + 1):
        digest = metadata.checksum_of_part(entry, number)
        sums = {checksums.ELEMENTS[header]: text for header, text in digest.items()}
        parts.append({"PartNumber": number, "Size": sizes[number - 1], **sums})
    return {
        "PartsCount": len(sizes),
        "PartNumberMarker": first,
        "NextPartNumberMarker": end,
        "MaxParts": min(int(most), 1000),
        "IsTruncated": end < len(sizes),
        "Part": parts,
    }
