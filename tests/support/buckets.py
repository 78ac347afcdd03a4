"""Read a bucket's settings, objects and versions from any S3 service, in a form that can be compared."""

import json
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from botocore.exceptions import ClientError

from dfs_core.gateway.s3.metadata import decoded_words


def _policy(text: str) -> Any:
    """Parse a bucket policy and sort its actions, which MinIO lists in a different order each time."""
    return [{**each, "Action": sorted(each["Action"])} for each in json.loads(text)["Statement"]]


SETTINGS: dict[str, tuple[str, Callable[[Any], Any]]] = {
    "get_bucket_versioning": ("Status", str),
    "get_object_lock_configuration": ("ObjectLockConfiguration", dict),
    "get_bucket_policy": ("Policy", _policy),
    "get_bucket_lifecycle_configuration": ("Rules", list),
    "get_bucket_tagging": ("TagSet", list),
    "get_bucket_cors": ("CORSRules", list),
}


def settings(s3: Any, bucket: str) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for name, (what, read) in SETTINGS.items():
        try:
            answer = getattr(s3, name)(Bucket=bucket)
        except ClientError:
            continue
        if answer.get(what):
            found[name] = read(answer[what])
    return found


def _read_object(s3: Any, bucket: str, key: str, **version: str) -> dict[str, Any]:
    answer = s3.get_object(Bucket=bucket, Key=key, ChecksumMode="ENABLED", **version)
    names = ("ContentType", "ContentEncoding", "CacheControl", "ExpiresString", "Metadata", "ETag", "ChecksumSHA256")
    names += ("LastModified", "ObjectLockMode", "ObjectLockRetainUntilDate", "ObjectLockLegalHoldStatus")
    tags = []
    with suppress(ClientError):  # Garage has no object tags
        same = {"VersionId": answer["VersionId"]} if "VersionId" in answer else version
        tags = sorted(map(str, s3.get_object_tagging(Bucket=bucket, Key=key, **same)["TagSet"]))
    attributes = {"ContentType": "binary/octet-stream"} | {name: answer[name] for name in names if name in answer}
    if key.endswith("/"):
        del attributes["ETag"]  # SeaweedFS drops the content of such keys but keeps their ETag
    if attributes.get("ObjectLockLegalHoldStatus") == "OFF":
        del attributes["ObjectLockLegalHoldStatus"]
    attributes["Metadata"] = {
        name: decoded_words(raw.encode("latin-1").decode()) for name, raw in attributes["Metadata"].items()
    }
    return {**attributes, "content": answer["Body"].read(), "tags": tags}


def objects(s3: Any, bucket: str) -> dict[str, Any]:
    found = {}
    for page in s3.get_paginator("list_objects_v2").paginate(Bucket=bucket):
        for each in page.get("Contents", []):
            with suppress(s3.exceptions.NoSuchKey):  # SeaweedFS also lists some deleted keys
                found[each["Key"]] = _read_object(s3, bucket, each["Key"])
    return found


def versions(s3: Any, bucket: str) -> dict[str, list[Any]]:
    """Return the versions of each key, newest first, with None for a delete marker."""
    found: dict[str, list[tuple[Any, Any]]] = {}
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket):
        for each in page.get("Versions", []):
            known = _read_object(s3, bucket, each["Key"], VersionId=each["VersionId"])
            found.setdefault(each["Key"], []).append((each, known))
        for each in page.get("DeleteMarkers", []):
            found.setdefault(each["Key"], []).append((each, None))
    return {key: [known for _, known in sorted(all_, key=_newest_first)] for key, all_ in found.items()}


def _newest_first(version: tuple[Any, Any]) -> tuple[bool, float]:
    return not version[0]["IsLatest"], -version[0]["LastModified"].timestamp()
