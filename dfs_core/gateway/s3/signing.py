"""Verify and create S3 request signatures: SigV4 and SigV2, in the Authorization header and in presigned URLs.

`read_claim` extracts the access key id and the signature from a request, without needing a secret. `Claim.check` then
verifies the signature. Both are pure functions of the request, the secret and the time.
"""

from __future__ import annotations

import hashlib
import hmac
import re
from base64 import b64encode
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from functools import lru_cache
from itertools import chain
from operator import itemgetter
from typing import NamedTuple
from urllib.parse import quote, unquote_to_bytes, urlsplit

from dfs_core.gateway.s3.errors import S3Error

SKEW_MAX_S = 15 * 60
EXPIRES_MAX_S = 7 * 86400
ALGORITHM = "AWS4-HMAC-SHA256"
UNSIGNED = "UNSIGNED-PAYLOAD"
_EMPTY_HASH = hashlib.sha256().hexdigest()
_TIME = "%Y%m%dT%H%M%SZ"
_CREDENTIAL = re.compile(r"([^/\s]+)/(\d{8})/([^/\s]*)/([^/\s]+)/aws4_request")

# Headers that grant or use permissions beyond those of the request itself, or that policies can test.
_PERMISSION_HEADERS = (
    "x-amz-acl",
    "x-amz-bypass-governance-retention",
    "x-amz-copy-source",
    "x-amz-grant-",
    "x-amz-metadata-directive",
    "x-amz-object-lock-",
    "x-amz-server-side-encryption",
    "x-amz-storage-class",
    "x-amz-tagging",
)

# The query parameters that SigV2 includes in the signed resource.
V2_RESOURCE = {
    "accelerate",
    "acl",
    "cors",
    "defaultObjectAcl",
    "delete",
    "lifecycle",
    "location",
    "logging",
    "notification",
    "partNumber",
    "policy",
    "requestPayment",
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "response-content-language",
    "response-content-type",
    "response-expires",
    "restore",
    "tagging",
    "torrent",
    "uploadId",
    "uploads",
    "versionId",
    "versioning",
    "versions",
    "website",
}


class SignedRequest(NamedTuple):
    """The parts of an HTTP request that a signature covers.

    `path` is as it was sent, `query` is decoded and in its original order, and `headers` have lower-case names.
    """

    method: str
    path: str
    query: list[tuple[str, str]]
    headers: Mapping[str, str]


class Claim(NamedTuple):
    """The unverified signature of a request, with the access key id that it claims to be from. `check` verifies it."""

    access_key_id: str
    version: int  # 2 or 4
    presigned: bool
    signature: str
    signed_headers: tuple[str, ...] = ()
    time: str = ""
    scope: str = ""
    expires: str = ""

    def check(self, request: SignedRequest, secret: str, *, head_as_get: bool = False) -> None:
        """Raise S3Error unless the signature is valid for `request` and `secret`.

        A SigV4 presigned request is also rejected if it has an unsigned header that affects permissions. With
        `head_as_get`, a URL that was presigned for GET is also valid for HEAD. S3 refuses that, but link previews and
        download managers send HEAD first.
        """
        if self.presigned and self.version == 4:
            added = {name for name in request.headers if name.startswith(_PERMISSION_HEADERS)} - set(
                self.signed_headers
            )
            if added:  # the recipient of the URL added them, not its signer
                raise S3Error("AccessDenied", f"These headers must be signed: {', '.join(sorted(added))}")
        given = self.signature.encode("utf-8", "replace")
        expected = self._expected(request, secret)
        if head_as_get and self.presigned and request.method == "HEAD":
            expected = chain(expected, self._expected(request._replace(method="GET"), secret))
        if not any(hmac.compare_digest(one.encode(), given) for one in expected):
            raise S3Error(
                "SignatureDoesNotMatch",
                "The signature does not match; check the secret access key, and that no proxy changes Host or the path",
                {"AWSAccessKeyId": self.access_key_id},
            )

    def _expected(self, request: SignedRequest, secret: str) -> Iterator[str]:
        """Yield each signature that is accepted for the request. Clients differ in how they canonicalise it."""
        if self.version == 2:
            yield _v2_signature(self, request, secret)
            if request.path.count("/") == 1:  # botocore signs "/bucket/" but sends "/bucket"
                yield _v2_signature(self, request._replace(path=f"{request.path}/"), secret)
            return
        yield _v4_signature(self, request, request.path, secret)
        path = "/".join(quote(unquote_to_bytes(part), safe="~") for part in request.path.split("/"))
        if path != request.path:  # some clients sign the path as sent, others in its canonical encoding
            yield _v4_signature(self, request, path, secret)
        if len({name for name, _ in request.query}) < len(request.query):  # `mc watch` repeats the `events` parameter
            yield _v4_signature(self, request, request.path, secret, by_name=True)


