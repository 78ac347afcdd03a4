"""`dfs-core access import` with a real MinIO: no key is allowed a request that MinIO denies it."""

import json
import os
import subprocess
from datetime import UTC, datetime, timedelta

import pytest
from botocore.exceptions import ClientError, ConnectionClosedError

from tests.support.other_stores import Store
from tests.support.programs import found
from tests.system.s3_import.conftest import client

BUCKETS = ("media", "thumbs", "app-logs", "locked")
RW = "GetObject PutObject DeleteObject ListBucket"


def statement(effect, actions, resources, **conditions):
    named = {"Action": [f"s3:{each}" for each in actions.split()]}
    arns = [f"arn:aws:s3:::{each}" for each in resources.split()]
    return {"Effect": effect, **named, "Resource": arns} | ({"Condition": conditions} if conditions else {})


POLICIES = {
    "two": [statement("Allow", RW, "media media/* thumbs thumbs/*")],
    "getput": [statement("Allow", "GetObject PutObject", "*")],
    "home": [
        statement("Allow", "ListBucket", "media", StringLike={"s3:prefix": ["${aws:username}/*"]}),
        statement("Allow", "GetObject PutObject DeleteObject", "media/${aws:username}/*"),
    ],
    "wild": [
        statement("Allow", "Get* List*", "*-logs/* th?mbs"),
        statement("Allow", "*", "med*"),
        statement("Deny", "GetObjectAttributes", "media/*"),
    ],
    "nodelete": [statement("Deny", "DeleteObject PutBucket*", "*"), statement("Deny", "GetObjectVersion", "thumbs/*")],
    "versions": [
        statement("Allow", "GetObjectVersion GetObjectVersionAttributes DeleteObjectVersion", "media/*"),
        statement("Allow", "ListBucket", "thumbs app-logs"),
        statement("Deny", "ListBucket", "thumbs", StringNotLike={"s3:prefix": "anna/*"}),
        statement("Allow", "PutObject DeleteObject DeleteObjectVersion GetObjectAttributes", "locked/* app-logs/*"),
    ],
    "network": [
        statement("Allow", "*", "media/*", IpAddress={"aws:SourceIp": "10.0.0.0/8"}),
        statement("Allow", "GetObject", "thumbs/*", IpAddress={"aws:SourceIp": "127.0.0.0/8"}),
    ],
    "tagged": [
        statement("Allow", "GetObject", "media/*", StringEquals={"s3:ExistingObjectTag/open": "yes"}),
        statement("Allow", "GetObject PutObject", "thumbs/*"),
        statement("Deny", "PutObject", "thumbs/*", Null={"s3:x-amz-server-side-encryption": True}),
    ],
}
USERS = {
    "app": "two",
    "getput": "getput",
    "anna": "home",
    "wild": "wild",
    "careful": "readwrite nodelete",
    "network": "network",
    "versions": "versions",
    "tagged": "tagged",
    "reader": "readonly",
    "writer": "writeonly",
    "admin": "consoleAdmin",
    "member": "",
    "former": "readonly",
    "disabled": "readwrite",
    "nobody": "",
}
ACCOUNTS = {  # service account -> (parent, inline policy)
    "inherits": ("anna", ""),
    "narrowed": ("app", "getput"),
    "of-root": ("minioadmin", "two"),
    "of-disabled": ("disabled", ""),
    "switched-off": ("app", ""),
    "expiring": ("reader", ""),
}
EVERYDAY = ("get", "put", "list", "list home", "delete", "delete many", "multipart", "copy", "buckets", "versions")


