"""Buckets imported from real servers match the originals in everything that an S3 client can query."""

import io
import json
import random
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import quote

import pytest
import urllib3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

from tests.support import other_stores, programs
from tests.support.buckets import objects, settings, versions
from tests.support.other_stores import Store

from .conftest import Here, client

ODD = ("a b+c&d%20", "tab\tx", "line\ny", "del\x7f", "control\x01", "ä/é", "back\\slash", "plus+", "star*~'()!")
ODD += ("‛folder", 'quote"<>', "space/ ", "two forms/e\u0301", "two forms/\u00e9", "\U0001f375", "dir/")
EVERYONE = {"Effect": "Allow", "Principal": {"AWS": ["*"]}}
ACTIONS = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"]


def put_non_ascii_metadata(store: Store, bucket: str, key: str, **metadata: str) -> None:
    """Store an object with non-ASCII metadata, which boto3 rejects but most clients send."""
    headers = {f"x-amz-meta-{name}": text for name, text in metadata.items()}
    request = AWSRequest("PUT", f"{store.url}/{bucket}/{quote(key)}", data=b"x", headers=headers)
    S3SigV4Auth(Credentials(store.key, store.secret), "s3", store.region).add_auth(request)
    sent = {name: text.encode() for name, text in request.headers.items()}
    assert urllib3.request("PUT", request.url, body=b"x", headers=sent).status == 200


def fill(store: Store, s3: Any, bucket: str) -> None:
    for number, key in enumerate(ODD):
        s3.put_object(Bucket=bucket, Key=key, Body=b"%d" % number)
    put_non_ascii_metadata(store, bucket, "letters", title="Grüße", author="名前")
    day = datetime(2030, 1, 1, tzinfo=UTC)
    s3.put_object(Bucket=bucket, Key="described", Body=b"x", ContentType="text/x", CacheControl="no-cache", Expires=day)
    s3.put_object(Bucket=bucket, Key="content/", Body=b"of a folder")
    upload = s3.create_multipart_upload(Bucket=bucket, Key="parts", Metadata={"made": "of parts"})["UploadId"]
    parts = []
    for number in (1, 2):
        sent = s3.upload_part(Bucket=bucket, Key="parts", UploadId=upload, PartNumber=number, Body=bytes(5 << 20))
        parts.append({"PartNumber": number, "ETag": sent["ETag"]})
    s3.complete_multipart_upload(Bucket=bucket, Key="parts", UploadId=upload, MultipartUpload={"Parts": parts})


def test_buckets_of_minio_are_the_same_after_the_move(minio, here):
    there, now = client(minio.url, minio), here.take_key(minio)
    there.create_bucket(Bucket="photos")
    fill(minio, there, "photos")
    there.put_object(Bucket="photos", Key="tagged", Body=b"x", Tagging="a=1&b=%2B%20x", ChecksumAlgorithm="SHA256")
    there.put_bucket_tagging(Bucket="photos", Tagging={"TagSet": [{"Key": "team", "Value": "web"}]})
    rule = {"ID": "logs", "Status": "Enabled", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 30}}
    there.put_bucket_lifecycle_configuration(Bucket="photos", LifecycleConfiguration={"Rules": [rule]})
    statement = {**EVERYONE, "Action": ACTIONS, "Resource": ["arn:aws:s3:::public/*"]}
    public = {"Version": "2012-10-17", "Statement": [statement]}
    there.create_bucket(Bucket="public")
    there.put_object(Bucket="public", Key="page.html", Body=b"hello", ContentType="text/html")
    there.put_bucket_policy(Bucket="public", Policy=json.dumps(public))
    there.create_bucket(Bucket="empty")
    there.create_bucket(Bucket="ledger", ObjectLockEnabledForBucket=True)
    for content in (b"1", b"2", b"3"):
        there.put_object(Bucket="ledger", Key="versions", Body=content)
    there.put_object(Bucket="ledger", Key="deleted", Body=b"x")
    time.sleep(1.1)  # versions are sorted by mtime, which has whole seconds here
    there.delete_object(Bucket="ledger", Key="deleted")
    until = datetime.now(UTC).replace(microsecond=0) + timedelta(days=3)
    locked = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": until}
    there.put_object(Bucket="ledger", Key="locked", Body=b"x", **locked)
    there.put_object(Bucket="ledger", Key="held", Body=b"x", ObjectLockLegalHoldStatus="ON")
    default = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}}
    there.put_object_lock_configuration(Bucket="ledger", ObjectLockConfiguration=default)

    def compare() -> None:
        time.sleep(1.1)  # the gateway caches settings for up to a second
        for bucket in ("photos", "public", "empty", "ledger"):
            expected = settings(there, bucket)
            found = settings(now, bucket)
            assert found.pop("get_bucket_cors")[0]["AllowedOrigins"] == ["*"], (
                "MinIO allows all origins if it has no rule"
            )
            assert found == expected
            assert versions(now, bucket) == versions(there, bucket)
        assert urllib3.request("GET", f"{here.url}/public/page.html").data == b"hello"

    code, output = here.import_from(minio, "s3://", "--versions", "--yes")
    assert code == 0, output
    compare()
    there.put_object(Bucket="photos", Key="new", Body=b"new")
    there.put_object(Bucket="photos", Key="plus+", Body=b"changed")
    itself = {"Bucket": "photos", "Key": "described", "CopySource": "photos/described"}
    there.copy_object(**itself, MetadataDirective="REPLACE", ContentType="text/y")
    there.put_object_tagging(Bucket="photos", Key="tagged", Tagging={"TagSet": [{"Key": "c", "Value": "3"}]})
    there.delete_object(Bucket="photos", Key="parts")
    there.delete_object(Bucket="ledger", Key="versions")
    there.put_object(Bucket="ledger", Key="deleted", Body=b"is back")
    there.put_object_legal_hold(Bucket="ledger", Key="held", LegalHold={"Status": "OFF"})
    there.delete_bucket_tagging(Bucket="photos")
    rules = {"Rules": [{**rule, "Expiration": {"Days": 3}}]}
    there.put_bucket_lifecycle_configuration(Bucket="photos", LifecycleConfiguration=rules)
    code, output = here.import_from(minio, "s3://", "--versions", "--delete")
    assert code == 0, output
    compare()
    code, output = here.import_from(minio, "s3://", "--versions", "--delete")
    assert code == 0 and output.count(" 0 copied") == 4, "nothing is left to do"
    code, output = here.import_from(minio, "s3://", "--versions", "--verify")
    assert code == 0 and output.count(" 0 different") == 4, output
    there.put_object(Bucket="photos", Key="tagged", Body=b"y")
    now.put_object(Bucket="photos", Key="own", Body=b"y")
    now.delete_bucket_lifecycle(Bucket="photos")
    code, output = here.import_from(minio, "s3://photos", "--verify")
    assert code == 1 and "3 different" in output, output


