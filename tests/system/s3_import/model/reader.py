"""Read everything that S3 clients can see of a service, with an access key and anonymously.

The reader is the reference that the import is judged by, so it must not use any code of dfs.
"""

import json
import zlib
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any
from urllib.parse import quote
from xml.etree import ElementTree

import urllib3
from botocore.exceptions import ClientError

ANONYMOUS = "anonymous"  # the user agent of unsigned requests, so that a policy can deny them and not the reader
PREFIXES = ("", "public/", "public/secret/")  # policies distinguish these
_PROBE = "probe"  # no object has this name
_HEADERS = ("ContentType", "CacheControl", "ContentDisposition", "Metadata")


@dataclass(frozen=True)
class Lock:
    mode: str = ""
    until: datetime | None = None
    hold: bool = False


@dataclass(frozen=True)
class Version:
    """A version of an object, or a delete marker if `content` is empty."""

    id: str
    content: str = ""  # the first line of the data, and a checksum
    etag: str = ""
    modified: datetime | None = None
    metadata: str = ""
    tags: tuple[tuple[str, str], ...] = ()
    lock: Lock = Lock()
    public: bool = False  # whether an anonymous request for it succeeds


@dataclass
class Bucket:
    settings: dict[str, Any] = field(default_factory=dict)
    current: dict[str, Version] = field(default_factory=dict)  # from the plain listing, read without a version id
    versions: dict[str, list[Version]] = field(default_factory=dict)  # newest first
    grants: set[tuple[str, str]] = field(default_factory=set)  # what anonymous clients may do, and below which prefix

    def readable(self) -> set[tuple[str, str]]:
        """Return the keys and contents that anonymous clients can read, as current objects or by version id."""
        old = [(key, version) for key, versions in self.versions.items() for version in versions]
        return {(key, version.content) for key, version in (*self.current.items(), *old) if version.public}

    def is_public(self) -> bool:
        return bool(self.grants or self.readable())

    def contents(self) -> list[tuple[str, str]]:
        return sorted({(key, each.content) for key, all_ in self.versions.items() for each in all_ if each.content})

    def copies(self, key: str, content: str) -> list[Version]:
        return [version for version in self.versions.get(key, []) if version.content == content]


Snapshot = dict[str, Bucket]
Upload = tuple[str, str, str, datetime | None]  # the bucket, key, content and time of a version


def uploads(snapshot: Snapshot) -> set[Upload]:
    return {
        (name, key, each.content, each.modified)
        for name, bucket in snapshot.items()
        for key, versions in bucket.versions.items()
        for each in versions
        if each.content
    }


def _sorted(value: Any) -> Any:
    """Return a part of a policy in a canonical form. MinIO reorders lists, and turns single values into lists."""
    if isinstance(value, dict):
        return {name: _sorted(each) for name, each in sorted(value.items()) if each}
    if isinstance(value, list):
        return _sorted(value[0]) if len(value) == 1 else sorted(map(_sorted, value), key=str)
    return value


def _public_grants(reply: Any) -> list[str]:
    return sorted(grant["Permission"] for grant in reply["Grants"] if "AllUsers" in grant["Grantee"].get("URI", ""))


_SETTINGS = {
    "versioning": ("get_bucket_versioning", lambda reply: reply.get("Status")),
    "object lock": ("get_object_lock_configuration", lambda reply: reply["ObjectLockConfiguration"]),
    "policy": ("get_bucket_policy", lambda reply: _sorted(json.loads(reply["Policy"])["Statement"])),
    "lifecycle": ("get_bucket_lifecycle_configuration", lambda reply: reply["Rules"]),
    "bucket tags": ("get_bucket_tagging", lambda reply: reply["TagSet"]),
    "acl": ("get_bucket_acl", _public_grants),
    "block": ("get_public_access_block", lambda reply: reply["PublicAccessBlockConfiguration"]),
}


def _note_order(http_response: Any, parsed: dict[str, Any], **_: Any) -> None:
    """Record the order of versions and delete markers in a listing, which boto3 splits into two lists."""
    if http_response.status_code == 200:
        tags = (element.tag.rpartition("}")[2] for element in ElementTree.fromstring(http_response.content))
        parsed["Order"] = [f"{tag}s" for tag in tags if tag in ("Version", "DeleteMarker")]


