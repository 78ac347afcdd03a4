"""Object metadata: convert between S3 headers and the attributes of a version, and evaluate conditions and ranges.

Attributes are named like the S3 headers: `content-type`, `x-amz-meta-…`, `x-amz-checksum-…`. `etag` is the MD5 in hex.
A version without it (a large one, or one that was not uploaded through S3) gets an ETag derived from its BLAKE3 hash.
Attributes that start with `dfs-` are internal and are never sent to clients.
"""

from __future__ import annotations

import re
import time
from base64 import b64decode
from collections.abc import Iterable, Mapping
from contextlib import suppress
from email.utils import formatdate, parsedate_to_datetime
from functools import lru_cache
from quopri import decodestring
from urllib.parse import quote

from dfs_core.client import KeyEntry
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.gateway.s3.acls import ACCEPTED_ACLS, ACLS, GRANTS
from dfs_core.gateway.s3.body import Body
from dfs_core.gateway.s3.checksums import HEADERS, SIZES, encoded
from dfs_core.gateway.s3.errors import S3Error, not_implemented
from dfs_core.gateway.s3.tags import TAGGING, tagging_of
from dfs_core.model.s3.object_acl import ACL, ACL_PERMISSION, has_public_acl

META = "x-amz-meta-"
MD5_BYTES_MAX = 8 * 1024 * 1024  # a larger PutObject gets an MD5 ETag only if the client sends the MD5
UPLOAD = "dfs-upload"  # the id of the multipart upload that created the object
COPIED = "dfs-copied"  # set if CopyObject created the object, or UploadPartCopy the part
PART_DIGESTS = "dfs-part-digests"  # the parts' checksums; kept only if short, since listings carry attributes too
PART_DIGESTS_BYTES_MAX = 768
MODIFIED = "dfs-modified"  # Last-Modified of an imported object in its source service, in ms since 1970
_META_BYTES_MAX = 2048
_SECOND_NS = 1_000_000_000
_TIME_NS_MAX = 2**63 - 1  # about the year 2262
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
_WORD = re.compile(r"=\?([^?\s]+)\?([bBqQ])\?([^?\s]*)\?=")  # RFC 2047
_WORDS = re.compile(rf"{_WORD.pattern}(?:\s+{_WORD.pattern})*")  # whitespace between encoded words is ignored
_FILE_NAME = re.compile(r'filename=(?:"((?:[^"\\]|\\.)*)"|([^;\s]+))')
_HEADER_NAME = re.compile(r"[!#$%&'*+.^_`|~0-9a-z-]+")
CONTENT_HEADERS = (
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
)
_CLASS = "x-amz-storage-class"
_CLASSES = {
    "STANDARD",
    "REDUCED_REDUNDANCY",
    "STANDARD_IA",
    "ONEZONE_IA",
    "INTELLIGENT_TIERING",
    "GLACIER",
    "GLACIER_IR",
    "DEEP_ARCHIVE",
}
ARCHIVES = ("GLACIER", "DEEP_ARCHIVE")  # in AWS, such objects must be restored before they can be read
_RESTORED = 'ongoing-request="false", expiry-date="Fri, 01 Jan 2100 00:00:00 GMT"'
_REDIRECT = "x-amz-website-redirect-location"
_STORED_ONLY = (_CLASS, "x-amz-server-side-encryption", _REDIRECT)  # stored and returned, but have no effect
_ACCEPTED_VALUES: dict[str, set[str]] = {  # header -> the values that are accepted; all others are rejected
    "x-amz-acl": set(ACCEPTED_ACLS),
    "x-amz-server-side-encryption": {"AES256"},  # all objects are encrypted anyway
    "x-amz-server-side-encryption-customer-algorithm": set(),
    "x-amz-copy-source-server-side-encryption-customer-algorithm": set(),
    "x-amz-write-offset-bytes": set(),
    "x-amz-meta-snowball-auto-extract": {"false"},  # "true" would unpack an archive into objects
    **{name: set() for name in GRANTS},  # `with_acl` has already replaced the grants that equal a supported ACL
}


_LOCKS = ("x-amz-object-lock-mode", "x-amz-object-lock-retain-until-date", "x-amz-object-lock-legal-hold")
_HOISTED = {*_ACCEPTED_VALUES, *_LOCKS, *_STORED_ONLY, TAGGING, "x-amz-metadata-directive", "x-amz-tagging-directive"}