def test_a_deny_and_a_public_acl_mean_what_they_meant_in_minio(minio, here):
    there, now = client(minio.url, minio), here.take_key(minio)
    there.create_bucket(Bucket="site")
    for key in ("page", "internal/plan"):
        there.put_object(Bucket="site", Key=key, Body=b"x")
    allow = {**EVERYONE, "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::site/*"]}
    deny = allow | {"Effect": "Deny", "Resource": ["arn:aws:s3:::site/internal/*"]}
    there.put_bucket_policy(Bucket="site", Policy=json.dumps({"Version": "2012-10-17", "Statement": [allow, deny]}))
    there.create_bucket(Bucket="docs")
    for option in ("--yes", "--verify"):
        code, output = here.import_from(minio, "s3://", option)
        assert code == 0, output
    limited = ("limited", "--bucket", "docs", "--objects-only", "--key-id", "limited", "--secret-file", "-")
    here.cli.ok("access", "create", *limited, given=b"secret of limited")
    with pytest.raises(ClientError, match="AccessDenied"):
        client(here.url, Store(here.url, "limited", "secret of limited")).get_object(Bucket="site", Key="internal/plan")
    for s3, url in ((there, minio.url), (now, here.url)):
        assert s3.get_object(Bucket="site", Key="internal/plan")["Body"].read() == b"x"
        s3.put_object(Bucket="docs", Key="contract", Body=b"x", ACL="public-read")
        paths = ("site/page", "site/internal/plan", "docs/contract")
        assert [urllib3.request("GET", f"{url}/{path}").status for path in paths] == [200, 403, 403]


