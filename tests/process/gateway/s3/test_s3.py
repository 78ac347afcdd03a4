"""`dfs-core serve s3` with boto3, together with the command line, and with clients that misbehave."""

import hashlib
import http.client
import json
import os
import socket
import time
import urllib.error
import urllib.request
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import urlsplit

import pytest
import urllib3
from botocore.auth import HmacV1Auth, S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from tests.process.gateway.conftest import Endpoint, got, refusal, signed, start_endpoint, stop_endpoint

NODES = 1  # clients see no difference


@pytest.mark.smoke
def test_a_large_file_is_the_same_for_boto3_and_the_cli(s3, bucket, cli, tmp_path):
    source = tmp_path / "big.bin"
    source.write_bytes(os.urandom(21 << 20))
    s3.upload_file(str(source), bucket, "a/big.bin", ExtraArgs={"Metadata": {"who": "me"}, "ContentType": "x/y"})
    head = s3.head_object(Bucket=bucket, Key="a/big.bin")
    assert (head["ContentLength"], head["Metadata"], head["ContentType"]) == (21 << 20, {"who": "me"}, "x/y")
    assert head["ETag"].endswith('-3"')
    cli.ok("retrieve", f"{bucket}/a/big.bin", "-o", str(tmp_path / "shell.bin"))
    assert (tmp_path / "shell.bin").read_bytes() == source.read_bytes()
    s3.download_file(bucket, "a/big.bin", str(tmp_path / "back.bin"))
    assert (tmp_path / "back.bin").read_bytes() == source.read_bytes()
    part = s3.get_object(Bucket=bucket, Key="a/big.bin", Range="bytes=9000000-9000009")
    assert part["Body"].read() == source.read_bytes()[9000000:9000010]
    assert not s3.list_multipart_uploads(Bucket=bucket).get("Uploads")


@pytest.mark.smoke
def test_a_file_stored_by_the_cli_is_an_object(s3, cli, tmp_path):
    folder = tmp_path / "holiday"
    (folder / "empty").mkdir(parents=True)
    (folder / "a.txt").write_text("from the shell")
    cli.ok("store", "-r", str(folder))
    assert "holiday" in [each["Name"] for each in s3.list_buckets()["Buckets"]]
    assert s3.get_object(Bucket="holiday", Key="a.txt")["Body"].read() == b"from the shell"
    listed = s3.list_objects_v2(Bucket="holiday")["Contents"]
    assert [each["Key"] for each in listed] == ["a.txt", "empty/"]
    assert listed[0]["ETag"] == s3.head_object(Bucket="holiday", Key="a.txt")["ETag"]


def test_pages_of_a_listing_have_every_key_once_and_in_order(s3, bucket):
    keys = [".", ".-", "a.txt", "dir/", "dir/a", "dir/é", "dir//x", "dir/sub/", "dir/sub/b", "dir0", "e/1", "e/2", "z"]
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())

    def listed(pages, what="Contents", name="Key"):
        return [each[name] for page in pages for each in page.get(what, [])]

    for operation in ("list_objects", "list_objects_v2"):
        for size in (1, 2, 3, 100):
            asked = {"Bucket": bucket, "PaginationConfig": {"PageSize": size}}
            assert listed(s3.get_paginator(operation).paginate(**asked)) == sorted(keys), (operation, size)
            pages = list(s3.get_paginator(operation).paginate(**asked, Delimiter="/"))
            assert listed(pages) == [".", ".-", "a.txt", "dir0", "z"]
            assert listed(pages, "CommonPrefixes", "Prefix") == ["dir/", "e/"]
    within = s3.list_objects_v2(Bucket=bucket, Prefix="dir/", Delimiter="/")
    assert [each["Key"] for each in within["Contents"]] == ["dir/", "dir/a", "dir/é"]
    assert [each["Prefix"] for each in within["CommonPrefixes"]] == ["dir//", "dir/sub/"]
    deleted = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in keys]})
    assert len(deleted["Deleted"]) == len(keys)
    s3.delete_bucket(Bucket=bucket)
    assert refusal(s3.list_objects_v2, Bucket=bucket) == "NoSuchBucket"


