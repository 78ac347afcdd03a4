"""Copies the objects of a bucket, with all that the service says of them.

Each version that an import stores has a mark with the tag and the key that the object had. So a later run knows what it
has copied, what was changed there since, and what somebody has changed here, which stays.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections import Counter
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Mapping
from dataclasses import dataclass, field

from dfs_core.client import Client, DfsError, FileStored, FileVersion, KeyEntry, KeyNotFound, VersionChanged
from dfs_core.gateway import checksums
from dfs_core.gateway.buckets import Bucket
from dfs_core.gateway.errors import S3Error
from dfs_core.gateway.key_mapping import IMPORTED, VERSION_THERE, store_key
from dfs_core.gateway.metadata import ARCHIVES, MODIFIED, mtime_of, told
from dfs_core.gateway.object_lock import Locks, RequestedLock, told_lock, wanted_lock
from dfs_core.gateway.tags import TAGGING, tags_of
from dfs_core.s3_import.source import Content, ForeignBucket, Gone, SourceObject

AT_ONCE = 16
_SHORT_BYTES = 64 * 1024
_FOLDER_MODE = 0o755
_FROM = "dfs-imported-from"  # an attribute: the bucket
_OWN = {"etag", "x-amz-checksum-type", *checksums.HEADERS}  # attributes that say what the content is

Say = Callable[[str], None]


@dataclass
class Done:
    """What a run has done, and what it could not do."""

    copied: int = 0
    bytes: int = 0
    known: int = 0  # were here already
    described: int = 0  # of those: got other tags, metadata or locks
    kept: int = 0  # stay as they were changed here
    different: int = 0  # are not as they are there
    failed: int = 0
    removed: int = 0
    gone: int = 0  # were deleted there, and are still here
    untold: int = 0  # whose tags the service does not tell
    other_tag: int = 0  # whose tag there is not the MD5 of the content
    refused: Counter[str] = field(default_factory=Counter)  # reasons why objects cannot come, and how many
    examples: dict[str, str] = field(default_factory=dict)

    def refuse(self, key: str, why: str) -> None:
        self.refused[why] += 1
        self.examples.setdefault(why, key)


class Objects:
    def __init__(
        self,
        client: Client,
        locks: Locks,
        there: ForeignBucket,
        folder: str,
        say: Say,
        progress: Callable[[Done], None],
        *,
        replace: bool = False,
        delete: bool = False,
    ) -> None:
        """`folder`: where the objects go. `replace`: also what was changed here. `delete`: what an import stored and is
        gone there.
        """
        self._client, self._locks, self._there, self._folder = client, locks, there, folder
        self._say, self._progress, self._replace, self._delete = say, progress, replace, delete
        self.locked = False  # whether the other bucket has object lock
        self.bucket: Bucket | None = None  # the folder, if it is one
        self._places = asyncio.Semaphore(AT_ONCE)
        self._seen: set[int] = set()  # hashes of the keys there
        self.done = Done()

    # -- which objects there are

    async def survey(self) -> None:
        """Find out what cannot come."""
        async for page in self._there.objects():
            for found in page:
                if why := self.why_not(found):
                    self.done.refuse(found.key, why)

    def why_not(self, found: SourceObject) -> str:
        """Why an object cannot be copied; empty: it can."""
        if found.storage_class in ARCHIVES:
            return "archived there: restore them first"
        try:
            self.key_of(found.key)
        except S3Error:
            return "with a name that no file here can have"
        return ""

    def key_of(self, key: str) -> str:
        """The key in the store of an object. S3Error: there is none."""
        return store_key(self._folder, key)

    async def copy(self) -> None:
        """Copy all objects that are not here yet, or were changed there."""
        async for page in self._there.objects():
            self._seen.update(hash(found.key) for found in page)
            # The entry of the folder itself has the settings of a bucket.
            await self.together(self._one(found) for found in page if found.key and not self.why_not(found))

    async def together(self, tasks: Iterable[Coroutine[None, None, None]]) -> None:
        async def one(task: Coroutine[None, None, None]) -> None:
            async with self._places:
                await task
            self._progress(self.done)

        await asyncio.gather(*map(one, tasks))

    async def _one(self, found: SourceObject) -> None:
        try:
            await self._bring(found)
        except VersionChanged:
            self._keep(found, "changed")
        except Gone:
            self._seen.discard(hash(found.key))
        except (DfsError, S3Error, OSError) as error:
            self.fail(found, error)

    def fail(self, found: SourceObject, error: BaseException) -> None:
        self.done.failed += 1
        self._say(f"{found.key}: {(str(error).splitlines() or [type(error).__name__])[0][:300]}")

    def _keep(self, found: SourceObject, what: str) -> None:
        self.done.kept += 1
        self._say(f"{found.key}: was {what} here, so it stays as it is")

    async def _bring(self, found: SourceObject) -> None:
        here = await self.newest(self.key_of(found.key))
        if here is not None and is_same(here, found) and not _may_have_changed(here, found):
            self.done.known += 1
            await self.describe(here, found)
            return
        if here is not None and not self._replace and not is_import(here, found.key):
            self._keep(found, "deleted" if here.removed else "changed")
            return
        current = here.version if here is not None and not here.removed else 0
        if here is not None and is_import(here, found.key) and _has_content_of(here, found):
            await self._describe_anew(here, found)
            self.done.known += 1
        else:
            await self.store(found, current)

    async def newest(self, key: str) -> KeyEntry | None:
        """The newest version or removal. None: nothing was ever stored, or the last trace of it expired.

        The store also finds a key by the other Unicode normal form; S3 has two objects then.
        """
        try:
            (found,) = (await self._client.page_history(key, limit=1, hashes=True)).entries
        except KeyNotFound:
            return None
        return found if found.key == key else None

    # -- one object

    async def store(self, found: SourceObject, expects: int) -> FileStored:
        """Copy an object, with all that is known of it. VersionChanged: another version than `expects` is current."""
        content = await self._there.content(found)
        try:
            tags = await self._tags(found, content.headers)
            attributes = {**self._marks(found), **told(content.headers), **({TAGGING: tags} if tags else {})}
            blocks = self._checked(content, attributes)
            key, mode = self.key_of(found.key), _FOLDER_MODE if found.key.endswith("/") else 0
            mtime_ns = mtime_of(attributes, found.modified_ms * 1_000_000)
            size = int(content.headers.get("content-length", found.size))
            if size <= _SHORT_BYTES:
                data = b"".join([block async for block in blocks])
                stored = await self._client.store(
                    key, data, mode=mode, mtime_ns=mtime_ns, attributes=attributes, expects=expects
                )
            else:
                stored = await self._client.store_stream(
                    blocks,
                    key,
                    size=size,
                    mode=mode,
                    mtime_ns=mtime_ns,
                    attributes=attributes,
                    expects=expects,
                )
        finally:
            content.close()
        await self._locks.store(stored, self._lock(content.headers))
        self.done.copied += 1
        self.done.bytes += size
        return stored

    def _marks(self, found: SourceObject) -> dict[str, str]:
        version = {VERSION_THERE: found.version_id} if found.version_id else {}
        return {IMPORTED: _mark(found), _FROM: self._there.place, MODIFIED: str(found.modified_ms), **version}

    def _lock(self, headers: Mapping[str, str]) -> RequestedLock:
        """The lock that a new version gets: the one that it has there, or else the default of the bucket here."""
        if self.locked or self.bucket is None:
            return told_lock(headers)
        return wanted_lock({}, self.bucket)

    async def _tags(self, found: SourceObject, headers: Mapping[str, str]) -> str | None:
        text = await self._there.tags(found, headers)
        self.done.untold += text is None
        return text

    async def _checked(self, content: Content, attributes: dict[str, str]) -> AsyncIterator[bytes]:
        """The bytes. At their end, `attributes` gets their tag and their checksum. DfsError: this does not fit."""
        headers = content.headers
        md5, tag = hashlib.md5(usedforsecurity=False), headers.get("etag", "").strip('"')
        header = next((name for name in checksums.HEADERS if name in headers), "")
        of_parts = "-" in headers.get(header, "")
        hasher = checksums.hasher(checksums.HEADERS[header]) if header and not of_parts else None

        def take(block: bytes) -> None:
            md5.update(block)
            if hasher:
                hasher.update(block)

        async for block in content.blocks:
            if len(block) > _SHORT_BYTES:
                await asyncio.to_thread(take, block)
            else:
                take(block)
            yield block
        if hasher and checksums.encoded(hasher.digest()) != headers[header]:
            raise DfsError("its bytes do not have the checksum that the service has for them")
        if header:
            attributes[header] = headers[header]
            attributes["x-amz-checksum-type"] = "COMPOSITE" if of_parts else "FULL_OBJECT"
        if "-" in tag or md5.hexdigest() == tag:  # others are no MD5, or of an encrypted object
            attributes["etag"] = tag
        else:
            self.done.other_tag += 1

    # -- what is known of an object that is here already

    async def describe(self, here: KeyEntry, found: SourceObject) -> None:
        """Take over tags and locks, which change nothing else there."""
        if MODIFIED not in here.attributes:  # 0.7.0 has copied less
            await self._describe_anew(here, found)
            return
        headers = await self._headers(found)
        tags = await self._tags(found, headers)
        changed = tags is not None and tags_of({TAGGING: tags}) != tags_of(here.attributes)
        lock = told_lock(headers)
        if changed:
            attributes = {name: text for name, text in {**here.attributes, TAGGING: tags or ""}.items() if text}
            await self._replace_description(here, attributes, lock)
        elif self.locked and await self._relock(here, lock):
            self.done.described += 1

    async def _headers(self, found: SourceObject) -> Mapping[str, str]:
        answer = await self._there.head(found)
        if answer.status != 200:
            raise (Gone if answer.status == 404 else DfsError)(answer.why)
        return answer.headers

    async def _describe_anew(self, here: KeyEntry, found: SourceObject) -> None:
        """The object got other metadata there, and the same content."""
        headers = await self._headers(found)
        tags = await self._tags(found, headers)
        if tags is None:
            tags = here.attributes.get(TAGGING, "")
        kept = {name: text for name, text in here.attributes.items() if name in _OWN}
        attributes = {**kept, **self._marks(found), **told(headers), **({TAGGING: tags} if tags else {})}
        await self._replace_description(here, attributes, self._lock(headers))

    async def _replace_description(self, here: KeyEntry, attributes: Mapping[str, str], lock: RequestedLock) -> None:
        stored = await self._client.compose(
            here.key,
            FileVersion(here.key, here.version),
            mode=here.mode,
            mtime_ns=mtime_of(attributes, int(attributes.get(MODIFIED, here.mtime_ns // 1_000_000)) * 1_000_000),
            attributes=attributes,
            expects=here.version,
        )
        await self._locks.store(stored, lock)
        self.done.described += 1

    async def _relock(self, here: KeyEntry, lock: RequestedLock) -> bool:
        """Whether the lock was another one. One in compliance mode is never shortened."""
        found = await self._client.find_lock(here.version)
        until_ms = int(lock.until.timestamp() * 1000) if lock.until else 0
        mode = "" if lock.mode == "-" else lock.mode
        if (found.mode, found.until_ms, found.hold) == (mode, until_ms, lock.hold == 1):
            return False
        if found.mode == "compliance" and (mode != found.mode or until_ms < found.until_ms):
            return False
        await self._client.lock(here.key, here.version, mode, lock.until, hold=int(lock.hold == 1), bypass=True)
        return True

    # -- what is gone there

    async def look_for_gone(self) -> None:
        """Remove what an import stored and does not exist there any more, or count it."""
        after = ""
        while True:
            page = await self._client.page_keys(f"{self._folder}/", after, folders=True, hashes=True)
            candidates = [
                entry
                for entry in page.entries
                if is_import(entry, key := _key_there(entry)) and hash(key) not in self._seen
            ]
            await self.together(self._end(entry) for entry in candidates if self._is_in_place(entry))
            after = page.after
            if not after:
                return

    def _is_in_place(self, entry: KeyEntry) -> bool:
        """Whether it was imported from this bucket, and to this key: a copy has the same marks."""
        try:
            return entry.attributes.get(_FROM) == self._there.place and self.key_of(_key_there(entry)) == entry.key
        except S3Error:
            return False

    async def _end(self, entry: KeyEntry) -> None:
        found = SourceObject(_key_there(entry), 0, "", 0)
        try:
            if await self._there.exists(found.key):  # it has come since, or the listing has another order
                return
            if not self._delete:
                self.done.gone += 1
                return
            newest = await self.newest(entry.key)
            if newest is not None and newest.version == entry.version:
                await self._client.remove(entry.key)
                self.done.removed += 1
        except (DfsError, OSError) as error:
            self.fail(found, error)


def _mark(found: SourceObject) -> str:
    return f"{found.etag} {found.key}"


def _key_there(here: KeyEntry) -> str:
    return here.attributes.get(IMPORTED, "").partition(" ")[2]


def is_import(here: KeyEntry, key: str) -> bool:
    """Whether an import stored this version, of this object. What is moved or copied keeps its attributes."""
    return not here.removed and IMPORTED in here.attributes and _key_there(here) == key


def is_same(here: KeyEntry, found: SourceObject) -> bool:
    """Whether an import stored this version, and the object has not been changed there since."""
    if here.removed or here.size != found.size or here.attributes.get(IMPORTED) != _mark(found):
        return False
    known_ms = int(here.attributes.get(MODIFIED, here.mtime_ns // 1_000_000))  # 0.7.0 has the date there
    return abs(known_ms - found.modified_ms) <= 1


def _may_have_changed(here: KeyEntry, found: SourceObject) -> bool:
    """Whether the object was copied so soon that a change since may have the same date: some have whole seconds."""
    return not found.modified_ms % 1000 and here.stored_ms - found.modified_ms < 2000


def _has_content_of(here: KeyEntry, found: SourceObject) -> bool:
    tag = here.attributes.get(IMPORTED, "").partition(" ")[0]
    return found.names_content and here.size == found.size and tag == found.etag
