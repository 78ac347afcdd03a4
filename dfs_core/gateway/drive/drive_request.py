"""A request to the drive after its login: its path, its body, and its conditions and lock tokens.

"The key" is the access key with which the sender has logged in. An *unfilled* file is a name that a LOCK has
reserved, and that no upload has filled yet (`unfilled_files.py`).
"""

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
_VERSION_NUMBER = re.compile(r"[0-9]{1,18}")  # fits into 64 bits


class _CheckedContent:
    """A body that calls `at_end` after its last byte, which is just before an upload is committed."""

    def __init__(self, content: Content, at_end: Callable[[], None]) -> None:
        self._content = content
        self._at_end = at_end

    async def readany(self) -> bytes:
        block = await self._content.readany()
        if not block:
            self._at_end()
        return block


class DriveRequest:
    """One request, with the files and locks on which it works."""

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
        self.http = http
        self.headers = http.headers
        self.files = files
        self.locks = locks
        self.permissions = files.permissions
        self.user = files.permissions.access.name
        self.unfilled = unfilled
        self.content: Content = RequestContent(http)
        self.thumbnails = thumbnails or Thumbnails(enabled=False)
        url = url or http.raw_path.partition("?")[0]
        self._base = f"{base}/" if base else ""
        self.path = self._base + path_of(url)
        self.names_folder = url.endswith("/")
        self._alternatives = parse_if(self.headers.get("if", ""), self.path)
        self.if_match = self.headers.get("if-match")
        self.submitted: list[Lock] = []  # the locks of this key whose tokens the request has
        for alternative in self._alternatives:
            for term in alternative.terms:
                self.submit(term.token, alternative.path)

    def submit(self, token: str, path: str) -> None:
        """Add the lock of `token` to `submitted`, if it is this key's.

        A lock that this gateway does not know is adopted from its token (`lock_tokens.py`), if it covers `path`.
        """
        if lock := self.locks.find(token):
            if lock.user == self.user:
                self.submitted.append(lock)
        elif adopted := adopted_lock(token, path, self.permissions.access):
            self.submitted.append(adopted)

    def held_locks(self, path: str) -> list[Lock]:
        """Return the submitted locks that cover `path`."""
        return [lock for lock in self.submitted if lock.covers(path)]

    def shown_path(self, path: str) -> str:
        """Return a path as the sender may know it: for the visitor of a link, without the folder `base`."""
        hidden_components = self._base.count("/")
        return path.split("/", hidden_components)[-1]

    def passed(self, *names: str) -> dict[str, str]:
        """Return these headers for the S3 layer. Others, such as x-amz-acl, must not reach it."""
        return {name: ",".join(self.headers.getall(name)) for name in names if name in self.headers}

    def version_number(self, parameter: str) -> int:
        text = self.http.query[parameter]
        if not _VERSION_NUMBER.fullmatch(text):
            raise DriveError(400, f"The parameter {parameter} must be the number of a version.")
        return int(text)

    def body(self, at_end: Callable[[], None] = lambda: None) -> Body:
        headers = self.passed("content-length", "transfer-encoding", "content-md5")
        expected_length = self.headers.get("x-expected-entity-length")
        if expected_length and "content-length" not in headers:
            headers["content-length"] = expected_length  # Finder ends a cancelled chunked body as if it were complete
        return Body(_CheckedContent(self.content, at_end), headers)

    async def document(self) -> bytes:
        """Return the XML body. Raises DriveError if it is too large, without reading it if its length is declared."""
        body = self.body()
        _check_document_size(body.size)
        data = b""
        async for block in body:
            data += block
            _check_document_size(len(data))
        return data

    def check_connected(self) -> None:
        """Raise ConnectionError if the client has left, so that a long listing ends early."""
        if self.http.transport is None:
            raise ConnectionError("the client disconnected")

    async def find(self, *, small: bool = False, unfilled: bool = False) -> Item | None:
        """Return the item at the path. A trailing slash selects the folder if S3 has given a file the same name.

        With `small`, a small file comes with its content. With `unfilled`, the item may be an unfilled file.
        """
        if self.names_folder:
            return await self.files.folder(self.path)
        if item := await self.files.find(self.path, small=small):
            return item
        if unfilled:
            return await self.unfilled_file()
        return None

    async def existing(self, *, small: bool = False, unfilled: bool = False) -> Item:
        item = await self.find(small=small, unfilled=unfilled)
        if item is None:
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
        from_if_header = [term.etag for term in self._etag_terms() if not term.is_negated]
        return etags_in(",".join([self.if_match or "", *from_if_header])) - {"", "*"}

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
        verdicts = [await self._holds(alternative, item, former_etags) for alternative in self._alternatives]
        if verdicts and not any(verdicts):
            raise DriveError(412, "The file has changed, or the lock token is not valid. Nothing was changed.")
        for path in changed:
            self.locks.check(path, self.submitted, below=True)

    def _etag_terms(self) -> list[Term]:
        """Return the terms of the If header that test the ETag of the request's own file."""
        own_alternatives = filter(self._is_own, self._alternatives)
        return [term for alternative in own_alternatives for term in alternative.terms if term.etag]

    def _is_own(self, alternative: Alternative) -> bool:
        return to_nfc(alternative.path) == to_nfc(self.path)

    async def _holds(self, alternative: Alternative, item: Item | None, former_etags: Collection[str]) -> bool:
        """Return whether all terms of one alternative of the If header hold. The arguments are those of `check`."""
        if not self._is_own(alternative) and any(term.etag for term in alternative.terms):
            item = await self.files.file(alternative.path)  # the terms are about another file
            former_etags = ()
        tokens = {lock.token for lock in (*self.locks.on(alternative.path), *self.held_locks(alternative.path))}

        def is_true(term: Term) -> bool:
            if not term.etag:
                has_token = term.token in tokens
                return not has_token if term.is_negated else has_token
            if term.is_negated:
                return not _has_etag(item, term.etag)
            return _has_etag(item, term.etag, former_etags)

        return all(map(is_true, alternative.terms))


def _check_document_size(size: int) -> None:
    if size > dav_xml.BYTES_MAX:
        raise DriveError(413, f"An XML body can have at most {dav_xml.BYTES_MAX} bytes.")


def _has_etag(item: Item | None, wanted: str, former_etags: Collection[str] = ()) -> bool:
    if item is None:
        return False
    if item.entry is None:  # a folder exists, but has no ETag
        return wanted.strip() == "*"
    return any(matches(wanted, etag) for etag in (etag_of(item.entry), *former_etags))


def unchanged(item: Item | None) -> dict[str, str]:
    """Return the headers that make the commit of a write depend on the file still being as in `item`."""
    if item and item.entry and not item.is_unfilled:
        return {"if-match": etag_of(item.entry)}
    return {"if-none-match": "*"}
