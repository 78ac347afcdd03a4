"""Random operations of the people who use the source, and of those who use the cluster between two imports.

An operation selects its bucket and version from what the server lists, and the server may refuse it. The test therefore
needs no model of S3, and the same operations work with MinIO and with dfs as the source.
"""

import json
import random
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any

from botocore.exceptions import ClientError

from .reader import ANONYMOUS, Reader, Snapshot

BUCKETS = ("photos", "ledger")
LOCAL = "local"  # the content of files that no import stored begins with this word
_KEYS = ("top.txt", "public/page", "public/secret/plan")
_ODD_KEYS = ("a b+c&d%20", "public/ä/e\u0301", "logs/quote\"<>'", "dir/", "public/back\\slash", "logs/?#=\U0001f375")
_TODAY = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0)

Operation = Callable[["User"], None]
AT_SOURCE: dict[Operation, int] = {}
IN_CLUSTER: dict[Operation, int] = {}


def operation(source: int = 0, cluster: int = 0) -> Callable[[Operation], Operation]:
    """Register an operation, with its relative frequency on each side."""

    def register(function: Operation) -> Operation:
        AT_SOURCE[function], IN_CLUSTER[function] = source, cluster
        return function

    return register


def draw_keys(rng: random.Random) -> list[str]:
    """Return the keys of a scenario. They are few, so that each gets a long history."""
    return [*_KEYS, rng.choice(_ODD_KEYS)]


def _shown(argument: Any) -> str:
    return argument.partition(b"\n")[0].decode() if isinstance(argument, bytes) else str(argument)


class Impossible(Exception):
    """The operation has nothing to act on, or the server refused it."""


class User:
    """Applies operations to one side, and appends each successful request to `log`."""

    def __init__(self, name: str, reader: Reader, rng: random.Random, keys: list[str], log: list[str]) -> None:
        self.name, self.reader, self.rng, self.keys, self.log = name, reader, rng, keys, log
        self.bucket = ""
        self.touched: set[tuple[str, str]] = set()  # buckets and keys that were changed; the key "" means settings
        self.deleted: set[tuple[str, str, str]] = set()  # the bucket, key and id of each version deleted by its id
        self.steps = self._contents = 0

    def act(self, weights: dict[Operation, int], count: int) -> None:
        """Apply `count` operations that succeed."""
        while count:
            existing = self.reader.buckets()
            self.bucket = self.rng.choice(BUCKETS)
            (chosen,) = self.rng.choices(list(weights), list(weights.values()))
            try:
                (chosen if self.bucket in existing else create_bucket)(self)
            except Impossible:
                continue
            count -= 1

    def call(self, method: str, **arguments: Any) -> Any:
        try:
            reply = getattr(self.reader.s3, method)(Bucket=self.bucket, **arguments)
        except ClientError as error:
            raise Impossible from error
        shown = ", ".join([self.bucket, *(f"{name}={_shown(value)}" for name, value in arguments.items())])
        self.log.append(f"{self.name}: {method}({shown}) {reply.get('VersionId', '')}")
        self.steps += 1
        self.touched.add((self.bucket, arguments.get("Key", "")))
        if method == "delete_object" and "VersionId" in arguments:
            self.deleted.add((self.bucket, arguments["Key"], arguments["VersionId"]))
        return reply

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def key(self) -> str:
        return self.rng.choice([*self.keys, "mine", "public/mine"] if self.name == LOCAL else self.keys)

    def new_content(self, key: str) -> bytes:
        if key.endswith("/"):
            return b""
        self._contents += 1
        return f"{self.name} {self._contents}\n".encode() + bytes(self.rng.choice((0, 0, 0, 100_000)))

    def version(self, marker: bool = False) -> dict[str, str]:
        """Return the arguments that select a random version or delete marker."""
        found = [entry for entry in self.reader.listing(self.bucket) if entry[2] == marker]
        if not found:
            raise Impossible
        key, version_id, _ = self.rng.choice(found)
        return {"Key": key, "VersionId": version_id}

    def retention(self) -> tuple[str, datetime]:
        """Return a mode and a date. Later calls tend to return later dates, so that most of them extend a lock."""
        days = 2 + self.steps + self.rng.randrange(20)
        return self.rng.choice(("GOVERNANCE", "GOVERNANCE", "COMPLIANCE")), _TODAY + timedelta(days=days)

    def acl(self, *choices: str) -> str:
        if self.reader.s3.list_buckets()["ResponseMetadata"]["HTTPHeaders"]["server"] == "MinIO":
            raise Impossible  # it accepts only `private`, which changes nothing
        return self.rng.choice(choices)

    def tags(self) -> dict[str, Any]:
        return {"TagSet": [{"Key": self.rng.choice(("keep", "a b")), "Value": self.rng.choice(("1", "+ x", ""))}]}


