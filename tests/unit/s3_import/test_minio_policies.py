"""A policy of MinIO allows no more in dfs than it did there, although MinIO gives its actions a wider meaning."""

import json

import pytest

from dfs_core.gateway.policy import read_policy
from dfs_core.s3_import.policies import convert, from_minio

READS = ["s3:GetObject", "s3:GetObjectVersion"]


def imported(*statements):
    parts = [
        {"Effect": effect, "Principal": "*", "Action": action, "Resource": f"arn:aws:s3:::b/{prefix}*"}
        for effect, action, prefix in statements
    ]
    return from_minio(convert(json.dumps({"Statement": parts}).encode(), "b", "b", [], blocked=False))


@pytest.mark.parametrize("denied", READS)
def test_a_deny_of_either_read_action_protects_current_and_older_versions(denied):
    converted = imported(("Allow", READS, ""), ("Deny", denied, "secret/"))
    policy = read_policy(converted.text.encode(), "b")
    for action in ("getobject", "getobjectversion"):
        assert policy.evaluate("", action, "secret/plan", lambda _: None, public=True) is False
        assert policy.evaluate("", action, "page", lambda _: None, public=True) is True
    assert len(converted.notes) == 1


def test_access_that_only_minio_implies_is_named_and_not_granted():
    converted = imported(("Allow", "s3:GetObject", ""))
    assert "Version" not in json.loads(converted.text)["Statement"][0]["Action"]
    assert "s3:GetObjectVersion" in converted.notes[0]
