"""Restricted access keys (add-only, or limited to a prefix), as used for backups."""

import pytest

from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.request import GrantedAccess, S3Request

LOCK = "laptop/locks/" + "0a" * 32


def allowed(method: str, key: str, what: str, query: dict[str, str], *, can: str = "", prefix: str = "") -> bool:
    access = GrantedAccess(bucket="backups", can=can, prefix=prefix)
    asked = {**({what: ""} if what else {}), **query}
    request = S3Request(method, "backups", key, asked, {}, access, None)
    try:
        request.check_bucket("backups", write=method not in ("GET", "HEAD"))
        request.check_operation(what)
    except S3Error as error:
        assert error.code == "AccessDenied"
        return False
    return True


@pytest.mark.parametrize(
    ("method", "key", "what", "query", "may"),
    [
        ("PUT", "laptop/data/1", "", {}, True),
        ("GET", "laptop/data/1", "", {}, True),
        ("POST", "laptop/data/1", "uploads", {}, True),
        ("DELETE", "laptop/data/1", "uploadId", {}, True),
        ("DELETE", LOCK, "", {}, True),
        ("DELETE", LOCK, "", {"versionId": "1"}, False),
        ("DELETE", "laptop/data/1", "", {}, False),
        ("DELETE", "laptop/locks/x", "", {}, False),
        ("DELETE", "", "", {}, False),
        ("PUT", "", "versioning", {}, False),
        ("POST", "", "delete", {}, True),  # each key is checked
    ],
)
def test_a_key_that_only_adds_deletes_nothing_but_locks(method, key, what, query, may):
    assert allowed(method, key, what, query, can="add") == may
    assert allowed(method, key, what, query)


def test_a_prefix_is_for_both_unicode_forms_of_its_keys():
    composed, decomposed = "M\u00fcller/", "Mu\u0308ller/"
    for key, prefix in ((composed, decomposed), (decomposed, composed)):
        assert allowed("GET", f"{key}a", "", {}, prefix=prefix) and allowed("DELETE", f"{key}a", "", {}, prefix=prefix)
    for method in ("GET", "DELETE"):  # a node finds the composed key, which does not begin so
        assert not allowed(method, decomposed, "", {}, prefix="Mu")


def test_each_key_of_delete_objects_is_checked():
    access = GrantedAccess(can="add", prefix="laptop/")
    request = S3Request("POST", "backups", "", {"delete": ""}, {}, access, None)
    assert [key for key in (LOCK, "laptop/data", "other/" + LOCK) if request.may_delete(key)] == [LOCK]