# -- objects


@operation(source=8, cluster=8)
def put(user: User) -> None:
    key, extra = user.key(), dict[str, Any]()
    if user.chance(0.3):
        extra |= {"Metadata": {"by": user.name}, "CacheControl": "no-cache"}
    if user.chance(0.2):
        extra["Tagging"] = "keep=yes"
    if user.chance(0.1):
        extra["ObjectLockMode"], extra["ObjectLockRetainUntilDate"] = user.retention()
    user.call("put_object", Key=key, Body=user.new_content(key), ContentType="text/plain", **extra)


@operation(source=2)
def put_equal_content(user: User) -> None:
    version = user.version()
    content = user.reader.s3.get_object(Bucket=user.bucket, **version)["Body"].read()
    user.call("put_object", Key=version["Key"], Body=content, ContentType="text/plain")


@operation(source=2)
def upload_in_parts(user: User) -> None:
    key = user.rng.choice(_KEYS)
    upload = {"Key": key, "UploadId": user.call("create_multipart_upload", Key=key, ContentType="a/b")["UploadId"]}
    content = user.new_content(key)
    bodies = [content + bytes(5 << 20), b"end"] if user.chance(0.1) else [content]
    parts = [
        {"PartNumber": number, "ETag": user.call("upload_part", PartNumber=number, Body=body, **upload)["ETag"]}
        for number, body in enumerate(bodies, 1)
    ]
    user.call("complete_multipart_upload", MultipartUpload={"Parts": parts}, **upload)


@operation(source=2)
def replace_metadata(user: User) -> None:
    key = user.key()
    new = {"MetadataDirective": "REPLACE", "ContentType": "text/new", "Metadata": {"step": str(user.steps)}}
    user.call("copy_object", Key=key, CopySource={"Bucket": user.bucket, "Key": key}, **new)


@operation(source=2, cluster=2)
def copy(user: User) -> None:
    """Copy a version to another key, or restore it under its own."""
    source, key = {"Bucket": user.bucket, **user.version()}, user.key()
    if key.endswith("/") or source["Key"].endswith("/"):
        raise Impossible
    user.call("copy_object", Key=key, CopySource=source)


@operation(source=6, cluster=2)
def delete(user: User) -> None:
    user.call("delete_object", Key=user.version()["Key"])


@operation(source=8)
def delete_marker(user: User) -> None:
    user.call("delete_object", **user.version(marker=True))


@operation(source=5, cluster=1)
def delete_version(user: User) -> None:
    user.call("delete_object", **user.version())


@operation(source=1, cluster=1)
def purge(user: User) -> None:
    purged = user.version()["Key"]
    for key, version_id, _ in user.reader.listing(user.bucket):
        if key == purged:
            user.call("delete_object", Key=key, VersionId=version_id)


def delete_imported(user: User, cluster: Snapshot) -> None:
    """Permanently delete one version in each bucket. The few random operations in the cluster would rarely do that."""
    for name, bucket in sorted(cluster.items()):
        user.bucket = name
        found = [(key, each.id) for key, all_ in sorted(bucket.versions.items()) for each in all_ if each.content]
        for key, version_id in user.rng.sample(found, min(1, len(found))):
            with suppress(Impossible):
                user.call("delete_object", Key=key, VersionId=version_id)


@operation(source=6, cluster=1)
def tag(user: User) -> None:
    if user.chance(0.8):
        user.call("put_object_tagging", Tagging=user.tags(), **user.version())
    else:
        user.call("delete_object_tagging", **user.version())


def retag(user: User, imported: Snapshot) -> int:
    """Change the tags of up to two current objects per bucket that the last import saw, and return their number.

    `tag` mostly hits versions that are new or not compared, so an import that ignored changed tags would pass.
    """
    before = user.steps
    for name, bucket in sorted(imported.items()):
        user.bucket = name
        for key in user.rng.sample(sorted(bucket.current), min(2, len(bucket.current))):
            with suppress(Impossible):
                user.call("put_object_tagging", Key=key, Tagging={"TagSet": [{"Key": "at", "Value": str(user.steps)}]})
    return user.steps - before


@operation(source=7, cluster=1)
def retain(user: User) -> None:
    mode, until = user.retention()
    user.call("put_object_retention", Retention={"Mode": mode, "RetainUntilDate": until}, **user.version())


@operation(source=1)
def bypass_retention(user: User) -> None:
    user.call("put_object_retention", Retention={}, BypassGovernanceRetention=True, **user.version())