def test_a_bucket_that_was_deleted_in_minio_is_named_and_made_private(minio, here):
    there = client(minio.url, minio)
    there.create_bucket(Bucket="site")
    there.put_object(Bucket="site", Key="page", Body=b"x")
    statement = {**EVERYONE, "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::site/*"]}
    there.put_bucket_policy(Bucket="site", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    code, output = here.import_from(minio, "s3://")
    assert code == 1 and "needs confirmation" in output and "1 copied" in output, output
    assert "'dfs-core access import'" in output
    assert here.import_from(minio, "s3://", "--yes")[0] == 0
    there.delete_object(Bucket="site", Key="page")
    there.delete_bucket(Bucket="site")
    code, output = here.import_from(minio, "s3://", "--verify")
    assert code == 1 and "site: was deleted at the source, and is public" in output, output
    assert urllib3.request("GET", f"{here.url}/site/page").status == 200
    assert here.import_from(minio, "s3://", "--delete")[0] == 0
    code, output = here.import_from(minio, "s3://", "--verify")
    assert code == 0 and "site: was deleted at the source;" in output, output
    time.sleep(1.1)  # the gateway caches permissions
    assert urllib3.request("GET", f"{here.url}/site/page").status == 403
    assert here.take_key(minio).get_object(Bucket="site", Key="page")["Body"].read() == b"x"


@pytest.mark.parametrize("first", [["--versions"], []], ids=["imported with its id", "imported without its id"])
def test_versions_that_minio_has_but_no_longer_lists_are_not_deleted(minio, here, first):
    there, now = client(minio.url, minio), here.take_key(minio)
    there.create_bucket(Bucket="docs")
    there.put_bucket_versioning(Bucket="docs", VersioningConfiguration={"Status": "Enabled"})
    ids = {key: there.put_object(Bucket="docs", Key=key, Body=b"x")["VersionId"] for key in ("a/b", "gone", "x", "y")}
    assert here.import_from(minio, "s3://docs", *first)[0] == 0
    there.delete_object(Bucket="docs", Key="a/b")
    there.put_object(Bucket="docs", Key="a", Body=b"hides a/b from the listing")
    there.delete_object(Bucket="docs", Key="gone", VersionId=ids["gone"])
    code, output = here.import_from(minio, "s3://docs", "--versions", "--delete")
    assert code == 0 and "1 removed" in output, output
    assert there.get_object(Bucket="docs", Key="a/b", VersionId=ids["a/b"])["Body"].read() == b"x"
    assert now.get_object(Bucket="docs", Key="a/b")["Body"].read() == b"x"


@pytest.mark.parametrize(("effect", "operator"), [("Deny", "StringEquals"), ("Allow", "StringNotEquals")])
def test_a_request_without_a_referer_is_not_allowed_if_minio_denied_it(minio, here, effect, operator):
    there = client(minio.url, minio)
    there.create_bucket(Bucket="site")
    there.put_object(Bucket="site", Key="page", Body=b"x")
    allow = {**EVERYONE, "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::site/*"]}
    statements = [allow] * (effect == "Deny") + [
        allow | {"Effect": effect, "Condition": {operator: {"aws:Referer": [""]}}}
    ]
    there.put_bucket_policy(Bucket="site", Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))
    code, output = here.import_from(minio, "s3://site", "--yes")
    assert [urllib3.request("GET", f"{url}/site/page").status for url in (minio.url, here.url)] == [403, 403]
    assert code == 0 and "missing header" in output, output


def test_a_deny_for_reading_an_object_also_hides_its_attributes(minio, here):
    there = client(minio.url, minio)
    there.create_bucket(Bucket="site")
    for key in ("page", "internal/plan"):
        there.put_object(Bucket="site", Key=key, Body=b"x")
    allow = {**EVERYONE, "Action": ["s3:Get*"], "Resource": ["arn:aws:s3:::site/*"]}
    deny = {**EVERYONE, "Effect": "Deny", "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::site/internal/*"]}
    there.put_bucket_policy(Bucket="site", Policy=json.dumps({"Version": "2012-10-17", "Statement": [allow, deny]}))
    for option in ("--yes", "--verify"):
        code, output = here.import_from(minio, "s3://site", option)
        assert code == 0, output

    def status(url: str) -> int:
        return urllib3.request("GET", url, headers={"x-amz-object-attributes": "ETag"}).status

    for url in (minio.url, here.url):
        assert [status(f"{url}/site/{key}?attributes") for key in ("page", "internal/plan")] == [200, 403]
    assert status(f"{here.url}/site/internal/plan?attributes&versionId=null") == 403


def test_data_in_the_object_that_is_named_like_the_prefix_is_reported(minio, here):
    there = client(minio.url, minio)
    there.create_bucket(Bucket="docs")
    for key, body in {"full/": b"data", "full/a": b"x", "empty/": b"", "empty/a": b"x"}.items():
        there.put_object(Bucket="docs", Key=key, Body=body)
    for prefix in ("full", "empty"):
        code, output = here.import_from(minio, f"s3://docs/{prefix}", prefix)
        assert code == 0 and ("import the whole bucket" in output) == (prefix == "full"), output