def test_files_with_longer_names_than_s3_allows_are_listed_and_read(s3, bucket, cli, tmp_path):
    source = tmp_path / "a"
    source.write_text("x")
    keys = [f"{name}/{'ж' * 600}" for name in "ab"]
    for key in keys:
        cli.ok("store", str(source), "--key", f"{bucket}/{key}")
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, PaginationConfig={"PageSize": 1})
    assert [each["Key"] for page in pages for each in page.get("Contents", [])] == keys
    assert s3.get_object(Bucket=bucket, Key=keys[0])["Body"].read() == b"x"
    for call in (s3.put_object, s3.create_multipart_upload):
        assert refusal(call, Bucket=bucket, Key=keys[0]) == "KeyTooLongError"
    assert refusal(s3.copy_object, Bucket=bucket, Key=keys[0], CopySource=f"{bucket}/{keys[1]}") == "KeyTooLongError"


def test_versions_and_delete_markers_are_listed_read_and_deleted(s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"before")
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    first = s3.put_object(Bucket=bucket, Key="k", Body=b"first")["VersionId"]
    second = s3.put_object(Bucket=bucket, Key="k", Body=b"second")["VersionId"]
    marker = s3.delete_object(Bucket=bucket, Key="k", IfMatch="*")
    assert marker["DeleteMarker"]
    assert refusal(s3.get_object, Bucket=bucket, Key="k") == "NoSuchKey"
    again = s3.delete_object(Bucket=bucket, Key="k")
    (other,) = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "none"}]})["Deleted"]
    listed = s3.list_object_versions(Bucket=bucket)
    assert [each["VersionId"] for each in listed["Versions"]] == [second, first, "null"]
    markers = [again["VersionId"], marker["VersionId"], other["DeleteMarkerVersionId"]]
    assert [each["VersionId"] for each in listed["DeleteMarkers"]] == markers, "each delete adds a delete marker"
    assert s3.get_object(Bucket=bucket, Key="k", VersionId=first)["Body"].read() == b"first"
    for deleted in (marker, again):
        s3.delete_object(Bucket=bucket, Key="k", VersionId=deleted["VersionId"])
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"second"
    s3.delete_object(Bucket=bucket, Key="k", VersionId=second)
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"first"
    assert refusal(s3.delete_bucket, Bucket=bucket) == "BucketNotEmpty"


def test_a_locked_version_cannot_be_deleted(s3, bucket, cli):
    locked = f"{bucket}-2"
    assert refusal(s3.get_object_retention, Bucket=bucket, Key="k") == "InvalidRequest"
    s3.create_bucket(Bucket=locked, ObjectLockEnabledForBucket=True)
    until = datetime.now(UTC).replace(microsecond=0) + timedelta(days=2)
    made = {}
    for mode in ("GOVERNANCE", "COMPLIANCE"):
        lock = {"ObjectLockMode": mode, "ObjectLockRetainUntilDate": until}
        made[mode] = s3.put_object(Bucket=locked, Key=mode, Body=b"x", **lock)["VersionId"]
        assert s3.head_object(Bucket=locked, Key=mode)["ObjectLockRetainUntilDate"] == until
        assert refusal(s3.delete_object, Bucket=locked, Key=mode, VersionId=made[mode]) == "AccessDenied"
        assert b"locked" in cli.run("rm", f"{locked}/{mode}", "--purge").stderr
    s3.delete_object(Bucket=locked, Key="GOVERNANCE", VersionId=made["GOVERNANCE"], BypassGovernanceRetention=True)
    which = {"Bucket": locked, "Key": "COMPLIANCE", "VersionId": made["COMPLIANCE"]}
    assert refusal(s3.delete_object, **which, BypassGovernanceRetention=True) == "AccessDenied"
    shorter = {"Mode": "COMPLIANCE", "RetainUntilDate": until - timedelta(days=1)}
    assert refusal(s3.put_object_retention, **which, Retention=shorter) == "AccessDenied"
    rule = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}}
    s3.put_object_lock_configuration(Bucket=locked, ObjectLockConfiguration=rule)
    time.sleep(1)
    upload = {"Bucket": locked, "Key": "parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    part = s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]
    done = s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part}]})
    assert s3.get_object_retention(Bucket=locked, Key="parts")["Retention"]["Mode"] == "GOVERNANCE"
    s3.put_object_legal_hold(Bucket=locked, Key="parts", LegalHold={"Status": "ON"})
    version = {"Bucket": locked, "Key": "parts", "VersionId": done["VersionId"], "BypassGovernanceRetention": True}
    assert refusal(s3.delete_object, **version) == "AccessDenied"
    s3.put_object_legal_hold(Bucket=locked, Key="parts", LegalHold={"Status": "OFF"})
    s3.delete_object(**version)