def read_claim(request: SignedRequest, now_s: float) -> Claim | None:
    """Extract the unverified signature from a request. Returns None if the request is anonymous.

    Raises S3Error if the signature is malformed or has expired, or if its time is too far from `now_s`.
    """
    query = dict(request.query)
    header = request.headers.get("authorization", "")
    if "X-Amz-Algorithm" in query or "X-Amz-Signature" in query:
        return _read_presigned(query, now_s)
    if "Signature" in query and "AWSAccessKeyId" in query:
        return _read_presigned_v2(query, now_s)
    if not header:
        return None
    if header.startswith(ALGORITHM):
        return _read_header(header, request.headers, now_s)
    if header.startswith("AWS "):
        return _read_header_v2(header, request.headers, now_s)
    raise S3Error("InvalidArgument", f"Authorization headers must use {ALGORITHM}")


def _read_header(header: str, headers: Mapping[str, str], now_s: float) -> Claim:
    fields = dict(part.strip().split("=", 1) for part in header.removeprefix(ALGORITHM).split(",") if "=" in part)
    missing = {"Credential", "SignedHeaders", "Signature"} - fields.keys()
    if missing:
        raise S3Error("AuthorizationHeaderMalformed", f"The authorization header lacks {', '.join(sorted(missing))}")
    access_key_id, scope = read_credential(fields["Credential"], "AuthorizationHeaderMalformed")
    time = headers.get("x-amz-date", "")
    if not time and "date" in headers:
        time = _from_http_date(headers["date"])
    signed_at = _parse_time(time)
    if signed_at is None:
        raise S3Error("AccessDenied", "The request needs a valid x-amz-date header")
    _check_skew(signed_at, now_s)
    signed = tuple(fields["SignedHeaders"].lower().split(";"))
    unsigned = {name for name in headers if name.startswith("x-amz-")} - set(signed)
    if "host" not in signed or unsigned:
        names = ", ".join(sorted(unsigned)) or "host"
        raise S3Error("AccessDenied", f"These headers must be signed: {names}")
    return Claim(access_key_id, 4, False, fields["Signature"], signed, time, scope)


def _read_presigned(query: Mapping[str, str], now_s: float) -> Claim:
    wanted = ("Algorithm", "Credential", "Date", "Expires", "SignedHeaders", "Signature")
    values = {name: query.get(f"X-Amz-{name}", "") for name in wanted}
    if not all(values.values()) or values["Algorithm"] != ALGORITHM:
        raise S3Error(
            "AuthorizationQueryParametersError",
            f"A presigned URL needs {', '.join(f'X-Amz-{name}' for name in wanted)} with {ALGORITHM}",
        )
    access_key_id, scope = read_credential(values["Credential"], "AuthorizationQueryParametersError")
    signed_at = _parse_time(values["Date"])
    expires = values["Expires"]
    if signed_at is None:
        raise S3Error("AuthorizationQueryParametersError", "X-Amz-Date is not a time like 20240131T235959Z")
    if not re.fullmatch(r"[0-9]{1,9}", expires) or not 0 < int(expires) <= EXPIRES_MAX_S:
        raise S3Error("AccessDenied", f"X-Amz-Expires must be 1 to {EXPIRES_MAX_S} seconds")
    if signed_at > now_s + SKEW_MAX_S:
        _check_skew(signed_at, now_s)
    if now_s > signed_at + int(expires):
        raise S3Error("AccessDenied", "Request has expired", {"X-Amz-Expires": expires})
    signed = tuple(values["SignedHeaders"].lower().split(";"))
    if "host" not in signed:
        raise S3Error("AccessDenied", "These headers must be signed: host")
    return Claim(access_key_id, 4, True, values["Signature"], signed, values["Date"], scope, expires)