class Reader:
    def __init__(self, s3: Any) -> None:
        self.s3 = s3
        # MinIO may close a connection after it has refused a request, which fails the next request on it.
        self._pool = urllib3.PoolManager(retries=urllib3.Retry(2, redirect=False))
        s3.meta.events.register("after-call.s3.ListObjectVersions", _note_order)

    def buckets(self) -> list[str]:
        return sorted(bucket["Name"] for bucket in self.s3.list_buckets()["Buckets"])

    def listing(self, bucket: str) -> list[tuple[str, str, bool]]:
        """Return the key and id of each version, newest first for each key, and whether it is a delete marker."""
        found = []
        for page in self.s3.get_paginator("list_object_versions").paginate(Bucket=bucket):
            for kind in page["Order"]:
                entry = page[kind].pop(0)
                found.append((entry["Key"], entry["VersionId"], kind == "DeleteMarkers"))
        return found

    def snapshot(self) -> Snapshot:
        return {name: self._bucket(name) for name in self.buckets()}

    def content(self, bucket: str, key: str, version_id: str) -> str:
        """Return the content of a version in the form of `Version.content`, or the code of the error."""
        try:
            return _label(self.s3.get_object(Bucket=bucket, Key=key, VersionId=version_id)["Body"].read())
        except ClientError as error:
            return error.response["Error"]["Code"]

    def _bucket(self, name: str) -> Bucket:
        bucket = Bucket(self._settings(name), grants=self._grants(name))
        for page in self.s3.get_paginator("list_objects_v2").paginate(Bucket=name):
            for entry in page.get("Contents", []):
                bucket.current[entry["Key"]] = self._version(name, entry["Key"])
        for key, version_id, marker in self.listing(name):
            version = Version(version_id) if marker else self._version(name, key, VersionId=version_id)
            bucket.versions.setdefault(key, []).append(version)
        return bucket

    def _settings(self, bucket: str) -> dict[str, Any]:
        found = {}
        for name, (call, extract) in _SETTINGS.items():
            try:
                found[name] = extract(getattr(self.s3, call)(Bucket=bucket))
            except ClientError as error:
                if error.response["ResponseMetadata"]["HTTPStatusCode"] not in (404, 501):
                    raise
        return {name: value for name, value in found.items() if value}

    def _version(self, bucket: str, key: str, **version: str) -> Version:
        reply = self.s3.get_object(Bucket=bucket, Key=key, **version)
        content = _label(reply["Body"].read())
        tags = self.s3.get_object_tagging(Bucket=bucket, Key=key, **version)["TagSet"] if reply.get("TagCount") else []
        query = f"?versionId={version['VersionId']}" if version else ""
        return Version(
            reply.get("VersionId", "null"),
            content,
            reply["ETag"],
            reply["LastModified"],
            json.dumps({name: reply.get(name) for name in _HEADERS}, sort_keys=True),
            tuple(sorted((tag["Key"], tag["Value"]) for tag in tags)),
            Lock(
                reply.get("ObjectLockMode", ""),
                reply.get("ObjectLockRetainUntilDate"),
                reply.get("ObjectLockLegalHoldStatus") == "ON",
            ),
            self._anonymous("GET", f"{bucket}/{quote(key)}{query}").status == 200,
        )

    def _grants(self, bucket: str) -> set[tuple[str, str]]:
        """Find out what anonymous clients may do, with requests that leave the bucket as it was."""
        replies = {("list versions", ""): self._anonymous("GET", f"{bucket}?versions")}
        wrong_digest = {"Content-MD5": "A" * 22 + "=="}
        for prefix in PREFIXES:
            path = f"{bucket}/{prefix}{_PROBE}"
            replies["list", prefix] = self._anonymous("GET", f"{bucket}?list-type=2&prefix={quote(prefix, safe='')}")
            replies["put", prefix] = self._anonymous("PUT", path, b"x", **wrong_digest)
            replies["delete versions", prefix] = self._anonymous("DELETE", f"{path}?versionId=null")
            replies["delete", prefix] = deleted = self._anonymous("DELETE", path, **{"If-Match": '"0"'})
            if deleted.headers.get("x-amz-delete-marker") == "true":  # MinIO ignores the condition
                marker = deleted.headers.get("x-amz-version-id", "null")
                self.s3.delete_object(Bucket=bucket, Key=prefix + _PROBE, VersionId=marker)
        return {grant for grant, reply in replies.items() if reply.status != 403}

    def _anonymous(self, method: str, path: str, body: bytes | None = None, **headers: str) -> Any:
        url = f"{self.s3.meta.endpoint_url}/{path}"
        reply = self._pool.request(method, url, body=body, headers={"User-Agent": ANONYMOUS, **headers})
        assert reply.status < 500, f"{method} {url}: {reply.data!r}"
        return reply


def _label(data: bytes) -> str:
    return f"{data.splitlines()[0].decode() if data else 'empty'} ({zlib.crc32(data):08x})"
