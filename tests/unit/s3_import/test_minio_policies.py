"""A policy of MinIO allows no more in dfs than it did there, although MinIO gives its actions a wider meaning."""

import json

import pytest

from dfs_core.gateway.s3.policy import read_policy
from dfs_core.s3_import.policies import convert

READS = ["s3:GetObject", "s3:GetObjectVersion"]


def imported(*statements, principal="*"):
    parts = [
        {"Effect": effect, "Principal": principal, "Action": action, "Resource": f"arn:aws:s3:::{resource}"}
        for effect, action, resource in statements
    ]
    return convert(json.dumps({"Statement": parts}).encode(), "b", "b", ["carol"], blocked=False, is_minio=True)


def is_allowed(converted, action, key):
    policy = converted.text and read_policy(converted.text.encode(), "b")
    return bool(policy and policy.evaluate("", action.lower(), key, lambda _: "Anonymous", public=True))


@pytest.mark.parametrize("denied", READS)
def test_a_deny_of_either_read_action_protects_current_and_older_versions(denied):
    converted = imported(("Allow", READS, "b/*"), ("Deny", denied, "b/secret/*"))
    policy = read_policy(converted.text.encode(), "b")
    for action in ("getobject", "getobjectversion"):
        assert policy.evaluate("", action, "secret/plan", lambda _: "Anonymous", public=True) is False
        assert policy.evaluate("", action, "page", lambda _: "Anonymous", public=True) is True
    assert len(converted.notes) == 2


def test_access_that_only_minio_implies_is_named_and_not_granted():
    converted = imported(("Allow", "s3:GetObject", "b/*"))
    assert "Version" not in json.loads(converted.text)["Statement"][0]["Action"]
    assert "s3:GetObjectVersion" in converted.notes[0]


@pytest.mark.parametrize("user", ["carol", "arn:aws:iam:::user/carol"])
def test_named_principals_have_no_effect_as_at_minio(user):
    converted = imported(("Allow", READS, "b/*"), ("Deny", READS, "b/secret/*"), principal={"AWS": [user]})
    assert (converted.text, converted.lost_deny) == ("", False)
    assert ["no effect at MinIO" in note for note in converted.notes] == [True, True]
    mixed = read_policy(imported(("Allow", READS, "b/*"), principal={"AWS": ["*", user]}).text.encode(), "b")
    assert mixed.is_public and not mixed.names


@pytest.mark.parametrize(
    ("statements", "refused", "allowed"),
    [
        ([("Allow", "s3:Get*", "b/*")], "GetObjectAcl GetObjectVersionAcl", "GetObject GetObjectVersionTagging"),
        ([("Allow", "s3:Get*", "b"), ("Deny", "s3:GetBucketPolicy", "b")], "GetBucketAcl", "GetBucketTagging"),
        ([("Allow", "s3:GetObjectVersionTagging", "b/*")], "GetObjectVersionTagging", ""),
        ([("Allow", "s3:GetObjectVersion*", "b/*")], "GetObjectVersion", "GetObjectVersionAttributes"),
        ([("Allow", "s3:GetObjectAttributes", "b/*"), ("Allow", READS, "b/other/*")], "GetObjectAttributes", ""),
        (
            [("Allow", "s3:Get*Attributes", "b/docs/*"), ("Allow", "s3:GetObject", "b/*")],
            "GetObjectVersionAttributes",
            "GetObjectAttributes",
        ),
    ],
)
def test_a_request_for_which_minio_checks_another_action_needs_that_action(statements, refused, allowed):
    converted = imported(*statements)
    for action in refused.split():
        assert not is_allowed(converted, action, "docs/plan")
        assert f"s3:{action}" in " ".join(converted.notes)
    assert all(is_allowed(converted, action, "docs/plan") for action in allowed.split())


def test_a_deny_for_a_key_also_covers_the_key_with_a_final_slash():
    converted = imported(("Allow", "s3:DeleteObject", "b/*"), ("Deny", "s3:DeleteObject", "b/dir"))
    assert [is_allowed(converted, "DeleteObject", key) for key in ("dir", "dir/", "dir/a")] == [False, False, True]