@operation(source=10, cluster=2)
def hold(user: User) -> None:
    version = user.version()
    held = user.reader.s3.head_object(Bucket=user.bucket, **version).get("ObjectLockLegalHoldStatus") == "ON"
    user.call("put_object_legal_hold", LegalHold={"Status": "OFF" if held else "ON"}, **version)


@operation(source=6)
def set_object_acl(user: User) -> None:
    user.call("put_object_acl", Key=user.version()["Key"], ACL=user.acl("private", "public-read"))


# -- buckets


def create_bucket(user: User) -> None:
    locked = user.name != LOCAL and user.chance(0.7 if user.bucket == "ledger" else 0.1)
    user.call("create_bucket", ObjectLockEnabledForBucket=locked)
    if user.name != LOCAL and not locked and user.chance(0.4):
        user.call("put_bucket_versioning", VersioningConfiguration={"Status": "Enabled"})


@operation(source=1)
def delete_bucket(user: User) -> None:
    """Delete a bucket. A later operation on it creates it again."""
    for key, version_id, _ in user.reader.listing(user.bucket):
        user.call("delete_object", Key=key, VersionId=version_id)
    user.call("delete_bucket")


@operation(source=4)
def switch_versioning(user: User) -> None:
    enabled = user.reader.s3.get_bucket_versioning(Bucket=user.bucket).get("Status") == "Enabled"
    user.call("put_bucket_versioning", VersioningConfiguration={"Status": "Suspended" if enabled else "Enabled"})


@operation(source=2)
def set_default_retention(user: User) -> None:
    rule = {"Rule": {"DefaultRetention": {"Mode": user.retention()[0], "Days": 3}}} if user.chance(0.7) else {}
    user.call("put_object_lock_configuration", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", **rule})


@operation(source=3)
def set_bucket_acl(user: User) -> None:
    user.call("put_bucket_acl", ACL=user.acl("private", "public-read", "public-read", "public-read-write"))


def _policies(bucket: str) -> list[list[dict[str, Any]]]:
    def statement(effect: str, actions: str, resource: str, **condition: Any) -> dict[str, Any]:
        return {
            "Effect": effect,
            "Principal": {"AWS": ["*"]},
            "Action": [f"s3:{action}" for action in actions.split()],
            "Resource": [f"arn:aws:s3:::{bucket}{resource}"],
            **({"Condition": condition} if condition else {}),
        }

    read, secret = statement("Allow", "GetObject", "/*"), "/public/secret/*"
    read_versions = statement("Allow", "GetObject GetObjectVersion", "/*")
    listing = statement("Allow", "ListBucket", "")
    write = statement("Allow", "PutObject DeleteObject", "/public/*")
    return [
        [read],
        [read_versions, listing],
        [listing],
        [statement("Allow", "GetObject", "/public/*")],
        [statement("Allow", "ListBucket", "", StringEquals={"s3:prefix": ["public/"]}), write],
        [read, write, statement("Deny", "DeleteObject", secret)],
        [read_versions, statement("Deny", "GetObject", secret, StringLike={"aws:UserAgent": [ANONYMOUS]})],
        [read_versions, statement("Deny", "GetObjectVersion", secret, StringLike={"aws:UserAgent": [ANONYMOUS]})],
        # dfs cannot express this condition, so it must not take the first statement alone.
        [read, statement("Deny", "GetObject", secret, StringNotEquals={"aws:username": ["nobody"]})],
    ]


@operation(source=5, cluster=1)
def set_policy(user: User) -> None:
    statements = user.rng.choice(_policies(user.bucket))
    user.call("put_bucket_policy", Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))


@operation(source=2)
def set_lifecycle(user: User) -> None:
    action = user.rng.choice(({"Expiration": {"Days": 30}}, {"NoncurrentVersionExpiration": {"NoncurrentDays": 7}}))
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": user.rng.choice(("public/", "m"))}, **action}
    user.call("put_bucket_lifecycle_configuration", LifecycleConfiguration={"Rules": [rule]})


@operation(source=1)
def tag_bucket(user: User) -> None:
    user.call("put_bucket_tagging", Tagging=user.tags())


@operation(source=3)
def remove_setting(user: User) -> None:
    user.call(f"delete_bucket_{user.rng.choice(('policy', 'policy', 'lifecycle', 'tagging'))}")


# Before the first import, these operations make the histories that the others then change.
AT_FIRST = {put: 16, upload_in_parts: 1, delete: 4, switch_versioning: 2, hold: 2, set_policy: 4, set_bucket_acl: 2}
