"""Background work of the S3 gateway: lifecycle rules and event notifications."""

import asyncio
import json
from datetime import UTC, datetime, time, timedelta
from time import sleep
from typing import Any

from dfs_core.client import Client, NoMajority
from dfs_core.gateway.s3.buckets import Buckets
from dfs_core.gateway.s3.lifecycle import Lifecycle, LifecycleCounts
from dfs_core.gateway.s3.listing import Listings
from tests.process.gateway.conftest import start_endpoint, stop_endpoint
from tests.support.waiting import eventually_sync

NODES = 1

DAY_MS = 86_400_000


def lifecycle(client: Client) -> Lifecycle:
    buckets = Buckets(client)
    return Lifecycle(client, buckets, Listings(client, buckets))


def test_lifecycle_rules_delete_by_age_even_if_the_nodes_were_offline(cluster, endpoint, monkeypatch):
    s3 = endpoint.client()
    s3.create_bucket(Bucket="aging")
    s3.put_bucket_versioning(Bucket="aging", VersioningConfiguration={"Status": "Enabled"})
    for key in ("dated", "logs/1", "logs/2", "own"):
        for body in (b"old", b"new"):
            s3.put_object(Bucket="aging", Key=key, Body=body)
    s3.create_multipart_upload(Bucket="aging", Key="logs/3")
    date = datetime.combine(datetime.now(UTC) + timedelta(days=8), time(), UTC)
    rules = [
        {"ID": "a", "Status": "Enabled", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 3}},
        {"ID": "b", "Status": "Enabled", "Filter": {}, "NoncurrentVersionExpiration": {"NoncurrentDays": 5}},
        {"ID": "c", "Status": "Enabled", "Filter": {}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}},
        {"ID": "d", "Status": "Disabled", "Filter": {}, "Expiration": {"Days": 1}},
        {"ID": "e", "Status": "Enabled", "Filter": {"Prefix": "dated"}, "Expiration": {"Date": date}},
    ]
    s3.put_bucket_lifecycle_configuration(Bucket="aging", LifecycleConfiguration={"Rules": rules})
    assert s3.get_bucket_lifecycle_configuration(Bucket="aging")["Rules"][0]["Expiration"] == {"Days": 3}

    async def carry_out() -> list[LifecycleCounts]:
        async with Client.connect(cluster.nodes()[0].control) as one:
            now_ms = await lifecycle(one).take_turn()
            mark_removed, failures = one.mark_removed, [NoMajority([])]

            async def fail_once(key: str, **more: int) -> Any:
                if failures:
                    raise failures.pop()
                return await mark_removed(key, **more)

            monkeypatch.setattr(one, "mark_removed", fail_once)
            monkeypatch.setattr("dfs_core.gateway.s3.lifecycle.RETRY_DELAYS_S", (0.0,))
            return [await lifecycle(one).apply_rules(["aging"], now_ms + days * DAY_MS) for days in (0, 2, 4, 6, 9)]

    done = asyncio.run(carry_out())
    assert done == [
        LifecycleCounts(),
        LifecycleCounts(uploads=1),
        LifecycleCounts(objects=2),
        LifecycleCounts(versions=6),
        LifecycleCounts(objects=1, versions=2),
    ]
    assert [each["Key"] for each in s3.list_objects_v2(Bucket="aging")["Contents"]] == ["own"]


def test_a_webhook_receives_an_event_for_each_change_to_an_object(webhook, endpoint, cli):
    url, received = webhook
    s3 = endpoint.client()
    s3.create_bucket(Bucket="hooked")
    process, _ = start_endpoint(cli, "--events", url, "--events-for", "hooked/*.jpg")
    try:
        while not received:  # only changes after its first start are reported
            s3.put_object(Bucket="hooked", Key="first.jpg", Body=b"")
            sleep(0.1)
        tag = s3.put_object(Bucket="hooked", Key="in/ä.jpg", Body=b"x", ContentType="image/jpeg")["ETag"]
        s3.put_object(Bucket="hooked", Key="in/b.png", Body=b"x")
        s3.put_object_tagging(Bucket="hooked", Key="in/ä.jpg", Tagging={"TagSet": [{"Key": "clean", "Value": "yes"}]})
        s3.put_object_acl(Bucket="hooked", Key="in/ä.jpg", ACL="private")
        s3.copy_object(Bucket="hooked", Key="copy.jpg", CopySource="hooked/in/ä.jpg")
        upload = {"Bucket": "hooked", "Key": "parts.jpg"}
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        part = s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part}]})
        s3.delete_object(Bucket="hooked", Key="copy.jpg")
        s3.put_bucket_versioning(Bucket="hooked", VersioningConfiguration={"Status": "Enabled"})
        id_ = s3.delete_object(Bucket="hooked", Key="parts.jpg")["VersionId"]
        eventually_sync(lambda: b"DeleteMarkerCreated" in received[-1])
    finally:
        stop_endpoint(process)
    records = [each["Records"][0] for each in map(json.loads, received) if each["Key"] != "hooked/first.jpg"]
    assert [(each["eventName"], each["s3"]["object"]["key"]) for each in records] == [
        ("ObjectCreated:Put", "in/%C3%A4.jpg"),
        ("ObjectTagging:Put", "in/%C3%A4.jpg"),
        ("ObjectAcl:Put", "in/%C3%A4.jpg"),
        ("ObjectCreated:Copy", "copy.jpg"),
        ("ObjectCreated:CompleteMultipartUpload", "parts.jpg"),
        ("ObjectRemoved:Delete", "copy.jpg"),
        ("ObjectRemoved:DeleteMarkerCreated", "parts.jpg"),
    ]
    assert records[0]["s3"]["bucket"] == {"name": "hooked", "arn": "arn:aws:s3:::hooked"}
    created = records[0]["s3"]["object"]
    assert (created["eTag"], created["contentType"], created["size"]) == (tag.strip('"'), "image/jpeg", 1)
    assert "versionId" not in created
    assert records[-1]["s3"]["object"]["versionId"] == id_
