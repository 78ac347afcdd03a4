"""The text of a bucket's policy, and what remains of it when grants end.

A policy is stored as "BUCKET/JSON", with the bucket for which it was written. The gateway has validated it.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Any
from unicodedata import normalize

ARN = "arn:aws:s3:::"
SIMPLE_POLICY = "policy"  # bucket document: a policy that only allows everyone to read or list, as the client sent it
POLICY_RULES = "rules"  # bucket document: any other policy


def as_list(value: Any) -> list[Any]:
    return list(value) if isinstance(value, list | tuple) else [value]


def stored_policy(bucket: str, document: str) -> str:
    """Return the value of the bucket document for the JSON `document`, or "" if that is empty."""
    return document and f"{bucket}/{document}"


def policy_of(bucket: str, stored: str) -> str:
    """Return the JSON of a stored policy as it applies to `bucket`, or "" if nothing of it does.

    Of a policy that was written for another name, only the Deny statements apply.
    """
    written_for, _, document = stored.partition("/")
    if not document or written_for == bucket:
        return document
    denials = [
        each | {"Resource": [_renamed(resource, bucket) for resource in as_list(each["Resource"])]}
        for each in _statements(document)
        if each["Effect"] == "Deny"
    ]
    return _with_statements(document, denials)


def without_public_grants(document: str) -> str:
    """Return the JSON `document` without the permissions that it gives to everyone, or "" if nothing remains."""
    kept = []
    for each in _statements(document):
        principals = ["*"] if each["Principal"] == "*" else as_list(each["Principal"]["AWS"])
        if each["Effect"] == "Deny" or "*" not in principals:
            kept.append(each)
        elif named := [one for one in principals if one != "*"]:
            kept.append(each | {"Principal": {"AWS": named}})
    return _with_statements(document, kept)


def allows_access_keys(document: str) -> bool:
    """Return whether the JSON `document` gives permissions to named access keys."""
    return any(each["Effect"] == "Allow" for each in _statements(without_public_grants(document)))


def denied_resources(document: str) -> list[list[str]]:
    """Return the patterns of "BUCKET/KEY" for each Deny statement of the JSON `document`."""
    denials = [each for each in _statements(document) if each["Effect"] == "Deny"]
    return [[resource.removeprefix(ARN) for resource in as_list(each["Resource"])] for each in denials]


def resources_of(document: str) -> list[str]:
    """Return the patterns of "BUCKET/KEY" in all statements of the JSON `document`."""
    return [resource.removeprefix(ARN) for each in _statements(document) for resource in as_list(each["Resource"])]


@lru_cache(maxsize=1024)
def _pattern(text: str) -> re.Pattern[str]:
    parts = (".*" if sign == "*" else "." if sign == "?" else re.escape(sign) for sign in normalize("NFC", text))
    return re.compile("".join(parts), re.DOTALL)


def wildcard_match(pattern: str, text: str) -> bool:
    """Return whether `text` matches `pattern`, in which `*` matches any text and `?` matches any one character.

    Unicode normalization is ignored, as it is when a node looks up a key.
    """
    return _pattern(pattern).fullmatch(normalize("NFC", text)) is not None


def _renamed(resource: str, bucket: str) -> str:
    name, slash, rest = resource.removeprefix(ARN).partition("/")
    pattern = bucket.replace("${", "?{")  # which would begin a variable
    return resource if name == "*" else f"{ARN}{pattern}{'*' * ('*' in name)}{slash}{rest}"


def _statements(document: str) -> list[dict[str, Any]]:
    import json  # every command imports this module, and few read a policy

    return as_list(json.loads(document.encode())["Statement"]) if document else []


def _with_statements(document: str, statements: list[dict[str, Any]]) -> str:
    import json

    if statements == _statements(document):
        return document  # programs compare the text
    if not statements:
        return ""
    return json.dumps(json.loads(document.encode()) | {"Statement": statements}, separators=(",", ":"))
