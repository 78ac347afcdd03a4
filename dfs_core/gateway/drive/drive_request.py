"""A request to the drive after its login: its path, its body, and its conditions and lock tokens."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection

from aiohttp import web

from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.gateway.drive import dav_xml
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.files import Files, Item
from dfs_core.gateway.drive.if_header import Alternative, Term, parse_if
from dfs_core.gateway.drive.lock_tokens import adopted_lock
from dfs_core.gateway.drive.locks import Lock, Locks
from dfs_core.gateway.drive.login import PAGE_HEADER
from dfs_core.gateway.drive.paths import path_of
from dfs_core.gateway.drive.thumbnails import Thumbnails
from dfs_core.gateway.drive.unfilled_files import UnfilledFiles, unfilled_item
from dfs_core.gateway.s3.body import Body, Content
from dfs_core.gateway.s3.metadata import etag_of, etags_in, matches
from dfs_core.gateway.s3.server import RequestContent

READ_HEADERS = ("range", "if-range", "if-match", "if-none-match")


class _CheckedContent:
    """A body that calls `at_end` after its last byte, which is just before an upload is committed."""

    def __init__(self, content: Content, at_end: Callable[[], None]) -> None:
        self._content = content
        self._at_end = at_end

    async def readany(self) -> bytes:
        if not (block := await self._content.readany()):
            self._at_end()
        return block


class DriveRequest:
    def __init__(
        self,
        http: web.BaseRequest,
        files: Files,
        locks: Locks,
        unfilled: UnfilledFiles,
        thumbnails: Thumbnails | None = None,
        *,
        url: str = "",
        base: str = "",
    ) -> None:
        """Parse the path and the If header. Raises DriveError if one of them is malformed.

        For the visitor of a link, `url` replaces that of the request, and is relative to the folder `base`.
        """
        self.http, self.headers, self.files, self.locks = http, http.headers, files, locks
        self.permissions, self.user = files.permissions, files.permissions.access.name
        self.unfilled = unfilled
        self.content: Content = RequestContent(http)
        self.thumbnails = thumbnails or Thumbnails(enabled=False)
        url = url or http.raw_path.partition("?")[0]
        self._base = f"{base}/" if base else ""
        self.path = self._base + path_of(url)
        self._names_folder = url.endswith("/")
        self._alternatives = parse_if(self.headers.get("if", ""), self.path)
        self.if_match = self.headers.get("if-match")
        self.submitted: list[Lock] = []  # the locks of this key whose tokens the request has
        for each in self._alternatives:
            for term in each.terms:
                self.submit(term.token, each.path)

    def submit(self, token: str, path: str) -> None:
        """Add the lock of `token` to `submitted`, if it is this key's. An adopted lock must cover `path`."""
        if known := self.locks.find(token):
            if known.user == self.user:
                self.submitted.append(known)
        elif adopted := adopted_lock(token, path, self.permissions.access):
            self.submitted.append(adopted)

    def held_locks(self, path: str) -> list[Lock]:
        """Return the submitted locks that cover `path`."""
        return [lock for lock in self.submitted if lock.covers(path)]

    def shown_path(self, path: str) -> str:
        """Return a path as the sender may know it."""
        return path.split("/", self._base.count("/"))[-1]

    def passed(self, *names: str) -> dict[str, str]:
        """Return these headers for the S3 layer. Others, such as x-amz-acl, must not reach it."""
        return {name: ",".join(self.headers.getall(name)) for name in names if name in self.headers}

    def version_number(self, parameter: str) -> int:
        if not re.fullmatch(r"[0-9]{1,18}", text := self.http.query[parameter]):
            raise DriveError(400, f"The parameter {parameter} must be the number of a version.")
        return int(text)

    def body(self, at_end: Callable[[], None] = lambda: None) -> Body:
        headers = self.passed("content-length", "transfer-encoding", "content-md5")
        if "content-length" not in headers and (length := self.headers.get("x-expected-entity-length")):
            headers["content-length"] = length  # Finder ends a cancelled chunked body as if it were complete
        return Body(_CheckedContent(self.content, at_end), headers)

    async def document(self) -> bytes:
        """Return the XML body. Raises DriveError if it is too large, without reading it if its length is declared."""
        body, data = self.body(), b""
        if body.size <= dav_xml.BYTES_MAX:
            async for block in body:
                if len(data := data + block) > dav_xml.BYTES_MAX:
                    break
            else:
                return data
        raise DriveError(413, f"An XML body can have at most {dav_xml.BYTES_MAX} bytes.")

    def check_connected(self) -> None:
        """Raise ConnectionError if the client has left, so that a long listing ends early."""
        if self.http.transport is None:
            raise ConnectionError("the client disconnected")

    async def find(self, *, small: bool = False, unfilled: bool = False) -> Item | None:
        """Return the item at the path. A trailing slash selects the folder if S3 has given a file the same name.

        With `unfilled`, the item may be an unfilled file.
        """
        if self._names_folder:
            return await self.files.folder(self.path)
        return await self.files.find(self.path, small=small) or (await self.unfilled_file() if unfilled else None)

    async def existing(self, *, small: bool = False, unfilled: bool = False) -> Item:
        if (item := await self.find(small=small, unfilled=unfilled)) is None:
            raise DriveError(404)
        return item

    async def unfilled_file(self) -> Item | None:
        """Return this key's unfilled file at the path. A token stands in for a record that is gone."""
        if recorded := await self.unfilled.find(self.user, self.path):
            return recorded
        for lock in self.submitted:
            if lock.unfilled_s and lock.path == to_nfc(self.path):
                return unfilled_item(self.path, lock.unfilled_s)
        return None

    @property
    def is_from_page(self) -> bool:
        return PAGE_HEADER in self.headers

    @property
    def tests_etag(self) -> bool:
        """Whether the request has a condition on the ETag of its own file."""
        return bool(self._etag_terms()) or self.if_match is not None or "if-none-match" in self.headers

    @property
    def expected_etags(self) -> set[str]:
        """The ETags, without quotes, that the request expects its own file to have."""
        lists = [term.etag for term in self._etag_terms() if not term.is_negated]
        return etags_in(",".join([self.if_match or "", *lists])) - {"", "*"}

    async def check(self, item: Item | None, *changed: str, former_etags: Collection[str] = ()) -> None:
        """Raise DriveError unless the conditions hold, and the request has the tokens for the paths `changed`.

        `item` is what the key sees at the request's path. Call this only after the request has been authorized.
        A condition that expects one of `former_etags` holds as if `item` had it.
        """
        if self.if_match is not None and not _has_etag(item, self.if_match, former_etags):
            raise DriveError(412)
        none_match = self.headers.get("if-none-match")
        if none_match and item and not item.is_unfilled and _has_etag(item, none_match):
            raise DriveError(412)
        if self._alternatives and not any([await self._holds(each, item, former_etags) for each in self._alternatives]):
            raise DriveError(412, "The file has changed, or the lock token is not valid. Nothing was changed.")
        for path in changed:
            self.locks.check(path, self.submitted, below=True)

    def _etag_terms(self) -> list[Term]:
        return [term for each in self._alternatives if self._is_own(each) for term in each.terms if term.etag]

    def _is_own(self, alternative: Alternative) -> bool:
        return to_nfc(alternative.path) == to_nfc(self.path)

    async def _holds(self, alternative: Alternative, item: Item | None, former_etags: Collection[str]) -> bool:
        if not self._is_own(alternative) and any(term.etag for term in alternative.terms):
            item, former_etags = await self.files.file(alternative.path), ()
        tokens = {lock.token for lock in (*self.locks.on(alternative.path), *self.held_locks(alternative.path))}

        def is_true(term: Term) -> bool:
            if not term.etag:
                return (term.token in tokens) != term.is_negated
            return not _has_etag(item, term.etag) if term.is_negated else _has_etag(item, term.etag, former_etags)

        return all(map(is_true, alternative.terms))


def _has_etag(item: Item | None, wanted: str, former_etags: Collection[str] = ()) -> bool:
    if item is None:
        return False
    if item.entry is None:
        return wanted.strip() == "*"
    return any(matches(wanted, etag) for etag in (etag_of(item.entry), *former_etags))


def unchanged(item: Item | None) -> dict[str, str]:
    """Return the headers that make the commit of a write depend on the file still being as in `item`."""
    if item and item.entry and not item.is_unfilled:
        return {"if-match": etag_of(item.entry)}
    return {"if-none-match": "*"}