def test_pages_of_versions_have_all_of_them_and_can_be_deleted_one_by_one(s3, bucket):
    keys = ["dir-x", "dir/", "dir/a", "dir/b"]
    for status in ("Enabled", "Suspended", "Enabled"):
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})
        for key in keys:
            s3.put_object(Bucket=bucket, Key=key, Body=b"")
            s3.delete_object(Bucket=bucket, Key=key)
    listed = []
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket, PaginationConfig={"PageSize": 3}):
        found = [*page.get("Versions", []), *page.get("DeleteMarkers", [])]
        listed += [each["Key"] for each in page.get("Versions", [])]
        named = [{"Key": each["Key"], "VersionId": each["VersionId"]} for each in found]
        s3.delete_objects(Bucket=bucket, Delete={"Objects": named})
    assert listed == [key for key in keys for _ in range(2)], "while it was suspended, a delete replaced the version"
    s3.delete_bucket(Bucket=bucket)


def test_a_delete_that_is_repeated_leaves_the_same_name_in_another_unicode_form(s3, bucket):
    """A Mac may replace one form with the other, and then retry a delete whose response was lost."""
    composed, decomposed = "\u00e9.jpg", "e\u0301.jpg"
    for key in (composed, decomposed):
        s3.put_object(Bucket=bucket, Key=key, Body=b"")
    for _ in range(2):
        s3.delete_object(Bucket=bucket, Key=composed)
    assert refusal(s3.delete_object, Bucket=bucket, Key=composed, IfMatch="*") == "NoSuchKey"
    assert [each["Key"] for each in s3.list_objects_v2(Bucket=bucket)["Contents"]] == [decomposed]


def test_a_copy_has_the_requested_metadata(s3, bucket):
    s3.put_object(Bucket=bucket, Key="a b+c", Body=b"x" * 5_000_000, Metadata={"one": "1"}, ContentType="text/a")
    source = {"Bucket": bucket, "Key": "a b+c"}
    s3.copy_object(Bucket=bucket, Key="same", CopySource=source)
    s3.copy_object(Bucket=bucket, Key="other", CopySource=source, Metadata={"two": "2"}, MetadataDirective="REPLACE")
    same, other = (s3.head_object(Bucket=bucket, Key=key) for key in ("same", "other"))
    assert (same["Metadata"], same["ContentType"]) == ({"one": "1"}, "text/a")
    assert (other["Metadata"], other["ContentType"]) == ({"two": "2"}, "binary/octet-stream")
    assert same["ETag"] == other["ETag"] == s3.head_object(Bucket=bucket, Key="a b+c")["ETag"]


