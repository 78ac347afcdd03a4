"""S3 Object Lock: versions that cannot be deleted before a retention date, or while a legal hold is on.

Locks are recorded in the replicated log, so every node enforces them for every kind of deletion. A bucket with Object
Lock has the configuration document `object-lock`, which holds the default retention for new objects, if any.
"""

from __future__ import annotations

import re
import time
from collections.abc import Awaitable, Callable, Mapping
from datetime import UTC, datetime, timedelta

from dfs_core.client import Client, KeyEntry, Refused, VersionLock
from dfs_core.gateway.s3.buckets import Bucket, Buckets
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.request import ADMIN_ADVICE, S3Request, S3Response, admin_needed
from dfs_core.gateway.s3.s3_xml import Element, Value, read, to_xml
from dfs_core.gateway.s3.signing import SKEW_MAX_S
from dfs_core.model.s3.access_rules import OBJECTS
from dfs_core.model.s3.default_retention import NO_RETENTION, OBJECT_LOCK, default_lock
from dfs_core.model.s3.s3_versioning import DOCUMENT

_MODE, _UNTIL = "x-amz-object-lock-mode", "x-amz-object-lock-retain-until-date"
_HOLD = "x-amz-object-lock-legal-hold"
_BYPASS = "x-amz-bypass-governance-retention"
_SAVED = "dfs-lock-"
_MODES = ("GOVERNANCE", "COMPLIANCE")
LOCK_ENABLED = to_xml(
    "ObjectLockConfiguration", {"ObjectLockEnabled": "Enabled"}
).decode()  # without a default retention


def _parse_date(text: str) -> datetime:
    try:
        found = datetime.fromisoformat(text)
    except ValueError:
        raise S3Error("InvalidArgument", "The retain until date must be provided in ISO 8601 format") from None
    found = found if found.tzinfo else found.replace(tzinfo=UTC)
    if found.timestamp() <= time.time():
        raise S3Error("InvalidArgument", "The retain until date must be in the future!")
    return found


def _parse_mode(text: str) -> str:
    if text not in _MODES:
        raise S3Error("MalformedXML", "The retention mode must be GOVERNANCE or COMPLIANCE")
    return text.lower()


def requested_lock(headers: Mapping[str, str], bucket: Bucket) -> VersionLock | None:
    """Return the lock that the request headers specify, falling back to the bucket's default retention.

    Raises S3Error if the headers are invalid, or if they request a lock in a bucket without Object Lock.
    """
    given = {name: headers[name] for name in (_MODE, _UNTIL, _HOLD) if name in headers}
    if OBJECT_LOCK not in bucket.documents:
        if given and given != {_HOLD: "OFF"}:
            raise S3Error("InvalidRequest", "Bucket is missing Object Lock Configuration")
        return None
    hold = {"ON": True, "OFF": False, "": False}.get(headers.get(_HOLD, ""))
    if hold is None:
        raise S3Error("InvalidArgument", "Legal hold must be either of 'ON' or 'OFF'")
    if _MODE in headers or _UNTIL in headers:
        if not (_MODE in headers and _UNTIL in headers):
            raise S3Error("InvalidArgument", f"{_MODE} and {_UNTIL} must both be supplied")
        if headers[_MODE] not in _MODES:
            raise S3Error("InvalidArgument", "Unknown wormMode directive")
        return _retention(headers[_MODE].lower(), _parse_date(headers[_UNTIL]), hold)
    # The node applies the default too, but `permitted_lock` and the import compare with it.
    if rule := default_lock({f"{DOCUMENT}{OBJECT_LOCK}": bucket.documents[OBJECT_LOCK]}):
        return _retention(rule.mode, datetime.now(UTC) + timedelta(days=rule.days), hold)
    return VersionLock(hold=True) if hold else None