@pytest.mark.needs("minio")
def test_an_encrypted_bucket_with_folder_markers_is_imported_once(here, tmp_path):
    with other_stores.minio(
        programs.found("minio"), tmp_path / "minio", MINIO_KMS_SECRET_KEY=f"test:{'A' * 43}="
    ) as minio:
        there = client(minio.url, minio)
        there.create_bucket(Bucket="vault")
        rules = [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]
        there.put_bucket_encryption(Bucket="vault", ServerSideEncryptionConfiguration={"Rules": rules})
        for key, body in {"dir/": b"", "full/": b"x", "empty": b"", "file": b"x"}.items():
            there.put_object(Bucket="vault", Key=key, Body=body)
        for options, summary in (([], "4 copied"), ([], "0 copied"), (["--verify"], "4 objects equal")):
            code, output = here.import_from(minio, "s3://vault", *options)
            assert code == 0 and summary in output, output


def test_buckets_of_garage_are_the_same_after_the_move(garage, here):
    there, now = client(garage.url, garage), here.take_key(garage)
    there.create_bucket(Bucket="photos")
    fill(garage, there, "photos")
    for key in ("a//b", "./c", "d/../e", "f/.", "f/.."):
        there.put_object(Bucket="photos", Key=key, Body=b"x")
    rule = {"ID": "logs", "Status": "Enabled", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 30}}
    there.put_bucket_lifecycle_configuration(Bucket="photos", LifecycleConfiguration={"Rules": [rule]})
    move_twice(garage, here, there, now, "photos")


def test_multipart_objects_of_garage_are_imported_with_a_checksum_that_clients_accept(garage, here):
    move_multipart_object(garage, here)


def test_multipart_objects_of_minio_are_imported_with_a_checksum_that_clients_accept(minio, here):
    move_multipart_object(minio, here)


def move_multipart_object(store, here):
    there, now = client(store.url, store), here.take_key(store)
    there.create_bucket(Bucket="photos")
    data = random.Random(1).randbytes(9 * 2**20)
    there.upload_fileobj(io.BytesIO(data), "photos", "film")
    checksum = there.head_object(Bucket="photos", Key="film", ChecksumMode="ENABLED")["ChecksumCRC32"]
    code, output = here.import_from(store, "s3://photos")
    assert code == 0, output
    found = now.get_object(Bucket="photos", Key="film", ChecksumMode="ENABLED")
    assert found["Body"].read() == data and found["ChecksumCRC32"] == checksum.removesuffix("-2") + "-2"


def test_buckets_of_seaweedfs_are_the_same_after_the_move(weed, here):
    there, now = client(weed.url, weed), here.take_key(weed)
    there.create_bucket(Bucket="photos")
    fill(weed, there, "photos")
    there.put_object(Bucket="photos", Key="tagged", Body=b"x", Tagging="a=1")
    there.put_bucket_versioning(Bucket="photos", VersioningConfiguration={"Status": "Enabled"})
    there.put_object(Bucket="photos", Key="tagged", Body=b"new")
    move_twice(weed, here, there, now, "photos")


@pytest.mark.parametrize("server", [*map(programs.needing, ("minio", "weed"))])
def test_a_version_from_before_versioning_arrives_with_its_own_tags(server, here, request):
    store = request.getfixturevalue(server)
    there, now = client(store.url, store), here.take_key(store)
    there.create_bucket(Bucket="photos")
    for key in ("deleted", "replaced"):
        there.put_object(Bucket="photos", Key=key, Body=b"old", Tagging="age=old")
    there.put_bucket_versioning(Bucket="photos", VersioningConfiguration={"Status": "Enabled"})
    there.delete_object(Bucket="photos", Key="deleted")
    there.put_object(Bucket="photos", Key="replaced", Body=b"new", Tagging="age=new")
    code, output = here.import_from(store, "s3://photos", "--versions")
    assert code == 0, output
    for key in ("deleted", "replaced"):
        old = {"Bucket": "photos", "Key": key, "VersionId": "null"}
        assert now.get_object(**old)["Body"].read() == b"old"
        assert now.get_object_tagging(**old)["TagSet"] == [{"Key": "age", "Value": "old"}]


def move_twice(store: Store, here: Here, there: Any, now: Any, bucket: str) -> None:
    """Import a bucket and compare both sides, then change the source, import again and compare again."""

    def import_and_compare(*options: str) -> None:
        with ThreadPoolExecutor() as pool:  # with versioning, SeaweedFS takes 13 s for the tags of each folder marker
            expected = pool.submit(objects, there, bucket)
            code, output = here.import_from(store, f"s3://{bucket}", *options)
        assert code == 0, output
        assert objects(now, bucket) == expected.result()

    import_and_compare()
    there.put_object(Bucket=bucket, Key="plus+", Body=b"changed")
    there.delete_object(Bucket=bucket, Key="parts")
    import_and_compare("--delete")
    code, output = here.import_from(store, f"s3://{bucket}", "--verify")
    assert code == 0, output
    found, expected = settings(now, bucket), settings(there, bucket)
    found.pop("get_bucket_cors"), expected.pop("get_bucket_cors", None)
    assert found == expected