def test_a_copy_keeps_mtime_and_permissions_for_the_cli(s3, bucket, cli, tmp_path):
    source, back = tmp_path / "script", tmp_path / "back"
    source.write_text("x")
    source.chmod(0o750)
    os.utime(source, (1_600_000_000, 1_600_000_000))
    cli.ok("store", str(source), "--key", f"{bucket}/script")
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/script")
    cli.ok("retrieve", f"{bucket}/copy", "-o", str(back))
    assert (back.stat().st_mtime, back.stat().st_mode & 0o777) == (1_600_000_000, 0o750)
    times = {"mtime": "1500000000.5"}  # how rclone changes an mtime
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/copy", Metadata=times, MetadataDirective="REPLACE")
    cli.ok("retrieve", f"{bucket}/copy", "-o", str(back), "--if-exists", "replace")
    assert back.stat().st_mtime == 1_500_000_000.5


def test_a_presigned_url_may_carry_metadata(s3, endpoint, bucket):
    """The JavaScript SDK puts the metadata in the query string."""
    request = AWSRequest("PUT", f"{endpoint.url}/{bucket}/k?x-amz-meta-who=me&x-amz-checksum-crc32=AAAAAA%3D%3D")
    S3SigV4QueryAuth(Credentials(endpoint.key, endpoint.secret), "s3", "us-east-1").add_auth(request)
    with urllib.request.urlopen(urllib.request.Request(request.url, b"body", method="PUT")):
        assert s3.head_object(Bucket=bucket, Key="k")["Metadata"] == {"who": "me"}
    for header in ("x-amz-acl", "x-amz-copy-source"):  # the URL must not grant more than was signed
        added = urllib.request.Request(request.url, b"body", {header: "public-read"}, method="PUT")
        with pytest.raises(urllib.error.HTTPError, match="403"):
            urllib.request.urlopen(added)


def test_clients_may_sign_with_version_2(endpoint, s3, bucket):
    older = endpoint.client(signature_version="s3")
    older.put_object(Bucket=bucket, Key="a b", Body=b"x", Metadata={"who": "me"})
    assert older.get_object(Bucket=bucket, Key="a b")["Metadata"] == {"who": "me"}
    older.put_object_tagging(Bucket=bucket, Key="a b", Tagging={"TagSet": []})
    assert older.list_objects(Bucket=bucket, Prefix="a")["Contents"][0]["Key"] == "a b"
    wrong = Endpoint(endpoint.url, endpoint.key, "wrong").client(signature_version="s3")
    assert refusal(wrong.get_object, Bucket=bucket, Key="a b") == "SignatureDoesNotMatch"
    for query in ("legal-hold", "retention"):  # such a signature does not cover them
        request = AWSRequest("GET", f"{endpoint.url}/{bucket}/a%20b")
        HmacV1Auth(Credentials(endpoint.key, endpoint.secret)).add_auth(request)
        assert got(endpoint, f"{bucket}/a%20b", **dict(request.headers))[0] == 200
        assert got(endpoint, f"{bucket}/a%20b?{query}", **dict(request.headers))[0] == 403


def test_a_shared_link_needs_no_access_key(s3, endpoint, bucket, cli):
    s3.put_object(Bucket=bucket, Key="a b/ä+&%.txt", Body=b"shared")
    link = cli.ok("share", f"{bucket}/a b/ä+&%.txt", "--s3", "--for", "2h", "--endpoint", endpoint.url).decode().strip()
    with urllib.request.urlopen(link) as answer:
        assert answer.read() == b"shared"
    assert "X-Amz-Expires=7200" in link
    for wrong, why in ((["none/x"], b"none/x"), (["x"], b"no such key"), ([f"{bucket}/k", "--for", "8d"], b"7 days")):
        assert why in cli.run("share", "--s3", *wrong).stderr


