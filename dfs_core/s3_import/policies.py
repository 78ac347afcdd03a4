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
    renamed = re.sub(rf'({ARN}){re.escape(source)}(?=[/"*?])', lambda found: found[1] + bucket, _text(json.loads(data)))
    document = json.loads(renamed)
    given, lost_deny = as_list(document.get("Statement", [])), False
    kept: list[WrittenStatement] = []
    notes: list[str] = []
    for number, original in enumerate(given, 1):
        statement = without_named_principals(original, number, notes) if is_minio else original
        if statement is None and original is not None:
            continue
        found = _parse(statement, bucket, key_names, blocked=blocked, is_minio=is_minio)
        if isinstance(found, str):
            notes.append(f"statement {number} of the policy: {found}")
            lost_deny |= not _is_allow(statement)
        else:
            kept.append(found)
    if lost_deny and any(each.parsed.allows for each in kept):
        notes.append("the Allow statements of the policy: without the Deny, they would allow more than at the source")
        kept = [each for each in kept if not each.parsed.allows]
    statements = adapted(kept, bucket, notes) if is_minio else [each.json for each in kept]
    text = renamed if statements and statements == given else policy_of(statements)
    return ConvertedPolicy(text, tuple(dict.fromkeys(notes)), lost_deny)


def _covers(statement: Statement, action: str) -> bool:
    return any(wildcard_match(pattern.lower(), action.lower()) for pattern in as_list(statement["Action"]))


def may_open_objects(data: bytes) -> bool:
    """Return whether a policy of the source may allow reading objects, to anybody and under any condition."""
    allowing = filter(_is_allow, as_list(json.loads(data).get("Statement", [])))
    return any("Action" not in each or _covers(each, "s3:GetObject") for each in allowing)


def _parse(
    statement: Any, bucket: str, key_names: Collection[str], *, blocked: bool, is_minio: bool
) -> WrittenStatement | str:
    """Return the parsed statement, or the reason why it cannot be imported."""
    try:
        policy = read_policy(policy_of([statement]).encode(), bucket)
        check_public_actions(policy)
    except S3Error as error:
        return str(error)
    (parsed,) = policy.statements
    if is_minio and needs_empty_headers(parsed):
        return "MinIO tests a missing header as an empty one, so the condition would allow more in dfs"
    if unknown := policy.names - set(key_names):
        return f"no access key is named {min(unknown)!r}; create it, then repeat the command"
    if blocked and policy.is_public:
        return "the source's public access block forbids it"
    return WrittenStatement(statement, parsed)


def _is_allow(statement: Any) -> bool:
    return isinstance(statement, dict) and statement.get("Effect") == "Allow"


def _text(value: Any) -> str:
    """Return JSON in canonical form. MinIO lists the actions of a policy in a different order each time."""

    def ordered(value: Any) -> Any:
        if isinstance(value, dict):
            return {name: ordered(each) for name, each in value.items()}
        if isinstance(value, list):
            return sorted(value) if all(isinstance(each, str) for each in value) else [*map(ordered, value)]
        return value

    return json.dumps(ordered(value), sort_keys=True)


def policy_of(statements: list[Statement]) -> str:
    return _text({"Version": "2012-10-17", "Statement": statements}) if statements else ""


def allows(policy: str) -> list[Statement]:
    return [each for each in _statements(policy) if _is_allow(each)]


def denies(policy: str) -> list[Statement]:
    return [each for each in _statements(policy) if not _is_allow(each)]


def _statements(policy: str) -> list[Statement]:
    return as_list(json.loads(policy)["Statement"]) if policy else []


def beyond(statements: Iterable[Statement], others: Iterable[Statement]) -> list[Statement]:
    """Return those of `statements` that say something that `others` do not say in the same words."""
    known = {rule for each in others for rule in _rules(each)}
    return [each for each in statements if not _rules(each) <= known]


def _rules(statement: Statement) -> set[tuple[str, ...]]:
    """Split a statement by principal, action and resource. MinIO merges statements that differ in only one of them."""
    condition = _text(statement.get("Condition") or {})
    return {
        (principal, action.lower(), resource, condition)
        for principal in _principals(statement)
        for action in as_list(statement["Action"])
        for resource in as_list(statement["Resource"])
    }


def _principals(statement: Statement) -> list[str]:
    principal = statement["Principal"]
    return ["*"] if principal == "*" else as_list(principal["AWS"])


def is_for_everyone(statement: Statement) -> bool:
    return "*" in _principals(statement)


def reaches(statement: Statement, folder: str) -> bool:
    """Return whether a statement may apply to keys in `folder`, or to the listing of its bucket."""
    starts = [re.split(r"[*?]", each.removeprefix(ARN))[0] for each in as_list(statement["Resource"])]
    return any(f"{folder}/".startswith(start) or start.startswith(f"{folder}/") for start in starts)


def in_words(statements: Iterable[Statement]) -> str:
    """Describe statements for a question, as in "allows everyone s3:GetObject on photos/*"."""
    return "; ".join(map(_in_words, statements))


def _in_words(statement: Statement) -> str:
    who = ", ".join("everyone" if each == "*" else each.rpartition("/")[2] for each in _principals(statement))
    resources = ", ".join(each.removeprefix(ARN) for each in as_list(statement["Resource"]))
    verb, condition = "allows" if _is_allow(statement) else "denies", " under a condition" * ("Condition" in statement)
    if statement.get("Condition") == ONLY_ANONYMOUS:
        who, condition = f"{who} without an access key", ""
    return f"{verb} {who} {', '.join(as_list(statement['Action']))} on {resources}{condition}"