def permitted_lock(request: S3Request, bucket: Bucket) -> VersionLock | None:
    """Return `requested_lock` for an upload or a copy.

    Raises S3Error if an access key for objects asks for less than the bucket's default retention.
    """
    lock = requested_lock(request.headers, bucket)
    if lock and request.access.can == OBJECTS and (default := requested_lock({}, bucket)):
        is_shorter = lock.until_ms < default.until_ms - 1000 * SKEW_MAX_S  # the client has used its own clock
        if is_shorter or (lock.mode, default.mode) == ("governance", "compliance"):
            least = f"{default.mode.upper()} mode until {_format_date(default.until_ms)}"
            problem = f"This access key may not ask for less than the default retention: {least}"
            raise S3Error("AccessDenied", f"{problem}. {ADMIN_ADVICE}")
    return lock


def imported_lock(headers: Mapping[str, str]) -> VersionLock:
    """Return a version's lock from another S3 service's response headers. An expired retention is ignored."""
    hold = headers.get(_HOLD) == "ON"
    try:
        return _retention(_parse_mode(headers.get(_MODE, "")), _parse_date(headers.get(_UNTIL, "")), hold)
    except S3Error:
        return VersionLock(hold=hold)


def _retention(mode: str, until: datetime, hold: bool) -> VersionLock:
    return VersionLock(mode, round(until.timestamp() * 1000), hold)


def _check(document: Element) -> None:
    """Raise S3Error if an ObjectLockConfiguration document is invalid."""
    if document.get("ObjectLockEnabled") != "Enabled":
        raise S3Error("MalformedXML", "ObjectLockEnabled must be Enabled")
    rules = [each for rule in document.all("Rule") for each in rule.all("DefaultRetention")]
    if not rules:
        return
    days, years = rules[0].get("Days"), rules[0].get("Years")
    text = days or years
    if bool(days) == bool(years) or not re.fullmatch(r"-?\d{1,9}", text, re.ASCII):
        raise S3Error("MalformedXML", "A default retention must have either Days or Years, as an integer")
    count = int(text) * (1 if days else 365)
    if not 0 < count <= 36_500:
        raise S3Error("InvalidRetentionPeriod", "Default retention period must be 1 day to 100 years")
    _parse_mode(rules[0].get("Mode"))


def lock_attributes(headers: Mapping[str, str]) -> dict[str, str]:
    """Convert the Object Lock headers of a request to attributes, to be saved with a multipart upload."""
    return {f"{_SAVED}{name}": headers[name] for name in (_MODE, _UNTIL, _HOLD) if name in headers}


def saved_lock_headers(attributes: Mapping[str, str]) -> dict[str, str]:
    """Recover the Object Lock headers that `lock_attributes` saved with a multipart upload."""
    return {name.removeprefix(_SAVED): text for name, text in attributes.items() if name.startswith(_SAVED)}


def may_bypass(request: S3Request) -> bool:
    """Return whether the request asks to bypass governance-mode retention and is allowed to.

    An add-only access key is not allowed to.
    """
    return _asks_to_bypass(request) and not request.access.can


def _asks_to_bypass(request: S3Request) -> bool:
    return request.headers.get(_BYPASS, "").lower() == "true"


def enables_locks(request: S3Request) -> bool:
    """Return whether a CreateBucket request asks for Object Lock."""
    return request.headers.get("x-amz-bucket-object-lock-enabled", "").lower() == "true"