def test_tags_classes_and_encryption_are_kept(s3, bucket):
    chosen = {"ServerSideEncryption": "AES256", "StorageClass": "STANDARD_IA"}
    made = s3.put_object(Bucket=bucket, Key="k", Body=b"x", Tagging="a=1&b=%26", **chosen)
    assert made["ServerSideEncryption"] == "AES256"
    head = s3.head_object(Bucket=bucket, Key="k")
    assert {name: head[name] for name in chosen} == chosen
    assert s3.list_objects_v2(Bucket=bucket)["Contents"][0]["StorageClass"] == "STANDARD_IA"
    tags = [{"Key": "a", "Value": "1"}, {"Key": "b", "Value": "&"}]
    assert s3.get_object_tagging(Bucket=bucket, Key="k")["TagSet"] == tags
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/k")
    assert "StorageClass" not in s3.head_object(Bucket=bucket, Key="copy")
    assert len(s3.get_object_tagging(Bucket=bucket, Key="copy")["TagSet"]) == 2
    s3.put_object_tagging(Bucket=bucket, Key="k", Tagging={"TagSet": [{"Key": "c", "Value": "2"}]})
    assert s3.get_object(Bucket=bucket, Key="k")["TagCount"] == 1
    s3.delete_object_tagging(Bucket=bucket, Key="k")
    assert s3.get_object_tagging(Bucket=bucket, Key="k")["TagSet"] == []
    assert refusal(s3.put_object, Bucket=bucket, Key="k", Body=b"", Tagging="a=1&a=2") == "InvalidTag"
    assert refusal(s3.put_object, Bucket=bucket, Key="k", Body=b"", StorageClass="FAST") == "InvalidStorageClass"
    assert refusal(s3.put_object, Bucket=bucket, Key="k", Body=b"", ServerSideEncryption="aws:kms") == "NotImplemented"


def test_bucket_settings_survive_other_changes(s3, bucket, cli, tmp_path):
    tags = [{"Key": "team", "Value": "a"}]
    s3.put_object(Bucket=bucket, Key="k", Body=b"1")
    for status in ("Enabled", "Suspended", "Enabled"):
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})
        s3.put_object(Bucket=bucket, Key="k", Body=b"2")
        s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": tags})
        s3.put_object(Bucket=bucket, Key="k", Body=b"3")
        assert s3.get_bucket_versioning(Bucket=bucket)["Status"] == status
    assert s3.get_bucket_tagging(Bucket=bucket)["TagSet"] == tags
    ids = [each["VersionId"] for each in s3.list_object_versions(Bucket=bucket)["Versions"]]
    assert [id_ == "null" for id_ in ids] == [False, False, True, False, False]
    tmp_path.chmod(0o700)
    cli.ok("sync", str(tmp_path), bucket)  # stores the folder's permissions
    time.sleep(1)
    assert s3.get_bucket_versioning(Bucket=bucket)["Status"] == "Enabled"
    assert s3.get_bucket_tagging(Bucket=bucket)["TagSet"] == tags
    s3.delete_bucket_tagging(Bucket=bucket)
    assert refusal(s3.get_bucket_tagging, Bucket=bucket) == "NoSuchTagSet"


def test_web_pages_of_allowed_hosts_may_upload(s3, endpoint, bucket):
    url = endpoint.client(signature_version="s3v4").generate_presigned_url("put_object", {"Bucket": bucket, "Key": "k"})
    page = {"Origin": "https://app.example", "Access-Control-Request-Method": "PUT"}
    asked = urllib.request.Request(url, method="OPTIONS", headers=page)
    with pytest.raises(urllib.error.HTTPError, match="403"):
        urllib.request.urlopen(asked)
    rule = {"AllowedOrigins": ["https://*.example"], "AllowedMethods": ["PUT"], "ExposeHeaders": ["ETag"]}
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [rule]})
    assert s3.get_bucket_cors(Bucket=bucket)["CORSRules"] == [rule]
    time.sleep(1)
    sent = urllib.request.Request(url, b"from a page", method="PUT", headers={"Origin": page["Origin"]})
    for request in (asked, sent):
        with urllib.request.urlopen(request) as answer:
            assert answer.headers["Access-Control-Allow-Origin"] == page["Origin"]
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"from a page"
    status, _ = got(endpoint, f"{bucket}/k", Origin="https://app.example")
    assert status == 403


