"""What is known of an object besides its bytes: the attributes of its version, and the headers made of them.

Attributes are named as the headers of S3 are: `content-type`, `x-amz-meta-…`, `x-amz-checksum-…`. `etag` is the MD5 in
hex; a version without it (a large one, or one that the shell stored) has a tag made of its BLAKE3. Attributes that
begin with `dfs-` are never sent.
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
from dfs_core.client.filenames import is_folder_key
from dfs_core.gateway.acls import ACLS, GRANTS, HARMLESS
from dfs_core.gateway.body import Body
from dfs_core.gateway.checksums import HEADERS, SIZES, encoded
from dfs_core.gateway.errors import S3Error, not_offered
from dfs_core.gateway.tags import TAGGING, tagging_of

META = "x-amz-meta-"
MD5_BYTES_MAX = 8 * 1024 * 1024  # above, clients of S3 get one only if they send it
UPLOAD = "dfs-upload"  # the id of the upload in parts that made the object
COPIED = "dfs-copied"  # whether it was made by copying another one
PART_DIGESTS = "dfs-part-digests"  # the checksums of an upload's parts, if they are few: listings carry them, too
PART_DIGESTS_BYTES_MAX = 768
MODIFIED = "dfs-modified"  # when an imported object was last changed in the service that it comes from: ms since 1970
_META_BYTES_MAX = 2048
_SECOND_NS = 1_000_000_000
_TIME_NS_MAX = 2**63 - 1  # about the year 2262
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
_WORD = re.compile(r"=\?([^?\s]+)\?([bBqQ])\?([^?\s]*)\?=")  # RFC 2047
_WORDS = re.compile(rf"{_WORD.pattern}(?:\s+{_WORD.pattern})*")  # spaces between two of them mean nothing
_FILE_NAME = re.compile(r'filename=(?:"((?:[^"\\]|\\.)*)"|([^;\s]+))')
_HEADER_NAME = re.compile(r"[!#$%&'*+.^_`|~0-9a-z-]+")
KEPT = ("cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires")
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
ARCHIVES = ("GLACIER", "DEEP_ARCHIVE")  # elsewhere, their objects are restored before they are read
_RESTORED = 'ongoing-request="false", expiry-date="Fri, 01 Jan 2100 00:00:00 GMT"'
_REDIRECT = "x-amz-website-redirect-location"
_NOTED = (_CLASS, "x-amz-server-side-encryption", _REDIRECT)  # kept and returned, without effect
ACL = "dfs-acl"  # one of these, if the client said it; only for a bucket, PUBLIC_WRITE allows more than PUBLIC_READ
_REFUSED: dict[str, set[str]] = {  # header: the only values that change nothing
    "x-amz-acl": set(HARMLESS),
    "x-amz-server-side-encryption": {"AES256"},  # as all objects are
    "x-amz-server-side-encryption-customer-algorithm": set(),
    "x-amz-copy-source-server-side-encryption-customer-algorithm": set(),
    "x-amz-write-offset-bytes": set(),
    "x-amz-meta-snowball-auto-extract": {"false"},  # an archive whose files are to become objects
    **{name: set() for name in GRANTS},  # `with_acl` has replaced those that mean one of the ACLs
}


_LOCKS = ("x-amz-object-lock-mode", "x-amz-object-lock-retain-until-date", "x-amz-object-lock-legal-hold")
_HOISTED = {*_REFUSED, *_LOCKS, *_NOTED, TAGGING, "x-amz-metadata-directive", "x-amz-tagging-directive"}


def hoisted(query: Iterable[tuple[str, str]]) -> dict[str, str]:
    """What a presigned URL says of the object in its query: SDKs put headers there.

    Checksums are left out: they are of the empty body that the URL was signed with.
    """
    return {name.lower(): value for name, value in query if name.lower().startswith(META) or name.lower() in _HOISTED}


def check_offered(headers: Mapping[str, str]) -> None:
    """S3Error: the headers ask for something that would not be done."""
    for name, harmless in _REFUSED.items():
        if name in headers and headers[name] not in harmless:
            raise not_offered(f"{name}: {headers[name]}")
    if headers.get(_CLASS, "STANDARD") not in _CLASSES:
        raise S3Error("InvalidStorageClass", "The storage class you specified is not valid")
    if not headers.get(_REDIRECT, "/").startswith(("/", "http://", "https://")):
        raise S3Error("InvalidRedirectLocation", "A redirect leads to '/…', 'http://…' or 'https://…'")


def attributes_of(headers: Mapping[str, str]) -> dict[str, str]:
    """The attributes that a request gives to the object that it makes."""
    found = described(headers)
    if sum(len(name) - len(META) + len(text.encode()) for name, text in found.items() if name.startswith(META)) > (
        _META_BYTES_MAX
    ):
        raise S3Error("MetadataTooLarge", f"Your metadata headers exceed {_META_BYTES_MAX} bytes")
    return found | choices_of(headers)


def described(headers: Mapping[str, str]) -> dict[str, str]:
    """What headers say of the content of an object, as attributes."""
    found = {name: _text(headers[name]) for name in KEPT if headers.get(name)}
    if "content-encoding" in found:  # aws-chunked describes the way here, not the object
        codings = [one.strip() for one in found["content-encoding"].split(",")]
        found["content-encoding"] = ", ".join(one for one in codings if one != "aws-chunked")
        if not found["content-encoding"]:
            del found["content-encoding"]
    return found | {name: decoded_words(_text(text)) for name, text in headers.items() if name.startswith(META)}


def told(headers: Mapping[str, str]) -> dict[str, str]:
    """What the answer of another service says of an object, as attributes, as far as this endpoint can keep it."""
    kept: dict[str, str] = {}
    for name in headers.keys() & set(_NOTED):
        with suppress(S3Error):
            check_offered({name: headers[name]})
            kept[name] = headers[name]
    return described(headers) | choices_of(kept)


def choices_of(headers: Mapping[str, str]) -> dict[str, str]:
    """The attributes that say how an object is kept, and who may read it. A copy does not take them over."""
    found = {name: _text(headers[name]) for name in _NOTED if headers.get(name, "STANDARD") != "STANDARD"}
    if tags := tagging_of(headers.get(TAGGING, "")):
        found[TAGGING] = tags
    if "x-amz-acl" in headers:
        found[ACL] = headers["x-amz-acl"] if headers["x-amz-acl"] in ACLS else "private"
    return found


def changes_copy(headers: Mapping[str, str]) -> bool:
    """Whether a copy differs from its source, so that an object may be copied onto itself."""
    replaces = any(headers.get(f"x-amz-{what}-directive", "").upper() == "REPLACE" for what in ("metadata", "tagging"))
    return replaces or any(name in headers for name in _NOTED) or "?versionId=" in headers["x-amz-copy-source"]


def copied(attributes: Mapping[str, str]) -> dict[str, str]:
    """The attributes that a copy takes over."""
    return {
        name: text
        for name, text in attributes.items()
        if name not in (*_NOTED, TAGGING) and not name.startswith("dfs-")
    }


def encryption_of(attributes: Mapping[str, str]) -> dict[str, str]:
    """The header that some clients wait for after they asked for encryption."""
    name = "x-amz-server-side-encryption"
    return {name: attributes[name]} if name in attributes else {}


def storage_class(entry: KeyEntry) -> str:
    """The one that the client named."""
    return entry.attributes.get(_CLASS, "STANDARD")


def listed_class(entry: KeyEntry) -> str:
    """The storage class for listings, which cannot say that an archived object is restored: clients would skip it."""
    named = storage_class(entry)
    return "GLACIER_IR" if named in ARCHIVES else named


def _text(value: str) -> str:
    """A header as text: UTF-8, or else Latin-1."""
    raw = value.encode("utf-8", "surrogateescape")
    try:
        return raw.decode()
    except UnicodeDecodeError:
        return raw.decode("latin-1")


def _line(name: str, value: str) -> str:
    """A text as the header `name` can have it: forms and URLs also carry line ends and other control characters.

    Clients may refuse an answer with other letters than those of ASCII. S3 encodes them as mail does ("Working with
    object metadata" in its user guide). Browsers only decode a file name if it is written as in RFC 6266.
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
    """A text with its encoded words (RFC 2047) decoded. Those that cannot be decoded stay."""
    return _WORDS.sub(_decoded, value) if "=?" in value else value


def _decoded(words: re.Match[str]) -> str:
    try:
        return "".join(
            (b64decode(text, validate=True) if encoding in "bB" else decodestring(text, header=True)).decode(charset)
            for charset, encoding, text in _WORD.findall(words[0])
        )
    except (ValueError, LookupError):
        return words[0]


def facts_of_body(body: Body) -> dict[str, str]:
    """What is known of a body after it was read."""
    found = {"etag": body.digests["md5"].hex()} if "md5" in body.digests else {}
    if body.checksum:
        found[f"x-amz-checksum-{body.checksum}"] = encoded(body.digests[body.checksum])
    return found


def mtime_of(attributes: Mapping[str, str], otherwise_ns: int = 0) -> int:
    """The modification time that rclone and s3fs send, in nanoseconds; without one `otherwise_ns`, or for 0 the current
    time.
    """
    text = attributes.get(f"{META}mtime", "")
    found = re.fullmatch(r"(-?)(\d{1,10})(?:\.(\d{1,9}))?", text)
    if found is None:
        return otherwise_ns or time.time_ns()
    since_ns = min(int(found[2]) * _SECOND_NS + int((found[3] or "").ljust(9, "0")), _TIME_NS_MAX)
    return -since_ns if found[1] else since_ns


def _mtime_text(mtime_ns: int) -> str:
    """As rclone writes it."""
    seconds, rest = divmod(abs(mtime_ns), _SECOND_NS)
    return f"{'-' * (mtime_ns < 0)}{seconds}.{rest:09}".rstrip("0").rstrip(".")


def etag_of(entry: KeyEntry) -> str:
    """With its quotes."""
    return f'"{entry.attributes.get("etag") or opaque_etag(entry.hash)}"'


def opaque_etag(content_hash: str) -> str:
    """A tag that no client takes for an MD5, from the BLAKE3 of the content."""
    return f"{content_hash[:32]}-1"


def modified_ms(entry: KeyEntry) -> int:
    """When the object was last changed, in milliseconds since 1970."""
    return int(entry.attributes.get(MODIFIED, entry.stored_ms))


def headers_of(entry: KeyEntry, *, checksums: bool) -> dict[str, str]:
    """The headers that describe a version."""
    headers = {"content-type": "binary/octet-stream", "accept-ranges": "bytes"}
    unnamed = 0
    for name, value in entry.attributes.items():
        if name.startswith(META) and not _HEADER_NAME.fullmatch(name):  # a form may have sent it
            unnamed += 1
        elif (
            name in KEPT
            or name in _NOTED
            or name.startswith(META)
            or (checksums and (name in HEADERS or name == "x-amz-checksum-type"))
        ):
            headers[name] = _line(name, value)
    if unnamed:
        headers["x-amz-missing-meta"] = str(unnamed)
    if entry.mode and not is_folder_key(entry.key):  # the shell stored it; clients find its date here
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


@lru_cache(maxsize=1024)  # it takes as long as all other headers together
def _http_date(seconds: int) -> str:
    return formatdate(seconds, usegmt=True)


def checksum_of_part(entry: KeyEntry, number: int) -> dict[str, str]:
    """The checksum header of one part, if it was kept. Parts are counted from 1."""
    for header, name in HEADERS.items():
        if header in entry.attributes and PART_DIGESTS in entry.attributes:
            size = SIZES[name]
            digests = b64decode(entry.attributes[PART_DIGESTS])
            return {header: encoded(digests[(number - 1) * size : number * size])}
    return {}


def overridden(query: Mapping[str, str]) -> dict[str, str]:
    """Headers that a signed request wants for its answer."""
    return {name: _line(name, _text(query[f"response-{name}"])) for name in KEPT if f"response-{name}" in query}


# -- conditions


def matches(wanted: str, etag: str) -> bool:
    """Whether an If-Match or If-None-Match names this tag."""
    tags = {one.strip().removeprefix("W/").strip('"') for one in wanted.split(",")}
    return "*" in tags or etag.strip('"') in tags


def check_conditions(entry: KeyEntry, headers: Mapping[str, str], prefix: str = "") -> bool:
    """False: the client has this version already. S3Error: it wants another one. `prefix`: of the headers' names."""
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
    except ValueError:
        return None


def byte_range(text: str, size: int) -> tuple[int, int] | None:
    """Start and end of the requested range; None: the whole file. S3Error: the file has none of it."""
    found = re.fullmatch(r"\s*bytes\s*=\s*(\d{0,18})\s*-\s*(\d{0,18})\s*", text)
    if found is None or not (found[1] or found[2]):
        return None  # several ranges, or none: the whole file answers them
    if found[1]:
        start, end = int(found[1]), min(int(found[2]) + 1 if found[2] else size, size)
        if found[2] and int(found[2]) < start:
            return None
    elif not size and int(found[2]):
        return None  # the last bytes of an empty file are all that it has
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
