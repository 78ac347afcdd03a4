"""Convert and compare bucket policies, statement by statement, so that an import never grants more than either side."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable
from typing import Any, NamedTuple

from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.policy import ARN, as_list, read_policy, wildcard_match
from dfs_core.gateway.s3.public_access import check_public_actions
from dfs_core.s3_import.minio_bucket_policy import (
    ONLY_ANONYMOUS,
    WrittenStatement,
    adapted,
    needs_empty_headers,
    without_named_principals,
)

Statement = dict[str, Any]


class ConvertedPolicy(NamedTuple):
    """A policy of the source as the gateway can enforce it. `notes` name the statements that were left out."""

    text: str = ""
    notes: tuple[str, ...] = ()
    lost_deny: bool = False


def convert(
    data: bytes, source: str, bucket: str, key_names: Collection[str], *, blocked: bool, is_minio: bool = False
) -> ConvertedPolicy:
    """Convert the policy of the bucket `source` for the local bucket `bucket`.

    If a Deny statement cannot be expressed, no Allow statement is kept, since it might then allow more. With `blocked`,
    the source blocks public policies, and statements that allow everyone are left out.
    """
    renamed_text = _with_bucket_renamed(_canonical_json(json.loads(data)), source, bucket)
    originals = as_list(json.loads(renamed_text).get("Statement", []))
    supported: list[WrittenStatement] = []
    notes: list[str] = []
    lost_deny = False
    for number, original in enumerate(originals, 1):
        statement = original
        if is_minio and original is not None:  # a JSON null must reach `_parse`, which refuses it
            statement = without_named_principals(original, number, notes)
            if statement is None:  # it has no effect at the source
                continue
        try:
            supported.append(_parse(statement, bucket, key_names, blocked=blocked, is_minio=is_minio))
        except _Unsupported as reason:
            notes.append(f"statement {number} of the policy: {reason}")
            if not _is_allow(statement):
                lost_deny = True
    if lost_deny and any(written.parsed.allows for written in supported):
        notes.append("the Allow statements of the policy: without the Deny, they would allow more than at the source")
        supported = [written for written in supported if not written.parsed.allows]

    statements = adapted(supported, bucket, notes) if is_minio else [written.json for written in supported]
    is_unchanged = bool(statements) and statements == originals
    text = renamed_text if is_unchanged else policy_of(statements)  # `policy_of` loses the policy's Id and Version
    return ConvertedPolicy(text, tuple(dict.fromkeys(notes)), lost_deny)


def _with_bucket_renamed(policy: str, old_name: str, new_name: str) -> str:
    whole_name = rf'({ARN}){re.escape(old_name)}(?=[/"*?])'
    return re.sub(whole_name, lambda match: match[1] + new_name, policy)


def may_open_objects(data: bytes) -> bool:
    """Return whether a policy of the source may allow reading objects, to anybody and under any condition."""
    statements = as_list(json.loads(data).get("Statement", []))
    return any(_is_allow(statement) and _may_cover(statement, "s3:GetObject") for statement in statements)


def _may_cover(statement: Statement, action: str) -> bool:
    if "Action" not in statement:  # it may have NotAction
        return True
    return any(wildcard_match(pattern.lower(), action.lower()) for pattern in as_list(statement["Action"]))


class _Unsupported(Exception):
    """The reason why a statement cannot be imported."""


def _parse(
    statement: Any, bucket: str, key_names: Collection[str], *, blocked: bool, is_minio: bool
) -> WrittenStatement:
    """Parse one statement. Raises _Unsupported if it cannot be imported."""
    try:
        policy = read_policy(policy_of([statement]).encode(), bucket)
        check_public_actions(policy)
    except S3Error as error:
        raise _Unsupported(str(error)) from None
    (parsed,) = policy.statements
    if is_minio and needs_empty_headers(parsed):
        raise _Unsupported("MinIO tests a missing header as an empty one, so the condition would allow more in dfs")
    if unknown := policy.names - set(key_names):
        raise _Unsupported(f"no access key is named {min(unknown)!r}; create it, then repeat the command")
    if blocked and policy.is_public:
        raise _Unsupported("the source's public access block forbids it")
    return WrittenStatement(statement, parsed)


def _is_allow(statement: Any) -> bool:
    return isinstance(statement, dict) and statement.get("Effect") == "Allow"


def _canonical_json(value: Any) -> str:
    """Return JSON in canonical form. MinIO lists the actions of a policy in a different order each time."""
    return json.dumps(_with_sorted_strings(value), sort_keys=True)


def _with_sorted_strings(value: Any) -> Any:
    """Return a JSON value in which each list of strings is sorted."""
    if isinstance(value, dict):
        return {name: _with_sorted_strings(item) for name, item in value.items()}
    if not isinstance(value, list):
        return value
    if all(isinstance(item, str) for item in value):
        return sorted(value)
    return [_with_sorted_strings(item) for item in value]


def policy_of(statements: list[Statement]) -> str:
    """Return the text of a policy with these statements, or "" if there are none."""
    if not statements:
        return ""
    return _canonical_json({"Version": "2012-10-17", "Statement": statements})


def allows(policy: str) -> list[Statement]:
    """Return the Allow statements of a policy."""
    return [statement for statement in _statements(policy) if _is_allow(statement)]


def denies(policy: str) -> list[Statement]:
    """Return the Deny statements of a policy."""
    return [statement for statement in _statements(policy) if not _is_allow(statement)]


def _statements(policy: str) -> list[Statement]:
    return as_list(json.loads(policy)["Statement"]) if policy else []


def beyond(statements: Iterable[Statement], others: Iterable[Statement]) -> list[Statement]:
    """Return those of `statements` that say something that `others` do not say in the same words."""
    other_rules = {rule for other in others for rule in _rules(other)}
    return [statement for statement in statements if not _rules(statement).issubset(other_rules)]


def _rules(statement: Statement) -> set[tuple[str, ...]]:
    """Split a statement by principal, action and resource. MinIO merges statements that differ in only one of them."""
    condition = _canonical_json(statement.get("Condition") or {})
    return {
        (principal, action.lower(), resource, condition)
        for principal in _principals(statement)
        for action in as_list(statement["Action"])
        for resource in as_list(statement["Resource"])
    }


def _principals(statement: Statement) -> list[str]:
    principal = statement["Principal"]
    return ["*"] if principal == "*" else as_list(principal["AWS"])


def _resources(statement: Statement) -> list[str]:
    """Return the patterns of a statement's resources, such as "photos/*"."""
    return [resource.removeprefix(ARN) for resource in as_list(statement["Resource"])]