def _read_header_v2(header: str, headers: Mapping[str, str], now_s: float) -> Claim:
    access_key_id, colon, signature = header.removeprefix("AWS ").strip().rpartition(":")
    if not colon or not access_key_id:
        raise S3Error("AuthorizationHeaderMalformed", "The authorization header must be AWS KEY:SIGNATURE")
    signed_at = _parse_time(_from_http_date(headers.get("x-amz-date") or headers.get("date", "")))
    if signed_at is None:
        raise S3Error("AccessDenied", "AWS authentication requires a valid Date or x-amz-date header")
    _check_skew(signed_at, now_s)
    date = "" if "x-amz-date" in headers else headers["date"]  # x-amz-date is signed with the other x-amz-* headers
    return Claim(access_key_id, 2, False, signature, time=date)


def _read_presigned_v2(query: Mapping[str, str], now_s: float) -> Claim:
    expires = query.get("Expires", "")
    if not re.fullmatch(r"[0-9]{1,12}", expires):
        raise S3Error("AccessDenied", "A presigned URL needs Expires, in seconds since 1970")
    if now_s > int(expires):
        raise S3Error("AccessDenied", "Request has expired", {"Expires": expires})
    return Claim(query["AWSAccessKeyId"], 2, True, query["Signature"], expires=expires)


@lru_cache(maxsize=256)
def read_credential(text: str, code: str) -> tuple[str, str]:
    found = _CREDENTIAL.fullmatch(text)
    if found is None or found[4] != "s3":
        raise S3Error(code, "The credential must be KEY/DATE/REGION/s3/aws4_request")
    return found[1], text[len(found[1]) + 1 :]


@lru_cache(maxsize=64)  # requests within the same second share the text
def _parse_time(text: str) -> float | None:
    try:
        return datetime.strptime(text, _TIME).replace(tzinfo=UTC).timestamp()
    except ValueError:
        return None


def _from_http_date(text: str) -> str:
    from email.utils import parsedate_to_datetime

    try:
        return parsedate_to_datetime(text).astimezone(UTC).strftime(_TIME)
    except (ValueError, OverflowError):
        return ""


def _check_skew(signed_at: float, now_s: float) -> None:
    if abs(signed_at - now_s) > SKEW_MAX_S:
        raise S3Error(
            "RequestTimeTooSkewed",
            "The difference between the request time and the server's time is too large",
            {"MaxAllowedSkewMilliseconds": str(SKEW_MAX_S * 1000)},
        )


# -- SigV4


def _v4_signature(claim: Claim, request: SignedRequest, path: str, secret: str, *, by_name: bool = False) -> str:
    """Compute the SigV4 signature of `request`, using `path` as its canonical URI.

    With `by_name`, the values of a repeated query parameter are signed in their original order, as MinIO's clients do.
    """
    payload = UNSIGNED if claim.presigned else request.headers.get("x-amz-content-sha256", _EMPTY_HASH)
    if claim.presigned and "x-amz-content-sha256" in claim.signed_headers:
        payload = request.headers.get("x-amz-content-sha256", UNSIGNED)
    canonical = "\n".join(
        (
            request.method,
            path,
            canonical_query(
                ((name, value) for name, value in request.query if name != "X-Amz-Signature"), by_name=by_name
            ),
            *(f"{name}:{' '.join(request.headers.get(name, '').split())}" for name in claim.signed_headers),
            "",
            ";".join(claim.signed_headers),
            payload,
        )
    )
    hashed = hashlib.sha256(canonical.encode("utf-8", "surrogateescape")).hexdigest()
    return sign(signing_key(secret, claim.scope), f"{ALGORITHM}\n{claim.time}\n{claim.scope}\n{hashed}")


