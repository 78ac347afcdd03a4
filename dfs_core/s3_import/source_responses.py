"""Interpret the responses of an import's source: its documents, its errors, and the answers that mean "there is none".

A response counts as an absence only if it is an S3 error document that says so. A proxy in front of the service also
sends 200, 403 and 404, and an import that believed it would remove objects and settings here.
"""

from __future__ import annotations

import html
import re
from collections.abc import Mapping
from typing import NamedTuple

from dfs_core.errors import DfsError
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.s3_xml import Element, read
from dfs_core.util.service_words import quoted, reason_in

_ROOT = re.compile(rb"(?:\xef\xbb\xbf)?\s*(?:<\?xml[^>]*>\s*)?<(?:!DOCTYPE\s+)?(?:[\w.-]+:)?([\w.-]+)", re.IGNORECASE)
_INVALID_IN_XML = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f]|&#x(?:[0-8bcef]|1[0-9a-f]);", re.IGNORECASE)
_NOT_FOUND = re.compile(r"NoSuch\w+|\w*NotFound\w*")
_UNSUPPORTED = ("NotImplemented", "XNotImplemented", "MethodNotAllowed", "UnsupportedOperation", "NotSupported")
_THROTTLED = ("SlowDown", "RequestTimeout", "RequestLimitExceeded", "Throttling", "ServiceUnavailable")
_WRONG_SECRET = "the source rejects the secret key: check AWS_SECRET_ACCESS_KEY"
_UNKNOWN_KEY = "the source does not know the access key: check AWS_ACCESS_KEY_ID"
_BAD_TOKEN = "the source rejects the session token, which may have expired: renew the credentials and AWS_SESSION_TOKEN"
_CLOCK_SKEW = "the clocks of this machine and the source differ too much: set both to the right time"
_REJECTIONS = {
    "SignatureDoesNotMatch": _WRONG_SECRET,
    "InvalidAccessKeyId": _UNKNOWN_KEY,
    "RequestTimeTooSkewed": _CLOCK_SKEW,
    "ExpiredToken": _BAD_TOKEN,
    "InvalidToken": _BAD_TOKEN,
    "InvalidTokenId": _BAD_TOKEN,
    "TokenRefreshRequired": _BAD_TOKEN,
}
# Garage, and MinIO for a clock that is ahead, use a general code for these. The texts are theirs.
_REJECTION_TEXTS = {
    "Forbidden: Invalid signature": _WRONG_SECRET,
    "Forbidden: No such key": _UNKNOWN_KEY,
    "Bad request: Date is too old": _CLOCK_SKEW,
    "Request is not valid yet": _CLOCK_SKEW,
}


class SourceUnusable(DfsError):
    """The error for a fault that affects every request, such as a wrong secret or an untrusted certificate."""


class BucketGone(DfsError):
    """The error for a bucket that the source does not have."""


class ObjectGone(DfsError):
    """The error for an object that the source listed but does not have.

    Either it was deleted after the listing, or the service also lists deleted objects.
    """


class Response(NamedTuple):
    """An HTTP response of the source service, read into memory. The names in `headers` are lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes = b""

    @property
    def root(self) -> str:
        """The name of the body's root element, or "" if the body is not XML or HTML."""
        match = _ROOT.match(self.body)
        return match[1].decode() if match else ""

    def error_field(self, name: str) -> str:
        """Return a field of the S3 error document in the body, or "" if there is no such field or document."""
        if self.root != "Error":
            return ""
        match = re.search(f"<{name}>([^<]*)</{name}>", self.body[:8192].decode(errors="replace"))
        return " ".join(html.unescape(match[1]).split())[:300] if match else ""

    @property
    def code(self) -> str:
        """The S3 error code, such as "AccessDenied", or "" if the body is not an S3 error."""
        return self.error_field("Code")

    @property
    def error_message(self) -> str:
        """A description of this response, for a caller that expected another one."""
        if text := self.error_field("Message") or self.code:
            return quoted(text)
        reason = reason_in(self.body.decode(errors="replace")) if self.status >= 400 else ""  # not an object's content
        status = f"HTTP status {self.status}" + (f" ({reason})" if reason else "")
        if self.root.lower() == "html":
            return f"a web page with {status} came instead of an S3 response: check endpoint and proxy"
        return f"unexpected response with {status}"

    @property
    def is_denied(self) -> bool:
        """True if the access key is valid but lacks the permission."""
        return self.status == 403 and self.code == "AccessDenied" and not self.rejection

    @property
    def is_unsupported(self) -> bool:
        """True if the service says that it does not have this operation."""
        return self.status in (400, 405, 501) and self.code in _UNSUPPORTED

    @property
    def is_absent(self) -> bool:
        """True if the service says that the bucket exists, but the requested object or setting does not."""
        return self.status in (400, 404) and self.code != "NoSuchBucket" and bool(_NOT_FOUND.fullmatch(self.code))

    @property
    def is_throttled(self) -> bool:
        """True if the service, or a proxy in front of it, is overloaded or restarting."""
        return self.status in (408, 429, 502, 503, 504) or self.code in _THROTTLED

    @property
    def is_server_error(self) -> bool:
        return (self.status >= 500 and self.status != 501) or self.code == "InternalError"

    @property
    def rejection(self) -> str:
        """Why the service rejects the credentials, with advice, or "" if it does not."""
        message = self.error_field("Message")
        by_text = (advice for text, advice in _REJECTION_TEXTS.items() if message.startswith(text))
        return _REJECTIONS.get(self.code) or next(by_text, "")

    @property
    def region(self) -> str:
        """The region of the bucket, if the response names one."""
        named = self.headers.get("x-amz-bucket-region") or self.error_field("Region")
        return named if re.fullmatch(r"[\w-]{1,64}", named, re.ASCII) else ""

    def document(self, name: str) -> Element:
        """Parse the body, whose root element must be `name`. Raises DfsError for any other response.

        Characters that XML forbids are replaced. A key that contains one then fails to import, but the rest of the
        listing remains usable.
        """
        if self.status != 200 or self.root != name:
            raise DfsError(self.error_message)
        try:
            return read(self.body, name)
        except (S3Error, ValueError, LookupError):
            sanitized = _INVALID_IN_XML.sub("\N{REPLACEMENT CHARACTER}".encode(), self.body)
        try:
            return read(sanitized, name)
        except (S3Error, ValueError, LookupError):
            raise DfsError(f"the source sent an incomplete or malformed {name} document") from None
