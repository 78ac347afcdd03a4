"""Features that clients written for S3 or MinIO use in addition to storing and reading objects."""

import hashlib
import time

import urllib3

from tests.process.gateway.conftest import got, refusal, signed
from tests.support.cli import Cli

NODES = 1  # clients see no difference

# -- uploads without an S3 library


def test_the_etag_of_a_large_upload_to_a_presigned_url_is_its_md5(endpoint, s3, bucket):
    """GitLab compares the two, and treats an upload with any other ETag as corrupt."""
    data = b"0123456789abcdef" * (9 << 16)
    http = urllib3.PoolManager()
    form = s3.generate_presigned_post(bucket, "form")
    answers = {"form": http.request("POST", form["url"], fields={**form["fields"], "file": ("a", data)})}
    for version in ("s3", "s3v4"):
        signer = endpoint.client(signature_version=version)
        url = signer.generate_presigned_url("put_object", {"Bucket": bucket, "Key": version})
        answers[version] = http.request("PUT", url, body=data)
    for key, answer in answers.items():
        tag = f'"{hashlib.md5(data).hexdigest()}"'
        assert answer.headers["etag"] == s3.head_object(Bucket=bucket, Key=key)["ETag"] == tag, key


# -- storage classes


def test_the_class_of_an_object_is_changed_by_copying_it_onto_itself(s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", Metadata={"who": "me"}, StorageClass="GLACIER")
    itself = {"Bucket": bucket, "Key": "k", "CopySource": f"{bucket}/k"}
    assert refusal(s3.copy_object, **itself) == "InvalidRequest"
    s3.copy_object(**itself, StorageClass="STANDARD_IA")
    s3.copy_object(**itself, ServerSideEncryption="AES256", StorageClass="ONEZONE_IA")
    found = s3.head_object(Bucket=bucket, Key="k")
    assert (found["StorageClass"], found["Metadata"]) == ("ONEZONE_IA", {"who": "me"})
    s3.copy_object(**itself, Tagging="a=1", TaggingDirective="REPLACE")
    assert s3.head_object(Bucket=bucket, Key="k")["TagCount"] == 1


def test_an_archived_object_can_be_read_immediately(s3, bucket):
    for class_ in ("GLACIER", "DEEP_ARCHIVE"):
        s3.put_object(Bucket=bucket, Key="k", Body=b"x", StorageClass=class_)
        found = s3.head_object(Bucket=bucket, Key="k")
        assert found["StorageClass"] == class_
        assert 'ongoing-request="false"' in found["Restore"]
        s3.restore_object(Bucket=bucket, Key="k", RestoreRequest={"Days": 1})
    s3.put_object(Bucket=bucket, Key="other", Body=b"x")
    assert refusal(s3.restore_object, Bucket=bucket, Key="other", RestoreRequest={"Days": 1}) == "InvalidObjectState"
    assert "Restore" not in s3.head_object(Bucket=bucket, Key="other")


# -- settings of buckets


def test_unsupported_bucket_settings_report_and_accept_their_defaults(s3, bucket):
    """Terraform and Ansible send these requests."""
    assert "Status" not in s3.get_bucket_accelerate_configuration(Bucket=bucket)
    assert s3.get_bucket_request_payment(Bucket=bucket)["Payer"] == "BucketOwner"
    assert "LoggingEnabled" not in s3.get_bucket_logging(Bucket=bucket)
    assert "QueueConfigurations" not in s3.get_bucket_notification_configuration(Bucket=bucket)
    assert refusal(s3.get_bucket_replication, Bucket=bucket) == "ReplicationConfigurationNotFoundError"
    assert s3.list_bucket_inventory_configurations(Bucket=bucket)["IsTruncated"] is False
    assert refusal(s3.get_bucket_metrics_configuration, Bucket=bucket, Id="a") == "NoSuchConfiguration"
    assert refusal(s3.get_bucket_logging, Bucket="none") == "NoSuchBucket"
    s3.put_bucket_accelerate_configuration(Bucket=bucket, AccelerateConfiguration={"Status": "Suspended"})
    s3.put_bucket_request_payment(Bucket=bucket, RequestPaymentConfiguration={"Payer": "BucketOwner"})
    s3.put_bucket_logging(Bucket=bucket, BucketLoggingStatus={})
    s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration={})
    s3.delete_bucket_website(Bucket=bucket)
    s3.delete_bucket_replication(Bucket=bucket)
    payer = {"Payer": "Requester"}
    assert refusal(s3.put_bucket_request_payment, Bucket=bucket, RequestPaymentConfiguration=payer) == "NotImplemented"