def canonical_query(query: Iterable[tuple[str, str]], *, by_name: bool = False) -> str:
    """Return the SigV4 canonical query string: the parameters, URI-encoded and sorted by name and value.

    With `by_name`, they are sorted by name only.
    """
    pairs = [
        (quote(name, safe="~", errors="surrogateescape"), quote(value, safe="~", errors="surrogateescape"))
        for name, value in query
    ]
    pairs.sort(key=itemgetter(0) if by_name else None)
    return "&".join(f"{name}={value}" for name, value in pairs)


def presigned(
    endpoint: str,
    path: str,
    access_key_id: str,
    secret: str,
    *,
    expires_s: int,
    now_s: float,
    parameters: Iterable[tuple[str, str]] = (),
) -> str:
    """Return a presigned URL with which anyone can GET the object at `path` (BUCKET/KEY) for `expires_s` seconds.

    `parameters` are added to the query, and signed with it.
    """
    url = f"{endpoint}/{quote(path, safe='/~')}"
    parts = urlsplit(url)
    time = datetime.fromtimestamp(now_s, UTC).strftime(_TIME)
    scope = f"{time[:8]}/us-east-1/s3/aws4_request"
    query = [
        ("X-Amz-Algorithm", ALGORITHM),
        ("X-Amz-Credential", f"{access_key_id}/{scope}"),
        ("X-Amz-Date", time),
        ("X-Amz-Expires", str(expires_s)),
        ("X-Amz-SignedHeaders", "host"),
        *parameters,
    ]
    claim = Claim(access_key_id, 4, True, "", ("host",), time, scope, str(expires_s))
    signature = _v4_signature(
        claim, SignedRequest("GET", parts.path, query, {"host": parts.netloc}), parts.path, secret
    )
    return f"{url}?{canonical_query(query)}&X-Amz-Signature={signature}"


def signed_headers(
    request: SignedRequest, access_key_id: str, secret: str, *, now_s: float, region: str
) -> dict[str, str]:
    """Sign a request that has no body with SigV4, and return its headers including Authorization."""
    time = datetime.fromtimestamp(now_s, UTC).strftime(_TIME)
    headers = {**request.headers, "x-amz-date": time, "x-amz-content-sha256": _EMPTY_HASH}
    names, scope = tuple(sorted(headers)), f"{time[:8]}/{region}/s3/aws4_request"
    claim = Claim(access_key_id, 4, False, "", names, time, scope)
    signature = _v4_signature(claim, request._replace(headers=headers), request.path, secret)
    signed = f"Credential={access_key_id}/{scope}, SignedHeaders={';'.join(names)}, Signature={signature}"
    return {**headers, "authorization": f"{ALGORITHM} {signed}"}


@lru_cache(maxsize=256)
def signing_key(secret: str, scope: str) -> bytes:
    """Derive the SigV4 signing key for `scope`, which has the form DATE/REGION/s3/aws4_request."""
    key = f"AWS4{secret}".encode()
    for part in scope.split("/"):
        key = hmac.digest(key, part.encode(), "sha256")
    return key


def sign(key: bytes, text: str) -> str:
    return hmac.digest(key, text.encode("utf-8", "surrogateescape"), "sha256").hex()


# -- SigV2


def _v2_signature(claim: Claim, request: SignedRequest, secret: str) -> str:
    """Compute the SigV2 signature of `request`. For a presigned URL, the expiry time is signed in place of the date."""
    own = sorted((name, value) for name, value in request.query if name in V2_RESOURCE)
    resource = (
        request.path + ("?" if own else "") + "&".join(f"{name}={value}" if value else name for name, value in own)
    )
    headers, given = request.headers, dict(request.query)
    amz = [f"{name}:{' '.join(headers[name].split())}" for name in sorted(headers) if name.startswith("x-amz-")]
    amz += [f"{name.lower()}:{value}" for name, value in request.query if name.lower().startswith("x-amz-")]
    text = "\n".join(
        (
            request.method,
            headers.get("content-md5") or given.get("content-md5", ""),  # botocore moves them into the query
            headers.get("content-type") or given.get("content-type", ""),
            claim.expires or claim.time,
            *sorted(amz),
            resource,
        )
    )
    return b64encode(hmac.digest(secret.encode(), text.encode("utf-8", "surrogateescape"), "sha1")).decode()