def hoisted_headers(query: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return the object headers that an SDK has moved ("hoisted") into the query of a presigned URL.

    Checksums are left out, because they were computed over the empty body with which the URL was signed.
    """
    return {name.lower(): value for name, value in query if name.lower().startswith(META) or name.lower() in _HOISTED}


def check_supported(headers: Mapping[str, str]) -> None:
    """Raise S3Error if the headers request an unsupported feature, or an invalid storage class or redirect."""
    for name, harmless in _ACCEPTED_VALUES.items():
        if name in headers and headers[name] not in harmless:
            raise not_implemented(f"{name}: {headers[name]}")
    if headers.get(_CLASS, "STANDARD") not in _CLASSES:
        raise S3Error("InvalidStorageClass", "The storage class you specified is not valid")
    if not headers.get(_REDIRECT, "/").startswith(("/", "http://", "https://")):
        raise S3Error("InvalidRedirectLocation", "A redirect location must start with '/', 'http://' or 'https://'")


def attributes_of(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the attributes for a new object, given the request headers. Raises S3Error if its metadata is too
    large.
    """
    found = content_attributes(headers)
    if sum(len(name) - len(META) + len(text.encode()) for name, text in found.items() if name.startswith(META)) > (
        _META_BYTES_MAX
    ):
        raise S3Error("MetadataTooLarge", f"Your metadata headers exceed {_META_BYTES_MAX} bytes")
    return found | option_attributes(headers)


def content_attributes(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the content headers, such as Content-Type, and the user metadata in `headers` as attributes."""
    found = {name: _decode_header(headers[name]) for name in CONTENT_HEADERS if headers.get(name)}
    if "content-encoding" in found:  # aws-chunked describes the transfer, not the object
        codings = [one.strip() for one in found["content-encoding"].split(",")]
        found["content-encoding"] = ", ".join(one for one in codings if one != "aws-chunked")
        if not found["content-encoding"]:
            del found["content-encoding"]
    return found | {
        name: decoded_words(_decode_header(text)) for name, text in headers.items() if name.startswith(META)
    }


def imported_attributes(headers: Mapping[str, str]) -> dict[str, str]:
    """Convert another S3 service's response headers for an object to attributes, dropping unsupported values."""
    kept: dict[str, str] = {}
    for name in headers.keys() & set(_STORED_ONLY):
        with suppress(S3Error):
            check_supported({name: headers[name]})
            kept[name] = headers[name]
    return content_attributes(headers) | option_attributes(kept)


def option_attributes(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the attributes for the storage class, encryption, redirect, tags and ACL that `headers` specify.

    When an object is copied, `inherited_attributes` does not pass these on to the copy.
    """
    found = {
        name: _decode_header(headers[name]) for name in _STORED_ONLY if headers.get(name, "STANDARD") != "STANDARD"
    }
    if tags := tagging_of(headers.get(TAGGING, "")):
        found[TAGGING] = tags
    if "x-amz-acl" in headers:
        found[ACL] = headers["x-amz-acl"] if headers["x-amz-acl"] in ACLS else "private"
    if has_public_acl(found):  # `PublicAccess.allow_object` has added this header
        found[ACL_PERMISSION] = headers.get(ACL_PERMISSION, "")
    return found


def changes_copy(headers: Mapping[str, str]) -> bool:
    """Return whether a CopyObject request changes anything about the object.

    S3 allows copying an object onto itself only if it does.
    """
    replaces = any(headers.get(f"x-amz-{what}-directive", "").upper() == "REPLACE" for what in ("metadata", "tagging"))
    return replaces or any(name in headers for name in _STORED_ONLY) or "?versionId=" in headers["x-amz-copy-source"]


def inherited_attributes(attributes: Mapping[str, str]) -> dict[str, str]:
    """Return the attributes that a copy inherits from its source object."""
    return {
        name: text
        for name, text in attributes.items()
        if name not in (*_STORED_ONLY, TAGGING) and not name.startswith("dfs-")
    }


def encryption_of(attributes: Mapping[str, str]) -> dict[str, str]:
    """Return the object's x-amz-server-side-encryption header, or {}. Clients that request encryption may expect it."""
    name = "x-amz-server-side-encryption"
    return {name: attributes[name]} if name in attributes else {}


def storage_class(entry: KeyEntry) -> str:
    """Return the storage class that the client specified for the object, or "STANDARD"."""
    return entry.attributes.get(_CLASS, "STANDARD")


def listed_class(entry: KeyEntry) -> str:
    """Return the storage class to report in listings. Archive classes are reported as GLACIER_IR.

    In dfs, archived objects are always readable, but a listing has no way to say so. Clients would skip an object that
    is listed with an archive class.
    """
    named = storage_class(entry)
    return "GLACIER_IR" if named in ARCHIVES else named


def _decode_header(value: str) -> str:
    """Decode the bytes of a header value as UTF-8, falling back to Latin-1."""
    raw = value.encode("utf-8", "surrogateescape")
    try:
        return raw.decode()
    except UnicodeDecodeError:
        return raw.decode("latin-1")


def _encode_header(name: str, value: str) -> str:
    """Encode `value` so that it is safe to send in the header `name`.

    Control characters, including line breaks, can arrive through forms and URLs, and are replaced by spaces. Clients
    may reject non-ASCII headers, so such values are encoded according to RFC 2047, as S3 does ("Working with object
    metadata" in its user guide). File names in Content-Disposition follow RFC 6266, the only form that browsers decode.
    """
    if not value.isprintable():
        value = _CONTROL.sub(" ", value)
    if name == "content-disposition" and not value.isascii():
        value = _FILE_NAME.sub("" if "filename*=" in value else _extended, value)
    return value if value.isascii() else f"=?UTF-8?B?{encoded(value.encode())}?="


def _extended(name: re.Match[str]) -> str:
    text = re.sub(r"\\(.)", r"\1", name[1]) if name[1] is not None else name[2]
    return f"filename*=UTF-8''{quote(text, safe='')}"


def decoded_words(value: str) -> str:
    """Decode the RFC 2047 encoded words in `value`. Words that cannot be decoded are left unchanged."""
    return _WORDS.sub(_decoded, value) if "=?" in value else value


def _decoded(words: re.Match[str]) -> str:
    try:
        return "".join(
            (b64decode(text, validate=True) if encoding in "bB" else decodestring(text, header=True)).decode(charset)
            for charset, encoding, text in _WORD.findall(words[0])
        )
    except (ValueError, LookupError):
        return words[0]


def digest_attributes(body: Body) -> dict[str, str]:
    """Return the ETag and checksum attributes of a body that has been read completely."""
    found = {"etag": body.digests["md5"].hex()} if "md5" in body.digests else {}
    if body.checksum:
        found[f"x-amz-checksum-{body.checksum}"] = encoded(body.digests[body.checksum])
    return found


def mtime_of(attributes: Mapping[str, str], otherwise_ns: int = 0) -> int:
    """Return the mtime in nanoseconds from `x-amz-meta-mtime`, which rclone and s3fs send.

    If it is missing or invalid, return `otherwise_ns`, or the current time if that is 0.
    """
    text = attributes.get(f"{META}mtime", "")
    found = re.fullmatch(r"(-?)(\d{1,10})(?:\.(\d{1,9}))?", text)
    if found is None:
        return otherwise_ns or time.time_ns()
    since_ns = min(int(found[2]) * _SECOND_NS + int((found[3] or "").ljust(9, "0")), _TIME_NS_MAX)
    return -since_ns if found[1] else since_ns


def _mtime_text(mtime_ns: int) -> str:
    """Format an mtime as decimal seconds, as rclone does in `x-amz-meta-mtime`."""
    seconds, rest = divmod(abs(mtime_ns), _SECOND_NS)
    return f"{'-' * (mtime_ns < 0)}{seconds}.{rest:09}".rstrip("0").rstrip(".")


def etag_of(entry: KeyEntry) -> str:
    """Return the ETag of a version, including its double quotes."""
    return f'"{entry.attributes.get("etag") or opaque_etag(entry.hash)}"'


def opaque_etag(content_hash: str) -> str:
    """Derive an ETag from the content's BLAKE3 hash. The suffix "-1" keeps clients from treating it as an MD5."""
    return f"{content_hash[:32]}-1"


def modified_ms(entry: KeyEntry) -> int:
    """Return the Last-Modified time of an object version, in milliseconds since 1970."""
    return int(entry.attributes.get(MODIFIED, entry.stored_ms))


def headers_of(entry: KeyEntry, *, checksums: bool) -> dict[str, str]:
    """Return the GetObject and HeadObject response headers that describe a version."""
    headers = {"content-type": "binary/octet-stream", "accept-ranges": "bytes"}
    unnamed = 0
    for name, value in entry.attributes.items():
        if name.startswith(META) and not _HEADER_NAME.fullmatch(name):  # a POST form can send such a name
            unnamed += 1
        elif (
            name in CONTENT_HEADERS
            or name in _STORED_ONLY
            or name.startswith(META)
            or (checksums and (name in HEADERS or name == "x-amz-checksum-type"))
        ):
            headers[name] = _encode_header(name, value)
    if unnamed:
        headers["x-amz-missing-meta"] = str(unnamed)
    if entry.mode and not is_folder_key(entry.key):  # not uploaded through S3: expose the file's mtime
        headers.setdefault(f"{META}mtime", _mtime_text(entry.mtime_ns))
    if headers.get(_CLASS) in ARCHIVES:
        headers["x-amz-restore"] = _RESTORED
    if TAGGING in entry.attributes:
        headers["x-amz-tagging-count"] = str(entry.attributes[TAGGING].count("&") + 1)
    if checksums and any(name in headers for name in HEADERS):
        headers.setdefault("x-amz-checksum-type", "FULL_OBJECT")
    headers["etag"] = etag_of(entry)
    headers["last-modified"] = _http_date(modified_ms(entry) // 1000)
    return headers


@lru_cache(maxsize=1024)  # formatting the date takes as long as all other headers together
def _http_date(seconds: int) -> str:
    return formatdate(seconds, usegmt=True)


def checksum_of_part(entry: KeyEntry, number: int) -> dict[str, str]:
    """Return the checksum header of part `number` (counted from 1), or {} if the parts' checksums were not kept."""
    for header, name in HEADERS.items():
        if header in entry.attributes and PART_DIGESTS in entry.attributes:
            size = SIZES[name]
            digests = b64decode(entry.attributes[PART_DIGESTS])
            return {header: encoded(digests[(number - 1) * size : number * size])}
    return {}


def response_overrides(query: Mapping[str, str]) -> dict[str, str]:
    """Return the response headers that a signed request overrides with `response-*` query parameters."""
    return {
        name: _encode_header(name, _decode_header(query[f"response-{name}"]))
        for name in CONTENT_HEADERS
        if f"response-{name}" in query
    }


# -- conditions


def etags_in(header: str) -> set[str]:
    """Return the ETags in the value of If-Match or If-None-Match, without their quotes."""
    return {one.strip().removeprefix("W/").strip('"') for one in header.split(",")}


def matches(wanted: str, etag: str) -> bool:
    """Return whether the If-Match or If-None-Match value `wanted` matches `etag`."""
    tags = etags_in(wanted)
    return "*" in tags or etag.strip('"') in tags


def check_conditions(entry: KeyEntry, headers: Mapping[str, str], prefix: str = "") -> bool:
    """Evaluate the conditional headers (If-Match and others) against a version. Return False for "not modified".

    Raises S3Error (PreconditionFailed) if If-Match or If-Unmodified-Since fails. `prefix` is prepended to the header
    names, as in "x-amz-copy-source-if-match".
    """
    etag, stored_s = etag_of(entry), modified_ms(entry) // 1000
    match, none_match = headers.get(f"{prefix}if-match"), headers.get(f"{prefix}if-none-match")
    since = _seconds(headers.get(f"{prefix}if-modified-since", ""))
    not_since = _seconds(headers.get(f"{prefix}if-unmodified-since", ""))
    failed = ""
    if match is not None:
        failed = "" if matches(match, etag) else "If-Match"
    elif not_since is not None and stored_s > not_since:
        failed = "If-Unmodified-Since"
    if failed:
        raise S3Error(
            "PreconditionFailed", "At least one of the pre-conditions you specified did not hold", {"Condition": failed}
        )
    if none_match is not None:
        return not matches(none_match, etag)
    return since is None or stored_s > since


def _seconds(text: str) -> float | None:
    if not text:
        return None
    try:
        return parsedate_to_datetime(text).timestamp()
    except (ValueError, OverflowError):
        return None


def byte_range(text: str, size: int) -> tuple[int, int] | None:
    """Parse a Range header into (start, end), with `end` exclusive. Returns None if the whole object is to be sent.

    Raises S3Error (InvalidRange) if the range contains no byte of an object of `size` bytes.
    """
    found = re.fullmatch(r"\s*bytes\s*=\s*(\d{0,18})\s*-\s*(\d{0,18})\s*", text)
    if found is None or not (found[1] or found[2]):
        return None  # multiple or malformed ranges: send the whole object
    if found[1]:
        start, end = int(found[1]), min(int(found[2]) + 1 if found[2] else size, size)
        if found[2] and int(found[2]) < start:
            return None
    elif not size and int(found[2]):
        return None  # a suffix range of an empty object is the whole object
    else:
        start, end = max(size - int(found[2]), 0), size
    if start >= size or start == end:
        raise S3Error(
            "InvalidRange",
            "The requested range is not satisfiable",
            {"ActualObjectSize": str(size), "RangeRequested": text},
            {"content-range": f"bytes */{size}"},
        )
    return start, end