def is_for_everyone(statement: Statement) -> bool:
    return "*" in _principals(statement)


def reaches(statement: Statement, folder: str) -> bool:
    """Return whether a statement may apply to keys in `folder`, or to the listing of its bucket."""
    path = f"{folder}/"
    before_wildcards = [re.split(r"[*?]", pattern)[0] for pattern in _resources(statement)]
    return any(path.startswith(start) or start.startswith(path) for start in before_wildcards)


def in_words(statements: Iterable[Statement]) -> str:
    """Describe statements for a question, as in "allows everyone s3:GetObject on photos/*"."""
    return "; ".join(map(_in_words, statements))


def _in_words(statement: Statement) -> str:
    verb = "allows" if _is_allow(statement) else "denies"
    who = ", ".join(map(_principal_in_words, _principals(statement)))
    what = f"{', '.join(as_list(statement['Action']))} on {', '.join(_resources(statement))}"
    if statement.get("Condition") == ONLY_ANONYMOUS:
        return f"{verb} {who} without an access key {what}"
    if "Condition" in statement:
        return f"{verb} {who} {what} under a condition"
    return f"{verb} {who} {what}"


def _principal_in_words(principal: str) -> str:
    if principal == "*":
        return "everyone"
    return principal.rpartition("/")[2]  # the name of an access key
