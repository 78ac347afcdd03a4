"""The table of all S3 operations that the gateway supports, with the policy action that each requires.

An operation is identified by its target (bucket or object), HTTP method and subresource. An operation that is not in
this table is never executed.
"""

from __future__ import annotations

from collections.abc import Iterator

BUCKET, OBJECT = "bucket", "object"
FIXED = ("accelerate", "logging", "notification", "requestPayment")  # fixed values; a PUT may only repeat them
LISTED = ("analytics", "intelligent-tiering", "inventory", "metrics")  # lists of configurations, always empty
ABSENT = ("replication", "website")
SETTABLE = ("cors", "encryption", "lifecycle", "ownershipControls", "publicAccessBlock", "tagging")
_NAMES = {  # subresource -> its name in Get… and Put… actions, where that is not "bucket" plus the subresource
    "encryption": "encryptionconfiguration",
    "lifecycle": "lifecycleconfiguration",
    "object-lock": "bucketobjectlockconfiguration",
}


def _setting_actions() -> Iterator[tuple[tuple[str, str, str], str]]:
    own = ("acl", "object-lock", "policy", "versioning", *SETTABLE)
    for subresource in (*own, *FIXED, *LISTED, *ABSENT, "location", "policyStatus"):
        yield (BUCKET, "GET", subresource), f"get{_action_suffix(subresource)}"
    for subresource in (*own, *FIXED):
        yield (BUCKET, "PUT", subresource), f"put{_action_suffix(subresource)}"
    for subresource in (*SETTABLE, *LISTED, *ABSENT):
        yield (BUCKET, "DELETE", subresource), f"put{_action_suffix(subresource)}"


def _action_suffix(subresource: str) -> str:
    return _NAMES.get(subresource, f"bucket{subresource.replace('-', '').lower()}")


ACTIONS: dict[tuple[str, str, str], str] = {
    (BUCKET, "PUT", ""): "createbucket",
    (BUCKET, "HEAD", ""): "listbucket",
    (BUCKET, "GET", ""): "listbucket",
    (BUCKET, "DELETE", ""): "deletebucket",
    (BUCKET, "GET", "versions"): "listbucketversions",
    (BUCKET, "GET", "uploads"): "listbucketmultipartuploads",
    (BUCKET, "POST", "delete"): "deleteobject",  # checked for each key in the body
    (BUCKET, "DELETE", "policy"): "deletebucketpolicy",
    **dict(_setting_actions()),
    (OBJECT, "GET", ""): "getobject",
    (OBJECT, "HEAD", ""): "getobject",
    (OBJECT, "PUT", ""): "putobject",
    (OBJECT, "DELETE", ""): "deleteobject",
    (OBJECT, "GET", "attributes"): "getobjectattributes",
    (OBJECT, "POST", "uploads"): "putobject",
    (OBJECT, "PUT", "uploadId"): "putobject",
    (OBJECT, "POST", "uploadId"): "putobject",
    (OBJECT, "DELETE", "uploadId"): "abortmultipartupload",
    (OBJECT, "GET", "uploadId"): "listmultipartuploadparts",
    (OBJECT, "POST", "restore"): "restoreobject",
    (OBJECT, "GET", "acl"): "getobjectacl",
    (OBJECT, "PUT", "acl"): "putobjectacl",
    (OBJECT, "GET", "tagging"): "getobjecttagging",
    (OBJECT, "PUT", "tagging"): "putobjecttagging",
    (OBJECT, "DELETE", "tagging"): "deleteobjecttagging",
    (OBJECT, "GET", "retention"): "getobjectretention",
    (OBJECT, "PUT", "retention"): "putobjectretention",
    (OBJECT, "GET", "legal-hold"): "getobjectlegalhold",
    (OBJECT, "PUT", "legal-hold"): "putobjectlegalhold",
}