def test_acls_make_nothing_public_in_a_bucket_with_acls_disabled(s3, endpoint, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", ACL="public-read")
    assert got(endpoint, f"{bucket}/k")[0] == 200
    rules = {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    s3.put_bucket_ownership_controls(Bucket=bucket, OwnershipControls=rules)
    assert s3.get_bucket_ownership_controls(Bucket=bucket)["OwnershipControls"] == rules
    time.sleep(1)
    assert got(endpoint, f"{bucket}/k")[0] == 403
    assert refusal(s3.put_object_acl, Bucket=bucket, Key="k", ACL="public-read") == "AccessControlListNotSupported"
    assert refusal(s3.put_bucket_acl, Bucket=bucket, ACL="public-read") == "AccessControlListNotSupported"
    s3.delete_bucket_ownership_controls(Bucket=bucket)
    time.sleep(1)
    assert got(endpoint, f"{bucket}/k")[0] == 200


def test_a_new_bucket_has_the_tags_and_the_ownership_that_it_is_created_with(s3):
    tags = [{"Key": "team", "Value": "a"}]
    s3.create_bucket(Bucket="tagged", CreateBucketConfiguration={"Tags": tags}, ObjectOwnership="BucketOwnerEnforced")
    assert s3.get_bucket_tagging(Bucket="tagged")["TagSet"] == tags
    rules = s3.get_bucket_ownership_controls(Bucket="tagged")["OwnershipControls"]["Rules"]
    assert rules == [{"ObjectOwnership": "BucketOwnerEnforced"}]


def test_grants_to_everyone_map_to_canned_acls(s3, endpoint, bucket):
    everyone = 'uri="http://acs.amazonaws.com/groups/global/AllUsers"'
    s3.put_object(Bucket=bucket, Key="a", Body=b"x", GrantRead=everyone, GrantFullControl="id=dfs")
    s3.put_object(Bucket=bucket, Key="b", Body=b"x")
    s3.put_object_acl(Bucket=bucket, Key="b", GrantRead=everyone)
    s3.put_object(Bucket=bucket, Key="c", Body=b"x", GrantFullControl="id=dfs")
    assert [got(endpoint, f"{bucket}/{key}")[0] for key in "abc"] == [200, 200, 403]
    assert refusal(s3.put_object, Bucket=bucket, Key="a", GrantRead=f"{everyone}, id=somebody") == "NotImplemented"


def test_a_completed_multipart_upload_returns_the_object_url(endpoint, s3, bucket):
    """Clients save this URL. Some read parts until they get status 416."""
    upload = {"Bucket": bucket, "Key": "2024/a b+ü.mp4"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}
    found = s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    assert found["Location"] == f"{endpoint.url}/{bucket}/2024/a%20b%2B%C3%BC.mp4"
    status, response = signed(endpoint, "GET", f"{found['Location'].removeprefix(endpoint.url)}?partNumber=2", b"")
    assert (status, b"<Code>InvalidPartNumber<" in response) == (416, True)


def test_each_field_of_a_form_may_use_the_filename_variable(endpoint, s3, bucket):
    fields = {"x-amz-meta-name": "${filename}", "Content-Disposition": 'inline; filename="${filename}"'}
    conditions = [["starts-with", "$x-amz-meta-name", "a."], ["starts-with", "$Content-Disposition", ""]]
    form = s3.generate_presigned_post(bucket, "in/${filename}", fields, conditions)
    for folder in ("", "C:\\pictures\\", "/home/me/"):
        sent = {**form["fields"], "file": (f"{folder}a.jpg", b"x")}
        answer = urllib3.PoolManager().request("POST", form["url"], fields=sent)
        assert answer.status == 204, answer.data
    found = s3.head_object(Bucket=bucket, Key="in/a.jpg")
    assert (found["Metadata"]["name"], found["ContentDisposition"]) == ("a.jpg", 'inline; filename="a.jpg"')
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 1


# -- import


def test_an_import_takes_metadata_and_tags_along(endpoint, s3, bucket, cli):
    s3.put_object(Bucket=bucket, Key="ä b+c", Body=b"x", Tagging="a=1&b=%26", Metadata={"who": "me"})
    s3.put_object(Bucket=bucket, Key="plain", Body=b"y")
    importing = Cli(cli.home, endpoint.environment)
    importing.ok("import", f"s3://{bucket}", "imported", "--endpoint", endpoint.url)
    tags = [{"Key": "a", "Value": "1"}, {"Key": "b", "Value": "&"}]
    assert s3.get_object_tagging(Bucket="imported", Key="ä b+c")["TagSet"] == tags
    assert s3.head_object(Bucket="imported", Key="ä b+c")["Metadata"]["who"] == "me"
    assert s3.get_object(Bucket="imported", Key="plain")["Body"].read() == b"y"


# -- what is refused


def test_an_unknown_operation_is_not_mistaken_for_another_one(endpoint, s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    for method, target in (
        ("DELETE", f"/{bucket}/k?annotation"),
        ("PUT", f"/{bucket}/k?annotation"),
        ("PUT", "/new-bucket?abac"),
        ("GET", f"/{bucket}?events=s3%3AObjectCreated%3A%2A&prefix=&suffix="),
        ("GET", "/?events=s3%3AObjectCreated%3A%2A"),
    ):
        status, response = signed(endpoint, method, target, b"")
        assert (status, b"NotImplemented" in response) == (501, True), (method, target)
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"
    assert refusal(s3.head_bucket, Bucket="new-bucket") == "404"


def test_minio_extensions_are_refused(endpoint, s3, bucket):
    s3.put_object(Bucket=bucket, Key="a/b", Body=b"x")
    for method, target, header in (
        ("PUT", f"/{bucket}/files.tar", "x-amz-meta-snowball-auto-extract"),
        ("DELETE", f"/{bucket}/a", "x-minio-force-delete"),
        ("GET", f"/{bucket}/a.zip/b", "x-minio-extract"),
    ):
        assert signed(endpoint, method, target, b"", **{header: "true"})[0] == 501, header
    rule = "<Rule><ID>a</ID><Status>Enabled</Status><Filter/><Expiration><Days>1</Days></Expiration>{}</Rule>"
    markers = rule.format("<DelMarkerExpiration><Days>1</Days></DelMarkerExpiration>")
    folders = "<ExcludedPrefixes><Prefix>tmp/*</Prefix></ExcludedPrefixes>"
    for what, body, status in (
        ("lifecycle", f"<LifecycleConfiguration>{markers}</LifecycleConfiguration>", 501),
        ("lifecycle", f"<LifecycleConfiguration>{rule.format('')}</LifecycleConfiguration>", 200),
        ("versioning", f"<VersioningConfiguration><Status>Enabled</Status>{folders}</VersioningConfiguration>", 501),
    ):
        assert signed(endpoint, "PUT", f"/{bucket}?{what}", body.encode())[0] == status, body
    assert [each["Key"] for each in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["a/b"]