class ObjectLocks:
    """Handles the S3 Object Lock operations."""

    def __init__(
        self, client: Client, buckets: Buckets, find: Callable[[Bucket, str, str], Awaitable[KeyEntry]]
    ) -> None:
        """Create the handlers. `find(bucket, key, version_id)` looks up a version of an object."""
        self._client, self._buckets, self._find = client, buckets, find

    async def configure(self, request: S3Request) -> S3Response:
        """Handle PutObjectLockConfiguration (PUT /bucket?object-lock)."""
        data = await request.body.read_all(4096)
        _check(read(data, "ObjectLockConfiguration"))
        bucket = await self._buckets.get(request.bucket)
        if bucket.status != "Enabled":
            raise S3Error("InvalidBucketState", "Versioning must be 'Enabled' on the bucket to apply an Object Lock")
        await self._buckets.change(bucket.name, documents={OBJECT_LOCK: data.decode()})
        return S3Response()

    async def lock_of(self, bucket: Bucket, entry: KeyEntry) -> VersionLock | None:
        """Return the lock of an existing version, for a version that replaces it."""
        if OBJECT_LOCK not in bucket.documents:
            return None
        found = await self._client.find_lock(entry.version)
        return VersionLock(found.mode or NO_RETENTION, found.until_ms, found.hold)

    async def headers_of(self, bucket: Bucket, entry: KeyEntry) -> dict[str, str]:
        """Return the x-amz-object-lock-* response headers for a version."""
        if OBJECT_LOCK not in bucket.documents:
            return {}
        found = await self._client.find_lock(entry.version)
        headers = {_MODE: found.mode.upper(), _UNTIL: _format_date(found.until_ms)} if found.mode else {}
        return headers | ({_HOLD: "ON"} if found.hold else {})

    async def _find_target(self, request: S3Request) -> tuple[Bucket, KeyEntry]:
        bucket = await self._buckets.get(request.bucket)
        if OBJECT_LOCK not in bucket.documents:
            raise S3Error("InvalidRequest", "Bucket is missing Object Lock Configuration")
        return bucket, await self._find(bucket, request.key, request.query.get("versionId", ""))

    async def get_retention(self, request: S3Request) -> S3Response:
        """Handle GetObjectRetention (GET /bucket/key?retention)."""
        _, entry = await self._find_target(request)
        found = await self._client.find_lock(entry.version)
        if not found.mode:
            raise S3Error(
                "NoSuchObjectLockConfiguration", "The specified object does not have a ObjectLock configuration"
            )
        value: dict[str, Value] = {"Mode": found.mode.upper(), "RetainUntilDate": _format_date(found.until_ms)}
        return S3Response.document("Retention", value)

    async def put_retention(self, request: S3Request) -> S3Response:
        """Handle PutObjectRetention (PUT /bucket/key?retention)."""
        document = await request.document("Retention")
        _, entry = await self._find_target(request)
        text = document.get("RetainUntilDate")
        if not text and not document.get("Mode"):
            mode, until = "", None
        else:
            mode, until = _parse_mode(document.get("Mode")), _parse_date(text)
        try:
            await self._client.lock(entry.key, entry.version, mode, until, bypass=may_bypass(request))
        except Refused as error:
            if error.reason == "locked" and _asks_to_bypass(request) and request.access.can == OBJECTS:
                raise admin_needed() from None
            raise
        return S3Response()

    async def get_hold(self, request: S3Request) -> S3Response:
        """Handle GetObjectLegalHold (GET /bucket/key?legal-hold)."""
        _, entry = await self._find_target(request)
        held = (await self._client.find_lock(entry.version)).hold
        return S3Response.document("LegalHold", {"Status": "ON" if held else "OFF"})

    async def put_hold(self, request: S3Request) -> S3Response:
        """Handle PutObjectLegalHold (PUT /bucket/key?legal-hold)."""
        status = (await request.document("LegalHold")).get("Status")
        if status not in ("ON", "OFF"):
            raise S3Error("MalformedXML", "The status of a legal hold must be ON or OFF")
        if status == "OFF" and request.access.can:  # an add-only access key must not make a version deletable
            raise request.denial(request.key)
        _, entry = await self._find_target(request)
        await self._client.lock(entry.key, entry.version, hold=int(status == "ON"))
        return S3Response()


def _format_date(until_ms: int) -> str:
    return datetime.fromtimestamp(until_ms / 1000, UTC).strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3] + "Z"