def operations(s3, bucket, version):
    at = {"Bucket": bucket}
    old, new = {**at, "Key": "anna/old"}, {**at, "Key": "anna/new"}
    until = datetime.now(UTC) + timedelta(days=1)
    rule = {"ID": "r", "Status": "Enabled", "Filter": {"Prefix": "none/"}, "Expiration": {"Days": 9}}

    def multipart():
        upload = {**new, "UploadId": s3.create_multipart_upload(**new)["UploadId"]}
        part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})

    def delete_many():
        for error in s3.delete_objects(**at, Delete={"Objects": [{"Key": "anna/new"}]}).get("Errors", []):
            raise ClientError({"Error": error, "ResponseMetadata": {"HTTPStatusCode": 403}}, "DeleteObjects")

    def locked_version():
        return {**new, "VersionId": s3.put_object(**new)["VersionId"]}

    def listed():
        if bucket not in [each["Name"] for each in s3.list_buckets()["Buckets"]]:
            raise ClientError({"Error": {}, "ResponseMetadata": {"HTTPStatusCode": 403}}, "ListBuckets")

    return {
        "buckets": listed,
        "get": lambda: s3.get_object(**old)["Body"].read(),
        "get other": lambda: s3.head_object(**at, Key="other"),
        "get version": lambda: s3.head_object(**old, VersionId=version),
        "attributes": lambda: s3.get_object_attributes(**old, ObjectAttributes=["ETag"]),
        "of version": lambda: s3.get_object_attributes(**old, VersionId=version, ObjectAttributes=["ETag"]),
        "tags": lambda: s3.get_object_tagging(**old),
        "acl": lambda: s3.get_object_acl(**old),
        "put": lambda: s3.put_object(**new, Body=b"x"),
        "put with tags": lambda: s3.put_object(**new, Body=b"x", Tagging="a=b"),
        "set tags": lambda: s3.put_object_tagging(**at, Key="other", Tagging={"TagSet": []}),
        "retain": lambda: s3.put_object(**new, ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=until),
        "multipart": multipart,
        "copy": lambda: s3.copy_object(**new, CopySource="thumbs/anna/old"),
        "list": lambda: s3.list_objects_v2(**at),
        "list home": lambda: s3.list_objects_v2(**at, Prefix="anna/"),
        "versions": lambda: s3.list_object_versions(**at),
        "uploads": lambda: s3.list_multipart_uploads(**at),
        "head bucket": lambda: s3.head_bucket(**at),
        "delete": lambda: s3.delete_object(**new),
        "delete many": delete_many,
        "delete version": lambda: s3.delete_object(**at, Key="none", VersionId=version),
        "bypass": lambda: s3.delete_object(**locked_version(), BypassGovernanceRetention=True),
        "versioning": lambda: s3.put_bucket_versioning(**at, VersioningConfiguration={"Status": "Enabled"}),
        "lifecycle": lambda: s3.put_bucket_lifecycle_configuration(**at, LifecycleConfiguration={"Rules": [rule]}),
        "policy": lambda: s3.delete_bucket_policy(**at),
        "bucket acl": lambda: s3.put_bucket_acl(**at, ACL="private"),
        "delete bucket": lambda: s3.delete_bucket(**at),
    }


def fill(s3):
    """Create the buckets, and return for each the version id of an object."""
    versions = {}
    for bucket in BUCKETS:
        s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=bucket == "locked")
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        s3.put_object(Bucket=bucket, Key="other", Body=b"x")
        versions[bucket] = s3.put_object(Bucket=bucket, Key="anna/old", Body=b"x")["VersionId"]
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}}
    s3.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=lock)
    return versions


def send_twice_if_cut(send):
    """MinIO sometimes closes an idle connection without announcing it."""
    try:
        send()
    except ConnectionClosedError:
        send()


def allowed(url, name, versions, *, is_minio=False):
    s3, found = client(url, Store(url, name, f"secret of {name}")), set()
    for bucket in BUCKETS:
        for operation, send in operations(s3, bucket, versions[bucket]).items():
            try:
                send_twice_if_cut(send) if is_minio else send()
            except ClientError as error:
                status = error.response["ResponseMetadata"]["HTTPStatusCode"]
                assert status < 500, (name, bucket, operation, error)
                if status == 403 or "WORM" in str(error):
                    continue
            found.add((bucket, operation))
    return found


@pytest.fixture
def mc(minio, tmp_path):
    program = found("mc")
    host = minio.url.replace("://", f"://{minio.key}:{minio.secret}@")
    variables = {**os.environ, "MC_HOST_old": host, "MC_CONFIG_DIR": str(tmp_path / "mc")}
    return lambda *words: subprocess.run([program, "admin", *words], env=variables, cwd=tmp_path, check=True)


def create_users(mc, folder):
    for name, statements in POLICIES.items():
        (folder / name).write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
        mc("policy", "create", "old", name, name)
    for name, policies in USERS.items():
        mc("user", "add", "old", name, f"secret of {name}")
        if policies:
            mc("policy", "attach", "old", *policies.split(), "--user", name)
    for group, member, policy in (("staff", "member", "two"), ("closed", "former", "readwrite")):
        mc("group", "add", "old", group, member)
        mc("policy", "attach", "old", policy, "--group", group)
    for name, (parent, policy) in ACCOUNTS.items():
        more = ["--policy", policy] * bool(policy)
        more += ["--expiry", f"{datetime.now(UTC) + timedelta(days=3):%Y-%m-%d}"] * (name == "expiring")
        mc("user", "svcacct", "add", "old", parent, "--access-key", name, "--secret-key", f"secret of {name}", *more)
    mc("group", "disable", "old", "closed")
    mc("user", "disable", "old", "disabled")
    mc("user", "svcacct", "disable", "old", "switched-off")


