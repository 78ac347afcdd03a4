"""A policy of MinIO allows no more in dfs than it did there, although MinIO gives its actions a wider meaning."""

import json

import pytest

from dfs_core.gateway.policy import read_policy
from dfs_core.s3_import.policies import convert

READS = ["s3:GetObject", "s3:GetObjectVersion"]


def imported(*statements, principal="*"):
    parts = [
        {"Effect": effect, "Principal": principal, "Action": action, "Resource": f"arn:aws:s3:::b/{prefix}*"}
        for effect, action, prefix in statements
    ]
    return convert(json.dumps({"Statement": parts}).encode(), "b", "b", ["carol"], blocked=False, is_minio=True)


@pytest.mark.parametrize("denied", READS)
def test_a_deny_of_either_read_action_protects_current_and_older_versions(denied):
    converted = imported(("Allow", READS, ""), ("Deny", denied, "secret/"))
    policy = read_policy(converted.text.encode(), "b")
    for action in ("getobject", "getobjectversion"):
        assert policy.evaluate("", action, "secret/plan", lambda _: "Anonymous", public=True) is False
        assert policy.evaluate("", action, "page", lambda _: "Anonymous", public=True) is True
    assert len(converted.notes) == 2


def test_access_that_only_minio_implies_is_named_and_not_granted():
    converted = imported(("Allow", "s3:GetObject", ""))
    assert "Version" not in json.loads(converted.text)["Statement"][0]["Action"]
    assert "s3:GetObjectVersion" in converted.notes[0]


@pytest.mark.parametrize("user", ["carol", "arn:aws:iam:::user/carol"])
def test_named_principals_have_no_effect_as_at_minio(user):
    converted = imported(("Allow", READS, ""), ("Deny", READS, "secret/"), principal={"AWS": [user]})
    assert (converted.text, converted.lost_deny) == ("", False)
    assert ["no effect at MinIO" in note for note in converted.notes] == [True, True]
    mixed = read_policy(imported(("Allow", READS, ""), principal={"AWS": ["*", user]}).text.encode(), "b")
    assert mixed.is_public and not mixed.names