def test_the_host_name_may_name_the_bucket(endpoint, s3, bucket, cli, monkeypatch):
    """The AWS SDKs use virtual-hosted-style URLs by default."""
    look_up = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda _, *more, **named: look_up("127.0.0.1", *more, **named))
    process, url = start_endpoint(cli, "--domain", "s3.example.org")
    try:
        for host in ("localhost", "s3.example.org"):
            named = replace(endpoint, url=f"http://{host}:{urlsplit(url).port}", addressing="virtual").client()
            sent = []
            named.meta.events.register("before-send.s3", lambda request, sent=sent, **_: sent.append(request.url))
            named.put_object(Bucket=bucket, Key="a/b", Body=host.encode())
            assert sent[0].startswith(f"http://{bucket}.{host}:")
            assert s3.get_object(Bucket=bucket, Key="a/b")["Body"].read() == host.encode()
            assert [each["Key"] for each in named.list_objects_v2(Bucket=bucket)["Contents"]] == ["a/b"]
    finally:
        stop_endpoint(process)


def test_features_documented_as_unsupported_are_refused(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    old, _ = (s3.put_object(Bucket=bucket, Key="k", Body=body)["VersionId"] for body in (b"1", b"2"))
    moves = {"Transitions": [{"Days": 1, "StorageClass": "GLACIER"}]}
    rules = [{"ID": "a", "Status": "Enabled", "Prefix": "", "Expiration": {"Days": 9}, **moves}]
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": f"arn:aws:s3:::{bucket}/*"}
    index = {"IndexDocument": {"Suffix": "index.html"}}
    tags: dict[str, Any] = {"TagSet": []}
    for call, more in (
        (s3.put_bucket_lifecycle_configuration, {"LifecycleConfiguration": {"Rules": rules}}),
        (s3.put_bucket_policy, {"Policy": json.dumps({"Statement": statement})}),
        (s3.put_bucket_acl, {"ACL": "authenticated-read"}),
        (s3.create_bucket, {"ACL": "authenticated-read"}),
        (s3.put_object, {"Key": "k", "GrantRead": "id=somebody"}),
        (s3.put_object, {"Key": "k", "ServerSideEncryption": "aws:kms"}),
        (s3.delete_object, {"Key": "k", "IfMatchSize": 1}),
        (s3.put_object_tagging, {"Key": "k", "VersionId": old, "Tagging": tags}),
        (s3.put_bucket_website, {"WebsiteConfiguration": index}),
        (s3.put_bucket_logging, {"BucketLoggingStatus": {"LoggingEnabled": {"TargetBucket": "b", "TargetPrefix": ""}}}),
        (s3.put_bucket_notification_configuration, {"NotificationConfiguration": {"EventBridgeConfiguration": {}}}),
    ):
        assert refusal(call, Bucket=bucket, **more) == "NotImplemented", (call, more)
    assert refusal(s3.get_bucket_lifecycle_configuration, Bucket=bucket) == "NoSuchLifecycleConfiguration"


def test_an_html_form_uploads_what_its_policy_allows(endpoint, s3, bucket):
    http = urllib3.PoolManager()
    conditions = [["starts-with", "$content-type", "image/"], ["content-length-range", 2, 300_000], {"acl": "private"}]
    fixed = {"acl": "private", "Content-Type": "image/png"}

    def send(size: int, signature: str = "s3v4", **changes: str) -> tuple[int, str]:
        signer = endpoint.client(signature_version=signature)
        form = signer.generate_presigned_post(bucket, "in/${filename}", fixed, conditions, 60)
        file = ("ä b.png", b"x" * size, "image/png")
        answer = http.request("POST", form["url"], fields={**form["fields"], **changes, "file": file}, redirect=False)
        return answer.status, answer.data.decode()

    for signature, size in (("s3v4", 300_000), ("s3", 2)):
        assert send(size, signature) == (204, "")
        found = s3.get_object(Bucket=bucket, Key="in/ä b.png")
        data = found["Body"].read()
        assert (data, found["ContentType"]) == (b"x" * size, "image/png")
        assert found["ETag"] == f'"{hashlib.md5(data).hexdigest()}"'
    for wrong, code in (
        ({"size": 300_001}, "EntityTooLarge"),
        ({"size": 1}, "EntityTooSmall"),
        ({"Content-Type": "text/html"}, "AccessDenied"),
        ({"x-amz-meta-more": "1"}, "AccessDenied"),
        ({"key": "elsewhere"}, "AccessDenied"),
        ({"policy": "e30="}, "SignatureDoesNotMatch"),
    ):
        assert f"<Code>{code}</Code>" in send(**{"size": 3, **wrong})[1]
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 1
    assert s3.head_object(Bucket=bucket, Key="in/ä b.png")["ContentLength"] == 2


# -- clients that misbehave


def connected(endpoint: Endpoint) -> socket.socket:
    address = urlsplit(endpoint.url)
    assert address.hostname is not None
    return socket.create_connection((address.hostname, address.port or 0), timeout=30)


def test_too_long_and_too_many_headers_are_refused(endpoint):
    many = b"".join(b"x-%d: a\r\n" % number for number in range(500))
    for headers in (b"x-a: " + b"a" * 20_000, many, b"no header\r\n"):
        with connected(endpoint) as link:
            link.sendall(b"GET / HTTP/1.1\r\nHost: x\r\n" + headers + b"\r\n")
            answer = link.makefile("rb").read()
        assert b" 400 " in answer[:16]
        assert b"<Code>InvalidRequest</Code>" in answer


def test_an_interrupted_upload_stores_nothing(endpoint, s3, bucket):
    url = endpoint.client(signature_version="s3v4").generate_presigned_url("put_object", {"Bucket": bucket, "Key": "k"})
    target = url.removeprefix(endpoint.url)
    for length in (1_000_000, 100_000_000):
        with connected(endpoint) as link:
            host = urlsplit(endpoint.url).netloc
            link.sendall(f"PUT {target} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {length}\r\n\r\n".encode())
            link.sendall(b"x" * 500_000)
    time.sleep(0.5)
    assert refusal(s3.head_object, Bucket=bucket, Key="k") == "404"


def test_a_refused_body_need_not_be_sent(endpoint, bucket):
    """A client that waits for "100 Continue" gets the error instead, and the connection is closed."""
    address = urlsplit(endpoint.url)
    link = http.client.HTTPConnection(address.hostname or "", address.port, timeout=30)
    link.putrequest("PUT", f"/{bucket}/k")
    link.putheader("Content-Length", "1000000000000")
    link.putheader("Expect", "100-continue")
    link.endheaders()
    answer = link.getresponse()
    assert (answer.status, answer.getheader("Connection")) == (403, "close")
    assert b"<Code>AccessDenied</Code>" in answer.read()


def test_invalid_and_too_large_xml_is_refused(endpoint, s3, bucket):
    bomb = b'<!DOCTYPE a [<!ENTITY a "aaaa">]><VersioningConfiguration>&a;</VersioningConfiguration>'
    for body, code in ((bomb, b"MalformedXML"), (b"<", b"MalformedXML"), (b" " * 4_200_000, b"EntityTooLarge")):
        status, response = signed(endpoint, "PUT", f"/{bucket}?versioning", body)
        assert (status, code in response) == (400, True)
    status, response = signed(endpoint, "POST", f"/{bucket}?delete", b"<Delete><Object><Key/></Object></Delete>")
    assert (status, b"MalformedXML" in response) == (400, True)
    assert bucket in [each["Name"] for each in s3.list_buckets()["Buckets"]], "an empty key must not delete the bucket"