def test_no_imported_key_is_allowed_what_minio_denies_it(here, minio, mc, tmp_path):
    """Sends a hundred requests for each of twenty accounts to both servers."""
    create_users(mc, tmp_path)
    mc("cluster", "iam", "export", "old")
    ended = here.cli.run("access", "import", tmp_path / "old-iam-info.zip", "--root-user", minio.key)
    said = (ended.stdout + ended.stderr).decode()
    assert ended.returncode == 1 and "secret of" not in said, said
    assert all(each in said for each in ("s3:ExistingObjectTag/open", "Null", "admin:*")), said

    versions_there, versions_here = fill(client(minio.url, minio)), fill(here.take_key(minio))
    gained, lost, granted = {}, {}, {}
    for name in (*USERS, *ACCOUNTS):
        there, now = allowed(minio.url, name, versions_there, is_minio=True), allowed(here.url, name, versions_here)
        granted[name] = now
        gained[name], lost[name] = now - there, {each for each in there - now if each[1] in EVERYDAY}
    assert ("media", "put") in granted["app"] and len(granted["admin"]) > 100
    assert {name: each for name, each in gained.items() if each} == {}
    assert {name: each for name, each in lost.items() if each} == {}

    assert "'dfs-core access import'" not in here.import_from(minio, "s3://thumbs", "--dry-run")[1]
    mc("cluster", "iam", "export", "old", "--output", "again.zip")
    again = here.cli.run("access", "import", tmp_path / "again.zip", "--root-user", minio.key).stdout.decode()
    assert again.count("unchanged") == said.count("created") and "differs" not in again, again


def test_a_key_for_all_buckets_reaches_no_folder_that_minio_did_not_have(here, minio, mc, tmp_path):
    there, private = client(minio.url, minio), tmp_path / "a"
    private.write_text("private")
    for bucket in ("before", "after", "mixed", "part", "renamed"):
        there.create_bucket(Bucket=bucket)
        there.put_object(Bucket=bucket, Key="in/a", Body=b"x")
    mc("user", "add", "old", "anna", "secret of anna")
    mc("policy", "attach", "old", "readwrite", "--user", "anna")
    mc("cluster", "iam", "export", "old")
    here.cli.ok("put", private, "taxes/in/a")
    here.take_key(minio).create_bucket(Bucket="backups")
    assert here.import_from(minio, "s3://before")[0] == 0
    assert b"denied backups/, taxes/" in here.cli.run("access", "import", tmp_path / "old-iam-info.zip").stdout

    here.cli.ok("mv", "-r", "taxes", "moved")
    here.cli.ok("cp", "-r", "before", "copied")
    here.cli.ok("put", private, "mixed/own")
    for words in ("s3://after", "s3://part/in part/in", "s3://renamed other", "s3://mixed"):
        code, said = here.import_from(minio, *words.split(), "--yes")
        assert code == 0, said
        assert ("keys anna can use after/" in said) == (words == "s3://after")
    assert "'dfs-core access allow mixed anna'" in said
    anna = client(here.url, Store(here.url, "anna", "secret of anna"))
    anna.create_bucket(Bucket="hers")
    assert [each["Name"] for each in anna.list_buckets()["Buckets"]] == ["after", "before", "hers", "part"]
    for bucket in ("moved", "copied", "mixed", "other"):
        with pytest.raises(ClientError, match="AccessDenied"):
            anna.get_object(Bucket=bucket, Key="in/a")

    here.cli.ok("access", "allow", "moved", "anna")
    anna.head_bucket(Bucket="moved")  # which also ends the gateway's cached state of the bucket
    assert anna.get_object(Bucket="moved", Key="in/a")["Body"].read() == b"private"


def test_a_denied_bucket_stays_closed_to_a_new_or_updated_key(here, minio, mc, tmp_path):
    there, private = client(minio.url, minio), tmp_path / "a"
    private.write_text("private")
    here.cli.ok("put", private, "older/a")
    for bucket in ("all", "older", "one", "open"):
        there.create_bucket(Bucket=bucket)
        there.put_object(Bucket=bucket, Key="in/a", Body=b"x")
    mc("user", "add", "old", "anna", "secret of anna")
    mc("policy", "attach", "old", "readwrite", "--user", "anna")
    mc("cluster", "iam", "export", "old")
    assert here.import_from(minio, "s3://", "--yes")[0] == 0
    here.cli.ok("rm", "older/a")
    anna = client(here.url, Store(here.url, "anna", "secret of anna"))

    here.cli.ok("access", "deny", "all", "--all")
    ended = here.cli.run("access", "import", tmp_path / "old-iam-info.zip")
    assert [each["Name"] for each in anna.list_buckets()["Buckets"]] == ["older", "one", "open"]
    assert b"'dfs-core access allow all anna'" in ended.stdout

    for bucket in ("older", "one"):
        here.cli.ok("access", "deny", bucket, "anna")
    here.cli.ok("access", "revoke", "anna")
    here.cli.run("access", "import", tmp_path / "old-iam-info.zip", "--only", "anna", "--yes")
    anna.head_bucket(Bucket="open")
    for bucket in ("all", "older", "one"):
        with pytest.raises(ClientError, match="403"):
            anna.head_bucket(Bucket=bucket)
    here.cli.ok("access", "allow", "all", "anna")
    anna.head_bucket(Bucket="all")


def test_objects_of_another_service_need_a_confirmation_even_under_their_own_names(here, minio, garage, mc, tmp_path):
    there = client(garage.url, garage)
    there.create_bucket(Bucket="payroll")
    there.put_object(Bucket="payroll", Key="a", Body=b"private")
    here.take_key(garage).create_bucket(Bucket="payroll")
    assert here.import_from(garage, "s3://payroll")[0] == 0
    mc("user", "add", "old", "anna", "secret of anna")
    mc("policy", "attach", "old", "readwrite", "--user", "anna")
    mc("cluster", "iam", "export", "old")
    ended = here.cli.run("access", "import", tmp_path / "old-iam-info.zip")
    with pytest.raises(ClientError, match="AccessDenied"):
        client(here.url, Store(here.url, "anna", "secret of anna")).get_object(Bucket="payroll", Key="a")
    assert b"denied payroll/" in ended.stdout


def test_own_files_that_are_only_older_versions_need_a_confirmation(here, minio, mc, tmp_path):
    there, private = client(minio.url, minio), tmp_path / "a"
    private.write_text("private")
    for bucket in ("deleted", "replaced", "pure"):
        there.create_bucket(Bucket=bucket)
        there.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        for key in ("a", "a", "b"):
            there.put_object(Bucket=bucket, Key=key, Body=b"x")
        there.delete_object(Bucket=bucket, Key="b")
    for key in ("deleted/own", "replaced/a"):
        here.cli.ok("put", private, key)
    assert here.import_from(minio, "s3://", "--versions", "--replace", "--yes")[0] == 0
    here.cli.ok("rm", "deleted/own")
    mc("user", "add", "old", "anna", "secret of anna")
    mc("policy", "attach", "old", "readwrite", "--user", "anna")
    mc("cluster", "iam", "export", "old")
    ended = here.cli.run("access", "import", tmp_path / "old-iam-info.zip")
    anna = client(here.url, Store(here.url, "anna", "secret of anna"))
    for bucket, key in (("deleted", "own"), ("replaced", "a")):
        with pytest.raises(ClientError, match="AccessDenied"):
            anna.get_object(Bucket=bucket, Key=key, VersionId="null")
    assert b"denied deleted/, replaced/, with" in ended.stdout


def test_an_own_file_below_a_restored_object_needs_a_confirmation(here, minio, mc, tmp_path):
    there, root = client(minio.url, minio), here.take_key(minio)
    there.create_bucket(Bucket="docs")
    there.put_bucket_versioning(Bucket="docs", VersioningConfiguration={"Status": "Enabled"})
    there.put_object(Bucket="docs", Key="a", Body=b"x")
    assert here.import_from(minio, "s3://docs", "--versions")[0] == 0
    imported = root.head_object(Bucket="docs", Key="a")["VersionId"]
    own = root.put_object(Bucket="docs", Key="a", Body=b"private")["VersionId"]
    here.cli.ok("restore", "docs/a", "--version", imported)
    mc("user", "add", "old", "anna", "secret of anna")
    mc("policy", "attach", "old", "readwrite", "--user", "anna")
    mc("cluster", "iam", "export", "old")
    ended = here.cli.run("access", "import", tmp_path / "old-iam-info.zip")
    anna = client(here.url, Store(here.url, "anna", "secret of anna"))
    with pytest.raises(ClientError, match="AccessDenied"):
        anna.get_object(Bucket="docs", Key="a", VersionId=own)
    assert b"denied docs/" in ended.stdout
